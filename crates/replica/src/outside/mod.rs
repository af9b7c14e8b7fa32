//! What others than the cluster's own nodes and clients see of it, and may ask.

pub(crate) mod age;
pub(crate) mod api_server;
pub(crate) mod copies;
pub(crate) mod homeassistant;
mod homeassistant_services;
pub(crate) mod json_api;
pub(crate) mod legacy;
pub(crate) mod mirror;
pub(crate) mod rate_limit;
pub(crate) mod service_topics;
