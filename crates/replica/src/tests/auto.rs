//! Clusters that are founded without a list of voters.

use std::time::Duration;

use protocol::channel::keys::KeyRing;
use protocol::channel::link::Link;
use protocol::wire::{Change, MemberOperation, Operation};
use raft::{Durable, NodeKey};

use super::plant::Plant;
use super::world::{World, cluster_key, name};
use crate::{Config, Event, Input, Plan, Trouble};

const SECOND: Duration = Duration::from_secs(1);

pub(super) fn config(who: &str, key: u128) -> Config {
    Config {
        plan: Plan::Auto,
        ring: KeyRing::of(cluster_key(7)),
        ..Config::new(name(who), NodeKey(key << 100), name("plant"), Vec::new())
    }
}

/// Starts them at once, with keys from `first_key` on.
pub(super) fn start(world: &mut World, names: &[&str], first_key: u128) {
    for (who, key) in names.iter().zip(first_key..) {
        world.start(config(who, key), None, Durable::default());
    }
}

pub(super) fn voters(world: &World, who: &str) -> Vec<String> {
    let mut voters = world.node(who).replica.status().voters;
    voters.sort();
    voters
}

/// Processes whose cluster has ended go on as new nodes, with empty disks and further keys. Gives back how many.
pub(super) fn begin_anew(world: &mut World, keys: &mut u128) -> usize {
    let retired = |event: &Event| matches!(event, Event::Retired(_));
    let nodes = world.nodes.values();
    let gone = nodes.filter(|node| !node.down && node.events.iter().any(retired));
    let gone: Vec<String> = gone.map(|node| node.config.name.to_string()).collect();
    for who in &gone {
        world.kill(who);
        *keys += 1;
        let mut config = config(who, *keys);
        config.tiebreaker = world.node(who).config.tiebreaker;
        world.start(config, None, Durable::default());
    }
    gone.len()
}

/// Tells a node to stop, and waits until it has.
fn stop(world: &mut World, who: &str) {
    world.step(&name(who), vec![Input::Leave]);
    world.run(3 * SECOND);
    assert!(world.node(who).replica.has_stopped(), "{who} stops");
    world.kill(who);
}

fn put(world: &mut World, who: &str) {
    world.assert_alive(who);
}

fn is_told(world: &World, who: &str, trouble: impl Fn(&Trouble) -> bool) -> bool {
    let told = |event: &Event| matches!(event, Event::Trouble(what) if trouble(what));
    world.node(who).events.iter().any(told)
}

/// Whatever their number, they end as one cluster, and an odd number of them votes.
#[test]
fn nodes_that_start_together_are_one_cluster() {
    let names = ["d", "b", "e", "a", "c", "g", "f"];
    for (count, votes) in [(1, 1), (2, 1), (3, 3), (4, 3), (5, 5), (7, 5)] {
        let mut world = World::empty();
        let names = &names[..count];
        start(&mut world, names, 1);
        world.run(20 * SECOND);
        let founder = *names.iter().min().expect("a name");
        assert_eq!(world.formation().voters.len(), 1);
        assert!(
            world.formation().key_of(founder).is_some(),
            "{founder} founded it"
        );
        for who in names {
            assert_eq!(voters(&world, who).len(), votes, "{count} nodes, by {who}");
            put(&mut world, who);
        }
    }
}

/// Reads ask the voters all the time, and no other node: nodes that are to vote have to be heard beside them.
#[test]
fn votes_are_given_while_clients_read() {
    let mut world = World::empty();
    start(&mut world, &["a", "b", "c"], 1);
    for _ in 0..600 {
        world.submit("a", Operation::Members, SECOND);
        world.run(SECOND / 50);
    }
    assert_eq!(voters(&world, "b").len(), 3);
}

/// One after the other, the smallest name last: each joins what is there.
#[test]
fn nodes_that_start_one_after_the_other_are_one_cluster() {
    let mut world = World::empty();
    for (who, key) in [("c", 1), ("b", 2), ("a", 3)] {
        start(&mut world, &[who], key);
        world.run(7 * SECOND);
    }
    assert!(
        world.formation().key_of("c").is_some(),
        "the first founded it"
    );
    assert_eq!(voters(&world, "a"), ["a", "b", "c"]);
    // It survives the loss of any one, even of the leader.
    let leader = world.leader().expect("a leader").to_string();
    world.kill(&leader);
    world.run(5 * SECOND);
    for who in ["a", "b", "c"].iter().filter(|who| **who != leader) {
        put(&mut world, who);
    }
}

/// Start one, stop it, start a second, start the first again: that makes one cluster.
#[test]
fn nobody_founds_beside_a_cluster_that_is_stopped() {
    let mut world = World::empty();
    start(&mut world, &["b"], 1);
    world.run(5 * SECOND);
    stop(&mut world, "b");
    start(&mut world, &["a"], 2);
    world.run(10 * SECOND);
    assert_eq!(world.node("a").formation, None);
    let stopped = |what: &Trouble| matches!(what, Trouble::Stopped { leader, .. } if leader == "b");
    assert!(is_told(&world, "a", stopped), "a says what it waits for");
    world.restart("b");
    world.run(10 * SECOND);
    put(&mut world, "a");
    assert_eq!(world.formation().voters.len(), 1);
    assert_eq!(voters(&world, "a"), ["b"]);
}

/// The broker has restarted without what it had retained, and a node with an empty disk is connected some seconds
/// before the cluster is: it had been refused meanwhile, or lost its connection.
#[test]
fn nobody_founds_beside_a_cluster_that_is_about_to_connect_again() {
    let mut world = World::empty();
    start(&mut world, &["b"], 1);
    world.run(5 * SECOND);
    put(&mut world, "b");
    let cluster = world.formation();
    world.vanish("b");
    world.forget_retained();
    start(&mut world, &["a"], 2);
    let connect_again = |world: &mut World, who| {
        world.step(&name(who), vec![Input::Disconnected(Link::FIRST)]);
        world.connect(&name(who));
    };
    connect_again(&mut world, "a");
    world.run(4 * SECOND);
    world.nodes.get_mut(&name("b")).expect("a node").down = false;
    connect_again(&mut world, "b");
    world.run(10 * SECOND);
    assert_eq!(world.formation(), cluster);
    assert_eq!(voters(&world, "a"), ["b"]);
    put(&mut world, "a");
}

/// The only node of its cluster, in a container without a volume, begins anew.
#[test]
fn a_node_that_was_alone_founds_again_without_its_disk() {
    let mut world = World::empty();
    start(&mut world, &["a"], 1);
    world.run(5 * SECOND);
    world.kill("a");
    start(&mut world, &["a"], 2);
    world.run(5 * SECOND);
    put(&mut world, "a");
}

/// The only voter loses its disk: what the other node holds is all that is left, and no cluster is founded
/// beside it, whichever of the two starts first.
#[test]
fn a_voter_without_its_disk_joins_the_learner_that_holds_the_keys() {
    for restarts in [false, true] {
        let mut world = World::empty();
        start(&mut world, &["a", "b"], 1);
        world.run(10 * SECOND);
        assert_eq!(voters(&world, "b"), ["a"]);
        put(&mut world, "b");
        let cluster = world.formation();
        world.kill("a");
        if restarts {
            world.restart("b");
        }
        // As an operator would who takes the broker's word for all that is left.
        world.forget_retained();
        world.run(5 * SECOND);
        start(&mut world, &["a"], 11);
        world.run(10 * SECOND);
        assert_eq!(world.formation(), cluster, "{restarts}");
        let recover = |what: &Trouble| what.to_string().contains("`mqraft recover`");
        assert!(is_told(&world, "a", recover), "a says what to do");
    }
}

/// Both nodes of a cluster have lost their disks, as containers without volumes do: they found it anew.
#[test]
fn nodes_that_have_all_lost_their_disks_found_again() {
    let orders = [["a", "b"], ["b", "a"]];
    for (names, last_leader) in orders.iter().flat_map(|names| [(names, "a"), (names, "b")]) {
        let mut world = World::empty();
        start(&mut world, &["a", "b"], 1);
        world.run(10 * SECOND);
        match last_leader {
            "a" => world.kill("a"),
            _ => stop(&mut world, "a"),
        }
        world.kill("b");
        for (who, key) in names.iter().zip(11..) {
            start(&mut world, &[who], key);
            world.run(5 * SECOND);
        }
        world.run(5 * SECOND);
        put(&mut world, "a");
        put(&mut world, "b");
    }
}

/// Of two nodes either can be stopped in good order, and the other goes on.
#[test]
fn of_two_nodes_either_can_be_stopped() {
    for stopped in ["a", "b"] {
        let other = if stopped == "a" { "b" } else { "a" };
        let mut world = World::empty();
        start(&mut world, &["a", "b"], 1);
        world.run(10 * SECOND);
        stop(&mut world, stopped);
        assert_eq!(voters(&world, other), [other]);
        put(&mut world, other);
        world.restart(stopped);
        world.run(10 * SECOND);
        put(&mut world, stopped);
        assert_eq!(voters(&world, other), [other]);
    }
}

/// As when both are upgraded, where the lead is never handed over for a metric.
#[test]
fn two_nodes_can_be_restarted_one_after_the_other() {
    let mut world = World::empty();
    for (who, key) in [("a", 1), ("b", 2)] {
        let config = Config {
            hand_over: None,
            ..config(who, key)
        };
        world.start(config, None, Durable::default());
    }
    world.run(10 * SECOND);
    for (stopped, other) in [("a", "b"), ("b", "a"), ("a", "b")] {
        stop(&mut world, stopped);
        put(&mut world, other);
        assert_eq!(voters(&world, other), [other]);
        world.restart(stopped);
        world.run(10 * SECOND);
    }
}

/// As under a program that takes its time to end: the other one can decide alone all the same.
#[test]
fn a_leader_that_hands_over_late_passes_its_vote_on() {
    let mut world = World::empty();
    start(&mut world, &["a", "b"], 1);
    world.run(8 * SECOND);
    assert_eq!(voters(&world, "b"), ["a"]);
    world.nodes.get_mut(&name("a")).expect("a node").holds_on = true;
    world.step(&name("a"), vec![Input::Leave]);
    world.run(4 * SECOND);
    world.step(&name("a"), vec![Input::Relinquished]);
    world.run(4 * SECOND);
    assert!(world.node("a").replica.has_stopped());
    world.kill("a");
    world.run(SECOND);
    assert_eq!(voters(&world, "b"), ["b"]);
    put(&mut world, "b");
}

/// The power goes at night, and only one of the two is started in the morning: one of them can lead alone,
/// whichever stopped first, and however shortly before the other.
#[test]
fn of_two_nodes_that_stop_together_one_can_lead_alone() {
    let gaps = [100, 500, 1_000, 20_000, 100_000, 700_000].map(Duration::from_micros);
    for (first, second) in [("a", "b"), ("b", "a")] {
        for gap in gaps {
            let mut world = World::empty();
            start(&mut world, &["a", "b"], 1);
            world.run(10 * SECOND);
            assert_eq!(voters(&world, "b"), ["a"]);
            world.step(&name(first), vec![Input::Leave]);
            world.run(gap);
            stop(&mut world, second);
            assert!(world.node(first).replica.has_stopped());
            world.kill(first);
            let mut leads_alone = |who: &&str| {
                world.restart(who);
                world.run(5 * SECOND);
                let leads = world.leader().is_some();
                world.kill(who);
                leads
            };
            let alone: Vec<&str> = [first, second]
                .into_iter()
                .filter(&mut leads_alone)
                .collect();
            assert_eq!(alone.len(), 1, "{alone:?}, {second} {gap:?} after {first}");
        }
    }
}

/// Two voters, as an operator may have made them, or a leader whose successor stopped with it.
#[test]
fn of_two_voters_one_gives_up_its_vote() {
    let mut world = World::empty();
    start(&mut world, &["a", "b"], 1);
    world.run(10 * SECOND);
    let add = Operation::Change(
        Change {
            members: vec![MemberOperation::Promote("b".to_owned())],
            settings: None,
        },
        None,
    );
    let changed = world.ask("a", add, 5 * SECOND);
    assert!(changed.is_ok(), "{changed:?}");
    world.run(5 * SECOND);
    assert_eq!(voters(&world, "b"), ["a"]);
    put(&mut world, "b");
}

#[test]
fn nodes_are_stopped_down_to_the_last() {
    let mut world = World::empty();
    start(&mut world, &["a", "b", "c"], 1);
    world.run(15 * SECOND);
    assert_eq!(voters(&world, "a"), ["a", "b", "c"]);
    stop(&mut world, "a");
    assert_eq!(voters(&world, "c").len(), 3, "two of three decide");
    put(&mut world, "c");
    world.run(10 * SECOND);
    stop(&mut world, "b");
    assert_eq!(voters(&world, "c"), ["c"]);
    put(&mut world, "c");
    world.restart("a");
    world.restart("b");
    world.run(15 * SECOND);
    assert_eq!(voters(&world, "a"), ["a", "b", "c"]);
    put(&mut world, "a");
}

/// Of five, two are gone for good: the other three can spare one more then.
#[test]
fn who_is_gone_for_long_loses_its_vote() {
    let mut world = World::empty();
    start(&mut world, &["a", "b", "c", "d", "e"], 1);
    world.run(20 * SECOND);
    assert_eq!(voters(&world, "a").len(), 5);
    world.kill("d");
    world.kill("e");
    world.run(290 * SECOND);
    assert_eq!(voters(&world, "a").len(), 5, "not before five minutes");
    world.run(30 * SECOND);
    assert_eq!(voters(&world, "a"), ["a", "b", "c"]);
    world.kill("c");
    world.run(400 * SECOND);
    assert_eq!(
        voters(&world, "a"),
        ["a", "b", "c"],
        "never fewer than three"
    );
    put(&mut world, "a");
}

/// A container without a volume comes back under its name, and takes the place of what it was.
#[test]
fn an_empty_newcomer_takes_the_place_of_the_voter_of_its_name() {
    let mut world = World::empty();
    start(&mut world, &["a", "b", "c"], 1);
    world.run(15 * SECOND);
    for (lost, key) in [("a", 11), ("b", 12), ("c", 13)] {
        world.kill(lost);
        start(&mut world, &[lost], key);
        world.run(15 * SECOND);
        let raft = world.node(lost).replica.raft().expect("in the cluster");
        assert!(raft.configuration().is_voter(NodeKey(key << 100)), "{lost}");
        assert_eq!(voters(&world, lost), ["a", "b", "c"]);
        assert_eq!(raft.configuration().learners.len(), 0);
        let wiped = |what: &Trouble| matches!(what, Trouble::Wiped { .. });
        assert!(!is_told(&world, lost, wiped), "there is nothing to do");
    }
    put(&mut world, "a");
}

fn change(members: Vec<MemberOperation>) -> Operation {
    let settings = None;
    Operation::Change(Change { members, settings }, None)
}

#[test]
fn the_old_vote_of_a_wiped_node_ends_though_it_has_got_the_vote_of_another() {
    let mut world = World::empty();
    start(&mut world, &["a", "b", "c"], 1);
    world.run(15 * SECOND);
    assert_eq!(world.leader(), Some(name("a")));
    let (old, new) = (NodeKey(3 << 100), NodeKey(11 << 100));
    let members = |world: &World| {
        let raft = world.node("a").replica.raft();
        raft.expect("in the cluster").configuration().clone()
    };
    world.kill("c");
    start(&mut world, &["c"], 11);
    let has_joined = (0..1_000).any(|_| {
        world.run(SECOND / 100);
        members(&world).is_member(new)
    });
    assert!(has_joined);
    let swap = vec![
        MemberOperation::Promote("c".into()),
        MemberOperation::Demote("b".into()),
    ];
    world.ask("a", change(swap), 2 * SECOND).expect("swapped");
    assert!(members(&world).is_voter(old) && members(&world).is_voter(new));
    world.run(15 * SECOND);
    assert!(!members(&world).is_member(old));
}

#[test]
fn a_former_self_does_not_stay_to_make_the_voters_odd() {
    let mut world = World::empty();
    start(&mut world, &["a", "b", "c", "d"], 1);
    world.run(15 * SECOND);
    world.kill("c");
    start(&mut world, &["c"], 11);
    world.run(SECOND);
    let promote = ["c", "d"].map(|who| MemberOperation::Promote(who.into()));
    world
        .ask("a", change(promote.into()), 2 * SECOND)
        .expect("five voters");
    assert_eq!(voters(&world, "a").len(), 5);
    world.run(15 * SECOND);
    let raft = world.node("a").replica.raft().expect("in the cluster");
    assert!(!raft.configuration().is_member(NodeKey(3 << 100)));
    assert_eq!(voters(&world, "a").len(), 3);
}

#[test]
fn a_dead_node_of_a_recovered_state_is_not_added() {
    let mut plant = Plant::of(&["a", "b", "c"]);
    plant.cut_power();
    plant.world.forget_retained();
    let recovered = plant.recovered(&plant.disk("a"));
    plant.boot_from(recovered);
    let (who, witness) = ("b".to_owned(), false);
    let add = change(vec![MemberOperation::Add { who, witness }]);
    let answer = plant.world.ask("a", add, 10 * SECOND);
    assert!(
        format!("{answer:?}").contains("b is not there"),
        "{answer:?}"
    );
}

/// A cluster that was told its voters keeps them, whichever nodes come.
#[test]
fn a_cluster_with_a_list_does_not_grow() {
    let mut world = World::formed(&["x", "y"]);
    start(&mut world, &["a"], 11);
    world.run(20 * SECOND);
    assert_eq!(voters(&world, "a"), ["x", "y"]);
    let raft = world.node("a").replica.raft().expect("in the cluster");
    assert_eq!(raft.configuration().learners.len(), 0);
    put(&mut world, "a");
}

/// Nodes with a list that still wait for each other form their cluster, and others join that.
#[test]
fn a_list_comes_first() {
    let mut world = World::empty();
    let listed = |who: &str, key| Config {
        plan: Plan::Voters(vec![name("x"), name("y")]),
        ..config(who, key)
    };
    world.start(listed("x", 1), None, Durable::default());
    start(&mut world, &["a"], 11);
    world.run(5 * SECOND);
    assert_eq!(world.node("a").formation, None);
    let told = |what: &Trouble| matches!(what, Trouble::Listed { .. });
    assert!(is_told(&world, "a", told), "a says what it waits for");
    world.start(listed("y", 2), None, Durable::default());
    world.run(5 * SECOND);
    assert_eq!(voters(&world, "a"), ["x", "y"]);
}

/// A node that holds another key is of another cluster, or has the wrong file: no node founds beside it.
#[test]
fn another_cluster_key_holds_up_the_founding() {
    let mut world = World::empty();
    let other = config("b", 1).with_key(cluster_key(8));
    world.start(other, None, Durable::default());
    start(&mut world, &["a"], 2);
    world.run(Duration::from_millis(2_500));
    assert!(is_told(&world, "a", |what| *what == Trouble::OtherKey));
    assert!(is_told(&world, "b", |what| *what == Trouble::OtherKey));
    assert_eq!(world.node("a").formation, None);
    assert_eq!(world.node("b").formation, None);
}

/// An access list is mended while the session goes on.
#[test]
fn a_node_founds_once_the_broker_takes_its_status() {
    let mut world = World::empty();
    start(&mut world, &["a"], 1);
    world.run(SECOND / 2);
    let refusal = Input::Forbidden(Link::FIRST, "raft/plant/nodes/a/status".to_owned());
    world.step(&name("a"), vec![refusal]);
    world.run(10 * SECOND);
    put(&mut world, "a");
}

/// Containers without volumes, each under a new name: the cluster goes on, and forgets most of those that have gone.
#[test]
fn nodes_under_ever_new_names_do_not_fill_the_list_of_members() {
    let mut world = World::empty();
    let dwell = 10 * SECOND;
    let start = |world: &mut World, who: &str, key| {
        let autopilot = Some(crate::Autopilot {
            dwell,
            ..crate::Autopilot::of(3)
        });
        let config = Config {
            autopilot,
            ..config(who, key)
        };
        world.start(config, None, Durable::default());
    };
    start(&mut world, "a", 1);
    start(&mut world, "b", 2);
    for n in 3..16 {
        let who = format!("c-{n}");
        start(&mut world, &who, n);
        world.run(3 * dwell);
        assert_eq!(voters(&world, "a"), ["a", "b", &who]);
        world.kill(&who);
    }
    let raft = world.node("a").replica.raft().expect("in the cluster");
    assert_eq!(raft.configuration().learners.len(), 8);
    put(&mut world, "a");
}
