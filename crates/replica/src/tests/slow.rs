//! Time limits follow the link and the disk: clusters with default settings on slow links, with 30 % jitter.

use std::time::Duration;

use protocol::wire::{Answer, Change, Operation, Write};
use raft::{Durable, NodeKey, Options, Settings};
use testsize::sample;

use super::world::{World, cluster_key, name};
use crate::{Config, Event, Input, Limit, Name, Plan, TooShort};

const ABC: [&str; 3] = ["a", "b", "c"];
const ROUND_TRIPS: [Duration; 4] = [ms(100), ms(300), ms(600), ms(1_500)];
const STEP: Duration = ms(50);

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

impl World {
    fn set_round_trip(&mut self, nodes: &[&str], round_trip: Duration) {
        let links = nodes.iter().map(|node| ((*node).to_owned(), round_trip));
        self.delays.round_trips.extend(links);
    }

    fn set_sync(&mut self, nodes: &[&str], sync: Duration) {
        let disks = nodes.iter().map(|node| ((*node).to_owned(), sync));
        self.delays.syncs.extend(disks);
    }

    fn start_unlisted(&mut self, who: &str) {
        let key = NodeKey(u128::from(who.as_bytes()[0]) << 100);
        let config = Config {
            plan: Plan::Auto,
            ..Config::new(name(who), key, name("plant"), Vec::new()).with_key(cluster_key(7))
        };
        self.start(config, None, Durable::default());
    }

    /// The node that claims to be the only leader; there are never two.
    fn claimant(&self) -> Option<Name> {
        let mut claimants = self.nodes.iter().filter(|(_, node)| {
            let lease = node.replica.lease().filter(|_| !node.down);
            lease.is_some_and(|lease| lease.from <= self.now && self.now < lease.until)
        });
        let first = claimants.next().map(|(name, _)| name.clone());
        assert!(claimants.next().is_none(), "two nodes claim to lead");
        first
    }

    #[track_caller]
    fn run_until_so(&mut self, limit: Duration, what: &str, is_so: impl Fn(&World) -> bool) {
        let end = self.now + limit;
        while !is_so(self) {
            let (links, disks) = (&self.delays.round_trips, &self.delays.syncs);
            assert!(
                self.now < end,
                "not within {limit:?}: {what}; links {links:?}, disks {disks:?}"
            );
            self.run(STEP);
        }
    }

    /// One node is the only leader at every moment of this time.
    #[track_caller]
    fn assert_steady_for(&mut self, time: Duration) {
        let (first, end) = (self.claimant(), self.now + time);
        assert!(first.is_some(), "{:?}", self.delays.round_trips);
        while self.now < end {
            self.run(STEP);
            assert_eq!(self.claimant(), first, "{:?}", self.delays.round_trips);
        }
    }

    #[track_caller]
    fn assert_writes_within(&mut self, who: &str, limit: Duration) {
        let put = Operation::Write(Write::put("door", "open"));
        let result = self.ask(who, put, limit);
        let (links, disks) = (&self.delays.round_trips, &self.delays.syncs);
        assert!(
            matches!(result, Ok(Answer::Written(_))),
            "{result:?}; links {links:?}, disks {disks:?}"
        );
    }

    fn lease_at(&self, who: &str) -> Duration {
        self.node(who).replica.members().settings.lease()
    }

    fn voters_at(&self, who: &str) -> Vec<String> {
        self.node(who).replica.status().voters
    }

    fn followers(&self) -> Vec<&'static str> {
        let leader = self.leader().expect("a leader");
        let follows = |node: &&str| *node != leader.as_str();
        ABC.into_iter().filter(follows).collect()
    }

    fn warnings(&self, limit: Limit) -> Vec<TooShort> {
        let events = self.nodes.values().flat_map(|node| &node.events);
        let of_limit = |event: &Event| match event {
            Event::TooShort(short) if short.limit == limit => Some(*short),
            _ => None,
        };
        events.filter_map(of_limit).collect()
    }
}

fn with_election_timeout(timeout: Duration) -> World {
    World::with(&ABC, |voter, key, voters| Config {
        raft: Options {
            election_timeout: timeout,
            heartbeat_interval: Options::heartbeat_interval(timeout),
            ..Options::default()
        },
        settings: Settings {
            lease_ms: timeout.as_millis() as u32,
            ..Settings::default()
        },
        ..Config::new(voter, key, name("plant"), voters)
    })
}

#[test]
fn three_nodes_that_start_on_a_slow_link_found_one_cluster_and_keep_one_leader() {
    for round_trip in sample(1, ROUND_TRIPS) {
        let mut world = World::empty();
        world.set_round_trip(&ABC, round_trip);
        ABC.into_iter().for_each(|node| world.start_unlisted(node));
        world.run_until_so(secs(120), "three voters", |world| {
            ABC.iter().all(|node| world.voters_at(node).len() == 3)
        });
        world.run(secs(20));
        world.assert_steady_for(secs(600));
        for node in ABC {
            assert_eq!(world.node(node).formation, world.node("a").formation);
            assert_eq!(world.node(node).replica.active_nodes().len(), 3);
        }
    }
}

#[test]
fn two_nodes_found_one_cluster_whichever_link_is_slow_and_whichever_starts_first() {
    let links = [(1_500, 1_500), (600, 600), (0, 1_500), (1_500, 0)];
    for (first, second) in [("a", "b"), ("b", "a")] {
        for (of_first, of_second) in links {
            for later in sample(2, (0..20_000).step_by(700)) {
                let mut world = World::empty();
                world.set_round_trip(&[first], ms(of_first));
                world.set_round_trip(&[second], ms(of_second));
                world.start_unlisted(first);
                world.run(ms(later));
                world.start_unlisted(second);
                world.run_until_so(secs(60), "both are in a cluster", |world| {
                    world.nodes.values().all(|node| node.formation.is_some())
                });
                assert!(
                    world.node("a").formation == world.node("b").formation,
                    "{first} at {of_first} ms, and {later} ms later {second} at {of_second} ms"
                );
            }
        }
    }
}

#[test]
fn a_leader_stays_when_all_links_become_slow_at_once() {
    for round_trip in ROUND_TRIPS {
        let mut world = World::formed(&ABC);
        let leader = world.leader().unwrap();
        let term = world.node("a").replica.term();
        world.set_round_trip(&ABC, round_trip);
        world.run(secs(30));
        world.assert_steady_for(secs(120));
        assert_eq!(world.claimant(), Some(leader), "at {round_trip:?}");
        assert_eq!(world.node("a").replica.term(), term, "at {round_trip:?}");
    }
}

#[test]
fn a_node_beside_the_broker_leads_voters_that_are_far_from_it() {
    let mut world = World::formed(&ABC);
    world.set_round_trip(&world.followers(), ms(1_500));
    world.run(secs(60));
    world.assert_steady_for(secs(120));
}

#[test]
fn a_leader_on_a_slow_link_is_replaced() {
    for round_trip in ROUND_TRIPS {
        for end in [World::kill, World::vanish] {
            let mut world = World::formed(&ABC);
            world.set_round_trip(&ABC, round_trip);
            world.run(secs(30));
            let (leader, follower) = (world.leader().unwrap(), world.followers()[0]);
            end(&mut world, leader.as_str());
            world.assert_writes_within(follower, secs(2) + 30 * round_trip);
            world.run_until_so(secs(20), "a claim", |world| world.claimant().is_some());
            world.assert_steady_for(secs(30));
        }
    }
}

#[test]
fn a_voter_that_missed_much_catches_up_over_a_slow_link() {
    let mut world = World::formed(&ABC);
    let (leader, away) = (world.leader().unwrap(), world.followers()[0]);
    world.kill(away);
    for n in 0..12 {
        let put = Operation::Write(Write::put(format!("large/{n}"), vec![0; 60_000]));
        world.ask(leader.as_str(), put, secs(1)).unwrap();
    }
    world.set_round_trip(&ABC, ms(1_500));
    world.run(secs(30));
    let revision = world.node(leader.as_str()).replica.store().revision();
    world.restart(away);
    world.run_until_so(secs(45), "it has caught up", |world| {
        world.node(away).replica.store().revision() >= revision
    });
}

#[test]
fn the_lease_and_the_election_timeout_come_back_with_a_fast_link() {
    let mut world = World::formed(&ABC);
    world.set_round_trip(&ABC, ms(600));
    world.run(secs(30));
    assert!(world.lease_at("a") > secs(4), "{:?}", world.lease_at("a"));
    world.set_round_trip(&ABC, Duration::ZERO);
    world.assert_steady_for(secs(150));
    for node in ABC {
        assert_eq!(world.lease_at(node), secs(1));
        assert_eq!(world.node(node).replica.campaign_timeout(), secs(1));
    }
}

#[test]
fn a_long_lease_of_the_past_is_not_waited_out_after_a_power_cut() {
    let mut world = World::formed(&ABC);
    world.set_round_trip(&ABC, ms(1_500));
    world.run(secs(30));
    assert!(world.lease_at("a") > secs(10));
    world.set_round_trip(&ABC, Duration::ZERO);
    world.run(secs(150));
    world.assert_writes_within("a", secs(1));
    ABC.into_iter().for_each(|node| world.restart(node));
    world.run_until_so(secs(5), "a claim", |world| world.claimant().is_some());
}

#[test]
fn an_observer_that_started_on_a_slow_link_notices_that_it_has_become_fast() {
    let mut world = World::formed(&ABC);
    world.set_round_trip(&["o"], ms(1_500));
    world.start_unlisted("o");
    world.run(secs(60));
    assert!(world.node("o").replica.commit_time() > secs(2));
    world.set_round_trip(&["o"], Duration::ZERO);
    world.run(secs(45));
    assert!(world.node("o").replica.commit_time() < ms(100));
}

#[test]
fn an_outage_of_one_voter_is_no_reason_for_a_warning() {
    let mut world = with_election_timeout(secs(1));
    let away = [world.followers()[0]];
    world.set_round_trip(&away, secs(12));
    world.run(secs(1));
    world.set_round_trip(&away, Duration::ZERO);
    world.run(secs(30));
    assert_eq!(world.warnings(Limit::ElectionTimeout), []);
}

#[test]
fn a_slow_moment_at_the_start_does_not_put_off_the_first_election() {
    let mut world = World::formed(&ABC);
    world.set_round_trip(&ABC, ms(1_500));
    ABC.into_iter().for_each(|node| world.restart(node));
    world.run_until_so(secs(15), "all have started", |world| {
        world
            .nodes
            .values()
            .all(|node| node.replica.raft().is_some())
    });
    world.set_round_trip(&ABC, Duration::ZERO);
    world.run_until_so(secs(5), "a leader", |world| world.leader().is_some());
}

#[test]
fn one_slow_moment_changes_no_limit() {
    let mut world = World::formed(&ABC);
    world.set_round_trip(&ABC, ms(900));
    world.run(ms(1_500));
    world.set_round_trip(&ABC, Duration::ZERO);
    world.run(secs(3));
    for node in ABC {
        assert_eq!(world.node(node).replica.campaign_timeout(), secs(1));
    }
    world.assert_steady_for(secs(10));
    assert_eq!(world.lease_at("a"), secs(1));
}

#[test]
fn a_leader_on_a_fast_link_steps_down_after_one_election_timeout_without_its_voters() {
    let mut world = World::formed(&ABC);
    for follower in world.followers() {
        world.vanish(follower);
    }
    world.run(ms(1_001));
    assert_eq!(world.leader(), None);
}

#[test]
fn the_voter_of_a_pair_passes_its_vote_on_over_a_slow_link() {
    for round_trip in ROUND_TRIPS {
        let mut world = World::empty();
        world.start_unlisted("a");
        world.start_unlisted("b");
        world.run(secs(10));
        assert_eq!(world.voters_at("b"), ["a"]);
        world.set_round_trip(&["a", "b"], round_trip);
        world.run(secs(3) + 4 * round_trip);
        world.step(&name("a"), vec![Input::Leave]);
        world.run_until_so(secs(60), "a has stopped", |world| {
            world.node("a").replica.has_stopped()
        });
        world.vanish("a");
        world.run(secs(20));
        assert_eq!(world.voters_at("b"), ["b"], "at {round_trip:?}");
        assert_eq!(world.claimant(), Some(name("b")), "at {round_trip:?}");
    }
}

#[test]
fn voters_with_slow_disks_elect_a_leader() {
    for (slow, sync) in [(2, ms(1_200)), (1, ms(1_200)), (2, secs(3)), (1, secs(3))] {
        let mut world = World::formed(&ABC);
        let (leader, followers) = (world.leader().unwrap(), world.followers());
        world.set_sync(&followers[2 - slow..], sync);
        world.kill(leader.as_str());
        world.assert_writes_within(followers[0], 12 * sync);
    }
}

/// A cluster that has just elected a leader on slow disks, and one of its nodes.
fn idle_after_slow_writes() -> (World, &'static str) {
    let mut world = World::formed(&ABC);
    let (leader, node) = (world.leader().unwrap(), world.followers()[0]);
    world.set_sync(&ABC, ms(1_200));
    world.kill(leader.as_str());
    world.run(secs(20));
    assert!(world.node(node).replica.campaign_timeout() > secs(3));
    (world, node)
}

#[test]
fn an_idle_node_notices_that_its_disk_is_fast_again() {
    let (mut world, node) = idle_after_slow_writes();
    world.set_sync(&ABC, ms(1));
    world.run(secs(90));
    assert_eq!(world.node(node).replica.campaign_timeout(), secs(1));
    let writes = world.node(node).writes;
    world.assert_steady_for(secs(120));
    assert_eq!(world.node(node).writes, writes);
}

#[test]
fn an_idle_node_stops_probing_a_disk_that_stays_slow() {
    let (mut world, node) = idle_after_slow_writes();
    world.assert_steady_for(secs(15 * 60));
    let writes = world.node(node).writes;
    world.assert_steady_for(secs(120));
    assert_eq!(world.node(node).writes, writes);
    assert!(world.node(node).replica.campaign_timeout() > secs(3));
}

#[test]
fn an_election_timeout_that_is_set_too_short_stays_and_is_named_with_one_that_does() {
    let mut world = with_election_timeout(secs(1));
    world.set_round_trip(&ABC, ms(600));
    world.run(secs(90));
    assert_eq!(world.node("a").replica.campaign_timeout(), secs(1));
    assert_eq!(world.lease_at("a"), secs(1));
    let warnings = world.warnings(Limit::ElectionTimeout);
    assert!((1..=3).contains(&warnings.len()), "{warnings:?}");

    let mut world = with_election_timeout(warnings[0].needed);
    world.set_round_trip(&ABC, ms(600));
    world.run(secs(10));
    world.assert_steady_for(secs(300));
    assert_eq!(world.warnings(Limit::ElectionTimeout), []);
}

#[test]
fn an_election_timeout_that_is_set_too_short_for_the_disks_is_named() {
    let mut world = with_election_timeout(secs(1));
    world.set_sync(&ABC, ms(1_200));
    world.kill(world.leader().unwrap().as_str());
    world.run(secs(30));
    let warnings = world.warnings(Limit::ElectionTimeout);
    assert!(warnings[0].measured.sync >= ms(1_200), "{warnings:?}");
    assert!(warnings[0].needed > ms(3_600), "{warnings:?}");
}

#[test]
fn a_lease_that_an_operator_has_set_stays_and_is_named_if_it_is_too_short() {
    let mut world = World::formed(&ABC);
    let change = Change {
        members: Vec::new(),
        settings: Some(Settings {
            lease_ms: 2_000,
            ..Settings::default()
        }),
    };
    world
        .ask("a", Operation::Change(change, None), secs(5))
        .unwrap();
    world.run(secs(60));
    assert_eq!(world.warnings(Limit::Lease), []);
    world.set_round_trip(&ABC, ms(1_500));
    world.run(secs(60));
    assert_eq!(world.lease_at("a"), secs(2));
    let warnings = world.warnings(Limit::Lease);
    assert!(warnings[0].needed > secs(6), "{warnings:?}");
}

#[test]
fn no_whole_number_of_seconds_but_the_default_is_an_automatic_lease() {
    let of = |lease_ms| Settings {
        lease_ms,
        ..Settings::default()
    };
    assert!((2..=600).all(|seconds| !of(seconds * 1_000).has_automatic_lease()));
    for round_trip in (0..30_000).step_by(50).map(ms) {
        let fitted = Settings::default().fitted_to(round_trip);
        assert!(fitted.has_automatic_lease() && fitted.are_valid());
        assert!(fitted.lease() >= secs(65).min(4 * round_trip));
    }
}
