//! Reads and changes a cluster's members and settings, and moves its lead.

use raft::{AgreedSettings, Settings};
use replica::{Change, Done, LeaseChoice, Members, Operation, Transfer};

#[cfg(feature = "client")]
use crate::client::Client;
#[cfg(feature = "client")]
use crate::cluster::Cluster;
use crate::error::{Error, Result};
use crate::kv::Kv;
use crate::node::RaftNode;

/// Operates a cluster's members and its lead. Get one from [`RaftNode::admin`] or [`Client::admin`].
#[derive(Clone, Copy, Debug)]
pub struct Admin<'a>(Handle<'a>);

#[derive(Clone, Copy, Debug)]
enum Handle<'a> {
    Node(&'a RaftNode),
    #[cfg(feature = "client")]
    Client(&'a Client),
}

/// # Members and transfers
impl RaftNode {
    /// Returns a handle that reads and changes the cluster's members, and transfers its lead.
    pub fn admin(&self) -> Admin<'_> {
        Admin(Handle::Node(self))
    }
}

#[cfg(feature = "client")]
impl Client {
    /// Returns a handle that reads and changes the cluster's members, and transfers its lead.
    pub fn admin(&self) -> Admin<'_> {
        Admin(Handle::Client(self))
    }
}

#[cfg(feature = "client")]
impl Cluster {
    /// Returns a handle that reads and changes the cluster's members, and transfers its lead.
    pub fn admin(&self) -> Admin<'_> {
        match self {
            Cluster::Node(node) => node.admin(),
            Cluster::Client(client) => client.admin(),
        }
    }
}

impl Admin<'_> {
    /// Reads the cluster's members and settings linearizably.
    ///
    /// # Errors
    /// [`Error::TimedOut`] if no leader answered in time.
    pub async fn members(self) -> Result<Members> {
        self.kv().members().await
    }

    /// Changes members and settings atomically, and returns the result.
    ///
    /// # Errors
    /// [`Error::Refused`] or [`Error::NotYet`] if nothing was changed, and [`Error::Unknown`] if no answer came in
    /// time.
    pub async fn change(self, change: Change) -> Result<Members> {
        match self.kv().request(Operation::Change(change, None)).await? {
            Done::Members(members, _) => Ok(members),
            _ => Err(Error::Unexpected),
        }
    }

    /// Transfers leadership to `to`, or to the voter with the best metric. Returns the new leader's name.
    ///
    /// The old leader's work stops first.
    ///
    /// # Errors
    /// [`Error::Refused`] or [`Error::NotYet`] if the leader stayed, and [`Error::Unknown`] if no answer came in time.
    pub async fn transfer(self, to: Option<&str>) -> Result<String> {
        let from = match self.0 {
            _ if to.is_some() => None,
            Handle::Node(node) => node.leader(),
            #[cfg(feature = "client")]
            Handle::Client(_) => Some(self.members().await?.leader),
        };
        self.kv().transfer(to, from).await
    }

    fn kv(self) -> Kv {
        match self.0 {
            Handle::Node(node) => node.kv(),
            #[cfg(feature = "client")]
            Handle::Client(client) => client.kv(),
        }
    }
}

/// The requests behind [`Admin`]. Our own crates make them through a handle with its own timeout.
impl Kv {
    /// Reads the cluster's members and settings linearizably.
    ///
    /// # Errors
    /// [`Error::TimedOut`] if no leader answered in time.
    #[doc(hidden)]
    pub async fn members(&self) -> Result<Members> {
        match self.request(Operation::Members).await? {
            Done::Members(members, _) => Ok(members),
            _ => Err(Error::Unexpected),
        }
    }

    /// Reads the cluster's settings linearizably, including who chose the leader's lease.
    ///
    /// # Errors
    /// [`Error::TimedOut`] if no leader answered in time.
    #[doc(hidden)]
    pub async fn settings(&self) -> Result<AgreedSettings> {
        self.request_settings(Operation::Members).await
    }

    /// Changes the cluster's settings, and returns the result.
    ///
    /// Unlike [`Admin::change`], this can fix the lease at its current length, or make it
    /// automatic again.
    ///
    /// # Errors
    /// See [`Admin::change`].
    #[doc(hidden)]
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

    /// Transfers the lead. Without a successor, `from` names the present leader, so that a retry does not move the lead
    /// a second time.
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
