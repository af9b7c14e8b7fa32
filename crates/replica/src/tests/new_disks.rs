//! A machine with a new disk founds a cluster beside one that comes back: the program runs once, with rising tokens.

use protocol::state::reserved::TOKEN_FLOOR;
use protocol::state::store::Store;
use testsize::sample;

use super::auto::voters;
use super::meeting::Sites;
use super::plant::{Plant, SECOND};
use super::world::name;
use crate::Plan;

/// After a power cut `newcomer` boots with an empty disk, and runs the program.
fn newcomer_first(names: &[&str], has_keys: bool, newcomer: &str) -> Plant {
    let mut plant = Plant::of(names);
    if has_keys {
        plant.put(names[0], "door");
    }
    boot_only_newcomer(plant, newcomer)
}

fn boot_only_newcomer(mut plant: Plant, newcomer: &str) -> Plant {
    plant.cut_power();
    plant.boot_empty(newcomer);
    plant.run(3 * SECOND);
    assert_eq!(plant.running(), [newcomer]);
    plant
}

#[test]
fn a_newcomer_without_keys_joins_the_cluster_that_comes_back() {
    for (has_keys, newcomer) in sample(
        1,
        [(true, "a"), (false, "a"), (false, "b"), (false, "0-new")],
    ) {
        let mut plant = newcomer_first(&["a", "b", "c"], has_keys, newcomer);
        let lost = if newcomer == "b" { "b" } else { "a" };
        let others = ["a", "b", "c"].into_iter().filter(|who| *who != lost);
        others.for_each(|who| plant.boot(who));
        plant.run(25 * SECOND);
        plant.sole_runner();
        plant.run(15 * SECOND);
        assert_eq!(plant.holds(newcomer, "door"), has_keys);
        let record = |who| &plant.world.node(who).formation;
        assert_eq!(record(newcomer), record("c"));
        assert_eq!(plant.world.node("c").config.key.0 >> 100, 3, "c has stayed");
        assert_eq!(plant.trouble(newcomer), "");
    }
}

#[test]
fn a_newcomer_with_keys_keeps_them_while_the_older_cluster_goes_on() {
    for (has_keys, newcomer) in sample(1, [(true, "a"), (false, "a"), (true, "0-new")]) {
        let mut plant = newcomer_first(&["a", "b", "c"], has_keys, newcomer);
        plant.put(newcomer, "position");
        plant.boot("b");
        plant.boot("c");
        plant.run(25 * SECOND);
        let runner = plant.sole_runner();
        assert_ne!(runner, newcomer);
        plant.run(120 * SECOND);
        assert_eq!(plant.sole_runner(), runner, "it is not interrupted");
        assert!(plant.holds(newcomer, "position"));
        assert_eq!(plant.holds("b", "door"), has_keys);
        let trouble = plant.trouble(newcomer);
        assert!(trouble.contains("takes precedence"), "{trouble}");
        let is_leader = |who| plant.world.node(who).replica.status().is_leader;
        assert!(!is_leader(newcomer) && (is_leader("b") || is_leader("c")));

        // One more machine finds the cluster that goes on.
        plant.boot_empty("d");
        plant.run(10 * SECOND);
        assert!(!plant.holds("d", "position"));
        assert!(voters(&plant.world, "d").contains(&"b".to_owned()));
    }
}

/// The older cluster gets its leader at any moment of the newcomer's first seconds, or long after one node is back.
#[test]
fn no_order_of_booting_starts_the_program_twice() {
    let tenths = [0, 2, 5, 9, 10, 11, 15, 30, 140, 200];
    for (b_at, c_at) in sample(2, tenths.iter().flat_map(|b| [(*b, *b), (*b, b + 160)])) {
        let mut plant = Plant::of(&["a", "b", "c"]);
        plant.put("a", "door");
        plant.cut_power();
        plant.boot_empty("a");
        plant.run(b_at * SECOND / 10);
        plant.boot("b");
        plant.run((c_at - b_at) * SECOND / 10);
        plant.boot("c");
        plant.run(45 * SECOND);
        plant.sole_runner();
        assert!(plant.holds("a", "door"), "{b_at} {c_at}");
    }
}

/// The newcomer's frames arrive at once, and its answer takes seconds.
#[test]
fn a_far_newcomer_is_waited_for() {
    let mut plant = Plant::of(&["a", "b"]);
    plant.world.step(&name("a"), vec![crate::Input::Shutdown]);
    plant.cut_power();
    plant.boot_empty("b");
    plant.run(3 * SECOND);
    plant.put("b", "position");
    plant
        .world
        .delays
        .round_trips
        .insert("b".to_owned(), 3 * SECOND / 2);
    // Its old claim is over, so nothing else delays the next.
    let mut disk = plant.disk("a");
    let is_claim = |entry: &raft::Entry| matches!(&entry.payload, raft::Payload::Command(c) if c.client.0 != 0);
    let first_claim = disk.durable.entries.iter().position(is_claim);
    disk.durable.entries.truncate(first_claim.expect("a lease"));
    plant.boot_from(disk);
    plant.run(60 * SECOND);
    assert_eq!(plant.running().len(), 1);
}

#[test]
fn a_machine_that_only_joins_founds_nothing_with_a_new_disk() {
    let mut plant = Plant::of(&["a", "b", "c"]);
    plant.cut_power();
    let disk = plant.empty_disk("b", |config| config.plan = Plan::Join);
    plant.boot_from(disk);
    plant.run(60 * SECOND);
    assert!(!plant.world.node("b").replica.is_formed());
    plant.boot("a");
    plant.boot("c");
    plant.run(30 * SECOND);
    plant.sole_runner();
    assert_eq!(voters(&plant.world, "b"), ["a", "b", "c"]);
    let warning = crate::Event::Trouble(crate::Trouble::NewDisk { name: name("b") });
    assert!(plant.world.node("b").events.contains(&warning));
}

#[test]
fn a_first_machine_does_not_wait_for_a_smaller_name_that_only_joins() {
    let mut plant = Plant::of(&["a"]);
    plant.cut_power();
    let disk = plant.empty_disk("a", |config| config.plan = Plan::Join);
    plant.boot_from(disk);
    plant.boot_empty("b");
    plant.run(5 * SECOND);
    assert_eq!(voters(&plant.world, "a"), ["b"]);
}

#[test]
fn a_pair_without_keys_goes_on_after_its_voter_got_a_new_disk() {
    for (plan, is_silent, gap) in sample(
        1,
        [
            (Plan::Auto, false, SECOND),
            (Plan::Join, false, SECOND),
            (Plan::Auto, true, SECOND / 20),
        ],
    ) {
        let mut plant = Plant::of(&["a", "b"]);
        plant.kill("b");
        plant.run(20 * SECOND);
        plant.boot("b");
        plant.run(3 * SECOND);
        match is_silent {
            true => plant.world.vanish("a"),
            false => plant.world.kill("a"),
        }
        plant.world.run(gap);
        let disk = plant.empty_disk("a", |config| config.plan = plan.clone());
        plant.boot_from(disk);
        plant.run(30 * SECOND);
        plant.sole_runner();
        assert!(plant.starts.len() > 1, "{plan:?} {is_silent}");
        plant.run(20 * SECOND);
        assert_eq!((plant.trouble("a"), plant.trouble("b")), Default::default());
    }
}

/// The new disk boots first and founds; the other machine brings the tokens of before.
#[test]
fn a_running_program_with_an_outdated_token_is_started_again() {
    let mut plant = newcomer_first(&["a", "b"], false, "a");
    plant.boot("b");
    plant.run(60 * SECOND);
    plant.sole_runner();
    assert_eq!(plant.starts.len(), 3, "{:?}", plant.starts);

    let store = plant.world.node("b").replica.store();
    assert!(store.get(TOKEN_FLOOR).value.is_some());
    assert!(
        plant.starts[2].1 > 1 << 20,
        "b may have missed later tokens"
    );
    let restored = Store::restore(&store.snapshot()).expect("a raised state is read");
    assert_eq!(restored.revision(), store.revision());
}

#[test]
fn tokens_outlast_a_power_cut_at_the_moment_when_their_last_node_retires() {
    let mut plant = Plant::of(&["a", "b"]);
    for _ in 0..4 {
        plant.kill("b");
        plant.run(20 * SECOND);
        plant.boot("b");
        plant.run(3 * SECOND);
    }
    let highest = plant.world.node("b").replica.store().highest_token();
    plant.cut_power();
    plant.boot_empty("a");
    plant.run(3 * SECOND);
    plant
        .world
        .delays
        .round_trips
        .insert("a".to_owned(), SECOND / 4);
    plant.boot("b");
    let (old_key, deadline) = (plant.disk("b").config.key, plant.world.now + 25 * SECOND);
    while plant.world.node("b").config.key == old_key {
        assert!(plant.world.now < deadline, "b does not retire");
        plant.run(SECOND / 20);
    }
    plant.cut_power();
    plant.boot("a");
    plant.run(40 * SECOND);
    assert!(
        plant.starts.last().unwrap().1 > highest,
        "{:?}",
        plant.starts
    );
}

#[test]
fn a_pair_with_keys_waits_for_an_operator() {
    let mut plant = Plant::of(&["a", "b"]);
    plant.put("a", "door");
    plant.kill("a");
    plant.boot_empty("a");
    plant.run(60 * SECOND);
    assert!(plant.running().is_empty() && plant.holds("b", "door"));
    assert!(plant.trouble("b").contains("mqraft recover"));
}

#[test]
fn one_new_disk_of_three_waits_for_the_other_voters() {
    let mut plant = Plant::of(&["a", "b", "c"]);
    plant.cut_power();
    plant.boot("b");
    plant.boot_empty("a");
    plant.run(60 * SECOND);
    assert!(plant.trouble("a").contains("start its voters (a, b, c)"));
    plant.boot_empty("c");
    plant.run(40 * SECOND);
    plant.sole_runner();
}

#[test]
fn the_leader_that_goes_on_has_a_term_above_both() {
    let mut sites = Sites::apart();
    super::auto::start(&mut sites.here, &["a"], 1);
    super::auto::start(&mut sites.there, &["x"], 11);
    for _ in 0..4 {
        sites.run(4 * SECOND);
        sites.there.restart("x");
    }
    sites.run(4 * SECOND);
    sites.here.assert_alive("a");
    sites.there.run(sites.here.now.since(sites.there.now));
    let theirs = sites.there.node("x").replica.term();
    assert!(sites.here.node("a").replica.term() < theirs);
    sites.bridge();
    sites.run(5 * SECOND);
    let lease = sites.here.node("a").replica.lease().expect("it goes on");
    assert!(lease.epoch.term > theirs);
}

/// A client holds the newcomer's claim, so it outlives the newcomer's node.
#[test]
fn the_claims_of_a_cluster_that_dies_while_it_yields_are_waited_for() {
    let mut plant = Plant::of(&["a", "b", "c"]);
    plant.put("a", "door");
    plant.stop_programs();
    plant.run(20 * SECOND);
    plant.cut_power();
    plant.boot_empty("a");
    plant.run(3 * SECOND);
    plant.boot("b");
    plant.boot("c");
    plant.run(2 * SECOND);
    plant.world.kill("a");
    assert_eq!(plant.running(), ["a"]);
    plant.run(30 * SECOND);
    assert_ne!(plant.sole_runner(), "a");
}

#[test]
fn a_restored_cluster_does_not_yield_to_an_empty_one_that_knows_its_name() {
    let mut plant = Plant::of(&["a"]);
    plant.put("a", "door");
    let backup = plant.disk("a");
    plant.cut_power();
    plant.boot_empty("b");
    plant.run(3 * SECOND);
    plant.boot_empty("a");
    plant.run(5 * SECOND);
    plant.kill("a");
    let restored = plant.recovered(&backup);
    plant.boot_from(restored);
    plant.run(60 * SECOND);
    plant.sole_runner();
    assert!(plant.holds("b", "door"));
}

/// Without a vote it would leave that cluster again, and wipe its disk every few seconds.
#[test]
fn a_new_disk_joins_no_leaderless_cluster_beside_one_that_has_a_leader() {
    let mut plant = newcomer_first(&["a", "b", "c"], true, "z");
    plant.boot("b");
    plant.run(30 * SECOND);
    plant.boot_empty("a");
    let key = plant.disk("a").config.key;
    plant.run(40 * SECOND);
    let node = |who| plant.world.node(who);
    assert_eq!(node("a").config.key, key, "it has begun anew");
    assert_eq!(node("a").formation, node("z").formation);
    assert!(plant.holds("b", "door"));
}

#[test]
fn no_cluster_is_founded_in_the_place_of_one_with_a_stopped_service() {
    for stopped in [false, true] {
        let mut plant = Plant::of(&["a", "b"]);
        plant.cut_power();
        let mut disk = plant.disk("b");
        if stopped {
            disk.config.services.has_stopped_service = |_| true;
        }
        plant.boot_from(disk);
        plant.run(3 * SECOND);
        plant.boot_empty("a");
        plant.run(40 * SECOND);
        assert_eq!(plant.running().is_empty(), stopped);
        assert_eq!(plant.trouble("b").contains("mqraft recover"), stopped);
    }
}
