//! Routes requests, and refuses those that other clusters, the pair's peer or the backers do not allow.

use std::time::Duration;

use protocol::state::LeaseId;
use protocol::wire::{Answer, Body, Operation, Request, Write};
use raft::{ReadId, Role};

use crate::context::{Origin, Requester};
use crate::interface::{Effect, LeaderTask, TaskEnd};
use crate::replica::Replica;
use crate::server::Read;

impl Replica {
    /// Answers a request, or passes it to the part that will.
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
        if let Some(refusal) = self.refused_at_once(&operation) {
            return self.cx.reply(&requester, refusal);
        }
        match operation {
            Operation::Write(write) => {
                let told = self.split_brain.told_revision();
                self.server
                    .write(&mut self.cx, told, requester, settled, begun, write);
            }
            Operation::Change(change, lease) => {
                self.with_steering(|steering, cx, facts, roll_call| {
                    steering.on_change(cx, facts, roll_call, requester, &change, lease)
                })
            }
            Operation::Transfer(to) => {
                self.with_steering(|steering, cx, _, _| steering.on_transfer(cx, requester, &to));
            }
            Operation::KeepAlive(lease)
                if self.ask_pair(|pair, node| pair.renews_alone(node, lease)) =>
            {
                let answer = self.keep_alive(lease);
                self.cx.reply(&requester, answer);
            }
            Operation::KeepAlive(lease) => match self.renew_before_commit(lease) {
                Some(answer) => self.cx.reply(&requester, answer),
                None => self.server.on_keep_alive(&self.cx, requester, lease),
            },
            read => self.server.read(requester, Read::Operation(read)),
        }
    }

    /// The answer to a request that this node does not accept.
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
        if self.split_brain.may_be_contested()
            && operation.uses_user_keys()
            && let Some(refusal) = self.split_brain.refusal_of_keys(&self.situation())
        {
            return Some(refusal);
        }
        if operation.uses_unreserved_keys()
            && let Some(why) = self.key_guard.refusal(&self.cx)
        {
            return Some(Answer::NotYet(why));
        }
        let refusal = self.backing.refusal(&self.cx, operation);
        if let Some(refusal) = refusal.or_else(|| self.server.refusal(operation)) {
            return Some(refusal);
        }
        let Operation::Write(write) = operation else {
            return None;
        };
        let has_to_wait = match write {
            Write::Grant { .. } => self.yields(),
            _ => write.may_begin_claim() && self.are_claims_frozen(),
        };
        has_to_wait.then(|| match self.awaits_permit() && !self.yields() {
            true => Answer::NotYet("the other node of the pair may have taken over".to_owned()),
            false => self.split_brain.not_while_contested(),
        })
    }

    /// A quorum has confirmed this leader.
    pub(super) fn answer_reads(&mut self, id: ReadId) {
        for (requester, read) in self.server.take_confirmed(&mut self.cx, id) {
            match read {
                Read::Operation(read) => self.server.answer_read(&mut self.cx, requester, read),
                Read::KeepAlive(lease, gather) => {
                    let answer = self.keep_alive(lease);
                    self.cx.reply_with(&requester, answer, gather);
                }
                Read::Full(limit) => self.cx.reply(&requester, Answer::Full(limit)),
            }
        }
    }

    /// Sends the due requests of local callers to the leader, and fails those whose time is over.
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
        // No request is sent without a leader, so a request that times out meanwhile is known to have had no effect.
        let Some(leader) = self.cx.leader() else {
            return;
        };
        for request in self.cx.requests.due(self.cx.now) {
            match leader == self.cx.endpoint.name {
                true => self.serve(request, Origin::Local),
                false => self.cx.endpoint.send(&leader, &Body::Request(request)),
            }
        }
    }

    /// Renews a lease. The caller has made sure that this node still leads.
    pub(super) fn keep_alive(&mut self, lease: LeaseId) -> Answer {
        let Some(grant) = self.cx.store.grant_of(lease) else {
            return Answer::NoSuchLease;
        };
        let ttl = Duration::from_millis(grant.ttl_ms);
        let must_run_out = self.split_brain.has_outdated_claims(&self.situation())
            || self.ask_pair(|pair, node| pair.lacks_permit_for(ttl, node.raft, node.now));
        if (must_run_out && self.cx.store.holds_claim(lease))
            || self.yields()
            || !self.server.renew(&self.cx, grant)
        {
            return Answer::Busy;
        }
        Answer::Granted(grant)
    }

    /// Renews a claim on a sole voter that cannot commit yet.
    ///
    /// With lease reads, a new leader commits nothing until its predecessor's lease has ended. That wait would stop the
    /// service of a machine whose standby has failed while it led. A sole voter knows that its whole log will be
    /// committed, so it can renew any claim that still exists at the end of the log. The claim gets its full time to
    /// live again when the lease clock starts.
    pub(super) fn renew_before_commit(&self, lease: LeaseId) -> Option<Answer> {
        let waits = self.cx.raft.as_ref()?.waits_as_sole_voter();
        let is_frozen = || self.split_brain.has_cause_to_freeze(&self.situation());
        if !waits || !self.cx.store.holds_claim(lease) || is_frozen() {
            return None;
        }
        let logged = self.situation().logged_state();
        let grant = logged.grant_of(lease)?;
        (logged.token_floor() == self.cx.store.token_floor()).then_some(Answer::Granted(grant))
    }

    /// Asks a quorum to confirm this step's reads, and proposes the end of expired leases.
    pub(super) fn advance_reads_and_leases(&mut self) {
        if let Some(input) = self.server.confirm_reads(&self.cx) {
            self.consensus(input);
        }
        if let Some(leases) = self.server.take_expired(&self.cx) {
            let are_frozen = self.are_claims_frozen();
            self.server.end_leases(&mut self.cx, leases, are_frozen);
        }
    }

    pub(super) fn begin_task(&mut self, task: LeaderTask) {
        if self.cx.leads()
            && task.work.uses_unreserved_keys()
            && let Some(why) = self.key_guard.refusal(&self.cx)
        {
            let (token, end) = (task.token, TaskEnd::Refused(why));
            return self.cx.effects.push(Effect::TaskDone { token, end });
        }
        let yields = self.yields();
        if let Some(input) = self.server.begin_task(&mut self.cx, task, yields) {
            self.consensus(input);
        }
    }

    pub(super) fn advance_tasks(&mut self) {
        self.server.expire_tasks(&mut self.cx);
        if self.server.has_tasks_to_propose(self.cx.now) {
            let (told, are_frozen) = (self.split_brain.told_revision(), self.are_claims_frozen());
            self.server.propose_tasks(&mut self.cx, told, are_frozen);
        }
    }
}
