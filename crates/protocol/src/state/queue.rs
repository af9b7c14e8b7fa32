//! The keys of locks and elections.

use crate::state::reserved::{ELECTIONS, LOCKS};
use bytes::Bytes;

/// The longest name of a lock, a semaphore or an election, in bytes.
pub const MAX_LOCK_NAME: usize = 256;

/// A kind of queue. Each contender has a key below `ROOT/NAME/`; the keys' revisions of creation order the queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Queue {
    /// A lock or a semaphore. The value of each key is the number of permits.
    Lock,
    /// A named election. The value of each key is the candidate's.
    Election,
}

impl Queue {
    /// The prefix of all queues of this kind.
    pub const fn root(self) -> &'static str {
        match self {
            Queue::Lock => LOCKS,
            Queue::Election => ELECTIONS,
        }
    }

    /// The prefix of one queue's keys.
    ///
    /// # Errors
    /// As [`Queue::check_name`].
    pub fn prefix(self, name: &str) -> Result<Bytes, String> {
        Queue::check_name(name)?;
        Ok(format!("{}{name}/", self.root()).into())
    }

    /// Checks a name that is to stand in such a key.
    ///
    /// # Errors
    /// When the name is empty, longer than [`MAX_LOCK_NAME`] or has a slash.
    pub fn check_name(name: &str) -> Result<(), String> {
        if name.is_empty() || name.len() > MAX_LOCK_NAME || name.contains('/') {
            return Err(format!(
                "the name of a lock, an election, a group or an owner has 1 to {MAX_LOCK_NAME} bytes and no slash: {name:?}"
            ));
        }
        Ok(())
    }
}
