//! The types through which a runtime drives a node.
//!
//! This file defines the inputs that a node accepts and the effects that it asks the runtime to
//! carry out. `config.rs` has the node's settings, and `event.rs` the events that it reports.

mod bequest;
mod config;
mod event;
mod task;
mod write_id;

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use protocol::channel::endpoint::{Announced, Publish};
use protocol::channel::keys::KeyRing;
use protocol::channel::link::{Link, LinkSession};
use protocol::name::{Metric, Name};
use protocol::state::{Cursor, KeyRange, Watched};
use protocol::tags::Tags;
use protocol::wire::{Answer, Operation, RequestError};
use raft::{LeaseEpoch, Persist, PersistSeq, Time};

use crate::client::requests::Token;
use crate::work::Availability;

pub use bequest::{Bequest, Resumption};
pub use config::{Autopilot, Config, HandOver, StartError, Storage};
pub use event::{
    Event, LeaseReason, Limit, Part, StopReason, TooShort, TransferReason, VoterState,
};
pub use task::{LeaderTask, TaskEnd, Work};
pub use write_id::WriteId;
pub(crate) use write_id::{RECORD_BYTES, record_key};

/// The readings that a runtime takes before each step.
///
/// There is no default, so that the simulator has to supply everything that production does.
#[derive(Clone, Copy, Debug)]
pub struct Environment {
    /// The steady clock, which leases and timeouts use.
    pub now: Time,
    /// How much of `now` the machine has spent in suspend, where the system tells that.
    pub suspended: Duration,
    /// The time since the Unix epoch, if the machine shows one. It may be wrong, and may jump. Fencing tokens and terms
    /// skip ahead by it, but exclusion does not depend on it.
    pub wall_clock: Option<Duration>,
    /// The publishes that wait for the broker. The more there are, the fewer reads are answered.
    pub backlog: Backlog,
}

/// The size of the queue to the broker.
#[derive(Clone, Copy, Debug, Default)]
pub struct Backlog {
    /// The number of queued messages.
    pub messages: usize,
    /// Their total size.
    pub bytes: usize,
}

/// An input to a node.
#[derive(Clone, Debug)]
pub enum Input {
    /// A broker has accepted a connection. [`Input::Connected`] follows.
    BrokerFound {
        /// The broker.
        link: Link,
        /// The addresses at which it was found.
        addresses: Vec<String>,
        /// Whether it runs on this machine.
        is_local: bool,
    },
    /// A connection has failed for this cause, which includes the remedy. `None` means that the broker is down.
    BrokerFailed(Link, Option<String>),
    /// Other nodes may connect to this one at these addresses.
    DirectAddresses(Vec<String>),
    /// The names of the nodes that this one is connected with directly.
    DirectPeers(Vec<String>),
    /// The nodes whose addresses this one passes on. Without a broker, two nodes that know only a third find each other
    /// in this way.
    DirectNeighbours(Vec<Announced>),
    /// A session with a broker is up and subscribed.
    Connected(LinkSession),
    /// The session with this broker is gone.
    Disconnected(Link),
    /// All connected brokers accept packets of this many bytes.
    PacketLimit(usize),
    /// This broker does not let the node publish on this topic.
    Forbidden(Link, String),
    /// A broker delivered a message.
    Received {
        /// The broker that delivered the message.
        over: Link,
        /// The message's topic.
        topic: String,
        /// The message's payload.
        payload: Bytes,
        /// Whether this is a retained message, which the broker had stored earlier.
        retained: bool,
    },
    /// All writes up to this one are durable.
    Persisted(PersistSeq),
    /// The record of [`Effect::SaveFormation`] is durable.
    FormationSaved,
    /// The write of [`Effect::SavePairNotes`] has ended; `true` if the file is durable.
    PairNotesSaved(bool),
    /// The command of [`Effect::Fence`] has ended; `true` if it has confirmed that the peer is off.
    Fenced(bool),
    /// A request from a caller in this process.
    Request {
        /// The caller's token, given back with the result.
        token: Token,
        /// The requested operation.
        operation: Operation,
        /// How long the caller waits.
        timeout: Duration,
        /// If set, only this node serves the request, and only while it holds the lease of that epoch. After that the
        /// result is [`RequestError::NoSuchLease`], or [`RequestError::Unknown`] for a write that is in the log.
        fence: Option<LeaseEpoch>,
    },
    /// The callers of these requests have gone. The requests end as if they had timed out.
    Cancel(BTreeSet<Token>),
    /// A task that this node must run as the leader, and must not forward.
    Task(LeaderTask),
    /// A caller starts to watch for changes of the state.
    Watch {
        /// The caller's token.
        token: Token,
        /// The keys to watch.
        range: KeyRange,
        /// The first change to report.
        from: Cursor,
    },
    /// A caller ends its watch.
    Unwatch(Token),
    /// A warning for the operator about a disk that still accepts writes. `None` clears the warning.
    Disk(Option<protocol::wire::Problem>),
    /// A mistake in the configuration file, or `None` once it is corrected.
    ConfigProblem(Option<protocol::wire::Problem>),
    /// The newest file in which this node's state was saved after it lost to a take-over.
    SetAside(Option<String>),
    /// Starts a poll of all nodes, unless one is running or has just ended.
    Poll,
    /// The node's own program orders a take-over.
    TakeOver,
    /// The node's tags changed.
    SetTags(Tags),
    /// The nodes are known to use more than one broker process. A leader of `elect` then needs a majority.
    SeveralBrokers,
    /// The node's metric changed.
    SetMetric(Metric),
    /// The program's fitness for the leader's work changed.
    SetAvailability(Availability),
    /// The program's interest in the lead changed.
    SetInterest(crate::presence::Interest),
    /// The program's work or its progress changed.
    SetWork(crate::WorkSummary),
    /// The cluster keys have changed. The first one seals frames, and all are accepted. Later sessions need a new
    /// [`SessionPlan`](crate::SessionPlan). The will of the current session stays unchanged on the broker.
    SetKeys(KeyRing),
    /// The answer to [`Event::Relinquish`]: all callers that relied on this node being the only leader have stopped.
    Relinquished,
    /// The machine is shutting down. [`Input::Leave`] follows.
    SystemStopping,
    /// Stops the node in order. A leader first hands over the lead.
    /// [`Replica::has_stopped`](crate::Replica::has_stopped) returns `true` once the node has finished.
    Leave,
    /// Stops the node at once. It still publishes its farewell status.
    Shutdown,
    /// Time has passed.
    Tick,
}

impl Input {
    /// A request of the node's own program.
    pub fn request(token: Token, operation: Operation, timeout: Duration) -> Input {
        Input::Request {
            token,
            operation,
            timeout,
            fence: None,
        }
    }

    /// A live message, not a retained one, from the first broker.
    pub fn received(topic: String, payload: Bytes) -> Input {
        Input::Received {
            over: Link::FIRST,
            topic,
            payload,
            retained: false,
        }
    }
}

/// An action that the runtime has to carry out, in order.
#[derive(Clone, Debug, PartialEq)]
pub enum Effect {
    /// Publish this in every session that is up.
    Publish(Publish),
    /// Publish this in the session with this broker.
    PublishOver(Link, Publish),
    /// Make this durable, then send [`Input::Persisted`].
    Persist(Persist),
    /// Make the formation record durable, then send [`Input::FormationSaved`].
    SaveFormation(Bytes),
    /// Replace the file of a pair's notes atomically, then send [`Input::PairNotesSaved`].
    SavePairNotes(Bytes),
    /// Subscribe to this topic, also if it is subscribed already, so that the broker sends what it retains.
    Read(String),
    /// Run the fence command against the named node, then send [`Input::Fenced`]. The command is asked to wait for the
    /// given time between reaching the power switch and using it.
    Fence(Name, Duration),
    /// End the fence command at once. [`Input::Fenced`] still follows.
    CancelFence,
    /// A caller's request has come to an end.
    Done {
        /// The caller's token.
        token: Token,
        /// The answer or the error.
        result: Result<Answer, RequestError>,
    },
    /// A leader's task has come to an end.
    TaskDone {
        /// The caller's token.
        token: Token,
        /// The task's result.
        end: TaskEnd,
    },
    /// A caller's watch has a result; the caller asks again for later changes.
    Watched {
        /// The caller's token.
        token: Token,
        /// The changes, or why there are none.
        watched: Watched,
    },
    /// Report this event.
    Event(Event),
}
