//! The node's side of `backing/`: sending and answering polls, and limiting the lease.
//!
//! With `replicas`, a node polls while it leads or knows no leader. Every node of `elect` answers, also without that
//! option, so that a rolling update can introduce it.

use std::time::Duration;

use protocol::state::store::Store;
use protocol::wire::{Answer, BackingPoll, BackingReply, Body, Operation};
use raft::{Lease, Raft, Settings, Term, Time};

use crate::backing::{Census, Grants, Process, Promise, Reply, majority};
use crate::context::Phase;
use crate::interface::Event;
use crate::replica::Replica;

/// The longest time between two polls. A leader polls as often as it sends heartbeats.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A process counts as silent after this time, or after so many commit times on a slow link.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
const ANSWER_COMMITS: u32 = 6;

pub(super) struct Backing {
    pub(super) promise: Promise,
    /// `None` without `replicas`.
    pub(super) census: Option<Census>,
    grants: Grants,
    /// The term in which the last poll asked for backing, if it did.
    asked_in: Option<Term>,
    poll_at: Option<Time>,
    /// When this node last followed a leader, or heard a majority.
    majority_at: Time,
    /// It has been in a minority for so long that another cluster may have come and gone.
    was_apart: bool,
}

impl Backing {
    pub(super) fn new(promise: Promise, replicas: Option<u8>) -> Backing {
        Backing {
            promise,
            census: replicas.map(Census::new),
            grants: Grants::default(),
            asked_in: None,
            poll_at: None,
            majority_at: Time(0),
            was_apart: false,
        }
    }

    /// Until when this node may lead.
    fn until(&self) -> Option<Time> {
        match &self.census {
            Some(census) => self.grants.until(majority(census.replicas)),
            None => Some(Time(u64::MAX)),
        }
    }

    pub(super) fn limit(&self, lease: Lease) -> Option<Lease> {
        Some(Lease {
            until: lease.until.min(self.until()?),
            ..lease
        })
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.poll_at
            .into_iter()
            .chain(self.promise.deadline())
            .min()
    }
}

impl Replica {
    /// Answers a poll that had to wait, and sends the next one if it is due.
    pub(super) fn keep_backing(&mut self) {
        if let Some((from, poll)) = self.backing.promise.take_due(self.cx.now) {
            self.on_backing_poll(&from, poll);
        }
        if self.backing.census.is_none() {
            return;
        }
        let is_polling = self.cx.phase == Phase::Running
            && !self.cx.live.is_empty()
            && (self.cx.leads() || !self.cx.is_led());
        let timeout = self.cx.time_limit(ANSWER_TIMEOUT, ANSWER_COMMITS);
        let Some(census) = &mut self.backing.census else {
            return;
        };
        census.update(is_polling, timeout, self.cx.now);
        let has_majority = census.has_majority();
        self.cx.lobby.lacks_replicas = !has_majority;
        self.catch_up_with_clock(has_majority);
        if !is_polling {
            self.backing.poll_at = None;
            return;
        }
        let leader = self.cx.raft.as_ref().filter(|raft| {
            raft.lease().or_else(|| raft.finishing_lease()).is_some()
                && !self.split_brain.is_barred(&self.situation())
        });
        let asked_in = leader.map(Raft::term);
        if asked_in == self.backing.asked_in && self.backing.poll_at > Some(self.cx.now) {
            return;
        }
        let interval = leader
            .map_or(POLL_INTERVAL, Raft::heartbeat_interval)
            .min(POLL_INTERVAL);
        let poll = BackingPoll {
            sent_at: self.cx.now,
            term: self.cx.term(),
            lease_ms: leader.map_or(0, |raft| raft.configuration().settings.lease_ms),
        };
        (self.backing.asked_in, self.backing.poll_at) = (asked_in, Some(self.cx.now + interval));
        self.cx
            .endpoint
            .broadcast_in_lobby(&Body::BackingPoll(poll));
        self.on_backing_poll(&self.process(), poll);
        self.check_silent_members();
    }

    /// Raises the term of a leader that returns from a minority. Its backers may all be new, and know no earlier token.
    fn catch_up_with_clock(&mut self, has_majority: bool) {
        let follows = self.cx.raft.is_none() || self.cx.is_led() && !self.cx.leads();
        let backing = &mut self.backing;
        let is_long = self.cx.now.since(backing.majority_at) >= Settings::LONG_LEASE;
        backing.was_apart =
            !follows && (backing.was_apart || is_long && backing.until() <= Some(self.cx.now));
        if follows || has_majority {
            backing.majority_at = self.cx.now;
        }
        if has_majority && self.cx.leads() && std::mem::take(&mut self.backing.was_apart) {
            self.split_brain
                .on_told(0, Store::default().term_at(Term(0), self.cx.wall_clock()));
        }
    }

    /// Has presence check the members that do not answer, since their wills may never arrive.
    fn check_silent_members(&mut self) {
        let Some(census) = &self.backing.census else {
            return;
        };
        let silent = self
            .cx
            .presence
            .active()
            .filter(|it| self.cx.is_member(it.key) && census.is_silent(it.key));
        for name in silent.map(|it| it.name.clone()).collect::<Vec<_>>() {
            self.cx.presence.suspect(&name, self.cx.now);
        }
    }

    pub(super) fn on_backing_poll(&mut self, from: &Process, poll: BackingPoll) {
        if !self.cx.mode.is_elect() {
            return;
        }
        let (lease_ms, taken_term) = match self.backing.promise.on_poll(from, poll, self.cx.now) {
            Reply::Backs { lease_ms } => (lease_ms, None),
            Reply::TermIsTaken(term) => (0, Some(term)),
            Reply::Abstains => (0, None),
        };
        let reply = BackingReply {
            to: from.incarnation.0,
            asked_at: poll.sent_at,
            lease_ms,
            backer: self.backing.promise.backer,
            replicas: self.backing.census.as_ref().map(|it| it.replicas),
            taken_term,
        };
        match from.incarnation == self.cx.endpoint.incarnation {
            true => self.on_backing_reply(from, &reply),
            false => self
                .cx
                .endpoint
                .send_in_lobby(&from.name, &Body::BackingReply(reply)),
        }
    }

    pub(super) fn on_backing_reply(&mut self, from: &Process, reply: &BackingReply) {
        let is_ours = reply.to == self.cx.endpoint.incarnation.0 && reply.asked_at <= self.cx.now;
        let Some(census) = self.backing.census.as_mut().filter(|_| is_ours) else {
            return;
        };
        census.on_reply(from, reply, self.cx.now);
        if let Some(term) = reply.taken_term {
            self.split_brain.on_told(0, term);
        }
        let was_backed = self.is_backed();
        self.backing.grants.on_reply(reply, self.cx.now);
        if self.is_backed() && !was_backed {
            self.cx.requests.on_new_leader(self.cx.now);
            self.cx.event(Event::StatusChanged);
        }
    }

    /// Frees the backers for a successor. This leader's work must have stopped.
    pub(super) fn release_backing(&mut self) {
        if self.backing.census.is_some() {
            self.backing.grants.release(self.cx.now);
            self.backing
                .promise
                .on_release(self.cx.endpoint.incarnation, self.cx.now, self.cx.now);
            self.cx
                .endpoint
                .broadcast_in_lobby(&Body::BackingRelease(self.cx.now));
        }
    }

    /// A leader without backing serves no keys and no locks, since another cluster may be serving them.
    pub(super) fn refusal_without_backing(&self, operation: &Operation) -> Option<Answer> {
        let needs_backing = || match operation {
            Operation::KeepAlive(_) => true,
            Operation::Write(write) if write.may_begin_claim() => true,
            _ => operation.uses_user_keys(),
        };
        (!self.is_backed() && needs_backing()).then(|| {
            Answer::NotYet("the leader waits for a majority of the replicas to back it".to_owned())
        })
    }

    fn is_backed(&self) -> bool {
        self.backing.until() > Some(self.cx.now)
    }

    fn process(&self) -> Process {
        Process {
            name: self.cx.endpoint.name.clone(),
            key: self.cx.endpoint.key,
            incarnation: self.cx.endpoint.incarnation,
        }
    }
}
