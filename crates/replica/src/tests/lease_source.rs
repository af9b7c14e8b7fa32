//! An operator's lease stays, also if it has a length that leaders choose.

use std::time::Duration;

use protocol::wire::{Answer, Change, LeaseChoice, MemberOperation, Operation, Transfer};
use raft::{AgreedSettings, Durable, LeaseSource, NodeKey, Options, Payload, Settings};

use super::failover::{failover, formed, restart_with};
use super::world::{World, cluster_key, name};
use crate::Config;

const ABC: [&str; 3] = ["a", "b", "c"];
const AMBIGUOUS_MS: [u32; 4] = [1_000, 2_048, 1_037, 1_087];

/// Longer than a leader takes to lengthen or to shorten a lease.
const SETTLING: Duration = Duration::from_secs(45);

fn lease_of(lease_ms: u32) -> Settings {
    Settings {
        lease_ms,
        ..Settings::default()
    }
}

#[track_caller]
fn ask(world: &mut World, operation: Operation) -> (u32, LeaseSource) {
    let at = world.leader().expect("a leader");
    match world.ask(at.as_str(), operation, SETTLING) {
        Ok(Answer::Members(members, source)) => {
            let agreed = AgreedSettings::new(members.settings, source);
            (agreed.settings.lease_ms, agreed.lease_source())
        }
        other => panic!("{other:?}"),
    }
}

fn set(world: &mut World, settings: Settings, choice: Option<LeaseChoice>) -> (u32, LeaseSource) {
    let (members, settings) = (Vec::new(), Some(settings));
    ask(
        world,
        Operation::Change(Change { members, settings }, choice),
    )
}

fn change_member(world: &mut World, operation: MemberOperation) {
    let (members, settings) = (vec![operation], None);
    ask(world, Operation::Change(Change { members, settings }, None));
}

#[track_caller]
fn settled(world: &mut World) -> (u32, LeaseSource) {
    world.run(SETTLING);
    ask(world, Operation::Members)
}

pub(super) fn with_timeout(lease_ms: u32, config: Config) -> Config {
    let settings = lease_of(lease_ms);
    let raft = Options {
        election_timeout: settings.lease(),
        ..Options::default()
    };
    Config {
        raft,
        settings,
        fixes_lease: true,
        ..config
    }
}

#[test]
fn a_fixed_lease_outlasts_changes_of_members_restarts_and_a_slow_link() {
    for lease_ms in AMBIGUOUS_MS {
        let fixed = (lease_ms, LeaseSource::Operator);
        let mut world = formed([None; 3]);
        set(&mut world, lease_of(lease_ms), Some(LeaseChoice::Fixed));
        assert_eq!(settled(&mut world), fixed);
        assert!(world.node("a").replica.commit_time() < Duration::from_millis(100));
        change_member(&mut world, MemberOperation::Demote("c".into()));
        change_member(&mut world, MemberOperation::Promote("c".into()));
        for node in ABC {
            restart_with(&mut world, node, Some(10));
        }
        assert_eq!(settled(&mut world), fixed);
        let slow = ABC.map(|node| (node.to_owned(), Duration::from_millis(400)));
        world.delays.round_trips.extend(slow);
        assert_eq!(settled(&mut world), fixed);
    }
}

#[test]
fn only_a_change_of_the_lease_changes_its_source() {
    let mut world = formed([Some(10); 3]);
    let followed = (
        failover(10).lease().as_millis() as u32,
        LeaseSource::Failover,
    );
    let fixed = (2_048, LeaseSource::Operator);
    for (drift_ppm, (lease_ms, choice, expected)) in (500..).zip([
        (followed.0, None, followed),
        // The client has read the settings before the leader changed the lease.
        (1_000, Some(LeaseChoice::Keep), followed),
        (1_000, Some(LeaseChoice::Automatic), followed),
        (2_048, None, fixed),
        (2_048, None, fixed),
    ]) {
        let settings = Settings {
            drift_ppm,
            ..lease_of(lease_ms)
        };
        assert_eq!(set(&mut world, settings, choice), expected, "{choice:?}");
    }
    set(&mut world, lease_of(2_048), Some(LeaseChoice::Automatic));
    assert_eq!(settled(&mut world), followed);
}

#[test]
fn the_election_timeout_of_the_founders_stays_the_lease_under_other_leaders() {
    for lease_ms in AMBIGUOUS_MS {
        let mut world = World::with(&ABC, |voter, key, voters| {
            with_timeout(lease_ms, Config::new(voter, key, name("plant"), voters))
        });
        world.run(Duration::from_secs(5));
        for node in ABC {
            restart_with(&mut world, node, Some(10));
        }
        assert_eq!(settled(&mut world), (lease_ms, LeaseSource::Operator));
    }
}

#[test]
fn the_short_lease_of_a_test_cluster_grows_on_a_slow_machine() {
    let mut world = World::with(&ABC, |voter, key, voters| {
        let mut config = with_timeout(150, Config::new(voter, key, name("plant"), voters));
        config.raft.heartbeat_interval = Options::heartbeat_interval(config.raft.election_timeout);
        (config.raft.follows_link, config.fixes_lease) = (true, false);
        config
    });
    assert_eq!(settled(&mut world).0, 150);
    let slow = ABC.map(|node| (node.to_owned(), Duration::from_millis(100)));
    world.delays.round_trips.extend(slow);
    assert_eq!(settled(&mut world), (1_000, LeaseSource::Automatic));
    let leader = world.leader().expect("a leader");
    assert!(world.node(leader.as_str()).replica.status().is_leader);
}

#[test]
fn a_founder_does_not_fix_a_lease_that_was_made_automatic() {
    let mut world = World::with(&ABC, |voter, key, voters| {
        with_timeout(1_000, Config::new(voter, key, name("plant"), voters))
    });
    world.run(Duration::from_secs(5));
    set(&mut world, lease_of(1_000), Some(LeaseChoice::Automatic));
    assert_eq!(settled(&mut world), (1_000, LeaseSource::Automatic));
}

#[test]
fn the_election_timeout_of_a_later_member_fixes_no_lease() {
    let mut world = World::formed(&["a"]);
    let config = Config::new(name("d"), NodeKey(99), name("plant"), Vec::new());
    let config = with_timeout(1_000, config.with_key(cluster_key(7)));
    world.start(config, None, Durable::default());
    world.run(Duration::from_secs(5));
    let (who, witness) = ("d".into(), false);
    change_member(&mut world, MemberOperation::Add { who, witness });
    change_member(&mut world, MemberOperation::Promote("d".into()));
    change_member(&mut world, MemberOperation::Demote("a".into()));
    assert_eq!(settled(&mut world), (1_000, LeaseSource::Automatic));
}

#[test]
fn a_node_that_has_dropped_the_source_keeps_its_history_and_learns_the_source_again() {
    let mut world = formed([None; 3]);
    set(&mut world, lease_of(1_000), Some(LeaseChoice::Fixed));
    let leader = world.leader().unwrap();
    world.assert_alive(leader.as_str());
    let older = ABC.into_iter().find(|one| *one != leader.as_str()).unwrap();
    for entry in &mut world.nodes.get_mut(&name(older)).unwrap().durable.entries {
        if let Payload::Configuration(_, source) = &mut entry.payload {
            *source = None;
        }
    }
    restart_with(&mut world, older, None);
    assert_eq!(world.node(older).replica.status().trouble, None);
    set(&mut world, lease_of(1_000), Some(LeaseChoice::Fixed));
    let (to, from) = (Some(older.to_owned()), None);
    world
        .ask(older, Operation::Transfer(Transfer { to, from }), SETTLING)
        .unwrap();
    assert_eq!(settled(&mut world), (1_000, LeaseSource::Operator));
}
