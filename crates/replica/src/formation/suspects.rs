//! Nodes that seem to lead another cluster, and have not said yet whether they do.
//!
//! A sign shows which node wrote it, not when, and a hello takes two round trips. A leader lets no claim begin
//! meanwhile, but it waits only once for each node: the sign may be a replay.

use std::collections::BTreeMap;
use std::time::Duration;

use raft::{NodeKey, Time};

use crate::name::Name;

const MAX_SUSPECTS: usize = 8;

/// How long a sign counts for a node that does not lead yet.
const SIGN_LASTS: Duration = Duration::from_secs(10);

/// How long a leader waits for an answer on a fast link. The other node's link may be slower.
pub(crate) const ANSWER_TIME: Duration = Duration::from_secs(5);

/// How long a node that did not answer is not waited for again.
const IGNORED_FOR: Duration = Duration::from_secs(60);

const ASK_INTERVAL: Duration = Duration::from_secs(1);

/// Why a node is suspected.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sign {
    /// Its status says that it leads. That is no news if it is a member.
    Status,
    /// It sent a frame of another cluster, or of a term that is over.
    Frame,
}

#[derive(Default)]
pub(crate) struct Suspects(BTreeMap<NodeKey, Suspect>);

struct Suspect {
    name: Name,
    sign: Sign,
    state: State,
}

#[derive(Clone, Copy)]
enum State {
    Noted { until: Time },
    Asked { again_at: Time, until: Time },
    Ignored { until: Time },
}

impl Suspects {
    pub(crate) fn note(&mut self, name: &Name, key: NodeKey, sign: Sign, now: Time) {
        let is_new = match self.0.get(&key) {
            Some(known) => matches!(known.state, State::Noted { .. }),
            None => self.0.len() < MAX_SUSPECTS,
        };
        if is_new {
            let until = now + SIGN_LASTS;
            let (name, state) = (name.clone(), State::Noted { until });
            self.0.insert(key, Suspect { name, sign, state });
        }
    }

    /// The node has answered, or its session has ended.
    pub(crate) fn forget(&mut self, key: NodeKey) {
        self.0.remove(&key);
    }

    /// Whether an answer is still waited for.
    pub(crate) fn any(&self, is_member: impl Fn(NodeKey) -> bool) -> bool {
        self.0.iter().any(|(key, suspect)| {
            let is_ignored = matches!(suspect.state, State::Ignored { .. });
            !is_ignored && (suspect.sign == Sign::Frame || !is_member(*key))
        })
    }

    pub(crate) fn expire(&mut self, now: Time) {
        self.0.retain(|_, suspect| match suspect.state {
            State::Asked { until, .. } if now >= until => {
                let until = now + IGNORED_FOR;
                suspect.state = State::Ignored { until };
                true
            }
            State::Asked { .. } => true,
            State::Noted { until } | State::Ignored { until } => now < until,
        });
    }

    /// The nodes that a leader asks now.
    pub(crate) fn due(
        &mut self,
        is_member: impl Fn(NodeKey) -> bool,
        answer_time: Duration,
        now: Time,
    ) -> Vec<(Name, NodeKey)> {
        self.0
            .retain(|key, suspect| suspect.sign == Sign::Frame || !is_member(*key));
        let mut due = Vec::new();
        for (key, suspect) in &mut self.0 {
            let until = match suspect.state {
                State::Noted { .. } => now + answer_time,
                State::Asked { again_at, until } if now >= again_at => until,
                State::Asked { .. } | State::Ignored { .. } => continue,
            };
            let again_at = now + ASK_INTERVAL;
            suspect.state = State::Asked { again_at, until };
            due.push((suspect.name.clone(), *key));
        }
        due
    }

    /// When a leader has to ask again, or stops waiting.
    pub(crate) fn deadline(&self) -> Option<Time> {
        let next = |suspect: &Suspect| match suspect.state {
            State::Asked { again_at, until } => Some(again_at.min(until)),
            State::Noted { .. } | State::Ignored { .. } => None,
        };
        self.0.values().filter_map(next).min()
    }
}
