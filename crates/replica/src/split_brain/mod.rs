//! Detects and resolves a split brain.
//!
//! A split brain is two clusters, or two diverged histories of one cluster, with the same name on
//! the same broker. It can arise when nodes create clusters while they cannot hear each other, or
//! when a disk is restored from an old image. `docs/internals/split-brain.md` explains the design
//! and its limits.
//!
//! ```text
//! frames, statuses, hellos ─► detect ─┐                     ┌► handshake: only one side holds claims
//!                                     ├► others ─► rank ────┤
//! appends, snapshots ───────► history ┘  (the table)        └► retire: a side without user keys ends
//! ```
//!
//! - `rejoin.rs` makes the losing node of a take-over rejoin its peer, and keeps its old state for
//!   the operator.
//! - `refound.rs` replaces a cluster that has no keys and has lost its majority. If the old cluster
//!   returns, the steps above apply. `contact.rs` keeps the two leaders from acting at the same
//!   time while they cannot hear each other.
//! - `intact.rs` lets one node of a pair take over when its peer returns with a new disk or an old
//!   image.
//! - `keys.rs` lets the history with the newer user keys win over a take-over that may lack writes.
//! - `terms.rs` keeps a leader's term above those of clusters and histories that it has never met.
//!
//! [`SplitBrain`] reads the node's state from a [`Situation`] and returns [`Action`]s, which
//! `replica/split_brain.rs` carries out. It sends, stores and applies nothing itself.

mod contact;
mod detect;
mod handshake;
mod history;
mod intact;
mod keys;
mod others;
mod rank;
mod refound;
mod rejoin;
mod retire;
mod situation;
mod summary;
mod terms;

use std::time::Duration;

use protocol::name::Name;
use protocol::wire::Write;
use raft::{NodeKey, Time};

use crate::mode::Mode;
use crate::pair::Loss;
use crate::trouble::Trouble;
use contact::Contact;
use handshake::Handshake;
use history::History;
use others::Others;
use refound::Refounding;
use retire::Retirement;
use terms::Terms;

pub(crate) use situation::Situation;
pub(crate) use summary::SummaryCache;

/// What the node is to do.
pub(crate) enum Action {
    /// Send this node a hello that wants an answer.
    Ask(Name, NodeKey),
    /// Send it one that wants none.
    Notify(Name, NodeKey),
    /// Ask this node for its status.
    AskStatus(NodeKey),
    /// Send a probe to the broker and back.
    Probe,
    /// Send a broadcast that all other nodes take for one of another cluster.
    Notice,
    Consensus(raft::Input),
    /// Propose this as the leader's own write.
    Propose(Write),
    /// Claims may begin again: callers in this process need not wait for their next attempt.
    RetryRequests,
    StatusChanged,
    /// Have the state kept for the operator, since this peer has taken over.
    KeepState(Name),
    /// Go on without this peer, which is back with a new disk or with an old image.
    TakeOver(Name, Loss),
    /// Stop, and start with an empty disk: for the cluster of this node, or with the own name for a new one.
    Retire(Name),
}

/// One node's part in noticing and ending a split brain.
#[derive(Default)]
pub(crate) struct SplitBrain {
    others: Others,
    history: History,
    handshake: Handshake,
    /// When to ask the peer again whether it has its disk.
    ask_peer_at: Time,
    retirement: Retirement,
    refounding: Refounding,
    terms: Terms,
    /// Only where nodes may found a new cluster.
    contact: Option<Contact>,
    actions: Vec<Action>,
}

impl SplitBrain {
    pub(crate) fn new(mode: Mode, longest_lease: Duration) -> SplitBrain {
        SplitBrain {
            contact: mode.is_elect().then(|| Contact::new(longest_lease)),
            refounding: Refounding::new(mode.is_elect()),
            ..SplitBrain::default()
        }
    }

    /// Takes all actions at once: carrying one out may lead here again, and the next must not begin in its middle.
    pub(crate) fn take_actions(&mut self) -> Vec<Action> {
        std::mem::take(&mut self.actions)
    }

    fn act(&mut self, action: Action) {
        self.actions.push(action);
    }

    pub(crate) fn deadline(&self, node: &Situation<'_>) -> Option<Time> {
        let deadlines = [
            self.others
                .deadline()
                .filter(|_| node.is_running && node.is_connected),
            self.handshake_deadline(node).filter(|_| node.is_running),
            self.peer_deadline(node),
            self.retirement_deadline(node),
            self.refounding_deadline(node),
            self.contact_deadline(node),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// A session begins after a time without any.
    pub(crate) fn on_reconnected(&mut self, now: Time) {
        self.refounding.on_reconnected(now);
        if let Some(contact) = &mut self.contact {
            contact.on_reconnected(now);
        }
        self.others.on_reconnected(now);
    }

    /// Consensus has refused a message of this node for its checksum.
    pub(crate) fn on_diverged(&mut self, key: NodeKey) {
        self.history.on_diverged(key);
    }

    /// This node of a pair has gone on alone. If its peer leads again, that may have done the same.
    pub(crate) fn on_gone_alone(&mut self) {
        self.history.forget_leaders();
    }

    /// Whether a frame of another cluster id is to be opened now, to see who has sent it.
    pub(crate) fn may_open_frame(&mut self, now: Time) -> bool {
        self.others.may_open_frame(now)
    }

    pub(crate) fn has_foreign_nodes(&self) -> bool {
        self.others.first().is_some()
    }

    /// Whether this node knows of another cluster, or suspects one.
    pub(crate) fn may_be_contested(&self) -> bool {
        self.has_foreign_nodes() || self.others.has_suspects(|_| false) || self.superior().is_some()
    }

    /// Whether the leader of another cluster that stores keys is online.
    pub(crate) fn hears_other_keys(&self) -> bool {
        self.others.leaders().any(|(_, state)| state.has_keys)
    }

    pub(crate) fn is_foreign(&self, key: NodeKey) -> bool {
        self.others.state(key).is_some()
    }

    pub(crate) fn has_token_floor(&self) -> bool {
        self.handshake.floors.token > 0
    }

    /// The troubles that last.
    pub(crate) fn troubles(&self, node: &Situation<'_>) -> [Option<Trouble>; 2] {
        let other = self.others.first().cloned();
        [
            other.map(|other| self.other_cluster(node, other)),
            self.yielding(node),
        ]
    }
}
