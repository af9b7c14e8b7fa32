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

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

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

/// The one error of this library. Messages are lower-case and say what to do next.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A name that cannot stand in a topic.
    #[error("{what} {name:?}: {source}")]
    Name {
        /// The kind of name: `"node id"`, `"voter"` or `"cluster"`.
        what: &'static str,
        /// The text.
        name: String,
        /// The rule that the name breaks.
        source: NameError,
    },
    /// A prefix that cannot stand before a topic.
    #[error(transparent)]
    Prefix(#[from] PrefixError),
    /// Prefix, cluster and node names are too long together.
    #[error(transparent)]
    TopicLength(#[from] TopicLengthError),
    /// A prefix of others' topics that cannot stand before one.
    #[error("{what} prefix {prefix:?}: {source}")]
    OtherPrefix {
        /// The kind of prefix: `"legacy"` or `"Home Assistant"`.
        what: &'static str,
        /// The text.
        prefix: String,
        /// The rule that the prefix breaks.
        source: OtherPrefixError,
    },
    /// A metric that is no number.
    #[error(transparent)]
    Metric(#[from] MetricError),
    /// The node's tags.
    #[error(transparent)]
    Tags(#[from] TagError),
    /// Timing that cannot work.
    #[error("{0}")]
    Timing(String),
    /// Voters that cannot form a cluster.
    #[error("{0}")]
    Voters(String),
    /// Direct paths that cannot work as they were given, or whose port cannot be opened.
    #[error("{0}")]
    Direct(String),
    /// A frame version that this build does not speak, or one that does not have what the data
    /// directory holds.
    #[error("{0}")]
    FrameVersion(String),
    /// Something was not given that a node needs.
    #[error("{0}")]
    Missing(&'static str),
    /// Frames without a key, to a broker that others can reach.
    #[error(
        "insecure mode is for a broker on this machine, and {broker} is not: make a cluster key with `mqraft keygen` and give it to every node"
    )]
    Insecure {
        /// The broker.
        broker: String,
    },
    /// A broker that is to stand for the cluster key, and is reached without TLS.
    #[error(
        "{broker} cannot replace the cluster key: without TLS anyone on the way could speak as any node. Use mqtts:// or wss://, or a key"
    )]
    Untrusted {
        /// The broker.
        broker: String,
    },
    /// More brokers than a process can use at once.
    #[error("{0} brokers: at most 4 are used at once")]
    TooManyBrokers(usize),
    /// The options for the broker contradict themselves, or a TLS file is unusable.
    #[error(transparent)]
    Mqtt(#[from] mqtt::OptionsError),
    /// The broker refused us for a reason that no retry mends.
    #[error(transparent)]
    Connect(#[from] mqtt::DisconnectReason),
    /// The data directory cannot be opened.
    #[error(transparent)]
    Open(#[from] store::OpenError),
    /// The disk failed to keep what the node has to remember: it has stopped.
    #[error("the disk failed: {0}")]
    Disk(Arc<store::WriteError>),
    /// The data directory holds a formation record that this build cannot read.
    #[error("the formation record in the data directory cannot be read: {0}")]
    Formation(String),
    /// A data directory that a restore was begun in and not finished.
    #[error("{0}")]
    Unfinished(&'static str),
    /// A new cluster could not be written into its data directory, which is left without one.
    #[error("{} holds no cluster, since it could not be written: {why}", .data_dir.display())]
    NotWritten {
        /// The directory.
        data_dir: PathBuf,
        /// The disk's error.
        why: String,
    },
    /// A data directory that nothing can be recovered from.
    #[error(
        "nothing was recovered from {}: {why}. Keep it as it is, and try the directory of another node", .data_dir.display()
    )]
    NotRecovered {
        /// The directory.
        data_dir: PathBuf,
        /// The fault of the directory.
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
    /// A file that a user wrote cannot be read as text.
    #[error(transparent)]
    Input(#[from] mqtt::input::InputError),
    /// A file is no key file.
    #[error("{}: {source}", .path.display())]
    KeyFile {
        /// The file.
        path: PathBuf,
        /// The fault of the file.
        source: KeyFileError,
    },
    /// A file is no snapshot, or a damaged one; or a node sent one that cannot be read.
    #[error("{}: {source}", .path.display())]
    Snapshot {
        /// The file.
        path: PathBuf,
        /// The fault of the snapshot.
        source: SavedError,
    },
    /// A node sent a state that this build cannot read.
    #[error("the copy that the node sent cannot be used: {0}")]
    Copy(SavedError),
    /// No cluster can be made of this.
    #[error(transparent)]
    Found(#[from] FoundError),
    /// A new cluster needs an empty directory.
    #[error("{} is not empty: a new cluster needs a data directory of its own", .0.display())]
    NotEmpty(PathBuf),
    /// The node had to stop.
    #[error(transparent)]
    Stopped(#[from] StopReason),
    /// A write got no answer in time: it may have been applied or may yet be. Read, or use
    /// compare-and-swap, before you write again.
    #[error("outcome unknown: no answer in {0:?}; it may have been done or may yet be")]
    Unknown(Duration),
    /// No answer in time, and nothing was changed: a read, or a write that found no leader to be
    /// sent to.
    #[error("no answer in {0:?}: {TIMEOUT_GUESSES}")]
    TimedOut(Duration),
    /// The cluster is not formed: its first start needs all voters.
    #[error("the cluster is not formed after {waited:?}: it waits for {}", .missing.join(", "))]
    NotFormed {
        /// The voters that are missing, by name; where they are expected by number, how many more.
        missing: Vec<String>,
        /// How long it was waited for them.
        waited: Duration,
    },
    /// Key or value is too large; nothing was sent.
    #[error(transparent)]
    TooLarge(RequestError),
    /// Too many requests are under way, this client's or all together; nothing was changed.
    #[error("too many requests under way: wait for some to finish")]
    Busy,
    /// There is no such lease, or none any more; nothing was changed. A session ended.
    #[error("the lease has ended, or there never was one")]
    NoSuchLease,
    /// The state is at its bound; nothing was changed.
    #[error("{}", replica::full(*.0))]
    Full(u64),
    /// Changes that a watch has not seen are no longer kept: read the range anew, and watch from that
    /// reading's revision.
    #[error(
        "the changes before revision {oldest} are no longer kept: read anew and watch from there"
    )]
    Compacted {
        /// The first revision that is still kept.
        oldest: u64,
    },
    /// The value of this key was read as text, but is not UTF-8.
    #[error("the value of {0:?} is not UTF-8: read it as bytes, with `get`")]
    NotText(String),
    /// The answer was of another kind than the question.
    #[error("the cluster's answer does not fit the question: does a node run another version?")]
    Unexpected,
    /// The leader does not do it; nothing was changed.
    #[error("{0}")]
    Refused(String),
    /// The leader could not do it in time; nothing was changed.
    #[error("not within {1:?}: {0}")]
    NotYet(String, Duration),
    /// The node was shut down.
    #[error("the node was shut down")]
    Closed,
    /// The node had stopped by itself before, for this reason.
    #[error("the node had stopped: {0}")]
    Ended(Arc<Error>),
    /// The system gave no random bytes.
    #[error("the system gives no random bytes: {0}")]
    Random(getrandom::Error),
}

/// The system's error; for a read, with a remedy.
fn why(operation: &str, source: &std::io::Error) -> String {
    match operation {
        "read" => mqtt::input::why_unreadable(source).into_owned(),
        _ => source.to_string(),
    }
}

/// The class of an [`Error`]. Exit codes, the `error` of JSON answers and the codes of the packages follow from it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ErrorKind {
    /// A setting or an argument cannot be used as it was given.
    Invalid,
    /// A file that holds settings, a password, a certificate or a key has unusable content.
    Configuration,
    /// A file cannot be read or written, or a snapshot is damaged.
    File,
    /// The broker cannot be reached, or refuses the connection.
    Broker,
    /// The data directory cannot be used.
    DataDir,
    /// No answer came in time; nothing was changed.
    TimedOut,
    /// No answer came in time; the write may have been applied or may yet be.
    Unknown,
    /// The cluster's first start still waits for voters.
    NotFormed,
    /// A key, value or transaction is too large; nothing was sent.
    TooLarge,
    /// Too many requests are under way; nothing was changed.
    Busy,
    /// The lease has ended, or never existed.
    LeaseEnded,
    /// The state is full; nothing was changed.
    Full,
    /// Changes that a watch has not seen are no longer kept.
    Compacted,
    /// The leader refuses the request; nothing was changed.
    Refused,
    /// The leader could not do it in time; nothing was changed.
    NotYet,
    /// The node was shut down, or the client closed.
    Closed,
    /// The node had to stop.
    Stopped,
    /// A defect, here or in another version.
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

impl Error {
    /// The class of this error.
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
            | Error::FrameVersion(_)
            | Error::Missing(_)
            | Error::Insecure { .. }
            | Error::Untrusted { .. }
            | Error::TooManyBrokers(_)
            | Error::NotText(_)
            | Error::Mqtt(_) => ErrorKind::Invalid,
            Error::File { .. } | Error::Snapshot { .. } | Error::Copy(_) => ErrorKind::File,
            Error::Connect(_) => ErrorKind::Broker,
            Error::Open(_)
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
            Error::NoSuchLease => ErrorKind::LeaseEnded,
            Error::Full(_) => ErrorKind::Full,
            Error::Compacted { .. } => ErrorKind::Compacted,
            Error::Refused(_) => ErrorKind::Refused,
            Error::NotYet(..) => ErrorKind::NotYet,
            Error::Closed => ErrorKind::Closed,
            Error::Stopped(_) | Error::Ended(_) | Error::Random(_) => ErrorKind::Stopped,
            Error::Unexpected => ErrorKind::Unexpected,
        }
    }

    /// Whether the same call may succeed later, under a new lease if it had one. After [`Error::Unknown`], repeat only
    /// a write that does no harm when it is applied twice.
    pub fn is_transient(&self) -> bool {
        use ErrorKind::{Busy, LeaseEnded, NotFormed, NotYet, TimedOut, Unknown};
        match self {
            Error::Connect(reason) => !reason.is_permanent(),
            _ => matches!(
                self.kind(),
                TimedOut | Unknown | Busy | NotYet | NotFormed | LeaseEnded
            ),
        }
    }

    /// For [`Error::Ended`] the error that stopped the node; otherwise this error.
    pub fn root_cause(&self) -> &Error {
        match self {
            Error::Ended(cause) => cause.root_cause(),
            error => error,
        }
    }

    /// The part of the message that lists possible causes, for a caller that finds the real one and replaces it.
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

    pub(crate) fn of_start(error: replica::StartError) -> Error {
        match error {
            replica::StartError::Prefix(error) => Error::Prefix(error),
            replica::StartError::Formation(error) => Error::Formation(error),
            replica::StartError::Witness => Error::Voters(error.to_string()),
            replica::StartError::FrameVersion(_) => Error::FrameVersion(error.to_string()),
            replica::StartError::Unfinished => Error::Unfinished(
                "the data directory holds a state and no cluster that it belongs to: a restore into \
                 it did not finish; empty it and restore again",
            ),
        }
    }
}

/// The reason why a text is no key file, or why a step cannot be taken from it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum KeyFileError {
    /// A line is no key.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// A second key without a word that says what it is, or with another.
    #[error(
        "it holds two keys, and the second is not followed by `next` or `previous`: delete the line of the one \
         that is not in use"
    )]
    Part,
    /// More than two keys.
    #[error("a key file holds one key, and a second one while the first is being replaced")]
    TooMany,
    /// A key is being replaced already.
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
    /// The new key cannot be told from the old one by its id.
    #[error("the new key has the id of the old one: draw another")]
    SameId,
}

/// The result of this library's functions.
pub type Result<T> = std::result::Result<T, Error>;
