//! Disks that have gone back give out no token a second time, if the broker or a clock can tell.

use std::time::Duration;
use testsize::sample;

use super::plant::{Disk, Plant, SECOND};
use super::world::name;
use crate::{Input, Publish, Tiebreaker};

const TODAY: Duration = Duration::from_secs(1_800_000_000);
const YEAR: Duration = Duration::from_hours(365 * 24);

/// The largest integer that JavaScript holds exactly.
const MAX_EXACT: u64 = (1 << 53) - 1;

fn plant(names: &[&str], unix_time: Option<Duration>) -> Plant {
    let mut plant = Plant::empty();
    plant.world.unix_time = unix_time;
    for who in names {
        let disk = plant.empty_disk(who, |config| config.tiebreaker = Some(Tiebreaker::Broker));
        plant.boot_from(disk);
    }
    plant.run(10 * SECOND);
    plant
}

/// All machines die, and those with these disks boot. The broker forgets all if the machines have a clock.
fn start_again(plant: &mut Plant, disks: &[Disk]) {
    let names: Vec<String> = plant
        .world
        .nodes
        .keys()
        .map(|who| who.to_string())
        .collect();
    names.iter().for_each(|who| plant.kill(who));
    if plant.world.unix_time.is_some() {
        plant.cut_power();
    }
    disks.iter().for_each(|disk| plant.boot_from(disk.clone()));
    plant.run(25 * SECOND);
}

fn restart(plant: &mut Plant, names: &[&str]) {
    let disks: Vec<Disk> = names.iter().map(|who| plant.disk(who)).collect();
    start_again(plant, &disks);
}

fn term(plant: &Plant, who: &str) -> u64 {
    plant.world.node(who).replica.term().0
}

#[test]
fn an_old_image_continues_above_the_tokens_of_its_original() {
    for unix_time in sample(1, [None, Some(TODAY)]) {
        for names in [&["a"][..], &["a", "b", "c"]] {
            let mut plant = plant(names, unix_time);
            let images: Vec<Disk> = names.iter().map(|who| plant.disk(who)).collect();
            (0..3).for_each(|_| restart(&mut plant, names));
            let last_term = term(&plant, "a");
            start_again(&mut plant, &images);
            plant.sole_runner();
            assert_eq!(plant.starts.len(), 5);
            assert!(unix_time.is_some() || term(&plant, "a") > last_term);
            let leader = plant.world.leader().expect("a leader");
            assert!(plant.world.nodes[&leader].replica.status().is_leader);
        }
    }
}

/// The second backup is of a restored cluster, whose tokens are far ahead of the time of day.
#[test]
fn a_backup_that_is_restored_twice_repeats_no_token() {
    for unix_time in sample(1, [None, Some(TODAY)]) {
        let mut plant = plant(&["a"], unix_time);
        for _ in 0..2 {
            let backup = plant.disk("a");
            for _ in 0..2 {
                let (last_term, restored) = (term(&plant, "a"), plant.recovered(&backup));
                start_again(&mut plant, &[restored]);
                plant.sole_runner();
                assert!(term(&plant, "a") > last_term);
                restart(&mut plant, &["a"]);
            }
        }
    }
}

#[test]
fn a_cluster_on_new_disks_continues_above_the_former_one() {
    for unix_time in [None, Some(TODAY)] {
        let mut plant = plant(&["a"], unix_time);
        restart(&mut plant, &["a"]);
        let new = plant.empty_disk("a", |_| ());
        start_again(&mut plant, &[new]);
        plant.sole_runner();
    }
}

#[test]
fn a_sound_cluster_without_a_clock_skips_nothing() {
    let mut plant = plant(&["a", "b", "c"], None);
    (0..2).for_each(|_| restart(&mut plant, &["a", "b", "c"]));
    plant.sole_runner();
    assert!(plant.starts.iter().all(|(_, token)| *token < 100));
}

/// A skip is no take-over: the floor stays, and so do the claims.
#[test]
fn a_skip_ends_no_claim() {
    let mut plant = plant(&["a", "b"], None);
    let holder = plant.sole_runner();
    let standby = if holder == "a" { "b" } else { "a" };
    plant.world.unix_time = Some(TODAY);
    plant.kill(standby);
    plant.boot(standby);
    plant.run(30 * SECOND);
    let store = plant.world.node("a").replica.store();
    assert!(store.revision() > TODAY.as_millis() as u64);
    assert_eq!((store.token_floor(), plant.starts.len()), (0, 1));
}

#[test]
fn wrong_clocks_leave_tokens_exact_and_a_right_one_of_use() {
    let mut plant = plant(&["a"], Some(TODAY));
    for wrong in sample(
        2,
        [Duration::ZERO, 250 * YEAR, 8_000 * YEAR, 300_000 * YEAR],
    ) {
        for unix_time in [wrong, TODAY] {
            plant.world.unix_time = Some(unix_time);
            restart(&mut plant, &["a"]);
            plant.sole_runner();
        }
    }
    let image = plant.disk("a");
    restart(&mut plant, &["a"]);
    start_again(&mut plant, &[image]);
    plant.sole_runner();
    assert!(
        plant
            .starts
            .iter()
            .all(|(_, token)| *token < MAX_EXACT / 100)
    );
}

#[test]
fn a_revision_that_another_client_has_written_is_not_believed() {
    let mut plant = plant(&["a"], None);
    plant.kill("a");
    let mut retained = plant.world.retained().into_iter();
    let hint = retained
        .find(|kept| kept.topic.ends_with("/leader"))
        .expect("a hint");
    let mut json: serde_json::Value = serde_json::from_slice(&hint.payload).expect("JSON");
    json["revision"] = 1_000_000.into();
    plant
        .world
        .publish(Publish::retained(hint.topic, json.to_string().into()));
    restart(&mut plant, &["a"]);
    plant.sole_runner();
    assert!(plant.starts.iter().all(|(_, token)| *token < 100));
}

/// Neither machine hears the other between the two take-overs.
#[test]
fn the_later_of_two_take_overs_has_the_higher_floor_and_term() {
    for unix_time in sample(1, [None, Some(TODAY)]) {
        for order in [["a", "b"], ["b", "a"]] {
            let mut plant = plant(&["a", "b"], unix_time);
            plant.put("a", "door");
            plant.cut_power();
            let [earlier, later] = order.map(|who| {
                restart(&mut plant, &[who]);
                plant.world.step(&name(who), vec![Input::TakeOver]);
                plant.run(25 * SECOND);
                assert_eq!(plant.sole_runner(), who);
                (
                    plant.world.node(who).replica.store().token_floor(),
                    term(&plant, who),
                )
            });
            assert!(
                earlier.0 < later.0 && earlier.1 < later.1,
                "{earlier:?} {later:?}"
            );
            assert_ne!(earlier.0 % 2, later.0 % 2);
        }
    }
}

fn leader_token(plant: &Plant) -> u64 {
    let leader = plant.world.leader().expect("a leader");
    let lease = plant.world.nodes[&leader].replica.lease();
    lease.expect("it is exclusive").epoch.token().0
}

#[test]
fn the_clock_alone_keeps_the_tokens_of_leaders_and_claims_growing() {
    let mut plant = plant(&["a", "b"], Some(TODAY));
    let mut tokens = Vec::new();
    let mut check = |plant: &Plant| {
        plant.sole_runner();
        tokens.push(leader_token(plant));
        assert!(tokens.is_sorted_by(|a, b| a < b), "{tokens:?}");
    };
    check(&plant);
    let image = plant.disk("a");

    restart(&mut plant, &["a"]);
    plant.world.step(&name("a"), vec![Input::TakeOver]);
    plant.run(25 * SECOND);
    check(&plant);

    let restored = plant.recovered(&image);
    start_again(&mut plant, std::slice::from_ref(&restored));
    check(&plant);
    for _ in 0..3 {
        restart(&mut plant, &["a"]);
        check(&plant);
    }
    start_again(&mut plant, &[restored]);
    check(&plant);

    let new = plant.empty_disk("a", |_| ());
    start_again(&mut plant, &[new]);
    check(&plant);
}

#[test]
fn a_failover_raises_the_term_by_one() {
    let mut plant = plant(&["a", "b", "c"], Some(TODAY));
    plant.run(60 * SECOND);
    let leader = plant.world.leader().expect("a leader").to_string();
    let before = term(&plant, &leader);
    plant.kill(&leader);
    plant.run(5 * SECOND);
    let leader = plant.world.leader().expect("a successor");
    assert_eq!(term(&plant, leader.as_str()), before + 1);
}
