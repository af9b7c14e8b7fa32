//! The flags for checks, and their defaults.

use std::time::Duration;

use clap::Args;
use host::address::Address;
use host::process::program::shell_syntax_fault;
use raft_over_mqtt::__private::CheckRules;
use raft_over_mqtt::Mqtt;

use super::shell::warn_of_ancestors;
use super::spec::Spec;
use crate::exit::Failure;
use crate::settings::{self, Layer, Span};

/// What the defaults follow without `--failover`.
const USUAL_FAILOVER: Duration = Duration::from_secs(15);

/// The least default interval of `mqtt:`: programs publish at their own pace, whatever the failover time.
const MESSAGE_INTERVAL: Duration = Duration::from_secs(10);

/// The range of intervals and timeouts.
const SHORTEST: Duration = Duration::from_millis(10);
const LONGEST: Duration = Duration::from_hours(7 * 24);

#[derive(Args, Clone)]
#[command(next_help_heading = "Health")]
pub(crate) struct CheckArgs {
    /// Health check of the running program, such as tcp://127.0.0.1:80. If it keeps failing, the program is stopped
    /// and started again, on another machine if one is able to run it. A check is a shell command (which must exit
    /// with 0), http://HOST:PORT/PATH (which must answer 2xx or 3xx), tcp://HOST:PORT, mqtt:TOPIC (messages must
    /// keep arriving) or `notify` (WATCHDOG=1 of sd_notify must keep arriving). May be repeated.
    #[arg(long, value_name = "CHECK")]
    check: Vec<Spec>,
    /// Condition that this machine must meet to run the program, such as 'test -e /dev/ttyUSB0'. It is checked all
    /// the time, also on a standby, and a machine that fails it is called unfit. Takes the same forms as --check,
    /// except `notify`. May be repeated.
    #[arg(long, value_name = "CHECK")]
    requires: Vec<Spec>,
    /// How often to check. mqtt: and notify allow silence for this time × --check-failures [default: a
    /// fifth of --failover, or 3s; for mqtt: at least 10s]
    #[arg(long, value_name = "TIME", value_parser = within_range)]
    check_interval: Option<Duration>,
    /// How long a check may take [default: a quarter of --failover, or 3750ms; up to 10s for a check that
    /// passes slowly]
    #[arg(long, value_name = "TIME", value_parser = within_range)]
    check_timeout: Option<Duration>,
    /// How many failures in a row make the program unhealthy or the machine unfit [default: 3]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1_000))]
    check_failures: Option<u32>,
    /// How many successes of --requires in a row make an unfit machine fit again [default: 1]
    #[arg(long, value_name = "N", requires = "requires", value_parser = clap::value_parser!(u32).range(1..=1_000))]
    check_successes: Option<u32>,
    /// How long the program may take to start. During this time, failures of --check are ignored until the check
    /// first passes [default: 90s; less after a failback, if the program started quickly elsewhere]
    #[arg(long, value_name = "TIME")]
    check_start: Option<Span>,
}

fn within_range(text: &str) -> Result<Duration, String> {
    let Span(span) = text.parse().map_err(|error| format!("{error}"))?;
    match (SHORTEST..=LONGEST).contains(&span) {
        true => Ok(span),
        false => Err("write a time from 10ms to 7d".to_owned()),
    }
}

/// A check with its rules.
#[derive(Clone)]
pub(super) struct Check {
    pub(super) spec: Spec,
    pub(super) rules: CheckRules,
    /// How many successes in a row end the failure of a requirement.
    pub(super) successes: u32,
    /// For `mqtt:`.
    pub(super) brokers: Option<Mqtt>,
}

impl Check {
    fn shell_line(&self) -> Option<&String> {
        match &self.spec {
            Spec::Shell(line) => Some(line),
            _ => None,
        }
    }
}

/// The brokers are the same for all checks of a process.
impl PartialEq for Check {
    fn eq(&self, other: &Check) -> bool {
        (&self.spec, self.rules, self.successes) == (&other.spec, other.rules, other.successes)
    }
}

/// The checks of a service.
#[derive(Clone, Default)]
pub(crate) struct Checks {
    pub(super) of_program: Vec<Check>,
    pub(super) of_machine: Vec<Check>,
    /// The program gets a socket for `sd_notify`.
    pub(super) hears_program: bool,
}

impl Checks {
    /// The checks of the program that are shell lines.
    pub(crate) fn shell_lines(&self) -> impl Iterator<Item = &String> {
        self.of_program.iter().filter_map(Check::shell_line)
    }

    /// The requirements that are shell lines.
    pub(crate) fn required_lines(&self) -> impl Iterator<Item = &String> {
        self.of_machine.iter().filter_map(Check::shell_line)
    }

    /// Each check with its key, as messages name it.
    pub(crate) fn in_words(&self) -> impl Iterator<Item = (&'static str, String)> {
        let of_program = self.of_program.iter().map(|it| ("check", &it.spec));
        let of_machine = self.of_machine.iter().map(|it| ("requires", &it.spec));
        let all = of_program
            .chain(of_machine)
            .filter(|(_, spec)| !matches!(spec, Spec::Link(_)));
        all.map(|(key, spec)| (key, spec.to_string()))
    }

    /// How long the program may be silent, if a check waits for its messages.
    pub(crate) fn silence(&self) -> Option<Duration> {
        let listening = self
            .of_program
            .iter()
            .filter(|check| matches!(check.spec, Spec::Mqtt(_) | Spec::Notify));
        listening.map(|check| check.rules.silence()).min()
    }

    /// The values of `--check` and of `--requires`, unshortened.
    pub(crate) fn as_written(&self) -> (Vec<String>, Vec<String>) {
        let text = |check: &Check| match &check.spec {
            Spec::Shell(line) => Some(line.clone()),
            Spec::Http { server, target } => Some(format!("http://{server}{target}")),
            Spec::Mqtt(filter) => Some(format!("mqtt:{filter}")),
            Spec::Tcp(_) | Spec::Notify => Some(check.spec.to_string()),
            Spec::Link(_) => None,
        };
        let texts = |checks: &[Check]| checks.iter().filter_map(text).collect();
        (texts(&self.of_program), texts(&self.of_machine))
    }

    /// Why the machine is unfit before its requirements have been checked, if it has any.
    pub(crate) fn unfit_at_first(&self) -> Option<&'static str> {
        self.of_machine.first().map(|check| match check.spec {
            Spec::Link(_) => "its link has not been checked yet",
            _ => "--requires has not passed yet",
        })
    }

    /// Makes the machine unfit while it could not take an address. The flags of other checks do not slow this one.
    pub(crate) fn require_links(&mut self, addresses: &[Address], layer: &Layer) {
        let failover = layer.failover.map_or(USUAL_FAILOVER, |span| span.0);
        self.of_machine
            .extend(addresses.iter().map(|address| Check {
                spec: Spec::Link(address.clone()),
                rules: CheckRules::for_failover(failover),
                successes: 1,
                brokers: None,
            }));
    }
}

impl CheckArgs {
    /// Whether the user has said how long the program may take to start.
    pub(crate) fn sets_start(&self) -> bool {
        self.check_start.is_some()
    }

    /// Takes this process's arguments off its command line if a check could find them there. That starts the process
    /// anew, so it comes before anything else.
    pub(crate) fn hide_from_commands(&self) {
        for spec in self.check.iter().chain(&self.requires) {
            let Spec::Shell(line) = spec else { continue };
            if let Err(error) = host::arguments::hide_own("run") {
                tracing::warn!(
                    "cannot hide mqraft's arguments, so `pgrep -f` in {spec} would find them: {error}"
                );
            }
            warn_of_ancestors(spec, line);
        }
    }

    /// Whether a check opens a session at the broker.
    pub(crate) fn listens_to_broker(&self) -> bool {
        let mut all = self.check.iter().chain(&self.requires);
        all.any(|spec| matches!(spec, Spec::Mqtt(_)))
    }

    /// Whether the program counts as starting until it has passed a check.
    pub(crate) fn checks_program(&self) -> bool {
        !self.check.is_empty()
    }

    /// Completes the flags with defaults, and refuses checks that can never pass. `is_outside`: the program is a unit or
    /// a container.
    pub(crate) fn resolve(&self, layer: &Layer, is_outside: bool) -> Result<Checks, Failure> {
        if is_outside && self.check.contains(&Spec::Notify) {
            return Err(Failure::usage(
                "--check notify: a unit or a container does not report to mqraft; use another kind of check, or WatchdogSec= in the unit",
            ));
        }
        if self.requires.contains(&Spec::Notify) {
            return Err(Failure::usage(
                "--requires notify: a standby runs no program that could report; write --check notify",
            ));
        }
        let resolve = |flag, specs: &[Spec]| {
            let each = specs.iter().map(|spec| self.check(flag, spec, layer));
            each.collect::<Result<_, _>>()
        };
        Ok(Checks {
            of_program: resolve("--check", &self.check)?,
            of_machine: resolve("--requires", &self.requires)?,
            hears_program: !is_outside,
        })
    }

    fn check(&self, flag: &str, spec: &Spec, layer: &Layer) -> Result<Check, Failure> {
        let failover = layer.failover.map_or(USUAL_FAILOVER, |span| span.0);
        let mut usual = CheckRules::for_failover(failover);
        let mut brokers = None;
        match spec {
            Spec::Shell(line) => {
                if let Some(why) = shell_syntax_fault(line.as_ref()) {
                    return Err(Failure::usage(format!(
                        "{flag} {spec}: correct the command: {why}"
                    )));
                }
            }
            Spec::Mqtt(_) if layer.one_session == Some(true) => {
                return Err(Failure::usage(format!(
                    "{flag} {spec} needs a second MQTT session, which --one-session forbids: check with a command that logs in as another user, such as 'mosquitto_sub -R -C 1 …'"
                )));
            }
            Spec::Mqtt(_) => {
                usual.interval = usual.interval.max(MESSAGE_INTERVAL);
                brokers = Some(settings::mqtt(layer.clone())?);
            }
            Spec::Http { .. } | Spec::Tcp(_) | Spec::Notify | Spec::Link(_) => {}
        }
        let rules = CheckRules {
            interval: self.check_interval.unwrap_or(usual.interval),
            timeout: self.check_timeout.unwrap_or(usual.timeout),
            timeout_follows: self.check_timeout.is_none(),
            failures: self.check_failures.unwrap_or(usual.failures),
            start: self.check_start.map_or(usual.start, |span| span.0),
        };
        Ok(Check {
            spec: spec.clone(),
            rules,
            successes: self
                .check_successes
                .filter(|_| flag == "--requires")
                .unwrap_or(1),
            brokers,
        })
    }
}
