//! The observations of a run, as a user could make them. The judges read only these and the plan.

use std::fmt;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};

use tokio::time::Instant;

use crate::plan::{Event, Plan};

/// One observation. Messages are numbered in the order in which they were published.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Fact {
    /// A new phase begins. `is_well` says whether the site had recovered from the one before.
    Phase {
        phase: Phase,
        is_well: bool,
    },
    /// The lease of the working node, at the start of a phase.
    Lease(u64),
    /// The last scheduled fault has ended.
    FaultsEnded,
    /// Something that the run did to a machine or the broker.
    Action(String),
    /// A node has been started with this failover time.
    Started {
        node: String,
        failover: Option<u64>,
    },
    /// A node's process has ended.
    Down(String),
    /// A node cannot reach the broker for up to this long.
    CutOff {
        node: String,
        time: u64,
    },
    /// A node will find this on its disk when it next starts.
    Disk {
        node: String,
        data: Data,
    },
    /// A machine has been taken away with its disk.
    Removed(String),
    /// The broker has stopped, and will start with this data.
    BrokerDown(Data),
    BrokerUp,
    /// A node's `status()` lists other voters than before.
    Voters {
        node: String,
        voters: Vec<String>,
    },
    /// An increment of the counter that began at this time has returned this sum.
    Wrote {
        node: String,
        began: u64,
        value: i64,
    },
    Read {
        node: String,
        began: u64,
        value: i64,
    },
    /// A request for the counter or the lock has failed.
    RequestFailed {
        node: String,
        error: String,
    },
    /// A node has received a fencing token, which was given out at `began` or later.
    Token {
        kind: TokenKind,
        node: String,
        began: u64,
        token: u64,
    },
    /// A node has called `take_over`.
    TakeOver(String),
    TookOver {
        error: Option<String>,
    },
    /// A node has begun its work, or a call of its handler.
    Begun(String),
    Ended(String),
    /// A leader has found a former leader's value, or message, after its own.
    Overwritten {
        node: String,
        is_message: bool,
    },
    /// The broker has accepted this message.
    Published(u64),
    /// These messages have reached their expiry, and need no longer be handled.
    Expired(Range<u64>),
    /// A handler has been called with these messages.
    Received(Vec<u64>),
    /// A handler has succeeded with these messages.
    Handled(Vec<u64>),
    /// A subscriber has received this message as a dead letter, with or without its user property.
    DeadLetter {
        number: u64,
        has_property: bool,
    },
    /// A node's program has ended with this error.
    Exited {
        node: String,
        error: String,
    },
    /// The answer of `health()` on one node.
    Health {
        node: String,
        is_ok: bool,
        is_node_ok: bool,
        lost: u64,
        dead_letters: u64,
        verdict: String,
    },
    Log {
        node: String,
        is_warning: bool,
        message: String,
    },
    /// The sum of the exact counters at the end.
    Counted(u64),
}

impl Fact {
    /// Whether this shows that the keys were available.
    pub(crate) fn proves_keys(&self, plan: &Plan) -> bool {
        match self {
            Fact::Wrote { .. } => true,
            Fact::Handled(numbers) => {
                !numbers.is_empty() && plan.consumer().is_some_and(|it| it.count.is_some())
            }
            _ => false,
        }
    }
}

/// The contents of a disk, or of the broker's file, after an event.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Data {
    Kept,
    Empty,
    /// An earlier state.
    Restored,
}

/// Tokens of different kinds cannot be compared.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum TokenKind {
    Leader,
    Claim,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Phase {
    Start,
    Event(Event),
    /// All nodes are stopped in order. Work is no longer expected.
    Stop,
}

/// Facts with their times in milliseconds, in order.
#[derive(Clone, Debug, Default)]
pub(crate) struct History(pub(crate) Vec<(u64, Fact)>);

impl fmt::Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, fact) in &self.0 {
            write!(f, "{:4}.{:03}  ", at / 1_000, at % 1_000)?;
            match fact {
                Fact::Log {
                    node,
                    is_warning,
                    message,
                } => {
                    let level = if *is_warning { "WARN" } else { "info" };
                    writeln!(f, "    {node} {level}: {message}")?;
                }
                fact => writeln!(f, "{fact:?}")?,
            }
        }
        Ok(())
    }
}

/// Collects the history of a run from all its tasks.
#[derive(Clone)]
pub(crate) struct Recorder {
    started: Instant,
    history: Arc<Mutex<History>>,
}

impl Recorder {
    pub(crate) fn new() -> Recorder {
        Recorder {
            started: Instant::now(),
            history: Arc::default(),
        }
    }

    pub(crate) fn now(&self) -> u64 {
        self.started.elapsed().as_millis() as u64
    }

    pub(crate) fn record(&self, fact: Fact) {
        self.record_at(self.now(), fact);
    }

    pub(crate) fn record_at(&self, at: u64, fact: Fact) {
        let facts = &mut self.history().0;
        facts.insert(facts.partition_point(|(time, _)| *time <= at), (at, fact));
    }

    pub(crate) fn record_leader(&self, node: &str, token: u64) {
        self.record(Fact::Token {
            kind: TokenKind::Leader,
            node: node.to_owned(),
            began: self.now(),
            token,
        });
    }

    /// Records that a node works until the guard is dropped.
    pub(crate) fn working(&self, node: &str) -> Working {
        self.record(Fact::Begun(node.to_owned()));
        Working(self.clone(), node.to_owned())
    }

    pub(crate) fn history(&self) -> MutexGuard<'_, History> {
        self.history
            .lock()
            .unwrap_or_else(std::sync::PoisonError::into_inner)
    }
}

pub(crate) struct Working(Recorder, String);

impl Drop for Working {
    fn drop(&mut self) {
        self.0.record(Fact::Ended(std::mem::take(&mut self.1)));
    }
}
