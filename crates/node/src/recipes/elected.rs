//! Work that only the winner of a named election does.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::error::{Error, Result};
use crate::recipes::lock::Held;
use crate::recipes::session::Session;
use crate::state::kv::Kv;

/// How long to wait before an election that could not be reached is tried again.
const AGAIN: Duration = Duration::from_millis(500);

impl Kv {
    /// Runs `work` while this process is the winner of a named election: begins when it has won, drops the
    /// future that `work` gave when that is no longer certain, and stands again, until one such future comes
    /// to its end. Then the next one wins at once.
    ///
    /// A cluster has any number of elections, and the winner of one need not lead the cluster: for what the
    /// leader is to do there is [`RaftNode::while_leader`](crate::RaftNode::while_leader). `value` is what
    /// others see of the winner in [`Kv::elected`]. If this process vanishes, they wait for `ttl` at most.
    ///
    /// ```no_run
    /// use std::time::Duration;
    ///
    /// # async fn collect(token: raft_over_mqtt::LockToken) {}
    /// # async fn example(node: raft_over_mqtt::RaftNode) -> raft_over_mqtt::Result<()> {
    /// let ttl = Duration::from_secs(5);
    /// node.kv()
    ///     .while_elected("collector", "gw-1", ttl, |held| async move {
    ///         collect(held.token()).await // on one node at a time
    ///     })
    ///     .await
    /// # }
    /// ```
    ///
    /// # Errors
    /// What waiting does not mend: [`Error::Refused`] for a name that cannot be, [`Error::Full`], and
    /// [`Error::Closed`] once the node or client has ended. While no leader answers it goes on trying.
    pub async fn while_elected<F, W, T>(
        &self,
        name: &str,
        value: impl Into<Bytes>,
        ttl: Duration,
        mut work: F,
    ) -> Result<T>
    where
        F: FnMut(Arc<Held>) -> W,
        W: Future<Output = T>,
    {
        let value = value.into();
        loop {
            let held = match self.win(name, value.clone(), ttl).await {
                Ok(held) => Arc::new(held),
                Err(error) if may_pass(&error) => {
                    tokio::time::sleep(AGAIN).await;
                    continue;
                }
                Err(error) => return Err(error),
            };
            let working = work(Arc::clone(&held));
            let done = tokio::select! {
                biased;
                () = held.lost() => None,
                done = working => Some(done),
            };
            // What cannot be ended now ends when its time is over.
            let _ = held.session().end().await;
            if let Some(done) = done {
                return Ok(done);
            }
        }
    }

    async fn win(&self, name: &str, value: Bytes, ttl: Duration) -> Result<Held> {
        let session = Session::begin(self, ttl).await?;
        session.campaign(name, value).await
    }
}

/// Whether the same call may succeed later without other arguments.
fn may_pass(error: &Error) -> bool {
    matches!(
        error,
        Error::TimedOut(_)
            | Error::Unknown(_)
            | Error::Busy
            | Error::NotYet(..)
            | Error::NotFormed { .. }
            | Error::NoSuchLease
    )
}
