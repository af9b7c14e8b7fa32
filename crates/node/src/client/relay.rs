//! The task behind a client that goes through a node on its machine; `node/local_clients.rs` is the other end.
//!
//! A node may die while its clients hold claims, which they then still have to renew and to release. So when the
//! socket ends, this task becomes that of an ordinary client, behind the same handles. It then talks only to the
//! node's last cluster, since in any other the number of a lease means another lease.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

use raft::Time;
use replica::local::{Call, FromNode, NodeState, Reply, ToNode};
use replica::{ClusterId, KeyRing, Name, Reading, RequestError, Watched};
use tokio::net::UnixStream;
use tokio::sync::{mpsc, oneshot};

use super::engine::{Engine, Observed, Target};
use super::task::{Order, Task};
use crate::clock;
use crate::error::{Error, Result};
use crate::kv::callers::is_cancellable;
use crate::kv::command::{Ask, REPLACED};
use crate::local_socket::LocalSocket;

/// How long after a request's deadline the node's reply is waited for, which knows the better reason.
const REPLY_MARGIN: Duration = Duration::from_millis(50);

pub(super) struct Relay {
    socket: LocalSocket,
    target: Target,
    observed: Observed,
    cluster_id: Option<ClusterId>,
    last_id: u64,
    pending: BTreeMap<u64, Pending>,
}

/// A call without a reply so far.
struct Pending {
    caller: Caller,
    /// `None` for a watch.
    deadline: Option<Time>,
}

enum Caller {
    Kv(Ask),
    Stale(oneshot::Sender<Reading>),
}

impl Relay {
    /// Waits for the node's first message, or for the end of the socket.
    pub(super) async fn connect(
        socket: UnixStream,
        target: Target,
        observed: Observed,
    ) -> Result<Relay> {
        let timeout = target.timeout;
        let mut relay = Relay {
            socket: LocalSocket::new(socket),
            target,
            observed,
            cluster_id: None,
            last_id: 0,
            pending: BTreeMap::new(),
        };
        let first = tokio::time::timeout(timeout.left(), relay.socket.next()).await;
        if let Ok(message) = first.map_err(|_| Error::TimedOut(timeout.limit()))? {
            relay.on_message(message);
        }
        Ok(relay)
    }

    /// Runs until the last handle is dropped or one closes the client.
    pub(super) async fn run(
        mut self,
        mut asked: mpsc::Receiver<Ask>,
        mut orders: mpsc::UnboundedReceiver<Order>,
    ) {
        let order = loop {
            let deadline = self.pending.values().filter_map(|call| call.deadline).min();
            tokio::select! {
                // The socket comes first: a write that is given to a dead node has an unknown outcome.
                biased;
                message = self.socket.next() => match message {
                    Ok(message) => self.on_message(message),
                    Err(_) => break None,
                },
                id = poll_fn(|cx| poll_dropped(&mut self.pending, cx)) => {
                    self.pending.remove(&id);
                    self.socket.queue(&ToNode { id, call: None });
                }
                () = clock::wait_until(deadline.map(|at| at + REPLY_MARGIN)) => self.expire(),
                Some(order) = orders.recv() => match order {
                    Order::SetKeys(ring, taken) => self.set_keys(ring, taken),
                    Order::ReadAtNode(key, answer) => {
                        let deadline = clock::now() + self.target.timeout.limit();
                        self.call(Call::GetStale(key), Caller::Stale(answer), Some(deadline));
                    }
                    Order::Listen(_) | Order::Say(_) => break Some(order),
                    Order::Close => return,
                },
                ask = asked.recv() => match ask {
                    Some(ask) => self.on_ask(ask),
                    None => return,
                },
            }
        };
        match self.open_session(order) {
            Ok(task) => Box::pin(task.run(asked, orders)).await,
            Err(error) => tracing::error!("cannot reach the cluster without the node: {error}"),
        }
    }

    fn set_keys(&mut self, ring: KeyRing, taken: oneshot::Sender<()>) {
        self.target.ring = ring;
        let _ = taken.send(());
    }

    fn on_ask(&mut self, ask: Ask) {
        self.cancel_watches(oneshot::Sender::is_closed);
        let Some(ask) = ask.admit(&self.observed.clusters_left) else {
            return;
        };
        match ask {
            Ask::Request {
                operation, answer, ..
            } if !operation.fits() => drop(answer.send(Err(RequestError::TooLarge))),
            Ask::Request { answer, .. } if self.socket.is_congested() => {
                drop(answer.send(Err(RequestError::Busy)))
            }
            Ask::Request {
                ref operation,
                timeout,
                cluster,
                slot,
                ..
            } => {
                let (operation, deadline) = (operation.clone(), clock::now() + timeout);
                let call = Call::Request {
                    operation,
                    deadline,
                    cluster,
                    slot,
                };
                self.call(call, Caller::Kv(ask), Some(deadline));
            }
            Ask::Watch {
                ref range, from, ..
            } => {
                self.call(Call::Watch(range.clone(), from), Caller::Kv(ask), None);
            }
        }
    }

    fn call(&mut self, call: Call, caller: Caller, deadline: Option<Time>) {
        self.last_id += 1;
        let (id, call) = (self.last_id, Some(call));
        self.socket.queue(&ToNode { id, call });
        self.pending.insert(id, Pending { caller, deadline });
    }

    fn cancel_watches(&mut self, is_over: impl Fn(&oneshot::Sender<Watched>) -> bool) {
        let is_over = |_: &u64, call: &mut Pending| match &call.caller {
            Caller::Kv(Ask::Watch { answer, .. }) => is_over(answer),
            _ => false,
        };
        for (id, call) in self.pending.extract_if(.., is_over) {
            self.socket.queue(&ToNode { id, call: None });
            if let Caller::Kv(Ask::Watch { answer, .. }) = call.caller {
                let _ = answer.send(REPLACED);
            }
        }
    }

    fn on_message(&mut self, FromNode { state, reply }: FromNode) {
        self.on_state(state);
        let Some((id, reply)) = reply else { return };
        let Some(call) = self.pending.remove(&id) else {
            return;
        };
        match (call.caller, reply) {
            (Caller::Kv(Ask::Request { answer, .. }), Reply::Done(result)) => {
                drop(answer.send(result))
            }
            (Caller::Kv(Ask::Watch { answer, .. }), Reply::Watched(watched)) => {
                drop(answer.send(watched))
            }
            (Caller::Stale(answer), Reply::Stale(reading)) => drop(answer.send(reading)),
            (caller, _) => caller.give_up(),
        }
    }

    fn on_state(&mut self, state: NodeState) {
        self.cluster_id = state.cluster_id.map(ClusterId);
        if self
            .observed
            .clusters_left
            .swap(state.clusters_left, Ordering::Relaxed)
            != state.clusters_left
        {
            self.cancel_watches(|_| true);
        }
        self.observed.commit_time.set(state.commit_time);
        self.observed.contact.send_modify(|contact| {
            contact.connected = state.connected;
            contact.is_node_cut_off = !state.connected;
            contact.leader = state.leader.and_then(|name| Name::new(&name).ok());
        });
        let mut schedule = self.observed.renewals.schedule();
        schedule.is_relayed = true;
        schedule.gatherings = state.gatherings;
        schedule.fastest = state.fastest;
    }

    /// Ends the calls that a paused node has left unanswered.
    fn expire(&mut self) {
        let now = clock::now();
        let is_late =
            |_: &u64, call: &mut Pending| call.deadline.is_some_and(|at| now >= at + REPLY_MARGIN);
        for (_, call) in self.pending.extract_if(.., is_late) {
            call.caller.give_up();
        }
    }

    /// Leaves the node. `order` is one that only a session can carry out.
    fn open_session(self, order: Option<Order>) -> Result<Task> {
        self.observed.renewals.schedule().is_relayed = false;
        self.observed
            .contact
            .send_modify(|contact| (contact.connected, contact.is_node_cut_off) = (false, false));
        let mut engine = Engine::start(self.target, self.observed)?;
        if let Some(id) = self.cluster_id {
            engine.expect_cluster(id);
        }
        let asks = self.pending.into_values().filter_map(Pending::repeated);
        Ok(Task::after_relay(engine, asks, order))
    }
}

/// Polls for a request whose caller has gone, which the node must stop sending.
fn poll_dropped(pending: &mut BTreeMap<u64, Pending>, cx: &mut Context<'_>) -> Poll<u64> {
    for (id, call) in pending {
        if let Caller::Kv(Ask::Request {
            operation, answer, ..
        }) = &mut call.caller
            && is_cancellable(operation)
            && answer.poll_closed(cx).is_ready()
        {
            return Poll::Ready(*id);
        }
    }
    Poll::Pending
}

impl Pending {
    /// The call for the rest of its time. A write is given up instead, since the node may have done it.
    fn repeated(mut self) -> Option<Ask> {
        if let Caller::Kv(Ask::Request {
            operation, timeout, ..
        }) = &mut self.caller
        {
            if !operation.is_read() {
                self.caller.give_up();
                return None;
            }
            *timeout = self.deadline?.since(clock::now());
        }
        match self.caller {
            Caller::Kv(ask) => Some(ask),
            Caller::Stale(_) => None,
        }
    }
}

impl Caller {
    fn give_up(self) {
        if let Caller::Kv(Ask::Request {
            operation, answer, ..
        }) = self
        {
            let _ = answer.send(Err(RequestError::unanswered(&operation)));
        }
    }
}
