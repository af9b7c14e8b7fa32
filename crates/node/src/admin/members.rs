//! Members, settings and the lead of a cluster: what a node and a client ask of its leader alike.

use raft::{AgreedSettings, Settings};
use replica::{Change, Done, LeaseChoice, Members, Operation, Transfer};

use crate::error::{Error, Result};
use crate::kv::Kv;

/// # The cluster's members and settings
impl Kv {
    /// Reads the cluster's members and settings linearizably.
    ///
    /// # Errors
    /// [`Error::TimedOut`] if no leader answered in time.
    pub async fn members(&self) -> Result<Members> {
        match self.request(Operation::Members).await? {
            Done::Members(members, _) => Ok(members),
            _ => Err(Error::Unexpected),
        }
    }

    pub(crate) async fn change(&self, change: Change) -> Result<Members> {
        match self.request(Operation::Change(change, None)).await? {
            Done::Members(members, _) => Ok(members),
            _ => Err(Error::Unexpected),
        }
    }

    /// Reads the cluster's settings linearizably, including who chose the leader's lease.
    ///
    /// # Errors
    /// [`Error::TimedOut`] if no leader answered in time.
    pub async fn settings(&self) -> Result<AgreedSettings> {
        self.request_settings(Operation::Members).await
    }

    /// Changes the cluster's settings, and returns the result.
    ///
    /// Unlike [`RaftNode::change`](crate::RaftNode::change), this can fix the lease at its current length, or make it
    /// automatic again.
    ///
    /// # Errors
    /// See [`RaftNode::change`](crate::RaftNode::change).
    pub async fn change_settings(
        &self,
        mut settings: Settings,
        lease: LeaseChoice,
    ) -> Result<AgreedSettings> {
        if lease == LeaseChoice::Automatic {
            // An older leader ignores the choice, and treats the default length as automatic.
            settings.lease_ms = Settings::default().lease_ms;
        }
        let change = Change {
            members: Vec::new(),
            settings: Some(settings),
        };
        self.request_settings(Operation::Change(change, Some(lease)))
            .await
    }

    async fn request_settings(&self, operation: Operation) -> Result<AgreedSettings> {
        match self.request(operation).await? {
            Done::Members(members, source) => Ok(AgreedSettings::new(members.settings, source)),
            _ => Err(Error::Unexpected),
        }
    }

    /// `from`: the leader that is to let go, where no successor is named. A copy of the question then
    /// moves the lead no further.
    #[doc(hidden)]
    pub async fn transfer(&self, to: Option<&str>, from: Option<String>) -> Result<String> {
        let to = to.map(str::to_owned);
        let transfer = Operation::Transfer(Transfer { to, from });
        match self.request(transfer).await? {
            Done::Transferred(leader) => Ok(leader),
            _ => Err(Error::Unexpected),
        }
    }
}
