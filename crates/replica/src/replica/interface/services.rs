//! The few things that a node has to know of services. The crate `service` has their formats, and implements this.

use crate::name::Name;
use crate::state::Action;
use crate::state::store::Store;

/// Functions that read and write the records of services in the replicated state.
#[derive(Clone, Copy, Debug)]
pub struct ServiceRecords {
    /// Counts the services that a machine runs. In a pair, the machine with more services leads, and fences first.
    pub count: fn(&Store, &Name) -> usize,
    /// Whether an operator has stopped a service. A cluster with such an order is not given up for a new one.
    pub has_stopped_service: fn(&Store) -> bool,
    /// Returns the writes that record a machine as the one with the newest files, and none once they are applied.
    pub outdate_files: fn(&Store, &Name) -> Vec<Action>,
}

impl ServiceRecords {
    /// For a cluster without services.
    pub const NONE: ServiceRecords = ServiceRecords {
        count: |_, _| 0,
        has_stopped_service: |_| false,
        outdate_files: |_, _| Vec::new(),
    };
}
