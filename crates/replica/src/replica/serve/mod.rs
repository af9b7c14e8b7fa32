//! Answers requests on the leader, and sends those of local callers to the leader.
//!
//! A write is checked against the state's size limit (`room.rs`), appended to the log, and answered
//! once it is applied. A read waits until a quorum has confirmed the leader
//! (`unconfirmed_reads.rs`). `lease_clock.rs` expires leases, and `watches/` delivers changes.

pub(super) mod asked;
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
use std::time::Duration;

use protocol::name::Name;
use protocol::wire::{
    Answer, Body, GatherHint, MAX_VALUE, Operation, Reply, Request, Write, command,
};
use raft::{ClientId, ReadId, Refusal, RequestNumber, Role};

use crate::client::requests::older_leader;
use crate::interface::Effect;
use crate::replica::Replica;
use asked::{Asked, Origin, Read};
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
        let asked = Asked {
            origin,
            client,
            number,
        };
        if let Some(refused) = self.refused_at_once(&operation) {
            return self.reply(&asked, refused);
        }
        match operation {
            // A retry of what is under way waits with it.
            Operation::Write(_) if self.serving.waiting.contains_key(&(client, number)) => {
                self.serving.waiting.insert((client, number), asked.origin);
            }
            Operation::Write(write) => match self.room.fits(
                &self.store,
                self.is_current(),
                Some((client, number)),
                &write,
            ) {
                Fits::Yes(bytes) => {
                    self.prepare_token(&write);
                    self.announce_keys(&write);
                    let begun = begun.filter(|_| !self.is_mixed());
                    self.serving.waiting.insert((client, number), asked.origin);
                    let command = command::command(client, number, settled, begun, write);
                    self.propose_write(command, bytes);
                }
                Fits::NotYet => self.reply(&asked, Answer::Busy),
                Fits::No(limit) => self.read(asked, Read::Full(limit)),
            },
            Operation::Change(change, lease) => self.on_change(asked, &change, lease),
            Operation::Transfer(to) => self.on_transfer(asked, &to),
            Operation::KeepAlive(lease)
                if self.ask_pair(|pair, node| pair.renews_alone(node, lease)) =>
            {
                let answer = self.keep_alive(lease);
                self.reply(&asked, answer);
            }
            Operation::KeepAlive(lease) => match self.renew_before_commit(lease) {
                Some(answer) => self.reply(&asked, answer),
                None => self.gather(asked, lease),
            },
            read => self.read(asked, Read::Operation(read)),
        }
    }

    pub(super) fn has_state(&self) -> bool {
        self.raft.is_some() && self.store.applied() > raft::Index(0)
    }

    /// Whether this node has applied an entry of the present term, and thus all that earlier leaders committed.
    pub(super) fn is_current(&self) -> bool {
        self.consensus.applied_term == self.term()
    }

    pub(super) fn watch_server(&mut self) -> watches::WatchServer<'_> {
        watches::WatchServer {
            has_state: self.has_state(),
            watches: &mut self.watches,
            store: &self.store,
            endpoint: &mut self.endpoint,
            effects: &mut self.effects,
            witness: self.witness,
            now: self.now,
        }
    }

    /// Proposes a write that fits.
    pub(super) fn propose_write(&mut self, command: raft::Command, bytes: usize) {
        let write = (command.client, command.request);
        self.room.promise(write, bytes);
        self.consensus.proposals.push(command);
    }

    /// Proposes a write of the leader's own, and returns its request number.
    pub(crate) fn propose_own(&mut self, write: Write) -> RequestNumber {
        self.consensus.last_own = self.consensus.last_own.next();
        self.consensus
            .proposals
            .push(command::own_command(self.consensus.last_own, write));
        self.consensus.last_own
    }

    /// The answer to a request that this node does not take.
    fn refused_at_once(&self, operation: &Operation) -> Option<Answer> {
        if self.role() != Some(Role::Leader) || self.witness {
            let me = &self.endpoint.name;
            let leader = self.leader().filter(|leader| leader != me);
            return Some(Answer::NotLeader(leader.map(|name| name.to_string())));
        }
        if self.split_brain.is_split() {
            return Some(self.split_brain.not_while_contested());
        }
        // Clients cannot tell two histories of one cluster apart. A node of `elect` is about to join the other one, and
        // its own program's requests have to wait for that.
        let waits = self.mode.is_elect() && operation.uses_user_keys();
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
        if let Some(refusal) = self.refusal_without_backing(operation) {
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
        if let Some(too_large) = self.too_large_for_older(write) {
            return Some(Answer::Refused(too_large.to_string()));
        }
        // A write that an older build cannot apply is not logged while one is online.
        if write.version() > 1 && self.is_mixed() {
            let why = self.older_build();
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
    fn read(&mut self, asked: Asked, read: Read) {
        self.serving.unconfirmed_reads.push(asked, read);
    }

    pub(super) fn answer_write(&mut self, client: ClientId, number: RequestNumber, answer: Answer) {
        if self.tasks.owns(client) {
            return self.task_applied(client, number, answer);
        }
        if let Some(origin) = self.serving.waiting.remove(&(client, number)) {
            let asked = Asked {
                origin,
                client,
                number,
            };
            self.reply(&asked, answer);
        }
    }

    pub(super) fn answer_read(&mut self, id: ReadId) {
        if self.task_confirmed(id, true) {
            return;
        }
        for (asked, read) in self.serving.unconfirmed_reads.take(id) {
            let may_be_large = matches!(&read, Read::Operation(read) if read.has_large_answer());
            if may_be_large && asked.origin != Origin::Local {
                self.serving.confirmed_reads.push(asked, read);
                continue;
            }
            let gather = match read {
                Read::KeepAlive(_, gather) => gather,
                Read::Operation(_) | Read::Full(_) => None,
            };
            let answer = self.answer_to(read);
            self.reply_with(&asked, answer, gather);
        }
    }

    /// The answer to a read that a quorum has confirmed.
    fn answer_to(&mut self, read: Read) -> Answer {
        match read {
            Read::Operation(Operation::Members) => self.members_answer(),
            Read::KeepAlive(lease, _) => self.keep_alive(lease),
            Read::Operation(Operation::Lease(lease)) => {
                self.lease_clock.status(lease, &self.store, self.now)
            }
            Read::Operation(read) => self.store.read(&read),
            Read::Full(limit) => Answer::Full(limit),
        }
    }

    pub(super) fn refuse_read(&mut self, id: ReadId, refusal: Refusal) {
        if self.task_confirmed(id, false) {
            return;
        }
        for (asked, _) in self.serving.unconfirmed_reads.take(id) {
            let answer = self.refusal(refusal);
            self.reply(&asked, answer);
        }
    }

    pub(super) fn refusal(&self, refusal: Refusal) -> Answer {
        match refusal {
            Refusal::Busy => Answer::Busy,
            Refusal::TooLarge { limit } => Answer::TooLarge(limit as u64),
            Refusal::NotLeader { leader } => {
                let name = leader.and_then(|key| self.name_of(key));
                Answer::NotLeader(name.map(|name| name.to_string()))
            }
        }
    }

    pub(super) fn reply(&mut self, asked: &Asked, answer: Answer) {
        self.reply_with(asked, answer, None);
    }

    fn reply_with(&mut self, asked: &Asked, answer: Answer, gather: Option<GatherHint>) {
        let (client, number) = (asked.client, asked.number);
        let reply = |answer| Reply {
            gather,
            ..Reply::new(client, number, answer)
        };
        let Origin::Remote(name) = &asked.origin else {
            return self.on_reply(reply(answer));
        };
        let speaks = || self.endpoint.peers.speaks_as(name);
        let answer = match answer {
            Answer::SessionForgotten(_) if speaks().is_some_and(|version| version < 2) => {
                Answer::SessionExpired
            }
            answer => answer,
        };
        let mut body = Body::Reply(reply(answer));
        if let Err(too_large) = self.endpoint.reaches(name, &body) {
            body = Body::Reply(reply(Answer::TooLarge(too_large.max as u64)));
        }
        self.endpoint.send(name, &body);
    }

    pub(super) fn on_reply(&mut self, reply: Reply) {
        if let Some((token, result)) = self.requests.on_reply(reply, self.now) {
            if let Ok(Answer::Granted(granted)) = &result {
                self.split_brain
                    .on_lease_granted(self.now + Duration::from_millis(granted.ttl_ms));
            }
            self.effects.push(Effect::Done { token, result });
        }
    }

    fn ask_leader(&mut self, leader: &Name, request: Request) {
        let (client, number) = (request.client, request.number);
        let request = Body::Request(request);
        if let Err(too_large) = self.endpoint.reaches(leader, &request) {
            if let Some((token, error)) = self.requests.refuse(number, &too_large) {
                let result = Err(error);
                self.effects.push(Effect::Done { token, result });
            }
            return;
        }
        if !self.endpoint.is_too_old(leader, &request) {
            return self.endpoint.send(leader, &request);
        }
        let why = self.older_build();
        let answer = Answer::NotYet(why.unwrap_or_else(|| older_leader(leader)));
        self.on_reply(Reply::new(client, number, answer));
    }

    pub(super) fn send_requests(&mut self) {
        let mut ended = self.requests.expire(self.now);
        // Only a leader holds a lease, so no fenced request is ever forwarded.
        if self.requests.has_fenced() {
            ended.extend(self.requests.end_fenced(self.held_epoch()));
        }
        for (token, error) in ended {
            self.effects.push(Effect::Done {
                token,
                result: Err(error),
            });
        }
        if let Some(raft) = &self.raft {
            self.requests.learn(raft.commit_index());
        }
        // Without a leader no request is sent, so that none is in doubt.
        let Some(leader) = self.leader() else {
            return;
        };
        for request in self.requests.due(self.now) {
            match leader == self.endpoint.name {
                true => self.serve(request, Origin::Local),
                false => self.ask_leader(&leader, request),
            }
        }
    }
}
