//! Exposes a cluster to ordinary MQTT clients, such as panels and Home Assistant.
//!
//! This crate contains only message formats and state machines, and does no I/O. The
//! crate `integrations` connects them to the broker.
//!
//! - `json_api` defines JSON requests, and `api_server` handles those that reach the leader over
//!   MQTT.
//! - `mirror` publishes keys as retained messages.
//! - `homeassistant` builds discovery messages for Home Assistant.

mod age;
mod api_server;
mod copies;
mod homeassistant;
mod homeassistant_services;
mod json_api;
mod mirror;
mod rate_limit;
#[cfg(test)]
mod tests;

pub use api_server::{
    ApiCall, ApiEffect, ApiInput, ApiMessage, ApiServer, ApiWatch, LIFETIME as REQUEST_LIFETIME,
    ReplyTo,
};
pub use copies::{Arrival, Copies};
pub use homeassistant::{HomeAssistant, HomeView, Withdrawal};
pub use json_api::{
    Answer as ApiAnswer, ApiError, ApiRequest, Call, Data, KeyLine, LineError, MAX_ANSWER,
    MAX_CORRELATION, MAX_REQUEST, MAX_REQUEST_ID, MAX_RESPONSE_TOPIC, OwnedPlace, Question,
    TransactionDocument, WATCH_LASTS, WATCH_SECONDS, WriteAccess, answer_topic,
    check_response_topic, fit_answer, request_filter, request_sender,
};
pub use mirror::{Mirror, MirrorRecord, Retain};
pub use rate_limit::{Admission, Allowance, Bucket, Senders};
