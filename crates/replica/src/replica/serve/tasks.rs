//! Tasks that a node does as the leader, or not at all.
//!
//! A client that knows nothing of the cluster asks any node that listens, and that may be a leader that was
//! paused, has been replaced, and works through what came meanwhile. So:
//!
//! - nothing is answered and nothing done before a quorum has confirmed, after the task came, that this
//!   node still leads;
//! - a write is proposed here, in the term that was confirmed, or never. It is not sent to another
//!   leader: that one would do it late, over newer writes, and may have been asked as well;
//! - what reached the broker before this leadership began is left to the leader before, which may have
//!   done it;
//! - a write that can be told from others leaves a record, as long as copies of it may arrive, at this
//!   leader or the next: a copy is answered with what the first came to.
//!
//! A record is a key under a lease, put by the same entry as the write. The leader looks for it in its own
//! state: by the time that a quorum has confirmed it, that holds whatever earlier leaders committed, and
//! no other node writes in its term. Every build that has leases reads, keeps and ends such keys.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use protocol::state::{KeyRange, LeaseId, RangeReading, RangeRequest};
use protocol::wire::{Answer, Write, command};
use raft::{ClientId, Raft, ReadId, Refusal, RequestNumber, Term, Time};

use crate::client::requests::Token;
use crate::interface::{Effect, LeaderTask, RECORD_BYTES, TaskEnd, Work, WriteId, record_key};
use crate::replica::Replica;
use crate::replica::serve::room::Fits;

/// How soon to propose again what the leader had no room for.
const SOON: Duration = Duration::from_millis(30);

/// How many tasks there may be at once.
const MAX_TASKS: usize = 4_096;

/// The tasks under way.
#[derive(Default)]
pub(crate) struct Tasks {
    tasks: BTreeMap<Token, Task>,
    confirming: BTreeMap<ReadId, Token>,
    /// Writes that are confirmed, in order, and when to propose them.
    ready: VecDeque<Token>,
    propose_at: Option<Time>,
    /// The commands that are proposed, and of which it is not known yet what became of them.
    proposed: BTreeMap<RequestNumber, Proposed>,
    records: Option<RecordLease>,
    session: Session,
}

struct Task {
    work: Work,
    until: Time,
    /// The term in which a quorum confirmed this node after the task came.
    confirmed_in: Option<Term>,
}

struct Proposed {
    term: Term,
    what: Command,
}

#[derive(Clone, Copy)]
enum Command {
    Write(Token, Option<WriteId>),
    /// The lease for records.
    Grant,
}

/// The lease under which the records of writes are put.
#[derive(Clone, Copy, Debug)]
pub struct RecordLease {
    lease: LeaseId,
    since: Time,
    count: usize,
}

impl RecordLease {
    /// How long such a lease lives. It takes records for the first half, so each is kept for 30 s at least.
    pub const TTL: Duration = Duration::from_secs(60);

    /// How many records one lease takes; it holds 10,000 keys.
    const MAX_RECORDS: usize = 8_000;

    /// For a lease that was granted at `since`.
    pub fn new(lease: LeaseId, since: Time) -> RecordLease {
        RecordLease {
            lease,
            since,
            count: 1,
        }
    }

    /// The lease for so many more records, unless it is too old or full.
    pub fn take(&mut self, records: usize, now: Time) -> Option<LeaseId> {
        let has_room = now < self.since + Self::TTL / 2 && self.count < Self::MAX_RECORDS;
        self.count += records;
        has_room.then_some(self.lease)
    }
}

/// The session under which commands are logged. Each is proposed once, so that nothing of it is ever
/// repeated.
#[derive(Default)]
struct Session {
    client: Option<ClientId>,
    /// The client that the cluster has forgotten: its commands may still be in the log.
    former: Option<ClientId>,
    next: RequestNumber,
    /// The cluster has it.
    known: bool,
    /// How far the log had come before its first command.
    begun: raft::Index,
}

impl Tasks {
    /// Whether it is a command of a task.
    pub(crate) fn owns(&self, client: ClientId) -> bool {
        let Session {
            client: own,
            former,
            ..
        } = self.session;
        own == Some(client) || former == Some(client)
    }

    /// Whether a write of this name is in the log, or may be: a copy waits for what comes of it.
    fn is_under_way(&self, write_id: WriteId) -> bool {
        self.proposed.values().any(|proposed| match proposed.what {
            Command::Write(_, Some(other)) => other.may_be(write_id),
            _ => false,
        })
    }

    fn mark_of(&self, token: Token) -> Option<WriteId> {
        match self.tasks.get(&token)?.work {
            Work::Write { write_id, .. } => write_id,
            Work::Recall { write_id, .. } => Some(write_id),
            _ => None,
        }
    }

    /// Whether such a write is yet to be proposed.
    fn is_asked_for(&self, write_id: WriteId) -> bool {
        let asks = |task: &Task| match &task.work {
            Work::Write {
                write_id: other, ..
            } => *other == Some(write_id),
            _ => false,
        };
        self.tasks.values().any(asks)
    }

    fn propose_again(&mut self, at: Time) {
        let earliest = self.propose_at.map_or(at, |before| before.min(at));
        self.propose_at = Some(earliest);
    }
}

impl Replica {
    pub(crate) fn begin_task(&mut self, task: LeaderTask) {
        let LeaderTask {
            token,
            work,
            since,
            until,
        } = task;
        let leads = self.cx.leads() && !self.cx.witness && !self.yields();
        let is_ours = since >= self.cx.consensus.leads_since && self.cx.now < until;
        if !leads || !is_ours || self.tasks.tasks.len() >= MAX_TASKS {
            return self.task_ended(token, TaskEnd::NotLeader);
        }
        let task = Task {
            work,
            until,
            confirmed_in: None,
        };
        self.tasks.tasks.insert(token, task);
        let id = self.serving.next_read();
        self.tasks.confirming.insert(id, token);
        self.consensus(raft::Input::Read(id));
    }

    fn task_ended(&mut self, token: Token, end: TaskEnd) {
        self.cx.effects.push(Effect::TaskDone { token, end });
    }

    fn end_task(&mut self, token: Token, end: TaskEnd) {
        let write_id = self.tasks.mark_of(token);
        if self.tasks.tasks.remove(&token).is_none() {
            return;
        }
        // The answer that nothing was done has to stay true: copies of the write are not done either.
        if let (
            Some(write_id),
            TaskEnd::Busy | TaskEnd::Leased | TaskEnd::Full(_) | TaskEnd::Refused(_),
        ) = (write_id, &end)
        {
            let tokens = self.tasks.tasks.keys().copied();
            let copies = tokens.filter(|other| self.tasks.mark_of(*other) == Some(write_id));
            for copy in copies.collect::<Vec<_>>() {
                self.tasks.tasks.remove(&copy);
                self.task_ended(copy, end.clone());
            }
        }
        self.task_ended(token, end);
    }

    /// Ends what was not proposed. If it is the copy of a write that was, that one is done, or may be yet.
    fn give_up(&mut self, token: Token) {
        let work = self.tasks.tasks.get(&token).map(|task| &task.work);
        let end = match work {
            Some(
                Work::Write {
                    key,
                    write_id: Some(write_id),
                    ..
                }
                | Work::Recall { key, write_id },
            ) => match self.tasks.is_under_way(*write_id) {
                true => Some(TaskEnd::Unknown),
                false => self.done_before(key, *write_id),
            },
            _ => None,
        };
        self.end_task(token, end.unwrap_or(self.end_of_unproposed(token)));
    }

    /// Only a leader without a successor can tell that nothing was done: a late copy of the request goes to the next
    /// one. With lease reads a node is confirmed even while its successor waits for the lease.
    fn end_of_unproposed(&self, token: Token) -> TaskEnd {
        let task = self.tasks.tasks.get(&token);
        let is_same_term = task.is_some_and(|task| task.confirmed_in == Some(self.cx.term()));
        let raft = self.cx.raft.as_ref();
        let has_lease_reads = raft.is_some_and(|raft| raft.configuration().settings.lease_reads);
        match has_lease_reads || !(self.cx.leads() && is_same_term) {
            true => TaskEnd::Unknown,
            false => TaskEnd::Busy,
        }
    }

    /// A quorum has confirmed that this node leads, or it has not. True if that was for a task.
    pub(super) fn task_confirmed(&mut self, id: ReadId, leads: bool) -> bool {
        let Some(token) = self.tasks.confirming.remove(&id) else {
            return false;
        };
        let term = self.cx.term();
        let Some(task) = self.tasks.tasks.get_mut(&token) else {
            return true;
        };
        if !leads {
            self.end_task(token, TaskEnd::NotLeader);
            return true;
        }
        let end = match &task.work {
            Work::Confirm => TaskEnd::Confirmed,
            Work::Range(range) => TaskEnd::Range(self.cx.store.range(range)),
            Work::Members => TaskEnd::Members {
                members: self.cx.members(),
                term,
                metric: self.cx.metric,
            },
            Work::Write { .. } | Work::Recall { .. } => {
                task.confirmed_in = Some(term);
                self.tasks.ready.push_back(token);
                self.tasks.propose_again(self.cx.now);
                return true;
            }
        };
        self.end_task(token, end);
        true
    }

    /// Proposes the writes that are confirmed, and ends what has had its time.
    pub(crate) fn see_to_tasks(&mut self) {
        self.expire_tasks();
        if self.tasks.propose_at.is_none_or(|at| self.cx.now < at) {
            return;
        }
        self.tasks.propose_at = None;
        let older_build = match self.cx.is_mixed() {
            true => self.cx.older_build(),
            false => None,
        };
        for token in std::mem::take(&mut self.tasks.ready) {
            match &older_build {
                Some(why) => self.end_task(token, TaskEnd::Refused(why.clone())),
                None => self.propose_task(token),
            }
        }
    }

    fn propose_task(&mut self, token: Token) {
        let Some(task) = self.tasks.tasks.get(&token) else {
            return;
        };
        // The voters that confirmed us may have elected a successor, which has done other writes since.
        if !self.cx.leads() || task.confirmed_in != Some(self.cx.term()) {
            return self.give_up(token);
        }
        let (key, transaction, write_id) = match &task.work {
            Work::Write {
                key,
                transaction,
                write_id,
                ..
            } => (key.clone(), Some(transaction.clone()), *write_id),
            Work::Recall { key, write_id } => (key.clone(), None, Some(*write_id)),
            _ => return,
        };
        if let Some(write_id) = write_id {
            if self.tasks.is_under_way(write_id) {
                return self.tasks.ready.push_back(token);
            }
            if let Some(end) = self.done_before(&key, write_id) {
                return self.end_task(token, end);
            }
            if transaction.is_none() && self.tasks.is_asked_for(write_id) {
                return self.tasks.ready.push_back(token);
            }
        }
        let Some(transaction) = transaction else {
            return self.end_task(token, TaskEnd::Busy);
        };
        if matches!(&task.work, Work::Write { unleased, .. } if self.cx.store.has_leased_key(unleased))
        {
            return self.end_task(token, TaskEnd::Leased);
        }
        let mut write = Write::Transaction(transaction);
        if write.may_begin_claim() && self.are_claims_frozen() {
            return self.end_task(token, TaskEnd::Busy);
        }
        let records = write_id.map_or(0, |write_id| write_id.record_keys().count());
        let is_known_again = records == 0
            || self
                .room
                .fits_record(&self.cx.store, records * RECORD_BYTES);
        let bytes = match self
            .room
            .fits(&self.cx.store, self.cx.is_current(), None, &write)
        {
            Fits::Yes(bytes) if is_known_again => bytes,
            Fits::No(limit) => return self.end_task(token, TaskEnd::Full(limit)),
            // Records go after a minute.
            Fits::Yes(_) | Fits::NotYet => {
                self.tasks.ready.push_back(token);
                return self.tasks.propose_again(self.cx.now + SOON);
            }
        };
        if let (Some(write_id), Write::Transaction(transaction)) = (write_id, &mut write) {
            let Some(lease) = self.lease_for_records(records) else {
                return self.tasks.ready.push_back(token);
            };
            transaction.then.extend(write_id.records(true, lease));
            transaction.otherwise.extend(write_id.records(false, lease));
        }
        self.prepare_token(&write);
        self.announce_keys(&write);
        self.propose_for_tasks(Command::Write(token, write_id), write, bytes);
    }

    /// The result of an earlier copy of the write, if there was one.
    fn done_before(&self, key: &Bytes, write_id: WriteId) -> Option<TaskEnd> {
        let names = [Some(write_id.name), write_id.other_name]
            .into_iter()
            .flatten();
        let records = names.filter_map(|name| self.cx.store.pair(&record_key(name)));
        let record = records.max_by_key(|record| record.modified)?;
        // A record of another write that has the same name says nothing of this one.
        let applied = write_id.recorded(&record.value)?;
        Some(TaskEnd::Written {
            applied,
            revision: match applied {
                true => record.modified,
                false => self.cx.store.revision(),
            },
            found: self.without_value(key),
            results: Vec::new(),
            repeated: true,
        })
    }

    fn without_value(&self, key: &Bytes) -> RangeReading {
        self.cx
            .store
            .range(&RangeRequest::keys(KeyRange::Key(key.clone())))
    }

    /// The lease for so many more records; `None`: it is being granted.
    fn lease_for_records(&mut self, more: usize) -> Option<LeaseId> {
        let (now, since) = (self.cx.now, self.cx.consensus.leads_since);
        let records = self.tasks.records.as_mut().filter(|it| it.since >= since);
        if let Some(lease) = records.and_then(|records| records.take(more, now)) {
            return Some(lease);
        }
        let term = self.cx.term();
        let mut proposed = self.tasks.proposed.values();
        let is_grant = |p: &Proposed| p.term == term && matches!(p.what, Command::Grant);
        if !proposed.any(is_grant) {
            let ttl_ms = RecordLease::TTL.as_millis() as u64;
            self.propose_for_tasks(Command::Grant, Write::Grant { ttl_ms }, 0);
        }
        None
    }

    /// Proposes a command that makes the state larger by so many bytes at most.
    fn propose_for_tasks(&mut self, what: Command, write: Write, bytes: usize) {
        let term = self.cx.term();
        let commit_index = self.cx.raft.as_ref().map(Raft::commit_index);
        let session = &mut self.tasks.session;
        let client = match session.client {
            Some(client) => client,
            None => {
                session.begun = session.begun.max(commit_index.unwrap_or_default());
                *session
                    .client
                    .insert(ClientId(self.cx.endpoint.nonces.draw()))
            }
        };
        session.next = session.next.next();
        let (number, begun) = (session.next, session.begun);
        let oldest = self.tasks.proposed.keys().next().copied();
        let settled = session.known.then(|| oldest.unwrap_or(number));
        let command = command::command(client, number, settled, Some(begun), write);
        self.propose_write(command, bytes);
        self.tasks.proposed.insert(number, Proposed { term, what });
    }

    /// A command of a task is applied. That may be after this node has lost the lead.
    pub(super) fn task_applied(&mut self, client: ClientId, number: RequestNumber, answer: Answer) {
        let Some(Proposed { what, .. }) = self.tasks.proposed.remove(&number) else {
            return;
        };
        self.tasks.propose_again(self.cx.now);
        let session = &mut self.tasks.session;
        match answer {
            // The command was proposed once, and refused: it is proposed anew, in another session.
            Answer::SessionForgotten(at) if session.client == Some(client) => {
                *session = Session {
                    client: None,
                    former: Some(client),
                    known: false,
                    begun: at,
                    next: session.next,
                };
                return self.not_proposed(what);
            }
            Answer::SessionForgotten(_) => return self.not_proposed(what),
            _ => session.known |= session.client == Some(client),
        }
        let token = match (what, &answer) {
            (Command::Write(token, _), _) => token,
            (Command::Grant, Answer::Granted(grant)) => {
                self.tasks.records = Some(RecordLease::new(grant.lease, self.cx.now));
                return;
            }
            (Command::Grant, _) => return self.refuse_marked(),
        };
        let end = match answer {
            Answer::Transacted(done) => {
                let work = self.tasks.tasks.get(&token).map(|task| &task.work);
                let Some(Work::Write { key, .. }) = work else {
                    return;
                };
                TaskEnd::Written {
                    applied: done.succeeded,
                    revision: done.revision,
                    found: self.without_value(key),
                    results: done.results,
                    repeated: false,
                }
            }
            // A client has ended the lease of the records.
            Answer::NoSuchLease => {
                self.tasks.records = None;
                return self.not_proposed(what);
            }
            Answer::Full(limit) => TaskEnd::Full(limit),
            Answer::Refused(why) => TaskEnd::Refused(why),
            Answer::Busy => TaskEnd::Busy,
            _ => TaskEnd::Unknown,
        };
        self.end_task(token, end);
    }

    /// No lease for records is to be had: what would need one is not done.
    fn refuse_marked(&mut self) {
        for token in std::mem::take(&mut self.tasks.ready) {
            match self.tasks.mark_of(token) {
                None => self.tasks.ready.push_back(token),
                Some(_) => self.give_up(token),
            }
        }
    }

    /// A command of a task did not get into the log.
    pub(crate) fn task_refused(&mut self, number: RequestNumber, refusal: Refusal) {
        let Some(Proposed { what, .. }) = self.tasks.proposed.remove(&number) else {
            return;
        };
        if let (Refusal::TooLarge { limit }, Command::Write(token, _)) = (refusal, what) {
            let why = format!("a change has at most {limit} bytes");
            return self.end_task(token, TaskEnd::Refused(why));
        }
        self.not_proposed(what);
        self.tasks.propose_again(self.cx.now + SOON);
    }

    fn not_proposed(&mut self, what: Command) {
        if let Command::Write(token, _) = what
            && self.tasks.tasks.contains_key(&token)
        {
            self.tasks.ready.push_back(token);
        }
    }

    /// This node does not lead any more: what was not proposed is not done, and what was may be.
    pub(crate) fn tasks_lose_the_lead(&mut self) {
        self.tasks.records = None;
        for token in std::mem::take(&mut self.tasks.ready) {
            self.give_up(token);
        }
    }

    fn expire_tasks(&mut self) {
        let now = self.cx.now;
        let tasks = self.tasks.tasks.iter();
        let late: Vec<Token> = tasks
            .filter(|(_, task)| task.until <= now)
            .map(|(token, _)| *token)
            .collect();
        if late.is_empty() {
            return;
        }
        let proposed = self.tasks.proposed.values();
        let proposed: BTreeSet<Token> = proposed
            .filter_map(|proposed| match proposed.what {
                Command::Write(token, _) => Some(token),
                Command::Grant => None,
            })
            .collect();
        for token in late {
            let Some(task) = self.tasks.tasks.get(&token) else {
                continue;
            };
            match (proposed.contains(&token), task.confirmed_in) {
                (true, _) => self.end_task(token, TaskEnd::Unknown),
                (false, Some(_)) => self.give_up(token),
                (false, None) => self.end_task(token, TaskEnd::NotLeader),
            }
        }
        self.forget_proposed();
    }

    /// Forgets commands of earlier leaderships that no task waits for. Those of this one stay, since copies
    /// of them may come as long as it lasts.
    fn forget_proposed(&mut self) {
        let leading = self.cx.leads().then(|| self.cx.term());
        let Tasks {
            tasks,
            ready,
            proposed,
            ..
        } = &mut self.tasks;
        ready.retain(|token| tasks.contains_key(token));
        proposed.retain(|_, Proposed { term, what }| match what {
            _ if Some(*term) == leading => true,
            Command::Write(token, _) => tasks.contains_key(token),
            Command::Grant => false,
        });
    }

    pub(crate) fn tasks_deadline(&self) -> Option<Time> {
        let tasks = self.tasks.tasks.values();
        let until = tasks.map(|task| task.until).min();
        let propose_at = self
            .tasks
            .propose_at
            .filter(|_| !self.tasks.ready.is_empty());
        [until, propose_at].into_iter().flatten().min()
    }
}
