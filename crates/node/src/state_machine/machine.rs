//! The trait that users implement.

use serde::Serialize;
use serde::de::DeserializeOwned;

/// A state that changes only by applying commands.
///
/// [`Default`] gives the state before the first command, and must give the same one in every process. Open a copy with
/// [`Replicated::open`](super::Replicated::open). The [module documentation](super) has a complete example.
///
/// # Serialization
///
/// The state, commands and outputs are stored as MessagePack with field names. `HashMap`, `HashSet`, maps with any type
/// of key, and floats including NaN all work. As in JSON, `Some(None)` and `Some(())` are read back as `None`, so use
/// an enum where that difference matters. A field with `#[serde(skip)]` is not part of a snapshot, so it must not
/// affect `apply`.
pub trait StateMachine: Default + Serialize + DeserializeOwned + Send + Sync + 'static {
    /// A request to change the state. It may have up to [`MAX_COMMAND_SIZE`](super::MAX_COMMAND_SIZE) bytes.
    type Command: Serialize + DeserializeOwned;

    /// What a command returns to the caller that submitted it.
    type Output: Serialize + DeserializeOwned;

    /// The version of the state's fields and of the behaviour of [`apply`](Self::apply).
    ///
    /// Raise it whenever you change either. Otherwise the new program reports [`Diverged`](super::Fault::Diverged),
    /// because its results differ from the recorded ones. A new version must still be able to deserialize the state and
    /// the commands of earlier ones, for example with `#[serde(default)]` on a new field.
    ///
    /// Old and new programs run side by side until a new one submits a command. From then on, old ones stop with
    /// [`NewerVersion`](super::Fault::NewerVersion).
    const VERSION: u32 = 1;

    /// Applies a command to the state, and returns its output.
    ///
    /// This runs in every process that has the machine open, and again for recent commands when a process opens it.
    /// So it must be deterministic and have no side effects:
    ///
    /// - Do not read a clock, random numbers, files or the environment. Put such values into the command.
    /// - Do not depend on the iteration order of a `HashMap` or `HashSet`. Iterate over a `BTreeMap` instead.
    /// - Reject a bad command by returning an error as the output. A panic [stops every copy](super::Fault::Panicked).
    /// - Return quickly, because this runs on the async runtime.
    fn apply(&mut self, command: Self::Command) -> Self::Output;
}
