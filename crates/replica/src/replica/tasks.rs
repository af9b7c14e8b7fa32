//! What a node does as the leader, or not at all.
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

use super::room::Fits;
use super::*;
use crate::hash::digest;
use crate::state::pair::PAIR_OVERHEAD;
use crate::state::{Action, ActionResult, KeyRange, RangeReading, Transaction};
use crate::wire::{Members, Write};

/// What the keys of records begin with.
const RECORDS: &[u8] = b"_/request/";

/// What a record takes of the state.
const RECORD_BYTES: usize = RECORDS.len() + 16 + 17 + PAIR_OVERHEAD;

/// How soon to propose again what the leader had no room for.
const SOON: Duration = Duration::from_millis(30);

/// How many tasks there may be at once.
const MAX_TASKS: usize = 4_096;

/// Something to be done by this node as the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaderTask {
    /// The caller's mark, given back at the end.
    pub token: Token,
    /// What is to be done.
    pub work: Work,
    /// It was asked for no earlier than this.
    pub since: Time,
    /// It is not begun at or after this, and then ends at the latest.
    pub until: Time,
}

/// What a leader can be asked to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Work {
    /// Nothing: to know that it leads is enough.
    Confirm,
    /// Lists the members of the cluster.
    Members,
    /// Reads keys.
    Range(RangeRequest),
    /// Changes keys.
    Write {
        /// The key to read if the conditions do not hold.
        key: Bytes,
        /// The change.
        transaction: Transaction,
        /// Nothing is done if a key in one of these ranges has a lease.
        unleased: Vec<KeyRange>,
        /// What tells it from other writes; `None`: nothing does.
        mark: Option<Mark>,
    },
    /// Does no write, and tells what a copy of it has come to, if one came before: else
    /// [`TaskEnd::Busy`].
    Recall {
        /// Its key.
        key: Bytes,
        /// What tells it from others.
        mark: Mark,
    },
}

/// What a write is known again by.
#[derive(Clone, Copy, Debug, Eq)]
pub struct Mark {
    /// What its sender called it. A sender may call several writes the same.
    pub name: [u8; 16],
    /// What it says.
    pub words: [u8; 16],
    /// Another name under which the same write may have been recorded.
    pub other_name: Option<[u8; 16]>,
    /// Another name under which it is recorded too.
    pub also_recorded_as: Option<[u8; 16]>,
}

impl PartialEq for Mark {
    fn eq(&self, other: &Mark) -> bool {
        (self.name, self.words) == (other.name, other.words)
    }
}

/// What a task has come to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TaskEnd {
    /// This node led.
    Confirmed,
    /// The members of the cluster.
    Members {
        /// They.
        members: Members,
        /// In which term.
        term: Term,
        /// The leader's metric.
        metric: Metric,
    },
    /// The keys.
    Range(RangeReading),
    /// The write has been looked at, now or as the copy of an earlier one.
    Written {
        /// Its conditions held, and the key is changed.
        applied: bool,
        /// The revision that it made; where it made none, the state's.
        revision: u64,
        /// Where it is not applied, the key as it stands, without its value.
        found: RangeReading,
        /// The results of its actions; none for a copy.
        results: Vec<ActionResult>,
        /// It had been done before.
        repeated: bool,
    },
    /// A key that the write would change has a lease: nothing was done.
    Leased,
    /// This node does not lead, or cannot tell: nothing was done, and nothing is to be said.
    NotLeader,
    /// The leader had no room for the write, or was replaced before it had: nothing was done.
    Busy,
    /// The state is full: nothing was done.
    Full(u64),
    /// It cannot be done, for this reason.
    Refused(String),
    /// The write was proposed, and whether it was done is not known.
    Unknown,
}

/// The tasks under way.
#[derive(Default)]
pub(super) struct Tasks {
    /// Since when this node leads, while it does, or when it last began to.
    pub(super) leads_since: Time,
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
    Write(Token, Option<Mark>),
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
    /// Its client before the cluster forgot that one: commands of it may still be in the log.
    former: Option<ClientId>,
    next: RequestNumber,
    /// The cluster has it.
    known: bool,
    /// How far the log had come before its first command.
    begun: raft::Index,
}

impl Tasks {
    /// Whether it is a command of a task.
    pub(super) fn owns(&self, client: ClientId) -> bool {
        let Session {
            client: own,
            former,
            ..
        } = self.session;
        own == Some(client) || former == Some(client)
    }

    /// Whether a write of this name is in the log, or may be: a copy waits for what comes of it.
    fn is_under_way(&self, mark: Mark) -> bool {
        self.proposed.values().any(|proposed| match proposed.what {
            Command::Write(_, Some(other)) => other.may_be(mark),
            _ => false,
        })
    }

    fn mark_of(&self, token: Token) -> Option<Mark> {
        match self.tasks.get(&token)?.work {
            Work::Write { mark, .. } => mark,
            Work::Recall { mark, .. } => Some(mark),
            _ => None,
        }
    }

    /// Whether such a write is yet to be proposed.
    fn is_asked_for(&self, mark: Mark) -> bool {
        let asks = |task: &Task| match &task.work {
            Work::Write { mark: other, .. } => *other == Some(mark),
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
    pub(super) fn begin_task(&mut self, task: LeaderTask) {
        let LeaderTask {
            token,
            work,
            since,
            until,
        } = task;
        let leads = self.leads() && !self.witness && !self.yields();
        let is_ours = since >= self.tasks.leads_since && self.now < until;
        if !leads || !is_ours || self.tasks.tasks.len() >= MAX_TASKS {
            return self.task_ended(token, TaskEnd::NotLeader);
        }
        let task = Task {
            work,
            until,
            confirmed_in: None,
        };
        self.tasks.tasks.insert(token, task);
        self.last_read = self.last_read.next();
        let id = self.last_read;
        self.tasks.confirming.insert(id, token);
        self.consensus(raft::Input::Read(id));
    }

    fn task_ended(&mut self, token: Token, end: TaskEnd) {
        self.effects.push(Effect::TaskDone { token, end });
    }

    fn end_task(&mut self, token: Token, end: TaskEnd) {
        let mark = self.tasks.mark_of(token);
        if self.tasks.tasks.remove(&token).is_none() {
            return;
        }
        // The answer that nothing was done has to stay true: copies of the write are not done either.
        if let (
            Some(mark),
            TaskEnd::Busy | TaskEnd::Leased | TaskEnd::Full(_) | TaskEnd::Refused(_),
        ) = (mark, &end)
        {
            let tokens = self.tasks.tasks.keys().copied();
            let copies = tokens.filter(|other| self.tasks.mark_of(*other) == Some(mark));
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
                    mark: Some(mark),
                    ..
                }
                | Work::Recall { key, mark },
            ) => match self.tasks.is_under_way(*mark) {
                true => Some(TaskEnd::Unknown),
                false => self.done_before(key, *mark),
            },
            _ => None,
        };
        self.end_task(token, end.unwrap_or(TaskEnd::Busy));
    }

    /// A quorum has confirmed that this node leads, or it has not. True if that was for a task.
    pub(super) fn task_confirmed(&mut self, id: ReadId, leads: bool) -> bool {
        let Some(token) = self.tasks.confirming.remove(&id) else {
            return false;
        };
        let term = self.term();
        let Some(task) = self.tasks.tasks.get_mut(&token) else {
            return true;
        };
        if !leads {
            self.end_task(token, TaskEnd::NotLeader);
            return true;
        }
        let end = match &task.work {
            Work::Confirm => TaskEnd::Confirmed,
            Work::Range(range) => TaskEnd::Range(self.store.range(range)),
            Work::Members => TaskEnd::Members {
                members: self.members(),
                term,
                metric: self.metric,
            },
            Work::Write { .. } | Work::Recall { .. } => {
                task.confirmed_in = Some(term);
                self.tasks.ready.push_back(token);
                self.tasks.propose_again(self.now);
                return true;
            }
        };
        self.end_task(token, end);
        true
    }

    /// Proposes the writes that are confirmed, and ends what has had its time.
    pub(super) fn see_to_tasks(&mut self) {
        self.expire_tasks();
        if self.tasks.propose_at.is_none_or(|at| self.now < at) {
            return;
        }
        self.tasks.propose_at = None;
        let older_build = match self.is_mixed() {
            true => self.older_build(),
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
        if !self.leads() || task.confirmed_in != Some(self.term()) {
            return self.give_up(token);
        }
        let (key, transaction, mark) = match &task.work {
            Work::Write {
                key,
                transaction,
                mark,
                ..
            } => (key.clone(), Some(transaction.clone()), *mark),
            Work::Recall { key, mark } => (key.clone(), None, Some(*mark)),
            _ => return,
        };
        if let Some(mark) = mark {
            if self.tasks.is_under_way(mark) {
                return self.tasks.ready.push_back(token);
            }
            if let Some(end) = self.done_before(&key, mark) {
                return self.end_task(token, end);
            }
            if transaction.is_none() && self.tasks.is_asked_for(mark) {
                return self.tasks.ready.push_back(token);
            }
        }
        let Some(transaction) = transaction else {
            return self.end_task(token, TaskEnd::Busy);
        };
        if matches!(&task.work, Work::Write { unleased, .. } if self.store.has_leased_key(unleased))
        {
            return self.end_task(token, TaskEnd::Leased);
        }
        let mut write = Write::Transaction(transaction);
        if write.may_begin_claim() && self.are_claims_frozen() {
            return self.end_task(token, TaskEnd::Busy);
        }
        let records = mark.map_or(0, |mark| mark.record_keys().count());
        let is_known_again = records == 0 || self.fits_record(records * RECORD_BYTES);
        let bytes = match self.fits(None, &write) {
            Fits::Yes(bytes) if is_known_again => bytes,
            Fits::No(limit) => return self.end_task(token, TaskEnd::Full(limit)),
            // Records go after a minute.
            Fits::Yes(_) | Fits::NotYet => {
                self.tasks.ready.push_back(token);
                return self.tasks.propose_again(self.now + SOON);
            }
        };
        if let (Some(mark), Write::Transaction(transaction)) = (mark, &mut write) {
            let Some(lease) = self.lease_for_records(records) else {
                return self.tasks.ready.push_back(token);
            };
            transaction.then.extend(mark.records(true, lease));
            transaction.otherwise.extend(mark.records(false, lease));
        }
        self.propose_for_tasks(Command::Write(token, mark), write, bytes);
    }

    /// What the same write has come to, if there was one.
    fn done_before(&self, key: &Bytes, mark: Mark) -> Option<TaskEnd> {
        let names = [Some(mark.name), mark.other_name].into_iter().flatten();
        let records = names.filter_map(|name| self.store.pair(&record_key(name)));
        let record = records.max_by_key(|record| record.modified)?;
        // A record of another write that has the same name says nothing of this one.
        let applied = mark.recorded(&record.value)?;
        Some(TaskEnd::Written {
            applied,
            revision: match applied {
                true => record.modified,
                false => self.store.revision(),
            },
            found: self.without_value(key),
            results: Vec::new(),
            repeated: true,
        })
    }

    fn without_value(&self, key: &Bytes) -> RangeReading {
        self.store.range(&RangeRequest {
            keys_only: true,
            ..RangeRequest::all(KeyRange::Key(key.clone()))
        })
    }

    /// The lease for so many more records; `None`: it is being granted.
    fn lease_for_records(&mut self, more: usize) -> Option<LeaseId> {
        let (now, since) = (self.now, self.tasks.leads_since);
        let records = self.tasks.records.as_mut().filter(|it| it.since >= since);
        if let Some(lease) = records.and_then(|records| records.take(more, now)) {
            return Some(lease);
        }
        let term = self.term();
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
        let term = self.term();
        let commit_index = self.raft.as_ref().map(Raft::commit_index);
        let session = &mut self.tasks.session;
        let client = match session.client {
            Some(client) => client,
            None => {
                session.begun = session.begun.max(commit_index.unwrap_or_default());
                *session.client.insert(ClientId(self.endpoint.nonces.draw()))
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
        self.tasks.propose_again(self.now);
        let session = &mut self.tasks.session;
        match answer {
            // It was proposed once, and refused: it is proposed anew, in another session.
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
                self.tasks.records = Some(RecordLease::new(grant.lease, self.now));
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
    pub(super) fn task_refused(&mut self, number: RequestNumber, refusal: Refusal) {
        let Some(Proposed { what, .. }) = self.tasks.proposed.remove(&number) else {
            return;
        };
        if let (Refusal::TooLarge { limit }, Command::Write(token, _)) = (refusal, what) {
            let why = format!("a change has at most {limit} bytes");
            return self.end_task(token, TaskEnd::Refused(why));
        }
        self.not_proposed(what);
        self.tasks.propose_again(self.now + SOON);
    }

    fn not_proposed(&mut self, what: Command) {
        if let Command::Write(token, _) = what
            && self.tasks.tasks.contains_key(&token)
        {
            self.tasks.ready.push_back(token);
        }
    }

    /// This node does not lead any more: what was not proposed is not done, and what was may be.
    pub(super) fn tasks_lose_the_lead(&mut self) {
        self.tasks.records = None;
        for token in std::mem::take(&mut self.tasks.ready) {
            self.give_up(token);
        }
    }

    fn expire_tasks(&mut self) {
        let now = self.now;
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
        let leading = self.leads().then(|| self.term());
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

fn record_key(name: [u8; 16]) -> Bytes {
    [RECORDS, &name].concat().into()
}

impl Mark {
    /// Of digests of its name and of its words.
    pub(crate) fn of(name: [u8; 32], words: [u8; 32]) -> Mark {
        let half = |digest: [u8; 32]| digest[..16].try_into().expect("half of 32 bytes");
        Mark {
            name: half(name),
            words: half(words),
            other_name: None,
            also_recorded_as: None,
        }
    }

    /// The same write, also looked for under this name.
    pub(crate) fn or_called(self, other: [u8; 32]) -> Mark {
        let other_name = Some(Mark::of(other, other).name);
        Mark { other_name, ..self }
    }

    /// The same write, also recorded under this name.
    pub(crate) fn also_recorded_as(self, other: [u8; 32]) -> Mark {
        let also_recorded_as = Some(Mark::of(other, other).name);
        Mark {
            also_recorded_as,
            ..self
        }
    }

    /// Whether the records of one are looked at for the other.
    fn may_be(self, other: Mark) -> bool {
        self.name == other.name
            || self.other_name == Some(other.name)
            || other.other_name == Some(self.name)
    }

    /// Of a request that its sender calls `id`, over another way than MQTT.
    pub fn of_request(sender: &str, id: &str, request: &[u8]) -> Mark {
        Mark::of(
            digest(&[sender.as_bytes(), id.as_bytes()]),
            digest(&[request]),
        )
    }

    /// The key of its record.
    pub fn record_key(self) -> Bytes {
        record_key(self.name)
    }

    fn record_keys(self) -> impl Iterator<Item = Bytes> {
        let names = [Some(self.name), self.also_recorded_as];
        names.into_iter().flatten().map(record_key)
    }

    /// Keeps what came of a write.
    pub fn records(self, applied: bool, lease: LeaseId) -> impl Iterator<Item = Action> {
        let value: Bytes = [&[u8::from(applied)], &self.words[..]].concat().into();
        self.record_keys().map(move |key| Action::Put {
            key,
            value: value.clone(),
            lease: Some(lease),
        })
    }

    /// What came of this write, where a record says so; `None` where it is of another with this name.
    pub fn recorded(self, record: &[u8]) -> Option<bool> {
        let (applied, words) = record.split_first()?;
        (words == self.words).then_some(*applied == 1)
    }
}
