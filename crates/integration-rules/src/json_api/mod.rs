//! Parses, authorizes and answers the JSON requests of docs/mqtt-api.md.
//!
//! MQTT and HTTP share this code. Over MQTT, the leader receives and executes a request itself.
//! Over HTTP, any node can accept a request and forward it to the leader.
//!
//! The input is untrusted: any client that may publish on the broker can send it, without the
//! cluster key. `request.rs`, `service.rs` and `access.rs` define everything that such a client can
//! do. This module has no clock or state, so rate limiting is up to the caller.

mod access;
mod answer;
mod document;
mod fitting;
mod lines;
mod request;
mod service;
#[cfg(test)]
mod tests;
mod topics;
mod work;

pub use access::WriteAccess;
pub use answer::{Answer, ApiError, MAX_ANSWER};
pub use document::{Data, TransactionDocument};
pub use fitting::fit_answer;
pub use lines::{KeyLine, LineError};
pub use request::{
    ApiRequest, Call, MAX_REQUEST, MAX_REQUEST_ID, OwnedPlace, Question, WATCH_LASTS, WATCH_SECONDS,
};
pub use topics::{
    MAX_CORRELATION, MAX_RESPONSE_TOPIC, answer_topic, check_response_topic, request_filter,
    request_sender,
};
