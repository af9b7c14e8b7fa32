//! Connections to brokers: their options, client ids and sessions.

pub(crate) mod client_id;
pub(crate) mod common_name;
pub(crate) mod connection;
pub(crate) mod forbidden_topics;
pub(crate) mod links;
pub(crate) mod setup;
pub(crate) mod topic_watch;
