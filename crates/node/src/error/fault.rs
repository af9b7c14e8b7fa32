//! The errors and limits of a state machine.

/// The maximum size of a serialized command: 60 KiB.
pub const MAX_COMMAND_SIZE: usize = 60 << 10;

/// The maximum size of a serialized state: 8 MiB. See [`Fault::StateTooLarge`].
pub const MAX_STATE_SIZE: usize = 8 << 20;

/// The cause of an [`Error::StateMachine`](crate::Error::StateMachine).
///
/// The first three reject one command, and the machine keeps running. The others stop this process's copy of the
/// machine, and every later call returns the same error. The stored commands are kept, so a corrected program continues
/// where this one stopped.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Fault {
    /// The command was not submitted, because it cannot be serialized and deserialized again.
    #[error("the command was not submitted, because it does not survive serialization: {0}")]
    InvalidCommand(String),
    /// The command was not submitted, because its size in bytes is above [`MAX_COMMAND_SIZE`].
    #[error(
        "the command has {0} bytes, and the limit is {MAX_COMMAND_SIZE}: split it into smaller ones"
    )]
    CommandTooLarge(usize),
    /// The command was not submitted, because the state's size in bytes is above [`MAX_STATE_SIZE`] and the command
    /// would increase it. Reads still work, and so do commands that do not make the state larger.
    #[error(
        "the state has {0} bytes, and the limit is {MAX_STATE_SIZE}: submit commands that remove data"
    )]
    StateTooLarge(usize),
    /// A stored command cannot be deserialized, probably because a newer program submitted it.
    #[error(
        "command {number} cannot be decoded ({reason}): run a version of the program that knows this command"
    )]
    UnknownCommand {
        /// The command's position among all commands of the machine, from 1.
        number: u64,
        /// The error from serde.
        reason: String,
    },
    /// A program with this higher [`VERSION`](crate::state_machine::StateMachine::VERSION) has submitted a command.
    #[error("version {0} of the state machine has submitted commands: upgrade this program")]
    NewerVersion(u32),
    /// [`apply`](crate::state_machine::StateMachine::apply) panicked.
    #[error(
        "`apply` panicked at command {number} ({message}): fix it, and start the program again"
    )]
    Panicked {
        /// The command's position among all commands of the machine, from 1.
        number: u64,
        /// The panic's message.
        message: String,
    },
    /// The same commands gave another process a different state or different outputs.
    #[error(
        "the state or the outputs differ from those of another process within the first {commands} commands: make \
         `apply` deterministic, and raise `VERSION` whenever you change `apply` or the state's fields. If this error \
         remains, call `Replicated::repair` once, which replaces the earlier results with this program's"
    )]
    Diverged {
        /// How many commands had been applied when the difference was found.
        commands: u64,
    },
    /// The state or an output cannot be serialized, or cannot be deserialized again.
    #[error("{what} does not survive serialization ({reason}): correct its serde attributes")]
    Serialization {
        /// `"the state"` or `"an output"`.
        what: &'static str,
        /// The error from serde.
        reason: String,
    },
    /// Something other than a state machine has changed or deleted the machine's keys.
    #[error(
        "{0}: restore the cluster from a backup, or delete all keys of this machine below `state-machine/` to start \
         with an empty state"
    )]
    Damaged(&'static str),
    /// The log holds commands of this lower [`VERSION`](crate::state_machine::StateMachine::VERSION), and
    /// [`apply_earlier`](crate::state_machine::StateMachine::apply_earlier) does not know its rules.
    #[error(
        "the log holds commands of version {0}, whose effect the present `apply` could change: implement \
         `StateMachine::apply_earlier` for that version"
    )]
    EarlierVersion(u32),
}
