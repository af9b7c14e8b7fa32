//! Votes in a cluster that a node founded by itself (`--auto`): which nodes get one, and which give it up.
//!
//! The founder votes alone. Every other node that was started so asks to be a learner, and the leader
//! gives votes to learners that are there:
//!
//! ```text
//! nodes   1   2   3   4   5   6 ...
//! voters  1   1   3   3   5   5       never two or four: they survive no more than one or three
//! ```
//!
//! Two nodes with a tiebreaker both vote (`pair.rs`). A better metric moves a vote (`metric_votes.rs`).
//!
//! Otherwise an even number of voters without a learner that could get a vote gives one up: four survive no more than
//! three, and two stop if either does. So a cluster that a leader left with two voters, because its successor
//! stopped with it, mends itself once both are back.
//!
//! Votes go where they are of use. An empty newcomer takes the vote of the voter whose name it bears, if
//! that is gone. A learner takes the vote of a voter that was stopped or is gone for long, and under `elect` that of any
//! voter that no longer answers. Without a learner, a voter that is gone for long loses its vote where an odd number of
//! three or more is left.
//!
//! A node that is stopped passes its vote on first, if a learner is there or the others could not decide without it: of
//! two that are left one alone then has the vote. Machines of `mqraft` that stop within seconds of each other keep their
//! votes, since the last one is about to stop too. Nodes of `elect` without `replicas` always give their votes up.
//!
//! Nothing here is safe or unsafe by itself: each step is a change of members like an operator's.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use protocol::name::Metric;
use protocol::wire::{Change, MemberOperation, Operation, Problem};
use raft::{ChangeId, Configuration, Follower, MemberChange, Members, NodeKey, Raft, Time};

use crate::client::requests::Token;
use crate::context::{Origin, Phase, Requester, WITNESS};
use crate::interface::{Autopilot, Effect, TransferReason};
use crate::pair::Pair;
use crate::presence::{ActiveNode, OBSERVER, PresenceEvent};
use crate::replica::Replica;

/// To how many voters a cluster grows by itself.
const TARGET: usize = 5;

/// For how long a learner must have been there to get a vote.
const STEADY: Duration = Duration::from_secs(2);

/// The same where a lost majority is repaired by founding anew, so that a hasty vote costs little.
const STEADY_IF_REFOUNDING: Duration = Duration::from_millis(200);

/// How long a node tries to become a learner, or to pass its vote on while it stops: then the process may
/// be killed.
const JOINING: Duration = Duration::from_secs(5);
const LEAVING: Duration = Duration::from_millis(1_500);

/// These times on a slow link or disk, in commits: a change of voters takes two, and may have to wait for an election.
const JOINING_COMMITS: u32 = 4;
const LEAVING_COMMITS: u32 = 10;

/// Voters that stop within this time of each other are being shut down together, as by a UPS.
const TOGETHER: Duration = Duration::from_secs(10);

/// How long a voter that stops listens for others that stop with it, before it decides to keep its vote.
const SCALE_DOWN_WAIT: Duration = Duration::from_millis(250);

/// Under `elect`, a learner replaces a voter that has been silent for this long, even without its will.
const ELECT_DWELL: Duration = Duration::from_secs(3);

/// How many members without a vote are kept that are gone.
pub(super) const MAX_GONE: usize = 8;

/// The mark on requests of the node's own.
const OWN_REQUEST: Token = Token(u64::MAX);

#[derive(Default)]
pub(crate) struct Growth {
    /// When to ask for membership again.
    ask_at: Option<Time>,
    /// How often others were left to ask first, while there was room.
    waited: u32,
    /// The node stops, and passes its vote on first.
    departure: Option<Departure>,
    /// When voters have recently asked to lose their own votes, because they stop.
    farewells: BTreeMap<NodeKey, Time>,
    /// When another voter was last seen to go.
    voter_stopped_at: Option<Time>,
    /// The machine shuts down, as all do under a UPS.
    is_system_stopping: bool,
    /// See [`Config::scales_down`](crate::Config::scales_down).
    scales_down: bool,
}

impl Growth {
    pub(crate) fn new(scales_down: bool) -> Growth {
        Growth {
            scales_down,
            ..Growth::default()
        }
    }
}

struct Departure {
    since: Time,
    /// The departure began while this node led.
    leads: bool,
    /// The leader was asked to take the vote.
    is_asked: bool,
}

/// The voters that keep their vote, those that are to lose it, and learners that could get one, each best first.
#[derive(Default)]
struct Votes {
    stay: Vec<NodeKey>,
    leave: Vec<NodeKey>,
    spares: Vec<NodeKey>,
}

impl Votes {
    /// The next voters: as many as there are, up to `target`, and an odd number if that is possible. It is
    /// better to count one that is gone than to have an even number: two of three decide as well as two
    /// of two. Where none is gone the last one gives its vote up.
    fn next(&self, target: usize) -> BTreeSet<NodeKey> {
        let here = (self.stay.len() + self.spares.len()).min(target);
        let odd = here.saturating_sub(usize::from(here.is_multiple_of(2)));
        let added = odd.saturating_sub(self.stay.len());
        let spares = self.spares.iter().take(added);
        let mut next: BTreeSet<NodeKey> = self.stay.iter().chain(spares).copied().collect();
        if next.len().is_multiple_of(2) {
            match (self.leave.first(), self.stay.last()) {
                (Some(gone), _) => drop(next.insert(*gone)),
                (None, Some(last)) => drop(next.remove(last)),
                (None, None) => {}
            }
        }
        next
    }
}

impl Replica {
    // A learner.

    /// Whether this node is to be a member and is none. In a cluster that was told its voters it stays an
    /// observer, unless it comes in the place of a pair's second node.
    pub(super) fn is_to_join(&self) -> bool {
        let me = self.cx.endpoint.key;
        let raft = self.cx.raft.as_ref();
        let is_outside = raft.is_some_and(|raft| !raft.configuration().is_member(me));
        let is_wanted = || (self.cx.lobby.is_auto() && self.cx.grows()) || self.replaces_peer();
        // By an outdated list of members, all nodes of a crowd would find room.
        let waits = self.cx.presence.rush.has_begun() && raft.is_some_and(Raft::is_behind);
        is_outside && !waits && is_wanted() && self.cx.phase == Phase::Running
    }

    /// Asks the leader to be a learner while the cluster has use for one.
    pub(crate) fn ask_to_join(&mut self) {
        if !self.is_to_join() || !self.cx.is_led() || self.growth.departure.is_some() {
            self.growth.ask_at = None;
            return;
        }
        let ask_at = *self.growth.ask_at.get_or_insert(self.cx.now);
        if self.cx.now < ask_at {
            return;
        }
        let joining = self.joining_time();
        self.growth.ask_at = Some(self.cx.now + joining);
        let room = self.room();
        // Where many start together, as many ask as there is room for; if these do not join, twice as many.
        let asks =
            room > 0 && self.before_us() < room.saturating_mul(1 << self.growth.waited.min(16));
        self.growth.waited = match room {
            0 => 0,
            _ => self.growth.waited.saturating_add(1),
        };
        if asks || self.cx.has_voter_with_own_name() || self.replaces_peer() {
            self.request_membership(joining);
        }
    }

    pub(super) fn joining_time(&self) -> Duration {
        self.cx.time_limit(JOINING, JOINING_COMMITS)
    }

    pub(super) fn request_membership(&mut self, timeout: Duration) {
        let who = self.exactly(self.cx.endpoint.key);
        let witness = self.cx.witness;
        self.request_change(vec![MemberOperation::Add { who, witness }], timeout);
    }

    /// How many more members could vote than are there.
    fn room(&self) -> usize {
        let Some(raft) = &self.cx.raft else { return 0 };
        let there: BTreeSet<NodeKey> = self.active_nodes().iter().map(|node| node.key).collect();
        let members = raft.configuration().all_members();
        let there = members.filter(|key| there.contains(key)).count();
        self.most_voters().saturating_sub(there)
    }

    /// How many others are there that may want to join too, and come before this node by metric and name.
    fn before_us(&self) -> usize {
        let Some(raft) = &self.cx.raft else { return 0 };
        let me = (self.own_rank(), &self.cx.endpoint.name);
        let nodes = self.active_nodes();
        let before = nodes
            .iter()
            .filter(|node| node.name != *me.1 && (self.rank_of(node), &node.name) < me);
        let may_join =
            |node: &&ActiveNode| node.role != OBSERVER && !raft.configuration().is_member(node.key);
        before.filter(may_join).count()
    }

    pub(crate) fn growth_deadline(&self) -> Option<Time> {
        self.growth.ask_at
    }

    fn most_voters(&self) -> usize {
        self.autopilot.plan().map_or(TARGET, |plan| plan.target)
    }

    // The leader.

    /// A leader that is about to stop passes its vote on, and begins nothing that it may not see to its end.
    pub(crate) fn may_change_voters(&self) -> bool {
        let is_settled = |raft: &Raft| {
            raft.commit_index() >= raft.configuration_index() && !raft.configuration().is_joint()
        };
        self.cx.raft.as_ref().is_some_and(is_settled)
            && self.transfers.is_idle()
            && self.leaving.is_none()
    }

    /// Whether a learner could take a vote, and has been there for long enough.
    pub(crate) fn is_spare(&self, key: NodeKey) -> bool {
        let could_vote = |raft| self.could_take_vote(raft, key);
        let steady = match self.cx.mode.is_elect() {
            true => STEADY_IF_REFOUNDING,
            false => STEADY,
        };
        self.autopilot.has_been(key, true, steady, self.cx.now)
            && self.cx.raft.as_ref().is_some_and(could_vote)
            && !(self.is_stopping(key) && self.shrinks_with_nodes())
    }

    /// Whether a learner should take this voter's vote without waiting for the dwell time.
    pub(super) fn is_replaceable(&self, key: NodeKey, name: &str) -> bool {
        let is_silent_for = |time| self.autopilot.has_been(key, false, time, self.cx.now);
        let is_offline = !self.cx.reaches(key, name);
        let is_quick = self.cx.mode.is_elect() && self.autopilot.plan().is_none();
        self.growth.scales_down && is_offline && self.cx.presence.was_stopped(name, key)
            || is_quick
                && (is_silent_for(ELECT_DWELL) || is_offline && is_silent_for(Duration::ZERO))
    }

    /// The next change of the voters, and why.
    pub(super) fn next_votes(&self) -> Option<(Vec<MemberChange>, String)> {
        let raft = self.cx.raft.as_ref()?;
        let configuration = raft.configuration();
        if !self.may_change_voters() || self.split_brain.owes_token_floor(&self.situation()) {
            return None;
        }
        let target = self.most_voters();
        let dwell = self.autopilot.plan().unwrap_or(Autopilot::of(target)).dwell;
        let is = |key: NodeKey, well, time| self.autopilot.has_been(key, well, time, self.cx.now);
        let follower = |key: NodeKey| raft.follower(key);
        let learners = configuration.learners.keys().copied();
        let spares: Vec<NodeKey> = learners.filter(|key| self.is_spare(*key)).collect();
        let is_replaced = |key: NodeKey| {
            let name = configuration.name(key);
            let is_gone = !follower(key).is_some_and(|f: Follower| f.is_heard);
            // The newcomer may have got another voter's place already.
            let voters = configuration
                .voters
                .keys()
                .filter(|voter| is(**voter, true, STEADY));
            let mut there = spares.iter().chain(voters);
            is_gone && there.any(|other| *other != key && configuration.name(*other) == name)
        };
        let is_overdue = |key: &NodeKey| is(*key, false, dwell) || is_replaced(*key);
        let unused_spares = spares.len().saturating_sub(
            configuration
                .voters
                .keys()
                .filter(|key| is_overdue(key))
                .count(),
        );
        let early: Vec<NodeKey> = configuration
            .voters
            .iter()
            .filter(|(key, name)| !is_overdue(key) && self.is_replaceable(**key, name))
            .map(|(key, _)| *key)
            .take(unused_spares)
            .collect();
        let is_lost = |key: &NodeKey| is_overdue(key) || early.contains(key);
        let voters = configuration.voters.keys().copied();
        let (leave, mut stay): (Vec<NodeKey>, Vec<NodeKey>) = voters.partition(is_lost);
        stay.sort_by_cached_key(|key| {
            let is_other = *key != self.cx.endpoint.key;
            let is_silent = is_other && !follower(*key).is_some_and(|f| f.is_heard);
            let is_witness = configuration.is_witness(*key);
            (is_other, is_silent, is_witness, self.preference(*key))
        });
        let votes = Votes {
            spares: self.ranked(configuration, spares.clone(), &leave),
            stay,
            // A former self never comes back, so it does not make the number odd.
            leave: leave.into_iter().filter(|key| !is_replaced(*key)).collect(),
        };
        let here: Vec<NodeKey> = votes.stay.iter().chain(&votes.spares).copied().collect();
        let may_pair =
            |key| self.ask_pair(|pair, node| pair.may_pair_with(node, configuration, key));
        let next = match here[..] {
            [me, other] if may_pair(other) => BTreeSet::from([me, other]),
            _ => votes.next(target),
        };
        let mut changes = Vec::new();
        let mut why = Vec::new();
        for key in next
            .iter()
            .filter(|key| !configuration.voters.contains_key(key))
        {
            changes.push(MemberChange::Promote(*key));
            why.push(format!("{} gets a vote", self.cx.display_name(*key)));
        }
        for key in configuration
            .voters
            .keys()
            .filter(|key| !next.contains(key))
        {
            let name = self.cx.display_name(*key);
            if is_replaced(*key) {
                changes.push(MemberChange::Remove(*key));
                why.push(format!(
                    "{name} lost its data directory, its former vote ends"
                ));
            } else {
                changes.push(MemberChange::Demote(*key));
                why.push(match is_lost(key) {
                    true if early.contains(key) => {
                        format!("{name} loses its vote, since it is offline")
                    }
                    true => format!("{name} loses its vote, silent for {} s", dwell.as_secs()),
                    false => format!("{name} gives up its vote, an odd number of voters is safer"),
                });
            }
        }
        if changes.is_empty() {
            // Where names are new at each start, members that never come back would fill the list.
            let learners = configuration.learners.keys().copied();
            let dwell = match self.cx.mode.is_elect()
                && configuration.learners.len() >= Configuration::MAX_LEARNERS
            {
                true => ELECT_DWELL,
                false => dwell,
            };
            let gone: Vec<NodeKey> = learners.filter(|key| is(*key, false, dwell)).collect();
            let key = *gone.first().filter(|_| gone.len() > MAX_GONE)?;
            changes.push(MemberChange::Remove(key));
            why.push(format!(
                "{} is forgotten, it was not heard for long",
                self.cx.display_name(key)
            ));
        }
        Some((changes, why.join("; ")))
    }

    /// The learners in the order in which they get votes: first one that bears the name of a voter that loses
    /// its vote, then by metric and name. One witness at most has a vote, since witnesses do not lead: one that
    /// loses its vote makes room for another.
    fn ranked(
        &self,
        configuration: &Configuration,
        mut spares: Vec<NodeKey>,
        leaving: &[NodeKey],
    ) -> Vec<NodeKey> {
        spares.sort_by_cached_key(|key| {
            let is_witness = configuration.is_witness(*key);
            let name = configuration.name(*key);
            let replaces = leaving.iter().any(|gone| configuration.name(*gone) == name);
            (!replaces, is_witness, self.preference(*key))
        });
        let is_witness = |key: &NodeKey| configuration.is_witness(*key);
        let stays = |key: &NodeKey| !leaving.contains(key);
        let mut voters = configuration.voters.keys();
        let mut has_witness = voters.any(|key| is_witness(key) && stays(key));
        spares.retain(|key| !is_witness(key) || !std::mem::replace(&mut has_witness, true));
        spares
    }

    /// Orders members by metric and name, and those whose metric is not known behind the others.
    pub(super) fn preference(&self, key: NodeKey) -> (bool, Option<Metric>, String) {
        let mut nodes = self.cx.presence.active();
        let metric = match key == self.cx.endpoint.key {
            true => Some(self.own_rank()),
            false => nodes
                .find(|node| node.key == key)
                .map(|node| self.rank_of(node)),
        };
        (metric.is_none(), metric, self.cx.display_name(key))
    }

    /// Whether a learner is there and holds the log. One that has just stopped still counts as heard for a
    /// while, and a vote for it would never be committed.
    pub(super) fn could_take_vote(&self, raft: &Raft, key: NodeKey) -> bool {
        let name = raft.configuration().name(key).unwrap_or_default();
        let follower = raft.follower(key);
        self.cx.reaches(key, name)
            && follower.is_some_and(|f: Follower| f.is_heard && f.is_caught_up)
    }

    // A node that stops.

    /// Passes the vote on before the node stops. Whether there is still something to wait for.
    pub(crate) fn passes_vote_on(&mut self) -> bool {
        let is_voter = self.cx.is_voter(self.cx.endpoint.key);
        let is_heard = !self.cx.live.is_empty() && self.cx.is_led();
        if !(self.cx.grows() || self.is_in_pair())
            || !is_voter
            || !is_heard
            || self.cx.older_build().is_some()
        {
            return false;
        }
        let answered = self.own_request_has_ended();
        let begun = Departure {
            since: self.cx.now,
            leads: self.cx.leads(),
            is_asked: false,
        };
        // Finding a successor and passing the vote on have their time each: programs that act on the lead may have
        // taken long to stop.
        let is_over = |departure: &Departure| departure.leads && !begun.leads;
        if self.growth.departure.as_ref().is_none_or(is_over) {
            self.growth.departure = Some(begun);
        }
        let departure = self.growth.departure.as_ref();
        let is_asked = departure.is_some_and(|departure| departure.is_asked);
        let is_late = self.departure_deadline().is_none_or(|at| self.cx.now >= at);
        if is_late || (is_asked && answered) {
            return false;
        }
        if self.cx.leads() {
            return self.promotes_successor();
        }
        if is_asked {
            return true;
        }
        let changes = self.farewell_changes();
        if changes.is_empty() {
            let until = departure.map_or(self.cx.now, |it| it.since)
                + self.cx.time_limit(SCALE_DOWN_WAIT, 2);
            let waits = self.growth.scales_down && self.cx.grows() && self.cx.now < until;
            if waits {
                self.leaves_by(until);
            }
            return waits;
        }
        // A leader had to find its successor before.
        self.growth.departure = Some(Departure {
            since: self.cx.now,
            leads: false,
            is_asked: true,
        });
        let leaving = self.leaving_time();
        self.leaves_by(self.cx.now + leaving);
        self.request_change(changes, leaving);
        self.send_requests();
        true
    }

    /// When passing the vote on is given up.
    pub(crate) fn departure_deadline(&self) -> Option<Time> {
        let departure = self.growth.departure.as_ref()?;
        // A transfer that times out can cost a leader its term. It then needs an election and a second transfer.
        let retry = match departure.leads && self.has_online_partner() {
            true => 2 * self.cx.campaign_timeout(),
            false => Duration::ZERO,
        };
        Some(departure.since + self.leaving_time() + retry)
    }

    fn leaving_time(&self) -> Duration {
        self.cx.time_limit(LEAVING, LEAVING_COMMITS)
    }

    /// The voter that gave this node the lead and is about to stop. In a cluster that grows there are two voters
    /// only while one of them passes its vote on, unless they have a tiebreaker.
    pub(super) fn predecessor_that_stops(&self) -> Option<NodeKey> {
        let raft = self.cx.raft.as_ref()?;
        let voters = &raft.configuration().voters;
        let giver = self.hand_over.giver()?;
        let are_two = self.cx.grows() && self.cx.leads() && voters.len() == 2;
        let stops = are_two && voters.contains_key(&giver) && !self.cx.shares_tiebreaker(giver);
        stops.then_some(giver)
    }

    /// Takes note of a node that is to lose its vote by its own request: it stops.
    pub(super) fn note_farewell(&mut self, requester: &Requester, leave: &BTreeSet<NodeKey>) {
        let Origin::Remote(from) = &requester.origin else {
            return;
        };
        let mut leave = leave.iter();
        let own = leave.find(|key| self.cx.name_of(**key).as_ref() == Some(from));
        if let Some(key) = own {
            let (now, recent) = (self.cx.now, 2 * self.leaving_time());
            self.growth
                .farewells
                .retain(|_, at| now.since(*at) < recent);
            self.growth.farewells.insert(*key, now);
        }
    }

    /// Whether a node is about to stop, as far as this one knows.
    pub(crate) fn is_stopping(&self, key: NodeKey) -> bool {
        let farewell = self.growth.farewells.get(&key);
        farewell.is_some_and(|at| self.cx.now.since(*at) < 2 * self.leaving_time())
    }

    /// The voter that takes over from a leader that is about to stop.
    pub(crate) fn heir(&self) -> Option<NodeKey> {
        let mut but: BTreeSet<NodeKey> = self.predecessor_that_stops().into_iter().collect();
        if self.shrinks_with_nodes() {
            but.extend(
                self.growth
                    .farewells
                    .keys()
                    .filter(|key| self.is_stopping(**key)),
            );
        }
        self.best_successor_but(&but)
    }

    /// A leader without another voter that could lead gives a learner a vote first. If all stop together, it takes
    /// the vote of the one that stopped before it, so that it can decide alone when it is back.
    fn promotes_successor(&mut self) -> bool {
        if !self.transfers.is_idle() {
            return true;
        }
        if let Some(to) = self.heir() {
            self.hand_over(to, TransferReason::ShutDown);
            return true;
        }
        let Some(raft) = &self.cx.raft else {
            return false;
        };
        let configuration = raft.configuration();
        if configuration.is_joint() || raft.commit_index() < raft.configuration_index() {
            return true;
        }
        let could_lead = |key: &NodeKey| {
            let stays = !configuration.is_witness(*key) && !self.is_stopping(*key);
            let may_vote = self.cx.grows() || self.cx.shares_tiebreaker(*key);
            stays && may_vote && self.could_take_vote(raft, *key)
        };
        let learners = configuration.learners.keys().copied();
        let spares = self.ranked(configuration, learners.filter(could_lead).collect(), &[]);
        let stops = self.predecessor_that_stops();
        let stops = stops.filter(|key| self.could_take_vote(raft, *key));
        let change = match (spares.first(), stops) {
            (Some(successor), _) => MemberChange::Promote(*successor),
            (None, Some(stops)) => MemberChange::Demote(stops),
            (None, None) => return self.has_online_partner() || self.is_scaling_down(),
        };
        let members = vec![change];
        self.consensus(raft::Input::Reconfigure {
            id: ChangeId(0),
            members,
            settings: None,
        });
        true
    }

    /// Whether this node is in a pair whose other voter is online.
    ///
    /// A node that stops waits for such a voter even if it does not answer at the moment. If the node stopped with its
    /// vote, the other would have to use the tiebreaker, and a fence would switch this machine off.
    pub(crate) fn has_online_partner(&self) -> bool {
        let is_online = |key| {
            self.cx.shares_tiebreaker(key) && self.cx.reaches(key, &self.cx.display_name(key))
        };
        let partner = self.cx.raft.as_ref().and_then(Raft::partner);
        !self.cx.live.is_empty() && partner.is_some_and(is_online)
    }

    /// The changes that let the other voters decide without this node; none where they do anyway.
    fn farewell_changes(&self) -> Vec<MemberOperation> {
        let Some(raft) = &self.cx.raft else {
            return Vec::new();
        };
        let configuration = raft.configuration();
        let me = self.cx.endpoint.key;
        let nodes = self.active_nodes();
        let is_there = |key: &NodeKey| *key != me && nodes.iter().any(|node| node.key == *key);
        if self.shrinks_with_nodes() && !self.growth.is_system_stopping {
            // Only demotions, so that the requests of nodes that stop at the same time add up.
            let gone = configuration.all_voters().filter(|key| !is_there(key));
            return gone
                .map(|key| MemberOperation::Demote(self.exactly(key)))
                .collect();
        }
        let stops = |key: &NodeKey| {
            self.growth.scales_down
                && !self.is_in_pair()
                && self.is_shutting_down(&self.cx.display_name(*key))
        };
        let is_there = |key: &NodeKey| is_there(key) && !stops(key);
        if self.growth.scales_down && !configuration.all_members().any(|key| is_there(&key)) {
            return Vec::new();
        }
        let learners = configuration.learners.keys().copied();
        let spares = self.ranked(configuration, learners.filter(is_there).collect(), &[]);
        let others = || {
            configuration
                .voters
                .keys()
                .copied()
                .filter(|key| *key != me)
        };
        let votes = Votes {
            stay: others().collect(),
            leave: vec![me],
            spares: spares.clone(),
        };
        let size = configuration.voters.len();
        let mut next = votes.next(size);
        if 2 * next.iter().filter(|key| is_there(key)).count() <= next.len() {
            // A replica that is only cut off can form a majority with this one, once that is back with its disk.
            let may_return = |key| {
                !is_there(&key)
                    && !stops(&key)
                    && !self
                        .cx
                        .presence
                        .was_stopped(&self.cx.display_name(key), key)
            };
            let keeps_vote = self.backing.census().is_some()
                && !self.cx.storage.is_ephemeral()
                && others().any(may_return);
            if keeps_vote || self.is_shut_down_with_others() {
                return Vec::new();
            }
            // Voters that are gone already may not come back before they are needed.
            let (stay, gone): (Vec<NodeKey>, Vec<NodeKey>) = others().partition(is_there);
            let leave = std::iter::once(me).chain(gone).collect();
            next = Votes {
                stay,
                leave,
                spares,
            }
            .next(size);
        }
        if next.iter().eq(configuration.voters.keys()) {
            return Vec::new();
        }
        // Every member is named: another voter's request may come first, and the two differences together could
        // leave too few voters.
        let operation = |key: NodeKey| match next.contains(&key) {
            true => MemberOperation::Promote(self.exactly(key)),
            false => MemberOperation::Demote(self.exactly(key)),
        };
        configuration.all_members().map(operation).collect()
    }

    /// Whether each voter that stops gives up its vote. With `replicas`, two voters would shrink to one.
    fn shrinks_with_nodes(&self) -> bool {
        self.cx.mode.is_elect() && self.backing.census().is_none()
    }

    /// Whether this voter has to pass its vote on to members that keep running, even if that means waiting for an election.
    pub(crate) fn is_scaling_down(&self) -> bool {
        let me = self.cx.endpoint.key;
        let stays = |key| {
            key != me && !self.is_stopping(key) && self.cx.reaches(key, &self.cx.display_name(key))
        };
        self.shrinks_with_nodes()
            && self.cx.is_voter(me)
            && !self.cx.live.is_empty()
            && self.no_quorum().is_none()
            && self
                .cx
                .raft
                .as_ref()
                .is_some_and(|raft| raft.configuration().all_members().any(stays))
    }

    /// Tracks which voters have stopped, and which have started again.
    pub(crate) fn track_stops(&mut self, event: &PresenceEvent) {
        match event {
            // A voter's will may overtake its farewell, or its network go down before it stops, so any end counts.
            PresenceEvent::Departed(node) if self.cx.is_voter(node.key) => {
                self.growth.voter_stopped_at = Some(self.cx.now);
            }
            PresenceEvent::Arrived(node) => drop(self.growth.farewells.remove(&node.key)),
            PresenceEvent::Departed(_) | PresenceEvent::Changed(_) => {}
        }
    }

    /// The problem of a cluster in which three nodes could vote and fewer do, as in a rollout.
    ///
    /// The leader reports it for members. It cannot tell a newcomer from an observer, so a newcomer reports it too.
    pub(crate) fn missing_vote(&self) -> Option<Problem> {
        let raft = self.cx.raft.as_ref()?;
        let committed = raft.committed_configuration()?;
        let is_weak = |voters: &Members| (1..3).contains(&voters.len());
        let could_vote =
            |node: &&ActiveNode| raft.configuration().is_member(node.key) && node.role != WITNESS;
        let is_missing = (raft.leads() || self.is_to_join())
            && self.cx.grows()
            && self.shrinks_with_nodes()
            && self.most_voters() >= 3
            && (is_weak(&committed.voters) || is_weak(&committed.outgoing))
            && self.cx.presence.active().filter(could_vote).count() >= 2;
        is_missing.then(|| {
            Problem::new(
                "a third node is online, but has no vote yet",
                "wait a few seconds before you stop another node",
            )
        })
    }

    fn is_shut_down_with_others(&self) -> bool {
        let stopped_at = self
            .growth
            .voter_stopped_at
            .filter(|_| !self.growth.scales_down);
        self.growth.is_system_stopping
            || stopped_at.is_some_and(|at| self.cx.now.since(at) < TOGETHER)
    }

    /// Whether [`Input::SystemStopping`](crate::Input::SystemStopping) would change anything. In a cluster whose votes follow the nodes, a stop
    /// may leave fewer voters if one is offline already.
    pub fn heeds_system_state(&self) -> bool {
        let voters = self.cx.voters();
        let misses_voter = voters
            .iter()
            .any(|(key, name)| !self.cx.reaches(*key, name));
        self.cx.grows() && (misses_voter || self.growth.scales_down || self.shrinks_with_nodes())
            || self.pair.as_ref().is_some_and(Pair::takes_over_by_time)
    }

    /// The machine shuts down. The node gives its vote to a learner as usual, but does not leave a last voter to decide
    /// alone, because that one may be next.
    pub(crate) fn on_system_stopping(&mut self) {
        self.growth.is_system_stopping = true;
        let has_partner = self.cx.raft.as_ref().and_then(Raft::partner).is_some();
        if has_partner {
            self.with_pair(|pair, _, _| pair.on_system_stopping());
        }
    }

    // Requests of the node's own.

    /// A member as a request names it, where two may share a name.
    fn exactly(&self, key: NodeKey) -> String {
        format!("{}#{:032x}", self.cx.display_name(key), key.0)
    }

    fn request_change(&mut self, members: Vec<MemberOperation>, timeout: Duration) {
        let operation = Operation::Change(
            Change {
                members,
                settings: None,
            },
            None,
        );
        // Where too many are under way it is asked for again later.
        let _ = self
            .cx
            .requests
            .submit(OWN_REQUEST, operation, timeout, self.cx.now);
    }

    fn own_request_has_ended(&self) -> bool {
        let is_own =
            |effect: &Effect| matches!(effect, Effect::Done { token, .. } if *token == OWN_REQUEST);
        self.cx.effects.iter().any(is_own)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(text: &str) -> Vec<NodeKey> {
        text.bytes().map(|byte| NodeKey(byte.into())).collect()
    }

    /// The voters that stay, those that are to lose their vote, the learners, and up to five next voters.
    #[test]
    fn an_odd_number_votes() {
        let table = [
            ("a", "", "", "a"),
            ("a", "", "b", "a"),
            ("a", "", "bc", "abc"),
            ("a", "", "bcd", "abc"),
            ("abc", "", "d", "abc"),
            ("abc", "", "de", "abcde"),
            ("abcde", "", "fg", "abcde"),
            // Two voters: of a leader that stopped while its successor did, or made by an operator.
            ("ab", "", "", "a"),
            ("ab", "", "c", "abc"),
            ("abcd", "", "", "abc"),
            ("bcda", "", "", "bcd"),
            // One goes: a learner takes its place, or it goes on counting.
            ("ab", "c", "d", "abd"),
            ("ab", "c", "", "abc"),
            ("abcd", "e", "", "abcde"),
            ("abc", "de", "", "abc"),
            ("abc", "de", "f", "abc"),
            ("abc", "de", "fg", "abcfg"),
            ("a", "bc", "", "a"),
            ("a", "bc", "d", "a"),
            ("", "a", "b", "b"),
        ];
        for (stay, leave, spares, expected) in table {
            let votes = Votes {
                stay: keys(stay),
                leave: keys(leave),
                spares: keys(spares),
            };
            let next: Vec<NodeKey> = votes.next(TARGET).into_iter().collect();
            assert_eq!(
                next,
                keys(expected),
                "{stay}, without {leave}, and {spares}"
            );
        }
    }
}
