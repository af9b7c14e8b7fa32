//! Whether the present broker is the one through which the two nodes last met.
//!
//! The peer's silence on any other broker says nothing, since it may be working on the old one. MQTT gives a broker no
//! identity, so each of these counts as evidence:
//!
//! | evidence | covers |
//! |---|---|
//! | The peer is heard through this broker. | a move of both nodes |
//! | The broker has the same URL and IP address as before. | a broker that restarts empty |
//! | It retains the end of the peer's last known session. | a new address while the peer is off |
//! | It retains the status of this node's last session, in which this node voted alone. | a new address long after that |
//!
//! A copy of the retained messages of a running broker shows a working peer as online, so it is no evidence.

use std::collections::BTreeMap;

use protocol::name::Name;
use raft::{SessionId, Time};

use super::notes::Notes;
use crate::presence::MAX_NODES;

pub(super) struct MeetingPlace {
    /// The addresses of the session that is about to begin.
    next: Vec<String>,
    addresses: Vec<String>,
    /// The present session, and when it began.
    session: Option<(SessionId, Time)>,
    /// The latest session of each other node, as this broker has shown it. The members are not known at the start.
    sessions: BTreeMap<Name, SessionId>,
    is_known: bool,
    /// The data directory has no notes yet, so the first broker is taken for the usual one.
    trusts_first: bool,
}

impl MeetingPlace {
    pub(super) fn new(trusts_first: bool) -> MeetingPlace {
        MeetingPlace {
            next: vec![String::new()],
            addresses: Vec::new(),
            session: None,
            sessions: BTreeMap::new(),
            is_known: false,
            trusts_first,
        }
    }

    pub(super) fn is_known(&self) -> bool {
        self.is_known
    }

    /// Since when the node has been connected to a broker for which there is no evidence.
    pub(super) fn unknown_since(&self) -> Option<Time> {
        let (_, since) = self.session.filter(|_| !self.is_known)?;
        Some(since)
    }

    pub(super) fn set_addresses(&mut self, mut addresses: Vec<String>) {
        addresses.sort_unstable();
        self.next = addresses;
    }

    pub(super) fn on_connected(&mut self, session: SessionId, notes: &Notes, now: Time) {
        self.addresses.clone_from(&self.next);
        self.session = Some((session, now));
        self.sessions.clear();
        let has_same_address = self.addresses.iter().any(|it| notes.broker.contains(it));
        self.is_known = std::mem::take(&mut self.trusts_first) || has_same_address;
    }

    /// The broker has sent a status that it had retained, of this node or of another.
    pub(super) fn on_retained(&mut self, session: SessionId, is_online: bool, notes: &Notes) {
        let has_peer_ended = !is_online && notes.peer_session == Some(session.0);
        self.is_known |= has_peer_ended || notes.own_session == Some(session.0);
    }

    pub(super) fn on_other_session(&mut self, node: &Name, session: SessionId) {
        if self.sessions.len() < MAX_NODES || self.sessions.contains_key(node) {
            self.sessions.insert(node.clone(), session);
        }
    }

    /// The peer has been heard through this broker, or there is no other member.
    pub(super) fn on_met(&mut self, notes: &mut Notes) {
        if self.session.is_some() && !std::mem::replace(&mut self.is_known, true) {
            notes.peer_session = None;
        }
    }

    /// Notes the evidence for the next session.
    pub(super) fn record(&self, notes: &mut Notes, peer: Option<Name>, votes_alone: bool) {
        let Some((session, _)) = self.session.filter(|_| self.is_known) else {
            return;
        };
        notes.broker.clone_from(&self.addresses);
        let peer_session = peer.and_then(|peer| self.sessions.get(&peer));
        notes.peer_session = peer_session.map(|it| it.0).or(notes.peer_session);
        notes.own_session = votes_alone.then_some(session.0);
    }
}
