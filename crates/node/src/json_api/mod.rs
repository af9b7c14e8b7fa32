//! The JSON requests of docs/mqtt-api.md for callers inside the process, such as its HTTP server.
//!
//! What may be asked, and how it is answered, is the same code that serves requests over MQTT
//! (`replica`'s `json_api`). There the leader does the work itself; here it is asked to, as by any
//! other client, so that a request can be made at every node and from a process that is none.

mod changes;

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use raft::{Term, Time};
use replica::{
    Action, ActionResult, ApiError, ApiRequest, Comparison, Condition, Cursor, KeyRange, LeaseId,
    Mark, Metric, Question, RangeReading, RangeRequest, Target, TaskEnd, Transaction, Work,
    WriteAccess,
};

use crate::client::Client;
use crate::clock;
use crate::error::{Error, Result};
use crate::handle::node::RaftNode;
use crate::state::kv::Kv;

pub use changes::JsonChanges;

/// How long records are kept by one lease, and how long the lease lives: as the leader keeps its own.
const RECORD_LEASE_USED: Duration = Duration::from_secs(30);
const RECORD_LEASE: Duration = Duration::from_secs(60);

/// How many records one lease takes; it holds 10,000 keys.
const MAX_RECORDS: usize = 8_000;

/// How long a node may take to say that it leads.
const LEADER_WAIT: Duration = Duration::from_secs(1);

/// Answers JSON requests.
#[derive(Debug)]
pub struct JsonApi {
    asked: Asked,
    kv: Kv,
    records: Mutex<Option<Records>>,
}

/// The lease under which what became of requests is recorded.
#[derive(Clone, Copy, Debug)]
struct Records {
    lease: LeaseId,
    since: Time,
    count: usize,
}

/// The node or client that it asks.
#[derive(Debug)]
enum Asked {
    Node(RaftNode),
    Client(Client),
}

/// What a request has come to.
#[derive(Debug)]
pub enum JsonReply {
    /// It is answered.
    Answer {
        /// A JSON object.
        json: Bytes,
        /// Its `error`, if it has one.
        error: Option<&'static str>,
    },
    /// It is a watch, to be answered from now on.
    Changes(Box<JsonChanges>),
}

impl JsonApi {
    /// Asks through a node of this process.
    pub fn of_node(node: &RaftNode) -> JsonApi {
        JsonApi::new(Asked::Node(node.clone()), node.kv())
    }

    /// Asks through a client's connection.
    pub fn of_client(client: &Client) -> JsonApi {
        JsonApi::new(Asked::Client(client.clone()), client.kv())
    }

    fn new(asked: Asked, kv: Kv) -> JsonApi {
        JsonApi {
            asked,
            kv,
            records: Mutex::new(None),
        }
    }

    /// The state that it asks.
    pub fn kv(&self) -> &Kv {
        &self.kv
    }

    /// Answers a request, a JSON object, which may write what `access` says.
    pub async fn request(&self, payload: &[u8], access: &WriteAccess) -> JsonReply {
        let ApiRequest { id, question } = match ApiRequest::read(payload, access) {
            Ok(request) => request,
            Err(refusal) => {
                let error = refusal.error();
                return JsonReply::Answer {
                    json: refusal.into_payload(),
                    error,
                };
            }
        };
        let mark = id.as_ref().map(|id| Mark::of_request("http", id, payload));
        let done = match self.carry_out(question.work(mark)).await {
            Ok(end) => end,
            Err(Error::Unknown(_)) => TaskEnd::Unknown,
            Err(Error::Busy) => TaskEnd::Busy,
            Err(Error::Full(limit)) => TaskEnd::Full(limit),
            Err(error) => return refused(in_words(error), id.as_deref()),
        };
        if let (Question::Watch { range, from, lasts }, TaskEnd::Range(found)) = (&question, &done)
        {
            let cursor = from.unwrap_or(Cursor::from(found.revision + 1));
            let changes = JsonChanges::new(&self.kv, range.clone(), cursor, *lasts, id);
            return JsonReply::Changes(Box::new(changes));
        }
        match question.answer(done) {
            Ok(answer) => JsonReply::Answer {
                json: answer.to(id.as_deref()).into_payload(),
                error: None,
            },
            Err(error) => refused(error, id.as_deref()),
        }
    }

    async fn carry_out(&self, work: Work) -> Result<TaskEnd> {
        match work {
            Work::Range(request) => Ok(TaskEnd::Range(self.kv.range(request).await?)),
            Work::Members => self.members().await,
            Work::Write {
                key,
                transaction,
                mark,
            } => self.write(key, transaction, mark).await,
            Work::Confirm | Work::Recall { .. } => Ok(TaskEnd::Busy),
        }
    }

    async fn members(&self) -> Result<TaskEnd> {
        let members = self.kv.members().await?;
        let (leader, term, metric) = match &self.asked {
            Asked::Node(node) => {
                let status = node.status();
                (status.leader, status.term, status.leader_metric)
            }
            Asked::Client(client) => match client.leading(client.status_wait(LEADER_WAIT)).await? {
                Some(status) => {
                    let metric = status.metric_if_set().unwrap_or_default();
                    (Some(status.node), status.term, Some(metric))
                }
                None => (None, 0, None),
            },
        };
        // Leadership moved between the two answers.
        if leader.as_ref() != Some(&members.leader) {
            return Ok(TaskEnd::Busy);
        }
        Ok(TaskEnd::Members {
            members,
            term: Term(term),
            metric: Metric::new(metric.unwrap_or_default())?,
        })
    }

    /// Writes once: a copy of a request that has a mark finds what the first came to.
    async fn write(
        &self,
        key: Bytes,
        mut transaction: Transaction,
        mark: Option<Mark>,
    ) -> Result<TaskEnd> {
        if let Some(mark) = mark {
            let record = mark.record_key();
            transaction.otherwise.push(Action::Get {
                range: KeyRange::Key(record.clone()),
                oldest: 0,
            });
            transaction.conditions.push(Condition {
                key: record,
                target: Target::Version(0),
                comparison: Comparison::Equal,
            });
            let lease = self.lease_for_records().await?;
            transaction.then.extend(mark.records(true, lease));
        }
        let done = match self.kv.transact(transaction).await {
            Err(Error::NoSuchLease) => {
                *self.records() = None;
                return Ok(TaskEnd::Busy);
            }
            done => done?,
        };
        let record = done.results.into_iter().find_map(|result| match result {
            ActionResult::Got(mut pairs) => pairs.pop(),
            _ => None,
        });
        let recorded = match (mark, &record) {
            (Some(mark), Some(record)) => mark.recorded(&record.value),
            _ => None,
        };
        if record.is_some() && recorded.is_none() {
            return Ok(TaskEnd::Refused(
                "another request had this \"id\" within the last minute: use a new one".to_owned(),
            ));
        }
        let applied = done.succeeded || recorded == Some(true);
        // Not within the transaction, which reads little: the value may be large.
        let found = match applied {
            true => RangeReading::default(),
            false => {
                let request = RangeRequest {
                    keys_only: true,
                    ..RangeRequest::all(KeyRange::Key(key))
                };
                self.kv.range(request).await?
            }
        };
        Ok(TaskEnd::Written {
            applied,
            revision: match (recorded, record) {
                (Some(true), Some(record)) => record.modified,
                _ => done.revision,
            },
            found,
            repeated: recorded.is_some(),
        })
    }

    async fn lease_for_records(&self) -> Result<LeaseId> {
        let now = clock::now();
        let has_room = |records: &&mut Records| {
            now < records.since + RECORD_LEASE_USED && records.count < MAX_RECORDS
        };
        if let Some(records) = self.records().as_mut().filter(has_room) {
            records.count += 1;
            return Ok(records.lease);
        }
        let lease = self.kv.grant(RECORD_LEASE).await?.lease();
        *self.records() = Some(Records {
            lease,
            since: now,
            count: 1,
        });
        Ok(lease)
    }

    fn records(&self) -> MutexGuard<'_, Option<Records>> {
        self.records.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn refused(error: ApiError, id: Option<&str>) -> JsonReply {
    JsonReply::Answer {
        error: Some(error.code()),
        json: error.into_answer(id).into_payload(),
    }
}

/// What a client reads of an error.
pub(crate) fn in_words(error: Error) -> ApiError {
    match error {
        Error::Compacted { oldest } => ApiError::compacted(oldest),
        Error::Refused(_) => ApiError::new("refused", error.to_string()),
        Error::TooLarge(_) => ApiError::new("too_large", error.to_string()),
        error => ApiError::new("unavailable", error.to_string()),
    }
}
