//! A consumer: handles MQTT messages on the leader, and loses none in a failover.
//!
//! The messages wait at the broker, in one persistent session that each leader resumes. The module
//! [`messaging`](crate::messaging) documents the API. A message takes this way:
//!
//! ```text
//! broker ─► inbox ─► window ─► handling ─► the handler ─► output ─► broker, keys
//!             ▲        └─ acknowledges once the handler and its publishes are done
//!          consume: declares the work, and runs the loop whenever the node leads
//! ```
//!
//! - `inbox`, `inbox_connection`, `prepared` and `recorded_filters` connect and subscribe.
//! - `listener`, `listener_task`, `progress`, `standby_buffers` and `catch_up` keep the messages that the session may lose, and fill them in.
//! - `copies`, `withheld`, `loss_watch` and `idle_check` notice repeated messages, lost ones and a dead connection.
//! - `backlog` tells the status whether the consumer has caught up.
//! - `call_watch`, `stored_attempts` and `dead_letter` deal with a handler that fails.
//! - `exact` and `staged` commit a handler's writes exactly once.

mod backlog;
mod call_watch;
mod catch_up;
mod consume;
mod copies;
mod dead_letter;
mod exact;
mod handling;
mod idle_check;
mod inbox;
mod inbox_connection;
mod listener;
mod listener_task;
mod loss_watch;
mod only_worker;
mod options;
mod output;
mod prepared;
mod progress;
mod recorded_filters;
mod retained;
mod staged;
mod standby_buffers;
mod stored_attempts;
mod waiting;
mod window;
mod withheld;

pub use self::options::ConsumeOptions;
pub use self::output::Output;

/// The largest packet that a consumer takes.
const MAX_INCOMING: usize = 16 << 20;
