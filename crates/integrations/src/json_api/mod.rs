//! The JSON vocabulary of docs/mqtt-api.md, for MQTT and HTTP alike.
//!
//! Any client that the broker lets publish may send anything here, without the cluster key. `request.rs`, `service.rs`
//! and `access.rs` are the whole of what such a client can do. There is no clock and no state in here; the caller
//! bounds how often a client may ask.
//!
//! Over MQTT the leader does the work itself. Over HTTP it is asked to, so any node can take the request.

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
