//! Who has chosen the leader's lease, and therefore whether a leader may change it.
//!
//! The source is recorded beside each configuration, in log entries and snapshots. It is no field of [`Settings`],
//! because programs construct that struct, and its encoding is part of the cluster's id and of the state.
//!
//! The first entry of a log has no source, and neither have entries that older releases stored. There it is inferred from
//! the lease's length. No checksum covers the field, and safety never depends on it.

use std::ops::RangeInclusive;
use std::time::Duration;

use crate::configuration::Settings;

/// A lease that is fitted to a slow link is a multiple of this step within this range, in milliseconds.
const FITTED_STEP_MS: u32 = 1_024;
const FITTED_LEASES_MS: RangeInclusive<u32> = 2 * FITTED_STEP_MS..=64 * FITTED_STEP_MS;

/// How many round trips between voters such a lease lasts.
pub(crate) const LEASE_ROUND_TRIPS: u32 = 4;

/// A lease that follows from a failover time leaves this remainder, in milliseconds.
const FAILOVER_STEP_MS: u32 = 50;
const FAILOVER_REMAINDER_MS: u32 = 37;

/// Who has chosen the leader's lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, minicbor::Encode, minicbor::Decode)]
#[non_exhaustive]
pub enum LeaseSource {
    /// The lease is the default, or a leader has extended it for a slow or stalling link.
    #[n(0)]
    Automatic,
    /// A leader has derived it from the voters' failover times.
    #[n(1)]
    Failover,
    /// An operator has set it, and no leader changes it.
    #[n(2)]
    Operator,
}

impl LeaseSource {
    /// The source in one lower-case word.
    pub fn as_str(self) -> &'static str {
        match self {
            LeaseSource::Automatic => "automatic",
            LeaseSource::Failover => "failover",
            LeaseSource::Operator => "operator",
        }
    }

    /// The source of a lease for which none is recorded.
    fn inferred(lease_ms: u32) -> LeaseSource {
        let is_fitted =
            FITTED_LEASES_MS.contains(&lease_ms) && lease_ms.is_multiple_of(FITTED_STEP_MS);
        if is_fitted || lease_ms == Settings::default().lease_ms {
            LeaseSource::Automatic
        } else if lease_ms % FAILOVER_STEP_MS == FAILOVER_REMAINDER_MS {
            LeaseSource::Failover
        } else {
            LeaseSource::Operator
        }
    }
}

/// The cluster's settings together with the source of their lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AgreedSettings {
    /// The settings.
    pub settings: Settings,
    /// The source that the log records. It is `None` in the first entry, and in an entry that an
    /// older release stored.
    pub recorded_source: Option<LeaseSource>,
}

impl AgreedSettings {
    /// Settings and the source that is recorded with them.
    pub fn new(settings: Settings, recorded_source: Option<LeaseSource>) -> AgreedSettings {
        AgreedSettings {
            settings,
            recorded_source,
        }
    }

    /// Who has chosen the lease. Where that is not recorded, it is inferred from the lease's length.
    pub fn lease_source(self) -> LeaseSource {
        let inferred = LeaseSource::inferred(self.settings.lease_ms);
        self.recorded_source.unwrap_or(inferred)
    }

    /// Returns the longest round-trip time between voters that the lease was extended for, or zero if
    /// it was not extended.
    pub fn round_trip(self) -> Duration {
        let lease = self.settings.lease();
        match self.lease_source() {
            LeaseSource::Automatic if lease > Settings::default().lease() => {
                lease / LEASE_ROUND_TRIPS
            }
            _ => Duration::ZERO,
        }
    }
}

impl Settings {
    /// The automatic lease that outlasts a stall of the link or a restart of the broker.
    pub const LONG_LEASE: Duration = Duration::from_millis(5 * FITTED_STEP_MS as u64);

    /// The shortest automatic lease of at least this length, from 2.048 s to [`Settings::LONG_LEASE`].
    pub fn long_lease_step(least: Duration) -> Duration {
        let millis = least.min(Settings::LONG_LEASE).as_millis() as u32;
        let millis = millis.next_multiple_of(FITTED_STEP_MS);
        Duration::from_millis(millis.max(*FITTED_LEASES_MS.start()).into())
    }

    /// The longest lease up to `most` whose length shows that it follows from a failover time.
    ///
    /// Release 0.6.0 ignores a lease of any other length in a handshake. It also waits only for the rounded length before
    /// it creates a new cluster, so a longer lease could overlap with that cluster's.
    pub fn failover_lease(most: Duration) -> Duration {
        let most = u32::try_from(most.as_millis()).unwrap_or(u32::MAX);
        let steps = most.saturating_sub(FAILOVER_REMAINDER_MS) / FAILOVER_STEP_MS;
        Duration::from_millis(u64::from(steps * FAILOVER_STEP_MS + FAILOVER_REMAINDER_MS))
    }

    /// The same settings with the automatic lease for this round trip between voters.
    #[must_use]
    pub fn fitted_to(self, round_trip: Duration) -> Settings {
        let default = Settings::default().lease_ms;
        let needed = round_trip.saturating_mul(LEASE_ROUND_TRIPS).as_millis();
        let needed = needed.min(u128::from(*FITTED_LEASES_MS.end())) as u32;
        let lease_ms = match needed <= default {
            true => default,
            false => (needed.next_multiple_of(FITTED_STEP_MS)).max(*FITTED_LEASES_MS.start()),
        };
        // That length is skipped, because it says nothing about the round trip.
        let is_reserved = Duration::from_millis(lease_ms.into()) == Settings::LONG_LEASE;
        let lease_ms = lease_ms + FITTED_STEP_MS * u32::from(is_reserved);
        Settings { lease_ms, ..self }
    }

    /// Whether the lease has a length that [`Settings::failover_lease`] gives. An operator may have set that length
    /// too: see [`AgreedSettings::lease_source`].
    pub fn has_failover_lease(self) -> bool {
        LeaseSource::inferred(self.lease_ms) == LeaseSource::Failover
    }

    /// Whether the lease has a length that [`Settings::fitted_to`] gives. An operator may have set that length too: see
    /// [`AgreedSettings::lease_source`].
    pub fn has_automatic_lease(self) -> bool {
        LeaseSource::inferred(self.lease_ms) == LeaseSource::Automatic
    }

    /// [`AgreedSettings::round_trip`], judged by the lease's length alone.
    pub fn round_trip(self) -> Duration {
        AgreedSettings::new(self, None).round_trip()
    }
}

#[cfg(test)]
mod tests {
    use super::LeaseSource::{Automatic, Failover, Operator};
    use super::*;

    #[test]
    fn the_length_decides_only_where_no_source_is_recorded() {
        for (lease_ms, inferred) in [
            (1_000, Automatic),
            (1_024, Operator),
            (2_048, Automatic),
            (65_536, Automatic),
            (66_560, Operator),
            (1_037, Failover),
            (1_087, Failover),
            (2_000, Operator),
        ] {
            let settings = Settings {
                lease_ms,
                ..Settings::default()
            };
            assert_eq!(AgreedSettings::new(settings, None).lease_source(), inferred);
            let fixed = AgreedSettings::new(settings, Some(Operator));
            assert_eq!(
                (fixed.lease_source(), fixed.round_trip()),
                (Operator, Duration::ZERO)
            );
        }
    }

    #[test]
    fn the_source_ends_its_entry_and_an_unknown_one_is_skipped() {
        let entry = |source| crate::Payload::Configuration(Box::default(), source);
        let released = minicbor::to_vec(entry(None)).unwrap();
        for (number, source) in (0..).zip([Some(Automatic), Some(Failover), Some(Operator), None]) {
            let bytes = [&[0x83], &released[1..], &[0x82, number, 0x80]].concat();
            assert_eq!(minicbor::decode(&bytes).ok(), Some(entry(source)));
        }
    }
}
