//! A whole site starts at once.

use std::time::Duration;

use protocol::name::Metric;

use super::fleet::{Fleet, SECOND, elect};
use super::throttle::Throttle;
use crate::{Config, Event, Plan, Publish, Trouble};

/// Deliveries a second.
const FAST: usize = 10_000_000;
const SLOW: usize = 20_000;

struct Site {
    fleet: Fleet,
    /// How many nodes have given their cluster up.
    retired: usize,
}

struct Cost {
    time: Duration,
    publishes: usize,
}

fn node(number: usize) -> String {
    format!("n{number:04}")
}

/// The founder has the worst metric.
fn ranked(config: &mut Config) {
    elect(config);
    let number: f64 = config.name.as_str()[1..].parse().unwrap();
    config.metric = Metric::new(2_000.0 - number).unwrap();
}

impl Site {
    fn new(nodes: usize, rate: usize, configure: fn(&mut Config)) -> Site {
        let mut fleet = Fleet::new(configure);
        fleet.world.throttle = Some(Throttle::new(rate));
        (0..nodes).for_each(|number| fleet.start(&node(number)));
        Site { fleet, retired: 0 }
    }

    fn running(&self) -> Vec<String> {
        let running = self.fleet.world.nodes.iter().filter(|(_, it)| !it.down);
        running.map(|(who, _)| who.to_string()).collect()
    }

    fn is_complete(&self) -> bool {
        let running = self.fleet.world.nodes.values().filter(|it| !it.down);
        let (count, leader) = (running.clone().count(), self.fleet.leaders().pop());
        leader.is_some()
            && running.map(|it| &it.replica).all(|node| {
                node.agreed().len() == count && node.leader().map(|it| it.to_string()) == leader
            })
    }

    /// Runs until one node leads, and all know it and count each other. The publishes include five more seconds.
    fn settle(&mut self, event: &str) -> Cost {
        let (begun, mut time) = (self.fleet.world.now, Duration::ZERO);
        while !self.is_complete() {
            self.retired += self.fleet.step();
            time = self.fleet.world.now.since(begun);
            assert!(time < 300 * SECOND, "{event} does not end");
        }
        self.retired += self.fleet.run(5);
        let world = &mut self.fleet.world;
        // These nodes have yet to publish their new role.
        let is_starting = |it: &&Publish| String::from_utf8_lossy(&it.payload).contains("starting");
        let owed = world.retained().iter().filter(is_starting).count();
        let publishes = owed + world.captured.drain(..).len() + world.statuses.drain(..).len();
        let deliveries = std::mem::take(&mut world.throttle.as_mut().unwrap().deliveries);
        let nodes = world.nodes.len();
        println!(
            "{nodes} nodes, {event}: {time:.1?}, {publishes} publishes, {deliveries} deliveries"
        );
        Cost { time, publishes }
    }

    fn cut_power(&mut self) -> Vec<String> {
        let running = self.running();
        running.iter().for_each(|who| self.fleet.world.vanish(who));
        running
    }

    fn restart(&mut self, who: &str) {
        let node = self.fleet.world.nodes.remove(who).unwrap();
        self.fleet
            .world
            .start(node.config, node.formation, node.durable);
    }

    /// The costs of a first start, of the leader's death, of the broker's restart and of a power cut.
    fn survive(&mut self) -> [Cost; 4] {
        let start = self.settle("the first start");
        let leader = self.fleet.first_leader(60_000);
        self.fleet.world.kill(&leader);
        let failover = self.settle("a failover");
        self.fleet.world.stop_broker();
        self.fleet.run(6);
        self.fleet.world.start_broker();
        let reconnect = self.settle("the broker's restart");
        self.cut_power().iter().for_each(|who| self.restart(who));
        let restart = self.settle("a power cut");
        [start, failover, reconnect, restart]
    }
}

#[test]
fn the_publishes_of_a_start_grow_with_the_number_of_nodes() {
    let [few, many] = [20, 200].map(|nodes| Site::new(nodes, FAST, ranked).settle("the start"));
    assert!(many.publishes <= 15 * few.publishes);
    assert!(many.time <= 2 * few.time);
}

#[test]
fn so_do_those_of_a_failover_and_of_restarts() {
    let [few, many] = [12, 36].map(|nodes| {
        let mut site = Site::new(nodes, FAST, elect);
        let costs = site.survive();
        assert_eq!(site.retired, 0, "one cluster lasts through all of it");
        costs
    });
    for (few, many) in few.iter().zip(many) {
        assert!(many.publishes <= 5 * few.publishes);
    }
}

#[test]
fn the_founder_hands_over_to_the_best_node_at_once_and_the_second_best_follows_it() {
    let mut site = Site::new(30, FAST, ranked);
    site.settle("the start");
    assert_eq!(site.fleet.leaders(), [node(29)]);
    site.fleet.run(20);
    site.fleet.world.kill(&node(29));
    assert_eq!(site.fleet.first_leader(1_200), node(28));
}

#[test]
fn nodes_without_a_vote_wait_for_a_slow_election() {
    let mut site = Site::new(14, FAST, elect);
    site.settle("the start");
    site.fleet.run(20);
    let Site { mut fleet, .. } = site;
    fleet.world.throttle = None;
    let until = fleet.world.now + 4 * SECOND;
    for voter in fleet.world.node(&node(0)).replica.status().voters {
        fleet
            .world
            .delays
            .round_trips
            .insert(voter.clone(), SECOND / 1_000);
        if voter != node(0) {
            fleet.world.delays.stalled_until.insert(voter, until);
        }
    }
    fleet.world.kill(&node(0));
    assert_eq!(fleet.run(4), 0, "no node gives the cluster up");
    assert!(fleet.leaders().is_empty());
    fleet.first_leader(10_000);
}

/// Each node gets as few messages a second as one of a thousand behind the slow broker.
#[test]
fn an_overloaded_broker_only_slows_a_start_down() {
    let mut site = Site::new(25, 500, ranked);
    site.settle("the start");
    assert_eq!(site.retired, 0);
}

/// The cluster has no keys, so its nodes may replace it if the voters' answers take too long.
#[test]
#[ignore = "takes half a minute"]
fn behind_an_overloaded_broker_each_fault_ends_with_a_leader() {
    Site::new(25, 500, ranked).survive();
}

fn elect_among_a_thousand(rate: usize) {
    let mut site = Site::new(1_000, rate, elect);
    let begun = site.fleet.world.now;
    site.fleet.first_leader(120_000);
    println!("a leader after {:.1?}", site.fleet.world.now.since(begun));
}

#[test]
#[ignore = "takes minutes"]
fn a_thousand_nodes_elect_a_leader() {
    elect_among_a_thousand(FAST);
}

#[test]
#[ignore = "takes minutes"]
fn a_thousand_nodes_elect_a_leader_behind_a_slow_broker() {
    elect_among_a_thousand(SLOW);
}

#[test]
fn stale_statuses_of_a_crowd_only_delay_a_founder() {
    let mut site = Site::new(30, FAST, elect);
    site.fleet.run(1);
    site.cut_power();
    site.fleet.start("z");
    assert_eq!(site.fleet.first_leader(13_000), "z");
}

#[test]
fn a_crowd_that_may_not_found_leaves_it_to_the_largest_name() {
    let configure = |config: &mut Config| {
        if config.name.as_str() != node(19) {
            config.plan = Plan::Join;
        }
    };
    assert!(Site::new(20, FAST, configure).settle("the start").time < 10 * SECOND);
}

#[test]
fn a_crowd_waits_for_stored_keys_until_a_node_is_told_to_take_over() {
    let mut site = Site::new(0, FAST, elect);
    site.fleet.start("z");
    site.fleet.first_leader(8_000);
    site.fleet.world.assert_alive("z");
    site.cut_power();
    (0..20).for_each(|number| site.fleet.start(&node(number)));
    site.fleet.run(20);
    for who in site.running() {
        let troubles = site.fleet.world.node(&who).replica.troubles();
        assert!(
            matches!(troubles[..], [Trouble::KeysOffline { .. }]),
            "{who}: {troubles:?}"
        );
    }
    site.fleet.start("z");
    site.fleet.run(20);
    assert!(site.fleet.leaders().is_empty());
    let holder = super::world::name("z");
    site.fleet.world.step(&holder, vec![crate::Input::TakeOver]);
    site.settle("the new start");
}

#[test]
fn a_crowd_finds_keys_that_only_a_node_without_a_leader_knows_of() {
    let mut site = Site::new(3, FAST, elect);
    site.settle("the start");
    site.fleet.world.assert_alive(&node(0));
    let cluster = site.fleet.world.node(&node(0)).replica.cluster_id();
    site.cut_power();
    site.fleet.world.forget_retained();
    site.restart(&node(2));
    (3..23).for_each(|number| site.fleet.start(&node(number)));
    site.fleet.run(20);
    let mut nodes = site.fleet.world.nodes.values();
    assert!(nodes.all(|it| it.replica.cluster_id() == cluster));
}

#[test]
fn a_node_names_the_founder_that_it_waits_for() {
    let mut site = Site::new(12, FAST, elect);
    site.fleet.world.slow(&node(0));
    site.fleet.run(17);
    let event = Event::SlowStart {
        awaited: Some(super::world::name(&node(0))),
        crowd: Some(11),
    };
    assert!(site.fleet.world.node(&node(7)).events.contains(&event));
}
