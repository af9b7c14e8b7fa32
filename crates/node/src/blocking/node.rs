//! The blocking handle to a node.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use replica::{ActiveNode, KeyRange, KeyValue, Transacted, Transaction, Written};

use crate::blocking::changes::{PresenceChanges, Watch};
use crate::blocking::driver::Driver;
use crate::blocking::leadership::{self, Leadership};
use crate::error::{Error, Result};
use crate::node;
use crate::node::builder::NodeBuilder;
use crate::node::lead::unless_closed;
use crate::node::status::Status;
use crate::node::worker::Worker;

/// A node that runs on its own thread, from [`NodeBuilder::start_blocking`].
///
/// Clones are handles to the same node, and can be used from any thread. Dropping the last one hands over the lead and
/// waits until the node has stopped.
///
/// The methods block the calling thread, and fail like their counterparts on the async [`RaftNode`](crate::RaftNode)
/// and [`Kv`](crate::kv::Kv). Those that wait for the node panic in its log function.
#[derive(Clone, Debug)]
pub struct RaftNode {
    pub(super) driver: Arc<Driver>,
}

/// # Starting without async
impl NodeBuilder {
    /// Starts the node on a thread of its own, for a program without async. See [`blocking`](crate::blocking).
    ///
    /// # Errors
    /// Fails like [`start`](Self::start), and if the thread cannot be created.
    pub fn start_blocking(self) -> Result<RaftNode> {
        let driver = Arc::new(Driver::start(self)?);
        Ok(RaftNode { driver })
    }
}

/// # Leadership, presence and keys
impl RaftNode {
    /// Calls `work` on this thread whenever the node becomes leader, until it returns or the node is shut down.
    ///
    /// **Blocking code cannot be cancelled.** The work must check [`Leadership::is_held`] between its steps, and return
    /// when that is false. An error is then only logged, and it is called again when the node next leads. A step that
    /// outlasts the lease can overlap with the next leader, so protect shared resources with [`Leadership::token`].
    /// Work that blocks in one long call can register [`Leadership::on_stop`] instead.
    ///
    /// Another node takes over if the work panics or returns an `Err`, as with the async
    /// [`try_lead`](crate::RaftNode::try_lead). It also does once work has returned that went longer than the
    /// [`stall_timeout`](NodeBuilder::stall_timeout), 8 s by default, without checking its leadership. Work that does not
    /// return ends the process.
    ///
    /// # Errors
    /// Returns the work's error, or the error that has stopped the node.
    pub fn try_lead<E: From<Error>>(
        &self,
        work: impl FnMut(&Leadership<'_>) -> std::result::Result<(), E>,
    ) -> std::result::Result<(), E> {
        let worker = self.block_on(Worker::giving_way(self.as_async()));
        unless_closed(leadership::lead(&self.driver, &worker, work, |done| {
            done.is_err()
        }))?
        .unwrap_or(Ok(()))
    }

    /// Like [`try_lead`](Self::try_lead), for work that returns a value. The node keeps the lead, even if that is an `Err`.
    ///
    /// # Errors
    /// Fails if the node stops before the work finishes.
    pub fn lead<T>(&self, work: impl FnMut(&Leadership<'_>) -> T) -> Result<T> {
        let worker = self.block_on(Worker::keeping_lead(self.as_async()));
        leadership::lead(&self.driver, &worker, work, |_| false)
    }

    /// Returns this node's name.
    pub fn name(&self) -> &str {
        self.as_async().name()
    }

    /// Returns whether this node is the only leader right now.
    pub fn is_leader(&self) -> bool {
        self.as_async().is_leader()
    }

    /// Returns the leader's name, if this node knows one.
    pub fn leader(&self) -> Option<String> {
        self.as_async().leader()
    }

    /// Waits up to `timeout` for a leader, and returns its name.
    #[inline]
    pub fn wait_for_leader(&self, timeout: Duration) -> Result<String> {
        self.block_on(self.as_async().wait_for_leader(timeout))
    }

    /// Leaves the lead to the other nodes for `time`.
    #[inline]
    pub fn step_down(&self, time: Duration) -> Result<()> {
        self.block_on(self.as_async().step_down(time))
    }

    /// Continues without the nodes that this one is waiting for, which [can lose writes](crate::RaftNode::take_over).
    #[inline]
    pub fn take_over(&self) -> Result<()> {
        self.block_on(self.as_async().take_over())
    }

    /// Changes this node's metric. The lowest metric is preferred as leader.
    #[inline]
    pub fn set_metric(&self, metric: f64) -> Result<()> {
        self.block_on(self.as_async().set_metric(metric))
    }

    /// Replaces this node's tags.
    pub fn set_tags(
        &self,
        tags: impl IntoIterator<Item = (impl Into<String>, impl Into<String>)>,
    ) -> Result<()> {
        self.block_on(self.as_async().set_tags(tags))
    }

    /// Returns a snapshot of the node's state.
    pub fn status(&self) -> Status {
        self.as_async().status()
    }

    /// Returns the nodes that are online, including this one, sorted by name.
    pub fn active_nodes(&self) -> Vec<ActiveNode> {
        self.as_async().presence_manager().active_nodes()
    }

    /// Subscribes to the arrivals, changes and departures of other nodes.
    pub fn presence_changes(&self) -> PresenceChanges {
        PresenceChanges {
            changes: self.as_async().presence_manager().changes(),
            driver: Arc::clone(&self.driver),
        }
    }

    /// Reads a key. The read sees every write that completed before the call.
    pub fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>> {
        self.block_on(self.as_async().get(copy(key)))
    }

    /// Reads a key as text.
    #[inline]
    pub fn get_str(&self, key: &str) -> Result<Option<String>> {
        self.block_on(self.as_async().get_str(key))
    }

    /// Sets a key, and returns once a majority has it on disk.
    pub fn put(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<Written> {
        self.block_on(self.as_async().put(copy(key), copy(value)))
    }

    /// Deletes a key. [`Written::applied`] tells whether it existed.
    pub fn delete(&self, key: impl AsRef<[u8]>) -> Result<Written> {
        self.block_on(self.as_async().delete(copy(key)))
    }

    /// Sets a key only if its current value is `expected`. `None` stands for an absent key.
    pub fn compare_and_swap(
        &self,
        key: impl AsRef<[u8]>,
        expected: Option<Bytes>,
        value: Option<Bytes>,
    ) -> Result<Written> {
        self.block_on(self.as_async().compare_and_swap(copy(key), expected, value))
    }

    /// Runs a transaction atomically.
    #[inline]
    pub fn transact(&self, transaction: Transaction) -> Result<Transacted> {
        self.block_on(self.as_async().kv().transact(transaction))
    }

    /// Reads a whole range, sorted by key.
    #[inline]
    pub fn list(&self, range: KeyRange) -> Result<Vec<KeyValue>> {
        Ok(self.block_on(self.as_async().kv().list(range))?.pairs)
    }

    /// Reads a whole range, and watches it for all later changes.
    #[inline]
    pub fn list_and_watch(&self, range: KeyRange) -> Result<(Vec<KeyValue>, Watch)> {
        let (pairs, watch) = self.block_on(self.as_async().kv().list_and_watch(range))?;
        let driver = Arc::clone(&self.driver);
        Ok((pairs, Watch { watch, driver }))
    }

    /// Hands over the lead and stops the node, for all clones of this handle.
    #[inline]
    pub fn shutdown(&self) -> Result<()> {
        self.block_on(self.as_async().shutdown())
    }

    /// Returns the async handle of the same node. A clone of it does not keep the node running.
    pub fn as_async(&self) -> &node::RaftNode {
        &self.driver.node
    }

    /// Runs any async call of this library to completion.
    ///
    /// ```no_run
    /// # fn example(node: raft_over_mqtt::blocking::RaftNode) -> raft_over_mqtt::Result<()> {
    /// let visits = node.block_on(node.as_async().kv().add("visits", 1))?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn block_on<F: Future>(&self, future: F) -> F::Output {
        self.driver.runtime.block_on(future)
    }
}

pub(super) fn copy(bytes: impl AsRef<[u8]>) -> Bytes {
    Bytes::copy_from_slice(bytes.as_ref())
}
