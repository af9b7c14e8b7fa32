//! A client, which uses a cluster without being one of its nodes.
//!
//! All clones of a [`Client`] share one background task (`task.rs`), which drives the broker sessions (`engine.rs`).
//! Most requests go to the leader through [`Kv`], and `nodes.rs` has those for individual nodes.
//!
//! A client can also use a node on its own machine. `relay.rs` sends all requests through that node instead of a
//! broker, whereas `own_node.rs` adds a direct connection to it beside the brokers.

mod engine;
mod forget;
mod nodes;
mod own_node;
#[cfg(unix)]
mod relay;
mod survey;
mod take_over;
mod task;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use bytes::Bytes;
use engine::{Contact, Engine, Observed, Target};
use mqtt::rt;
use replica::{KeyRing, Reading, Survey};
use survey::Surveyor;
use task::{Order, Task};
use tokio::sync::{Semaphore, mpsc, oneshot, watch};

use crate::boxed::{Boxed, boxed};
use crate::brokers::connection::Mqtt;
use crate::brokers::setup::checked;
use crate::error::{Error, Result};
use crate::kv::command::Ask;
use crate::kv::commit_time::CommitTime;
use crate::kv::renewals::Renewals;
use crate::kv::{Asks, FirstAnswer, Kv};
use crate::log::Log;
use crate::messaging::{Endpoint, Messaging};
use crate::timeout::Timeout;

/// How many questions may wait for the task before callers wait too.
const ASKS: usize = 1_024;

/// How many of a client's 256 ranges its waiting locks may use for single keys. Further ones share a range for each
/// queue.
const SPARE_RANGES: usize = 32;

/// A connection to a cluster from a process that is not a node.
///
/// A client has no vote and no disk. It finds the leader and reconnects by itself. Clones share one connection, which
/// closes when the last of them is dropped.
///
/// ```no_run
/// use std::time::Duration;
/// use raft_over_mqtt::{Client, Mqtt, coordination::Session};
///
/// # async fn example() -> raft_over_mqtt::Result<()> {
/// let mqtt = Mqtt::new("mqtt://127.0.0.1:1883")?;
/// let kv = Client::connect(mqtt, "raft", "plant-a", None, Duration::from_secs(5)).await?.kv();
/// let session = Session::begin(&kv, Duration::from_secs(5)).await?;
/// let lock = session.lock("press-7").await?;
/// println!("mine, with token {}", lock.token());
/// lock.release().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Client {
    asks: mpsc::Sender<Ask>,
    orders: mpsc::UnboundedSender<Order>,
    contact: watch::Receiver<Contact>,
    timeout: Timeout,
    commit_time: CommitTime,
    renewals: Renewals,
    failover: Option<replica::Failover>,
    first_answer: Option<FirstAnswer>,
    spare_ranges: Arc<Semaphore>,
    surveyor: Surveyor,
    messaging: Messaging,
    /// How many clusters the node has left that it goes through.
    clusters_left: Arc<AtomicU64>,
}

impl Client {
    /// Connects to the cluster with this topic prefix and name. Their defaults are `"raft"` and `"default"`.
    ///
    /// `keys` is the cluster key. `None` is allowed only with a broker on this machine, or a
    /// [trusted](Mqtt::trust_broker) one. `timeout` applies to connecting and to each request, and can be a plain
    /// [`Duration`].
    ///
    /// # Errors
    /// Fails if an argument is invalid, or if the broker could not be reached within `timeout`.
    pub async fn connect(
        mqtt: Mqtt,
        prefix: &str,
        cluster: &str,
        keys: impl Into<KeyRing>,
        timeout: impl Into<Timeout>,
    ) -> Result<Client> {
        Client::connecting(None, mqtt, prefix, cluster, keys.into(), timeout.into()).await
    }

    /// Connects through a node in another process, which passes its end of the socket to
    /// [`RaftNode::serve_client`](crate::RaftNode::serve_client).
    ///
    /// Such a client needs no broker connection. Its leases are renewed together with the node's, and it follows the
    /// node into another cluster.
    ///
    /// If the node stops, the client connects to the broker as [`Client::connect`] does. Sessions and watches continue,
    /// and a write in progress fails with [`Error::Unknown`]. Querying individual nodes, as [`Client::statuses`] does,
    /// also makes it switch to the broker.
    ///
    /// # Errors
    /// Fails if an argument is invalid, or if the node did not answer within `timeout`.
    #[cfg(unix)]
    pub async fn through_node(
        socket: tokio::net::UnixStream,
        mqtt: Mqtt,
        prefix: &str,
        cluster: &str,
        keys: impl Into<KeyRing>,
        timeout: impl Into<Timeout>,
    ) -> Result<Client> {
        Client::connecting(
            Some(socket),
            mqtt,
            prefix,
            cluster,
            keys.into(),
            timeout.into(),
        )
        .await
    }

    fn connecting<'a>(
        node: Option<crate::sys::LocalStream>,
        mqtt: Mqtt,
        prefix: &'a str,
        cluster: &'a str,
        ring: KeyRing,
        timeout: Timeout,
    ) -> Boxed<'a, Result<Client>> {
        Box::pin(async move {
            let cluster = checked("cluster", cluster)?;
            mqtt.check_keys(&ring)?;
            let survey = Survey::new(prefix, cluster.clone(), ring.clone());
            let surveyor = Surveyor::new(mqtt.clone(), survey);
            let messaging = Messaging::new(Endpoint::new(mqtt.clone(), Log::of_client(), None));
            let failover = mqtt.failover;
            let target = Target {
                mqtt,
                prefix: prefix.to_owned(),
                cluster,
                ring,
                timeout,
            };
            let (asks, asked) = mpsc::channel(ASKS);
            let (orders, ordered) = mpsc::unbounded_channel();
            let observed = Observed::default();
            let timeout = match node {
                #[cfg(unix)]
                Some(socket) => {
                    let relay = relay::Relay::connect(socket, target, observed.clone()).await?;
                    rt::spawn(boxed(relay.run(asked, ordered)));
                    timeout.fitted_to(observed.commit_time.get() / 2)
                }
                None => {
                    let engine = Engine::connect(target, observed.clone()).await?;
                    let timeout = engine.timeout;
                    rt::spawn(boxed(Task::new(engine).run(asked, ordered)));
                    timeout
                }
            };
            Ok(Client {
                asks,
                orders,
                contact: observed.contact.subscribe(),
                timeout,
                commit_time: observed.commit_time,
                renewals: observed.renewals,
                clusters_left: observed.clusters_left,
                failover,
                first_answer: timeout.is_overall().then(|| FirstAnswer::due(timeout)),
                spare_ranges: Arc::new(Semaphore::new(SPARE_RANGES)),
                surveyor,
                messaging,
            })
        })
    }

    /// Returns an MQTT client for your own messages, with this client's broker settings. See [`messaging`](crate::messaging).
    pub fn messaging(&self) -> Messaging {
        self.messaging.clone()
    }

    /// Makes a [`Timeout::overall`] the deadline for all requests instead of only the first. This has no effect after
    /// [`Timeout::or_longer`].
    #[must_use]
    #[doc(hidden)]
    pub fn with_one_deadline(mut self) -> Client {
        if !self.timeout.follows_link() {
            self.first_answer = self.first_answer.map(FirstAnswer::and_all_others);
        }
        self
    }

    /// Returns a handle to the key-value store.
    pub fn kv(&self) -> Kv {
        let kv = Kv::new(Asks::Client(self.asks.clone()), self.timeout);
        kv.with_first_answer(self.first_answer.clone())
            .of_clusters(&self.clusters_left)
            .with_spare_ranges(&self.spare_ranges)
            .with_commit_time(&self.commit_time)
            .with_renewals(&self.renewals)
            .with_failover(self.failover)
    }

    /// Returns the client's timeout, including any [extension for a slow link](Timeout::or_longer).
    #[doc(hidden)]
    pub fn timeout(&self) -> Timeout {
        self.timeout
    }

    /// How long a question that begins now may take.
    fn time_left(&self) -> Duration {
        self.kv().time_left()
    }

    /// Waits until this client hears of a new leader, or until `wait` has passed.
    ///
    /// This is only a hint. Call [`Client::statuses`] to find out who leads.
    ///
    /// # Errors
    /// [`Error::Closed`] once the client is closed.
    #[doc(hidden)]
    pub async fn leader_changed(&self, wait: Duration) -> Result<()> {
        let mut contact = self.contact.clone();
        let before = contact.borrow_and_update().leader.clone();
        let changed = contact.wait_for(|contact| contact.leader != before);
        match tokio::time::timeout(wait, changed).await {
            Ok(Err(_)) => Err(Error::Closed),
            Ok(Ok(_)) | Err(_) => Ok(()),
        }
    }

    /// Returns the nodes that have answered that the cluster is not formed yet, each with the voters that it waits for.
    #[doc(hidden)]
    pub fn not_formed(&self) -> BTreeMap<String, Vec<String>> {
        self.contact.borrow().not_formed.clone()
    }

    /// Returns whether the client is connected to at least one broker.
    pub fn is_connected(&self) -> bool {
        self.contact.borrow().connected
    }

    /// Returns the reason why the last broker connection ended, if one has.
    #[doc(hidden)]
    pub fn last_disconnect(&self) -> Option<mqtt::DisconnectReason> {
        self.contact.borrow().last_disconnect.clone()
    }

    /// Returns the reason why there is no connection to a broker, or `None` while there is one.
    #[doc(hidden)]
    pub fn broker_fault(&self) -> Option<String> {
        let contact = self.contact.borrow();
        if contact.is_node_cut_off {
            return Some("this machine's node has no session".to_owned());
        }
        let reason = contact.last_disconnect.as_ref();
        reason
            .filter(|_| !contact.connected)
            .map(ToString::to_string)
    }

    /// Replaces the cluster keys. [`KeyFile`](crate::KeyFile) describes how to rotate a key.
    ///
    /// # Errors
    /// Fails if `keys` is empty.
    pub async fn set_keys(&self, keys: impl Into<KeyRing>) -> Result<()> {
        let (taken, is_taken) = oneshot::channel();
        let keys = replacing(keys.into())?;
        self.surveyor.set_keys(keys.clone());
        self.order(Order::SetKeys(keys, taken))?;
        is_taken.await.map_err(|_| Error::Closed)
    }

    /// Closes the connection for all clones, and waits until the broker has been told.
    pub async fn close(self) {
        self.messaging.close().await;
        if self.order(Order::Close).is_ok() {
            self.orders.closed().await;
        }
    }

    /// Reads a key in the copy of the node that this client goes through, if there is one.
    #[cfg_attr(not(feature = "sync-dir"), allow(dead_code))]
    pub(crate) async fn read_at_node(&self, key: Bytes) -> Option<Reading> {
        let (answer, answered) = oneshot::channel();
        self.order(Order::ReadAtNode(key, answer)).ok()?;
        answered.await.ok()
    }

    fn order(&self, order: Order) -> Result<()> {
        self.orders.send(order).map_err(|_| Error::Closed)
    }
}

/// Keys that can replace others.
pub(crate) fn replacing(keys: KeyRing) -> Result<KeyRing> {
    match keys.is_insecure() {
        true => Err(Error::Missing(
            "the keys of a client are replaced, not taken away",
        )),
        false => Ok(keys),
    }
}
