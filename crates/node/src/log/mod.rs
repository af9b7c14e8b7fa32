//! A node's log.
//!
//! Turns cluster events into readable lines, and suppresses repeats. Each line goes to `tracing` with structured
//! fields, and to the user's log function. If the program has neither, warnings go to stderr.

mod cluster;
pub(crate) mod history;
pub(crate) mod once;
pub(crate) mod outage;
mod pair;
mod repeats;
pub(crate) mod stderr;
mod timing;
mod tolerance;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::SystemTime;

pub(crate) use cluster::{Claim, ClusterLog, Seen};
use raft::Rejection;
use tracing::Level;

use crate::log::history::{History, LogLine};
use crate::log::stderr::Stderr;

/// A function that receives every line of a node's log. See
/// [`RaftNode::set_log_function`](crate::RaftNode::set_log_function).
pub type LogFunction = Arc<dyn Fn(&str) + Send + Sync>;

/// The log function of a node. It is neither called nor dropped under the lock, so it may replace itself.
#[derive(Default)]
pub(crate) struct Hook(Mutex<Option<LogFunction>>);

impl Hook {
    pub(crate) fn new(function: Option<LogFunction>) -> Arc<Hook> {
        Arc::new(Hook(Mutex::new(function)))
    }

    pub(crate) fn get(&self) -> Option<LogFunction> {
        self.lock().clone()
    }

    pub(crate) fn replace(&self, function: Option<LogFunction>) -> Option<LogFunction> {
        std::mem::replace(&mut self.lock(), function)
    }

    fn lock(&self) -> MutexGuard<'_, Option<LogFunction>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A node's log, which goes to `tracing`, the log function, the recent lines and stderr.
#[derive(Clone, Default)]
pub struct Log {
    pub(crate) node: Arc<str>,
    pub(crate) hook: Arc<Hook>,
    pub(crate) history: Arc<History>,
    pub(crate) stderr: Arc<Stderr>,
}

impl std::fmt::Debug for Log {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Log").finish_non_exhaustive()
    }
}

/// The values that a line names, as fields for programs that collect logs.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Fields<'a> {
    /// The subject, in a word; not a field of the log.
    pub(crate) kind: &'a str,
    pub(crate) term: Option<u64>,
    pub(crate) leader: Option<&'a str>,
    /// The other node that the line is about.
    pub(crate) peer: Option<&'a str>,
    /// [`LogLine::reason`]; not a field of the log.
    pub(crate) reason: Option<&'a str>,
    pub(crate) voters: Option<&'a str>,
    pub(crate) token: Option<u64>,
}

impl Log {
    /// The log of an MQTT client that belongs to no node.
    pub(crate) fn of_client() -> Log {
        let log = Log {
            node: "client".into(),
            ..Log::default()
        };
        log.stderr.set_on(true);
        log
    }

    /// Logs a line at level `info`.
    pub fn info(&self, message: &str) {
        self.say(Level::INFO, message, Fields::default());
    }

    /// Logs a warning.
    #[track_caller]
    pub fn warn(&self, message: &str) {
        self.say(Level::WARN, message, Fields::default());
    }

    #[track_caller]
    pub(crate) fn error(&self, message: &str) {
        self.say(Level::ERROR, message, Fields::default());
    }

    pub(crate) fn stopped(&self, error: &crate::error::Error) {
        self.say(
            Level::WARN,
            &format!("stopped: {error}"),
            Fields {
                kind: "stopped",
                ..Fields::default()
            },
        );
    }

    /// One line. The message names all values itself: the fields are for programs, and `mqraft` does not print
    /// them a second time.
    #[track_caller]
    fn say(&self, level: Level, message: &str, fields: Fields<'_>) {
        let Fields {
            kind,
            term,
            leader,
            peer,
            reason,
            voters,
            token,
        } = fields;
        macro_rules! say {
            ($level:expr) => {
                tracing::event!(
                    $level,
                    node = &*self.node,
                    term,
                    leader,
                    peer,
                    voters,
                    token,
                    "{message}"
                )
            };
        }
        let name = match level {
            Level::ERROR => {
                say!(Level::ERROR);
                "error"
            }
            Level::WARN => {
                say!(Level::WARN);
                "warn"
            }
            Level::INFO => {
                say!(Level::INFO);
                "info"
            }
            _ => return say!(Level::DEBUG),
        };
        let line = LogLine {
            number: 0,
            at: SystemTime::UNIX_EPOCH,
            level: name,
            kind: kind.to_owned(),
            message: message.to_owned(),
            term,
            leader: leader.map(str::to_owned),
            peer: peer.map(str::to_owned),
            reason: reason.map(str::to_owned),
            origin: std::panic::Location::caller(),
        };
        self.history.add(line.clone());
        match self.hook.get() {
            Some(hook) => hook(message),
            None if level <= Level::WARN => self.stderr.warn(&self.node, &line),
            None => {}
        }
    }
}

/// A message of a member that no correct member sends, in words.
pub(crate) fn rejected(from: &str, reason: &Rejection) -> String {
    let why = match reason {
        Rejection::SecondLeader { term } => format!("term {term} has another leader"),
        Rejection::ConflictBelowCommit { index } => {
            format!("it contradicts the committed entry {index}")
        }
        Rejection::Diverged { index } => {
            format!("its log differs from this node's at or before entry {index}")
        }
        Rejection::DisorderedEntries => "its entries are out of order".to_owned(),
        Rejection::AcknowledgedTooMuch { match_index } => {
            format!("it acknowledges entry {match_index}, which was never sent")
        }
        Rejection::BadSnapshot => "its snapshot is too large or inconsistent".to_owned(),
        Rejection::TermTooFar { term } => format!("its term {term} is impossibly high"),
        Rejection::NoVoters => "it configures a cluster without voters".to_owned(),
    };
    format!("ignored a message from {from}: {why}; is its data directory damaged or copied?")
}

/// A message that a broker did not take, and what to do; `None` where nothing is to be done.
pub fn refused(broker: &str, topic: &str, answer: &mqtt::Answer) -> Option<String> {
    if answer.is_mishap() {
        tracing::debug!("{broker} did not bring a message on {topic} to everyone: {answer}");
        return None;
    }
    Some(format!(
        "{broker} refused a message on {topic}: {answer}; {}",
        answer.remedy()
    ))
}
