//! A process that is no node and uses the cluster: one connection, any number of handles.
//!
//! `engine.rs` holds the sessions with the brokers, `task.rs` runs it and answers the handles, `nodes.rs` asks
//! single nodes. All else goes to the leader, through [`Kv`]. `relay.rs` stands in for the first two while the client
//! goes through a node on its machine. `own_node.rs` finds such a node as one more way beside the brokers.

mod engine;
mod nodes;
mod own_node;
mod relay;
pub(crate) mod remote;
mod survey;
mod take_over;
mod task;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use bytes::Bytes;
use replica::{Change, KeyRing, Members, Reading, Survey};
use tokio::net::UnixStream;
use tokio::sync::{Semaphore, mpsc, oneshot, watch};

use crate::boxed::Boxed;
use crate::brokers::connection::Mqtt;
use crate::brokers::setup::checked;
use crate::error::{Error, Result};
use crate::state::command::Ask;
use crate::state::commit_time::CommitTime;
use crate::state::kv::{Asks, FirstAnswer, Kv};
use crate::state::renewals::Renewals;
use crate::timeout::Timeout;
use engine::{Contact, Engine, Observed, Target};
use relay::Relay;
use survey::Surveyor;
use task::{Order, Task};

/// How many questions may wait for the task before callers wait too.
const ASKS: usize = 1_024;

/// How many of a client's 256 ranges its waiting locks may use for single keys. Further ones share a range for each
/// queue.
const SPARE_RANGES: usize = 32;

/// A client of a cluster: no node, no disk, no vote. It reconnects and finds the leader by itself.
/// Clones are handles to the same connection; when the last is dropped it ends.
///
/// ```no_run
/// use std::time::Duration;
/// use raft_over_mqtt::{Client, Mqtt, Session};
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
    /// How many clusters the node has left that it goes through.
    clusters_left: Arc<AtomicU64>,
}

impl Client {
    /// Connects to the broker. Without a key: insecure mode, for a broker on this machine. `timeout`
    /// bounds this and, unless said otherwise, each request; [`Timeout::overall`] this and the first answer
    /// together, and each request from then on.
    ///
    /// # Errors
    /// When something was given that cannot work, or no session came up in `timeout`; the reason
    /// is the broker's last.
    pub async fn connect(
        mqtt: Mqtt,
        prefix: &str,
        cluster: &str,
        keys: impl Into<KeyRing>,
        timeout: impl Into<Timeout>,
    ) -> Result<Client> {
        Client::connecting(None, mqtt, prefix, cluster, keys.into(), timeout.into()).await
    }

    /// A client that goes through a node in another process of this machine, which gives the other end of the socket
    /// to [`RaftNode::serve_client`](crate::RaftNode::serve_client). It needs no session with a broker, its leases are
    /// renewed together with the node's, and it follows the node into another cluster.
    ///
    /// When the node ends, the client connects as [`Client::connect`] does with the other arguments. Sessions and
    /// watches go on, and a write that was under way fails with [`Error::Unknown`]. A question to single nodes, such
    /// as [`Client::statuses`], also makes it leave its node.
    ///
    /// # Errors
    /// When something was given that cannot work, or the node did not answer in `timeout`.
    pub async fn through_node(
        socket: UnixStream,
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
        node: Option<UnixStream>,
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
            let (observed, clusters_left) = (Observed::default(), Arc::default());
            let timeout = match node {
                Some(socket) => {
                    let left = Arc::clone(&clusters_left);
                    let relay = Relay::connect(socket, target, observed.clone(), left).await?;
                    tokio::spawn(relay.run(asked, ordered));
                    timeout.fitted_to(observed.commit_time.get() / 2)
                }
                None => {
                    let engine = Engine::connect(target, observed.clone()).await?;
                    let timeout = engine.timeout;
                    tokio::spawn(Task::new(engine).run(asked, ordered));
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
                clusters_left,
                failover,
                first_answer: timeout.is_overall().then(|| FirstAnswer::due(timeout)),
                spare_ranges: Arc::new(Semaphore::new(SPARE_RANGES)),
                surveyor,
            })
        })
    }

    /// Makes a fixed [`Timeout::overall`] the deadline of all requests, not only of the first. For a task of several
    /// steps. A timeout that [follows the link](Timeout::or_longer) stays as it is.
    #[must_use]
    pub fn with_one_deadline(mut self) -> Client {
        if !self.timeout.follows_link() {
            self.first_answer = self.first_answer.map(FirstAnswer::and_all_others);
        }
        self
    }

    /// The replicated state.
    pub fn kv(&self) -> Kv {
        let kv = Kv::new(Asks::Client(self.asks.clone()), self.timeout);
        kv.with_first_answer(self.first_answer.clone())
            .of_clusters(&self.clusters_left)
            .with_spare_ranges(&self.spare_ranges)
            .with_commit_time(&self.commit_time)
            .with_renewals(&self.renewals)
            .with_failover(self.failover)
    }

    /// The timeout that it was connected with, made longer if that [follows the link](Timeout::or_longer).
    pub fn timeout(&self) -> Timeout {
        self.timeout
    }

    /// How long a question that begins now may take.
    fn time_left(&self) -> Duration {
        self.kv().time_left()
    }

    /// The members of the cluster and what it has settled, linearizably.
    ///
    /// # Errors
    /// [`Error::TimedOut`] if no leader answered in time.
    pub async fn members(&self) -> Result<Members> {
        self.kv().members().await
    }

    /// Changes members and settings; see [`crate::RaftNode::change`].
    ///
    /// # Errors
    /// As there.
    pub async fn change(&self, change: Change) -> Result<Members> {
        self.kv().change(change).await
    }

    /// Hands the lead to `to`, or to the voter with the best metric; see [`crate::RaftNode::transfer`].
    ///
    /// # Errors
    /// As there.
    pub async fn transfer(&self, to: Option<&str>) -> Result<String> {
        // Asked for twice, it must not go on to a third.
        let from = match to {
            None => Some(self.members().await?.leader),
            Some(_) => None,
        };
        self.kv().transfer(to, from).await
    }

    /// Waits until another node leads, as far as this client hears of it, or `wait` is over. A
    /// hint when to look; what is certain, [`Client::statuses`] tells.
    ///
    /// # Errors
    /// [`Error::Closed`] once the client has ended.
    pub async fn leader_changed(&self, wait: Duration) -> Result<()> {
        let mut contact = self.contact.clone();
        let before = contact.borrow_and_update().leader.clone();
        let changed = contact.wait_for(|contact| contact.leader != before);
        match tokio::time::timeout(wait, changed).await {
            Ok(Err(_)) => Err(Error::Closed),
            Ok(Ok(_)) | Err(_) => Ok(()),
        }
    }

    /// Nodes that answered while the cluster is not formed, and the voters that each waits for.
    pub fn not_formed(&self) -> BTreeMap<String, Vec<String>> {
        self.contact.borrow().not_formed.clone()
    }

    /// Whether there is a session with a broker, with any of several. Without one a request that gets no
    /// answer does not wait for a leader: [`Client::last_disconnect`] says why.
    pub fn is_connected(&self) -> bool {
        self.contact.borrow().connected
    }

    /// The reason why the last session with a broker ended, if one did: it may have kept an answer
    /// away.
    pub fn last_disconnect(&self) -> Option<mqtt::DisconnectReason> {
        self.contact.borrow().last_disconnect.clone()
    }

    /// [`Client::last_disconnect`] in words, while [`Client::is_connected`] is false; else `None`.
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

    /// Changes the cluster keys: the first seals, all are accepted. See [`crate::KeyFile`] for the
    /// order of steps.
    ///
    /// # Errors
    /// When there is no key: a client does not become insecure.
    pub async fn set_keys(&self, keys: impl Into<KeyRing>) -> Result<()> {
        let (taken, is_taken) = oneshot::channel();
        let keys = replacing(keys.into())?;
        self.surveyor.set_keys(keys.clone());
        self.order(Order::SetKeys(keys, taken))?;
        is_taken.await.map_err(|_| Error::Closed)
    }

    /// Ends the connection, for all handles, and waits until the broker knows. Without it the connection
    /// ends soon after the last handle is dropped, if the runtime goes on.
    pub async fn close(self) {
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
