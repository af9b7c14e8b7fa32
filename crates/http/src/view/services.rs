//! The services on the dashboard.

use std::collections::BTreeMap;

use raft_over_mqtt::__private::ServiceResources;
use raft_over_mqtt::service::ServiceStatus;
use serde_json::{Value, json};

#[derive(Debug, Default)]
pub(super) struct Services {
    /// As last heard of.
    pub(super) list: Vec<ServiceStatus>,
    /// By the name of the service.
    pub(super) resources: BTreeMap<String, ServiceResources>,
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
            if let Some(resources) = self.resources.get(&service.name) {
                tile["addresses"] = json!(resources.addresses);
                tile["copied_ms"] = json!(resources.copied_ms);
            }
            tile
        };
        list.into_iter().map(tile).collect()
    }
}
