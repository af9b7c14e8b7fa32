//! One MQTT session that comes back: connect, subscribe, will, reconnect.
//!
//! This crate turns a broker, third-party and possibly far away, into bounded queues of messages
//! and the plain news of a session's life: [`Event::Connected`], [`Event::Disconnected`] and why.
//! It is the only place that knows an MQTT library, a socket or TLS. [`connect`] starts a task;
//! [`Publisher`] and [`Events`] are its two ends.
//!
//! What it relies on: MQTT 5 or 3.1.1, QoS 0 and 1, nothing else of the broker. What it refuses:
//!
//! - to carry anything from one session into the next. Every session is clean and every publish
//!   belongs to the session in which it was made, so nothing stale goes out after a reconnect.
//! - to wait in [`Publisher::publish`]. A full queue is an error, not a pause.
//! - to grow. Each queue is bounded by items and by bytes. When [`Events`] is not read, the session
//!   stops reading from the broker.
//! - to believe in a silent broker: see [`Options::progress_timeout`].
//! - to hide latency: see the module `stream` on Nagle's algorithm, 42 ms against 0.1.
//!
//! ```no_run
//! use mqtt::{Event, Options, Qos, SessionSetup};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let options = Options::new("mqtt://127.0.0.1:1883".parse()?);
//! let (publisher, mut events) = mqtt::connect(options, |epoch| SessionSetup {
//!     client_id: format!("node-1-{}", epoch.0),
//!     will: None,
//!     subscriptions: vec![("plant/#".to_owned(), Qos::AtMostOnce)],
//! })?;
//! while let Some(event) = events.next().await {
//!     match event {
//!         Event::Connected { .. } => {
//!             publisher.publish("plant/hello", "hi".into(), Qos::AtMostOnce, false)?;
//!         }
//!         Event::Message(message) => println!("{}: {:?}", message.topic, message.payload),
//!         Event::Disconnected { reason, retry_in, .. } => {
//!             println!("{reason}; next attempt in {retry_in:?}");
//!         }
//!         _ => {}
//!     }
//! }
//! # Ok(())
//! # }
//! ```
//!
//! Read on in `client` (session after session), then `session` (one of them). [`direct`] is MQTT between nodes, without
//! a broker.

#![forbid(unsafe_code)]

mod acks;
mod address_cache;
mod addresses;
mod answer;
#[cfg(feature = "broker")]
pub mod broker;
mod client;
mod codec;
mod contest;
pub mod direct;
mod echo;
mod encoding;
#[cfg(fuzzing)]
pub mod fuzzing;
mod identity;
pub mod input;
mod limit;
mod link;
mod negotiation;
mod options;
mod oversize;
mod proxy;
mod queue;
mod reason;
mod redact;
mod repeats;
mod route;
mod secrets;
mod session;
mod stream;
mod subscriptions;
mod tls;
mod url;
mod verifier;
mod window;

pub use address_cache::AddressCache;
pub use answer::Answer;
pub use bytes::Bytes;
pub use client::{
    DISCONNECT_DEADLINE, Delivery, Events, PACKET_OVERHEAD, PublishError, Publisher, connect,
};
pub use codec::Properties;
pub use encoding::PrefixMap;
pub use identity::takes_username_as_client_id;
pub use limit::LimitSource;
pub use link::{Event, Incoming, SessionEpoch, SessionSetup, is_topic_filter};
pub use options::{
    MIN_PROGRESS_TIMEOUT, MQTT_MAX_PACKET, Options, OptionsError, Qos, Version, VersionError, Will,
};
pub use proxy::{Proxy, ProxyError, ProxyUrl};
pub use reason::DisconnectReason;
/// Whether a topic, the first argument, matches a filter. No topic that begins with `$` does.
pub use rumqttc_v5::mqttbytes::matches as topic_matches;
pub use subscriptions::MAX_SUBSCRIPTIONS;
pub use tls::{TlsError, TlsFault, TlsFiles};
pub use url::{BrokerUrl, Credentials, Scheme, UrlError};
