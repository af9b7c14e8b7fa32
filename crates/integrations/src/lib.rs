//! Serves a cluster to MQTT clients that are no members of it, such as panels and Home Assistant.
//!
//! [`NodeBuilderExt`] adds these services to a node. Their formats and rules are in the pure crate
//! `integration_rules`, and this crate connects them to the node and its brokers.
//!
//! - `mqtt_api` answers JSON requests over MQTT, and mirrors keys as retained messages.
//! - `json_api` answers the same requests for callers in this process, such as the HTTP server.
//! - `home_assistant` shows the cluster as a device, and `withdraw` removes it.
//! - `import` copies keys out of one cluster and into another.

mod home_assistant;
mod import;
mod json_api;
mod mqtt_api;
mod withdraw;

pub use import::{Imported, export, import};
pub use integration_rules::{
    Data, KeyLine, LineError, MAX_REQUEST as MAX_JSON_REQUEST, TransactionDocument, WriteAccess,
};
pub use json_api::{JsonApi, JsonChanges, JsonReply};
use raft_over_mqtt::NodeBuilder;
pub use withdraw::remove_from_home_assistant;

use crate::home_assistant::HomeAssistantSettings;
use crate::mqtt_api::extension::ApiSettings;

/// The settings of a node's integrations.
pub trait NodeBuilderExt {
    /// Shows the cluster as a device in Home Assistant. `prefix` is the MQTT discovery prefix, usually `homeassistant`.
    ///
    /// Set it on all voters. See `docs/http.md`, and
    /// [`remove_from_home_assistant`](crate::remove_from_home_assistant) to remove the device.
    fn home_assistant(self, prefix: impl Into<String>) -> Self;

    /// Answers JSON requests from any MQTT client. They can read all user keys, and write what `access` allows.
    ///
    /// This is off by default. Use the same setting on all voters. See `docs/mqtt-api.md`.
    ///
    /// **These requests need no cluster key.** Use the broker's access list to control who may publish to
    /// `<prefix>/<cluster>/req/<name>`.
    fn requests(self, access: WriteAccess) -> Self;

    /// Publishes the keys with these prefixes as retained messages on `<prefix>/<cluster>/kv/<key>`.
    ///
    /// An empty prefix selects all user keys. This is off by default. Use the same setting on all voters. See
    /// `docs/mqtt-api.md`.
    fn mirror<T: Into<String>>(self, prefixes: impl IntoIterator<Item = T>) -> Self;

    /// Declares that this process opens further sessions as the same user, as a dashboard does. The node then tests at
    /// its start whether the broker allows that.
    fn opens_sessions(self) -> Self;
}

impl NodeBuilderExt for NodeBuilder {
    fn home_assistant(self, prefix: impl Into<String>) -> Self {
        self.extend(|it: &mut HomeAssistantSettings| it.prefix = prefix.into())
    }

    fn requests(self, access: WriteAccess) -> Self {
        self.extend(|it: &mut ApiSettings| it.access = Some(access))
    }

    fn mirror<T: Into<String>>(self, prefixes: impl IntoIterator<Item = T>) -> Self {
        let prefixes = prefixes.into_iter().map(Into::into).collect();
        self.extend(|it: &mut ApiSettings| it.prefixes = prefixes)
    }

    fn opens_sessions(self) -> Self {
        self.extend(|it: &mut ApiSettings| it.opens_sessions = true)
    }
}
