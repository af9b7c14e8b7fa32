//! Answers JSON requests for callers in this process, such as the HTTP server.
//!
//! The requests are described in docs/mqtt-api.md, and the `integration_rules` crate parses them and formats the answers.
//! Over MQTT only the leader answers. This module forwards reads and writes to the leader, so it works on any node or
//! client.

mod calls;
mod changes;
mod places;
mod writes;

use bytes::Bytes;
pub(crate) use calls::{api_error, call, call_in_public};
pub use changes::JsonChanges;
use integration_rules::{ApiAnswer, ApiRequest, Question, WriteAccess};
use raft::Term;
use raft_over_mqtt::kv::Kv;
use raft_over_mqtt::{Client, Cluster, Error, RaftNode, Result};
use replica::{Cursor, Metric, TaskEnd, Work, WriteId};
use writes::Writes;

/// Answers JSON requests.
#[derive(Debug)]
pub struct JsonApi {
    cluster: Cluster,
    kv: Kv,
    writes: Writes,
}

/// The result of a JSON request.
#[derive(Debug)]
pub enum JsonReply {
    /// The one answer.
    Answer {
        /// A JSON object.
        json: Bytes,
        /// The object's `error`, if it has one.
        error: Option<&'static str>,
    },
    /// A watch, which has answers from now on.
    Changes(Box<JsonChanges>),
}

impl JsonApi {
    /// Answers through a node or a client.
    pub fn new(cluster: impl Into<Cluster>) -> JsonApi {
        let cluster = cluster.into();
        JsonApi {
            kv: cluster.kv(),
            writes: Writes::new(cluster.kv()),
            cluster,
        }
    }

    /// [`JsonApi::new`] for a node.
    pub fn of_node(node: &RaftNode) -> JsonApi {
        JsonApi::new(node.clone())
    }

    /// [`JsonApi::new`] for a client.
    pub fn of_client(client: &Client) -> JsonApi {
        JsonApi::new(client.clone())
    }

    /// The node or client that it answers through.
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// The replicated state.
    pub fn kv(&self) -> &Kv {
        &self.kv
    }

    /// Answers a request, a JSON object, which may change what `access` allows.
    pub async fn request(&self, payload: &[u8], access: &WriteAccess) -> JsonReply {
        let ApiRequest { id, question } = match ApiRequest::read(payload, access) {
            Ok(request) => request,
            Err(refusal) => return reply(refusal),
        };
        // No copies arise on the way here, and a client may give all its `unlock`s one `id`.
        let marked = id
            .as_ref()
            .filter(|_| !matches!(question, Question::Release(_)));
        let write_id = marked.map(|id| WriteId::of_request("http", id, payload));
        let answer = match &question {
            Question::Call(asked) => call(&self.kv, asked).await.map_err(api_error),
            _ => match (&question, self.carry_out(question.work(write_id)).await) {
                (Question::Watch { range, from, lasts }, Ok(TaskEnd::Range(found))) => {
                    let cursor = from.unwrap_or(Cursor::from(found.revision + 1));
                    let changes = JsonChanges::new(&self.kv, range.clone(), cursor, *lasts, id);
                    return JsonReply::Changes(Box::new(changes));
                }
                (_, Ok(end)) => {
                    if let Some(lease) = question.unused_lease(&end) {
                        let _ = self.kv.revoke(lease).await;
                    }
                    question.answer(end)
                }
                (_, Err(error)) => Err(api_error(error)),
            },
        };
        reply(ApiAnswer::of(answer).to(id.as_deref()))
    }

    async fn carry_out(&self, work: Work) -> Result<TaskEnd> {
        match work {
            Work::Range(request) => Ok(TaskEnd::Range(self.kv.range(request).await?)),
            Work::Members => self.members().await,
            Work::Write {
                key,
                transaction,
                unleased,
                write_id,
            } => match self
                .writes
                .write(key, transaction, unleased, write_id)
                .await
            {
                // The lease of the records was revoked.
                Err(Error::NoSuchLease) => Ok(TaskEnd::Busy),
                written => written,
            },
            Work::Confirm | Work::Recall { .. } => Ok(TaskEnd::Busy),
        }
    }

    async fn members(&self) -> Result<TaskEnd> {
        let members = self.kv.members().await?;
        let leader = self.cluster.leader().await?;
        // Leadership may have moved between the two answers.
        let Some(leader) = leader.filter(|leader| leader.name == members.leader) else {
            return Ok(TaskEnd::Busy);
        };
        Ok(TaskEnd::Members {
            members,
            term: Term(leader.term),
            metric: Metric::new(leader.metric)?,
        })
    }
}

fn reply(answer: ApiAnswer) -> JsonReply {
    JsonReply::Answer {
        error: answer.error(),
        json: answer.into_payload(),
    }
}
