//! Adapting to a slow link or disk outside consensus: longer time limits, a longer lease, and a warning for
//! each setting that is too short. The measurements are those of `raft` and `stalls.rs`.
//!
//! A leader changes the lease as an operator does, by an entry in the log. So a wrong measurement can cost time, and
//! never exclusivity.

use std::collections::BTreeMap;
use std::time::Duration;

use raft::{AgreedSettings, ChangeId, LeaseSource, Measured, NodeKey, Raft, Settings, Time};

use super::stalls::Stalls;
use crate::context::Phase;
use crate::failover::Failover;
use crate::interface::{Event, LeaseReason, Limit, TooShort};
use crate::replica::Replica;

/// How often the measurements are compared with the settings, at most.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// How long a limit must have been too short before it is lengthened or reported, and a lease too long before it is
/// shortened.
const LENGTHEN_AFTER: Duration = Duration::from_secs(3);
const SHORTEN_AFTER: Duration = Duration::from_secs(30);

/// A round trip that is so many times longer than those around it has measured an outage, and not the link.
const OUTAGE_FACTOR: u32 = 3;

#[derive(Default)]
pub(crate) struct Pace {
    pub(crate) stalls: Stalls,
    /// A node that would not wait out a long lease, as of this node's last check as leader.
    pub(crate) older_release: Option<NodeKey>,
    /// The member with the shortest failover time, if it would not wait out this node's longest lease.
    pub(crate) shorter_failover: Option<NodeKey>,
    check_at: Time,
    lease_short_since: Option<Time>,
    lease_long_since: Option<Time>,
    short_since: BTreeMap<Limit, Time>,
    /// The value that was last recommended for each limit.
    recommended: BTreeMap<Limit, Duration>,
    pub(super) failover: Option<Failover>,
    /// See [`crate::Config::fixes_lease`].
    fixes_lease: bool,
    pub(super) has_leader_work: bool,
}

impl Pace {
    pub(crate) fn new(
        failover: Option<Failover>,
        fixes_lease: bool,
        has_leader_work: bool,
    ) -> Pace {
        Pace {
            failover,
            fixes_lease,
            has_leader_work,
            ..Pace::default()
        }
    }
}

impl Replica {
    pub(crate) fn follow_pace(&mut self) {
        if self.cx.now < self.pace.check_at || self.cx.phase != Phase::Running {
            return;
        }
        self.pace.check_at = self.cx.now + CHECK_INTERVAL;
        let Some(raft) = &mut self.cx.raft else {
            return;
        };
        raft.set_broadcast_time(self.cx.presence.broadcast_time());
        let (measured, agreed) = (raft.measured(), raft.settings());
        let settings = agreed.settings;
        self.cx.presence.set_link_time(raft.link_time());
        if !self.cx.options.follows_link {
            let (set, sync) = (self.cx.options.election_timeout, measured.sync);
            self.warn_if_short(Limit::ElectionTimeout, set, sync, measured);
        }
        if let Some(failover) = self.pace.failover {
            self.warn_if_short(
                Limit::Failover,
                failover.election_timeout(),
                measured.sync,
                measured,
            );
        }
        if self.cx.leads() && self.depends_on_lease() {
            self.pace.older_release = self.find_older_release();
        }
        self.cx.greet_voters();
        self.watch_for_shorter_failover();
        self.fit_heartbeats();
        if self.cx.leads() && self.has_unrecorded_founding_lease(agreed) {
            self.propose_settings(settings, LeaseSource::Operator);
        }
        let follows = self.may_change_lease(agreed);
        if self.cx.leads() && follows && self.follow_failover(agreed, measured) {
            (self.pace.lease_short_since, self.pace.lease_long_since) = (None, None);
            return;
        }
        if self.cx.leads() && follows {
            return self.fit_lease(settings, measured);
        }
        (self.pace.lease_short_since, self.pace.lease_long_since) = (None, None);
        if self.cx.leads() {
            self.warn_if_short(Limit::Lease, settings.lease(), Duration::ZERO, measured);
        }
    }

    /// A leader keeps an operator's lease, and one that equals an election timeout that its user has set.
    pub(super) fn may_change_lease(&self, agreed: AgreedSettings) -> bool {
        let is_operators = agreed.lease_source() == LeaseSource::Operator;
        self.is_starting_lease(agreed) || !(is_operators || self.is_set_timeout(agreed.settings))
    }

    /// The lease on a fast link without stalls.
    pub(super) fn short_lease(&self) -> Duration {
        let failover = self.pace.failover;
        failover.map_or(self.cx.options.election_timeout, Failover::lease)
    }

    /// Whether a stall would make the lease longer than it is.
    pub(super) fn may_lengthen_lease(&self) -> bool {
        let agreed = self.cx.raft.as_ref().map(Raft::settings);
        agreed.is_some_and(|agreed| {
            self.may_change_lease(agreed)
                && self.find_older_release().is_none()
                && self.long_lease() > Some(agreed.settings.lease())
        })
    }

    /// The long lease and the reason for it, if stalls are expected.
    pub(super) fn stall_lease(&self) -> Option<(Duration, LeaseReason)> {
        let reason = self.expects_stalls()?;
        Some((self.long_lease()?, reason))
    }

    /// Whether the lease is still the short one with which a test cluster starts. By its length alone, it would count as an
    /// operator's.
    fn is_starting_lease(&self, agreed: AgreedSettings) -> bool {
        self.cx.options.follows_link
            && self.pace.failover.is_none()
            && agreed.recorded_source.is_none()
            && agreed.settings.lease() == self.cx.options.election_timeout
            && agreed.settings.lease() < Settings::default().lease()
    }

    fn is_set_timeout(&self, settings: Settings) -> bool {
        !self.cx.options.follows_link
            && settings.with_lease(self.cx.options.election_timeout) == settings
    }

    /// Whether this node has founded the cluster with an operator's lease that other nodes would take for a leader's.
    /// The formation record cannot name the source, because older nodes must compute the same digest of it.
    fn has_unrecorded_founding_lease(&self, agreed: AgreedSettings) -> bool {
        let is_mistaken =
            agreed.recorded_source.is_none() && agreed.lease_source() != LeaseSource::Operator;
        let has_founded = self.cx.lobby.formation().is_some_and(|formation| {
            formation.voters.contains_key(&self.cx.endpoint.key)
                && self.is_set_timeout(formation.settings)
        });
        is_mistaken && has_founded && self.pace.fixes_lease && self.is_set_timeout(agreed.settings)
    }

    fn fit_lease(&mut self, settings: Settings, measured: Measured) {
        let is_short = settings.lease() < 3 * measured.round_trip;
        let round_trip = match is_short {
            true => longest_without_outages(measured),
            false => measured.longest_round_trip,
        };
        let mut fitted = settings.fitted_to(round_trip);
        let mut reason = LeaseReason::RoundTrip(round_trip);
        let for_stalls = self.stall_lease().filter(|_| self.pace.failover.is_none());
        if let Some((lease, why)) = for_stalls {
            if settings.lease() < lease {
                return self.propose_lease(settings.with_lease(lease), LeaseSource::Automatic, why);
            }
            fitted = fitted.with_lease(fitted.lease().max(lease));
        } else if settings.lease() == Settings::LONG_LEASE && !is_short {
            if let Some(older) = self.pace.older_release {
                let reason = LeaseReason::OlderRelease(self.cx.display_name(older).to_string());
                let fitted = settings.fitted_to(longest_without_outages(measured));
                return self.propose_lease(fitted, LeaseSource::Automatic, reason);
            }
            reason = LeaseReason::Steady;
        }
        let is_long = settings.lease() > fitted.lease() * 3 / 2;
        let now = self.cx.now;
        let lasts = |since: &mut Option<Time>, is_so: bool, least: Duration| {
            *since = is_so.then(|| since.unwrap_or(now));
            since.is_some_and(|since| now.since(since) >= least)
        };
        let lengthens = lasts(&mut self.pace.lease_short_since, is_short, LENGTHEN_AFTER);
        // The delays of a site's start do not come back.
        let is_starting = self.cx.presence.rush.causes_load(now);
        let wait = if is_starting {
            LENGTHEN_AFTER
        } else {
            SHORTEN_AFTER
        };
        let shortens = lasts(&mut self.pace.lease_long_since, is_long, wait);
        if (lengthens || shortens) && fitted != settings {
            self.propose_lease(fitted, LeaseSource::Automatic, reason);
        }
    }

    pub(super) fn propose_lease(
        &mut self,
        settings: Settings,
        source: LeaseSource,
        reason: LeaseReason,
    ) {
        if self.propose_settings(settings, source) {
            let lease = settings.lease();
            self.cx.event(Event::LeaseChanged { lease, reason });
        }
    }

    /// Whether consensus took the proposal. One that it refuses is made again at the next check.
    fn propose_settings(&mut self, settings: Settings, source: LeaseSource) -> bool {
        if self.leaving.is_some()
            || self.split_brain.is_retiring()
            || self.cx.older_build().is_some()
        {
            return false;
        }
        let agreed = AgreedSettings::new(settings, Some(source));
        self.consensus(raft::Input::Reconfigure {
            id: ChangeId(0),
            members: Vec::new(),
            settings: Some(agreed),
        });
        let raft = self.cx.raft.as_ref();
        raft.is_some_and(|raft| raft.settings() == agreed)
    }

    /// Warns once, and again if the value that was recommended has become too short as well.
    fn warn_if_short(&mut self, limit: Limit, set: Duration, sync: Duration, measured: Measured) {
        let least = 2 * measured.round_trip + sync;
        let recommended = self.pace.recommended.get(&limit).copied();
        if least <= set.max(recommended.unwrap_or_default()) {
            self.pace.short_since.remove(&limit);
            return;
        }
        // After an outage, the answers that it has held back come together, and look like a slow link for a moment.
        let since = *self.pace.short_since.entry(limit).or_insert(self.cx.now);
        if self.cx.now.since(since) < LENGTHEN_AFTER {
            return;
        }
        let needed = rounded_up(3 * (longest_without_outages(measured) + sync));
        self.pace.recommended.insert(limit, needed);
        let (set, needed) = match self.pace.failover.filter(|_| limit == Limit::Failover) {
            Some(failover) => (
                failover.time(),
                Failover::with_election_timeout(needed).time(),
            ),
            None => (set, needed),
        };
        self.cx.event(Event::TooShort(TooShort {
            limit,
            set,
            needed,
            measured,
        }));
    }
}

fn longest_without_outages(measured: Measured) -> Duration {
    let most = OUTAGE_FACTOR * measured.round_trip;
    measured.longest_round_trip.min(most)
}

/// Whole seconds, or tenths below one.
fn rounded_up(time: Duration) -> Duration {
    let millis = time.as_millis() as u64 + 1;
    let step = if millis < 1_000 { 100 } else { 1_000 };
    Duration::from_millis(millis.next_multiple_of(step))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_is_not_taken_for_the_round_trip_of_a_slow_link() {
        let ms = Duration::from_millis;
        let counted = |longest| {
            longest_without_outages(Measured {
                round_trip: ms(400),
                longest_round_trip: ms(longest),
                sync: Duration::ZERO,
            })
        };
        assert_eq!([700, 17_000].map(counted), [700, 1_200].map(ms));
    }
}
