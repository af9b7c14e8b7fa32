//! The rights of a client that has no cluster key.

use bytes::Bytes;
use replica::{Queue, RESERVED};

use super::answer::ApiError;

/// The keys that JSON requests may write, and the locks, elections and operator's requests that they may use.
///
/// A listed prefix allows the keys that begin with it, and each lock and election `NAME` where `NAME/` does. A prefix that
/// begins with `_/` allows no key. It stands for locks (`_/lock/NAME/`), elections (`_/election/NAME/`), listing and
/// revoking leases (`_/lease/`), transfers of leadership (`_/leader/`), or orders for services (`_/service/NAME/`).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WriteAccess {
    prefixes: Vec<Bytes>,
}

impl WriteAccess {
    /// Allows only reads.
    pub fn read_only() -> WriteAccess {
        WriteAccess::default()
    }

    /// Allows writes under these prefixes. An empty prefix is ignored, because it would allow everything.
    pub fn below(prefixes: impl IntoIterator<Item = impl Into<Bytes>>) -> WriteAccess {
        let prefixes = prefixes.into_iter().map(Into::into);
        WriteAccess {
            prefixes: prefixes
                .filter(|prefix: &Bytes| !prefix.is_empty())
                .collect(),
        }
    }

    /// Allows everything except writing the cluster's own keys. Use it only for authenticated clients.
    pub fn everywhere() -> WriteAccess {
        WriteAccess {
            prefixes: vec![Bytes::new(), Bytes::from_static(RESERVED)],
        }
    }

    fn lists(&self, key: &[u8]) -> bool {
        let is_own = key.starts_with(RESERVED);
        let allows =
            |prefix: &Bytes| key.starts_with(prefix) && prefix.starts_with(RESERVED) == is_own;
        self.prefixes.iter().any(allows)
    }

    /// Checks a write of this key, or of all keys with this prefix.
    pub(super) fn check(&self, key: &[u8]) -> Result<(), ApiError> {
        if self.prefixes.is_empty() {
            return Err(ApiError::new(
                "read_only",
                "requests may only read here: no node lists a prefix to write below",
            ));
        }
        match self.lists(key) && !key.starts_with(RESERVED) {
            true => Ok(()),
            false => Err(ApiError::new(
                "forbidden",
                "requests may not write this key: it begins with none of the listed prefixes",
            )),
        }
    }

    /// Checks the use of a lock or an election.
    pub(super) fn check_queue(&self, kind: Queue, name: &str) -> Result<(), ApiError> {
        match name != "_" && self.lists(format!("{name}/").as_bytes()) {
            true => Ok(()),
            false => self.check_right(&format!("{}{name}/", kind.root())),
        }
    }

    /// Checks a right that begins with `_/`.
    pub(super) fn check_right(&self, right: &str) -> Result<(), ApiError> {
        let why = || {
            format!(
                "this needs --request-write {right}, or over HTTP the token of --http-token-file"
            )
        };
        match self.lists(right.as_bytes()) {
            true => Ok(()),
            false => Err(ApiError::new("forbidden", why())),
        }
    }
}
