//! Facts about the node whose settings the doctor was given.

use std::time::Duration;

use daemon::exit::Failure;
use daemon::settings::Layer;
use doctor::Rights;

/// A node's default election timeout.
pub(super) const ELECTION_TIMEOUT: Duration = Duration::from_secs(1);

/// The rights on the broker that a cluster with these settings needs.
pub(super) fn rights(layer: &Layer) -> Result<Rights, Failure> {
    Ok(Rights::new(layer.prefix(), layer.cluster())?
        .requests(layer.requests == Some(true))
        .mirror(layer.mirror.is_some())
        .tiebreaker(layer.is_broker_tiebreaker())
        .home_assistant(layer.homeassistant_prefix.clone())
        .legacy(layer.legacy_prefix.clone()))
}
