//! Chooses the length of the lease, and warns of timeouts that are too short for the link or the disk.
//!
//! A leader changes the lease as an operator does, by an entry in the log. A wrong measurement can therefore cost time,
//! but never exclusivity.
//!
//! This file fits the lease to the round trip. `stalls.rs` decides whether it should outlast stalls, and `failover.rs`
//! derives it from the voters' failover times.

mod failover;
mod stalls;

use std::time::Duration;

use litemap::LiteMap;
use raft::{AgreedSettings, LeaseSource, Measured, NodeKey, Raft, Settings, Time};

use crate::context::{Context, Phase};
use crate::failover::Failover;
use crate::interface::{Config, Event, LeaseReason, Limit, TooShort};
use crate::presence::Interest;
use failover::FailoverLease;
use stalls::Stalls;

/// How often the measurements are compared with the settings, at most.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// How long a limit must have been too short before it is lengthened or reported, and a lease too long before it is
/// shortened.
const LENGTHEN_AFTER: Duration = Duration::from_secs(3);
const SHORTEN_AFTER: Duration = Duration::from_secs(30);

/// A round trip that is this many times longer than usual has measured an outage, and not the link.
const OUTAGE_FACTOR: u32 = 3;

/// The measurements and settings from which the lease follows.
#[derive(Default)]
pub(crate) struct LeasePolicy {
    stalls: Stalls,
    /// The member with the shortest failover time and the lease that it asks for, if it would not wait out this node's
    /// longest lease.
    shorter_failover: Option<(Duration, NodeKey)>,
    /// The last such lease that this node has warned of.
    reported_shorter: Option<Duration>,
    check_at: Time,
    lease_short_since: Option<Time>,
    lease_long_since: Option<Time>,
    short_since: LiteMap<Limit, Time>,
    /// The value that was last recommended for each limit.
    recommended: LiteMap<Limit, Duration>,
    failover: Option<Failover>,
    /// See [`crate::Config::fixes_lease`].
    fixes_lease: bool,
    has_leader_work: bool,
    /// The program waits for the lead, or asks whether it has it.
    is_program_interested: bool,
}

/// The measurements and the settings at the start of one check.
#[derive(Clone, Copy)]
pub(crate) struct Check {
    measured: Measured,
    agreed: AgreedSettings,
}

/// A lease that the leader should propose. If Raft refuses it, the next check returns it again.
#[derive(Debug, PartialEq)]
pub(crate) struct LeaseChange {
    pub(crate) settings: AgreedSettings,
    pub(crate) reason: LeaseReason,
}

impl LeaseChange {
    fn new(settings: Settings, source: LeaseSource, reason: LeaseReason) -> LeaseChange {
        let settings = AgreedSettings::new(settings, Some(source));
        LeaseChange { settings, reason }
    }
}

impl LeasePolicy {
    pub(crate) fn new(config: &Config) -> LeasePolicy {
        LeasePolicy {
            failover: config.failover,
            fixes_lease: config.fixes_lease,
            has_leader_work: config.has_leader_work,
            ..LeasePolicy::default()
        }
    }

    pub(crate) fn set_interest(&mut self, interest: Interest) {
        self.is_program_interested = matches!(interest, Interest::Watching | Interest::Working);
    }

    /// How long another node is certain to listen before it leads a new cluster, if that is less than this node's longest
    /// lease.
    pub(crate) fn peer_patience(&self) -> Option<Duration> {
        self.shorter_failover.map(|_| Settings::LONG_LEASE)
    }

    /// Starts a check if one is due: adapts Raft's timers to the link, and warns of settings that are too short.
    pub(crate) fn begin_check(&mut self, cx: &mut Context) -> Option<Check> {
        if cx.now < self.check_at || cx.phase != Phase::Running {
            return None;
        }
        self.check_at = cx.now + CHECK_INTERVAL;
        let raft = cx.raft.as_mut()?;
        raft.set_broadcast_time(cx.presence.broadcast_time());
        let (measured, agreed) = (raft.measured(), raft.settings());
        cx.presence.set_link_time(raft.link_time());
        if !cx.options.follows_link {
            let (set, sync) = (cx.options.election_timeout, measured.sync);
            self.warn_if_short(cx, Limit::ElectionTimeout, set, sync, measured);
        }
        if let Some(failover) = self.failover {
            let set = failover.election_timeout();
            self.warn_if_short(cx, Limit::Failover, set, measured.sync, measured);
        }
        self.watch_for_shorter_failover(cx);
        self.fit_heartbeats(cx);
        Some(Check { measured, agreed })
    }

    /// Ends a check, and returns the lease that this leader should propose.
    pub(crate) fn next_lease(
        &mut self,
        cx: &mut Context,
        Check { measured, agreed }: Check,
    ) -> Option<LeaseChange> {
        let mut change = None;
        if cx.leads() && self.may_change_lease(cx, agreed) {
            match self.lease_for_failover(cx, agreed, measured) {
                FailoverLease::NotApplicable => {
                    return self.fit_lease(cx, agreed.settings, measured);
                }
                FailoverLease::Keep => {}
                FailoverLease::Change(wanted) => change = Some(wanted),
            }
        } else if cx.leads() {
            self.warn_if_short(
                cx,
                Limit::Lease,
                agreed.settings.lease(),
                Duration::ZERO,
                measured,
            );
        }
        (self.lease_short_since, self.lease_long_since) = (None, None);
        change
    }

    /// A leader keeps an operator's lease, and one that equals an election timeout that its user has set.
    fn may_change_lease(&self, cx: &Context, agreed: AgreedSettings) -> bool {
        let is_operators = agreed.lease_source() == LeaseSource::Operator;
        self.is_starting_lease(cx, agreed) || !(is_operators || is_set_timeout(cx, agreed.settings))
    }

    /// The lease on a fast link without stalls.
    fn short_lease(&self, cx: &Context) -> Duration {
        let failover = self.failover;
        failover.map_or(cx.options.election_timeout, Failover::lease)
    }

    /// Whether a stall would make the lease longer than it is.
    fn may_lengthen_lease(&self, cx: &Context) -> bool {
        let agreed = cx.raft.as_ref().map(Raft::settings);
        agreed.is_some_and(|agreed| {
            self.may_change_lease(cx, agreed) && self.long_lease(cx) > Some(agreed.settings.lease())
        })
    }

    /// The long lease and the reason for it, if stalls are expected.
    fn stall_lease(&self, cx: &Context) -> Option<(Duration, LeaseReason)> {
        let reason = self.expects_stalls(cx)?;
        let longest = self.long_lease(cx)?;
        match cx.mode.is_elect() && self.failover.is_none() {
            true => Some((longest.min(self.stalls.needed_lease(cx.now)), reason)),
            false => Some((longest, reason)),
        }
    }

    /// Whether the lease is still the short one with which a test cluster starts. By its length alone, it would count as an
    /// operator's.
    fn is_starting_lease(&self, cx: &Context, agreed: AgreedSettings) -> bool {
        cx.options.follows_link
            && self.failover.is_none()
            && agreed.recorded_source.is_none()
            && agreed.settings.lease() == cx.options.election_timeout
            && agreed.settings.lease() < Settings::default().lease()
    }

    /// Returns the settings to propose if this leader created the cluster with an operator's lease that other nodes
    /// would take for an automatic one.
    ///
    /// The formation record cannot name the source, because its digest is the cluster's id.
    pub(crate) fn unrecorded_founding_lease(
        &self,
        cx: &Context,
        Check { agreed, .. }: Check,
    ) -> Option<AgreedSettings> {
        let is_mistaken =
            agreed.recorded_source.is_none() && agreed.lease_source() != LeaseSource::Operator;
        let has_founded = cx.lobby.formation().is_some_and(|formation| {
            formation.voters.contains_key(&cx.endpoint.key)
                && is_set_timeout(cx, formation.settings)
        });
        let is_fixed = self.fixes_lease && is_set_timeout(cx, agreed.settings);
        (cx.leads() && is_mistaken && has_founded && is_fixed)
            .then(|| AgreedSettings::new(agreed.settings, Some(LeaseSource::Operator)))
    }

    /// Lengthens a lease that is too short for the round trip or for stalls, and shortens one that is much too long.
    fn fit_lease(
        &mut self,
        cx: &Context,
        settings: Settings,
        measured: Measured,
    ) -> Option<LeaseChange> {
        let is_short = settings.lease() < 3 * measured.round_trip;
        let round_trip = match is_short {
            true => longest_without_outages(measured),
            false => measured.longest_round_trip,
        };
        let mut fitted = settings.fitted_to(round_trip);
        let mut reason = LeaseReason::RoundTrip(round_trip);
        let for_stalls = self.stall_lease(cx).filter(|_| self.failover.is_none());
        if let Some((lease, why)) = for_stalls {
            if settings.lease() < lease {
                return Some(LeaseChange::new(
                    settings.with_lease(lease),
                    LeaseSource::Automatic,
                    why,
                ));
            }
            fitted = fitted.with_lease(fitted.lease().max(lease));
        } else if cx.raft.as_ref().is_some_and(Raft::has_long_lease) && !is_short {
            reason = LeaseReason::Steady;
        }
        let is_long = settings.lease() > fitted.lease() * 3 / 2;
        let now = cx.now;
        let lasts = |since: &mut Option<Time>, is_so: bool, least: Duration| {
            *since = is_so.then(|| since.unwrap_or(now));
            since.is_some_and(|since| now.since(since) >= least)
        };
        let lengthens = lasts(&mut self.lease_short_since, is_short, LENGTHEN_AFTER);
        // The delays of a site's start do not recur.
        let is_starting = cx.presence.rush.causes_load(now);
        let wait = if is_starting {
            LENGTHEN_AFTER
        } else {
            SHORTEN_AFTER
        };
        let shortens = lasts(&mut self.lease_long_since, is_long, wait);
        ((lengthens || shortens) && fitted != settings)
            .then(|| LeaseChange::new(fitted, LeaseSource::Automatic, reason))
    }

    /// Warns once, and again if the value that was recommended has become too short as well.
    fn warn_if_short(
        &mut self,
        cx: &mut Context,
        limit: Limit,
        set: Duration,
        sync: Duration,
        measured: Measured,
    ) {
        let least = 2 * measured.round_trip + sync;
        let recommended = self.recommended.get(&limit).copied();
        if least <= set.max(recommended.unwrap_or_default()) {
            self.short_since.remove(&limit);
            return;
        }
        // After an outage, the answers that it has held back come together, and look like a slow link for a moment.
        let since = *self.short_since.entry(limit).or_insert(cx.now);
        if cx.now.since(since) < LENGTHEN_AFTER {
            return;
        }
        let needed = rounded_up(3 * (longest_without_outages(measured) + sync));
        self.recommended.insert(limit, needed);
        let (set, needed) = match self.failover.filter(|_| limit == Limit::Failover) {
            Some(failover) => (
                failover.time(),
                Failover::with_election_timeout(needed).time(),
            ),
            None => (set, needed),
        };
        cx.event(Event::TooShort(TooShort {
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

/// Whether the lease equals an election timeout that this node's user has set.
fn is_set_timeout(cx: &Context, settings: Settings) -> bool {
    !cx.options.follows_link && settings.with_lease(cx.options.election_timeout) == settings
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::context::{config, leader};

    #[test]
    fn a_distant_broker_lengthens_the_lease() {
        let config = config().electing();
        let (mut cx, mut policy) = (leader(&config), LeasePolicy::new(&config));
        let mut lease_after = |round_trip_ms| {
            policy.on_round_trip(Duration::from_millis(round_trip_ms), false, cx.now);
            cx.now = cx.now + CHECK_INTERVAL;
            let check = policy.begin_check(&mut cx).unwrap();
            let change = policy.next_lease(&mut cx, check);
            change.map(|it| it.settings.settings.lease())
        };
        let leases = [90, 80, 100].map(&mut lease_after);
        assert_eq!(leases, [None, None, Some(Settings::LONG_LEASE)]);
    }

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
