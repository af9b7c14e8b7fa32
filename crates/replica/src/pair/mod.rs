//! Failover in a cluster of two voters.
//!
//! Plain Raft stops when one of two voters fails. Here a *tiebreaker*, such as the broker or a
//! fence command, allows at most one of them to continue alone. `spec/Pair.tla` models this.
//!
//! ```text
//! both vote ── the peer is missing, and permission is given ──► one votes, the peer is a learner
//!     ▲                                                                   │
//!     └──────────── the peer is back, up to date, and in a new epoch ─────┘
//! ```
//!
//! Normally both nodes vote, so each has every committed entry. The tiebreaker permits only one
//! membership change per *epoch*, after which the survivor is an ordinary sole voter. It is not
//! used with three or more voters.
//!
//! - `peer.rs` identifies the peer, and `missing.rs` decides when it counts as missing.
//! - `tiebreak.rs` and `flag.rs` agree on an epoch and obtain the permission.
//! - `standby.rs` keeps a standby's faults from interrupting the active machine.
//! - `timed.rs` and `silence.rs` implement `--take-over-after`, for cases that the tiebreaker
//!   cannot decide. `meeting_place.rs` checks that the silence is measured on the right broker, and
//!   `old_files.rs` tracks which synced files are stale afterwards.
//! - `lone.rs` keeps a survivor working without a broker, and `notes.rs` persists what it needs
//!   after a restart.
//! - `waiver.rs` lets the broker's machine shut down.
//! - `operator.rs` handles a take-over that an operator orders.
//! - `other_key.rs` keeps a node from continuing alone beside one with another cluster key.
//! - `votes.rs` restores the vote of a peer that has returned.
//!
//! [`Pair`] reads the node's state from a [`Situation`] and returns [`Action`]s, which
//! `replica/pair.rs` carries out.

pub(crate) mod flag;
mod lone;
mod meeting_place;
mod missing;
mod notes;
mod old_files;
mod operator;
mod other_key;
pub(crate) mod peer;
mod silence;
mod situation;
mod standby;
#[cfg(test)]
mod tests;
pub(crate) mod tiebreak;
mod timed;
mod votes;
mod waiver;

use std::time::Duration;

use bytes::Bytes;
use protocol::channel::peers::Peers;
use protocol::name::Name;
use protocol::wire::{PairStatus, Tiebreaker};
use raft::{NodeKey, Time};

use crate::trouble::Trouble;
use missing::PeerContact;
use notes::Notebook;
use standby::Standby;
use tiebreak::Tiebreak;
use timed::TimedTakeOver;

pub(crate) use missing::RECONNECT_GRACE;
pub(crate) use situation::Situation;

/// The state of a node that has a tiebreaker.
pub(crate) struct Pair {
    tiebreak: Tiebreak,
    peer: Option<(NodeKey, Name)>,
    peer_machine: Option<u64>,
    contact: PeerContact,
    standby: Standby,
    timed: Option<TimedTakeOver>,
    notebook: Notebook,
    starts_at: Time,
    may_work_offline: bool,
    is_system_stopping: bool,
    is_leaving: bool,
    /// When a delayed stop goes ahead (`waiver.rs`).
    leaves_at: Option<Time>,
    /// Whether this process has known another member.
    has_had_peer: bool,
    /// When a frame last came under the name of a rival, whichever key had sealed it, or a session began.
    sign_at: Option<Time>,
    /// The same for a node that leads with another cluster key.
    foreign_leader_at: Option<Time>,
    /// Whether this process has followed another leader.
    has_followed: bool,
    /// Whether this process has been the exclusive leader.
    has_worked: bool,
    /// Whether this node starts no work, because another node leads with another cluster key.
    defers_to_peer: bool,
    was_ready: bool,
    /// The fencing tokens that a take-over has had this process skip.
    skipped_tokens: u64,
    actions: Vec<Action>,
}

/// What the node is to do.
pub(crate) enum Action {
    /// Carry out a step of the tiebreaker with this peer.
    Tiebreak(tiebreak::Action, Option<(NodeKey, Name)>),
    /// Stay leader for this long without the peer.
    SetPatience(Duration),
    HandOver(NodeKey),
    /// Send these nodes a question, then a probe to the broker, and pass the probe to [`Pair::on_asked`].
    Ask(Vec<(Name, NodeKey)>),
    /// Read the retained message on the topic `leader`.
    ReadHint,
    /// Propose these as the leader's own writes.
    Propose(Vec<protocol::state::Action>),
    /// Go on as the only voter without the tiebreaker's permission.
    TakeOver(PairEvent),
    /// Replace the file of notes, and pass the outcome to [`Pair::on_notes_written`].
    SaveNotes(Bytes),
    Report(PairEvent),
    StatusChanged,
}

/// The settings of a pair's node, and what it has stored.
pub(crate) struct Options<'a> {
    pub(crate) key: NodeKey,
    pub(crate) tiebreaker: Tiebreaker,
    pub(crate) take_over_after: Option<Duration>,
    /// Identifies the machine's present boot.
    pub(crate) boot: Option<u64>,
    pub(crate) notes: Option<&'a [u8]>,
    /// Whether the data directory was in use before.
    pub(crate) has_log: bool,
}

impl Pair {
    pub(crate) fn new(options: &Options<'_>, now: Time) -> Pair {
        let mut notebook = Notebook::open(options.key, options.notes);
        let (has_file, has_log) = (options.notes.is_some(), options.has_log);
        let timed = options.take_over_after.map(|after| {
            TimedTakeOver::new(
                after,
                options.boot,
                &notebook.notes,
                has_log && !has_file,
                now,
            )
        });
        if timed.is_some() && !has_log {
            notebook.create();
        }
        let permit = notebook.notes.permit;
        let wait = match timed.as_ref().is_some_and(|it| it.is_usable(permit, now)) {
            true => lone::RESUME_WAIT,
            false => lone::START_WAIT,
        };
        Pair {
            tiebreak: Tiebreak::new(options.tiebreaker),
            peer: None,
            peer_machine: None,
            contact: PeerContact::default(),
            standby: Standby::default(),
            timed,
            notebook,
            starts_at: now + wait,
            may_work_offline: false,
            is_system_stopping: false,
            is_leaving: false,
            leaves_at: None,
            has_had_peer: false,
            sign_at: None,
            foreign_leader_at: None,
            has_followed: false,
            has_worked: false,
            defers_to_peer: false,
            was_ready: false,
            skipped_tokens: 0,
            actions: Vec::new(),
        }
    }

    pub(crate) fn take_actions(&mut self) -> Vec<Action> {
        std::mem::take(&mut self.actions)
    }

    fn act(&mut self, action: Action) {
        self.actions.push(action);
    }

    pub(crate) fn kind(&self) -> Tiebreaker {
        self.tiebreak.kind()
    }

    pub(crate) fn has_peer(&self) -> bool {
        self.peer.is_some()
    }

    fn is_peer(&self, key: NodeKey) -> bool {
        self.peer.as_ref().is_some_and(|(peer, _)| *peer == key)
    }

    pub(crate) fn skipped_tokens(&self) -> u64 {
        self.skipped_tokens
    }

    /// Whether another node's process was started with the same tiebreaker as this one.
    pub(crate) fn shares_tiebreaker(&self, peers: &Peers, key: NodeKey) -> bool {
        peers.tiebreaker(key) == Some(Some(self.kind() as u8))
    }

    pub(crate) fn deadline(&self, node: &Situation<'_>) -> Option<Time> {
        let write_at = self.notes_deadline(node).filter(|_| node.is_running);
        let deadlines = [
            self.tiebreak_deadline(node),
            self.question_deadline(node),
            write_at,
            self.leaves_at.filter(|_| node.is_running),
            self.founder_starts_at(node)
                .filter(|at| node.is_running && node.is_cut_off && node.now < *at),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// `outage` is the trouble of a missing majority.
    pub(crate) fn status(
        &self,
        node: &Situation<'_>,
        outage: Option<&Trouble>,
        set_aside: Option<String>,
    ) -> PairStatus {
        let is_storing_order = self.is_vouched() && !self.notebook.durable().is_vouched;
        let mut status = PairStatus::new(self.kind());
        let peer = self
            .peer
            .as_ref()
            .filter(|(key, name)| !node.has_left(*key, name));
        status.peer = peer.map(|(_, name)| name.to_string());
        status.is_ready = self.is_ready_to_go_alone(node);
        status.awaits_operator = is_storing_order || self.left_behind(node, outage).is_some();
        status.is_split = node.split_brain.is_split();
        status.set_aside = set_aside;
        status.is_vouched = self.is_vouched() && !is_storing_order;
        status
    }

    /// Reports when this node becomes able, or unable, to go on alone.
    pub(crate) fn report_readiness(&mut self, node: &Situation<'_>) {
        let is_ready = self.is_ready_to_go_alone(node);
        if std::mem::replace(&mut self.was_ready, is_ready) == is_ready {
            return;
        }
        if let Some((_, peer)) = self.peer.as_ref().filter(|_| is_ready) {
            let peer = peer.to_string();
            self.act(Action::Report(PairEvent::Ready { peer }));
        }
        self.act(Action::StatusChanged);
    }

    /// `outage` is the trouble of a missing majority, and `is_silent` tells whether the leader has lost contact with a
    /// member.
    pub(crate) fn troubles(
        &self,
        node: &Situation<'_>,
        outage: Option<&Trouble>,
        root: &str,
        is_silent: impl Fn(NodeKey) -> bool,
    ) -> [Option<Trouble>; 3] {
        [
            self.tiebreaker_trouble(node, root, is_silent),
            match self.defers_to_peer {
                true => self.other_key_trouble(node),
                false => self.take_over_trouble(node, outage),
            },
            self.vouched_trouble(node),
        ]
    }

    /// Why the tiebreaker cannot become ready.
    fn tiebreaker_trouble(
        &self,
        node: &Situation<'_>,
        root: &str,
        is_silent: impl Fn(NodeKey) -> bool,
    ) -> Option<Trouble> {
        let (configuration, ours) = (node.raft?.configuration(), self.kind());
        if ours == Tiebreaker::Broker && self.tiebreak.fails() && self.has_peer() {
            let topics = format!("{root}/pair/+");
            return Some(Trouble::NoFlags { topics });
        }
        if configuration.member_count() != 2 || !configuration.is_member(node.key) {
            return None;
        }
        let key = configuration.all_members().find(|key| *key != node.key)?;
        let other = node.name_of(key)?;
        if is_silent(key) && !configuration.is_voter(key) && !node.is_online(key) {
            let peer = other.to_string();
            let has_other_key = self
                .node_with_other_key(node)
                .is_some_and(|(it, _)| it == other);
            let is_replaced = node.mode.is_elect() && node.presence.tracks_other_than(&other, key);
            let is_explained = has_other_key || is_replaced || node.has_left(key, &other);
            return (!is_explained).then_some(Trouble::Alone { peer });
        }
        let differs = node.peers.tiebreaker(key)? != Some(ours as u8);
        differs.then_some(Trouble::OtherTiebreaker { other, ours })
    }
}

/// How the peer has lost what it had stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// It is back with an empty data directory.
    NewDisk,
    /// It is back with an old copy of its data directory.
    OldImage,
}

/// A step of a pair, for the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PairEvent {
    /// This node would go on if its peer failed now.
    Ready {
        /// The peer.
        peer: String,
    },
    /// This node takes over by itself, since its peer is back without its data.
    Outlasts {
        /// The peer.
        peer: String,
        /// What has become of its data directory.
        loss: Loss,
    },
    /// This node goes on as the only voter.
    GoesAlone {
        /// The peer, which has no vote until it is back and up to date.
        peer: String,
        /// What allowed it; `None`: an operator.
        by: Option<Tiebreaker>,
    },
    /// This node goes on as the only voter, since its peer has given no sign for the time of `--take-over-after`.
    TakesOver {
        /// The peer.
        peer: String,
        /// That time.
        after: Duration,
        /// The peer is known to have gone on without this node before.
        has_missed_writes: bool,
    },
    /// The peer has taken over. This node's state is to be kept for the operator before the node retires.
    KeepsState {
        /// The peer.
        peer: String,
    },
}
