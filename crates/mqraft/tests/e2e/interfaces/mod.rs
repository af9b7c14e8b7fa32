//! Tests of the HTTP and MQTT APIs, the dashboard and the integrations.

mod conformance;
mod dashboard;
mod http;
mod http_access;
mod http_services;
mod integrations;
mod mqtt_api;
mod one_verdict;

/// The flag with which a cluster keeps its leader on a slow machine.
fn steady() -> &'static str {
    testkit::sized("--election-timeout 3s", "")
}
