//! The processes that answer this node's polls, itself included.

use std::time::Duration;

use litemap::LiteMap;
use protocol::name::Name;
use protocol::wire::BackingReply;
use raft::{NodeKey, Time};

use super::{Process, majority};
use crate::trouble::Trouble;

/// Further processes are not counted.
const MAX_COUNTED: usize = 64;

pub(crate) struct Census {
    pub(crate) replicas: u8,
    /// That number comes from the statuses, and differs between nodes for a moment whenever it changes.
    pub(super) is_counted: bool,
    processes: LiteMap<u64, Answers>,
    /// Since when this node has been polling.
    since: Option<Time>,
    /// It has been polling for so long that all who hear it have answered.
    pub(super) is_settled: bool,
}

struct Answers {
    from: Process,
    replicas: Option<u8>,
    /// The process ran from the arrival of its first answer until the last poll that it answered was sent.
    first_at: Time,
    asked_at: Time,
    last_at: Time,
}

impl Census {
    pub(crate) fn new(replicas: u8) -> Census {
        Census {
            replicas,
            is_counted: false,
            processes: LiteMap::new(),
            since: None,
            is_settled: false,
        }
    }

    /// Forgets the processes that have been silent for `timeout`, or all if this node does not poll.
    pub(crate) fn update(&mut self, is_polling: bool, timeout: Duration, now: Time) {
        self.since = is_polling.then(|| self.since.unwrap_or(now));
        self.is_settled = self.since.is_some_and(|since| now.since(since) >= timeout);
        self.processes
            .retain(|_, it| is_polling && now.since(it.last_at) < timeout);
    }

    pub(crate) fn on_reply(&mut self, from: &Process, reply: &BackingReply, now: Time) {
        let known = self.processes.get(&reply.backer);
        if known.is_some() || self.processes.len() < MAX_COUNTED {
            let answers = Answers {
                from: from.clone(),
                replicas: reply.replicas,
                first_at: known.map_or(now, |it| it.first_at),
                asked_at: known.map_or(reply.asked_at, |it| it.asked_at.max(reply.asked_at)),
                last_at: now,
            };
            self.processes.insert(reply.backer, answers);
        }
    }

    /// How many are known to have run at the same moment. A process and its replacement count once.
    fn concurrent(&self) -> usize {
        let all = || self.processes.values();
        let running_at = |at| {
            all()
                .filter(|it| (it.first_at..=it.asked_at).contains(&at))
                .count()
        };
        all().map(|it| running_at(it.asked_at)).max().unwrap_or(0)
    }

    pub(crate) fn has_majority(&self) -> bool {
        self.processes.len() >= majority(self.replicas)
    }

    pub(crate) fn is_silent(&self, key: NodeKey) -> bool {
        self.is_settled && self.processes.values().all(|it| it.from.key != key)
    }

    pub(crate) fn processes(&self) -> impl Iterator<Item = &Process> {
        self.processes.values().map(|it| &it.from)
    }

    pub(crate) fn hears(&self, name: &Name) -> bool {
        self.processes.values().any(|it| it.from.name == *name)
    }

    /// Whether all replicas answer, so that any other process has ended.
    pub(crate) fn is_complete(&self) -> bool {
        self.is_settled
            && self.concurrent() == usize::from(self.replicas)
            && self.trouble().is_none()
    }

    /// Reports that replicas are missing, and that the loss of one more would stop the leader.
    pub(crate) fn lack_of_spares(&self) -> Option<Trouble> {
        let (replicas, heard) = (self.replicas, self.processes.len());
        (self.is_settled && heard == majority(replicas) && heard < usize::from(replicas))
            .then(|| self.too_few())
    }

    fn too_few(&self) -> Trouble {
        let (heard, replicas) = (self.processes.len(), self.replicas);
        match self.is_counted {
            true => Trouble::TooFewAcrossBrokers {
                heard,
                nodes: replicas,
            },
            false => Trouble::TooFewReplicas { heard, replicas },
        }
    }

    pub(crate) fn trouble(&self) -> Option<Trouble> {
        let (replicas, heard) = (self.replicas, self.processes.len());
        if let Some(it) = self
            .processes
            .values()
            .find(|it| !self.is_counted && it.replicas != Some(replicas))
        {
            return Some(Trouble::ReplicasDiffer {
                other: it.from.name.clone(),
                theirs: it.replicas,
                ours: replicas,
            });
        }
        if !self.is_counted && heard.min(self.concurrent()) > usize::from(replicas) {
            return Some(Trouble::TooManyReplicas {
                running: self.concurrent(),
                replicas,
            });
        }
        (self.is_settled && !self.has_majority()).then(|| self.too_few())
    }
}
