//! When the leader gathers keep-alives, shared between the task that hears it and the sessions that renew leases.

use std::sync::{Arc, Mutex, PoisonError};

use replica::Gatherings;

/// Clones share one value.
#[derive(Clone, Debug, Default)]
pub(crate) struct SharedGatherings(Arc<Mutex<Option<Gatherings>>>);

impl SharedGatherings {
    pub(crate) fn set(&self, gatherings: Option<Gatherings>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = gatherings;
    }

    pub(crate) fn get(&self) -> Option<Gatherings> {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
