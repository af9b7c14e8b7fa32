//! How long the link and the disk take, and the time limits that follow from that.
//!
//! ```text
//! 2 × the round trip to the broker ─┐
//! a quarter of an automatic lease ──┼─ the longest: link time ─ × 3 ─► election timeout
//! the answers of other members ─────┘          │
//! the writes of this node's disk ───────────── + ─► commit time ─► campaigns, transfers, catching up
//! ```
//!
//! Every limit is the longer of its configured value and a multiple of these times, so nothing changes on a fast
//! link. [`Settings::LONG_LEASE`] lengthens the election timeout alone. The limits decide when a node gives up waiting, never whether it is exclusive: a claim depends on the lease
//! in the log alone (`lease.rs`), and a measurement can only lead to a proposal to change that.

use std::time::Duration;

use litemap::LiteMap;

use crate::configuration::Settings;
use crate::effect::Effect;
use crate::id::{NodeKey, PersistSeq, Term, Time};
use crate::lease_source::{AgreedSettings, LEASE_ROUND_TRIPS, LeaseSource};
use crate::raft::{Raft, State};
use crate::round_trip::LastThree;

/// How many link times an election timeout lasts: a heartbeat interval, an answer, and jitter.
const TIMEOUT_ROUND_TRIPS: u32 = 3;

/// A time below the configured election timeout divided by this changes no limit.
const NEGLIGIBLE_SHARE: u32 = 8;

/// How long a member's last answer counts, in addition to twice the time that it took.
const ANSWER_MEMORY: Duration = Duration::from_secs(10);

/// How many configured election timeouts a leader waits for a quorum while its probe of the broker is under way.
const PROBE_TIMEOUTS: u32 = 4;

/// How many configured election timeouts lie between two probes that a silence causes.
const PROBE_GAP_TIMEOUTS: u32 = 2;

/// How many probes in a row may follow each other because their results differ.
const MAX_REPEATED_PROBES: u32 = 8;

/// The interval at which an idle node measures a slow disk again.
const DISK_PROBE_INTERVAL: Duration = Duration::from_secs(30);

/// How long after its last real write a node keeps probing. A disk that is still slow by then is simply a slow disk.
const DISK_PROBE_PERIOD: Duration = Duration::from_mins(15);

/// The measurements of one node.
#[derive(Debug, Default)]
pub(crate) struct Pace {
    /// Round trips to the broker.
    pub(crate) broker: LastThree,
    /// See [`Raft::set_broadcast_time`].
    pub(crate) broadcast_time: Duration,
    disk: LastThree,
    /// The write that is being timed, and when it was handed to the disk.
    write: Option<(PersistSeq, Time)>,
    /// When the last timed write completed.
    synced_at: Option<Time>,
    /// Each member's answers, and when the last one came.
    members: LiteMap<NodeKey, (LastThree, Time)>,
    /// The last term in which this node asked for votes, and when it first did.
    campaign: Option<(Term, Time)>,
    /// When a silence last caused a probe.
    probed_at: Option<Time>,
    /// That probe has not come back.
    awaits_probe: bool,
    repeated_probes: u32,
}

/// Times that were measured repeatedly, so that one slow moment does not count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Measured {
    /// From a message to another voter until its answer, at least.
    pub round_trip: Duration,
    /// The longest recent one.
    pub longest_round_trip: Duration,
    /// A write to this node's disk, with its sync.
    pub sync: Duration,
}

impl Raft {
    // The limits.

    /// The election timeout in force: the configured one, or more where
    /// [`Options::follows_link`](crate::Options::follows_link) is set and the link is slow.
    pub fn election_timeout(&self) -> Duration {
        let configured = self.least_election_timeout();
        if !self.options.follows_link {
            return configured;
        }
        // A follower refuses to vote for this long, so what it measured as a leader must not count.
        let members = match self.state {
            State::Follower => Duration::ZERO,
            State::Candidate(_) | State::Leader(_) => self.slowest_voter(LastThree::latest),
        };
        let link_time = self.own_link_time().max(members);
        configured.max(TIMEOUT_ROUND_TRIPS * link_time.max(self.settings().round_trip()))
    }

    /// How long a leader goes on without a quorum. While its own probe is under way, a slow link cannot be told from
    /// silent voters. Its claim ends with the lease in either case.
    pub fn quorum_timeout(&self) -> Duration {
        let mut timeout = self.election_timeout().max(self.quorum_patience);
        if self.options.covers_lease {
            // A successor has to wait for the lease anyway.
            timeout = timeout.max(self.lease_claim());
        }
        if self.is_recovering() {
            // Stepping down just as the followers return would cost an election timeout and another long lease.
            let leases = 1 + u32::from(self.has_long_lease());
            timeout = timeout.max(leases * self.lease_claim());
        }
        let longest = PROBE_TIMEOUTS * self.options.election_timeout;
        let is_recent = |at: Time| self.now.since(at) < longest;
        let awaits_probe = self.pace.awaits_probe && self.pace.probed_at.is_some_and(is_recent);
        match awaits_probe && !self.sessions.is_empty() {
            true => timeout.max(longest),
            false => timeout,
        }
    }

    /// The election timeout on a fast link. Among nodes with other failover times, or none, it is theirs.
    fn least_election_timeout(&self) -> Duration {
        let own = self.options.election_timeout;
        if !self.options.follows_lease {
            let settings = self.configuration().settings;
            let is_automatic = self.settings().lease_source() == LeaseSource::Automatic;
            let is_covered_by_link = self.options.follows_link && is_automatic;
            return match self.options.covers_lease && !is_covered_by_link {
                true => own.max(settings.lease()),
                false => own,
            };
        }
        let under = |agreed: AgreedSettings| match agreed.lease_source() {
            LeaseSource::Automatic => Settings::default().lease(),
            LeaseSource::Failover | LeaseSource::Operator => own.min(agreed.settings.lease()),
        };
        self.possible_agreed_settings()
            .map(under)
            .max()
            .unwrap_or(own)
    }

    /// How long one member may take to answer before it counts as silent.
    pub(crate) fn answer_timeout(&self, member: NodeKey) -> Duration {
        let answers = self.pace.members.get(&member);
        let latest = answers.map_or(Duration::ZERO, |(answers, _)| answers.latest());
        let needed = TIMEOUT_ROUND_TRIPS * self.unless_negligible(latest);
        self.election_timeout().max(needed)
    }

    /// The time limit of a campaign or a transfer, which wait for disks as well as for the link.
    pub fn campaign_timeout(&self) -> Duration {
        let needed = TIMEOUT_ROUND_TRIPS * self.slow_commit_time();
        self.election_timeout().max(needed)
    }

    /// How long this member's answers take, or zero if it has not answered lately. One slow answer raises the result,
    /// but one quick answer does not lower it. Unlike [`Raft::link_time`], it does not depend on the lease.
    pub fn answer_time_of(&self, member: NodeKey) -> Duration {
        let answers = self.recent_answers().find(|(key, _)| *key == member);
        answers.map_or(Duration::ZERO, |(_, it)| it.latest().max(it.usual()))
    }

    /// How long a message to the slowest member and its answer take, as lately measured.
    pub fn link_time(&self) -> Duration {
        let members = self.recent_answers().map(|(_, answers)| answers.latest());
        members.fold(self.own_link_time(), Duration::max)
    }

    /// The link time with a write to a disk in between.
    pub fn commit_time(&self) -> Duration {
        self.link_time() + self.pace.disk.latest().max(self.pace.disk.usual())
    }

    /// The commit time where limits are to follow it, otherwise zero.
    pub(crate) fn slow_commit_time(&self) -> Duration {
        match self.options.follows_link {
            true => self.unless_negligible(self.commit_time()),
            false => Duration::ZERO,
        }
    }

    /// How long a candidate takes to store its own vote and to be heard, where limits are to follow that.
    pub(crate) fn slow_candidacy_time(&self) -> Duration {
        self.unless_negligible(2 * self.pace.broker.usual() + self.pace.disk.usual())
    }

    /// How long a message to the broker and back usually takes: one slow moment does not count.
    pub fn broker_round_trip(&self) -> Duration {
        self.pace.broker.usual()
    }

    /// What was measured repeatedly. The lease in force has no part in it.
    pub fn measured(&self) -> Measured {
        let broker = &self.pace.broker;
        let steady = self.slowest_voter(LastThree::steady);
        let longest = self.slowest_voter(LastThree::longest);
        Measured {
            round_trip: steady.max(2 * broker.steady()),
            longest_round_trip: longest.max(2 * broker.longest()),
            sync: self.pace.disk.steady(),
        }
    }

    /// The link time as any member knows it. A message and its answer each pass the broker, and the lease tells what
    /// a leader has measured of links that are slower than this node's.
    fn own_link_time(&self) -> Duration {
        let agreed = match self.has_long_lease() {
            true => Duration::ZERO,
            false => self.settings().round_trip(),
        };
        let own = 2 * self.pace.broker.longest();
        // Ranks order the candidates only if all voters wait equally long, so jitter does not count.
        match own > agreed * 4 / 3 {
            true => own,
            false => agreed,
        }
    }

    fn slowest_voter(&self, time: impl Fn(&LastThree) -> Duration) -> Duration {
        let configuration = self.configuration();
        let answers = self.recent_answers();
        let voters = answers.filter(|(member, _)| configuration.is_voter(*member));
        let times = voters.map(|(_, answers)| time(answers));
        times.max().unwrap_or_default()
    }

    fn recent_answers(&self) -> impl Iterator<Item = (NodeKey, &LastThree)> {
        let members = self.pace.members.iter();
        members
            .filter(|(_, (answers, at))| is_recent(answers, *at, self.now))
            .map(|(member, (answers, _))| (*member, answers))
    }

    fn unless_negligible(&self, time: Duration) -> Duration {
        let counts = time > self.options.election_timeout / NEGLIGIBLE_SHARE;
        match counts && self.options.follows_link {
            true => time,
            false => Duration::ZERO,
        }
    }

    // The broker.

    /// A probe has come back. A slow one is repeated at once until three agree, so a single slow moment is forgotten
    /// within three round trips.
    pub(crate) fn on_round_trip(&mut self, took: Duration) {
        let timeout_before = self.campaign_timeout();
        self.pace.broker.sample(took);
        self.pace.awaits_probe = false;
        let broker = self.pace.broker;
        // A probe matters if it affects one of two limits. The lease lasts four round trips between voters, and a
        // pair transfers the lead only if four commits fit into an election timeout.
        let slowest = (2 * broker.longest()).max(self.slow_commit_time());
        let matters = LEASE_ROUND_TRIPS * slowest > self.options.election_timeout;
        let repeated_probes = &mut self.pace.repeated_probes;
        let differ = broker.longest() > 2 * broker.steady();
        let is_unsure = matters && (differ || broker.steady().is_zero());
        if is_unsure && *repeated_probes < MAX_REPEATED_PROBES {
            *repeated_probes += 1;
            self.emit(Effect::MeasureRoundTrip);
        } else {
            *repeated_probes = 0;
        }
        if 2 * self.campaign_timeout() < timeout_before {
            self.shorten_wait_for_campaign();
        }
    }

    /// How long a silence lasts before a heartbeat or its answer is overdue: most of an election timeout.
    pub fn overdue_after(&self) -> Duration {
        let timeout = self.election_timeout();
        let after_heartbeat = match self.options.follows_lease {
            true => (timeout + self.heartbeat_interval()) / 2,
            false => Duration::ZERO,
        };
        after_heartbeat.max(timeout * 3 / 4)
    }

    /// From when on a silence that began at `since` is a reason to measure the link; `None` if it never is.
    pub(crate) fn probe_due_at(&self, since: Time) -> Option<Time> {
        let due = since + self.overdue_after();
        let is_probed = self.pace.probed_at.is_some_and(|at| at >= due);
        self.next_probe_at()
            .filter(|_| !is_probed)
            .map(|allowed| allowed.max(due))
    }

    /// Measures the link if nothing has been heard since `since` for most of an election timeout.
    pub(crate) fn probe_if_silent(&mut self, since: Time) {
        if self.probe_due_at(since).is_some_and(|at| self.now >= at) {
            self.probe_link();
        }
    }

    /// Something came late or not at all: the link may have become slower.
    pub(crate) fn probe_link(&mut self) {
        if self.next_probe_at().is_some_and(|at| self.now >= at) {
            self.pace.probed_at = Some(self.now);
            self.pace.awaits_probe = true;
            self.emit(Effect::MeasureRoundTrip);
        }
    }

    fn next_probe_at(&self) -> Option<Time> {
        let gap = PROBE_GAP_TIMEOUTS * self.options.election_timeout;
        let allowed = self.pace.probed_at.map_or(Time(0), |at| at + gap);
        let probes = self.options.follows_link && !self.sessions.is_empty() && self.may_vote();
        probes.then_some(allowed)
    }

    // Other members.

    /// A member has answered what was sent at `sent_at`.
    pub(crate) fn time_answer(&mut self, member: NodeKey, sent_at: Time) {
        let (now, configured) = (self.now, self.options.election_timeout);
        let members = &mut self.pace.members;
        if !members.contains_key(&member) {
            members.retain(|_, (answers, at)| is_recent(answers, *at, now));
        }
        let (answers, at) = members.entry(member).or_default();
        sample_bounded(answers, now.since(sent_at), configured);
        *at = now;
    }

    pub(crate) fn time_campaign(&mut self) {
        self.pace.campaign = Some((self.term(), self.now));
    }

    /// A vote that comes after the campaign was given up tells how long the next one has to last. Only the first counts,
    /// since further ones answer requests that were repeated later.
    pub(crate) fn time_vote(&mut self, voter: NodeKey) {
        let answered_at = self.pace.members.get(&voter).map(|(_, at)| *at);
        if let Some((term, asked_at)) = self.pace.campaign
            && answered_at <= Some(asked_at)
            && term == self.term()
            && !self.leads()
            && self.configuration().is_voter(voter)
        {
            self.time_answer(voter, asked_at);
        }
    }

    // The disk.

    pub(crate) fn time_write(&mut self, seq: PersistSeq) {
        self.pace.write.get_or_insert((seq, self.now));
    }

    pub(crate) fn time_persisted(&mut self, seq: PersistSeq) {
        if let Some((_, begun_at)) = self.pace.write.take_if(|(timed, _)| *timed <= seq) {
            let took = self.now.since(begun_at);
            sample_bounded(&mut self.pace.disk, took, self.options.election_timeout);
            self.pace.synced_at = Some(self.now);
        }
    }

    /// Whether to write only to measure the disk. Disks are often slow while a machine boots, and an idle node would
    /// otherwise keep the longer limits, and its warning about them, until the next election.
    pub(crate) fn disk_probe_is_due(&self) -> bool {
        let is_due = |at: Time| self.now.since(at) >= DISK_PROBE_INTERVAL;
        let sync = || self.pace.disk.latest().max(self.pace.disk.usual());
        self.pace.synced_at.is_some_and(is_due)
            && !self.is_writing()
            && self.now.since(self.wrote_at) < DISK_PROBE_PERIOD
            && sync() > self.options.election_timeout / NEGLIGIBLE_SHARE
    }
}

fn is_recent(answers: &LastThree, at: Time, now: Time) -> bool {
    now.since(at) < ANSWER_MEMORY + 2 * answers.latest()
}

/// A sample counts as at most twice the last one or the election timeout: a process that was paused for an hour has
/// not measured an hour.
fn sample_bounded(samples: &mut LastThree, took: Duration, election_timeout: Duration) {
    samples.sample(took.min(2 * samples.latest().max(election_timeout)));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::effect::Input;
    use crate::fixture::formed;
    use crate::raft::Options;

    const MS: Duration = Duration::from_millis(1);

    /// After the slow probe a commit counts as 220 ms plus the disk's time, and four must fit into a second.
    #[test]
    fn a_slow_probe_is_repeated_if_it_would_prevent_a_transfer() {
        for (disk, is_repeated) in [(MS, false), (50 * MS, true)] {
            let options = Options {
                follows_link: true,
                ..Options::default()
            };
            let mut raft = Raft::new(NodeKey(1), options, 7, formed(2), Time(0));
            raft.pace.disk.sample(disk);
            for _ in 0..3 {
                raft.step(Input::RoundTrip(MS), Time(0));
            }
            let effects = raft.step(Input::RoundTrip(110 * MS), Time(0));
            assert_eq!(effects.contains(&Effect::MeasureRoundTrip), is_repeated);
        }
    }
}
