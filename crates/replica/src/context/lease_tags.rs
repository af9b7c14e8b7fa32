//! Decides when lease ids get a random tag, which makes them differ between two histories of a cluster.
//!
//! A node of 0.6.0 cannot follow the log past a tagged lease. The first one therefore waits until every member is known
//! to read frame version 4. An untagged id delays nothing, so a member that is offline is waited for too.

use protocol::channel::frame::VERSION;

use crate::context::Context;

impl Context {
    /// Whether this leader may tag the id of a new lease.
    pub(crate) fn may_tag_leases(&self) -> bool {
        let members = (self.raft.iter()).flat_map(|raft| raft.configuration().all_members());
        // Observers follow the log too.
        let online = self.presence.active().map(|node| node.key);
        let speaks = |key| match key == self.endpoint.key {
            true => Some(self.endpoint.speaks),
            false => self.endpoint.peers.speaks(key),
        };
        let mut nodes = members.chain(online);
        self.consensus.has_seen_lease_tag || nodes.all(|key| speaks(key) >= Some(VERSION))
    }

    /// Remembers a tagged lease beyond its end, because it proves that the upgrade is complete.
    pub(crate) fn note_lease_tags(&mut self) {
        let has_seen = &mut self.consensus.has_seen_lease_tag;
        *has_seen = *has_seen || self.store.leases().has_tagged();
    }
}
