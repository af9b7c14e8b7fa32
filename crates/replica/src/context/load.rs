//! Reduces a node's load while a large site starts or elects a leader (`presence/rush.rs`).
//!
//! Most nodes of such a site are not members. No other node waits for them, so they give way to the voters.

use std::time::Duration;

use protocol::name::Name;
use protocol::topic::Topic;

use crate::context::{Context, Phase};
use crate::presence::Standing;

/// The part of the election timeout that a pause between two reads may take.
const MAX_PAUSE_SHARE: u32 = 4;

impl Context {
    /// Whether a whole site is connecting, and no other node waits for this one. A new session would only add to the load.
    pub(crate) fn expects_slow_broker(&self) -> bool {
        self.presence.rush.causes_load(self.now) && !self.is_member(self.endpoint.key)
    }

    /// How long messages may wait to be read together. `is_probing` means that a round trip is being measured.
    pub(crate) fn read_pause(&self, is_probing: bool) -> Duration {
        let longest = self.options.election_timeout / MAX_PAUSE_SHARE;
        if !self.is_bystander() || self.requests.expiry().is_some() && self.is_led() {
            Duration::ZERO
        } else if self.now < self.presence.rush.ends_at {
            longest
        } else if is_probing {
            Duration::ZERO
        } else {
            longest.min(2 * self.presence.broadcast_time())
        }
    }

    /// Makes a voter complete its handshakes with the other voters before an election needs them. In a small site, all
    /// nodes have already done so at their start.
    pub(crate) fn greet_voters(&mut self) {
        if self.presence.broadcast_time().is_zero() || !self.is_voter(self.endpoint.key) {
            return;
        }
        for name in self.voters().values().filter_map(|it| Name::new(it).ok()) {
            if matches!(self.presence.standing(&name), Standing::Doubtful) {
                self.presence.suspect(&name, self.now);
            }
        }
    }

    /// Whether a large site is starting or changing its leader, and this node is not a member.
    fn is_bystander(&self) -> bool {
        let rush = &self.presence.rush;
        (rush.causes_load(self.now) || self.now < rush.greeted_at)
            && !self.is_member(self.endpoint.key)
    }

    /// Tells the endpoint whether the next frame, on this topic, justifies a handshake.
    pub(crate) fn limit_handshakes(&mut self, topic: &Topic) {
        if let Topic::Broadcast { from } = topic {
            let is_probing = self.phase != Phase::Running;
            self.endpoint.defers_hellos = self.lobby.ignores_hello(from, is_probing, self.now);
        }
        // Candidates are ignored only temporarily, since this node may have missed the entry that made it a member.
        self.endpoint.ignores_candidates = self.is_bystander();
        // The other members may need a handshake for an election.
        let is_busy_leader = self.leads() && self.presence.rush.causes_load(self.now);
        self.endpoint.peers.is_busy = self.is_bystander() || is_busy_leader;
    }
}
