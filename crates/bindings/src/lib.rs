//! The code that the Node.js and Python packages share.
//!
//! This crate translates calls from those languages into calls of [`raft_over_mqtt`]. A package
//! deserializes a [`Request`], submits it to an [`Engine`], and receives the answer later through a
//! callback. Submitting never blocks. Options, errors and behaviour are implemented once, here, so
//! a package contains only what is specific to its language.
//!
//! ```text
//! await node.put('door', 'open')
//!   └ { op: 'put', on: 3, key, value } ─► Engine::ask ─► Kv::put
//!                  promise, future     ◄─ answers(17, …) ◄┘
//! ```
//!
//! Start with `request.rs`, which lists the operations. `engine.rs` runs each request in a task,
//! and `operations.rs` calls the library.

mod answer;
mod candidate;
mod claim;
mod closing;
mod data;
mod engine;
mod failure;
mod handles;
mod message;
mod messaging;
mod node;
mod operations;
mod options;
mod presence;
mod request;
mod runtime;
mod secrets;
mod session;
#[cfg_attr(windows, path = "signals_windows.rs")]
pub mod signals;
mod silence;
mod stall;
mod ties;

use std::sync::{Mutex, MutexGuard, PoisonError};

use raft_over_mqtt::__private::Ending;

pub use answer::{
    Answer, Change, ConsumerInfo, Entry, Event, MemberInfo, NodeInfo, Outcome, Reply, StatusInfo,
};
pub use data::{Millis, Range, Sum};
pub use engine::Engine;
pub use failure::{Failure, Spelling};
pub use message::MessageInfo;
pub use mqtt::take_inherited_sockets;
pub use node::NodeState;
pub use options::{HandOverOptions, OneOrMany, Options, SwitchOr};
pub use raft_over_mqtt::__private::{FINISH_TIMEOUT, Language, dir_named};
pub use request::Request;
pub use session::SessionEvent;

/// A new cluster key, as it stands in a key file.
///
/// # Errors
/// When the system gives no random bytes.
pub fn generate_key() -> std::result::Result<String, Failure> {
    Ok(raft_over_mqtt::generate_cluster_key()?.to_text())
}

/// Judges one run of a program's work. Returns `repeat`, `return` or `fail`, and the warning to log.
///
/// The package logs it, because the node may have stopped, or the process may be about to exit.
pub fn judge_work(was_interrupted: bool, error: Option<&str>) -> (&'static str, Option<String>) {
    let (ending, warning) = Ending::judge(was_interrupted, error);
    let ending = match ending {
        Ending::Repeat => "repeat",
        Ending::Return => "return",
        Ending::Fail => "fail",
    };
    (ending, warning)
}

/// The content of a mutex, also after a thread has panicked with it.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
