//! The settings of `mqraft run` and `mqraft lock`.

use std::ffi::OsString;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use host::process::guarded::Launch;
use raft_over_mqtt::coordination::Claim;
use raft_over_mqtt::service::{Candidacy, SyncedDir};
use service::{GRACE, Repeat, Timing};

use super::args::kind::KindArgs;
use super::args::resources::ResourceArgs;
use super::check::{Checks, Environment};
use super::resolver::Resolver;
use crate::exit::Failure;

/// The drift that a cluster assumes unless it has settled another.
pub(super) const USUAL_DRIFT_PPM: u32 = 1_000;

/// How long a node waits for a service that stores its files at its end. Its unit has 90 s for everything.
const LAST_COPY: Duration = Duration::from_secs(45);

/// The longest stop time of its own that a unit or container is given.
pub(super) const LONGEST_STOP: Duration = Duration::from_hours(1);

/// The exit code of `mqraft __stop` for a unit that may still be at work.
pub(super) const STOP_UNCONFIRMED: u8 = 125;

/// The time for `mqraft __stop` to start and to report.
const STAGE_MARGIN: Duration = Duration::from_secs(2);

/// Makes the settings for the new arguments of a section.
pub(crate) type Reviser = Arc<dyn Fn(&[OsString]) -> Result<Settings, Failure> + Send + Sync>;

/// The program, its claim and its deadlines.
#[derive(Clone)]
pub(crate) struct Settings {
    /// The claim that the program needs before it runs.
    pub(crate) claim: Wanted,
    pub(crate) name: String,
    /// The name is the default one.
    pub(crate) is_unnamed: bool,
    /// This machine's name.
    pub(crate) node: String,
    pub(crate) command: Vec<OsString>,
    pub(crate) kind: KindArgs,
    pub(crate) resources: ResourceArgs,
    /// The time that a unit or a container takes to stop by its own rules, once it is known.
    pub(crate) stop_time: Option<Duration>,
    /// Empty where the demotion only ends a unit or a container.
    pub(crate) on_demote: Option<OsString>,
    pub(crate) on_event: Option<String>,
    /// The history gets nothing of the program's output.
    pub(crate) private_output: bool,
    /// A failed demotion stops the service on all machines.
    pub(crate) blocks_on_failed_demotion: bool,
    /// So does a unit that may still be at work.
    pub(crate) blocks_on_unconfirmed_stop: bool,
    /// The place of an election's program; `None` for a lock.
    pub(crate) candidacy: Option<Candidacy>,
    pub(crate) checks: Checks,
    pub(crate) failover: Option<Duration>,
    /// `None`: the default, or what follows from `failover`.
    pub(crate) grace: Option<Duration>,
    pub(crate) ttl: Option<Duration>,
    pub(crate) repeat: Repeat,
    /// Followed while the program runs.
    pub(crate) key_file: Option<PathBuf>,
    /// The end of stdin is as good as SIGTERM.
    pub(crate) until_stdin_closes: bool,
    /// A node has started this process, for a section of its configuration.
    pub(crate) is_child_of_node: bool,
    /// Set if that node can change the settings.
    pub(crate) revise: Option<Reviser>,
    /// Set for a section, once this process has become its user.
    pub(crate) resolver: Option<Arc<Resolver>>,
}

impl Settings {
    pub(super) fn to_claim(&self) -> Claim {
        let (name, value) = (self.name.clone(), self.node.clone().into());
        match self.claim {
            Wanted::Election => Claim::Election { name, value },
            Wanted::Lock { permits, .. } => Claim::Lock { name, permits },
        }
    }

    /// Opens the directory of `--sync-dir`.
    pub(super) fn open_files(&self, timing: Timing) -> Result<Option<SyncedDir>, Failure> {
        let open = |mut settings: raft_over_mqtt::service::SyncSettings| {
            settings.is_warm = self.kind.on_promote.is_some() && !self.kind.is_outside();
            settings.asks_for_choice = self.is_child_of_node;
            SyncedDir::open(settings, &self.name, &self.node, timing.ttl)
        };
        self.resources.sync_settings().map(open).transpose().map_err(|error| {
            let remedy = match error.kind() {
                raft_over_mqtt::ErrorKind::File => "; it must be a directory that the service's user may write, which is the section's `user` if it has one. A unit of your own must also allow it, by ReadWritePaths= or StateDirectory=",
                _ => "",
            };
            Failure::usage(format!("--sync-dir: {error}{remedy}"))
        })
    }

    /// The commands for the watchdog of the claim with this token.
    pub(super) fn launch(&self, token: u64, outputs: Arc<Vec<OwnedFd>>) -> Launch {
        Launch {
            redirects_stdout: crate::log::program::has_buffer(),
            command: self.kind.command(&self.command, self.grace()),
            // A single run must come to an end, even if it leaves something like ssh's control master behind.
            follows_daemon: self.repeat == Repeat::Always,
            on_demote: self.on_demote.clone(),
            before_demotion: self.before_demotion(),
            grace: self.demotion_limit(),
            release: self.candidacy.as_ref().map(|_| token),
            outputs,
        }
    }

    /// The variables that a standby has too.
    pub(super) fn environment(&self) -> Environment {
        vec![
            ("MQRAFT_NAME", self.name.clone()),
            ("MQRAFT_NODE", self.node.clone()),
        ]
    }

    /// The claim as messages name it.
    pub(super) fn claim_in_words(&self) -> String {
        match self.claim {
            Wanted::Election => format!("election {:?}", self.name),
            Wanted::Lock { .. } => format!("lock {:?}", self.name),
        }
    }

    pub(super) fn timing(&self, drift_ppm: u32) -> Result<Timing, Failure> {
        // The claim has no room for the stop time of a unit or container: it is renewed meanwhile.
        let grace = self.grace.unwrap_or(GRACE);
        match (self.failover, self.on_demote.is_some()) {
            (Some(failover), demotes) => {
                Timing::for_failover(failover, self.grace, self.ttl, demotes, drift_ppm)
            }
            (None, true) => Timing::with_demotion(grace, self.ttl, drift_ppm),
            (None, false) => Timing::new(grace, self.ttl, drift_ppm),
        }
        .map(|timing| Timing {
            grace: self.grace(),
            ..timing
        })
        .map_err(Failure::usage)
    }

    /// The time for the program to end in order.
    pub(super) fn grace(&self) -> Duration {
        self.grace
            .unwrap_or(GRACE.max(self.stop_time.unwrap_or_default()))
    }

    /// The time after which the demotion is killed. That of a unit or container limits its two steps by itself, so that
    /// it can say which one has failed.
    pub(super) fn demotion_limit(&self) -> Duration {
        match self.kind.is_outside() {
            true => self.grace() + self.grace.unwrap_or(GRACE) + STAGE_MARGIN,
            false => self.grace(),
        }
    }

    /// Whether the time to live grows on a slow link: the user has not set it, by either flag.
    pub(super) fn ttl_follows_link(&self) -> bool {
        self.ttl.is_none() && self.failover.is_none()
    }

    pub(super) fn keeps_running(&self) -> bool {
        self.candidacy.as_ref().is_some_and(|it| it.keeps_running)
    }

    /// The demotion as messages name it.
    pub(super) fn demotion_in_words(&self) -> String {
        let has_line = self.on_demote.as_ref().is_some_and(|line| !line.is_empty());
        let units = (!self.kind.unit.is_empty()).then(|| self.kind.unit.join(" and "));
        match (units.or(self.kind.container.clone()), has_line) {
            (None, _) => "--on-demote".to_owned(),
            (Some(name), true) => format!("the stop of {name} or --on-demote"),
            (Some(name), false) => format!("the stop of {name}"),
        }
    }

    /// The reason to block the service after a demotion with this exit code, if there is one.
    pub(super) fn blocking_fault(&self, code: u8) -> Option<String> {
        let (machine, demotion) = (&self.node, self.demotion_in_words());
        if !self.kind.unit.is_empty() && self.blocks_on_unconfirmed_stop && code == STOP_UNCONFIRMED
        {
            let unit = self.kind.unit.join(" or ");
            return Some(format!(
                "{unit} could not be stopped on {machine}, and may still be at work"
            ));
        }
        (self.blocks_on_failed_demotion && code != 0)
            .then(|| format!("{demotion} ended with exit code {code} on {machine}"))
    }

    /// Logs the times that follow from `--failover`, and the risk of `--on-outage keep`.
    pub(super) fn log_choices(&self, timing: Timing) {
        if let Some(failover) = self.failover {
            let own_time = match self.kind.is_outside() && self.grace.is_none() {
                true => "; in a move, a unit or container has its own stop time instead",
                false => "",
            };
            tracing::info!(
                "--failover {failover:?}: {}{own_time}",
                timing.in_words(USUAL_DRIFT_PPM)
            );
        }
        if self.keeps_running() {
            tracing::warn!(
                "--on-outage keep: the program may run twice while machines cannot hear each other"
            );
        }
    }

    /// From SIGTERM until the program and its demotion have certainly ended, with time to store its files.
    pub(crate) fn stopping_time(&self) -> Result<Duration, Failure> {
        let last_copy = LAST_COPY * u32::from(self.resources.has_files());
        // A node does not know the stop time of its child's unit or container.
        let outside = match self.kind.is_outside() {
            true => self.grace.or(self.stop_time).unwrap_or(LONGEST_STOP),
            false => Duration::ZERO,
        };
        Ok(self.timing(USUAL_DRIFT_PPM)?.stopping_time() + outside + last_copy)
    }

    /// Warns if `--on-demote` lacks time. The program can run all the same, so nothing is refused.
    pub(super) fn check_demotion(&self, timing: Timing) {
        if self.on_demote.is_some()
            && let Some(warning) = timing.too_short_to_demote(USUAL_DRIFT_PPM)
        {
            tracing::warn!("{warning}");
        }
    }
}

/// The kind of claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wanted {
    /// A named election.
    Election,
    /// One of `permits` places in a lock; without `wait`, only if a place is free now.
    Lock { permits: u32, wait: bool },
}
