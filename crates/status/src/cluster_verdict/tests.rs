//! The verdict and the promised losses, as tables of sites.

use raft::NodeKey;
use replica::{NodeReport, PairStatus, Path, Paths, Tiebreaker};

use super::*;
use crate::{ServiceState, ServiceView, Standby, StandbyState};

/// A sound site: each node is a voter on a machine of its own, `a` leads, and the broker runs elsewhere.
fn site(names: &str) -> ClusterFacts {
    let names: Vec<String> = names.split(' ').map(str::to_owned).collect();
    let node = |(place, name): (usize, &String)| {
        let path = |from: &String| Path {
            from: from.clone(),
            brokers: 1,
            is_direct: false,
        };
        let status = NodeStatus {
            node: name.clone(),
            key: NodeKey(place as u128),
            role: ["follower", "leader"][usize::from(place == 0)].to_owned(),
            term: 1,
            leader: Some("a".to_owned()),
            metric: 0.0,
            last_index: 1,
            commit_index: 1,
            applied_index: 1,
            applied_digest: 0,
            revision: 1,
            voters: names.clone(),
            is_leader: place == 0,
            version: String::new(),
            incarnation: [0; 16],
            trouble: None,
            keys: None,
        };
        let report = NodeReport {
            machine: Some(place as u64),
            brokers: 1,
            connected: 1,
            paths: Some(Paths {
                peers: names.iter().filter(|it| *it != name).map(path).collect(),
                misses_flag: false,
            }),
            ..NodeReport::default()
        };
        NodeFacts {
            status,
            pair: None,
            direct_peers: None,
            report: Some(report),
        }
    };
    ClusterFacts {
        services: Some(Vec::new()),
        ..ClusterFacts::of(names.iter().enumerate().map(node).collect())
    }
}

impl ClusterFacts {
    /// Adds a service that runs on the first of these machines.
    fn serving(mut self, machines: &str) -> Self {
        let mut machines = machines.split(' ').map(str::to_owned);
        let mut service = ServiceView::default().status("door");
        (service.state, service.machine) = (ServiceState::Running, machines.next());
        let standby = |machine| Standby {
            machine,
            priority: 100,
            state: StandbyState::Ready,
            why: None,
            last_ran_ms: None,
        };
        service.standbys = machines.map(standby).collect();
        service.typed_problems.clear();
        (service.problems, service.survives) = (Vec::new(), service.standbys.len());
        self.services = Some(vec![service]);
        self
    }

    fn paired(mut self, tiebreaker: Tiebreaker) -> Self {
        for (node, peer) in self.nodes.iter_mut().zip(["b", "a"]) {
            // The type can only be decoded outside its crate.
            let fields = (tiebreaker, peer, true, false, false);
            let encoded = minicbor::to_vec(fields).unwrap();
            node.pair = Some(minicbor::decode::<PairStatus>(&encoded).unwrap());
        }
        self
    }

    fn with(mut self, name: &str, change: impl FnOnce(&mut NodeFacts)) -> Self {
        change(
            self.nodes
                .iter_mut()
                .find(|it| it.status.node == name)
                .unwrap(),
        );
        self
    }

    fn reporting(self, name: &str, change: impl FnOnce(&mut NodeReport)) -> Self {
        self.with(name, |node| change(node.report.as_mut().unwrap()))
    }

    fn broker_on(self, name: &str) -> Self {
        self.reporting(name, |report| report.local_brokers = 1)
    }

    /// Changes the paths for which `is_meant(from, to)` holds.
    fn paths(mut self, is_meant: impl Fn(&str, &str) -> bool, change: impl Fn(&mut Path)) -> Self {
        for NodeFacts { status, report, .. } in &mut self.nodes {
            let paths = &mut report.as_mut().unwrap().paths.as_mut().unwrap().peers;
            let meant = paths
                .iter_mut()
                .filter(|it| is_meant(&it.from, &status.node));
            meant.for_each(&change);
        }
        self
    }

    fn direct(mut self) -> Self {
        self.nodes
            .iter_mut()
            .for_each(|it| it.direct_peers = Some(Vec::new()));
        self.paths(|_, _| true, |path| path.is_direct = true)
    }

    fn without(mut self, name: &str) -> Self {
        self.nodes.retain(|node| node.status.node != name);
        self
    }
}

fn pair() -> ClusterFacts {
    site("a b").serving("a b").paired(Tiebreaker::Broker)
}

fn trio() -> ClusterFacts {
    site("a b c").serving("a b c")
}

#[test]
fn a_machine_is_lost_with_everything_that_it_hosts() {
    let on_both = site("a b").serving("a b").paired(Tiebreaker::Fence);
    let on_both = on_both.broker_on("a").broker_on("b");
    let on_one_machine =
        |facts: ClusterFacts, name| facts.reporting(name, |it| it.machine = Some(0));
    // The site, the losses that it survives, and words of the remedy for its fault or weakness.
    let table = [
        (site("a").serving("a").broker_on("a"), "", None),
        (site("a b"), "", None),
        (site("a b").serving("a"), "", None),
        (
            site("a b").serving("a b"),
            "",
            Some("give both machines `--tiebreaker broker`"),
        ),
        (
            site("a b").serving("a b").broker_on("b"),
            "",
            Some("give both machines `--tiebreaker broker`"),
        ),
        (pair(), "a b", None),
        (
            pair().direct().broker_on("a"),
            "b",
            Some("to a third machine"),
        ),
        (
            pair().broker_on("b"),
            "a",
            Some("if b dies, run `mqraft take-over a` on a"),
        ),
        (
            pair()
                .direct()
                .paths(|from, _| from == "a", |it| it.brokers = 0),
            "",
            Some("access list"),
        ),
        (
            pair().reporting("b", |it| it.paths.as_mut().unwrap().misses_flag = true),
            "b",
            Some("its own flag"),
        ),
        (on_both.clone(), "", Some("to a third machine")),
        (
            on_both
                .paths(|_, _| true, |it| it.brokers = 2)
                .reporting("a", |it| it.connected = 2)
                .reporting("b", |it| it.connected = 2),
            "a b",
            None,
        ),
        (
            on_one_machine(pair().broker_on("a").broker_on("b"), "b"),
            "a b",
            None,
        ),
        (trio(), "a b c", None),
        (
            trio().broker_on("a"),
            "b c",
            Some("give all machines `--direct`"),
        ),
        (trio().broker_on("a").direct(), "a b c", None),
        (
            trio().broker_on("a").direct().paths(
                |from, to| (from, to) == ("b", "c"),
                |it| it.is_direct = false,
            ),
            "b c",
            Some("allow the port"),
        ),
        (
            trio().paths(|from, to| (from, to) == ("b", "c"), |it| it.brokers = 0),
            "b c",
            Some("access list"),
        ),
        (site("a b c").serving("a b").broker_on("c"), "a b", None),
        (
            on_one_machine(site("a b c").serving("a b"), "c"),
            "b",
            Some("another machine"),
        ),
        (
            site("a b c").serving("x y").broker_on("a").direct(),
            "b c",
            None,
        ),
        (site("a b c").serving("a"), "b c", None),
        (trio().without("c"), "", Some("mqraft member replace c NEW")),
    ];
    for (row, (facts, survived, remedy)) in table.into_iter().enumerate() {
        let verdict = facts.verdict(0);
        let may_fail = verdict.survival.as_ref().unwrap().may_fail.join(" ");
        assert_eq!(may_fail, survived, "row {row}: {verdict:?}");
        assert!(
            remedy.is_some() || verdict.level == Level::Ok,
            "row {row}: {verdict:?}"
        );
        let first = verdict.problems.first().or(verdict.advice.as_ref());
        let has_remedy = |words| first.unwrap().remedy.contains(words);
        assert!(remedy.is_none_or(has_remedy), "row {row}: {verdict:?}");
    }
}

#[test]
fn the_line_names_the_losses() {
    let table = [
        (site("a b"), "does not survive: the loss of a or b"),
        (
            pair(),
            "survives: the loss of a or b, with the broker as tiebreaker",
        ),
        (
            pair().broker_on("a"),
            "survives: the loss of b, with the broker as tiebreaker, and not that of a (the broker runs on a, and fails with it)",
        ),
        (trio(), "survives: the loss of a or b or c"),
        (site("a b c d e"), "survives: the loss of any 2 voters"),
        (
            site("a b c d e").serving("a b"),
            "survives: the loss of a or b or c or d or e",
        ),
        (
            site("a").serving("a"),
            "does not survive: the loss of a (no other machine offers service \"door\")",
        ),
        (
            site("a b c").reporting("b", |it| it.paths = None),
            "survives: the loss of b, and not that of a or c (unconfirmed until the nodes have tested their paths)",
        ),
    ];
    for (facts, line) in table {
        assert_eq!(facts.verdict(0).survival.unwrap().to_string(), line);
    }
}

#[test]
fn the_last_line_names_the_most_serious_problem() {
    let troubled = |facts: ClusterFacts, name| {
        let problems = ["full", "slow"].map(|it| Problem::new(it, "mend it"));
        facts.reporting(name, |it| it.problems = problems.to_vec())
    };
    let changed = |mut facts: ClusterFacts, change: fn(&mut ClusterFacts)| {
        change(&mut facts);
        facts
    };
    let table = [
        (trio(), "ok: a is leader, 3 of 3 voters online"),
        (
            trio().without("c"),
            "degraded: voter c is offline; a is leader, 2 of 3 voters online",
        ),
        (
            changed(trio().without("c"), |it| {
                it.other_key = ["c".to_owned()].into()
            }),
            "degraded: c is online with another cluster key; a is leader, 2 of 3 voters online",
        ),
        (
            trio()
                .without("c")
                .with("a", |it| it.direct_peers = Some(vec!["c".to_owned()])),
            "degraded: no answer from c, in spite of a direct path; a is leader, 3 of 3 voters online",
        ),
        (
            troubled(troubled(trio(), "a"), "b"),
            "degraded: 2 nodes report a problem (and 1 more); a is leader, 3 of 3 voters online",
        ),
        (
            changed(trio(), |it| {
                it.services = Some(vec![ServiceView::default().status("door")])
            }),
            "degraded: service \"door\" runs nowhere; a is leader, 3 of 3 voters online",
        ),
        (
            changed(trio(), |it| it.services = None),
            "degraded: the services are unknown; a is leader, 3 of 3 voters online",
        ),
        (
            site("a").with("a", |it| it.status.is_leader = false),
            "degraded: a is not yet the exclusive leader (is_leader); a is leader, 1 of 1 voters online",
        ),
        (
            site("a").paired(Tiebreaker::Broker),
            "degraded: a votes without the other machine of its pair; a is leader, 1 of 1 voters online",
        ),
        (
            changed(trio(), |it| (it.leader, it.is_electing) = (None, true)),
            "degraded: the leader is changing; 3 of 3 voters online",
        ),
        (
            changed(trio(), |it| it.leader = None),
            "down: no leader, 3 of 3 voters online; writes are unavailable",
        ),
        (
            trio().without("b").without("c"),
            "down: no quorum, 1 of 3 voters online; writes are unavailable",
        ),
        (
            ClusterFacts::default(),
            "down: no node has finished starting; writes are unavailable",
        ),
        (
            changed(ClusterFacts::default(), |it| {
                it.not_formed = [("a".to_owned(), vec!["b".to_owned()])].into()
            }),
            "down: the cluster is not formed yet: a waits for b; its first start needs all voters",
        ),
    ];
    for (facts, line) in table {
        assert_eq!(facts.verdict(0).to_string(), line);
    }
}

/// Without a majority no vote can be moved.
#[test]
fn a_remedy_is_one_that_can_work() {
    let problems = trio().without("b").without("c").verdict(0).problems;
    let lines: Vec<String> = problems.iter().map(Problem::to_string).collect();
    let expected = ["b", "c"].map(|it| {
        format!("voter {it} is offline: start it again, or if it is running check the network")
    });
    assert_eq!(lines, expected);
}

#[test]
fn failed_work_is_never_ok() {
    let mut facts = site("a b c");
    for (name, expected) in [
        ("b", "degraded: the work has failed on b;"),
        (
            "a",
            "degraded: no node is working, since the work has failed on a, b;",
        ),
    ] {
        facts = facts.with(name, |it| {
            it.status.metric = replica::Metric::FAILED.value()
        });
        let verdict = facts.verdict(0).to_string();
        assert!(verdict.starts_with(expected), "{verdict}");
    }
}

#[test]
fn a_site_that_works_as_it_was_set_up_is_ok_until_something_breaks() {
    let home = || pair().direct().broker_on("a");
    for mut facts in [
        home(),
        site("a b").serving("a b"),
        trio().broker_on("a"),
        trio().reporting("c", |it| it.machine = Some(0)),
    ] {
        let verdict = facts.verdict(0);
        assert_eq!(verdict.level, Level::Ok, "{verdict:?}");
        let line = verdict.survival.unwrap().to_string();
        assert!(line.contains(&verdict.advice.unwrap().summary), "{line}");
        facts.services = Some(vec![ServiceView::default().status("door")]);
        assert_eq!(facts.verdict(0).level, Level::Degraded);
    }
    let mut without_third = site("a b c").serving("a b").without("c");
    without_third
        .nodes
        .iter_mut()
        .for_each(|it| it.status.voters.truncate(2));
    for facts in [
        without_third,
        home().with("a", |it| it.pair.as_mut().unwrap().is_ready = false),
        home().paths(|from, _| from == "a", |it| it.brokers = 0),
        home().reporting("b", |it| it.paths.as_mut().unwrap().misses_flag = true),
        trio()
            .broker_on("a")
            .direct()
            .paths(|from, _| from == "b", |it| it.is_direct = false),
    ] {
        assert_eq!(facts.verdict(0).level, Level::Degraded, "{facts:?}");
    }
}

#[test]
fn the_only_node_that_can_work_is_needed() {
    let survival = |of_c| {
        let mut facts = site("a b c");
        for (name, can_work) in [("a", Some(true)), ("b", Some(false)), ("c", of_c)] {
            facts.prospects.entry(name.to_owned()).or_default().can_work = can_work;
        }
        facts.verdict(0).survival.unwrap()
    };
    assert_eq!(survival(Some(false)).needed, ["a"]);
    assert!(survival(Some(true)).needed.is_empty() && survival(None).needed.is_empty());
}
