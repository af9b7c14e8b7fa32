//! The lease of a leader: how long it may claim to be the only one.

use std::time::Duration;

use crate::configuration::Settings;
use crate::id::Time;
use crate::lead::Leadership;
use crate::lease_source::AgreedSettings;
use crate::raft::{Lease, Raft, State};

impl Raft {
    // While settings change, the leader does not know which of them its successor will use. So it claims the
    // shortest lease of them, and waits out the longest.

    /// Settings that were known to be replaced before a restart are not among them.
    pub(crate) fn possible_agreed_settings(&self) -> impl Iterator<Item = AgreedSettings> {
        let configurations = self.log.configurations_from(self.known_committed());
        configurations
            .map(|(configuration, source)| AgreedSettings::new(configuration.settings, source))
    }

    pub(crate) fn possible_settings(&self) -> impl Iterator<Item = Settings> {
        self.possible_agreed_settings()
            .map(|agreed| agreed.settings)
    }

    pub(crate) fn lease_claim(&self) -> Duration {
        let leases = self.possible_settings().map(Settings::lease);
        leases.min().unwrap_or_default()
    }

    pub(crate) fn lease_wait(&self) -> Duration {
        let waits = self.possible_settings().map(Settings::lease_wait);
        waits.max().unwrap_or_default()
    }

    pub(crate) fn lease_reads_are_on(&self) -> bool {
        self.possible_settings()
            .all(|settings| settings.lease_reads)
    }

    /// Whether an older leader may still answer reads by its lease: its answers would lack what this leader
    /// commits meanwhile.
    pub(crate) fn must_let_leases_end(&self, leadership: &Leadership) -> bool {
        self.now < leadership.exclusive_from
            && self
                .possible_settings()
                .any(|settings| settings.lease_reads)
    }

    /// The time in which this leader is the only one, as a quorum last confirmed it; `None`
    /// while it does not lead, hands the lead over, has not committed the entry that opened its
    /// lease epoch, reaches no broker, is a witness, or is about to lose its vote.
    ///
    /// The claim holds at any reading of the clock in `from..until`. `earlier_leases.rs` explains
    /// why the claims of two leaders never overlap.
    pub fn lease(&self) -> Option<Lease> {
        let State::Leader(leadership) = &self.state else {
            return None;
        };
        self.confirmed_lease(leadership)
            .filter(|_| !leadership.withdrawn)
    }

    /// The lease under which running work may finish during a transfer. It ends with [`crate::Input::Relinquished`] or
    /// the transfer's patience. No successor is asked before that, so it is as exclusive as [`Raft::lease`].
    pub fn finishing_lease(&self) -> Option<Lease> {
        let State::Leader(leadership) = &self.state else {
            return None;
        };
        let deadline = leadership.transfer.as_ref()?.waits_for_work_until()?;
        let lease = self.confirmed_lease(leadership)?;
        let until = lease.until.min(deadline);
        Some(Lease { until, ..lease })
    }

    fn confirmed_lease(&self, leadership: &Leadership) -> Option<Lease> {
        let opened = self.commit_index >= leadership.epoch_opened;
        if self.sessions.is_empty() || !opened {
            return None;
        }
        let configuration = self.configuration();
        if configuration.is_witness(self.me) || !configuration.voters.contains_key(&self.me) {
            return None;
        }
        let (_, confirmed_at) = self.quorum_round(leadership)?;
        Some(Lease {
            epoch: leadership.epoch,
            from: leadership.exclusive_from,
            until: confirmed_at + self.lease_claim(),
        })
    }

    /// When this leader sent the newest round that a quorum has confirmed.
    pub fn confirmed_at(&self) -> Option<Time> {
        let State::Leader(leadership) = &self.state else {
            return None;
        };
        self.quorum_round(leadership).map(|(_, at)| at)
    }

    /// Whether the lease holds at this moment.
    pub(crate) fn is_exclusive(&self) -> bool {
        let holds = |lease: Lease| lease.from <= self.now && self.now < lease.until;
        self.lease().is_some_and(holds)
    }
}
