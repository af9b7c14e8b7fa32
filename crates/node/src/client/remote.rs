//! The first form of a [`Client`], which asks one thing at a time.

#![allow(deprecated, reason = "this module implements the deprecated type")]

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::time::Duration;

use bytes::Bytes;
use mqtt::DisconnectReason;
use replica::{Change, KeyRing, Members, NodeStatus, Reading, SavedSnapshot, Write, Written};

use crate::brokers::connection::Mqtt;
use crate::client::{Client, replacing};
use crate::error::Result;
use crate::timeout::Timeout;

/// A [`Client`] that makes one request at a time.
///
/// [`Client::connect`] takes the same arguments. The methods for keys are on [`Client::kv`], where `get` is called
/// [`read`](crate::kv::Kv::read). With a [`Timeout::overall`], also call [`Client::with_one_deadline`].
#[deprecated(since = "0.5.0", note = "use `Client`, and `Client::kv` for keys")]
#[derive(Debug)]
pub struct Remote {
    client: Client,
    /// The cluster keys to use from the next request on.
    new_keys: Option<KeyRing>,
    /// Caches [`Client::not_formed`] until the next request.
    not_formed: OnceLock<BTreeMap<String, Vec<String>>>,
}

impl Remote {
    /// Connects to the broker. Without a key: insecure mode, for a broker on this machine.
    ///
    /// # Errors
    /// When something was given that cannot work, or no session came up in `timeout`; the reason
    /// is the broker's last. With [`Timeout::overall`] all that is asked later has to be done by then, too.
    pub async fn connect(
        mqtt: Mqtt,
        prefix: &str,
        cluster: &str,
        keys: impl Into<KeyRing>,
        timeout: impl Into<Timeout>,
    ) -> Result<Remote> {
        let client = Client::connect(mqtt, prefix, cluster, keys, timeout).await?;
        Ok(Remote {
            client: client.with_one_deadline(),
            new_keys: None,
            not_formed: OnceLock::new(),
        })
    }

    /// See [`crate::Kv::commit_time`].
    pub fn commit_time(&self) -> Duration {
        self.client.kv().commit_time()
    }

    /// See [`Client::status_wait`].
    pub fn status_wait(&self, least: Duration) -> Duration {
        self.client.status_wait(least)
    }

    async fn client(&mut self) -> Result<&Client> {
        self.not_formed = OnceLock::new();
        if let Some(keys) = self.new_keys.take() {
            self.client.set_keys(keys).await?;
        }
        Ok(&self.client)
    }

    /// Changes the replicated state; see [`crate::Kv::propose`].
    ///
    /// # Errors
    /// As there.
    pub async fn propose(&mut self, write: Write) -> Result<Written> {
        self.client().await?.kv().propose(write).await
    }

    /// Sets a key.
    ///
    /// # Errors
    /// As [`Remote::propose`].
    pub async fn put(&mut self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Result<Written> {
        self.client().await?.kv().put(key, value).await
    }

    /// Reads a key, linearizably.
    ///
    /// # Errors
    /// [`crate::Error::TimedOut`] if no leader answered in time.
    pub async fn get(&mut self, key: impl Into<Bytes>) -> Result<Reading> {
        self.client().await?.kv().read(key).await
    }

    /// Sets or removes a key if it has the expected value.
    ///
    /// # Errors
    /// As [`Remote::propose`].
    pub async fn compare_and_swap(
        &mut self,
        key: impl Into<Bytes>,
        expected: Option<Bytes>,
        value: Option<Bytes>,
    ) -> Result<Written> {
        let kv = self.client().await?.kv();
        kv.compare_and_swap(key, expected, value).await
    }

    /// Hands the lead over; see [`crate::RaftNode::transfer`].
    ///
    /// # Errors
    /// As there.
    pub async fn transfer(&mut self, to: Option<&str>) -> Result<String> {
        self.client().await?.transfer(to).await
    }

    /// The members of the cluster; see [`Client::members`].
    ///
    /// # Errors
    /// As there.
    pub async fn members(&mut self) -> Result<Members> {
        self.client().await?.members().await
    }

    /// Changes members and settings; see [`crate::RaftNode::change`].
    ///
    /// # Errors
    /// As there.
    pub async fn change(&mut self, change: Change) -> Result<Members> {
        self.client().await?.change(change).await
    }

    /// Reads a node's own copy of a key; see [`Client::get_stale`].
    ///
    /// # Errors
    /// As there.
    pub async fn get_stale(
        &mut self,
        key: impl Into<Bytes>,
        node: Option<&str>,
    ) -> Result<(String, Reading)> {
        self.client().await?.get_stale(key, node).await
    }

    /// Copies the state of the cluster; see [`Client::save_snapshot`].
    ///
    /// # Errors
    /// As there.
    pub async fn save_snapshot(
        &mut self,
        from: Option<&str>,
        stale: bool,
    ) -> Result<SavedSnapshot> {
        self.client().await?.save_snapshot(from, stale).await
    }

    /// Asks every node how it is; see [`Client::statuses`].
    ///
    /// # Errors
    /// As there.
    pub async fn statuses(&mut self, wait: Duration) -> Result<Vec<NodeStatus>> {
        self.client().await?.statuses(wait).await
    }

    /// Asks one node how it is; see [`Client::status_of`].
    ///
    /// # Errors
    /// As there.
    pub async fn status_of(&mut self, node: &str, wait: Duration) -> Result<Option<NodeStatus>> {
        self.client().await?.status_of(node, wait).await
    }

    /// Asks which node leads; see [`Client::leading`].
    ///
    /// # Errors
    /// As there.
    pub async fn leading(&mut self, wait: Duration) -> Result<Option<NodeStatus>> {
        self.client().await?.leading(wait).await
    }

    /// Waits until another node leads; see [`Client::leader_changed`].
    ///
    /// # Errors
    /// As there.
    pub async fn leader_changed(&mut self, wait: Duration) -> Result<()> {
        self.client().await?.leader_changed(wait).await
    }

    /// Nodes that answered but whose cluster is not formed, and the voters that each waits for.
    pub fn not_formed(&self) -> &BTreeMap<String, Vec<String>> {
        self.not_formed.get_or_init(|| self.client.not_formed())
    }

    /// Changes the cluster keys; see [`Client::set_keys`].
    ///
    /// # Errors
    /// As there.
    pub fn set_keys(&mut self, keys: impl Into<KeyRing>) -> Result<()> {
        self.new_keys = Some(replacing(keys.into())?);
        Ok(())
    }

    /// The reason why the last session with a broker ended; see [`Client::last_disconnect`].
    pub fn last_disconnect(&self) -> Option<DisconnectReason> {
        self.client.last_disconnect()
    }

    /// Ends the session.
    pub async fn close(self) {
        self.client.close().await;
    }
}
