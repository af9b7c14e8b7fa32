//! How a command ends: one number for scripts, one sentence for people.

use std::process::ExitCode;
use std::sync::{Arc, OnceLock};

use raft_over_mqtt::__private::input::InputError;
use raft_over_mqtt::error::DisconnectReason;
use raft_over_mqtt::{Error, ErrorKind};

/// The exit codes, as `--help` and docs/cli.md list them.
pub const EXIT_CODES: &str = "\
Exit codes:
  0  done
  1  a negative answer: no such key, no leader, an unexpected value, a refused change, an unfit broker, an unhealthy cluster (`status --check`), work that has failed on all nodes (`status` as text)
  2  wrong usage or configuration
  3  the broker cannot be reached or refused the connection
  4  no answer in time; nothing was changed
  5  outcome unknown: the change may have been made or may yet be
  6  a file, the data directory, their disk or stdout failed, or an existing file is in the way
  7  the node had to stop, for instance because its name is taken";

/// Why a command did not succeed, by what a script can do about it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// Not a failure: the reader of the output has closed it.
    Done = 0,
    /// The answer is no.
    Negative = 1,
    /// The arguments or the configuration are wrong.
    Usage = 2,
    /// The broker is unreachable, or has refused the connection.
    Broker = 3,
    /// The request timed out, and changed nothing.
    NoAnswer = 4,
    /// The change may have been made, or may yet be.
    OutcomeUnknown = 5,
    /// A file, a disk or stdout has failed.
    Disk = 6,
    /// The node had to stop.
    Stopped = 7,
}

impl From<raft_over_mqtt::error::FailoverError> for Failure {
    fn from(error: raft_over_mqtt::error::FailoverError) -> Failure {
        Failure::usage(format!("--failover: {error}"))
    }
}

impl From<raft_over_mqtt::__private::Excess> for Failure {
    fn from(excess: raft_over_mqtt::__private::Excess) -> Failure {
        Failure::usage(excess.to_string())
    }
}

impl From<host::Error> for Failure {
    fn from(error: host::Error) -> Failure {
        let exit = match error {
            host::Error::Program { .. } => Exit::Usage,
            host::Error::Signals(_) | host::Error::ParentEnded => Exit::Stopped,
        };
        Failure::new(exit, error.to_string())
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> ExitCode {
        ExitCode::from(exit as u8)
    }
}

/// The failure of a command. The message is empty if the answer was printed, as for an absent key.
#[derive(Clone, Debug)]
pub struct Failure {
    /// The exit code.
    pub exit: Exit,
    /// The cause and the remedy.
    pub message: String,
    /// The key of a service's section that is at fault.
    pub(crate) key: Option<&'static str>,
    /// The part of the message that lists possible causes.
    guesses: Option<&'static str>,
}

impl Failure {
    /// Creates a failure with any exit code.
    pub fn new(exit: Exit, message: impl Into<String>) -> Failure {
        let message = message.into();
        Failure {
            exit,
            message,
            key: None,
            guesses: None,
        }
    }

    /// No answer came. The guesses are shown unless the cause is found.
    pub fn unanswered(summary: &str, guesses: &'static str) -> Failure {
        Failure {
            guesses: Some(guesses),
            ..Failure::new(Exit::NoAnswer, format!("{summary}: {guesses}"))
        }
    }

    /// Creates a failure for wrong arguments or configuration.
    pub fn usage(message: impl Into<String>) -> Failure {
        Failure::new(Exit::Usage, message)
    }

    /// A problem with one key of a service's section.
    pub(crate) fn of_key(key: &'static str, why: impl std::fmt::Display) -> Failure {
        Failure {
            key: Some(key),
            ..Failure::usage(format!("`{key}`: {why}"))
        }
    }

    /// Names the cause of a missing answer, in the place of the usual list of guesses.
    pub fn explain(&mut self, cause: &str) {
        // Callers may have added to the message, or replaced it.
        let around = self
            .guesses
            .take()
            .and_then(|guesses| self.message.rsplit_once(guesses));
        self.message = match around {
            Some((before, after)) => format!("{before}{cause}{after}"),
            None => format!("{}; {cause}", self.message),
        };
    }

    /// Succeeds if the answer that was printed is yes.
    pub fn unless(is_yes: bool) -> Result<(), Failure> {
        is_yes.ok_or_else(Failure::negative)
    }

    /// The answer was printed, and it is no.
    pub fn negative() -> Failure {
        Failure::new(Exit::Negative, "")
    }
}

/// The messages of the standard library's parsers, in plain words.
pub fn plain_words(message: &str) -> String {
    let words = [
        ("invalid float literal", "write a number, as in 1.5"),
        ("invalid digit found in string", "write a whole number"),
        (
            "cannot parse float from empty string",
            "write a number, as in 1.5",
        ),
        (
            "cannot parse integer from empty string",
            "write a whole number",
        ),
        (
            "number too large to fit in target type",
            "this number is too large",
        ),
        (
            "number too small to fit in target type",
            "this number is too small",
        ),
        ("expected f64", "expected a number"),
        ("expected u32", "expected a whole number"),
        ("expected u8", "expected a whole number"),
    ];
    let plain = |message: String, (theirs, ours): (&str, &str)| message.replace(theirs, ours);
    words.into_iter().fold(message.to_owned(), plain)
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        Failure::from(&error)
    }
}

impl From<Arc<Error>> for Failure {
    fn from(error: Arc<Error>) -> Failure {
        Failure::from(&*error)
    }
}

impl From<&Error> for Failure {
    fn from(error: &Error) -> Failure {
        let hint = match error {
            Error::Connect(reason) => password_hint(reason),
            _ => String::new(),
        };
        Failure {
            guesses: error.guesses(),
            ..Failure::new(exit_of(error), format!("{error}{hint}"))
        }
    }
}

impl From<InputError> for Failure {
    fn from(error: InputError) -> Failure {
        let exit = match error {
            InputError::Unreadable { .. } => Exit::Disk,
            _ => Exit::Usage,
        };
        Failure::new(exit, error.to_string())
    }
}

/// Returns a clause about a likely mistake in the password if the broker has refused the login, or else an empty string.
pub fn password_hint(reason: &DisconnectReason) -> String {
    let is_refused = matches!(
        reason.kind(),
        DisconnectReason::NotAuthorised | DisconnectReason::BadCredentials
    );
    let hint = HINT.get().filter(|_| is_refused);
    hint.map_or(String::new(), |hint| format!("; {hint}"))
}

/// A possible mistake in the password that this process was given.
static HINT: OnceLock<String> = OnceLock::new();

/// Adds a hint to a broker's refusal. Also logs it, since a node may keep waiting for the broker.
pub(crate) fn hint_at_refusal(hint: String) {
    tracing::warn!("{hint}");
    hint_only_at_refusal(hint);
}

/// Adds a hint to a broker's refusal, for something that is most often as it was meant.
pub(crate) fn hint_only_at_refusal(hint: String) {
    let _ = HINT.set(hint);
}

fn exit_of(error: &Error) -> Exit {
    use ErrorKind as Kind;
    match error.root_cause().kind() {
        Kind::Refused | Kind::LeaseEnded | Kind::Full | Kind::Compacted => Exit::Negative,
        Kind::Broker => Exit::Broker,
        Kind::TimedOut | Kind::NotFormed | Kind::Busy | Kind::NotYet => Exit::NoAnswer,
        Kind::Unknown => Exit::OutcomeUnknown,
        Kind::DataDir | Kind::File => Exit::Disk,
        Kind::Stopped | Kind::Closed => Exit::Stopped,
        _ => Exit::Usage,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_cause_replaces_the_guesses_and_nothing_else() {
        let mut timed_out = Failure::from(Error::TimedOut(Duration::from_secs(2)));
        timed_out.message += "; 3 keys were imported";
        for (mut failure, expected) in [
            (timed_out, "no answer in 2s: CAUSE; 3 keys were imported"),
            (Failure::unanswered("silence", "a: b?"), "silence: CAUSE"),
            (
                Failure::usage("lock: cluster key"),
                "lock: cluster key; CAUSE",
            ),
        ] {
            failure.explain("CAUSE");
            assert_eq!(failure.message, expected);
        }
    }
}
