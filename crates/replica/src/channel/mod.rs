//! Frames between nodes: sealed, fresh, and cut to what the brokers take.

pub(crate) mod endpoint;
pub(crate) mod frame;
pub(crate) mod keys;
pub(crate) mod link;
pub(crate) mod parts;
pub(crate) mod peers;
pub(crate) mod refused;
pub(crate) mod speaker;
pub(crate) mod window;
