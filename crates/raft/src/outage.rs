//! Riding out an outage of the broker: see [`Options::rides_out_outages`](crate::Options::rides_out_outages).
//!
//! A successor would have to wait out the leader's lease, so an election before the lease ends can only add downtime.
//! Nothing here affects safety: it changes when nodes campaign or step down, and not the lease.

use std::time::Duration;

use crate::configuration::Settings;
use crate::lease_source::LeaseSource;
use crate::raft::{Raft, State};

/// The heartbeat interval of a leader that is back from an outage. Its followers reconnect one by one.
const RECOVERY_HEARTBEAT: Duration = Duration::from_millis(200);

impl Raft {
    pub(crate) fn rides_out_outages(&self) -> bool {
        self.options.rides_out_outages || self.has_long_lease()
    }

    /// Whether a leader has lengthened the lease for stalls, and not for a slow link. With `covers_lease` it does so in
    /// steps, up to [`Settings::LONG_LEASE`].
    pub fn has_long_lease(&self) -> bool {
        let agreed = self.settings();
        let lease = agreed.settings.lease();
        let is_step = Settings::default().lease() < lease && lease < Settings::LONG_LEASE;
        agreed.lease_source() == LeaseSource::Automatic
            && (lease == Settings::LONG_LEASE || is_step && self.options.covers_lease)
    }

    /// This node has lost its last session.
    pub(crate) fn on_cut_off(&mut self) {
        let is_pre_candidate = matches!(&self.state, State::Candidate(it) if it.pre_vote);
        if is_pre_candidate {
            self.state = State::Follower;
        }
        if let State::Leader(leadership) = &mut self.state {
            leadership.cut_off_at = Some(self.now);
        } else if let Some(heard_at) = self.following.last_heard_at {
            let lease_ends = heard_at + self.lease_claim() + self.ranked_delay();
            self.election.campaign_at = self.election.campaign_at.max(lease_ends);
        }
    }

    /// This node has a session again. Its leader may be about to reconnect too, or may have stayed connected.
    pub(crate) fn on_reconnected(&mut self) {
        self.end_back_off();
        if self.following.last_heard_at.is_some() {
            let earliest = self.now + self.options.reconnect_wait;
            self.election.campaign_at = self.election.campaign_at.max(earliest);
        }
    }

    /// A follower answers a heartbeat that its link has held back, after this node has stepped down. It would now wait for
    /// this node for a whole election timeout, so this node takes over from itself.
    pub(crate) fn on_late_answer(&mut self) {
        let has_stepped_down = self.election.lost_quorum_in == Some(self.term());
        if has_stepped_down && self.rides_out_outages() && self.may_campaign() {
            self.campaign(true, None);
        }
    }

    /// A voter is back. A leader that has stepped down for lack of voters asks at once, since it may go on without a wait.
    ///
    /// A leader with rare heartbeats sends one now. Voters that have restarted together would otherwise depose it.
    pub(crate) fn on_voter_returned(&mut self) {
        if self.leads() && self.heartbeat_interval() >= crate::Options::RARE_HEARTBEATS {
            self.broadcast_round();
        }
        if self.election.lost_quorum_in == Some(self.term()) && self.rides_out_outages() {
            self.election.failed = 0;
            self.election.campaign_at = self.election.campaign_at.min(self.now + self.rank_delay());
        }
    }

    /// Whether this leader has lost its broker since a quorum last confirmed it.
    pub(crate) fn is_recovering(&self) -> bool {
        let State::Leader(leadership) = &self.state else {
            return false;
        };
        leadership.cut_off_at > Some(self.quorum_confirmed_at(leadership))
    }

    /// The time from a broadcast until the next heartbeat.
    pub(crate) fn time_to_heartbeat(&self) -> Duration {
        match self.is_recovering() && !self.sessions.is_empty() {
            true => self.heartbeat_interval().min(RECOVERY_HEARTBEAT),
            false => self.heartbeat_interval(),
        }
    }
}
