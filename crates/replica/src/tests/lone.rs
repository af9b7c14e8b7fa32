//! The last machine of a pair: without its broker, across restarts, on another broker, and on an operator's word.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use testsize::sample;

use super::plant::{Plant, SECOND};
use super::take_over::{
    AFTER, FAILOVER, a_takes_over_for_good, assert_whole, b_alone, pair, pair_with, take_overs,
};
use super::world::{HOP, cluster_key, name};
use crate::{Input, Interest, Name, PairStatus, Store, Tiebreaker};

const NOWHERE: [&str; 0] = [];

fn status(plant: &Plant, who: &str) -> PairStatus {
    plant.world.node(who).replica.pair_status().unwrap()
}

fn order_take_over(plant: &mut Plant, who: &str) {
    plant.world.step(&name(who), vec![Input::TakeOver]);
}

fn reboot(plant: &mut Plant, who: &str) {
    plant.kill(who);
    let mut disk = plant.disk(who);
    disk.config.boot = disk.config.boot.map(|boot| boot + 1);
    plant.boot_from(disk);
}

/// As [`b_alone`], on a machine that can tell its boots apart.
fn b_alone_in_a_boot() -> Plant {
    let mut plant = pair();
    plant.kill("b");
    let mut disk = plant.disk("b");
    disk.config.boot = Some(1);
    plant.boot_from(disk);
    plant.run(FAILOVER);
    plant.kill("a");
    plant.run(2 * FAILOVER);
    plant.put("b", "only on b");
    assert_eq!(plant.sole_runner(), "b");
    plant
}

#[test]
fn a_lone_machine_works_without_the_broker_until_its_permit_ends() {
    let mut plant = b_alone();
    let starts = plant.starts.len();
    plant.world.stop_broker();
    plant.run(AFTER / 2);
    plant.put("b", "without the broker");
    assert!(plant.world.node("b").replica.status().is_leader);
    plant.world.forget_retained();
    plant.world.start_broker();
    plant.run(AFTER);
    assert_eq!(
        (plant.running(), plant.starts.len()),
        (vec!["b".to_owned()], starts)
    );

    plant.world.stop_broker();
    plant.run(AFTER * 3 / 4);
    assert_eq!(plant.running(), NOWHERE);
    assert!(!plant.world.node("b").replica.status().is_leader);
    let trouble = plant.trouble("b");
    assert!(
        trouble.contains("`mqraft take-over b` on b") && !trouble.contains("member remove"),
        "{trouble}"
    );
}

#[test]
fn without_a_take_over_time_only_a_start_needs_the_broker() {
    let mut plant = pair_with(Tiebreaker::Broker, false, [None; 2]);
    plant.kill("a");
    plant.run(FAILOVER);
    let starts = plant.starts.len();
    plant.world.stop_broker();
    plant.run(3 * AFTER);
    assert_eq!(
        (plant.sole_runner(), plant.starts.len()),
        ("b".to_owned(), starts)
    );

    // The disk might be an old image.
    reboot(&mut plant, "b");
    plant.run(AFTER);
    assert_eq!(plant.running(), NOWHERE);
    order_take_over(&mut plant, "b");
    plant.run(2 * FAILOVER);
    assert_eq!(plant.sole_runner(), "b");
}

#[test]
fn a_permit_outlasts_a_restart_and_no_reboot() {
    let mut plant = b_alone_in_a_boot();
    plant.kill("b");
    plant.boot("b");
    plant.run(FAILOVER);
    assert_eq!(
        (plant.sole_runner(), take_overs(&plant, "b")),
        ("b".to_owned(), 0)
    );

    reboot(&mut plant, "b");
    plant.run(AFTER - SECOND);
    assert_eq!(plant.running(), NOWHERE);
}

#[test]
fn a_stored_permit_ends_as_the_process_would_have_ended_it() {
    let mut plant = b_alone_in_a_boot();
    plant.kill("b");
    plant.run(AFTER * 3 / 4);
    plant.boot("b");
    plant.run(AFTER - SECOND);
    assert_eq!(plant.running(), NOWHERE);
}

/// The broker hides the two from each other, which breaks an assumption. So both have a permit when they meet.
#[test]
fn a_node_yields_only_once_a_restart_would_find_no_permit() {
    let mut plant = b_alone_in_a_boot();
    plant.may_overlap = true;
    plant.world.deaf_to = vec![("a", "b"), ("b", "a")];
    let intact = plant.disk("a");
    a_takes_over_for_good(&mut plant, intact);
    plant.stop_programs();
    plant.run(FAILOVER);
    plant.world.nodes.get_mut(&name("b")).unwrap().has_full_disk = true;
    plant.world.deaf_to.clear();
    plant.run(AFTER / 4);
    assert!(!plant.world.node("a").replica.status().is_leader);
    plant.run(2 * AFTER);
    assert!(plant.world.node("a").replica.status().is_leader);
}

/// `a` is pointed at a broker that `b` does not use. It has the old one's retained messages, or none.
#[test]
fn a_node_takes_nothing_over_on_another_broker() {
    for is_copied in sample(1, [false, true]) {
        let mut plant = pair();
        plant.kill("a");
        plant.run(FAILOVER);
        assert_eq!(plant.sole_runner(), "b");
        if !is_copied {
            plant.world.forget_retained();
        }
        plant.world.deaf_to = vec![("a", "b"), ("b", "a")];
        plant.world.broker_address = "192.0.2.2";
        plant.boot("a");
        plant.run(3 * AFTER);
        assert_eq!(
            (take_overs(&plant, "a"), plant.sole_runner()),
            (0, "b".to_owned())
        );
        assert!(
            plant
                .trouble("a")
                .contains("has not met b through this broker")
        );

        // Once they have met there, it is their broker.
        plant.world.deaf_to.clear();
        plant.world.connect(&name("b"));
        plant.run(FAILOVER);
        assert_whole(&plant);
        plant.cut_power();
        plant.boot("a");
        plant.run(AFTER + FAILOVER);
        assert_eq!(plant.sole_runner(), "a");
    }
}

#[test]
fn the_echo_of_another_broker_prolongs_no_permit() {
    let mut plant = b_alone();
    plant.world.forget_retained();
    plant.world.broker_address = "192.0.2.2";
    plant.world.connect(&name("b"));
    plant.run(AFTER);
    assert_eq!(plant.running(), NOWHERE);
    order_take_over(&mut plant, "b");
    plant.run(2 * FAILOVER);
    assert_eq!(plant.sole_runner(), "b");
}

#[test]
fn an_order_on_another_broker_may_come_before_the_services_stop() {
    let mut plant = b_alone();
    let starts = plant.starts.len();
    plant.world.forget_retained();
    plant.world.broker_address = "192.0.2.2";
    plant.world.connect(&name("b"));
    plant.run(AFTER / 4);
    assert!(status(&plant, "b").awaits_operator);
    order_take_over(&mut plant, "b");
    plant.run(2 * AFTER);
    assert_eq!(
        (plant.sole_runner(), plant.starts.len()),
        ("b".to_owned(), starts)
    );
}

#[test]
fn a_new_address_of_the_same_broker_strands_no_node() {
    let mut plant = pair();
    plant.world.vanish("a");
    plant.kill("b");
    plant.world.broker_address = "192.0.2.2";
    plant.boot("a");
    plant.run(AFTER + FAILOVER);
    assert_eq!(plant.sole_runner(), "a");

    // The broker forgets the peer, and later moves again.
    let starts = plant.starts.len();
    plant.world.forget_retained();
    for address in ["192.0.2.2", "192.0.2.3"] {
        plant.world.broker_address = address;
        plant.world.connect(&name("a"));
        plant.run(2 * AFTER);
    }
    assert_eq!(
        (plant.sole_runner(), plant.starts.len()),
        ("a".to_owned(), starts)
    );
}

#[test]
fn a_directory_of_an_earlier_release_trusts_its_first_broker() {
    let mut plant = pair();
    plant.cut_power();
    let mut disk = plant.disk("a");
    disk.config.pair_notes = None;
    plant.boot_from(disk);
    plant.run(AFTER + FAILOVER);
    assert_eq!(plant.sole_runner(), "a");
}

#[test]
fn an_operators_word_needs_no_broker_outlasts_reboots_and_ends_with_the_peers_return() {
    for has_peer_voted in sample(1, [false, true]) {
        let mut plant = if has_peer_voted { pair() } else { b_alone() };
        plant.world.stop_broker();
        plant.kill("a");
        plant.run(AFTER);
        assert!(plant.running().is_empty() && status(&plant, "b").awaits_operator);
        order_take_over(&mut plant, "b");
        plant.run(2 * AFTER);
        assert_eq!(plant.sole_runner(), "b");
        let now = status(&plant, "b");
        assert!(now.is_vouched && !now.awaits_operator);
        reboot(&mut plant, "b");
        plant.run(2 * AFTER);
        assert_eq!(plant.sole_runner(), "b");

        let starts = plant.starts.len();
        plant.world.start_broker();
        plant.boot("a");
        plant.run(SECOND);
        assert!(!status(&plant, "b").is_vouched);
        plant.run(FAILOVER);
        assert_whole(&plant);
        assert_eq!(plant.starts.len(), starts);
    }
}

#[test]
fn an_operators_word_does_not_interrupt_a_machine_that_still_works() {
    let mut plant = b_alone();
    let starts = plant.starts.len();
    plant.world.stop_broker();
    plant.run(SECOND);
    order_take_over(&mut plant, "b");
    plant.run(3 * AFTER);
    assert_eq!(
        (plant.sole_runner(), plant.starts.len()),
        ("b".to_owned(), starts)
    );
}

#[test]
fn an_order_is_stored_only_once_the_tokens_have_risen() {
    let mut plant = pair();
    plant.cut_power();
    plant.boot("a");
    plant.run(FAILOVER);
    plant.world.hang_disk("a");
    order_take_over(&mut plant, "a");
    plant.run(SECOND);
    let now = status(&plant, "a");
    assert!(now.awaits_operator && !now.is_vouched);
    plant.world.mend_disk("a");
    plant.run(5 * SECOND);
    assert!(status(&plant, "a").is_vouched);
}

#[test]
fn an_old_order_leaves_no_permit_to_a_node_that_returns() {
    let mut plant = pair();
    for who in ["a", "b"] {
        plant.cut_power();
        plant.boot(who);
        plant.run(FAILOVER / 2);
        order_take_over(&mut plant, who);
        plant.run(FAILOVER);
        assert_eq!(plant.sole_runner(), who);
    }
    // It waits for the broker for long enough to run without one.
    plant.world.stop_broker();
    plant.boot("a");
    plant.run(5 * SECOND + SECOND / 10);
    plant.world.start_broker();
    assert!(status(&plant, "a").is_vouched);
    while status(&plant, "a").is_vouched {
        plant.world.run(HOP);
    }
    assert!(plant.world.node("a").replica.awaits_permit());
    plant.run(2 * FAILOVER);
    assert_eq!(plant.sole_runner(), "b");
    assert_whole(&plant);
}

#[test]
fn a_peer_with_another_key_is_named_and_only_the_leading_side_may_go_on() {
    let mut plant = b_alone();
    let mut disk = plant.disk("a");
    disk.config = disk.config.with_key(cluster_key(9));
    plant.boot_from(disk);
    plant.run(FAILOVER);
    reboot(&mut plant, "b");
    plant.run(2 * AFTER);
    assert_eq!(plant.running(), NOWHERE);
    for (who, peer) in [("a", "b"), ("b", "a")] {
        let trouble = plant.trouble(who);
        assert!(
            trouble.contains(&format!("{peer} is online with another cluster key")),
            "{trouble}"
        );
        assert!(!trouble.contains("missing"), "{trouble}");
        order_take_over(&mut plant, who);
    }
    plant.run(2 * AFTER);
    assert_eq!(plant.sole_runner(), "b");
    reboot(&mut plant, "b");
    plant.run(AFTER);
    assert_eq!(plant.sole_runner(), "b");
}

#[test]
fn a_machine_that_was_alone_starts_nothing_beside_a_leader_with_another_key() {
    let mut plant = pair_with(Tiebreaker::Broker, false, [None; 2]);
    plant.kill("a");
    plant.run(FAILOVER);
    plant.put("b", "only on b");
    plant.kill("b");
    plant.boot("a");
    plant.run(2 * FAILOVER);
    order_take_over(&mut plant, "a");
    plant.run(2 * FAILOVER);
    assert_eq!(plant.sole_runner(), "a");

    let starts = plant.starts.len();
    let mut disk = plant.disk("b");
    disk.config = disk.config.with_key(cluster_key(9));
    plant.boot_from(disk);
    plant.run(2 * AFTER);
    order_take_over(&mut plant, "b");
    plant.run(2 * FAILOVER);
    assert_eq!(
        (plant.sole_runner(), plant.starts.len()),
        ("a".to_owned(), starts)
    );
    let trouble = plant.trouble("b");
    assert!(
        trouble.contains("a is online with another cluster key"),
        "{trouble}"
    );

    // Whichever works first goes on, also against an operator's earlier order.
    plant.kill("a");
    plant.run(2 * FAILOVER);
    plant.boot("a");
    plant.run(2 * AFTER);
    assert_eq!(plant.running(), ["b"]);
}

/// One service, whose copy changes with the key `file`.
fn copies(store: &Store) -> BTreeMap<String, String> {
    [("app".to_owned(), store.get(b"file").modified.to_string())].into()
}

pub(super) fn outdate_files(
    store: &Store,
    peer: &Name,
    current: &BTreeSet<String>,
) -> Vec<crate::Action> {
    let key = Bytes::from(format!("newest files on {peer}"));
    let is_due = current.is_empty() && store.get(&key).value.is_none();
    Vec::from_iter(is_due.then(|| crate::Action::put(key, "")))
}

#[test]
fn after_a_shutdown_only_files_that_are_known_to_have_changed_are_old() {
    // The machine shuts down, the file changes, the broker keeps its messages, and the files count as old.
    for (is_shutdown, has_changed, is_retained, are_old) in sample(
        2,
        [
            (true, false, true, false),
            (true, false, false, false),
            (true, true, true, true),
            (false, false, true, false),
            (false, false, false, true),
        ],
    ) {
        let mut plant = pair();
        for who in ["a", "b"] {
            plant.kill(who);
            let mut disk = plant.disk(who);
            disk.config.services.copies = copies;
            plant.boot_from(disk);
            plant.run(FAILOVER);
        }
        plant.stop_program("a");
        if is_shutdown {
            plant.world.step(&name("a"), vec![Input::SystemStopping]);
        }
        plant.world.step(&name("a"), vec![Input::Leave]);
        plant.run(5 * SECOND);
        if has_changed {
            plant.put("b", "file");
        }
        plant.run(2 * SECOND);
        plant.kill("b");
        if !is_retained {
            plant.cut_power();
        }
        plant.boot("a");
        plant.run(AFTER + FAILOVER);
        assert_eq!(plant.sole_runner(), "a");
        let case = (is_shutdown, has_changed, is_retained);
        assert_eq!(plant.holds("a", "newest files on b"), are_old, "{case:?}");
    }
}

/// A pair on two machines, of which `a` hosts the broker.
fn broker_on_a() -> Plant {
    let mut plant = pair();
    for (machine, who) in (0..).zip(["a", "b"]) {
        plant.kill(who);
        let mut disk = plant.disk(who);
        disk.config.machine = Some(machine);
        plant.boot_from(disk);
        plant.run(FAILOVER);
    }
    plant.stop_program("a");
    let found = Input::BrokerFound {
        link: crate::Link::FIRST,
        addresses: vec![plant.world.broker_address.to_owned()],
        is_local: true,
    };
    plant.world.step(&name("a"), vec![found]);
    plant
}

/// Stops `a`, which does not know that its machine will shut down, and then the broker that it hosts.
fn shut_down_with_broker(has_full_disk: bool) -> Plant {
    let mut plant = broker_on_a();
    plant.world.nodes.get_mut(&name("a")).unwrap().has_full_disk = has_full_disk;
    plant.world.step(&name("a"), vec![Input::Leave]);
    plant.run(2 * SECOND);
    plant.world.stop_broker();
    plant.run(2 * AFTER);
    plant
}

#[test]
fn the_brokers_machine_shuts_down_and_takes_over_only_after_the_two_have_met_again() {
    let mut plant = shut_down_with_broker(false);
    assert_eq!(plant.sole_runner(), "b");
    reboot(&mut plant, "b");
    plant.run(2 * FAILOVER);
    let starts = plant.starts.len();

    plant.world.deaf_to = vec![("a", "b"), ("b", "a"), ("b", "b")];
    plant.world.start_broker();
    plant.boot("a");
    plant.run(3 * AFTER);
    assert_eq!(
        (plant.sole_runner(), take_overs(&plant, "a")),
        ("b".to_owned(), 0)
    );

    plant.world.deaf_to.clear();
    plant.run(AFTER);
    assert_whole(&plant);
    assert_eq!(plant.starts.len(), starts);
    plant.cut_power();
    plant.boot("a");
    plant.run(AFTER + FAILOVER);
    assert_eq!(plant.sole_runner(), "a");
}

#[test]
fn a_waiver_that_was_not_stored_is_not_given() {
    assert_eq!(shut_down_with_broker(true).running(), NOWHERE);
}

fn shut_down(plant: &mut Plant, who: &str) {
    plant.stop_program(who);
    let stopping = Input::SetInterest(Interest::Stopping);
    plant.world.step(
        &name(who),
        vec![stopping, Input::SystemStopping, Input::Leave],
    );
}

#[test]
fn the_brokers_machine_starts_alone_after_both_have_shut_down() {
    for (first, second, gap) in [
        ("a", "b", HOP),
        ("a", "b", 4 * SECOND),
        ("b", "a", HOP),
        ("b", "a", FAILOVER),
    ] {
        let mut plant = broker_on_a();
        shut_down(&mut plant, first);
        plant.world.run(gap);
        shut_down(&mut plant, second);
        plant.run(FAILOVER);
        plant.cut_power();
        plant.boot("a");
        plant.start_program("a");
        plant.run(AFTER + FAILOVER);
        assert_eq!(plant.running(), ["a"], "{first} first, by {gap:?}");
    }
}

#[test]
fn only_a_peer_that_stays_gets_a_waiver() {
    for stays in [true, false] {
        let mut plant = broker_on_a();
        shut_down(&mut plant, "a");
        if !stays {
            // Its services take long to stop.
            plant
                .world
                .step(&name("b"), vec![Input::SetInterest(Interest::Stopping)]);
        }
        plant.run(FAILOVER);
        plant.world.stop_broker();
        plant.run(2 * AFTER);
        assert_eq!(plant.running() == ["b"], stays);
        plant.kill("b");
        plant.world.start_broker();
        plant.boot("a");
        plant.run(AFTER + FAILOVER);
        assert_eq!(take_overs(&plant, "a"), usize::from(!stays));
    }
}

#[test]
fn the_last_member_needs_no_broker() {
    for time in [Some(AFTER), None] {
        let mut plant = pair_with(Tiebreaker::Broker, false, [time; 2]);
        plant.kill("a");
        plant.run(FAILOVER);
        let remove = crate::MemberOperation::Remove("a".to_owned());
        plant
            .world
            .submit("b", super::mishaps::change(remove), SECOND);
        plant.run(SECOND);
        let starts = plant.starts.len();
        plant.world.stop_broker();
        plant.run(2 * AFTER);
        assert_eq!(
            (plant.sole_runner(), plant.starts.len()),
            ("b".to_owned(), starts)
        );
        reboot(&mut plant, "b");
        plant.run(AFTER - SECOND);
        assert_eq!(plant.sole_runner(), "b");
    }
}

#[test]
fn a_founder_works_without_the_broker_but_waits_for_it_after_a_start() {
    let mut plant = Plant::empty();
    let disk = plant.empty_disk("a", |config| {
        (config.tiebreaker, config.take_over_after) = (Some(Tiebreaker::Broker), Some(AFTER));
    });
    plant.boot_from(disk);
    plant.run(FAILOVER);
    plant.world.stop_broker();
    plant.run(2 * AFTER);
    assert_eq!(
        (plant.sole_runner(), plant.starts.len()),
        ("a".to_owned(), 1)
    );
    reboot(&mut plant, "a");
    plant.run(AFTER);
    assert_eq!(plant.running(), NOWHERE);
    plant.run(2 * FAILOVER);
    assert_eq!(plant.sole_runner(), "a");
}
