//! The events that a program which only wants a leader must survive, on real processes and a real broker.
//!
//! Each event returns the time until the right node leads, and panics if that never happens. The tests check the outcomes,
//! and the benchmark `election` prints the times.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};

use raft_over_mqtt::RaftNode;
use testkit::{Broker, TempDir};

/// Holds `BROKER NAME METRIC` in a process that is to be a node.
const ARGUMENTS: &str = "MQRAFT_TEST_CANDIDATE";

const DEADLINE: Duration = Duration::from_mins(1);
const OUTAGE: Duration = Duration::from_secs(5);

/// In a process that [`Site`] has started, runs the README's example and never returns. New metrics come from stdin.
pub(crate) fn become_node_if_asked() {
    let Ok(arguments) = std::env::var(ARGUMENTS) else {
        return;
    };
    let [broker, name, metric] = arguments.split(' ').collect::<Vec<_>>()[..] else {
        panic!("{ARGUMENTS} holds three words");
    };
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let node = RaftNode::elect(broker, name).unwrap();
    let node = runtime.block_on(node.metric(metric.parse().unwrap()).start());
    let (node, name) = (node.unwrap(), name.to_owned());
    runtime.spawn(node.try_lead(async move |leadership| {
        println!("{name} leads with token {}", leadership.token());
        std::future::pending::<raft_over_mqtt::Result<()>>().await
    }));
    for metric in std::io::stdin().lines().map_while(Result::ok) {
        runtime
            .block_on(node.set_metric(metric.parse().unwrap()))
            .unwrap();
    }
    std::process::exit(0);
}

/// A broker and the nodes gw-1, gw-2 and so on. Each node is this program, started again with `words`.
pub(crate) struct Site {
    words: Vec<String>,
    pub(crate) broker: Broker,
    home: TempDir,
    nodes: Vec<Child>,
    lines: (Sender<String>, Receiver<String>),
    /// The fencing token of the last leader.
    token: u64,
}

impl Site {
    pub(crate) fn new(words: &[&str]) -> Site {
        Site {
            words: words.iter().map(ToString::to_string).collect(),
            broker: Broker::start(),
            home: testkit::temp_dir(),
            nodes: Vec::new(),
            lines: channel(),
            token: 0,
        }
    }

    fn spawn(&self, number: usize, metric: f64) -> Child {
        let mut node = Command::new(std::env::current_exe().unwrap())
            .args(&self.words)
            .env(
                ARGUMENTS,
                format!("{} gw-{number} {metric}", self.broker.url()),
            )
            .env("XDG_STATE_HOME", self.home.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let (output, lines) = (
            BufReader::new(node.stdout.take().unwrap()),
            self.lines.0.clone(),
        );
        std::thread::spawn(move || {
            output
                .lines()
                .map_while(Result::ok)
                .try_for_each(|line| lines.send(line))
        });
        node
    }

    pub(crate) fn add(&mut self, metric: f64) {
        self.nodes.push(self.spawn(self.nodes.len() + 1, metric));
    }

    fn kill(&mut self, number: usize) {
        let node = &mut self.nodes[number - 1];
        let _ = node.kill();
        let _ = node.wait();
    }

    /// Does `what`, and returns the time from its start until node `number` leads. Tokens must not fall meanwhile.
    fn time(&mut self, number: usize, what: impl FnOnce(&mut Site)) -> Duration {
        let (begun, wanted) = (Instant::now(), format!("gw-{number}"));
        what(self);
        loop {
            let line = self
                .lines
                .1
                .recv_timeout(DEADLINE.saturating_sub(begun.elapsed()));
            let line = line.unwrap_or_else(|_| panic!("{wanted} never leads"));
            let Some((leader, token)) = line.split_once(" leads with token ") else {
                continue;
            };
            let before = std::mem::replace(&mut self.token, token.parse().unwrap());
            assert!(self.token >= before, "{line}, after token {before}");
            if leader.ends_with(&wanted) {
                return begun.elapsed();
            }
        }
    }

    /// Starts so many nodes. The last one is the best, so the founder has to hand over.
    pub(crate) fn start(&mut self, count: usize) -> Duration {
        let metrics = (1..=count).rev().map(|rank| 10.0 * rank as f64);
        self.time(count, |site| metrics.for_each(|metric| site.add(metric)))
    }

    pub(crate) fn leader_is_killed(mut self, count: usize) -> Duration {
        self.start(count);
        self.kill_leader(count)
    }

    /// Kills the best of the `count` nodes of [`Site::start`].
    pub(crate) fn kill_leader(&mut self, count: usize) -> Duration {
        self.time(count - 1, |site| site.kill(count))
    }

    pub(crate) fn last_of_three(mut self) -> Duration {
        self.start(3);
        self.time(1, |site| (2..=3).for_each(|number| site.kill(number)))
    }

    pub(crate) fn one_returns_from_a_power_cut(mut self) -> Duration {
        self.start(3);
        self.broker.kill();
        (1..=3).for_each(|number| self.kill(number));
        self.broker.restart();
        self.time(1, |site| site.nodes[0] = site.spawn(1, 30.0))
    }

    pub(crate) fn better_fourth_joins(mut self) -> Duration {
        self.start(3);
        self.time(4, |site| site.add(5.0))
    }

    /// Returns the longest of the six times.
    pub(crate) fn six_clear_changes(mut self) -> Duration {
        self.start(3);
        let times = [1, 2, 3, 1, 2, 3].map(|best| {
            self.time(best, |site| {
                for (number, node) in (1..).zip(&mut site.nodes) {
                    let metric = if number == best { 10 } else { 50 };
                    writeln!(node.stdin.as_mut().unwrap(), "{metric}").unwrap();
                }
            })
        });
        times.into_iter().max().unwrap()
    }

    /// Counts from the broker's return.
    pub(crate) fn broker_is_away(mut self) -> Duration {
        self.start(3);
        self.broker.terminate();
        // The length of the fault, not a wait for anything.
        std::thread::sleep(OUTAGE);
        self.time(3, |site| site.broker.restart())
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        (1..=self.nodes.len()).for_each(|number| self.kill(number));
    }
}
