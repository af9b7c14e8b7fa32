//! Runs the requests of clients that know nothing of the cluster, either as the leader or not at all.
//!
//! Such a client asks whichever node listens. That may be a replaced leader that wakes from a pause, so:
//!
//! - Nothing is done until a quorum has confirmed the leader, after the task arrived.
//! - A write is proposed in the confirmed term or never. It is not forwarded, because the next leader could apply it late,
//!   over newer writes, or may have got it too.
//! - A request that reached the broker before this leadership began is left to the previous leader, which may have done it.
//! - A write with an id leaves a record for as long as copies of it can arrive. A copy gets the first result.
//!
//! A record is a key under a lease, stored by the same entry as the write. A confirmed leader can look it up locally,
//! because it has all that earlier leaders committed, and no other node writes in its term. Records are ordinary keys,
//! so every build that has leases keeps and expires them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use protocol::state::{KeyRange, LeaseId, RangeReading, RangeRequest};
use protocol::wire::{Answer, Write, command};
use raft::{ClientId, Raft, ReadId, Refusal, RequestNumber, Term, Time};

use crate::client::requests::Token;
use crate::context::Context;
use crate::interface::{Effect, LeaderTask, RECORD_BYTES, TaskEnd, Work, WriteId, record_key};
use crate::server::Server;
use crate::server::capacity::Fits;

/// The pause before a write that did not fit is tried again.
const SOON: Duration = Duration::from_millis(30);

/// How many tasks there may be at once.
const MAX_TASKS: usize = 4_096;

/// The tasks under way.
#[derive(Default)]
pub(super) struct Tasks {
    tasks: BTreeMap<Token, Task>,
    confirming: BTreeMap<ReadId, Token>,
    /// Writes that are confirmed, in order, and when to propose them.
    ready: VecDeque<Token>,
    propose_at: Option<Time>,
    /// The proposed commands whose result is not known yet.
    proposed: BTreeMap<RequestNumber, Proposed>,
    records: Option<RecordLease>,
    session: TaskClient,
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
    pub const TTL: Duration = Duration::from_mins(1);

    /// The most records under one lease, which can hold 10,000 keys.
    const MAX_RECORDS: usize = 8_000;

    /// Wraps a lease that was granted at `since`.
    pub fn new(lease: LeaseId, since: Time) -> RecordLease {
        RecordLease {
            lease,
            since,
            count: 1,
        }
    }

    /// Returns the lease for `records` more records, unless it is too old or full.
    pub fn take(&mut self, records: usize, now: Time) -> Option<LeaseId> {
        let has_room = now < self.since + Self::TTL / 2 && self.count < Self::MAX_RECORDS;
        self.count += records;
        has_room.then_some(self.lease)
    }
}

/// The client session of the tasks. Each command is proposed only once.
#[derive(Default)]
struct TaskClient {
    client: Option<ClientId>,
    /// The client that the cluster has forgotten: its commands may still be in the log.
    former: Option<ClientId>,
    next: RequestNumber,
    /// The cluster knows this client.
    known: bool,
    /// The commit index before its first command.
    begun: raft::Index,
}

impl Tasks {
    /// Whether a command of this client belongs to a task.
    pub(super) fn owns(&self, client: ClientId) -> bool {
        let TaskClient {
            client: own,
            former,
            ..
        } = self.session;
        own == Some(client) || former == Some(client)
    }

    /// Whether a write with this id may be in the log. A copy waits for its result.
    fn is_under_way(&self, write_id: WriteId) -> bool {
        self.proposed.values().any(|proposed| match proposed.what {
            Command::Write(_, Some(other)) => other.may_be(write_id),
            _ => false,
        })
    }

    fn write_id_of(&self, token: Token) -> Option<WriteId> {
        match self.tasks.get(&token)?.work {
            Work::Write { write_id, .. } => write_id,
            Work::Recall { write_id, .. } => Some(write_id),
            _ => None,
        }
    }

    /// Whether a task with this write has yet to be proposed.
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

impl Server {
    /// Accepts a task, and returns the read that confirms this leader. A leader that `yields` to another cluster
    /// accepts none.
    pub(crate) fn begin_task(
        &mut self,
        cx: &mut Context,
        task: LeaderTask,
        yields: bool,
    ) -> Option<raft::Input> {
        let LeaderTask {
            token,
            work,
            since,
            until,
        } = task;
        let leads = cx.leads() && !cx.witness && !yields;
        let is_ours = since >= cx.consensus.leads_since && cx.now < until;
        if !leads || !is_ours || self.tasks.tasks.len() >= MAX_TASKS {
            report_end(cx, token, TaskEnd::NotLeader);
            return None;
        }
        let task = Task {
            work,
            until,
            confirmed_in: None,
        };
        self.tasks.tasks.insert(token, task);
        let id = self.next_read();
        self.tasks.confirming.insert(id, token);
        Some(raft::Input::Read(id))
    }

    fn end_task(&mut self, cx: &mut Context, token: Token, end: TaskEnd) {
        let write_id = self.tasks.write_id_of(token);
        if self.tasks.tasks.remove(&token).is_none() {
            return;
        }
        // The answer that nothing was done must stay true, so the copies of the write fail too.
        if let (
            Some(write_id),
            TaskEnd::Busy | TaskEnd::Leased | TaskEnd::Full(_) | TaskEnd::Refused(_),
        ) = (write_id, &end)
        {
            let tokens = self.tasks.tasks.keys().copied();
            let copies = tokens.filter(|other| self.tasks.write_id_of(*other) == Some(write_id));
            for copy in copies.collect::<Vec<_>>() {
                self.tasks.tasks.remove(&copy);
                report_end(cx, copy, end.clone());
            }
        }
        report_end(cx, token, end);
    }

    /// Ends a task that was not proposed. If it is a copy of a proposed write, it reports what is known of that.
    fn give_up(&mut self, cx: &mut Context, token: Token) {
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
                false => done_before(cx, key, *write_id),
            },
            _ => None,
        };
        self.end_task(cx, token, end.unwrap_or(self.end_of_unproposed(cx, token)));
    }

    /// Returns the result of a task that was never proposed.
    ///
    /// Only a leader without a successor can say that nothing was done, because a late copy of the request goes to the
    /// next leader. With lease reads, a node is confirmed even while its successor waits for the lease.
    fn end_of_unproposed(&self, cx: &Context, token: Token) -> TaskEnd {
        let task = self.tasks.tasks.get(&token);
        let is_same_term = task.is_some_and(|task| task.confirmed_in == Some(cx.term()));
        let raft = cx.raft.as_ref();
        let has_lease_reads = raft.is_some_and(|raft| raft.configuration().settings.lease_reads);
        match has_lease_reads || !(cx.leads() && is_same_term) {
            true => TaskEnd::Unknown,
            false => TaskEnd::Busy,
        }
    }

    /// Handles Raft's answer to a read. `leads` says whether a quorum has confirmed this node. Returns whether the read
    /// belonged to a task.
    pub(super) fn task_confirmed(&mut self, cx: &mut Context, id: ReadId, leads: bool) -> bool {
        let Some(token) = self.tasks.confirming.remove(&id) else {
            return false;
        };
        let term = cx.term();
        let Some(task) = self.tasks.tasks.get_mut(&token) else {
            return true;
        };
        if !leads {
            self.end_task(cx, token, TaskEnd::NotLeader);
            return true;
        }
        let end = match &task.work {
            Work::Confirm => TaskEnd::Confirmed,
            Work::Range(range) => TaskEnd::Range(cx.store.range(range)),
            Work::Members => TaskEnd::Members {
                members: cx.members(),
                term,
                metric: cx.metric,
            },
            Work::Write { .. } | Work::Recall { .. } => {
                task.confirmed_in = Some(term);
                self.tasks.ready.push_back(token);
                self.tasks.propose_again(cx.now);
                return true;
            }
        };
        self.end_task(cx, token, end);
        true
    }

    pub(crate) fn has_tasks_to_propose(&self, now: Time) -> bool {
        self.tasks.propose_at.is_some_and(|at| at <= now)
    }

    /// Proposes the writes that a quorum has confirmed.
    pub(crate) fn propose_tasks(
        &mut self,
        cx: &mut Context,
        told_revision: u64,
        are_claims_frozen: bool,
    ) {
        self.tasks.propose_at = None;
        for token in std::mem::take(&mut self.tasks.ready) {
            self.propose_task(cx, told_revision, are_claims_frozen, token);
        }
    }

    fn propose_task(
        &mut self,
        cx: &mut Context,
        told_revision: u64,
        are_claims_frozen: bool,
        token: Token,
    ) {
        let Some(task) = self.tasks.tasks.get(&token) else {
            return;
        };
        // The voters that confirmed us may have elected a successor, which has done other writes since.
        if !cx.leads() || task.confirmed_in != Some(cx.term()) {
            return self.give_up(cx, token);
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
            if let Some(end) = done_before(cx, &key, write_id) {
                return self.end_task(cx, token, end);
            }
            if transaction.is_none() && self.tasks.is_asked_for(write_id) {
                return self.tasks.ready.push_back(token);
            }
        }
        let Some(transaction) = transaction else {
            return self.end_task(cx, token, TaskEnd::Busy);
        };
        if matches!(&task.work, Work::Write { unleased, .. } if cx.store.has_leased_key(unleased)) {
            return self.end_task(cx, token, TaskEnd::Leased);
        }
        let mut write = Write::Transaction(transaction);
        if write.may_begin_claim() && are_claims_frozen {
            return self.end_task(cx, token, TaskEnd::Busy);
        }
        let records = write_id.map_or(0, |write_id| write_id.record_keys().count());
        let is_known_again =
            records == 0 || self.capacity.fits_record(&cx.store, records * RECORD_BYTES);
        let bytes = match self.capacity.fits(&cx.store, cx.is_current(), None, &write) {
            Fits::Yes(bytes) if is_known_again => bytes,
            Fits::No(limit) => return self.end_task(cx, token, TaskEnd::Full(limit)),
            // Records expire after a minute, which frees their room.
            Fits::Yes(_) | Fits::NotYet => {
                self.tasks.ready.push_back(token);
                return self.tasks.propose_again(cx.now + SOON);
            }
        };
        if let (Some(write_id), Write::Transaction(transaction)) = (write_id, &mut write) {
            let Some(lease) = self.lease_for_records(cx, records) else {
                return self.tasks.ready.push_back(token);
            };
            transaction.then.extend(write_id.records(true, lease));
            transaction.otherwise.extend(write_id.records(false, lease));
        }
        self.prepare_write(cx, told_revision, &write);
        self.propose_for_tasks(cx, Command::Write(token, write_id), write, bytes);
    }

    /// Returns a lease with room for `more` records, or proposes a new one.
    fn lease_for_records(&mut self, cx: &mut Context, more: usize) -> Option<LeaseId> {
        let (now, since) = (cx.now, cx.consensus.leads_since);
        let records = self.tasks.records.as_mut().filter(|it| it.since >= since);
        if let Some(lease) = records.and_then(|records| records.take(more, now)) {
            return Some(lease);
        }
        let term = cx.term();
        let mut proposed = self.tasks.proposed.values();
        let is_grant = |p: &Proposed| p.term == term && matches!(p.what, Command::Grant);
        if !proposed.any(is_grant) {
            let ttl_ms = RecordLease::TTL.as_millis() as u64;
            self.propose_for_tasks(cx, Command::Grant, Write::Grant { ttl_ms }, 0);
        }
        None
    }

    /// Proposes a command that adds at most `bytes` to the state.
    fn propose_for_tasks(&mut self, cx: &mut Context, what: Command, write: Write, bytes: usize) {
        let term = cx.term();
        let commit_index = cx.raft.as_ref().map(Raft::commit_index);
        let session = &mut self.tasks.session;
        let client = match session.client {
            Some(client) => client,
            None => {
                session.begun = session.begun.max(commit_index.unwrap_or_default());
                *session.client.insert(ClientId(cx.endpoint.nonces.draw()))
            }
        };
        session.next = session.next.next();
        let (number, begun) = (session.next, session.begun);
        let oldest = self.tasks.proposed.keys().next().copied();
        let settled = session.known.then(|| oldest.unwrap_or(number));
        let tag = super::draw_lease_tag(cx, &write);
        let command = command::tagged_command(client, number, settled, Some(begun), write, tag);
        self.propose_write(cx, command, bytes);
        self.tasks.proposed.insert(number, Proposed { term, what });
    }

    /// A command of a task is applied. That may be after this node has lost the lead.
    pub(super) fn task_applied(
        &mut self,
        cx: &mut Context,
        client: ClientId,
        number: RequestNumber,
        answer: Answer,
    ) {
        let Some(Proposed { what, .. }) = self.tasks.proposed.remove(&number) else {
            return;
        };
        self.tasks.propose_again(cx.now);
        let session = &mut self.tasks.session;
        match answer {
            // The command had no effect, so it is proposed again in a new session.
            Answer::SessionForgotten(at) if session.client == Some(client) => {
                *session = TaskClient {
                    client: None,
                    former: Some(client),
                    known: false,
                    begun: at,
                    next: session.next,
                };
                return self.requeue(what);
            }
            Answer::SessionForgotten(_) => return self.requeue(what),
            _ => session.known |= session.client == Some(client),
        }
        let token = match (what, &answer) {
            (Command::Write(token, _), _) => token,
            (Command::Grant, Answer::Granted(grant)) => {
                self.tasks.records = Some(RecordLease::new(grant.lease, cx.now));
                return;
            }
            (Command::Grant, _) => return self.refuse_identified_writes(cx),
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
                    found: without_value(cx, key),
                    results: done.results,
                    repeated: false,
                }
            }
            // A client has ended the lease of the records.
            Answer::NoSuchLease => {
                self.tasks.records = None;
                return self.requeue(what);
            }
            Answer::Full(limit) => TaskEnd::Full(limit),
            Answer::Refused(why) => TaskEnd::Refused(why),
            Answer::Busy => TaskEnd::Busy,
            _ => TaskEnd::Unknown,
        };
        self.end_task(cx, token, end);
    }

    /// No lease for records was granted, so the writes that need one fail.
    fn refuse_identified_writes(&mut self, cx: &mut Context) {
        for token in std::mem::take(&mut self.tasks.ready) {
            match self.tasks.write_id_of(token) {
                None => self.tasks.ready.push_back(token),
                Some(_) => self.give_up(cx, token),
            }
        }
    }

    /// A command of a task did not get into the log.
    pub(super) fn task_refused(
        &mut self,
        cx: &mut Context,
        number: RequestNumber,
        refusal: Refusal,
    ) {
        let Some(Proposed { what, .. }) = self.tasks.proposed.remove(&number) else {
            return;
        };
        if let (Refusal::TooLarge { limit }, Command::Write(token, _)) = (refusal, what) {
            let why = format!("a change has at most {limit} bytes");
            return self.end_task(cx, token, TaskEnd::Refused(why));
        }
        self.requeue(what);
        self.tasks.propose_again(cx.now + SOON);
    }

    fn requeue(&mut self, what: Command) {
        if let Command::Write(token, _) = what
            && self.tasks.tasks.contains_key(&token)
        {
            self.tasks.ready.push_back(token);
        }
    }

    /// This node has lost the lead. The writes that it has proposed may still be committed, and the others never are.
    pub(super) fn abandon_tasks(&mut self, cx: &mut Context) {
        self.tasks.records = None;
        for token in std::mem::take(&mut self.tasks.ready) {
            self.give_up(cx, token);
        }
    }

    pub(crate) fn expire_tasks(&mut self, cx: &mut Context) {
        let now = cx.now;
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
                (true, _) => self.end_task(cx, token, TaskEnd::Unknown),
                (false, Some(_)) => self.give_up(cx, token),
                (false, None) => self.end_task(cx, token, TaskEnd::NotLeader),
            }
        }
        self.forget_proposed(cx);
    }

    /// Forgets the commands of earlier terms that no task waits for. Those of this term stay, since copies may still
    /// arrive.
    fn forget_proposed(&mut self, cx: &Context) {
        let leading = cx.leads().then(|| cx.term());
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

    pub(super) fn tasks_deadline(&self) -> Option<Time> {
        let tasks = self.tasks.tasks.values();
        let until = tasks.map(|task| task.until).min();
        let propose_at = self
            .tasks
            .propose_at
            .filter(|_| !self.tasks.ready.is_empty());
        [until, propose_at].into_iter().flatten().min()
    }
}

fn report_end(cx: &mut Context, token: Token, end: TaskEnd) {
    cx.effects.push(Effect::TaskDone { token, end });
}

/// The result of an earlier copy of the write, if there was one.
fn done_before(cx: &Context, key: &Bytes, write_id: WriteId) -> Option<TaskEnd> {
    let names = [Some(write_id.name), write_id.other_name]
        .into_iter()
        .flatten();
    let records = names.filter_map(|name| cx.store.pair(&record_key(name)));
    let record = records.max_by_key(|record| record.modified)?;
    // The record may belong to another write with the same name.
    let applied = write_id.recorded(&record.value)?;
    Some(TaskEnd::Written {
        applied,
        revision: match applied {
            true => record.modified,
            false => cx.store.revision(),
        },
        found: without_value(cx, key),
        results: Vec::new(),
        repeated: true,
    })
}

fn without_value(cx: &Context, key: &Bytes) -> RangeReading {
    cx.store
        .range(&RangeRequest::keys(KeyRange::Key(key.clone())))
}
