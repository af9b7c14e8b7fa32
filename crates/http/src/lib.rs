//! The HTTP server of a node, or of `mqraft ui`: dashboard, metrics, health and JSON requests.
//!
//! It runs on a thread of its own, and every request passes `guard.rs`, so that a flood takes time
//! from this thread and not from consensus. What it knows of the cluster it learns as any program
//! does, through the library.
//!
//! | file | holds |
//! |---|---|
//! | `server.rs` | connections, their limits, and the way of a request to its answer |
//! | `guard.rs` | which clients may ask: host, origin, token, rate |
//! | `token.rs`, `frame.rs` | the tokens; the sites that may frame the page |
//! | `metrics.rs` | `/metrics`, `/healthz`, `/readyz` |
//! | `active.rs` | `/active/NAME` |
//! | `confirmed.rs` | the services as a majority confirms them, for both |
//! | `requests.rs` | `/api`: the JSON requests of docs/mqtt-api.md |
//! | `view/` | what the dashboard shows, gathered while it is open |
//! | `page.rs` | the dashboard itself, from `page/` |

#![warn(missing_debug_implementations, unnameable_types)]
#![allow(
    clippy::result_large_err,
    reason = "a refusal is the answer itself, and there is one a request"
)]

mod active;
mod confirmed;
mod frame;
mod guard;
mod metrics;
mod page;
mod reply;
mod requests;
mod server;
mod settings;
mod source;
mod token;
mod view;

pub use frame::{Origin, OriginError};
pub use server::{Door, open, open_with};
pub use settings::{ServerSettings, Settings};
pub use source::{Connect, Keys, Source};
pub use token::{Token, TokenError};
