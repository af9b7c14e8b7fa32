//! Repeating checks, each in a task of its own, so that none waits for another and the supervisor for none.

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use host::address::{Address, check_link};
use host::process::surroundings::Surroundings;
use raft_over_mqtt::__private::{CheckRules, Heard, Outage, Tally, TopicWatch, short_line};
use raft_over_mqtt::Mqtt;
use raft_over_mqtt::coordination::{Time, now};
use service::Finding;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};

use super::args::Check;
use super::network;
use super::shell::{Environment, Shell};
use super::spec::{Server, Spec, Subject};

/// How much of a reason is logged, in characters.
const LOGGED: usize = 200;

/// Checks that are being repeated. Dropped, they end.
pub(super) struct Repeated {
    findings: Vec<Finding>,
    changes: mpsc::Receiver<(usize, Finding)>,
    _tasks: JoinSet<()>,
}

impl Repeated {
    /// The start period of a program counts from `started`.
    pub(super) fn start(
        checks: &[Check],
        subject: Subject,
        environment: &Environment,
        started: Time,
    ) -> Repeated {
        let (sender, changes) = mpsc::channel(1);
        let mut tasks = JoinSet::new();
        let repeated = checks.iter().filter(|check| check.spec != Spec::Notify);
        for (place, check) in repeated.enumerate() {
            let (flag, tally) = match subject {
                Subject::Program => ("check", Tally::resumed(check.rules, started, now())),
                Subject::Machine => (
                    "requirement",
                    Tally::of_requirement(check.rules).with_successes(check.successes),
                ),
            };
            let shown = check.spec.to_string();
            let is_alone = checks
                .iter()
                .filter(|it| it.spec.to_string() == shown)
                .count()
                == 1;
            let counter = Counter {
                name: match is_alone {
                    true => format!("{flag} {shown}"),
                    false => format!("{flag} {} {shown}", place + 1),
                },
                rules: check.rules,
                tally,
                place,
                published: Finding::Pending,
                outage: None,
                sender: sender.clone(),
            };
            tasks.spawn(counter.repeat(check.clone(), subject, environment.clone()));
        }
        Repeated {
            findings: vec![Finding::Pending; tasks.len()],
            changes,
            _tasks: tasks,
        }
    }

    /// One for each check.
    pub(super) fn findings(&self) -> &[Finding] {
        &self.findings
    }

    /// Waits until a finding has changed. Safe to cancel.
    pub(super) async fn changed(&mut self) {
        match self.changes.recv().await {
            Some((place, finding)) => self.findings[place] = finding,
            None => std::future::pending().await,
        }
    }
}

/// Counts the results of one check, logs them and passes its finding on.
struct Counter {
    name: String,
    rules: CheckRules,
    tally: Tally,
    place: usize,
    published: Finding,
    /// While the check cannot be made.
    outage: Option<Outage>,
    sender: mpsc::Sender<(usize, Finding)>,
}

impl Counter {
    async fn repeat(self, check: Check, subject: Subject, environment: Environment) {
        match (check.spec, check.brokers) {
            (Spec::Shell(line), _) => {
                let shell = Shell::new(self.name.clone(), subject, line, environment);
                self.poll(Probe::Shell(shell)).await;
            }
            (Spec::Link(address), _) => self.poll(Probe::Link(address)).await,
            (Spec::Tcp(server), _) => self.poll(Probe::Network(server, None)).await,
            (Spec::Http { server, target }, _) => {
                self.poll(Probe::Network(server, Some(target))).await;
            }
            (Spec::Mqtt(filter), Some(brokers)) => self.listen(brokers, &filter).await,
            (Spec::Mqtt(_) | Spec::Notify, _) => {}
        }
    }

    async fn poll(mut self, mut probe: Probe) {
        loop {
            let began = Instant::now();
            match probe.attempt(self.tally.timeout(now())).await {
                Ok(()) => self.passed(began.elapsed()).await,
                Err(why) => self.failed(&why).await,
            }
            sleep_until(began + probe.spread(self.tally.interval())).await;
        }
    }

    async fn listen(mut self, brokers: Mqtt, filter: &str) {
        let mut watch = loop {
            match TopicWatch::connect(brokers.clone(), filter).await {
                Ok(watch) => break watch,
                Err(error) => self.excused(&error.to_string()),
            }
            tokio::time::sleep(self.rules.silence()).await;
        };
        let mut silent_for = Duration::ZERO;
        loop {
            match watch.listen(self.rules.interval).await {
                Heard::Message => {
                    silent_for = Duration::ZERO;
                    if self.outage.take().is_some() {
                        tracing::info!("{} goes on", self.name);
                    }
                    self.passed(Duration::ZERO).await;
                }
                Heard::Silence => {
                    silent_for = silent_for.saturating_add(self.rules.interval);
                    // Not logged: a program that publishes a little less often than once an interval is in order.
                    let why = format!("{}: no message for {silent_for:?}", self.name);
                    self.tally.failed(&why, now());
                    self.publish().await;
                }
                Heard::Refused(why) => {
                    let why = format!("the broker refuses the subscription: {why}");
                    self.failed(&why).await;
                }
                Heard::NoBroker(why) => {
                    silent_for = Duration::ZERO;
                    self.excused(&why);
                }
            }
        }
    }

    fn excused(&mut self, why: &str) {
        self.tally.excused(now());
        if let Some(why) = self.outage.get_or_insert_default().tell(why) {
            tracing::warn!("{} is suspended: {why}", self.name);
        }
    }

    async fn passed(&mut self, took: Duration) {
        self.tally.passed(took);
        self.publish().await;
    }

    /// Of the failures that do not decide yet, one is logged: the verdict is logged by its receiver.
    async fn failed(&mut self, why: &str) {
        let why = &Surroundings::current().hide_secrets(why);
        self.tally.failed(&format!("{}: {why}", self.name), now());
        let (name, why) = (&self.name, short_line(why, LOGGED));
        let (count, limit) = (self.tally.failures(), self.rules.failures);
        match count == 1 && limit > 1 {
            true => tracing::info!("{name} failed, 1 of {limit} times: {why}"),
            false => tracing::debug!("{name} failed: {why}"),
        }
        self.publish().await;
    }

    async fn publish(&mut self) {
        if self.tally.finding() != &self.published {
            self.published = self.tally.finding().clone();
            // The receiver goes only with this task.
            let _ = self.sender.send((self.place, self.published.clone())).await;
        }
    }
}

/// A check that has to be asked.
enum Probe {
    Shell(Shell),
    Link(Address),
    /// With a target for HTTP.
    Network(Server, Option<String>),
}

impl Probe {
    /// Commands come up to a tenth early. Two checks with the same `pgrep -f` would otherwise keep in step, and find each
    /// other every time.
    fn spread(&self, interval: Duration) -> Duration {
        let thousandths = (RandomState::new().hash_one(()) % 100) as u32;
        match self {
            Probe::Shell(_) => interval - interval / 1_000 * thousandths,
            Probe::Link(_) | Probe::Network(..) => interval,
        }
    }

    /// The error is the reason for the failure.
    async fn attempt(&mut self, limit: Duration) -> Result<(), String> {
        let answer = match self {
            Probe::Shell(shell) => return shell.attempt(limit).await,
            Probe::Link(address) => return check_link(address.clone()).await,
            Probe::Network(server, Some(target)) => {
                timeout(limit, network::get(server, target)).await
            }
            Probe::Network(server, None) => {
                timeout(limit, async { network::connect(server).await.map(drop) }).await
            }
        };
        answer.unwrap_or_else(|_| Err(format!("no answer within {limit:?}")))
    }
}
