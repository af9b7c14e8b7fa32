//! Replicate your own data type.
//!
//! Implement [`StateMachine`] for your state, and open it with [`Replicated::open`] on any number of nodes and clients.
//! Each of them can submit commands, and each applies all commands exactly once and in the same order. Snapshots are
//! automatic, so a process that restarts or joins later catches up quickly.
//!
//! ```
//! use std::collections::VecDeque;
//!
//! use raft_over_mqtt::state_machine::{Replicated, StateMachine};
//! use raft_over_mqtt::testing::TestCluster;
//! use serde::{Deserialize, Serialize};
//!
//! #[derive(Default, Serialize, Deserialize)]
//! struct Queue(VecDeque<String>);
//!
//! #[derive(Serialize, Deserialize)]
//! enum Command {
//!     Push(String),
//!     Pop,
//! }
//!
//! impl StateMachine for Queue {
//!     type Command = Command;
//!     type Output = Option<String>;
//!
//!     fn apply(&mut self, command: Command) -> Option<String> {
//!         match command {
//!             Command::Push(job) => {
//!                 self.0.push_back(job);
//!                 None
//!             }
//!             Command::Pop => self.0.pop_front(),
//!         }
//!     }
//! }
//!
//! # #[tokio::main(flavor = "current_thread")] async fn main() -> raft_over_mqtt::Result<()> {
//! // In production, each process has one `RaftNode` or `Client`.
//! let cluster = TestCluster::start(["a", "b", "c"]).await;
//! let on_a = Replicated::<Queue>::open(&cluster.node("a").kv(), "jobs").await?;
//! let on_b = Replicated::<Queue>::open(&cluster.node("b").kv(), "jobs").await?;
//!
//! on_a.submit(Command::Push("calibrate".into())).await?;
//! assert_eq!(on_b.read(|queue| queue.0.len()).await?, 1);
//! assert_eq!(on_b.submit(Command::Pop).await?.as_deref(), Some("calibrate"));
//! assert_eq!(on_a.submit(Command::Pop).await?, None);
//! # Ok(())
//! # }
//! ```
//!
//! Your crate needs `serde` with its feature `derive`.
//!
//! # Reading
//!
//! | method | sees | needs a majority |
//! |---|---|---|
//! | [`read`](Replicated::read) | every command that was completed before the call | yes |
//! | [`read_local`](Replicated::read_local) | this process's copy, which may be behind | no |
//! | [`changed`](Replicated::changed), [`wait_for`](Replicated::wait_for) | that copy, once it changes or meets a condition | no |
//!
//! # When something goes wrong
//!
//! [`submit`](Replicated::submit) retries through leader changes and outages until its timeout, without applying a
//! command twice.
//!
//! No command is ever skipped. A copy that cannot continue stops, and its methods return a [`Fault`]. The stored
//! commands are kept.
//!
//! | fault | cause | remedy |
//! |---|---|---|
//! | `UnknownCommand`, `NewerVersion` | A newer program has submitted a command. | Upgrade this program. |
//! | `EarlierVersion` | The log holds commands of an older program. | Implement [`apply_earlier`](StateMachine::apply_earlier). |
//! | `Panicked` | `apply` panicked. | Fix `apply`, and start the program again. |
//! | `Diverged` | The same commands gave another process a different state or different outputs. | Make `apply` deterministic, and call [`repair`](Replicated::repair) once. |
//! | `Serialization` | The state or an output cannot be serialized and read back. | Correct its serde attributes. |
//! | `Damaged` | Something else changed the machine's keys. | Restore a backup, or delete all keys below `state-machine/NAME/` to start with an empty state. |
//!
//! Copies compare digests when commands are submitted, so divergence shows with a later command. A state above 8 KiB is
//! compared less often, about once in as many commands as it has 4 KiB pages. The digests ignore the order within a
//! collection, so a `Vec` that differs only in order is noticed when that changes an output.
//!
//! # Changing a running machine
//!
//! To add a command, upgrade all programs before any of them submits it. If you change the state's fields or what
//! `apply` does, also raise [`StateMachine::VERSION`], and keep the old rules in [`StateMachine::apply_earlier`], so that
//! acknowledged commands keep their effect. The new program writes a snapshot in the background after its first command. Once
//! that is stored, the old rules are needed only for older backups.
//!
//! # Limits
//!
//! A command may have [60 KiB](MAX_COMMAND_SIZE) and a state [8 MiB](MAX_STATE_SIZE) when serialized. Commands and
//! snapshots are stored as keys below `state-machine/NAME/`, which you must not change. They count towards the
//! cluster's 60 MiB of keys, and take up to four times the size of the state, or about 2 MiB more for a small one.
//!
//! When the log is as large as the state, and at least 1 MiB, a process that submits commands writes a snapshot and
//! trims the log. A process that is still reading the previous snapshot starts again, so catching up can take several
//! attempts while others write at full speed.
//!
//! For processes that fall behind, the last outputs of 1,024 processes are kept, up to 1 MiB. Beyond that, `submit`
//! returns [`Error::Unknown`](crate::Error::Unknown).
//!
//! A machine is as durable as other keys. If a cluster loses acknowledged writes in a take-over or is restored from a
//! backup, all copies return to what the cluster has.

mod codec;
mod machine;
mod replicated;
mod rules;
mod storage;
mod task;

pub use machine::StateMachine;
pub use replicated::Replicated;

pub use crate::error::fault::{Fault, MAX_COMMAND_SIZE, MAX_STATE_SIZE};
