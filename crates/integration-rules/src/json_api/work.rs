//! From a question to the leader's work, and from the result of that work to the answer.

use bytes::Bytes;
use replica::{
    Action, ActionResult, Comparison, Condition, KeyRange, LeaseId, RangeRequest, Target, TaskEnd,
    Transaction, Work, WriteId,
};

use super::answer::{Answer, ApiError};
use super::request::Question;

impl Question {
    /// For a write, the key that it changes; empty for a transaction.
    pub(crate) fn written_key(&self) -> Option<Bytes> {
        match self {
            Question::Write { key, .. } | Question::Release(key) => Some(key.clone()),
            Question::Transact(_) => Some(Bytes::new()),
            _ => None,
        }
    }

    /// The work that answers the question. `write_id` tells a write from others.
    pub fn work(&self, write_id: Option<WriteId>) -> Work {
        let write = |transaction, unleased| Work::Write {
            key: self.written_key().unwrap_or_default(),
            transaction,
            unleased,
            write_id,
        };
        match self {
            Question::Get(key) => Work::Range(RangeRequest::all(KeyRange::Key(key.clone()))),
            Question::List(request) => Work::Range(request.clone()),
            Question::Write { transaction, .. } => write(transaction.clone(), Vec::new()),
            Question::Transact(transaction) => {
                let changed = transaction.actions().filter_map(changed_range);
                write(transaction.clone(), changed.collect())
            }
            Question::Release(key) => write(release(key), Vec::new()),
            Question::Call(_) => Work::Confirm,
            // A watch begins after the present revision.
            Question::Watch { .. } => Work::Range(RangeRequest {
                count_only: true,
                ..RangeRequest::all(KeyRange::Key(Bytes::new()))
            }),
            Question::Leader | Question::Members => Work::Members,
        }
    }

    /// The lease of a place that the work has released. The caller revokes it.
    pub fn unused_lease(&self, end: &TaskEnd) -> Option<LeaseId> {
        let (Question::Release(_), TaskEnd::Written { results, .. }) = (self, end) else {
            return None;
        };
        match results.first()? {
            ActionResult::Got(pairs) => Some(pairs.first()?.lease),
            _ => None,
        }
    }

    /// The answer.
    ///
    /// # Errors
    /// Why it was not done.
    pub fn answer(&self, end: TaskEnd) -> Result<Answer, ApiError> {
        match (self, end) {
            (Question::Get(key), TaskEnd::Range(found)) => Ok(Answer::got(key, &found)),
            (Question::List(request), TaskEnd::Range(found)) => Ok(Answer::listed(request, &found)),
            (
                Question::Write { key, .. },
                TaskEnd::Written {
                    applied,
                    revision,
                    found,
                    repeated,
                    ..
                },
            ) => {
                let answer = match applied {
                    true => Answer::written(key, revision),
                    false => Answer::unwritten(key, &found)?,
                };
                Ok(answer.repeated(repeated))
            }
            (
                Question::Transact(transaction),
                TaskEnd::Written {
                    applied,
                    revision,
                    mut results,
                    repeated,
                    ..
                },
            ) => {
                // The results of the records come last.
                results.truncate(match applied {
                    true => transaction.then.len(),
                    false => transaction.otherwise.len(),
                });
                let answer = Answer::default()
                    .with("succeeded", applied)
                    .with("revision", revision);
                Ok(match repeated {
                    true => answer.repeated(true),
                    false => answer.with_results(&results),
                })
            }
            (
                Question::Release(_),
                TaskEnd::Written {
                    applied, repeated, ..
                },
            ) => Ok(Answer::default()
                .with("released", applied)
                .repeated(repeated)),
            (_, TaskEnd::Leased) => Err(ApiError::leased()),
            (
                Question::Leader,
                TaskEnd::Members {
                    members,
                    term,
                    metric,
                },
            ) => {
                let metric = Some(metric.value());
                Ok(Answer::leader(&members.leader, term.0, metric))
            }
            (Question::Members, TaskEnd::Members { members, .. }) => Ok(Answer::members(&members)),
            (_, TaskEnd::Full(limit)) => Err(ApiError::new(
                "full",
                format!("the cluster's state is full (at most {limit}): delete something first"),
            )),
            (_, TaskEnd::Refused(why)) => Err(ApiError::refused(why)),
            (_, TaskEnd::Unknown) => Err(ApiError::new(
                "unknown",
                "no answer in time: it may have been done or may yet be; read before you write again",
            )),
            (_, _) => Err(ApiError::new(
                "busy",
                "the leader has no room for it, or is about to be another; nothing was changed: ask again in a second",
            )),
        }
    }
}

fn changed_range(action: &Action) -> Option<KeyRange> {
    match action {
        Action::Put { key, .. } | Action::Add { key, .. } => Some(KeyRange::Key(key.clone())),
        Action::Delete(range) => Some(range.clone()),
        Action::Get { .. } => None,
    }
}

/// Reads a key, for its lease, and removes it. Succeeds if the key was there.
fn release(key: &Bytes) -> Transaction {
    let range = KeyRange::Key(key.clone());
    Transaction::when(
        [Condition {
            key: key.clone(),
            target: Target::Version(0),
            comparison: Comparison::Greater,
        }],
        [Action::get(range.clone()), Action::Delete(range)],
    )
}
