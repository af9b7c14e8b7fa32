//! The report of `mqraft status`: the nodes' statuses, the services, and the losses that the cluster survives.

pub(crate) mod direct;
pub(crate) mod report;
pub(crate) mod service_table;
pub(crate) mod statuses;
pub(crate) mod survival;
