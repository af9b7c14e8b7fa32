//! Keeps this node from leading while it hears a node of a release before 0.6.0.
//!
//! Such a node may misread what a leader of this release logs, or may not wait out its lease. This node still votes and
//! follows, so an old node whose log is current can lead in its place.
//!
//! The handshakes of 0.5.0 and 0.6.0 are alike, so every node that does not read today's frames is asked for its status,
//! which names its version. An old node counts only while it keeps answering. A retained status therefore stops nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use protocol::channel::frame::{USUAL, VERSION};
use protocol::name::{CLIENT_PREFIX, Name};
use protocol::wire::Body;
use raft::{NodeKey, Time};

use crate::context::Context;
use crate::trouble::Trouble;

/// The major and minor version of the oldest release that may run beside this one.
const OLDEST_SUPPORTED: [u32; 2] = [0, 6];

/// How often a node is asked for its status.
const ASK_INTERVAL: Duration = Duration::from_secs(1);

/// How long an old node counts after its last answer.
const COUNTS_FOR: Duration = Duration::from_secs(5);

/// The admitted nodes that are too old, or may be.
#[derive(Default)]
pub(crate) struct OldReleases {
    peers: BTreeMap<NodeKey, Peer>,
}

struct Peer {
    name: Name,
    ask_at: Time,
    /// Its version and the time of its last answer, while it counts as old.
    old: Option<(String, Time)>,
}

impl OldReleases {
    /// Asks a newly admitted node for its version, unless its handshake shows that it is current.
    pub(crate) fn on_admitted(&mut self, cx: &mut Context, name: &Name, key: NodeKey) {
        let admitted = &cx.endpoint.peers;
        if admitted.speaks(key) >= Some(VERSION) || name.as_str().starts_with(CLIENT_PREFIX) {
            self.peers.remove(&key);
            return;
        }
        // This bounds the map by the limit on admitted processes.
        self.peers.retain(|key, _| admitted.speaks(*key).is_some());
        let mut peer = Peer {
            name: name.clone(),
            ask_at: cx.now,
            // A node that has only restarted keeps counting until it has answered.
            old: self.peers.remove(&key).and_then(|before| before.old),
        };
        peer.ask_if_due(cx);
        self.peers.insert(key, peer);
    }

    /// Reads the version in a status of an admitted process. Any other message is a reason to repeat the request.
    pub(crate) fn on_message(&mut self, cx: &mut Context, key: NodeKey, body: &Body) {
        let Some(peer) = self.peers.get_mut(&key) else {
            return;
        };
        let Body::Status(status, ..) = body else {
            return peer.ask_if_due(cx);
        };
        let version = match cx.endpoint.peers.speaks(key) {
            _ if is_unsupported(&status.version) => status.version.clone(),
            Some(speaks @ ..USUAL) => format!("{} with --frame-version {speaks}", status.version),
            _ => return drop(self.peers.remove(&key)),
        };
        peer.old = Some((version, cx.now));
    }

    /// Asks the old nodes again, and tells Raft whether it may lead. Returns the input that makes a leader step down.
    /// With `declines`, the node has another reason not to lead.
    pub(crate) fn update(&mut self, cx: &mut Context, mut declines: bool) -> Option<raft::Input> {
        for peer in self.peers.values_mut() {
            peer.old.take_if(|(_, at)| cx.now.since(*at) >= COUNTS_FOR);
            if peer.old.is_some() {
                peer.ask_if_due(cx);
                declines = true;
            }
        }
        cx.raft.as_mut()?.set_declines_lead(declines);
        (declines && cx.leads()).then_some(raft::Input::Tick)
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        let old = self.peers.values().filter(|peer| peer.old.is_some());
        old.map(|peer| peer.ask_at).min()
    }

    pub(crate) fn trouble(&self) -> Option<Trouble> {
        self.peers.values().find_map(|peer| {
            Some(Trouble::OldRelease {
                version: peer.old.clone()?.0,
                other: peer.name.clone(),
            })
        })
    }
}

impl Peer {
    fn ask_if_due(&mut self, cx: &mut Context) {
        if cx.now >= self.ask_at {
            self.ask_at = cx.now + ASK_INTERVAL;
            cx.endpoint.send_in_lobby(&self.name, &Body::StatusRequest);
        }
    }
}

fn is_unsupported(version: &str) -> bool {
    let numbers = version.split('.').map_while(|it| it.parse::<u32>().ok());
    numbers.lt(OLDEST_SUPPORTED)
}
