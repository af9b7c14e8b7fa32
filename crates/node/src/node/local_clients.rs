//! A node's side of clients on the same machine, which reach the cluster through it and need no MQTT session.
//!
//! ```text
//!  Kv ─► client/relay.rs ─► socket ─► this file ─► the node's Kv ─► broker
//! ```
//!
//! Their requests become the node's own, so nothing changes for other nodes. Each socket is served apart from the
//! node's driver and from the others: a client that stops reading holds up only itself.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use replica::local::{Call, FromNode, NodeState, RenewalSlot, Reply, ToNode};
use replica::{RequestError, Watched};
use tokio::net::UnixStream;
use tokio::sync::oneshot;
use tokio::task::{AbortHandle, JoinSet};

use crate::clock;
use crate::kv::command::Ask;
use crate::kv::renewals::MAX_ADVANCE;
use crate::local_socket::LocalSocket;
use crate::node::RaftNode;

/// How many calls of one client may be under way. Further ones are refused, so the node keeps room for others.
const MAX_CALLS: usize = 1_024;

const DISK_HANGS: &str = "this node's disk hangs, so its state may be old: check the disk";

/// # Serving clients on this machine
impl RaftNode {
    /// Serves one [`Client::through_node`](crate::Client::through_node) until the client or this node stops.
    ///
    /// The process at the other end gets all the rights of the cluster key, so check who it is first. A witness refuses
    /// watches, because it holds no state.
    pub async fn serve_client(&self, socket: UnixStream) {
        let server = Server {
            node: self,
            calls: JoinSet::new(),
            under_way: BTreeMap::new(),
        };
        tokio::select! {
            _ = server.run(LocalSocket::new(socket)) => {}
            _ = self.stopped() => {}
        }
    }
}

struct Server<'a> {
    node: &'a RaftNode,
    calls: JoinSet<Option<(u64, Reply)>>,
    under_way: BTreeMap<u64, AbortHandle>,
}

impl Server<'_> {
    /// Returns when the socket or the node has ended.
    async fn run(mut self, mut socket: LocalSocket) -> Option<()> {
        let mut status = self.node.passive().watch_status();
        let mut reply = None;
        loop {
            let state = state_of(self.node);
            let (connected, leader) = (state.connected, state.leader.clone());
            socket.queue(&FromNode { state, reply });
            socket.flush().await.ok()?;
            reply = tokio::select! {
                reply = self.next_reply(&mut socket) => Some(reply?),
                _ = status.wait_for(|new| new.connected != connected || new.leader != leader) => None,
            };
        }
    }

    /// Takes calls until one has a reply. Safe to cancel.
    async fn next_reply(&mut self, socket: &mut LocalSocket) -> Option<(u64, Reply)> {
        loop {
            tokio::select! {
                message = socket.next() => {
                    if let Some(refusal) = self.take(message.ok()?) {
                        return Some(refusal);
                    }
                }
                Some(ended) = self.calls.join_next() => {
                    let Ok(reply) = ended else { continue };
                    self.under_way.remove(&reply.as_ref()?.0);
                    return reply;
                }
            }
        }
    }

    /// Begins or cancels a call, or returns its refusal.
    fn take(&mut self, ToNode { id, call }: ToNode) -> Option<(u64, Reply)> {
        if let Some(cancelled) = self.under_way.remove(&id) {
            cancelled.abort();
        }
        let call = call?;
        if self.under_way.len() >= MAX_CALLS {
            return Some((id, busy(&call)));
        }
        let node = self.node.clone();
        let replied = async move { Some((id, reply_to(call, &node).await?)) };
        self.under_way.insert(id, self.calls.spawn(replied));
        None
    }
}

fn busy(call: &Call) -> Reply {
    match call {
        Call::Watch(..) => Reply::Watched(Watched::Refused(format!(
            "this client has {MAX_CALLS} watches and requests at its node: watch a common prefix instead"
        ))),
        Call::Request { .. } | Call::GetStale(_) => Reply::Done(Err(RequestError::Busy)),
    }
}

/// `None` if the node has stopped.
async fn reply_to(call: Call, node: &RaftNode) -> Option<Reply> {
    Some(match call {
        Call::Request {
            operation,
            deadline,
            cluster,
            slot,
        } => {
            if let Some(slot) = slot {
                hold_until(slot, node).await;
            }
            let timeout = deadline.since(clock::now());
            if timeout.is_zero() {
                return Some(Reply::Done(Err(RequestError::TimedOut)));
            }
            // A node that joins another cluster drops the requests that it had.
            let dropped = Err(RequestError::unanswered(&operation));
            let (answer, answered) = oneshot::channel();
            let ask = Ask::Request {
                operation,
                timeout,
                cluster,
                slot,
                fence: None,
                answer,
            };
            node.kv().forward(ask).await.ok()?;
            Reply::Done(answered.await.unwrap_or(dropped))
        }
        Call::Watch(range, from) => {
            let (answer, answered) = oneshot::channel();
            let ask = Ask::Watch {
                range,
                from,
                // The client checks this when it learns of a change.
                cluster: None,
                answer,
            };
            node.kv().forward(ask).await.ok()?;
            // Such a node stops applying entries. A service whose watch is refused asks the leader instead.
            let mut disk_hangs = node.shared().disk_hangs.subscribe();
            Reply::Watched(tokio::select! {
                biased;
                _ = disk_hangs.wait_for(|hangs| *hangs) => Watched::Refused(DISK_HANGS.to_owned()),
                watched = answered => watched.ok()?,
            })
        }
        Call::GetStale(key) => Reply::Stale(node.get_stale(key).await.unwrap_or_default()),
    })
}

async fn hold_until(slot: RenewalSlot, node: &RaftNode) {
    node.shared().renewals.schedule().record(slot, clock::now());
    tokio::time::sleep(slot.at.since(clock::now()).min(MAX_ADVANCE)).await;
}

fn state_of(node: &RaftNode) -> NodeState {
    let shared = node.shared();
    // The id is read before the count, so that the leases of a cluster that was left never pass for the new one's.
    let cluster_id = shared.cluster_id().map(|id| id.0);
    let schedule = *shared.renewals.schedule();
    let status = shared.status.borrow();
    NodeState {
        cluster_id,
        clusters_left: shared.clusters_left.load(Ordering::Relaxed),
        connected: status.connected,
        leader: status.leader.clone(),
        commit_time: shared.commit_time.get(),
        gatherings: schedule.gatherings,
        fastest: schedule.fastest,
    }
}

#[cfg(test)]
mod tests {
    use replica::{Cursor, KeyRange};

    use super::*;

    #[tokio::test]
    async fn a_waiting_watch_is_refused_when_the_disk_hangs() {
        let (node, _broker, _dir) = crate::testing::lone_node().await;
        let watch = Call::Watch(KeyRange::Prefix("door/".into()), Cursor::from(1));
        let hang = async { node.shared().disk_hangs.send_replace(true) };
        let (reply, _) = tokio::join!(biased; reply_to(watch, &node), hang);
        assert!(matches!(reply, Some(Reply::Watched(Watched::Refused(why))) if why == DISK_HANGS));
    }
}
