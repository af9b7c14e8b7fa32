//! The cluster's record of the directory that has a service's newest files.
//!
//! The rule: no program starts on files that are known to be older than the allowed age, unless an operator says so.
//! All that is known is in this record. The holder writes it under its claim, and it outlasts the holder. While it says
//! that the copy is [`Behind`], only the directory that it names may have the service.

use serde::{Deserialize, Serialize};

use super::head::Head;
use crate::record::one_line;

/// The directory in which a service ran last, and whether the stored copy keeps up with it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Custody {
    /// The directory's machine.
    pub machine: String,
    /// The token of that machine's claim.
    pub token: u64,
    /// The directory's [`Proof::directory`]; 0 if another machine wrote the record and did not know the directory.
    pub directory: u64,
    /// The directory's [`Proof::generation`] has reached this number.
    pub generation: u64,
    /// When the copy was taken that this machine found at its takeover; 0 if there was none.
    pub base_ns: u64,
    /// The machine has not handed the files over, so it may have a few seconds more than the copy.
    pub is_open: bool,
    /// The machine has run the service without a directory, so nothing is copied any more.
    pub is_unsynced: bool,
    /// The machine had gone on alone in a history that is lost. Without a known directory, a run of the service there
    /// shows in a higher generation.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_presumed: bool,
    /// `None` while the copy is within the allowed age.
    pub behind: Option<Behind>,
}

/// The stored copy is missing, or older than it may be.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Behind {
    /// The cause.
    pub why: String,
    /// When the copy was last current, in milliseconds since 1970; `None` if there is none.
    pub copied_ms: Option<u64>,
    /// An operator lets the service start on it all the same.
    pub accepted: bool,
    /// The only cause is that another directory took the place of the service's while the program ran.
    pub is_replaced: bool,
}

/// The counterpart of [`Custody`] in the directory. It reaches the disk first, so a directory whose generation is lower
/// than the cluster's has gone back.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Proof {
    /// Identifies the directory: when its marker was made. It stays if the directory is copied to another disk.
    pub directory: u64,
    /// Rises before each write of the cluster's record.
    pub generation: u64,
    /// The boot and the mount during which the program ran. While they last, no write has been lost.
    pub mount: String,
    /// Changes before this time are on the disk, in nanoseconds since 1970.
    pub synced_ns: u64,
    /// The program had ended by that time.
    pub is_sealed: bool,
}

impl Behind {
    /// A copy that no operator has accepted.
    pub fn new(why: &str, copied_ms: Option<u64>) -> Behind {
        Behind {
            why: one_line(why),
            copied_ms,
            ..Behind::default()
        }
    }
}

impl Custody {
    /// The machine that alone may have the service, if there is one.
    pub fn pins(&self) -> Option<&str> {
        let behind = self.behind.as_ref()?;
        (!behind.accepted).then_some(&self.machine)
    }

    /// The record to write in place of `before`. An operator's acceptance lasts until the copy has caught up, or the
    /// service starts again.
    pub fn after(mut self, before: Option<&Custody>) -> Custody {
        let same_claim = before.filter(|before| before.token == self.token);
        if let (Some(now), Some(earlier)) = (
            &mut self.behind,
            same_claim.and_then(|it| it.behind.as_ref()),
        ) {
            now.accepted |= earlier.accepted;
            now.is_replaced &= earlier.is_replaced;
        }
        self
    }

    /// Whether another machine has stored a copy since: one of an earlier version, which knows no such record.
    pub fn is_overtaken_by(&self, head: &Head) -> bool {
        self.directory != 0
            && head.writer.machine != self.machine
            && head.writer.taken_ns != self.base_ns
    }
}
