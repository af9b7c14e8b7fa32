//! An MQTT client that reconnects automatically and never sends stale messages.
//!
//! [`connect`] spawns a task that maintains the connection. Send messages through the
//! [`Publisher`], and receive them from [`Events`], which also reports [`Event::Connected`] and
//! [`Event::Disconnected`]. The broker needs to support only MQTT 5 or 3.1.1 with QoS 0 and 1. The
//! rest of the product leaves MQTT packets and TLS to this crate.
//!
//! # Guarantees
//!
//! - Every session starts clean, unless it has [`Options::persistence`]. A publish belongs to the
//!   connection in which it was made, and only [`ordered`] sends it again after a reconnect.
//! - [`Publisher::publish`] never blocks. It returns an error if the queue is full.
//! - Every queue is bounded in items and in bytes. If [`Events`] is not read, the session stops
//!   reading from the broker.
//! - A broker that stops responding is detected. See [`Options::progress_timeout`].
//! - Sockets avoid the delay of Nagle's algorithm (42 ms instead of 0.1 ms). See `stream.rs`.
//!
//! # Example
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
//! # Implementation
//!
//! `client.rs` has the reconnect loop, and `session.rs` handles one connection. [`direct`] connects
//! nodes without a broker.
//!
//! The session loop is our own because the existing clients that were evaluated queue stale
//! messages across reconnects, scan all packet ids on each flush, or hang when a broker stops
//! reading. We use rumqttc's codecs, except for packets with reason codes (`acks.rs`), where they
//! reject codes that real brokers send.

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
mod open_sockets;
mod options;
pub mod ordered;
mod oversize;
mod persistent;
mod progress;
mod proxy;
mod publish;
mod queue;
mod reason;
mod redact;
mod repeats;
mod route;
pub mod rt;
mod secrets;
mod session;
mod stream;
mod subscriptions;
mod tls;
mod url;
#[cfg(feature = "lenient-certificates")]
mod verifier;
#[cfg(feature = "websocket")]
mod websocket;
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
pub use link::{Event, Incoming, SessionEpoch, SessionSetup, is_topic_filter, topic_matches};
pub use open_sockets::take_inherited_sockets;
pub use options::{
    MIN_PROGRESS_TIMEOUT, MQTT_MAX_PACKET, Options, OptionsError, Qos, Version, VersionError, Will,
};
pub use persistent::Persistence;
pub use proxy::{Proxy, ProxyError, ProxyUrl};
pub use reason::DisconnectReason;
pub use subscriptions::MAX_SUBSCRIPTIONS;
pub use tls::{TlsError, TlsFault, TlsFiles};
pub use url::{BrokerUrl, Credentials, Scheme, UrlError};
