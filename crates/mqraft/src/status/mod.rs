//! The report of `mqraft status`: the nodes' statuses, the services, and the verdict. `ClusterFacts` does the judging.

pub(crate) mod direct;
pub(crate) mod report;
pub(crate) mod service_table;
pub(crate) mod statuses;
