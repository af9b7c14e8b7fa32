//! Collects evidence of an existing or former cluster from the broker, before a node creates one by itself (`--auto`).
//! `formation/auto.rs` evaluates the evidence.

use bytes::Bytes;
use protocol::channel::frame::FrameError;
use protocol::channel::link::Link;
use protocol::channel::refused::Refused;
use protocol::name::Name;
use protocol::state::tokens::Told;
use protocol::topic::Topic;
use raft::{Raft, Time};

use crate::interface::{Bequest, Resumption};
use crate::presence::OBSERVER;
use crate::replica::Replica;

impl Replica {
    /// Returns the state that the next node in this process inherits.
    ///
    /// Call this after [`Event::Retired`](crate::Event::Retired), with the name that the event carries.
    pub fn bequest(&self, successor: &Name) -> Bequest {
        let known = match self.cx.mode.is_elect() {
            true => self.split_brain.highest_known(&self.situation()),
            false => Told::default(),
        };
        Bequest {
            has_predecessor: true,
            known,
            promise: Some(self.backing.promise().shifted(self.cx.now, Time(0))),
            has_lost_majority: *successor == self.cx.endpoint.name,
            keys_on_disk: self.cx.lobby.evidence.on_disk.clone(),
            resumption: Resumption {
                epoch: None,
                right: self.split_brain.right_of_successor(&self.situation()),
            },
            longest_lease: self.split_brain.awaited_lease(),
        }
    }

    /// Returns what the next process on this data directory may rely on if this one ends now.
    pub fn resumption(&self) -> Resumption {
        let epoch = self.cx.raft.as_ref().and_then(Raft::last_exclusive_epoch);
        Resumption {
            epoch: epoch
                .or(self.ended_epoch)
                .filter(|_| self.cx.mode.is_elect()),
            right: self.split_brain.right_after_restart(&self.situation()),
        }
    }

    /// Keeps this new node's fencing tokens above its predecessor's, and spares it the wait for the old cluster.
    pub(crate) fn inherit(&mut self, bequest: Bequest) {
        self.split_brain
            .on_told(bequest.known.revision, bequest.known.term);
        self.cx.lobby.evidence.on_disk = bequest.keys_on_disk;
        self.duplicates.set_has_predecessor(bequest.has_predecessor);
        if let Some(promise) = bequest.promise {
            self.backing.inherit(promise.shifted(Time(0), self.cx.now));
        }
        if bequest.has_lost_majority {
            self.cx.lobby.set_cluster_given_up();
        }
        self.ended_epoch = bequest.resumption.epoch;
        self.split_brain.on_longer_lease(bequest.longest_lease);
        if let Some(right) = bequest.resumption.right {
            self.split_brain.inherit_right(right, self.cx.now);
        }
    }

    /// Makes the formation wait until a broker has returned the status that this node is about to publish.
    pub(crate) fn await_own_status(&mut self) {
        if self.cx.live.has_broker() {
            self.cx.lobby.await_own_status(self.cx.now);
        }
    }

    /// Records a rejected frame as evidence that other nodes exist.
    pub(crate) fn note_signs(&mut self, topic: &Topic, payload: &Bytes, refused: Option<&Refused>) {
        if !self.cx.lobby.is_auto() || self.cx.endpoint.has_joined() {
            return;
        }
        let Some(Refused::Frame(error)) = refused else {
            return;
        };
        let error = match error {
            FrameError::ForeignCluster => self.cx.endpoint.check_key(topic, payload),
            error => Err(*error),
        };
        match error {
            Ok(()) => self.cx.lobby.on_formed_frame(self.cx.now),
            Err(FrameError::UnknownKey) => self.cx.lobby.on_other_key(self.cx.now),
            Err(_) => {}
        }
    }

    /// Handles a message that a broker has refused. A node that may create a cluster publishes its status again,
    /// because an access list can be corrected without a reconnect.
    pub(crate) fn on_forbidden(&mut self, link: Link, topic: String) {
        if topic != self.cx.endpoint.topics.status(&self.cx.endpoint.name) {
            return;
        }
        self.cx.lobby.on_forbidden(link, topic);
        if self.cx.lobby.is_auto() && self.cx.lobby.formation().is_none() {
            self.announcer.restore_status(&self.cx);
        }
    }

    /// Takes a status as evidence, whichever cluster key signed it. `role` is `None` for a node that is offline.
    pub(crate) fn note_member(&mut self, node: &Name, role: Option<&str>, retained: bool) {
        match role {
            _ if *node == self.cx.endpoint.name || self.cx.is_formed() => {}
            // A status that one broker kept may be older than another broker's.
            Some("starting") if !retained => self.cx.lobby.evidence.on_status(node, false),
            Some("starting" | OBSERVER) => {}
            _ => self.cx.lobby.evidence.on_status(node, true),
        }
    }
}
