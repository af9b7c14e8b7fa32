//! Collects and prints the report of `mqraft status`.
//!
//! `statuses.rs` queries the nodes, and the other files format the nodes, the services and the
//! verdict. The verdict itself comes from `ClusterFacts` in the `service` crate.

pub(crate) mod direct;
pub(crate) mod report;
pub(crate) mod service_table;
pub(crate) mod statuses;
