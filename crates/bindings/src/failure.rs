//! Failures, with a code to decide by and a message in the caller's language.

use std::collections::BTreeSet;

use raft_over_mqtt::__private::Excess;
use raft_over_mqtt::__private::input::redact;
use raft_over_mqtt::{Cluster, Error, ErrorKind};
use serde::Serialize;

use crate::silence::Silence;

/// A failure as another language tells it.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Failure {
    /// The class of the failure, which programs decide by.
    pub code: &'static str,
    /// The cause and the remedy, for people.
    pub message: String,
    /// For `COMPACTED`: the first revision that is still kept.
    pub oldest: Option<u64>,
    /// For `NOT_FORMED`: the voters that are missing.
    pub missing: Vec<String>,
    /// For `DATA_DIR`: whether another process uses the directory.
    pub locked: bool,
    /// For `TIMED_OUT`: how long the call waited.
    #[serde(skip)]
    waited: Option<std::time::Duration>,
    /// The end of the message. Names of options and functions stand in braces, as JavaScript spells them.
    #[serde(skip)]
    names: Box<str>,
}

/// Spells an option or a function of JavaScript in the caller's language: `clusterKey`, or `insecure: true`.
pub type Spelling = fn(&str) -> String;

impl Failure {
    pub(crate) fn new(code: &'static str, message: impl Into<String>) -> Failure {
        Failure {
            code,
            message: message.into(),
            oldest: None,
            missing: Vec::new(),
            locked: false,
            waited: None,
            names: Box::default(),
        }
    }

    /// Reports an option whose value is invalid.
    pub fn option(message: &str) -> Failure {
        Failure::new("OPTION", message)
    }

    /// Something that is no longer there.
    pub fn closed(what: &str) -> Failure {
        Failure::new("CLOSED", format!("{what} was closed before"))
    }

    /// A broker that does not do it.
    pub(crate) fn refused(why: &str) -> Failure {
        Failure::new("REFUSED", why)
    }

    /// A JSON answer that has this `error`.
    pub(crate) fn of_json(error: &str, answer: &[u8]) -> Failure {
        let code = match error {
            "bad_request" => "OPTION",
            "too_large" => "TOO_LARGE",
            "busy" => "BUSY",
            "full" => "FULL",
            "unknown" => "UNKNOWN",
            "unavailable" => "TIMED_OUT",
            _ => "REFUSED",
        };
        let answer: serde_json::Value = serde_json::from_slice(answer).unwrap_or_default();
        Failure::new(code, answer["message"].as_str().unwrap_or(error))
    }

    /// Why a node has ended by itself.
    pub(crate) fn of_end(error: &Error) -> Failure {
        let code = match error.kind() {
            ErrorKind::DataDir => "DATA_DIR",
            ErrorKind::Broker => "BROKER",
            _ => "STOPPED",
        };
        Failure::new(code, error.to_string())
    }

    /// Continues the message with a text that has names of options in braces.
    pub(crate) fn naming(self, names: &str) -> Failure {
        Failure {
            names: names.into(),
            ..self
        }
    }

    /// Completes the message in the caller's language.
    pub(crate) fn spelled(mut self, spell: Spelling) -> Failure {
        let names = std::mem::take(&mut self.names);
        for (place, part) in names.split(['{', '}']).enumerate() {
            match place % 2 {
                0 => self.message += part,
                _ => self.message += &spell(part),
            }
        }
        self.message = redact(&self.message).into_owned();
        self
    }

    /// Why no answer came, where the node or client knows more than that.
    pub(crate) async fn of_silence(mut self, cluster: &Cluster, silence: &Silence) -> Failure {
        if self.code != "TIMED_OUT" {
            return self;
        }
        let (missing, cause) = match cluster {
            Cluster::Node(node) => {
                let status = node.status();
                let urls: Vec<&str> = status.brokers.iter().map(|one| &*one.url).collect();
                let cut_off = format!("there is no connection to {}", urls.join(", "));
                match status.connected {
                    true => (status.missing_voters, status.trouble),
                    false => (Vec::new(), Some(cut_off)),
                }
            }
            Cluster::Client(client) => {
                let missing: BTreeSet<String> =
                    client.not_formed().into_values().flatten().collect();
                (missing.into_iter().collect(), client.broker_fault())
            }
        };
        let waited = self.waited.map_or("no answer in time".to_owned(), |it| {
            format!("no answer in {it:?}")
        });
        if !missing.is_empty() {
            let cause = cause.map(|cause| format!("; {cause}")).unwrap_or_default();
            let names = missing.join(", ");
            self.message = format!(
                "{waited}: the cluster is not formed, since its first start needs all voters; it waits for {names}{cause}"
            );
            (self.code, self.missing) = ("NOT_FORMED", missing);
        } else if let Some(cause) = cause {
            self.message = format!("{waited}: {cause}");
        } else if let Cluster::Client(client) = cluster
            && let Some(cause) = silence.cause(client).await
        {
            self.message = format!("{waited}: {cause}");
        }
        self
    }
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.message)
    }
}

impl From<Excess> for Failure {
    fn from(excess: Excess) -> Failure {
        Failure::new("TOO_LARGE", excess.to_string())
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        let code = match error.kind() {
            ErrorKind::Invalid => "OPTION",
            ErrorKind::Configuration | ErrorKind::File => "FILE",
            ErrorKind::Broker => "BROKER",
            ErrorKind::DataDir => "DATA_DIR",
            ErrorKind::TimedOut => "TIMED_OUT",
            ErrorKind::Unknown => "UNKNOWN",
            ErrorKind::NotFormed => "NOT_FORMED",
            ErrorKind::TooLarge => "TOO_LARGE",
            ErrorKind::Busy => "BUSY",
            ErrorKind::LeaseEnded => "LEASE_ENDED",
            ErrorKind::Full => "FULL",
            ErrorKind::Compacted => "COMPACTED",
            ErrorKind::Refused => "REFUSED",
            ErrorKind::NotYet => "NOT_YET",
            ErrorKind::Closed => "CLOSED",
            ErrorKind::Stopped => "STOPPED",
            _ => "UNEXPECTED",
        };
        let mut failure = Failure::new(code, error.to_string());
        match error {
            Error::Compacted { oldest } => failure.oldest = Some(oldest),
            Error::NotFormed { missing, .. } => failure.missing = missing,
            // The library's remedy is a command of `mqraft`.
            Error::TimedOut(waited) => {
                failure.waited = Some(waited);
                failure.message = format!(
                    "no answer in {waited:?}: is there a leader, and are cluster, prefix and cluster key the right ones?"
                );
            }
            Error::Open(raft_over_mqtt::error::OpenError::Locked { .. }) => failure.locked = true,
            _ => {}
        }
        failure
    }
}
