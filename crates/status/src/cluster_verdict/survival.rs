//! The machines that a cluster and its services can lose.
//!
//! A machine is removed with everything that it hosts: its nodes, its brokers and its services. The rest must still be
//! able to decide, to reach each other, and to run each service. What no node has confirmed is not promised.
//!
//! Nodes call one broker by different names, so brokers are counted and not identified: two nodes stay connected if more
//! brokers deliver their messages than the lost machines host. With bridged brokers this errs on the safe side.

use std::collections::BTreeSet;
use std::fmt;

use replica::{NodeFacts, NodeReport, Path, Paths, Problem, Tiebreaker};

use super::{ClusterFacts, Finding, Voters};
use crate::service::{ServiceState, ServiceStatus, Standby, StandbyState};

/// Up to this number of voters, the loss of several at once is examined.
const MAX_COMBINED: usize = 9;

/// The losses that a cluster and its services survive at this moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Survival {
    /// The voters of which any one may fail, together with its machine.
    pub may_fail: Vec<String>,
    /// The machines whose loss is not promised to be survived.
    pub needed: Vec<String>,
    /// Those of `needed` against whose loss nothing is known, but for which a fact is missing.
    pub unconfirmed: Vec<String>,
    /// How many voters may fail at once.
    pub at_once: usize,
    /// The tiebreaker that this rests on.
    pub by: Option<Tiebreaker>,
    /// Why machines are needed, where no problem says so.
    remark: Option<String>,
}

/// The line `survives` of `mqraft status`.
impl fmt::Display for Survival {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (may_fail, needed) = (self.may_fail.join(" or "), self.needed.join(" or "));
        let by = match self.by {
            Some(Tiebreaker::Broker) => ", with the broker as tiebreaker",
            Some(_) => ", by fencing",
            None => "",
        };
        match (self.at_once, self.needed.is_empty()) {
            (..=1, true) if may_fail.is_empty() => {
                write!(f, "does not survive: the loss of any voter")
            }
            (0, _) => write!(f, "does not survive: the loss of {needed}"),
            (1, true) => write!(f, "survives: the loss of {may_fail}{by}"),
            (1, false) => write!(
                f,
                "survives: the loss of {may_fail}{by}, and not that of {needed}"
            ),
            (several, _) => write!(f, "survives: the loss of any {several} voters"),
        }?;
        self.remark.iter().try_for_each(|it| write!(f, " ({it})"))
    }
}

/// Why a loss is not promised to be survived. Of several reasons the first counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Obstacle {
    /// Several voters share the machine, and the others are no majority.
    SharedMachine,
    /// The others are no majority, and have no tiebreaker.
    Votes,
    /// The machine hosts a broker that the others need.
    Broker,
    /// Messages between the others, or the tiebreaker's flags, are lost already.
    Path,
    /// The tiebreaker is not ready.
    Tiebreaker,
    /// A service, or a program's work, has no ready standby elsewhere, or does not work anyway.
    Service,
    /// A node is too old to report a fact, or has not finished its test.
    Unknown,
}

/// The machines of a cluster that is not down.
pub(super) struct Site<'a> {
    facts: &'a ClusterFacts,
    voters: usize,
    online: Vec<&'a str>,
    /// All nodes run on one machine, as in a demo. Each then stands for a machine of its own, without a broker.
    is_trial: bool,
}

impl<'a> Site<'a> {
    pub(super) fn of(facts: &'a ClusterFacts, voters: &Voters<'a>) -> Site<'a> {
        let reports = facts.nodes.iter().flat_map(|node| &node.report);
        let mut machines = reports.map(|report| report.machine);
        let first = machines.next().flatten();
        let online = voters.all.iter().filter(|it| !voters.absent.contains(it));
        Site {
            facts,
            voters: voters.all.len(),
            online: online.copied().collect(),
            is_trial: first.is_some() && machines.all(|machine| machine == first),
        }
    }

    /// Whether the cluster is a pair with a tiebreaker, ready or not.
    pub(super) fn is_pair(&self) -> bool {
        let mut pairs = self.facts.nodes.iter().flat_map(|node| &node.pair);
        pairs.any(|pair| pair.peer.is_some())
    }

    pub(super) fn survival(&self) -> Survival {
        let at_risk: Vec<_> = self.services().filter(|it| it.survives == 0).collect();
        let nodes = self.facts.nodes.iter().map(|node| &*node.status.node);
        let hosts = nodes.filter(|node| self.brokers_on(node) > 0);
        let holders = at_risk.iter().filter_map(|it| it.machine.as_deref());
        let machines = self.online.iter().copied().chain(hosts).chain(holders);
        let mut survival = Survival::default();
        for machine in machines.collect::<BTreeSet<&str>>() {
            let name = machine.to_owned();
            match self.obstacle(&[machine]) {
                None if self.online.contains(&machine) => survival.may_fail.push(name),
                None => {}
                Some(obstacle) => {
                    let is_unknown = obstacle == Obstacle::Unknown;
                    survival
                        .unconfirmed
                        .extend(is_unknown.then(|| name.clone()));
                    survival.needed.push(name);
                }
            }
        }
        survival
            .needed
            .extend(self.needed_learner().map(str::to_owned));
        survival.needed.sort();
        survival.needed.dedup();
        survival.at_once = match survival.needed.is_empty() {
            true => self.most_at_once(),
            false => usize::from(!survival.may_fail.is_empty()),
        };
        let pairs = self.facts.nodes.iter().flat_map(|node| &node.pair);
        let mut ready = pairs.filter(|pair| pair.is_ready && self.voters == 2);
        survival.by = ready.next().map(|pair| pair.tiebreaker);
        survival.remark = match &at_risk[..] {
            [one] if one.standbys.is_empty() && one.machine.is_some() => {
                Some(format!("no other machine offers service {:?}", one.name))
            }
            [one] => Some(format!(
                "service {:?} is not ready for a failover",
                one.name
            )),
            [first, more @ ..] => Some(format!(
                "service {:?} and {} more are not ready for a failover",
                first.name,
                more.len()
            )),
            _ if survival.unconfirmed.is_empty() => self.weakness().map(|it| it.summary),
            _ => Some("unconfirmed until the nodes have tested their paths".to_owned()),
        };
        survival
    }

    /// The peer of a pair's only voter, if the broker drops messages between them. With `--take-over-after`, that voter
    /// works only while it hears from its peer or through the broker.
    fn needed_learner(&self) -> Option<&'a str> {
        let voter = *self.online.first().filter(|_| self.voters == 1)?;
        let [from_peer] = &self.paths(voter)?.peers[..] else {
            return None;
        };
        let to_peer = self.path(voter, &from_peer.from)?;
        let is_connected = |node| self.report(node).is_some_and(|it| it.connected > 0);
        let is_dropped = is_connected(voter)
            && is_connected(&from_peer.from)
            && from_peer.brokers.min(to_peer.brokers) == 0;
        (is_dropped && self.facts.node(voter)?.pair.is_some()).then_some(&from_peer.from)
    }

    /// The largest number of voters that may fail together, given that any one may.
    fn most_at_once(&self) -> usize {
        if self.online.len() > MAX_COMBINED {
            return 1;
        }
        let chosen = |set: u32| {
            let voters = self.online.iter().enumerate();
            let chosen = voters.filter(move |(place, _)| set & (1 << place) != 0);
            chosen.map(|(_, voter)| *voter).collect::<Vec<_>>()
        };
        let all_survived = |count: &usize| {
            let sets =
                (0..1u32 << self.online.len()).filter(|it| it.count_ones() as usize == *count);
            sets.map(chosen).all(|lost| self.obstacle(&lost).is_none())
        };
        (2..self.online.len())
            .take_while(all_survived)
            .last()
            .unwrap_or(1)
    }

    // Problems.

    /// The messages that the broker drops, although both ends are connected to it.
    pub(super) fn broken_paths(&self) -> Vec<Finding> {
        let remedy = "check that both use the same broker, and that its access list allows what `mqraft doctor --print-acl mosquitto` prints";
        let is_connected = |node: &str| self.report(node).is_some_and(|it| it.connected > 0);
        let is_ready = |node: &str| {
            let pair = self.facts.node(node).and_then(|node| node.pair.as_ref());
            pair.is_some_and(|pair| pair.is_ready) && self.paths(node).is_some()
        };
        let mut findings = Vec::new();
        for NodeFacts { status, pair, .. } in &self.facts.nodes {
            let to = &*status.node;
            let Some(paths) = self.paths(to).filter(|_| is_connected(to)) else {
                continue;
            };
            for Path { from, brokers, .. } in &paths.peers {
                if *brokers == 0 && is_connected(from) && self.path(to, from).is_some() {
                    let headline =
                        format!("messages from {from} do not reach {to} through the broker");
                    findings.push(Finding::new(headline, remedy));
                }
            }
            let peer = pair.as_ref().and_then(|pair| pair.peer.as_deref());
            if paths.misses_flag && is_ready(to) && peer.is_some_and(is_ready) {
                findings.push(Finding::new(
                    format!("the tiebreaker's flags do not reach {to}"),
                    "let each node write its own flag and read both, as `mqraft doctor --print-acl mosquitto --tiebreaker broker` prints",
                ));
            }
        }
        findings
    }

    /// The faults that would keep a standby from taking over.
    pub(super) fn failover_faults(&self) -> Vec<Finding> {
        self.useless_standbys(|it| !self.is_by_design(it))
    }

    /// Why a standby could not take over, although the site works as it was set up.
    fn weakness(&self) -> Option<Problem> {
        let findings = self.useless_standbys(|it| self.is_by_design(it));
        findings.into_iter().next().map(|it| it.problem)
    }

    /// Whether an obstacle follows from the site's layout and settings, rather than from a fault.
    fn is_by_design(&self, obstacle: Obstacle) -> bool {
        let nodes = &self.facts.nodes;
        let is_layout = match obstacle {
            Obstacle::SharedMachine => true,
            // With a tiebreaker or a third node, a vote is missing.
            Obstacle::Votes => {
                nodes.len() == 1 || nodes.len() == 2 && nodes.iter().all(|it| it.pair.is_none())
            }
            // Three voters with direct paths need the broker only if a path is broken.
            Obstacle::Broker => {
                self.voters <= 2 || nodes.iter().any(|it| it.direct_peers.is_none())
            }
            Obstacle::Path | Obstacle::Tiebreaker | Obstacle::Service | Obstacle::Unknown => false,
        };
        is_layout && self.facts.missing_nodes().is_empty()
    }

    /// The reasons why a service with standbys would stop with one of its machines.
    fn useless_standbys(&self, counts: impl Fn(Obstacle) -> bool) -> Vec<Finding> {
        let mut machines = Vec::new();
        // A standby that is offline has a problem of its own.
        let is_there = |standby: &Standby| standby.state != StandbyState::Offline;
        for service in self
            .services()
            .filter(|it| it.standbys.iter().any(is_there))
        {
            machines.extend(service.machine.as_deref());
            machines.extend(service.standbys.iter().map(|standby| &*standby.machine));
        }
        let (mut examined, mut findings) = (BTreeSet::new(), Vec::<Finding>::new());
        for machine in machines.into_iter().filter(|it| examined.insert(*it)) {
            let (headline, remedy) = match self.obstacle(&[machine]).filter(|it| counts(*it)) {
                Some(Obstacle::SharedMachine) => (
                    format!(
                        "{} run on one machine",
                        self.on_machine_of(machine).join(" and ")
                    ),
                    "their votes are lost together, so move one of them to another machine"
                        .to_owned(),
                ),
                Some(Obstacle::Votes) => (
                    format!("no standby can take over if {machine} fails"),
                    self.remedy_for_votes(),
                ),
                Some(Obstacle::Broker) => (
                    format!("the broker runs on {machine}, and fails with it"),
                    self.remedy_for_broker(machine),
                ),
                Some(Obstacle::Tiebreaker) if self.facts.reports().next().is_none() => (
                    "the tiebreaker is not ready".to_owned(),
                    "wait a few seconds, and otherwise run `mqraft doctor`".to_owned(),
                ),
                // Other problems name these.
                Some(Obstacle::Tiebreaker | Obstacle::Path | Obstacle::Service) => continue,
                Some(Obstacle::Unknown) | None => continue,
            };
            if !findings.iter().any(|known| known.problem.remedy == remedy) {
                findings.push(Finding::new(headline, remedy));
            }
        }
        findings
    }

    /// Advice for a cluster of several nodes that cannot lose a voter.
    pub(super) fn advice(&self) -> Option<Problem> {
        let is_weak = self.voters <= 2 && self.facts.nodes.len() > 1 && !self.is_pair();
        let is_weak = is_weak && !self.online.iter().all(|it| self.can_elect(it, 1));
        let summary = format!("if {} fails, writes stop", self.online.join(" or "));
        self.weakness()
            .or_else(|| is_weak.then(|| Problem::new(summary, self.remedy_for_votes())))
    }

    fn remedy_for_votes(&self) -> String {
        // A node that is no member has no paths.
        let is_observer = |it: &&NodeFacts| {
            let node = &*it.status.node;
            !self.online.contains(&node) && self.paths(node).is_some_and(|it| it.peers.is_empty())
        };
        let observers = self.facts.nodes.iter().filter(is_observer);
        let tiebreaker = observers.fold(
            "give both machines `--tiebreaker broker`".to_owned(),
            |remedy, it| format!("{remedy} and run `mqraft member add {}`", it.status.node),
        );
        let vote = "`mqraft member add NODE`; in a cluster that was founded with --auto, that happens by itself";
        match (self.facts.nodes.len(), self.voters) {
            (..=1, ..) => {
                "run a node on each of its machines, with `--tiebreaker broker` if they are two"
                    .to_owned()
            }
            (2, _) => format!("{tiebreaker}, or add a third node or a witness"),
            (_, 1) => format!("two more nodes need a vote ({vote})"),
            _ => format!("a third node needs a vote ({vote})"),
        }
    }

    fn remedy_for_broker(&self, host: &str) -> String {
        let all_listen = self.facts.nodes.iter().all(|it| it.direct_peers.is_some());
        let other = self.online.iter().find(|it| **it != host);
        match (self.voters, other) {
            (2, Some(other)) => format!(
                "either machine may shut down cleanly, but if {host} dies, run `mqraft take-over {other}` on {other}. To fail over without you, move the broker to a third machine"
            ),
            (..=2, _) if !self.is_pair() => self.remedy_for_votes(),
            (..=2, _) => "move the broker to a third machine".to_owned(),
            _ if all_listen => "allow the port of `--direct` between the other machines, or move the broker to a machine of its own".to_owned(),
            _ => "give all machines `--direct`, or move the broker to a machine of its own".to_owned(),
        }
    }

    // One loss.

    /// What speaks against the loss of these machines.
    fn obstacle(&self, lost: &[&'a str]) -> Option<Obstacle> {
        let gone: Vec<&str> = lost.iter().flat_map(|it| self.on_machine_of(it)).collect();
        let hosted: usize = lost.iter().map(|it| self.brokers_on(it)).sum();
        let rest = self.online.iter().copied().filter(|it| !gone.contains(it));
        let rest: Vec<&str> = rest.collect();
        let reaches_rest = |machine: &str| {
            let others = rest.iter().filter(|other| **other != machine);
            others
                .filter_map(|other| self.cut(machine, other, hosted))
                .min()
        };
        let can_lead = |it: &&str| {
            self.facts
                .node(it)
                .is_some_and(|it| it.status.role != "witness")
        };
        let decision = match (&rest[..], lost) {
            _ if rest.len() > self.voters / 2 && rest.iter().any(can_lead) => None,
            ([_, ..], _) if rest.iter().all(|it| self.can_elect(it, rest.len())) => None,
            _ if self.online.len() - rest.len() > lost.len() => Some(Obstacle::SharedMachine),
            ([survivor], [_]) if self.voters == 2 && self.is_pair() => {
                let peer = self.online.iter().find(|it| *it != survivor);
                peer.map_or(Some(Obstacle::Votes), |it| {
                    self.undecided(survivor, it, hosted)
                })
            }
            _ => Some(Obstacle::Votes),
        };
        let of_service = |service: &ServiceStatus| {
            let standbys = service.standbys.iter().filter(|it| it.is_ready());
            let standbys = standbys.filter(|_| service.survives >= lost.len());
            let machines = standbys
                .map(|it| &*it.machine)
                .chain(service.machine.as_deref());
            let left = machines.filter(|it| service.state.works() && !gone.contains(it));
            // The best machine counts.
            let best = left.map(reaches_rest).max_by_key(|it| (it.is_none(), *it));
            best.unwrap_or(Some(Obstacle::Service))
        };
        let has_no_broker = |node| {
            hosted > 0
                && self
                    .report(node)
                    .is_some_and(|it| usize::from(it.connected) <= hosted)
        };
        let can_work = |node: &str| self.facts.prospects.get(node).and_then(|it| it.can_work);
        let nodes = self.facts.nodes.iter().map(|it| &*it.status.node);
        let is_last_worker = gone.iter().any(|it| can_work(it) == Some(true))
            && nodes
                .filter(|it| !gone.contains(it))
                .all(|it| can_work(it) == Some(false));
        let obstacles = [
            decision,
            is_last_worker.then_some(Obstacle::Service),
            self.facts.services.is_none().then_some(Obstacle::Service),
            matches!(rest[..], [last] if has_no_broker(last)).then_some(Obstacle::Broker),
        ];
        let obstacles = obstacles.into_iter().chain(self.services().map(of_service));
        obstacles
            .chain(rest.iter().map(|it| reaches_rest(it)))
            .flatten()
            .min()
    }

    /// What keeps the tiebreaker from letting `survivor` continue without `peer` and `hosted` brokers.
    fn undecided(&self, survivor: &str, peer: &str, hosted: usize) -> Option<Obstacle> {
        let pair = self.facts.node(survivor).and_then(|it| it.pair.as_ref());
        let is_ready = pair.is_some_and(|it| it.is_ready && it.peer.as_deref() == Some(peer));
        // Both tiebreakers need a broker, unless the node was given none.
        let needs_broker = self.report(survivor).is_some_and(|it| it.brokers > 0);
        let through_broker = |path: Option<&Path>| match path {
            Some(path) if usize::from(path.brokers) > hosted => None,
            Some(_) => Some(lost_with(hosted)),
            None => Some(Obstacle::Unknown),
        };
        let paths = [self.path(survivor, peer), self.path(peer, survivor)];
        let paths = paths.into_iter().filter(|_| needs_broker);
        let misses_flag = self.paths(survivor).is_some_and(|it| it.misses_flag);
        let others = [
            (!is_ready).then_some(Obstacle::Tiebreaker),
            misses_flag.then_some(Obstacle::Path),
        ];
        paths.map(through_broker).chain(others).flatten().min()
    }

    /// What keeps `machine` and `voter` from reaching each other without `hosted` brokers.
    fn cut(&self, machine: &str, voter: &str, hosted: usize) -> Option<Obstacle> {
        let works = |path: &Path| path.is_direct || usize::from(path.brokers) > hosted;
        let is_connected = match (self.path(machine, voter), self.path(voter, machine)) {
            (Some(there), Some(back)) => works(there) && works(back),
            // A machine that is no member has no tested paths. It is taken to use the voter's brokers.
            (None, _) if self.paths(voter).is_some() => {
                let connected = self.report(voter).map_or(0, |it| it.connected);
                hosted == 0 || usize::from(connected) > hosted
            }
            _ => return Some(Obstacle::Unknown),
        };
        (!is_connected).then_some(lost_with(hosted))
    }

    // Facts.

    fn services(&self) -> impl Iterator<Item = &'a ServiceStatus> + use<'a> {
        let services = self.facts.services.iter().flatten();
        services.filter(|service| service.state != ServiceState::Stopped)
    }

    fn report(&self, node: &str) -> Option<&'a NodeReport> {
        self.facts.node(node)?.report.as_ref()
    }

    /// Whether this voter, with `count` nodes in all, elects a leader even without a majority of the voters.
    fn can_elect(&self, voter: &str, count: usize) -> bool {
        let least = self.facts.prospects.get(voter).and_then(|it| it.min_nodes);
        least.is_some_and(|least| count >= least.into())
    }

    fn paths(&self, node: &str) -> Option<&'a Paths> {
        self.report(node)?.paths.as_ref()
    }

    fn path(&self, from: &str, to: &str) -> Option<&'a Path> {
        self.paths(to)?.peers.iter().find(|path| path.from == from)
    }

    /// The node of this name, and all others on its machine.
    fn on_machine_of(&self, name: &'a str) -> Vec<&'a str> {
        let machine = self.report(name).and_then(|report| report.machine);
        let Some(machine) = machine.filter(|_| !self.is_trial) else {
            return vec![name];
        };
        let is_there = |it: &&NodeFacts| it.report.iter().any(|it| it.machine == Some(machine));
        let nodes = self.facts.nodes.iter().filter(is_there);
        nodes.map(|node| &*node.status.node).collect()
    }

    fn brokers_on(&self, name: &'a str) -> usize {
        let nodes = self.on_machine_of(name).into_iter();
        let counts = nodes.filter_map(|node| Some(self.report(node)?.local_brokers));
        counts
            .max()
            .filter(|_| !self.is_trial)
            .map_or(0, usize::from)
    }
}

/// Why a connection is missing after the loss of `hosted` brokers.
fn lost_with(hosted: usize) -> Obstacle {
    match hosted {
        0 => Obstacle::Path,
        _ => Obstacle::Broker,
    }
}
