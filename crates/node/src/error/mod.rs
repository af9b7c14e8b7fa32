//! The error type, and the detailed errors inside its variants.
//!
//! Every fallible call returns an [`Error`]. Most programs only need its message, its [`kind`](Error::kind) or
//! [`is_transient`](Error::is_transient). Take care with [`Error::Unknown`], after which a write may or may not have
//! happened.
//!
//! ```no_run
//! use raft_over_mqtt::{Error, RaftNode};
//!
//! # async fn example(node: RaftNode) {
//! match node.put("door", "open").await {
//!     Ok(_) => println!("stored on a majority"),
//!     Err(Error::Unknown(_)) => println!("no answer: read the key to find out"),
//!     Err(error) if error.is_transient() => println!("not stored, try again: {error}"),
//!     Err(error) => println!("not stored: {error}"),
//! }
//! # }
//! ```

pub(crate) mod fault;
pub(crate) mod messaging;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

#[doc(no_inline)]
pub use getrandom::Error as RandomError;
#[doc(inline)]
pub use mqtt::{
    Answer, DisconnectReason, OptionsError, ProxyError, TlsError, TlsFault, UrlError, VersionError,
    input::InputError,
};
#[doc(inline)]
pub use replica::{
    FailoverError, FoundError, KeyError, MetricError, NameError, OtherPrefixError, PrefixError,
    RequestError, SavedError, StopReason, TagError, TopicLengthError,
};
#[doc(inline)]
pub use store::{OpenError, WriteError};

use crate::error::fault::Fault;
use crate::terms::in_own_terms;

/// The error type of this library. [`Error::kind`] groups its variants.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A name is not valid in an MQTT topic.
    #[error("{what} {name:?}: {source}")]
    Name {
        /// The kind of name: `"node id"`, `"voter"` or `"cluster"`.
        what: &'static str,
        /// The invalid name.
        name: String,
        /// The rule that the name breaks.
        source: NameError,
    },
    /// The topic prefix is invalid.
    #[error(transparent)]
    Prefix(#[from] PrefixError),
    /// Prefix, cluster and node names are too long together.
    #[error(transparent)]
    TopicLength(#[from] TopicLengthError),
    /// The topic prefix of an integration is invalid.
    #[error("{what} prefix {prefix:?}: {source}")]
    OtherPrefix {
        /// The kind of prefix: `"legacy"` or `"Home Assistant"`.
        what: &'static str,
        /// The invalid prefix.
        prefix: String,
        /// The rule that the prefix breaks.
        source: OtherPrefixError,
    },
    /// The metric is NaN or infinite.
    #[error(transparent)]
    Metric(#[from] MetricError),
    /// The node's tags are invalid.
    #[error(transparent)]
    Tags(#[from] TagError),
    /// The timeouts are out of range or contradict each other.
    #[error("{}", in_own_terms(.0))]
    Timing(String),
    /// The settings for voters or the tiebreaker are invalid.
    #[error("{}", in_own_terms(.0))]
    Voters(String),
    /// The settings for direct connections are invalid, or their port cannot be opened.
    #[error("{}", in_own_terms(.0))]
    Direct(String),
    /// A required setting is missing.
    #[error("{}", in_own_terms(.0))]
    Missing(&'static str),
    /// A remote broker was given without a cluster key.
    #[error(
        "only a broker on this machine can be used without a cluster key, and {broker} is not: {}",
        in_own_terms(
            "make a key with `mqraft keygen`, and give it to every node with --cluster-key-file"
        )
    )]
    Insecure {
        /// The broker.
        broker: String,
    },
    /// [`Mqtt::trust_broker`](crate::Mqtt::trust_broker) was called for a broker without TLS.
    #[error(
        "{broker} cannot replace the cluster key: without TLS anyone on the way could speak as any node. Use mqtts:// or wss://, or a key"
    )]
    Untrusted {
        /// The broker.
        broker: String,
    },
    /// More than four brokers were given.
    #[error("{0} brokers: at most 4 are used at once")]
    TooManyBrokers(usize),
    /// The broker options are invalid, or a TLS file is unusable.
    #[error(transparent)]
    Mqtt(#[from] mqtt::OptionsError),
    /// The broker could not be reached, or refused the connection.
    #[error(transparent)]
    Connect(#[from] mqtt::DisconnectReason),
    /// The data directory cannot be opened.
    #[error(transparent)]
    Open(#[from] store::OpenError),
    /// The node has no [`data_dir`](crate::NodeBuilder::data_dir), and cannot tell whether the keys in a default directory
    /// belong to its cluster. The message names the directories.
    #[error("{}", in_own_terms(.0))]
    AmbiguousDataDir(String),
    /// A write to the data directory failed, and the node has stopped.
    #[error("the disk failed: {0}")]
    Disk(Arc<store::WriteError>),
    /// The data directory holds a formation record that this build cannot read.
    #[error("the formation record in the data directory cannot be read: {0}")]
    Formation(String),
    /// The data directory holds an unfinished restore.
    #[error("{0}")]
    Unfinished(&'static str),
    /// A restore or recovery could not write its new data directory.
    #[error("{} holds no cluster, since it could not be written: {why}", .data_dir.display())]
    NotWritten {
        /// The directory.
        data_dir: PathBuf,
        /// The disk's error.
        why: String,
    },
    /// Nothing can be recovered from the data directory.
    #[error(
        "nothing was recovered from {}: {why}. Keep it as it is, and try the directory of another node", .data_dir.display()
    )]
    NotRecovered {
        /// The directory.
        data_dir: PathBuf,
        /// The problem with the directory.
        why: String,
    },
    /// A file cannot be read or written.
    #[error("cannot {operation} {}: {}", .path.display(), why(operation, source))]
    File {
        /// The file.
        path: PathBuf,
        /// The operation that failed.
        operation: &'static str,
        /// The system's error.
        source: std::io::Error,
    },
    /// An input file cannot be read as text.
    #[error(transparent)]
    Input(#[from] mqtt::input::InputError),
    /// A key file is invalid.
    #[error("{}: {source}", .path.display())]
    KeyFile {
        /// The file.
        path: PathBuf,
        /// The problem with the file.
        source: KeyFileError,
    },
    /// A file is not a snapshot, or is damaged.
    #[error("{}: {source}", .path.display())]
    Snapshot {
        /// The file.
        path: PathBuf,
        /// The problem with the snapshot.
        source: SavedError,
    },
    /// A node sent a state that this build cannot read.
    #[error("the copy that the node sent cannot be used: {0}")]
    Copy(SavedError),
    /// No new cluster can be created from this snapshot or directory.
    #[error(transparent)]
    Found(#[from] FoundError),
    /// A new cluster needs an empty directory.
    #[error("{} is not empty: a new cluster needs a data directory of its own", .0.display())]
    NotEmpty(PathBuf),
    /// The node had to stop.
    #[error(transparent)]
    Stopped(#[from] StopReason),
    /// A write got no answer in time. It may have been applied, or may still be. Read the key or use compare-and-swap
    /// before you write again.
    #[error("outcome unknown: no answer in {0:?}; it may have been done or may yet be")]
    Unknown(Duration),
    /// A request timed out, and nothing was changed. It was either a read, or a write that found no leader.
    #[error("no answer in {0:?}: {TIMEOUT_GUESSES}")]
    TimedOut(Duration),
    /// The cluster is not formed: its first start needs all voters.
    #[error("the cluster is not formed after {waited:?}: it waits for {}", .missing.join(", "))]
    NotFormed {
        /// The names of the missing voters, or their number if the voters are not named.
        missing: Vec<String>,
        /// How long the call waited.
        waited: Duration,
    },
    /// A key, value or transaction is too large. Nothing was sent.
    #[error(transparent)]
    TooLarge(RequestError),
    /// Too many requests are in progress. Nothing was changed.
    #[error("too many requests under way: wait for some to finish")]
    Busy,
    /// The lease or session has ended, or never existed. Nothing was changed.
    #[error("the lease has ended, or there never was one")]
    NoSuchLease,
    /// The store has reached its size limit. Nothing was changed.
    #[error("{}", replica::full(*.0))]
    Full(u64),
    /// A watch has fallen behind the changes that the cluster keeps, or the state was replaced by a take-over, a restore
    /// or another cluster. Read the range again, and watch from there.
    #[error("{}: read anew and watch from there", match oldest {
        0 => "the state was replaced by that of another cluster or history".to_owned(),
        _ => format!("the changes before revision {oldest} are no longer kept"),
    })]
    Compacted {
        /// The first revision that is still kept, or 0 if the watch's revisions mean nothing in the present state.
        oldest: u64,
    },
    /// The value of this key was read as text, but is not UTF-8.
    #[error("the value of {0:?} is not UTF-8: read it as bytes, with `get`")]
    NotText(String),
    /// The response does not match the request.
    #[error("the cluster's answer does not fit the question: does a node run another version?")]
    Unexpected,
    /// The request was refused for this reason. Nothing was changed.
    #[error("{0}")]
    Refused(String),
    /// The leader could not carry out the request in time. Nothing was changed.
    #[error("not within {1:?}: {0}")]
    NotYet(String, Duration),
    /// The node was shut down, or the client was closed.
    #[error("the node was shut down")]
    Closed,
    /// The node had already stopped because of this error.
    #[error("the node had stopped: {0}")]
    Ended(Arc<Error>),
    /// The thread for a [blocking](crate::blocking) node could not be started.
    #[error("cannot start the node's thread: {0}")]
    Thread(std::io::Error),
    /// The operating system provided no random bytes.
    #[error("the system gives no random bytes: {0}")]
    Random(getrandom::Error),
    /// A [state machine](crate::state_machine) rejected a command or has stopped.
    #[error("state machine {name:?}: {fault}")]
    StateMachine {
        /// The machine's name.
        name: String,
        /// What went wrong.
        fault: Fault,
    },
    /// Publishing, subscribing or consuming failed.
    #[error(transparent)]
    Messaging(#[from] crate::error::messaging::MessagingError),
    /// A write through [`Leadership::kv`](crate::Leadership::kv) came after the end of that leadership, and changed
    /// nothing. Or a message of [`Leadership::messaging`](crate::Leadership::messaging) was not acknowledged by then.
    #[error(
        "the leadership is over, so a write is refused, and a message is not sent unless it was already on its way"
    )]
    LeadershipLost,
}

/// The system's error; for a read, with a remedy.
fn why(operation: &str, source: &std::io::Error) -> String {
    match operation {
        "read" => mqtt::input::why_unreadable(source).into_owned(),
        _ => source.to_string(),
    }
}

/// The category of an [`Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ErrorKind {
    /// A setting or argument is invalid.
    Invalid,
    /// A file that holds settings, a password, a certificate or a key has unusable content.
    Configuration,
    /// A file cannot be read or written, or a snapshot is damaged.
    File,
    /// The broker cannot be reached, or refuses the connection.
    Broker,
    /// The data directory cannot be used.
    DataDir,
    /// The request timed out. Nothing was changed.
    TimedOut,
    /// A write got no answer in time. It may have been applied, or may still be.
    Unknown,
    /// The cluster's first start still waits for voters.
    NotFormed,
    /// A key, value or transaction is too large; nothing was sent.
    TooLarge,
    /// Too many requests are in progress. Nothing was changed.
    Busy,
    /// The lease or leadership has ended, or the lease never existed.
    LeaseEnded,
    /// The state is full; nothing was changed.
    Full,
    /// Changes that a watch has not seen are no longer kept.
    Compacted,
    /// The leader refused the request. Nothing was changed.
    Refused,
    /// The leader could not carry out the request in time. Nothing was changed.
    NotYet,
    /// The node was shut down, or the client closed.
    Closed,
    /// The node had to stop.
    Stopped,
    /// A bug, or a node with an incompatible version.
    Unexpected,
}

impl From<replica::Excess> for Error {
    fn from(_: replica::Excess) -> Error {
        Error::TooLarge(RequestError::TooLarge)
    }
}

impl From<replica::FailoverError> for Error {
    fn from(error: replica::FailoverError) -> Error {
        Error::Timing(error.to_string())
    }
}

const TIMEOUT_GUESSES: &str = "is there a leader (see `mqraft status`), and are cluster, prefix and cluster key the right ones?";

/// Shows the message, because this is what users see when `main` returns an error or `unwrap` fails.
impl std::fmt::Debug for Error {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?}: {self}", self.kind())
    }
}

/// Lets [`RaftNode::elect`](crate::RaftNode::elect) take an [`Mqtt`](crate::Mqtt), whose conversion cannot fail.
impl From<!> for Error {
    fn from(never: !) -> Error {
        match never {}
    }
}

/// Lets a handler of [`RaftNode::consume`](crate::RaftNode::consume) return an [`std::io::Result`].
impl From<Error> for std::io::Error {
    fn from(error: Error) -> std::io::Error {
        std::io::Error::other(error)
    }
}

impl Error {
    /// Returns the category of this error.
    pub fn kind(&self) -> ErrorKind {
        use mqtt::OptionsError::{PasswordFile, Tls};
        match self {
            Error::Mqtt(Tls(_) | PasswordFile(_)) | Error::Input(_) | Error::KeyFile { .. } => {
                ErrorKind::Configuration
            }
            Error::Name { .. }
            | Error::Prefix(_)
            | Error::TopicLength(_)
            | Error::OtherPrefix { .. }
            | Error::Metric(_)
            | Error::Tags(_)
            | Error::Timing(_)
            | Error::Voters(_)
            | Error::Direct(_)
            | Error::Missing(_)
            | Error::Insecure { .. }
            | Error::Untrusted { .. }
            | Error::TooManyBrokers(_)
            | Error::NotText(_)
            | Error::Mqtt(_) => ErrorKind::Invalid,
            Error::File { .. } | Error::Snapshot { .. } | Error::Copy(_) => ErrorKind::File,
            Error::Connect(_) => ErrorKind::Broker,
            Error::Open(_)
            | Error::AmbiguousDataDir(_)
            | Error::Disk(_)
            | Error::Formation(_)
            | Error::Unfinished(_)
            | Error::NotWritten { .. }
            | Error::NotRecovered { .. }
            | Error::Found(_)
            | Error::NotEmpty(_) => ErrorKind::DataDir,
            Error::TimedOut(_) => ErrorKind::TimedOut,
            Error::Unknown(_) => ErrorKind::Unknown,
            Error::NotFormed { .. } => ErrorKind::NotFormed,
            Error::TooLarge(_) => ErrorKind::TooLarge,
            Error::Busy => ErrorKind::Busy,
            Error::NoSuchLease | Error::LeadershipLost => ErrorKind::LeaseEnded,
            Error::Full(_) => ErrorKind::Full,
            Error::Compacted { .. } => ErrorKind::Compacted,
            Error::Refused(_) => ErrorKind::Refused,
            Error::NotYet(..) => ErrorKind::NotYet,
            Error::Closed => ErrorKind::Closed,
            Error::Stopped(_) | Error::Ended(_) | Error::Thread(_) | Error::Random(_) => {
                ErrorKind::Stopped
            }
            Error::Unexpected => ErrorKind::Unexpected,
            Error::Messaging(error) => error.kind(),
            Error::StateMachine { fault, .. } => match fault {
                Fault::InvalidCommand(_) => ErrorKind::Invalid,
                Fault::CommandTooLarge(_) => ErrorKind::TooLarge,
                Fault::StateTooLarge(_) => ErrorKind::Full,
                _ => ErrorKind::Stopped,
            },
        }
    }

    /// Returns whether a retry may succeed. If a lease has ended, the retry needs a new one.
    ///
    /// After [`Error::Unknown`], retry only writes that are safe to apply twice.
    pub fn is_transient(&self) -> bool {
        use ErrorKind::{Busy, LeaseEnded, NotFormed, NotYet, TimedOut, Unknown};
        match self {
            Error::Connect(reason) => !reason.is_permanent(),
            Error::LeadershipLost => false,
            _ => matches!(
                self.kind(),
                TimedOut | Unknown | Busy | NotYet | NotFormed | LeaseEnded
            ),
        }
    }

    /// Returns the error inside an [`Error::Ended`], or this error otherwise.
    pub fn root_cause(&self) -> &Error {
        match self {
            Error::Ended(cause) => cause.root_cause(),
            error => error,
        }
    }

    /// The part of the message that lists possible causes, for a caller that finds the real one and replaces it.
    #[doc(hidden)]
    pub fn guesses(&self) -> Option<&'static str> {
        matches!(self.root_cause(), Error::TimedOut(_)).then_some(TIMEOUT_GUESSES)
    }

    pub(crate) fn of_request(error: RequestError, timeout: Duration) -> Error {
        match error {
            RequestError::Unknown => Error::Unknown(timeout),
            RequestError::TimedOut => Error::TimedOut(timeout),
            RequestError::TooLarge => Error::TooLarge(error),
            RequestError::Busy => Error::Busy,
            RequestError::NoSuchLease => Error::NoSuchLease,
            RequestError::Full(limit) => Error::Full(limit),
            RequestError::Refused(why) => Error::Refused(why),
            RequestError::NotYet(why) => Error::NotYet(why, timeout),
        }
    }

    /// The error for no leader within `waited`. `missing`: the voters that a first start still waits for.
    pub(crate) fn without_leader(missing: Vec<String>, waited: Duration) -> Error {
        match missing.is_empty() {
            true => Error::TimedOut(waited),
            false => Error::NotFormed { missing, waited },
        }
    }

    #[doc(hidden)]
    pub fn of_start(error: replica::StartError) -> Error {
        match error {
            replica::StartError::Prefix(error) => Error::Prefix(error),
            replica::StartError::Formation(error) => Error::Formation(error),
            replica::StartError::Witness => Error::Voters(error.to_string()),
            replica::StartError::Unfinished => Error::Unfinished(
                "the data directory holds a state and no cluster that it belongs to: a restore into \
                 it did not finish; empty it and restore again",
            ),
        }
    }
}

/// An error in parsing a [`KeyFile`](crate::KeyFile) or rotating its key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum KeyFileError {
    /// A line is not a valid key.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// The second key is not marked `next` or `previous`.
    #[error(
        "it holds two keys, and the second is not followed by `next` or `previous`: delete the line of the one \
         that is not in use"
    )]
    Part,
    /// The file has more than two keys.
    #[error("a key file holds one key, and a second one while the first is being replaced")]
    TooMany,
    /// A rotation is already in progress.
    #[error(
        "this key is being replaced already: promote the key that is marked `next`, or finish if the other one is marked `previous`"
    )]
    UnderWay,
    /// There is no next key.
    #[error(
        "there is no next key to promote: if the file has a previous key, that was done already; give the file to everyone, and then finish. If not, add a next key first"
    )]
    NoNext,
    /// There is no previous key.
    #[error(
        "there is no previous key to drop: if the file has a next key, promote that first. If not, no key is being replaced"
    )]
    NoPrevious,
    /// The new key has the same id as the old one.
    #[error("the new key has the id of the old one: draw another")]
    SameId,
}

/// The result of this library's functions.
pub type Result<T> = std::result::Result<T, Error>;
