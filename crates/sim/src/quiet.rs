//! The quiet phase of a run: all heals, and a leader, answers, the same state and the same presence everywhere are
//! due, each within its bound.

use std::time::Duration;

use raft::{Durable, NodeKey, Payload, Raft, Role, Settings};
use replica::{Holds, Input, Name, Operation, Replica, StopReason, Token};

use crate::broker::Retained;
use crate::check::holds;
use crate::event::{MS, Micros, SECOND};
use crate::faults::{Fault, Weather};
use crate::node::{Death, Host, Owner, REQUEST_TIMEOUT};
use crate::plan::Profile;
use crate::world::World;

/// After all has healed, a leader is there and requests are answered within this.
pub(crate) const SERVICE_BOUND: Micros = 10 * SECOND;

/// After all has healed, limits that have followed a slow link or disk are as configured again within this: the link
/// is measured every thirty seconds, and a lease is shortened thirty seconds later.
const PACE_BOUND: Micros = 120 * SECOND;

/// Nodes that only elect a leader keep a long lease for this long after a stall.
const STALL_MEMORY: Micros = 600 * SECOND;

/// After all has healed, all nodes hold the same state within this.
pub(crate) const AGREEMENT_BOUND: Micros = 15 * SECOND;

/// After all has healed, all nodes see each other within this: a peer that was given up, or
/// whose status kept being replaced, is tried again every thirty seconds.
pub(crate) const PRESENCE_BOUND: Micros = 45 * SECOND;

/// Within this a node that died is seen as gone even where the births of dead processes were
/// played back: those have to be asked first.
pub(crate) const RIVAL_BOUND: Micros = 8 * SECOND;

/// Within this a node that died with the broker is seen as gone: the others connect anew, elect a
/// leader, and that one calls the roll.
pub(crate) const OUTAGE_BOUND: Micros = SERVICE_BOUND + 8 * SECOND;

/// Within this a second process of a name has stopped, and a node that died is seen as gone.
pub(crate) const NOTICE_BOUND: Micros = 3 * SECOND;

/// Within this a leader that was asked to leave has left, and another is the only one.
pub(crate) const LEAVE_BOUND: Micros = 500 * MS;

/// Within this after a leader asked another node to take over, that one leads and all follow it. Until
/// then there may be no leader: votes and their way take a moment.
const HAND_OVER_BOUND: Micros = 500 * MS;

/// Within this after a broker hung up at a node's large packet, the node is back, or another one leads.
const HANG_UP_BOUND: Micros = 3 * SECOND;

/// Of several brokers one may die: a host that has another is answered within this, before it repeats its
/// request.
pub(crate) const BROKER_BOUND: Micros = 249 * MS;

/// A leader's process dies and every broker says so: another leads within this many δ, at most one for
/// each voter that is ranked before it, and twice as many way-backs to the slowest broker.
const FAILOVER_DELTAS: u64 = 6;

/// How many entries a node may be behind that is up to date: what is just under way.
const BEHIND: u64 = 200;

/// In this time a node that is far behind gains at least [`HEADWAY`] on the others, or it is stuck.
const HEADWAY_BOUND: Micros = 4 * SECOND;
const HEADWAY: u64 = 100;

/// How often it is given that time.
const MAX_HEADWAYS: u32 = 20;

/// Within this a leader of quiet times is the only one again, should it have been elected a moment
/// ago or be about to hand over in vain.
const LEAVE_PATIENCE: Micros = 20 * SECOND;

fn has_lease_of_slow_link(durable: &Durable) -> bool {
    let mut entries = durable.entries.iter().rev();
    let logged = entries.find_map(|entry| match &entry.payload {
        Payload::Configuration(configuration, source) => Some((configuration.settings, *source)),
        _ => None,
    });
    let snapshot = durable.snapshot.as_ref();
    let newest = logged.or(snapshot.map(|snapshot| {
        (
            snapshot.meta.configuration.settings,
            snapshot.meta.lease_source,
        )
    }));
    newest.is_some_and(|(settings, source)| {
        !raft::AgreedSettings::new(settings, source)
            .round_trip()
            .is_zero()
    })
}

impl World {
    pub(crate) fn quiet(&mut self) {
        self.calm();
        self.let_limits_shrink();
        self.make_room();
        let mut healed = self.now;
        if !self.formed() {
            self.run_until(healed + SERVICE_BOUND);
            if self.is_stuck() {
                self.start_over();
            }
            healed = self.now;
        }
        let asked: Vec<_> = self
            .live_hosts()
            .into_iter()
            .map(|host| (host, self.hosts[host].life, self.probe(host)))
            .collect();
        self.run_until(healed + SERVICE_BOUND);
        self.check_leader();
        // A node that learns now that it was removed stops, and its requests end with it.
        let goes_on = |host: usize, life| self.hosts[host].life == life;
        let asked = asked
            .into_iter()
            .filter(|(host, life, _)| goes_on(*host, *life));
        for token in asked.flat_map(|(_, _, tokens)| tokens) {
            assert!(
                self.is_answered(token),
                "request {} of the quiet phase was not answered within {SERVICE_BOUND} us",
                token.0
            );
        }
        self.run_until(healed + AGREEMENT_BOUND);
        self.let_the_last_catch_up();
        self.let_hand_over_end();
        self.let_pair_rejoin();
        self.check_agreement();
        self.check_members();
        self.check_acknowledged(healed);
        self.check_state();
        self.run_until(healed + PRESENCE_BOUND);
        self.check_presence(&[]);
        if self.plan.profile.tiebreaker().is_some() {
            return self.try_pair();
        }
        self.try_leave();
        self.try_broker_loss();
        self.try_failover();
        self.try_double();
        self.try_departure();
    }

    /// All heals.
    pub(crate) fn calm(&mut self) {
        self.trace
            .line(self.now, "world", || "all heals".to_owned());
        self.faults_end = true;
        self.end_plot();
        self.weather = Weather::calm();
        for broker in &mut self.brokers.all {
            broker.heal();
        }
        let spare = self.spare();
        self.die(spare, Death::Process);
        // Its last word may still stop the one whose name it had.
        self.run_until(self.now + SECOND);
        for host in 0..self.hosts.len() {
            self.heal(host, None);
            let h = &mut self.hosts[host];
            h.links.iter_mut().for_each(|link| link.slow = 0);
            h.disk_latency = MS;
            h.dies_after = None;
            h.owner = Owner::Prompt;
            let life = h.life;
            self.resume(host, life);
            if host != spare {
                self.start(host);
            }
        }
    }

    /// The other bounds are for the limits of a fast link, so nodes that have found theirs slow get time to notice.
    pub(crate) fn let_limits_shrink(&mut self) {
        let healed = self.now;
        let bound = PACE_BOUND + Micros::from(self.plan.profile.elects) * STALL_MEMORY;
        while let Some(name) = self.node_with_longer_limits() {
            assert!(
                self.now < healed + bound,
                "{bound} us after all healed {name} still has the time limits of a slow link"
            );
            self.run_until(self.now + SECOND);
        }
    }

    fn node_with_longer_limits(&self) -> Option<Name> {
        let is_slow = |raft: &Raft| {
            let is_member = raft.configuration().is_member(raft.me());
            // It takes long to see the long lease end, so most seeds continue with it.
            let keeps_lease = raft.settings().settings.lease() == Settings::LONG_LEASE
                && self.plan.profile.elects
                && !self.plan.seed.is_multiple_of(8);
            let usual = match keeps_lease {
                true => Settings::LONG_LEASE * 3 / 4,
                false => Duration::ZERO,
            };
            is_member && raft.campaign_timeout() > raft.options().election_timeout.max(usual)
        };
        let has_longer_limits = |host: &&Host| match host.replica().map(Replica::raft) {
            Some(Some(raft)) => is_slow(raft),
            // A node that is starting will go on with the lease on its disk.
            Some(None) => has_lease_of_slow_link(&host.disk.durable),
            None => false,
        };
        let slow = self.hosts.iter().find(has_longer_limits);
        slow.map(|host| host.name.clone())
    }

    fn probe(&mut self, host: usize) -> [replica::Token; 2] {
        let put = self.draw_put("probe".into());
        [
            self.request(host, put),
            self.request(host, Operation::Get("probe".into())),
        ]
    }

    /// Whether a request was answered; where few clients are remembered, perhaps by not knowing, and where
    /// the state was full, perhaps by that.
    fn is_answered(&self, token: Token) -> bool {
        if self.plan.profile.is_crowded() && self.history.is_refused(token) {
            return true;
        }
        let few = self.plan.profile.sessions < replica::MAX_SESSIONS as u64;
        self.history.result(token).is_some() || few && self.history.is_unknown(token)
    }

    /// Whether some disk knows of a formed cluster.
    pub(crate) fn formed(&self) -> bool {
        let mut records = self
            .hosts
            .iter()
            .filter_map(|h| holds(h.disk.formation.as_deref()?));
        records.any(|record| matches!(record, Holds::Formed(_)))
    }

    /// A voter lost its disk between its acceptance and the formation: the others wait for it.
    fn is_stuck(&self) -> bool {
        !self.formed() && self.hosts.iter().any(|h| h.trouble.is_some())
    }

    /// The operator does what the trouble says: all start anew. Clients too: one that was told of
    /// the record by a voter whose disk is gone belongs to a cluster that never was.
    fn start_over(&mut self) {
        self.fired("formation started over");
        for host in 0..self.spare() {
            self.die(host, Death::Process);
            if self.hosts[host].is_node() {
                self.bury(host);
            }
        }
        for host in 0..self.spare() {
            self.start(host);
        }
        self.judges[0].start_over();
    }

    fn check_leader(&mut self) {
        self.let_hand_over_end();
        if let Err(why) = self.all_follow_one() {
            panic!("{SERVICE_BOUND} us after all healed {why}");
        }
    }

    /// If the lead is just being handed over, or a broker has just hung up, waits until that is over, or
    /// should be.
    fn let_hand_over_end(&mut self) {
        let handed_over = self.judge().handed_at.map(|at| at + HAND_OVER_BOUND);
        let hung_up = self.brokers.hung_up_at.map(|at| at + HANG_UP_BOUND);
        let until = handed_over.max(hung_up).unwrap_or(0);
        while self.now < until && self.all_follow_one().is_err() {
            self.run_until(self.now + MS);
        }
    }

    /// If a broker has just hung up on one node of a pair, the other goes on alone. Under lease reads it commits that
    /// change only when the old leader's lease has ended.
    fn let_pair_rejoin(&mut self) {
        let (Some(_), Some(hung_up)) = (self.plan.profile.tiebreaker(), self.brokers.hung_up_at)
        else {
            return;
        };
        while self.now < hung_up + HANG_UP_BOUND && self.is_changing_members() {
            self.run_until(self.now + MS);
        }
    }

    fn is_changing_members(&self) -> bool {
        let rafts = || self.hosts.iter().filter_map(|host| host.replica()?.raft());
        rafts().map(Raft::configuration).any(|newest| {
            newest.is_joint() || rafts().any(|raft| raft.committed_configuration() != Some(newest))
        })
    }

    /// One node leads, and every other follows it; or why not.
    pub(crate) fn all_follow_one(&self) -> Result<(), String> {
        let nodes = self.live_nodes();
        let leads = |host: &&usize| self.role(**host) == Some(Role::Leader);
        let leaders: Vec<&usize> = nodes.iter().filter(leads).collect();
        let [leader] = leaders.as_slice() else {
            return Err(format!("there are {} leaders", leaders.len()));
        };
        let name = &self.hosts[**leader].name;
        for host in &nodes {
            let followed = self.hosts[*host].replica().and_then(Replica::leader);
            if followed.as_ref() != Some(name) {
                let other = &self.hosts[*host].name;
                return Err(format!("{other} follows {followed:?} and not {name}"));
            }
        }
        Ok(())
    }

    /// A node that has a whole log to fetch, an entry at a time, is given longer, as long as it gets on.
    fn let_the_last_catch_up(&mut self) {
        for _ in 0..MAX_HEADWAYS {
            let before = self.farthest_behind();
            if before <= BEHIND {
                return;
            }
            self.run_until(self.now + HEADWAY_BOUND);
            if self.farthest_behind() + HEADWAY > before {
                return;
            }
        }
    }

    fn farthest_behind(&self) -> u64 {
        let replicas = self.hosts.iter().filter_map(Host::replica);
        let applied: Vec<raft::Index> = replicas.map(|r| r.store().applied()).collect();
        let (least, most) = (applied.iter().min(), applied.iter().max());
        match (least, most) {
            (Some(least), Some(most)) => *most - *least,
            _ => 0,
        }
    }

    /// Every node has applied the same and holds the same.
    pub(crate) fn check_agreement(&mut self) {
        // Callers go on, so nodes may differ by what is just under way: wait for a moment's rest.
        let replicas: Vec<&Replica> = self.hosts.iter().filter_map(Host::replica).collect();
        let farthest = replicas.iter().map(|r| r.store().applied()).max();
        let farthest = farthest.expect("some node lives");
        for replica in &replicas {
            let behind = farthest - replica.store().applied();
            assert!(
                behind <= BEHIND,
                "{} is {behind} entries behind",
                replica.name()
            );
            for other in &replicas {
                let (a, b) = (replica.store(), other.store());
                if a.applied() == b.applied() {
                    assert_eq!(a.digest(), b.digest(), "two histories");
                    assert!(a.iter().eq(b.iter()), "two states at {}", a.applied());
                }
            }
        }
    }

    /// No change is left half done, and every node knows the members: a node that was removed follows
    /// without a vote.
    fn check_members(&self) {
        let rafts = self.hosts.iter().filter_map(Host::replica);
        let rafts: Vec<&Raft> = rafts.filter_map(Replica::raft).collect();
        let leader = rafts.iter().find(|raft| raft.role() == Role::Leader);
        let configuration = leader.expect("a node leads").configuration();
        assert!(!configuration.is_joint(), "a change is left half done");
        for raft in rafts {
            let me = raft.me();
            assert_eq!(
                raft.committed_configuration(),
                Some(configuration),
                "what {me} goes by"
            );
            let votes = configuration.is_voter(me);
            let follows = raft.role() == Role::Learner;
            assert!(
                votes != follows,
                "{me} votes: {votes}, is {:?}",
                raft.role()
            );
        }
    }

    /// Nodes that were told no voters are one cluster, and an odd number of them votes.
    pub(crate) fn check_founded(&mut self) {
        let expected = self.plan.profile.votes_without_list();
        for host in self.live_nodes() {
            let raft = self.hosts[host].replica().and_then(Replica::raft);
            let voters = raft.map_or(0, |raft| raft.configuration().voters.len());
            let name = &self.hosts[host].name;
            assert_eq!(voters, expected, "how many vote, by {name}");
        }
        self.check_leader();
    }

    /// Every node sees exactly the nodes that live.
    pub(crate) fn check_presence(&self, gone: &[usize]) {
        let nodes: Vec<usize> = self.live_nodes();
        let mut expected: Vec<&Name> = nodes.iter().map(|host| &self.hosts[*host].name).collect();
        expected.sort();
        for host in &nodes {
            let replica = self.hosts[*host].replica().expect("it lives");
            let active = replica.active_nodes();
            let names: Vec<&Name> = active.iter().map(|node| &node.name).collect();
            assert_eq!(
                names,
                expected,
                "what {} sees; gone: {gone:?}",
                replica.name()
            );
        }
    }

    fn statuses_were_touched(&self) -> bool {
        let mut fired = self.tally.keys();
        let reverts = Fault::BrokerKillAndRevert.name();
        let touching = [Fault::Double.name(), reverts];
        fired.any(|what| what.ends_with("status") || touching.contains(what))
    }

    /// A leader that is asked to leave hands over first. Its successor need not wait for the lease
    /// to end, and no request fails meanwhile.
    fn try_leave(&mut self) {
        let Some(leader) = self.leader_that_others_can_follow() else {
            return;
        };
        let from = self.history.len();
        let left_at = self.now;
        self.trace(leader, || "is to leave".to_owned());
        (self.hosts[leader].leaves, self.departs) = (true, Some(leader));
        self.arrive(leader, Input::Leave);
        while self.exclusive().is_none_or(|host| host == leader) {
            assert!(
                self.now <= left_at + LEAVE_BOUND,
                "{LEAVE_BOUND} us after {} was asked to leave no other node is the only leader",
                self.hosts[leader].name
            );
            self.run_until(self.now + MS);
        }
        self.run_until(left_at + LEAVE_BOUND);
        assert!(
            self.hosts[leader].process.is_none(),
            "{} does not leave",
            self.hosts[leader].name
        );
        let through = self.history.len();
        self.run_until(self.now + REQUEST_TIMEOUT.as_micros() as Micros);
        let meanwhile = Token(from as u64)..Token(through as u64);
        for (token, host) in self.asked.range(meanwhile) {
            assert!(
                *host == leader || self.is_answered(*token),
                "request {} failed when {} left",
                token.0,
                self.hosts[leader].name
            );
        }
        self.start(leader);
        self.run_until(self.now + NOTICE_BOUND);
    }

    /// One broker of several dies: no election, and no request takes longer or fails.
    fn try_broker_loss(&mut self) {
        let connected = |host: &Host| host.links.iter().all(|link| link.is_up);
        let live = self.live_hosts();
        let several = self.brokers.all.len() > 1;
        if !several || !live.iter().all(|host| connected(&self.hosts[*host])) {
            return;
        }
        let Some(leader) = self.exclusive() else {
            return;
        };
        let (campaigns, hand_overs) = (self.judge().campaigns(), self.hand_overs());
        let broker = self.draw_broker();
        let kept = *self
            .rng
            .pick(&[Retained::Kept, Retained::Lost, Retained::AsSaved])
            .expect("three");
        let before = self.now;
        let mut asked = Vec::new();
        // Two hundred large writes a second wait for each other where few are under way at once, whether a broker
        // dies or not.
        let bulk = std::mem::take(&mut self.plan.profile.bulk);
        for round in 0..10 {
            for host in self.live_hosts() {
                asked.extend(self.probe(host).map(|token| (token, self.now)));
            }
            if round == 2 {
                self.happened("one broker of several died in quiet");
                self.kill_broker(broker, kept, 2 * SECOND);
                if kept == Retained::AsSaved {
                    // What it kept of dead processes stands there again.
                    self.fired(Fault::BrokerKillAndRevert.name());
                }
            }
            self.run_until(self.now + 50 * MS);
        }
        self.plan.profile.bulk = bulk;
        self.run_until(before + 5 * SECOND);
        if self.hand_overs() != hand_overs {
            return;
        }
        assert_eq!(
            self.judge().campaigns(),
            campaigns,
            "one broker of several died, and a node stood for election"
        );
        assert_eq!(
            self.exclusive(),
            Some(leader),
            "the only leader after a broker died"
        );
        let Profile {
            max_uncommitted_bytes,
            max_unpersisted_bytes,
            max_append_bytes,
            ..
        } = self.plan.profile;
        let least = [
            max_uncommitted_bytes,
            max_unpersisted_bytes,
            max_append_bytes,
        ];
        if least.iter().any(|bytes| *bytes < 2_000) {
            return; // A few writes at a time: they wait for each other.
        }
        for (token, at) in asked {
            let took = self.history.answered_at(token).map(|ended| ended - at);
            assert!(
                took.is_some_and(|took| took <= BROKER_BOUND),
                "request {} was answered after {took:?} us when one broker of several died",
                token.0
            );
        }
    }

    /// How often the lead was handed over, or was asked to be.
    fn hand_overs(&self) -> u64 {
        let of = |what| self.tally.get(what).map_or(0, |tally| tally.fired);
        of("hand-over for a metric") + of(Fault::Transfer.name())
    }

    /// A leader's process dies, and every broker says so: another leads soon.
    fn try_failover(&mut self) {
        let Some(leader) = self.leader_that_others_can_follow() else {
            return;
        };
        let (term, died_at) = (self.newest_term(), self.now);
        self.departs = Some(leader);
        self.die(leader, Death::Process);
        let bound = self.failover_bound();
        let led = |world: &World| {
            let nodes = world.live_nodes().into_iter();
            let mut rafts = nodes.filter_map(|node| world.hosts[node].replica()?.raft());
            rafts.any(|raft| raft.leads() && raft.term() > term)
        };
        while !led(self) {
            assert!(
                self.now <= died_at + bound,
                "{bound} us after the death of {}, of which every broker told, no other node leads",
                self.hosts[leader].name
            );
            self.run_until(self.now + MS);
        }
        self.happened("succession by the will in quiet");
        self.departs = None;
        self.start(leader);
        self.run_until(self.now + SERVICE_BOUND);
    }

    fn failover_bound(&self) -> Micros {
        let slowest = self.brokers.all.iter().map(|broker| broker.slow).max();
        let way = self.weather.delay_max + slowest.unwrap_or(0);
        let delta = self.plan.profile.options().rank_delay.as_micros() as Micros;
        FAILOVER_DELTAS * delta.max(4 * way) + 4 * self.plan.profile.disk_latency.max(MS)
    }

    /// The only leader, if without it enough voters live to elect another.
    fn leader_that_others_can_follow(&mut self) -> Option<usize> {
        let until = self.now + LEAVE_PATIENCE;
        while self.exclusive().is_none() && self.now < until {
            self.run_until(self.now + MS);
        }
        let leader = self.exclusive()?;
        let raft = self.hosts[leader].replica()?.raft()?;
        let voters = &raft.configuration().voters;
        let caught_up = |key: &&NodeKey| raft.follower(**key).is_some_and(|f| f.is_caught_up);
        let others = voters.keys().filter(|key| **key != raft.me());
        let others = others.filter(caught_up).count();
        (others > voters.len() / 2).then_some(leader)
    }

    /// Whether voters enough for a leader live beside this node.
    fn others_can_elect(&self, without: usize) -> bool {
        let leader = self
            .live_leader()
            .and_then(|host| self.hosts[host].replica());
        let Some(raft) = leader.and_then(Replica::raft) else {
            return false;
        };
        let voters = &raft.configuration().voters;
        let nodes = self
            .live_nodes()
            .into_iter()
            .filter(|node| *node != without);
        let votes = nodes.filter(|node| voters.contains_key(&self.hosts[*node].disk.key));
        votes.count() > voters.len() / 2
    }

    /// The node that says now that it is the only leader.
    fn exclusive(&self) -> Option<usize> {
        self.claimants().first().copied()
    }

    /// All nodes that say so.
    pub(crate) fn claimants(&self) -> Vec<usize> {
        let claims = |host: &usize| {
            let now = self.hosts[*host].clock.read(self.now);
            let lease = self.hosts[*host].replica().and_then(Replica::lease);
            lease.is_some_and(|lease| lease.from <= now && now < lease.until)
        };
        self.live_nodes().into_iter().filter(claims).collect()
    }

    /// A second process of a name stops, and the first goes on.
    fn try_double(&mut self) {
        let spare = self.spare();
        let mut voters = self.voters();
        // A voter that has just left does not defend its name.
        voters.retain(|voter| self.hosts[*voter].replica().is_some());
        let of = *self.rng.pick(&voters).expect("a voter");
        self.start_double(spare, of);
        self.run_until(self.now + NOTICE_BOUND);
        let taken = &self.hosts[spare].stopped;
        assert!(
            matches!(taken, Some(StopReason::NameTaken(_))),
            "a second {} runs",
            self.hosts[of].name
        );
        assert!(self.hosts[of].process.is_some(), "the first goes on");
    }

    /// A node that dies is soon seen to be gone, also if the broker died with it and kept its
    /// birth.
    fn try_departure(&mut self) {
        let nodes = self.live_nodes();
        if nodes.len() < 2 {
            return;
        }
        let gone = *self.rng.pick(&nodes).expect("a node");
        if self.farthest_behind() > 0 && !self.others_can_elect(gone) {
            // Without a leader, a node that lacks the last committed entry never gets it.
            return;
        }
        let mut bound = match self.statuses_were_touched() {
            true => RIVAL_BOUND,
            false => NOTICE_BOUND,
        };
        self.departs = Some(gone);
        match self.rng.below(3) {
            0 => self.step(gone, vec![Input::Shutdown]),
            1 => self.trace(gone, || "departs without a word".to_owned()),
            _ => {
                self.trace(gone, || "departs with the broker".to_owned());
                for broker in 0..self.brokers.all.len() {
                    self.kill_broker(broker, Retained::Kept, SECOND);
                }
                bound = OUTAGE_BOUND;
            }
        }
        self.die(gone, Death::Process);
        self.run_until(self.now + bound);
        self.check_presence(&[gone]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A leader whose metric got worse hands over, and for a moment there is none.
    #[test]
    fn a_lead_under_way_is_no_lead_that_is_missing() {
        let plan = "seed 1\nhold 0.500000\ntenure 2.000000\nat 5.000000 metrics swing 1";
        let mut world = World::new(plan.parse().expect("a plan"), false);
        world.run_until(4 * SECOND);
        assert_eq!(world.all_follow_one(), Ok(()));
        while world.all_follow_one().is_ok() {
            assert!(world.now < 60 * SECOND, "no leader hands over");
            world.run_until(world.now + MS);
        }
        let (asked, found) = (world.judge().handed_at, world.now);
        assert!(asked.is_some_and(|at| at + HAND_OVER_BOUND > found));
        world.check_leader();
        assert!(world.now > found);
    }
}
