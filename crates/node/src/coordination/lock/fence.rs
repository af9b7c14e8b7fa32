//! Writes that only the holder of a claim can make.

use replica::{Action, Condition, Transacted};

use crate::coordination::session::Session;
use crate::error::{Error, Result};

/// Makes writes conditional on a claim. Created by [`Held::fence`](crate::coordination::Held::fence).
///
/// The cluster checks the condition when it applies a write, so it also stops paused holders and delayed writes.
#[derive(Clone, Debug)]
pub struct Fence {
    pub(super) session: Session,
    pub(super) condition: Condition,
}

impl Fence {
    /// Returns the session under which the claim is held.
    pub fn session(&self) -> &Session {
        &self.session
    }

    /// The claim's fencing token.
    #[cfg(all(unix, feature = "sync-dir"))]
    pub(crate) fn token(&self) -> u64 {
        match self.condition.target {
            replica::Target::Created(token) => token,
            _ => unreachable!("a claim is known by the revision of its entry"),
        }
    }

    /// Returns a transaction condition that holds as long as the claim does.
    pub fn condition(&self) -> Condition {
        self.condition.clone()
    }

    /// Applies the actions atomically, if the claim is still held.
    ///
    /// # Errors
    /// [`Error::NoSuchLease`] if the claim has ended, and the errors of [`Kv::propose`](crate::kv::Kv::propose).
    pub async fn write(&self, actions: impl Into<Vec<Action>>) -> Result<Transacted> {
        let done = self.session.kv().act([self.condition()], actions).await?;
        done.succeeded.then_some(done).ok_or(Error::NoSuchLease)
    }
}
