//! Answers requests on the leader, and sends those of local callers to the leader.
//!
//! A write is checked against the state's size limit (`room.rs`), appended to the log, and answered
//! once it is applied. A read waits until a quorum has confirmed the leader
//! (`unconfirmed_reads.rs`). `lease_clock.rs` expires leases, and `watches/` delivers changes.

mod confirmed_reads;
pub(super) mod gathering;
pub(super) mod lease_clock;
mod leases;
pub(super) mod room;
pub(super) mod tasks;
pub(super) mod tokens;
mod unconfirmed_reads;
pub(super) mod watches;

use std::collections::BTreeMap;

use protocol::state::LeaseId;
use protocol::wire::{Answer, GatherHint, MAX_VALUE, Operation, Request, Write, command};
use raft::{ClientId, ReadId, Refusal, RequestNumber, Role};

use crate::context::{Origin, Requester};
use crate::interface::Effect;
use crate::replica::Replica;
use confirmed_reads::ConfirmedReads;
use room::Fits;
use unconfirmed_reads::UnconfirmedReads;

/// How many requests a leader has under way for others.
const MAX_WAITING: usize = 65_536;

/// The requests that a leader has taken and not yet answered.
#[derive(Default)]
pub(super) struct Serving {
    /// The writes that are under way, and where their answers go.
    waiting: BTreeMap<(ClientId, RequestNumber), Origin>,
    unconfirmed_reads: UnconfirmedReads,
    confirmed_reads: ConfirmedReads,
    /// The newest confirmation that was asked of a quorum.
    last_read: ReadId,
}

impl Serving {
    fn len(&self) -> usize {
        self.waiting.len() + self.unconfirmed_reads.len() + self.confirmed_reads.len()
    }

    fn next_read(&mut self) -> ReadId {
        self.last_read = self.last_read.next();
        self.last_read
    }

    /// This node leads no more: the clients whose requests waited here ask the next leader.
    pub(super) fn clear(&mut self) {
        self.waiting.clear();
        self.confirmed_reads.clear();
    }
}

impl Replica {
    /// Answers a request, or sees to it that it will be answered.
    pub(super) fn serve(&mut self, request: Request, origin: Origin) {
        let Request {
            client,
            number,
            settled,
            operation,
            begun,
        } = request;
        let requester = Requester {
            origin,
            client,
            number,
        };
        if let Some(refused) = self.refused_at_once(&operation) {
            return self.cx.reply(&requester, refused);
        }
        match operation {
            // A retry of what is under way waits with it.
            Operation::Write(_) if self.serving.waiting.contains_key(&(client, number)) => {
                self.serving
                    .waiting
                    .insert((client, number), requester.origin);
            }
            Operation::Write(write) => match self.room.fits(
                &self.cx.store,
                self.cx.is_current(),
                Some((client, number)),
                &write,
            ) {
                Fits::Yes(bytes) => {
                    self.prepare_token(&write);
                    self.announce_keys(&write);
                    let begun = begun.filter(|_| !self.cx.is_mixed());
                    self.serving
                        .waiting
                        .insert((client, number), requester.origin);
                    let command = command::command(client, number, settled, begun, write);
                    self.propose_write(command, bytes);
                }
                Fits::NotYet => self.cx.reply(&requester, Answer::Busy),
                Fits::No(limit) => self.read(requester, Read::Full(limit)),
            },
            Operation::Change(change, lease) => self.on_change(requester, &change, lease),
            Operation::Transfer(to) => self.on_transfer(requester, &to),
            Operation::KeepAlive(lease)
                if self.ask_pair(|pair, node| pair.renews_alone(node, lease)) =>
            {
                let answer = self.keep_alive(lease);
                self.cx.reply(&requester, answer);
            }
            Operation::KeepAlive(lease) => match self.renew_before_commit(lease) {
                Some(answer) => self.cx.reply(&requester, answer),
                None => self.gather(requester, lease),
            },
            read => self.read(requester, Read::Operation(read)),
        }
    }

    pub(super) fn watch_server(&mut self) -> watches::WatchServer<'_> {
        watches::WatchServer {
            has_state: self.cx.has_state(),
            watches: &mut self.watches,
            store: &self.cx.store,
            endpoint: &mut self.cx.endpoint,
            effects: &mut self.cx.effects,
            witness: self.cx.witness,
            now: self.cx.now,
        }
    }

    /// Proposes a write that fits.
    pub(super) fn propose_write(&mut self, command: raft::Command, bytes: usize) {
        let write = (command.client, command.request);
        self.room.promise(write, bytes);
        self.cx.consensus.proposals.push(command);
    }

    /// The answer to a request that this node does not take.
    fn refused_at_once(&self, operation: &Operation) -> Option<Answer> {
        if self.cx.role() != Some(Role::Leader) || self.cx.witness {
            let me = &self.cx.endpoint.name;
            let leader = self.cx.leader().filter(|leader| leader != me);
            return Some(Answer::NotLeader(leader.map(|name| name.to_string())));
        }
        if self.split_brain.is_split() {
            return Some(self.split_brain.not_while_contested());
        }
        // Clients cannot tell two histories of one cluster apart. A node of `elect` is about to join the other one, and
        // its own program's requests have to wait for that.
        let waits = self.cx.mode.is_elect() && operation.uses_user_keys();
        if let Some((leader, _)) = self
            .split_brain
            .senior()
            .filter(|(_, state)| state.is_fork && !waits)
        {
            return Some(Answer::NotLeader(Some(leader.to_string())));
        }
        // The cluster's own records stay available, so that its services can stop in order.
        let is_contested =
            self.split_brain.has_foreign_nodes() || self.split_brain.superior().is_some();
        if is_contested
            && operation.uses_user_keys()
            && let Some(refusal) = self.split_brain.refusal_of_keys(&self.situation())
        {
            return Some(refusal);
        }
        if let Some(refusal) = self.backing.refusal(&self.cx, operation) {
            return Some(refusal);
        }
        if !operation.fits() {
            return Some(Answer::TooLarge(MAX_VALUE as u64));
        }
        if self.serving.len() >= MAX_WAITING {
            return Some(Answer::Busy);
        }
        let Operation::Write(write) = operation else {
            return None;
        };
        if let Some(too_large) = self.cx.too_large_for_older(write) {
            return Some(Answer::Refused(too_large.to_string()));
        }
        // A write that an older build cannot apply is not logged while one is online.
        if write.version() > 1 && self.cx.is_mixed() {
            let why = self.cx.older_build();
            let why = why.unwrap_or_else(|| "a node runs an older build".to_owned());
            return Some(Answer::NotYet(why));
        }
        let has_to_wait = match write {
            Write::Grant { .. } => self.yields(),
            _ => write.may_begin_claim() && self.are_claims_frozen(),
        };
        has_to_wait.then(|| match self.awaits_permit() && !self.yields() {
            true => Answer::NotYet("the other node of the pair may have taken over".to_owned()),
            false => self.split_brain.not_while_contested(),
        })
    }

    /// The answer follows once a quorum has confirmed that we lead.
    fn read(&mut self, requester: Requester, read: Read) {
        self.serving.unconfirmed_reads.push(requester, read);
    }

    pub(super) fn answer_write(&mut self, client: ClientId, number: RequestNumber, answer: Answer) {
        if self.tasks.owns(client) {
            return self.task_applied(client, number, answer);
        }
        if let Some(origin) = self.serving.waiting.remove(&(client, number)) {
            let requester = Requester {
                origin,
                client,
                number,
            };
            self.cx.reply(&requester, answer);
        }
    }

    pub(super) fn answer_read(&mut self, id: ReadId) {
        if self.task_confirmed(id, true) {
            return;
        }
        for (requester, read) in self.serving.unconfirmed_reads.take(id) {
            let may_be_large = matches!(&read, Read::Operation(read) if read.has_large_answer());
            if may_be_large && requester.origin != Origin::Local {
                self.serving.confirmed_reads.push(requester, read);
                continue;
            }
            let gather = match read {
                Read::KeepAlive(_, gather) => gather,
                Read::Operation(_) | Read::Full(_) => None,
            };
            let answer = self.answer_to(read);
            self.cx.reply_with(&requester, answer, gather);
        }
    }

    /// The answer to a read that a quorum has confirmed.
    fn answer_to(&mut self, read: Read) -> Answer {
        match read {
            Read::Operation(Operation::Members) => self.cx.members_answer(),
            Read::KeepAlive(lease, _) => self.keep_alive(lease),
            Read::Operation(Operation::Lease(lease)) => {
                self.lease_clock.status(lease, &self.cx.store, self.cx.now)
            }
            Read::Operation(read) => self.cx.store.read(&read),
            Read::Full(limit) => Answer::Full(limit),
        }
    }

    pub(super) fn refuse_read(&mut self, id: ReadId, refusal: Refusal) {
        if self.task_confirmed(id, false) {
            return;
        }
        for (requester, _) in self.serving.unconfirmed_reads.take(id) {
            let answer = self.cx.refusal(refusal);
            self.cx.reply(&requester, answer);
        }
    }

    pub(super) fn send_requests(&mut self) {
        let mut ended = self.cx.requests.expire(self.cx.now);
        // Only a leader holds a lease, so no fenced request is ever forwarded.
        if self.cx.requests.has_fenced() {
            ended.extend(self.cx.requests.end_fenced(self.held_epoch()));
        }
        for (token, error) in ended {
            self.cx.effects.push(Effect::Done {
                token,
                result: Err(error),
            });
        }
        if let Some(raft) = &self.cx.raft {
            self.cx.requests.learn(raft.commit_index());
        }
        // Without a leader no request is sent, so that none is in doubt.
        let Some(leader) = self.cx.leader() else {
            return;
        };
        for request in self.cx.requests.due(self.cx.now) {
            match leader == self.cx.endpoint.name {
                true => self.serve(request, Origin::Local),
                false => self.cx.ask_leader(&leader, request),
            }
        }
    }
}

/// The answer that waits until a quorum has confirmed the leader.
pub(crate) enum Read {
    /// The result of this operation, from the state as it is by then.
    Operation(Operation),
    /// A lease lives on.
    KeepAlive(LeaseId, Option<GatherHint>),
    /// The state has no room for a write: it holds so many bytes.
    Full(u64),
}
