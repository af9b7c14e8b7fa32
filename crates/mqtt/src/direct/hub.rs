//! A node's hub at work: a task for each connection, around the rules of `router`.

use std::fmt;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use rumqttc_v4::mqttbytes::v4::Packet;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until, timeout};

use super::dial;
use super::gate::{Admitted, Gate, LOGIN_TIME, Listener};
use super::login::{Pass, Role};
use super::router::{Connection, HubEvent, HubSetup, Number, Peer, Router};
use crate::addresses::{Avoided, resolve};
use crate::options::Options;
use crate::reason::DisconnectReason;
use crate::stream::ByteStream;

const READ_CHUNK: usize = 16 << 10;

/// How long the answer to a ping may take: this long, or so many times as long as the login took.
const PING_TIME: Duration = Duration::from_secs(2);
const PING_LOGINS: u32 = 4;

/// How long the last messages may take when a connection is closed.
const FAREWELL: Duration = Duration::from_millis(200);

/// A node's end of all its direct connections. Clones are handles to the same hub.
#[derive(Clone)]
pub struct Hub(Arc<Shared>);

struct Shared {
    router: Mutex<Router>,
    pass: Pass,
    node: Peer,
    started: Instant,
    /// A connection with a node is pinged after so long a silence.
    ping_after: Duration,
    /// For the node: there may be an event.
    news: Notify,
    /// For all others: the node has caught up, or a connection has ended.
    changed: Notify,
}

/// Whom a call has reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Met {
    /// Another node.
    Peer,
    /// The node that called.
    Itself,
}

impl fmt::Debug for Hub {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Hub({})", self.0.node.name)
    }
}

impl Hub {
    /// A hub without connections. It pings another node after half of `keep_alive` without a byte from it.
    pub fn new(setup: HubSetup, keep_alive: Duration) -> Hub {
        Hub(Arc::new(Shared {
            pass: setup.pass.clone(),
            node: setup.node.clone(),
            router: Mutex::new(Router::new(setup)),
            started: Instant::now(),
            ping_after: keep_alive / 2,
            news: Notify::new(),
            changed: Notify::new(),
        }))
    }

    fn router(&self) -> MutexGuard<'_, Router> {
        self.0.router.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends a message to the nodes and clients that have subscribed to it, and returns whether there was one. It never
    /// waits: a connection that is far behind misses the message, and sooner if it is `in_background`.
    pub fn publish(&self, topic: &str, payload: &Bytes, in_background: bool) -> bool {
        self.router().publish(topic, payload, in_background)
    }

    /// Sets the message that another node gets when its last connection with this one ends.
    pub fn set_will(&self, topic: &str, payload: Bytes) {
        self.router().set_will(topic, payload);
    }

    /// Sets what new clients are told on [`BROKER_WAIT`](super::BROKER_WAIT).
    pub fn set_broker_wait(&self, wait: Duration) {
        self.router().broker_wait = wait;
    }

    /// The keys of the [`Pass`] have changed. Connections end only if the other end has proved none of the new ones.
    pub fn on_new_keys(&self) {
        self.router().on_new_keys();
    }

    /// The next event. Only one task may wait. Safe to cancel.
    pub async fn next(&self) -> HubEvent {
        loop {
            // However many there are, other tasks of the thread have their turn.
            tokio::task::coop::consume_budget().await;
            match self.try_next() {
                Some(event) => return event,
                None => self.0.news.notified().await,
            }
        }
    }

    /// The next event if it is there already.
    pub fn try_next(&self) -> Option<HubEvent> {
        let mut router = self.router();
        let was_congested = router.is_congested();
        let event = router.next_event();
        if was_congested && !router.is_congested() {
            self.0.changed.notify_waiters();
        }
        event
    }

    /// Accepts connections until the future is dropped.
    pub async fn listen(self, listener: Listener) {
        let mut gate = Gate::new(listener, self.0.pass.clone(), self.0.node.id);
        loop {
            tokio::spawn(self.clone().serve(gate.next().await));
        }
    }

    /// Connects to the node that `options` name, and returns when that connection has ended.
    ///
    /// # Errors
    /// When no connection came about.
    pub async fn call_named(&self, options: &Options) -> Result<Met, DisconnectReason> {
        let addresses = resolve(&options.broker, &Avoided::default()).await?;
        self.call(options, addresses, None).await
    }

    /// Connects to the first of the addresses at which the `expected` node answers, or without one any node of the
    /// cluster, and returns when that connection has ended. The connection outlives this future.
    ///
    /// # Errors
    /// When no connection came about.
    pub async fn call(
        &self,
        options: &Options,
        addresses: Vec<SocketAddr>,
        expected: Option<[u8; 16]>,
    ) -> Result<Met, DisconnectReason> {
        let (since, limit) = (Instant::now(), options.connect_timeout);
        let calling = dial::over_tcp(options, addresses, &self.0.pass, Role::Node, expected);
        let called = timeout(limit, calling).await;
        let (stream, login, address) = called.map_err(|_| DisconnectReason::Direct {
            detail: format!(
                "no answer within {limit:?}; check the address, and any firewall on the way"
            ),
            is_refusal: false,
        })??;
        let admitted = Admitted {
            stream,
            login,
            remote: Some(address.ip().to_canonical()),
            // Failed attempts at other addresses count too.
            took: since.elapsed() / 2,
        };
        let served = tokio::spawn(self.clone().serve(admitted)).await;
        Ok(served.unwrap_or(Met::Peer))
    }

    /// Waits until there is no connection with the node of this id.
    pub async fn apart_from(&self, id: [u8; 16]) {
        let is_with = |it: &Connection| it.peer.as_ref().is_some_and(|peer| peer.id == id);
        self.until(|router| !router.connections.values().any(is_with))
            .await;
    }

    /// Has all connections write what waits for them and end, and takes no new ones.
    pub fn close(&self) {
        self.router().close();
        self.0.changed.notify_waiters();
    }

    /// Waits until all connections have ended.
    pub async fn closed(&self) {
        self.until(|router| router.connections.is_empty()).await;
    }

    async fn until(&self, holds: impl Fn(&Router) -> bool) {
        loop {
            let changed = self.0.changed.notified();
            if holds(&self.router()) {
                return;
            }
            changed.await;
        }
    }

    async fn serve(self, admitted: Admitted) -> Met {
        let Admitted {
            stream,
            login,
            remote,
            took,
        } = admitted;
        let (role, age) = (login.role, self.0.started.elapsed());
        let Some(number) = self.router().open(login, remote, age) else {
            return Met::Peer;
        };
        let served = Served {
            hub: self,
            number,
            role,
            ping_time: PING_TIME.max(PING_LOGINS * took),
        };
        served.pump(stream).await;
        let peer = served.with(|connection| connection.peer.clone()).flatten();
        match peer.as_ref() == Some(&served.hub.0.node) {
            true => Met::Itself,
            false => Met::Peer,
        }
    }
}

/// A connection that the router knows, until this is dropped.
struct Served {
    hub: Hub,
    number: Number,
    role: Role,
    ping_time: Duration,
}

impl Drop for Served {
    fn drop(&mut self) {
        self.hub.router().remove(self.number);
        self.hub.0.news.notify_one();
        self.hub.0.changed.notify_waiters();
    }
}

impl Served {
    fn with<T>(&self, act: impl FnOnce(&mut Connection) -> T) -> Option<T> {
        self.hub.router().connections.get_mut(&self.number).map(act)
    }

    /// Carries bytes both ways until the connection ends. Either way may stall without the other.
    async fn pump(&self, stream: Box<dyn ByteStream>) -> Option<()> {
        let news = self.with(|connection| Arc::clone(&connection.news))?;
        let (mut reader, mut writer) = tokio::io::split(stream);
        let (mut received, mut unsent) = (BytesMut::new(), BytesMut::new());
        let (mut heard_at, mut pinged_at) = (Instant::now(), None);
        let mut timer = std::pin::pin!(sleep_until(heard_at + self.silence()?));
        loop {
            let is_closing = self.with(|connection| {
                if unsent.is_empty() || connection.is_closing {
                    unsent.unsplit(connection.waiting.split());
                }
                connection.is_closing
            })?;
            if is_closing {
                let farewell = async {
                    writer.write_all(&unsent).await?;
                    writer.shutdown().await?;
                    // A socket that is closed with unread bytes may lose what it has not sent.
                    tokio::io::copy(&mut reader, &mut tokio::io::sink()).await
                };
                return timeout(FAREWELL, farewell).await.ok()?.ok().map(drop);
            }
            received.reserve(READ_CHUNK);
            let reading = async {
                self.hub.until(|router| !router.is_congested()).await;
                reader.read_buf(&mut received).await
            };
            tokio::select! {
                biased;
                written = writer.write_buf(&mut unsent), if !unsent.is_empty() => {
                    written.ok().filter(|count| *count > 0)?;
                }
                read = reading => {
                    read.ok().filter(|count| *count > 0)?;
                    (heard_at, pinged_at) = (Instant::now(), None);
                    let taken = self.hub.router().receive(self.number, &mut received);
                    self.hub.0.news.notify_one();
                    taken.ok()?;
                }
                () = news.notified() => {}
                () = &mut timer => timer.as_mut().reset(self.check_silence(heard_at, &mut pinged_at)?),
            }
        }
    }

    /// How long the other end may be silent before a node is pinged, or a client given up.
    fn silence(&self) -> Option<Duration> {
        match self.role {
            Role::Node => Some(self.hub.0.ping_after),
            Role::Client => self.with(|it| LOGIN_TIME.max(2 * it.keep_alive.unwrap_or_default())),
        }
    }

    /// When to look again; `None` if the other end is gone. The time for an answer counts from the ping, so a pause of
    /// this process is not held against the other.
    fn check_silence(&self, heard_at: Instant, pinged_at: &mut Option<Instant>) -> Option<Instant> {
        let (now, silence) = (Instant::now(), self.silence()?);
        if now < heard_at + silence {
            return Some(heard_at + silence);
        }
        if self.hub.router().is_congested() {
            return Some(now + silence);
        }
        if self.role == Role::Client || pinged_at.replace(now).is_some() {
            return None;
        }
        self.with(|connection| connection.send(&Packet::PingReq))?;
        Some(now + self.ping_time)
    }
}
