//! The HTTP server for the dashboard, metrics, health checks and the JSON API.
//!
//! Both `mqraft node --http` and `mqraft ui` use this server. It reaches the cluster through the
//! `raft-over-mqtt` library, like any other application. It runs on its own thread and passes every
//! request through `guard.rs`, so a flood of requests slows this thread and not consensus.
//!
//! | File | Purpose |
//! |---|---|
//! | `server.rs` | Accepts and limits connections, and routes requests. Start here. |
//! | `guard.rs` | Checks a request's host, origin, token and rate. |
//! | `token.rs`, `frame.rs` | Define access tokens, and the sites that may embed the dashboard. |
//! | `metrics.rs` | Serves `/metrics`, `/healthz` and `/readyz`. |
//! | `active.rs` | Serves `/active/NAME` for load balancers. |
//! | `confirmed.rs` | Reads majority-confirmed service states for `/metrics` and `/active`. |
//! | `requests.rs` | Serves `/api`, the JSON requests of docs/mqtt-api.md. |
//! | `view/` | Collects the dashboard's data. |
//! | `page.rs` | Serves the dashboard's static files from `page/`. |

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
