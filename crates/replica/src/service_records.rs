//! The few things that a node has to know of services. The crate `service` has their formats, and implements this.

use std::collections::{BTreeMap, BTreeSet};

use protocol::name::Name;
use protocol::state::Action;
use protocol::state::store::Store;

/// Functions that read and write the records of services in the replicated state.
#[derive(Clone, Copy, Debug)]
pub struct ServiceRecords {
    /// Counts the services that a machine runs. In a pair, the machine with more services leads, and fences first.
    pub count: fn(&Store, &Name) -> usize,
    /// Whether an operator has stopped a service. A cluster with such an order is not given up for a new one.
    pub has_stopped_service: fn(&Store) -> bool,
    /// Returns a fingerprint of each stored copy of files that is current, keyed by service.
    pub copies: fn(&Store) -> BTreeMap<String, String>,
    /// Returns the writes that record a machine as the one with the newest files of all services but the given ones, and
    /// none once they are applied.
    pub outdate_files: fn(&Store, &Name, &BTreeSet<String>) -> Vec<Action>,
}

impl ServiceRecords {
    /// For a cluster without services.
    pub const NONE: ServiceRecords = ServiceRecords {
        count: |_, _| 0,
        has_stopped_service: |_| false,
        copies: |_| BTreeMap::new(),
        outdate_files: |_, _, _| Vec::new(),
    };
}
