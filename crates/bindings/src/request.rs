//! The requests of another language, as data that its serializer reads.

use integrations::{Data, TransactionDocument};
use serde::Deserialize;

use crate::candidate::CandidateOptions;
use crate::data::{Millis, Range};
use crate::message::{ConsumerOptions, Publish};
use crate::options::Options;
use crate::session::Call;

/// A request.
#[derive(Clone, Debug, Deserialize)]
pub struct Request {
    /// The handle that it goes to, as an earlier answer gave it: a node, client, watch, claim or session.
    #[serde(default)]
    pub(crate) on: u64,
    pub(crate) timeout: Option<Millis>,
    pub(crate) fence: Option<Fence>,
    pub(crate) work: Option<Work>,
    #[serde(flatten)]
    pub(crate) operation: Operation,
}

/// Says that a request comes from work under a claim of the same node or client.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Work {
    /// The handles of its claims and consumers, until the work has learned that it must stop.
    #[serde(default)]
    pub(crate) ties: Vec<u64>,
}

/// The leadership on whose behalf a request writes: the handle of its claim or of a consumer. With a `delivery` the write is a
/// part of that.
#[derive(Clone, Copy, Debug, Deserialize)]
pub(crate) struct Fence {
    pub(crate) on: u64,
    pub(crate) delivery: Option<u64>,
}

/// An operation, with the arguments of the library's function.
#[derive(Clone, Debug, Deserialize)]
#[serde(tag = "op", rename_all = "camelCase", rename_all_fields = "camelCase")]
pub(crate) enum Operation {
    Start {
        #[serde(deserialize_with = "Options::read")]
        options: Box<Options>,
    },
    Connect {
        #[serde(deserialize_with = "Options::read")]
        options: Box<Options>,
    },
    /// Stops a node, which hands over leadership first; or closes a client or a session.
    Stop,
    /// Removes the data directories in a folder whose nodes have not come back.
    RemoveAbandoned {
        folder: std::path::PathBuf,
    },
    /// The next event of a node. One at a time.
    Event,
    WaitForLeader,
    SetMetric {
        metric: f64,
    },
    Transfer {
        to: Option<String>,
    },
    Members,
    Health,
    /// A request of docs/mqtt-api.md.
    Json {
        request: String,
    },
    // The state.
    Put {
        key: Data,
        value: Data,
        lease: Option<u64>,
    },
    Delete {
        key: Data,
    },
    Swap {
        key: Data,
        expected: Option<Data>,
        value: Option<Data>,
    },
    Add {
        key: Data,
        delta: i64,
    },
    Get {
        key: Data,
    },
    GetStale {
        key: Data,
    },
    List {
        range: Range,
    },
    Transact {
        transaction: TransactionDocument,
    },
    /// Watches a range from a revision on, or from now on. With `current` the answer has the present entries.
    Watch {
        range: Range,
        from: Option<u64>,
        #[serde(default)]
        current: bool,
    },
    /// The next changes of a watch, at least one.
    Changes,
    Grant {
        ttl: Millis,
    },
    KeepAlive {
        lease: u64,
    },
    Revoke {
        lease: u64,
    },
    // Claims.
    /// Waits until the node is the only leader.
    Lead,
    /// The program is ready to run the leader's work. Releasing the handle finishes the work, and closing it cancels it.
    BeginWork,
    /// Waits for a place in a lock, or without `wait` takes one only if it is free.
    Lock {
        name: String,
        permits: Option<u32>,
        ttl: Option<Millis>,
        wait: bool,
    },
    /// Waits until an election is won. With `patient` it also waits for a cluster that does not answer at first.
    Campaign {
        name: String,
        value: Data,
        ttl: Option<Millis>,
        #[serde(default)]
        patient: bool,
        /// The handle of a candidate, which makes the election a service.
        candidate: Option<u64>,
    },
    Candidate(CandidateOptions),
    /// Declares a candidate unfit, or without a reason fit again.
    SetUnfit {
        why: Option<String>,
    },
    /// Lets others go first: a candidate's service, or a node's lead for `time`.
    StepDown {
        time: Option<Millis>,
    },
    /// Lets a node continue without those that it waits for.
    TakeOver,
    /// Declares that work runs under a claim, and ends with its release.
    WillRelease,
    /// Tells the work under a claim to stop, because the program is ending.
    Interrupt,
    /// Waits until a claim is lost.
    Lost,
    Release,
    Elected {
        name: String,
    },
    // The program's own messages.
    /// Publishes through a node or client, or through a consumer on behalf of a `delivery`.
    Publish(Publish),
    SetWill {
        topic: String,
        payload: Data,
        qos: Option<u8>,
        retain: Option<bool>,
        birth: Option<Data>,
    },
    Subscribe {
        filter: String,
        qos: Option<u8>,
    },
    Consume {
        name: String,
        filters: Vec<String>,
        options: ConsumerOptions,
    },
    RemoveConsumer {
        name: String,
    },
    /// The next messages of a subscription, or the next event of a consumer.
    Receive,
    /// A consumer's handler has returned, or has failed with `error`.
    Handled {
        delivery: u64,
        error: Option<String>,
        /// The error only says that the handler was cancelled.
        #[serde(default)]
        cancelled: bool,
        /// The error asks for the same messages again later.
        #[serde(default, rename = "notNow")]
        not_now: bool,
    },
    // The MQTT client of programs for 1.2.1.
    Session {
        #[serde(deserialize_with = "Options::read")]
        options: Box<Options>,
    },
    /// Calls reach the broker in the order in which they were asked.
    Call {
        call: Call,
    },
    /// The next messages and other events of a session, at least one.
    Message,
}
