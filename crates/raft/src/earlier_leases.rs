//! Decides when the leases of earlier leaders have ended, so that a new leader may claim its own.
//!
//! Two rules each give such a time, and the earlier one counts:
//!
//! 1. **A lease runs from the last heartbeat.** A quorum has heard the round from which a lease counts, and one of its
//!    members votes in any later election. So each vote says how long ago that voter last heard a leader, and the
//!    winner waits for one lease from the most recent of these times. Any quorum of votes will do, so a vote that arrives
//!    after the election can shorten the wait. One of two voters has heard every round, and needs only its own time.
//! 2. **Its holder can release it.** A leader that was exclusive in an epoch knows that all older leases are over.
//!    Once its own work has stopped too, it names that epoch. If the winner's log has no newer one, no other leader can
//!    have made a claim since.
//!
//! `spec/Lease.tla` models both.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::configuration::Configuration;
use crate::id::{Index, LeaseEpoch, NodeKey, Term, Time};
use crate::raft::{Raft, State};

/// What this node knows of the leases that it has confirmed or held.
#[derive(Debug)]
pub(crate) struct EarlierLeases {
    /// None of them counts from a later time. A new process has forgotten them, and uses its start.
    pub(crate) renewed_at: Time,
    /// The last epoch in which this node was exclusive, once it has stopped leading.
    ended: Option<LeaseEpoch>,
    /// Whether the work of that epoch has stopped.
    is_released: bool,
    /// If the entry that opened that epoch was not committed: its index, and the epoch that this node had released before.
    fallback: Option<(Index, LeaseEpoch)>,
    /// When a leader was first told of a release.
    told_at: Option<Time>,
    /// This node has voted for another since. If a voter's disk has gone back, that one may lead without its knowledge.
    pub(crate) has_voted: bool,
    /// This node takes over without an election, so its log may lack the newest epoch.
    is_taking_over: bool,
    ballot: Option<Ballot>,
}

/// The granted votes of this node's last campaign.
#[derive(Debug)]
struct Ballot {
    term: Term,
    /// The voters at that time, and the wait for the longest lease that may have applied. The winner may change both.
    configuration: Configuration,
    wait: Duration,
    /// For each node that has voted, the last time from which a lease that it has confirmed may count.
    renewed_at: BTreeMap<NodeKey, Time>,
}

impl Ballot {
    /// Returns the earliest time at which some quorum that includes `candidate` rules out all earlier leases.
    fn leases_end(&self, candidate: NodeKey) -> Option<Time> {
        let is_enough = |at: &Time| {
            let was_idle = |key| self.renewed_at.get(&key).is_some_and(|it| it <= at);
            was_idle(candidate) && self.configuration.has_quorum(was_idle)
        };
        let earliest = self.renewed_at.values().copied().filter(is_enough).min()?;
        Some(earliest + self.wait)
    }
}

impl EarlierLeases {
    /// Assumes that a lease was renewed just now.
    pub(crate) fn unknown(now: Time) -> EarlierLeases {
        EarlierLeases {
            renewed_at: now,
            ended: None,
            is_released: false,
            fallback: None,
            told_at: None,
            has_voted: false,
            is_taking_over: false,
            ballot: None,
        }
    }

    /// The other voters may have led without this node, so it waits for a whole lease.
    pub(crate) fn at_take_over(now: Time) -> EarlierLeases {
        EarlierLeases {
            is_taking_over: true,
            ..EarlierLeases::unknown(now)
        }
    }
}

impl Raft {
    /// Returns the last epoch that this node has led after its wait for earlier leases. Every lease up to that epoch is over once this process
    /// has ended.
    pub fn last_exclusive_epoch(&self) -> Option<LeaseEpoch> {
        match &self.state {
            State::Leader(it) if self.now >= it.exclusive_from => Some(it.epoch),
            _ => self.earlier_leases.ended,
        }
    }

    /// Declares that every lease up to `epoch` is over, such as that of this node's previous process.
    #[must_use]
    pub fn with_released(mut self, epoch: LeaseEpoch) -> Raft {
        self.earlier_leases.ended = Some(epoch);
        self.earlier_leases.is_released = true;
        // No other node can have succeeded this one for long, so it does not wait to hear one.
        if epoch == self.log.epoch() {
            self.skip_first_wait();
        }
        self
    }

    /// The clock has advanced by `time` while the machine was suspended. Another clock measures that time, and may
    /// overstate it, so it does not count as time since the last heartbeat.
    pub fn on_suspend(&mut self, time: Duration, now: Time) {
        self.earlier_leases.renewed_at = now.min(self.earlier_leases.renewed_at + time);
        self.earlier_leases.ballot.take_if(|_| !time.is_zero());
    }

    /// Must be called before this node stops leading.
    pub(crate) fn end_own_lease(&mut self) {
        let opened = match &self.state {
            State::Leader(it) => Some(it.epoch_opened).filter(|it| *it > self.commit_index),
            _ => None,
        };
        let before = &self.earlier_leases;
        self.earlier_leases = EarlierLeases {
            ended: self.last_exclusive_epoch(),
            fallback: opened.zip(before.ended.filter(|_| before.is_released)),
            ..EarlierLeases::unknown(self.now)
        };
    }

    /// No work is running. A former leader tells its successor at once.
    pub(crate) fn release_ended_lease(&mut self) {
        let has_ended = !self.leads() && self.earlier_leases.ended.is_some();
        if has_ended && !std::mem::replace(&mut self.earlier_leases.is_released, true) {
            self.acknowledge_again();
        }
    }

    /// Returns the epoch that an acknowledgement releases. That is repeated only while a leader may still wait for it.
    pub(crate) fn release_to_report(&mut self) -> Option<LeaseEpoch> {
        let leases = &mut self.earlier_leases;
        let epoch = leases.ended.filter(|_| leases.is_released)?;
        let told_at = *leases.told_at.get_or_insert(self.now);
        // A successor whose log lacks that epoch waits for the one before.
        let epoch = match leases.fallback {
            Some((opened, earlier)) if self.log.term_at(opened) != Some(epoch.term) => earlier,
            _ => epoch,
        };
        (self.now < told_at + self.lease_wait()).then_some(epoch)
    }

    /// How long ago this node may last have renewed a lease.
    pub(crate) fn time_since_renewal(&self) -> Duration {
        self.now.since(self.earlier_leases.renewed_at)
    }

    /// A voter has granted its vote, and last heard a leader this long before. Older releases do not say when.
    pub(crate) fn on_voter_renewal(&mut self, micros_ago: u64) {
        // Every quorum of two voters includes this node. A peer that had gone on alone would have a newer log.
        if self.partner().is_some() && self.commit_index >= self.log.configured_at() {
            return;
        }
        let at = Time(self.now.0.saturating_sub(micros_ago));
        self.earlier_leases.renewed_at = self.earlier_leases.renewed_at.max(at);
    }

    /// Begins to record the votes of the term that this node has just entered as a candidate.
    pub(crate) fn open_ballot(&mut self) {
        self.earlier_leases.ballot = Some(Ballot {
            term: self.term(),
            configuration: self.configuration().clone(),
            wait: self.lease_wait(),
            renewed_at: BTreeMap::from([(self.me, self.earlier_leases.renewed_at)]),
        });
    }

    /// Records a granted vote. A leader that was elected by a voter which had just restarted waits less with another's.
    pub(crate) fn record_vote(&mut self, from: NodeKey, micros_ago: u64) {
        let (term, at) = (self.term(), Time(self.now.0.saturating_sub(micros_ago)));
        let ballot = self.earlier_leases.ballot.as_mut();
        let Some(ballot) = ballot.filter(|it| it.term == term && it.configuration.is_voter(from))
        else {
            return;
        };
        ballot.renewed_at.entry(from).or_insert(at);
        if let State::Leader(leadership) = &mut self.state
            && let Some(end) = ballot.leases_end(self.me)
        {
            leadership.exclusive_from = leadership.exclusive_from.min(end.max(self.now));
        }
    }

    /// Returns when this node, which has just won, may become exclusive.
    pub(crate) fn earlier_leases_end(&self, released: Option<LeaseEpoch>) -> Time {
        // A release speaks of one epoch. If another was opened since, its leader may be exclusive.
        let newest = Some(self.log.epoch());
        let own = self
            .earlier_leases
            .ended
            .filter(|_| !self.earlier_leases.has_voted);
        match released == newest || own == newest {
            true => self.now,
            false => self.earlier_leases.renewed_at + self.lease_wait(),
        }
    }

    /// A member has released an epoch after this leader's election.
    pub(crate) fn on_released(&mut self, epoch: LeaseEpoch) {
        if let State::Leader(leadership) = &mut self.state
            && epoch == leadership.previous_epoch
            && !self.earlier_leases.is_taking_over
        {
            leadership.exclusive_from = leadership.exclusive_from.min(self.now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::configuration::Settings;
    use crate::effect::{Effect, Input};
    use crate::fixture::formed;
    use crate::id::{PersistSeq, Round, SessionId, StreamId};
    use crate::message::{Acknowledge, Append, Body, Message, Vote, VoteRequest};
    use crate::raft::Options;
    use crate::sessions::Sessions;

    const PEER: NodeKey = NodeKey(2);
    const MS: Duration = Duration::from_millis(1);

    /// One of three voters, which started at 5 s. It is now 15 s.
    fn voter() -> Raft {
        let start = Time(5_000_000);
        let mut raft = Raft::new(NodeKey(1), Options::default(), 7, formed(3), start);
        raft.step(Input::Sessions(Sessions::of(SessionId(1))), start);
        raft.now = start + 10_000 * MS;
        raft
    }

    /// Delivers a message, completes all writes, and returns the answers.
    fn hear(raft: &mut Raft, term: u64, body: Body) -> Vec<Body> {
        let (from, term) = (PEER, Term(term));
        let message = Message { term, body };
        step(raft, Input::Message { from, message })
    }

    fn step(raft: &mut Raft, input: Input) -> Vec<Body> {
        let mut effects = raft.step(input, raft.now);
        for seq in (1..).map(PersistSeq) {
            if !raft.is_writing() {
                break;
            }
            effects.extend(raft.step(Input::Persisted(seq), raft.now));
        }
        let sent = effects.into_iter().filter_map(|effect| match effect {
            Effect::Send { message, .. } => Some(message.body),
            _ => None,
        });
        sent.collect()
    }

    fn heartbeat(raft: &mut Raft, term: u64) -> Vec<Body> {
        let append = Append {
            round: Round(raft.now.0),
            sessions: Sessions::of(SessionId(2)),
            stream: StreamId(0),
            prev: raft.last(),
            commit_index: Index(1),
            entries: Vec::new(),
            asked: None,
            checksum: None,
        };
        hear(raft, term, Body::Append(append))
    }

    /// Wins the next term with the vote of a peer that last heard a leader this long ago.
    fn win(raft: &mut Raft, idle: Duration) {
        raft.campaign(false, None);
        step(raft, Input::Tick);
        let vote = Vote {
            granted: true,
            idle_micros: idle.as_micros() as u64,
        };
        hear(raft, raft.term().0, Body::Vote(vote));
    }

    fn wait(raft: &Raft) -> Duration {
        match &raft.state {
            State::Leader(leadership) => leadership.exclusive_from.since(raft.now),
            _ => panic!("it leads"),
        }
    }

    fn release(raft: &mut Raft, epoch: LeaseEpoch) {
        let acknowledge = Acknowledge {
            round: Round(1),
            stream: StreamId(0),
            match_index: Index(1),
            clock: Time(0),
            released: Some(epoch),
            vouches: false,
        };
        hear(raft, raft.term().0, Body::Acknowledge(acknowledge));
    }

    fn released(answers: &[Body]) -> Option<LeaseEpoch> {
        match answers {
            [Body::Acknowledge(it)] => it.released,
            _ => panic!("no acknowledgement: {answers:?}"),
        }
    }

    #[test]
    fn the_wait_counts_from_the_most_recent_heartbeat_of_any_voter() {
        let lease = Settings::default().lease_wait();
        let cases = [
            (900, 0, 0),
            (900, 300, 300),
            (200, 700, 200),
            (5_000, 2_000, 2_000),
        ];
        for (own, peers, waited) in cases {
            let mut raft = voter();
            heartbeat(&mut raft, 2);
            raft.now = raft.now + own * MS;
            win(&mut raft, peers * MS);
            assert_eq!(
                wait(&raft),
                lease.saturating_sub(waited * MS),
                "{own} {peers}"
            );
        }
    }

    #[test]
    fn a_late_vote_shortens_the_wait_to_that_of_the_best_quorum() {
        let lease = Settings::default().lease_wait();
        let cases = [
            (3, true, 700, 700),
            (3, true, 2_000, 900),
            (3, true, 50, 100),
            (3, false, 700, 100),
            // A repeated vote, and one of a node that is no voter.
            (2, true, 700, 100),
            (4, true, 700, 100),
        ];
        for (from, granted, idle, waited) in cases {
            let mut raft = voter();
            heartbeat(&mut raft, 2);
            raft.now = raft.now + 900 * MS;
            win(&mut raft, 100 * MS);
            let idle_micros = idle * 1_000;
            let body = Body::Vote(Vote {
                granted,
                idle_micros,
            });
            let (from, term) = (NodeKey(from), raft.term());
            let message = Message { term, body };
            step(&mut raft, Input::Message { from, message });
            assert_eq!(wait(&raft), lease - waited * MS, "{from:?} {idle}");
        }
    }

    #[test]
    fn a_vote_counts_from_the_last_heartbeat_or_else_from_the_start() {
        for (has_heard, idle_micros) in [(true, 2_000_000), (false, 12_000_000)] {
            let mut raft = voter();
            if has_heard {
                heartbeat(&mut raft, 2);
            }
            raft.now = raft.now + 2_000 * MS;
            let (last, transfer, granted) = (raft.last(), false, true);
            let answers = hear(
                &mut raft,
                3,
                Body::RequestVote(VoteRequest { last, transfer }),
            );
            assert_eq!(
                answers,
                [Body::Vote(Vote {
                    granted,
                    idle_micros
                })]
            );
        }
    }

    #[test]
    fn time_in_suspend_does_not_shorten_the_wait() {
        let mut raft = voter();
        heartbeat(&mut raft, 2);
        raft.now = raft.now + 5_300 * MS;
        raft.on_suspend(5_000 * MS, raft.now);
        win(&mut raft, 9_000 * MS);
        assert_eq!(wait(&raft), Settings::default().lease_wait() - 300 * MS);
    }

    #[test]
    fn a_deposed_leader_releases_its_epoch_once_its_work_has_stopped() {
        let mut raft = voter();
        win(&mut raft, 5_000 * MS);
        let epoch = raft.lease_epoch();
        assert_eq!(released(&heartbeat(&mut raft, 3)), None);
        assert_eq!(released(&step(&mut raft, Input::Relinquished)), Some(epoch));
        raft.now = raft.now + 2_000 * MS;
        raft.schedule_election();
        assert_eq!(
            released(&heartbeat(&mut raft, 3)),
            None,
            "it is of no use by now"
        );
    }

    #[test]
    fn a_leader_that_is_elected_again_waits_only_if_it_has_voted_for_another() {
        for has_voted in [false, true] {
            let mut raft = voter();
            win(&mut raft, 5_000 * MS);
            raft.become_follower();
            if has_voted {
                let (last, transfer) = (raft.last(), true);
                hear(
                    &mut raft,
                    3,
                    Body::RequestVote(VoteRequest { last, transfer }),
                );
            }
            win(&mut raft, Duration::ZERO);
            assert_eq!(wait(&raft).is_zero(), !has_voted);
        }
    }

    #[test]
    fn a_leader_that_was_still_waiting_releases_nothing() {
        let mut raft = voter();
        win(&mut raft, Duration::ZERO);
        heartbeat(&mut raft, 3);
        assert_eq!(step(&mut raft, Input::Relinquished), []);
        raft.now = raft.now + 500 * MS;
        assert_eq!(released(&heartbeat(&mut raft, 3)), None);
    }

    #[test]
    fn a_late_release_counts_only_for_the_previous_epoch() {
        let mut raft = voter();
        win(&mut raft, Duration::ZERO);
        let previous = raft.lease_epoch();
        raft.become_follower();
        win(&mut raft, Duration::ZERO);
        release(&mut raft, LeaseEpoch::default());
        assert!(wait(&raft) > 1_000 * MS);
        release(&mut raft, previous);
        assert_eq!(wait(&raft), Duration::ZERO);
    }

    #[test]
    fn a_take_over_waits_for_a_whole_lease_whatever_is_released() {
        let mut raft = voter();
        win(&mut raft, 5_000 * MS);
        let previous = raft.lease_epoch();
        raft.become_follower();
        raft.now = raft.now + 5_000 * MS;
        let take_over = Input::TakeOver {
            above: Term(100),
            name: None,
            commands: Vec::new(),
        };
        step(&mut raft, take_over);
        release(&mut raft, previous);
        assert_eq!(wait(&raft), Settings::default().lease_wait());
    }
}
