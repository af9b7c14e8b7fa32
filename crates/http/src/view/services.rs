//! The services on the dashboard.

use raft_over_mqtt::ServiceStatus;
use serde_json::{Value, json};

#[derive(Debug, Default)]
pub(super) struct Services {
    /// As last heard of.
    pub(super) list: Vec<ServiceStatus>,
    /// Whether the list was read since the page was opened.
    pub(super) is_current: bool,
}

impl Services {
    /// The services, those with a fault first.
    pub(super) fn json(&self) -> Value {
        let mut list: Vec<_> = self.list.iter().collect();
        list.sort_by_key(|service| !service.state.is_fault());
        let tile = |service: &ServiceStatus| {
            let mut tile = json!(service);
            tile["fault"] = service.state.is_fault().into();
            tile["works"] = service.state.works().into();
            tile["history_revision"] = service.history_revision.into();
            tile
        };
        list.into_iter().map(tile).collect()
    }
}
