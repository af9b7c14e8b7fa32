//! Sends and answers the polls of `replicas`, and limits the lease by their answers.
//!
//! With `replicas`, a node polls while it leads or knows no leader. Every node of `elect` answers, also without that
//! option, so that a rolling update can introduce it.
//!
//! The methods that return a [`Term`] have learned that an earlier leader may have used it. The next leader must skip it.

use std::time::Duration;

use protocol::channel::keys::Incarnation;
use protocol::name::Name;
use protocol::wire::{Answer, BackingPoll, BackingReply, Body, Operation};
use raft::{Lease, Raft, Settings, Term, Time};

use crate::backing::{Census, Grants, Process, Promise, Reply, Roster, majority};
use crate::context::{Context, Phase};
use crate::interface::Event;

/// The longest time between two polls. A leader polls as often as it sends heartbeats.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A process counts as silent after this time, or after [`ANSWER_COMMITS`] commit times on a slow link.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
const ANSWER_COMMITS: u32 = 6;

/// This node's backers, and its promise to the leader that it backs.
pub(crate) struct Backing {
    promise: Promise,
    /// `None` while no majority is needed.
    census: Option<Census>,
    /// Whether a census begins once the nodes are known to use several broker processes.
    may_count: bool,
    roster: Roster,
    grants: Grants,
    /// The term in which the last poll asked for backing, if it did.
    asked_in: Option<Term>,
    poll_at: Option<Time>,
    /// When this node last followed a leader, or heard a majority.
    majority_at: Time,
    /// This node has been in a minority for long enough that another cluster may have come and gone.
    was_apart: bool,
}

impl Backing {
    pub(crate) fn new(promise: Promise, replicas: Option<u8>) -> Backing {
        Backing {
            promise,
            census: replicas.map(Census::new),
            may_count: replicas.is_none(),
            roster: Roster::default(),
            grants: Grants::default(),
            asked_in: None,
            poll_at: None,
            majority_at: Time(0),
            was_apart: false,
        }
    }

    /// With `trusts`, only `replicas` makes the node need a majority.
    pub(crate) fn trusting_broker(mut self, trusts: bool) -> Backing {
        self.may_count &= !trusts;
        self
    }

    pub(crate) fn has_several_brokers(&self) -> bool {
        self.may_count && self.census.is_some()
    }

    pub(crate) fn on_several_brokers(&mut self) {
        if self.may_count {
            let census = self.census.get_or_insert_with(|| Census::new(1));
            census.is_counted = true;
            census.replicas = self.roster.size();
        }
    }

    /// Takes the status of another node. It `is_counted` if it is online and in the [`Roster`].
    pub(crate) fn on_status(&mut self, node: &Name, is_counted: bool) {
        if self.may_count && self.roster.on_status(node, is_counted) {
            self.on_several_brokers();
        }
    }

    pub(crate) fn roster(&self) -> &Roster {
        &self.roster
    }

    /// Stops counting the nodes that do not answer, because an operator has said that they are off.
    pub(crate) fn give_up_silent_nodes(&mut self) {
        if let Some(census) = &self.census {
            self.roster.give_up_silent_nodes(census);
            self.on_several_brokers();
        }
    }

    fn is_joining_roster(&self) -> bool {
        self.has_several_brokers() && !self.roster.has_self()
    }

    /// Until when this node may lead.
    pub(super) fn until(&self) -> Option<Time> {
        match &self.census {
            Some(census) if census.replicas == u8::MAX || self.is_joining_roster() => None,
            Some(census) => self.grants.until(majority(census.replicas)),
            None => Some(Time(u64::MAX)),
        }
    }

    pub(crate) fn limit(&self, lease: Lease) -> Option<Lease> {
        Some(Lease {
            until: lease.until.min(self.until()?),
            ..lease
        })
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        self.poll_at
            .into_iter()
            .chain(self.promise.deadline())
            .min()
    }

    /// `None` while no majority is needed.
    pub(crate) fn census(&self) -> Option<&Census> {
        self.census.as_ref()
    }

    pub(crate) fn promise(&self) -> &Promise {
        &self.promise
    }

    /// Continues the promise of the node that this one replaces in its process.
    pub(crate) fn inherit(&mut self, promise: Promise) {
        self.promise = promise;
    }

    pub(crate) fn on_release(&mut self, leader: Incarnation, through: Time, now: Time) {
        self.promise.on_release(leader, through, now);
    }

    /// Answers a poll that had to wait for an earlier promise to end.
    pub(crate) fn answer_delayed_poll(&mut self, cx: &mut Context) -> Option<Term> {
        let (from, poll) = self.promise.take_due(cx.now)?;
        self.on_poll(cx, &from, poll)
    }

    /// Forgets the processes that no longer answer.
    pub(crate) fn update_census(&mut self, cx: &mut Context) -> Option<Term> {
        let is_polling = self.is_polling(cx);
        let census = self.census.as_mut()?;
        census.update(
            is_polling,
            cx.time_limit(ANSWER_TIMEOUT, ANSWER_COMMITS),
            cx.now,
        );
        if census.is_counted {
            self.roster.try_to_join(census);
        }
        let has_majority = census.has_majority();
        cx.lobby.lacks_replicas = !has_majority;
        if !is_polling {
            self.poll_at = None;
        }
        self.term_after_minority(cx, has_majority)
    }

    pub(crate) fn is_polling(&self, cx: &Context) -> bool {
        self.census.is_some()
            && cx.phase == Phase::Running
            && !cx.live.is_empty()
            && (cx.leads() || !cx.is_led() || self.is_joining_roster())
    }

    /// Sends the next poll if it is due. A leader asks for backing unless another rule has barred it from leading.
    pub(crate) fn poll(&mut self, cx: &mut Context, is_barred: bool) -> Option<Term> {
        let leader = cx
            .raft
            .as_ref()
            .filter(|raft| raft.lease().or_else(|| raft.finishing_lease()).is_some() && !is_barred);
        let asked_in = leader.map(Raft::term);
        if asked_in == self.asked_in && self.poll_at > Some(cx.now) {
            return None;
        }
        let interval = leader
            .map_or(POLL_INTERVAL, Raft::heartbeat_interval)
            .min(POLL_INTERVAL);
        let poll = BackingPoll {
            sent_at: cx.now,
            term: cx.term(),
            lease_ms: leader.map_or(0, |raft| raft.configuration().settings.lease_ms),
        };
        (self.asked_in, self.poll_at) = (asked_in, Some(cx.now + interval));
        cx.endpoint.broadcast_in_lobby(&Body::BackingPoll(poll));
        let own = Process {
            name: cx.endpoint.name.clone(),
            key: cx.endpoint.key,
            incarnation: cx.endpoint.incarnation,
        };
        let taken = self.on_poll(cx, &own, poll);
        self.check_silent_members(cx);
        taken
    }

    /// A leader that returns from a minority takes its term from the clock. Its backers may all be new, and know no
    /// earlier token.
    fn term_after_minority(&mut self, cx: &Context, has_majority: bool) -> Option<Term> {
        let follows = cx.raft.is_none() || cx.is_led() && !cx.leads();
        let is_long = cx.now.since(self.majority_at) >= Settings::LONG_LEASE;
        self.was_apart = !follows && (self.was_apart || is_long && self.until() <= Some(cx.now));
        if follows || has_majority {
            self.majority_at = cx.now;
        }
        let has_returned = has_majority && cx.leads() && std::mem::take(&mut self.was_apart);
        Some(cx.wall_clock().filter(|_| has_returned)?.term())
    }

    /// Marks the members that do not answer for a presence check, since their wills may never arrive.
    fn check_silent_members(&self, cx: &mut Context) {
        let Some(census) = &self.census else {
            return;
        };
        let silent = cx
            .presence
            .active()
            .filter(|it| cx.is_member(it.key) && census.is_silent(it.key));
        for name in silent.map(|it| it.name.clone()).collect::<Vec<_>>() {
            cx.presence.suspect(&name, cx.now);
        }
    }

    pub(crate) fn on_poll(
        &mut self,
        cx: &mut Context,
        from: &Process,
        poll: BackingPoll,
    ) -> Option<Term> {
        if !cx.mode.is_elect() {
            return None;
        }
        let (lease_ms, taken_term) = match self.promise.on_poll(from, poll, cx.now) {
            Reply::Backs { lease_ms } => (lease_ms, None),
            Reply::TermIsTaken(term) => (0, Some(term)),
            Reply::Abstains => (0, None),
        };
        let reply = BackingReply {
            to: from.incarnation.0,
            asked_at: poll.sent_at,
            lease_ms,
            backer: self.promise.backer,
            replicas: (self.census.as_ref()).and_then(|it| (!it.is_counted).then_some(it.replicas)),
            taken_term,
        };
        if from.incarnation == cx.endpoint.incarnation {
            return self.on_reply(cx, from, &reply);
        }
        cx.endpoint
            .send_in_lobby(&from.name, &Body::BackingReply(reply));
        None
    }

    pub(crate) fn on_reply(
        &mut self,
        cx: &mut Context,
        from: &Process,
        reply: &BackingReply,
    ) -> Option<Term> {
        let is_ours = reply.to == cx.endpoint.incarnation.0 && reply.asked_at <= cx.now;
        let census = self.census.as_mut().filter(|_| is_ours)?;
        census.on_reply(from, reply, cx.now);
        let counts = !census.is_counted
            || from.incarnation == cx.endpoint.incarnation
            || self.roster.has_other(from.name.as_str());
        let was_backed = self.is_backed(cx);
        if counts {
            self.grants.on_reply(reply, cx.now);
        }
        if self.is_backed(cx) && !was_backed {
            cx.requests.on_new_leader(cx.now);
            cx.event(Event::StatusChanged);
        }
        reply.taken_term
    }

    /// Frees the backers for a successor. This leader's work must have stopped.
    pub(crate) fn release(&mut self, cx: &mut Context) {
        if self.census.is_some() {
            self.grants.release(cx.now);
            self.promise
                .on_release(cx.endpoint.incarnation, cx.now, cx.now);
            cx.endpoint
                .broadcast_in_lobby(&Body::BackingRelease(cx.now));
        }
    }

    /// A leader without backing serves no keys and no locks, since another cluster may be serving them.
    pub(crate) fn refusal(&self, cx: &Context, operation: &Operation) -> Option<Answer> {
        let needs_backing = || match operation {
            Operation::KeepAlive(_) => true,
            Operation::Write(write) if write.may_begin_claim() => true,
            _ => operation.uses_user_keys(),
        };
        (!self.is_backed(cx) && needs_backing()).then(|| {
            Answer::NotYet("the leader waits for a majority of the replicas to back it".to_owned())
        })
    }

    fn is_backed(&self, cx: &Context) -> bool {
        self.until() > Some(cx.now)
    }
}

#[cfg(test)]
mod tests {
    use raft::NodeKey;

    use super::*;
    use crate::tests::context::{config, leader, pass};

    #[test]
    fn a_leader_has_no_lease_until_a_majority_backs_it() {
        let config = config().electing();
        let mut cx = leader(&config);
        let promise = Promise::new(1, config.settings, Time(0));
        let mut backing = Backing::new(promise, Some(3));
        pass(&mut cx, Settings::LONG_LEASE);
        let granted = cx.raft.as_ref().unwrap().lease().unwrap();

        backing.update_census(&mut cx);
        backing.poll(&mut cx, false);
        assert_eq!(backing.limit(granted), None, "one of three");

        let other = Process {
            name: Name::new("b").unwrap(),
            key: NodeKey(2),
            incarnation: Incarnation([2; 16]),
        };
        let reply = BackingReply {
            to: cx.endpoint.incarnation.0,
            asked_at: cx.now,
            lease_ms: 100,
            backer: 2,
            replicas: Some(3),
            taken_term: Some(Term(9)),
        };
        assert_eq!(backing.on_reply(&mut cx, &other, &reply), Some(Term(9)));
        let until = backing.limit(granted).unwrap().until;
        assert!(cx.now < until && until <= cx.now + Duration::from_millis(100));
    }
}
