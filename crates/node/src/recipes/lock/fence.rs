//! Writes that only the holder of a claim can make.

use replica::{Action, Condition, Transacted};

use crate::error::{Error, Result};
use crate::recipes::session::Session;

/// A claim as a condition of writes: [`Held::fence`](crate::Held::fence). The cluster checks it when it applies a write,
/// so it also stops a holder that was paused, and a write that was delayed.
#[derive(Clone, Debug)]
pub struct Fence {
    pub(super) session: Session,
    pub(super) condition: Condition,
}

impl Fence {
    /// The session under which the claim is held.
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

    /// The condition that holds as long as the claim does.
    pub fn condition(&self) -> Condition {
        self.condition.clone()
    }

    /// Carries out the actions at one revision, if the claim is still held.
    ///
    /// # Errors
    /// [`Error::NoSuchLease`] if the claim has ended; as [`Kv::propose`](crate::Kv::propose).
    pub async fn write(&self, actions: impl Into<Vec<Action>>) -> Result<Transacted> {
        let done = self.session.kv().act([self.condition()], actions).await?;
        done.succeeded.then_some(done).ok_or(Error::NoSuchLease)
    }
}
