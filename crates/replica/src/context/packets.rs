//! Limits messages to the largest packet that every member's broker accepts.
//!
//! Each process announces its own limit in handshakes. A leader cuts appends and snapshots to the smallest one, so that a
//! lost packet costs only one of them. Only a single entry that is larger is split into parts.

use protocol::channel::parts::{ANY_PACKET, body_room};
use protocol::name::MAX_NAME;

use crate::context::Context;

/// An upper bound on the bytes of a Raft message, without its entries, snapshot data and configuration.
const MESSAGE_HEAD: usize = 160;

/// The bytes of each member in the configuration that a snapshot begins with.
const MEMBER: usize = 24 + MAX_NAME;

impl Context {
    pub(crate) fn update_limits(&mut self) {
        self.outdated.limits |= self.endpoint.heard_takes();
        let Some(raft) = self.raft.as_mut().filter(|_| self.outdated.limits) else {
            return;
        };
        self.outdated.limits = false;
        let peers = &self.endpoint.peers;
        let members = raft.configuration().all_members();
        let taken = members.filter_map(|key| peers.takes(key));
        let least = taken.min().map_or(ANY_PACKET, |bytes| bytes as usize);
        self.endpoint.set_all_take(least);
        let packet = least.min(self.endpoint.takes());
        let topic = self.endpoint.topics.root().len() + "/rpc//".len() + 2 * MAX_NAME;
        let members = raft.configuration().member_count();
        let room = body_room(packet, topic).saturating_sub(MESSAGE_HEAD);
        // With many members, a snapshot chunk may exceed a packet, and is then split.
        raft.set_message_room(room.saturating_sub(members * MEMBER).max(room / 2));
    }
}
