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
    /// Raise it whenever you change either, and implement [`apply_earlier`](Self::apply_earlier). Without a new number,
    /// the program replays recent commands by the new rules, and reports [`Diverged`](super::Fault::Diverged) where it
    /// can tell. A new version must still be able to deserialize the state and the commands of earlier ones, for
    /// example with `#[serde(default)]` on a new field.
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
    /// - Avoid float functions such as `sin`, `exp` and `powf`, whose last bits vary between platforms and Rust versions.
    ///   Copies compare exact bits. The four basic operations and `sqrt` are safe unless the result is NaN.
    /// - Reject a bad command by returning an error as the output. A panic [stops every copy](super::Fault::Panicked).
    /// - Return quickly, because this runs on the async runtime.
    fn apply(&mut self, command: Self::Command) -> Self::Output;

    /// Applies a command that was acknowledged under an earlier [`VERSION`](Self::VERSION), by the rules of that version.
    ///
    /// A process that opens the machine replays the commands since the last snapshot, and they must keep their effect.
    /// The default returns `None`, which stops the copy with [`EarlierVersion`](super::Fault::EarlierVersion). If your
    /// change does not affect old commands, or is meant to, return `Some(self.apply(command))`.
    ///
    /// ```
    /// # use raft_over_mqtt::state_machine::StateMachine;
    /// #[derive(Default, serde::Serialize, serde::Deserialize)]
    /// struct Account(u32);
    ///
    /// impl Account {
    ///     fn deposit(&mut self, amount: u32, limit: u32) -> u32 {
    ///         self.0 += if amount <= limit { amount } else { 0 };
    ///         self.0
    ///     }
    /// }
    ///
    /// impl StateMachine for Account {
    ///     type Command = u32;
    ///     type Output = u32;
    ///     const VERSION: u32 = 2; // lowers the limit from 100
    ///
    ///     fn apply(&mut self, amount: u32) -> u32 {
    ///         self.deposit(amount, 50)
    ///     }
    ///
    ///     fn apply_earlier(&mut self, version: u32, amount: u32) -> Option<u32> {
    ///         (version == 1).then(|| self.deposit(amount, 100))
    ///     }
    /// }
    /// ```
    fn apply_earlier(&mut self, version: u32, command: Self::Command) -> Option<Self::Output> {
        let _ = (version, command);
        None
    }
}
