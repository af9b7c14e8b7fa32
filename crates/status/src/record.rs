//! The keys of services, and their values: JSON with optional fields, so that older and newer machines read each other.

use std::collections::BTreeMap;

use bytes::Bytes;
use replica::{DRAINS, LeaseId, SERVICES};
use serde::{Deserialize, Serialize};

use crate::definition::Definition;
use crate::files::OwnFiles;

/// The default priority of a candidate.
pub const DEFAULT_PRIORITY: u32 = 100;

/// The longest explanation in a record, in characters.
const MAX_WHY: usize = 300;

/// A key below `_/service/NAME/`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServiceKey<'a> {
    /// A [`CandidateRecord`], under the candidate's lease.
    Candidate(LeaseId),
    /// The priority of a machine that has been a candidate. It outlasts the machine.
    Machine(&'a str),
    /// A `Choice` of files, under the lease of the command that makes it.
    Choice,
    /// The `InstalledCode` that its copy leaves out.
    Code,
    /// The [`Custody`](crate::files::Custody) of its files.
    Custody,
    /// The [`DrillRecord`](crate::DrillRecord) of the last drill.
    Drill,
    /// The `Excludes` of its files. The key begins with that of the custody: one watch has both.
    Excludes,
    /// The [`HistoryHead`](crate::HistoryHead).
    History,
    /// The [`ServiceOrder`].
    Order,
    /// Exists while the service is paused.
    Pause,
    /// The last order to restart.
    Restart,
    /// The [`StartRecord`] of the latest holder.
    Start,
}

impl<'a> ServiceKey<'a> {
    /// The prefix of one service's keys.
    pub fn prefix(service: &str) -> Bytes {
        format!("{SERVICES}{service}/").into()
    }

    /// The key that marks a machine as drained.
    pub fn drain(machine: &str) -> Bytes {
        format!("{DRAINS}{machine}").into()
    }

    /// The whole key for this service.
    pub fn of(self, service: &str) -> Bytes {
        let rest = match self {
            ServiceKey::Candidate(lease) => format!("candidate/{:016x}", lease.0),
            ServiceKey::Machine(machine) => format!("machine/{machine}"),
            ServiceKey::Choice => "files-choice".to_owned(),
            ServiceKey::Code => "files-code".to_owned(),
            ServiceKey::Custody => "files".to_owned(),
            ServiceKey::Drill => "drill".to_owned(),
            ServiceKey::Excludes => "files-exclude".to_owned(),
            ServiceKey::History => "history".to_owned(),
            ServiceKey::Order => "order".to_owned(),
            ServiceKey::Pause => "pause".to_owned(),
            ServiceKey::Restart => "restart".to_owned(),
            ServiceKey::Start => "start".to_owned(),
        };
        format!("{SERVICES}{service}/{rest}").into()
    }

    /// Reads the part after the service's prefix.
    pub fn parse(rest: &'a str) -> Option<ServiceKey<'a>> {
        match rest.split_once('/') {
            Some(("candidate", lease)) => {
                let lease = u64::from_str_radix(lease, 16).ok()?;
                Some(ServiceKey::Candidate(LeaseId(lease)))
            }
            Some(("machine", machine)) => Some(ServiceKey::Machine(machine)),
            None if rest == "drill" => Some(ServiceKey::Drill),
            None if rest == "files" => Some(ServiceKey::Custody),
            None if rest == "history" => Some(ServiceKey::History),
            None if rest == "order" => Some(ServiceKey::Order),
            None if rest == "pause" => Some(ServiceKey::Pause),
            None if rest == "restart" => Some(ServiceKey::Restart),
            None if rest == "start" => Some(ServiceKey::Start),
            _ => None,
        }
    }
}

/// How good a place a machine is for a service, from worst to best.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Fitness {
    /// It lacks something that the service needs, and gets no claim.
    Unfit,
    /// The program kept failing here. The machine gets the claim only if no better one is there.
    Failed,
    /// It failed or stepped down a short while ago. It takes over from a failing machine, but takes nothing back.
    Doubtful,
    /// Nothing speaks against it.
    #[default]
    #[serde(other)]
    Fit,
}

/// The state of the program on the machine that holds the claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Health {
    /// It runs, and has yet to pass its check.
    Starting,
    /// It runs, and passes its check.
    Healthy,
    /// It has crashed or failed its check, and waits for its next start.
    Failing,
    /// It runs, and has no check.
    #[serde(other)]
    Running,
}

impl Health {
    /// Whether the program runs, and no check fails.
    pub fn works(self) -> bool {
        matches!(self, Health::Healthy | Health::Running)
    }
}

/// Why a service left a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum MoveReason {
    /// The program kept failing.
    Failed,
    /// The machine no longer had what the service needs.
    Unfit,
    /// An operator moved the service.
    Moved,
    /// An operator stopped the service.
    Stopped,
    /// An operator drained the machine.
    Drained,
    /// A machine with a higher priority was back.
    Failback,
    /// The program stepped down.
    SteppedDown,
    /// The candidate was shut down.
    ShutDown,
    /// The claim ended without notice: a power cut, a crash, a lost link.
    #[serde(other)]
    Lost,
}

impl MoveReason {
    /// Describes the reason, given the `machine` that the service left.
    pub fn in_words(self, machine: &str) -> String {
        match self {
            MoveReason::Failed => format!("it kept failing on {machine}"),
            MoveReason::Unfit => format!("{machine} became unfit"),
            MoveReason::Moved => format!("an operator moved it from {machine}"),
            MoveReason::Stopped => format!("an operator stopped it on {machine}"),
            MoveReason::Drained => format!("an operator drained {machine}"),
            MoveReason::Failback => format!("{machine} gave way to a higher priority"),
            MoveReason::SteppedDown => format!("it stepped down on {machine}"),
            MoveReason::ShutDown => format!("it was shut down on {machine}"),
            MoveReason::Lost => format!("{machine} went down, hung or lost its connection"),
        }
    }
}

/// What a candidate tells the others about itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CandidateRecord {
    /// The machine's name.
    pub machine: String,
    /// The highest priority runs the service.
    pub priority: u32,
    /// How long it must be fit before it takes the service back. With `None` it never does.
    pub failback_ms: Option<u64>,
    /// Whether it can run the service.
    pub fitness: Fitness,
    /// The cause of the latest failure, or of unfitness.
    pub why: Option<String>,
    /// The claim under which the program failed here, if it has not worked here since.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failed_token: Option<u64>,
    /// How long the program last took to get ready here.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ready_ms: Option<u64>,
    /// Why a start would fail here.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub obstacle: Option<String>,
    /// Faults that stop nothing, such as another device with the service's address.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub troubles: Vec<String>,
    /// The program has no check, and is taken for a job that ends and is repeated.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_job: bool,
    /// `None` from a program that takes part through the library.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub definition: Option<Definition>,
    /// `None` on a standby.
    pub health: Option<Health>,
    /// When the holder last started the program, in milliseconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub started_ms: Option<u64>,
    /// The number of failures so far, by which a standby sees that the program has not worked without a break.
    pub failures: u64,
    /// The holder is giving the claim up.
    pub leaving: Option<MoveReason>,
    /// The token of a program that was left running when its claim ended.
    pub kept_token: Option<u64>,
    /// The claim that ran out here in an outage, if no other machine has had the service since.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lapsed_token: Option<u64>,
    /// Why the holder's files are no longer copied.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub files_fault: Option<String>,
    /// `None` without a directory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub files: Option<FilesRecord>,
    /// The crashes that it knows of. Written even if empty, because 0.6.0 takes its absence for an older release.
    pub streaks: Streaks,
    /// `None` for a contender in the plain election, which cannot be restarted, paused or drilled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub maintenance: Option<MaintenanceRecord>,
}

impl Default for CandidateRecord {
    fn default() -> Self {
        CandidateRecord {
            machine: String::new(),
            priority: DEFAULT_PRIORITY,
            failback_ms: None,
            fitness: Fitness::Fit,
            why: None,
            failed_token: None,
            ready_ms: None,
            obstacle: None,
            troubles: Vec::new(),
            is_job: false,
            definition: None,
            health: None,
            started_ms: None,
            failures: 0,
            leaving: None,
            kept_token: None,
            lapsed_token: None,
            files_fault: None,
            files: None,
            streaks: Streaks::new(),
            maintenance: None,
        }
    }
}

/// The part of a [`CandidateRecord`] that concerns files.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FilesRecord {
    /// A standby whose files would count, and differ from the copy.
    pub is_ahead: bool,
    /// A standby with changes that were not stored in time, and that the service has gone on without.
    pub has_unsaved: bool,
    /// The holder's program has been running for a while, and the directory has never had a file to copy.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_empty: bool,
    /// The directory has reached three quarters of a limit, or its copies are nearly too slow, in words.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub near_limit: Option<String>,
    /// The machine's own patterns are not the service's.
    pub has_other_excludes: bool,
    /// The folder with the directories that were set aside, and their number.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub set_aside: Option<(String, usize)>,
    /// A standby's files, if they are neither the service's nor an earlier state of them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub own_files: Option<OwnFiles>,
}

/// The part of a [`CandidateRecord`] that answers the orders to restart, pause and resume.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MaintenanceRecord {
    /// mqraft starts the program. One that takes part through the library cannot be restarted.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_supervised: bool,
    /// The candidate has seen the order to pause.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_paused: bool,
    /// The program has ended, and the pause keeps it from starting.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_idle: bool,
    /// The program fails its check, and the pause lets it run on.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub fails_check: bool,
    /// The revision of the last order to restart that has been carried out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restarted: Option<u64>,
}

/// The value of [`ServiceKey::Restart`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Restart {
    /// The claim whose program is meant. A later holder has just started its own.
    pub token: u64,
}

/// The streak of each machine, by its name.
pub type Streaks = BTreeMap<String, Streak>;

/// How often a machine's candidate has crashed under a claim, without a long run in between.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Streak {
    /// The number of crashes.
    pub crashes: u32,
    /// The machine's claims up to this token are counted.
    pub token: u64,
}

/// An operator's standing order for a service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceOrder {
    /// The service is to run nowhere.
    pub stopped: bool,
    /// The fault for which a machine, not an operator, has stopped it.
    pub blocked: Option<String>,
    /// The machine on which it is to run while that is fit.
    pub target: Option<String>,
}

/// How the latest holder came by the service. It outlasts the holder.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StartRecord {
    /// The holder's name.
    pub machine: String,
    /// The token of its claim.
    pub token: u64,
    /// Milliseconds since 1970, by the holder's clock.
    pub since_ms: u64,
    /// The holder before.
    pub from: Option<String>,
    /// Why the service left the holder before.
    pub reason: Option<MoveReason>,
    /// The cause of that.
    pub why: Option<String>,
    /// The holder leaves its program running in an outage.
    pub keeps_running: bool,
    /// The holder's configuration has changed, and its machine joins again within so many milliseconds of its end.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub returns_ms: Option<u64>,
}

/// Shortens an explanation to one line that fits a record.
pub fn one_line(why: &str) -> String {
    let letters = why.trim().chars().take(MAX_WHY);
    letters
        .map(|letter| if letter.is_control() { ' ' } else { letter })
        .collect()
}
