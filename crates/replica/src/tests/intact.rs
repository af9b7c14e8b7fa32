//! One machine of a pair gets a new disk or an old image: the other one goes on, whichever boots first.

use super::plant::{Disk, Plant, SECOND};
use super::world::name;
use crate::{Event, Input, Loss, PairEvent, Plan, Tiebreaker};
use testsize::sample;

/// Two claims of the program have to run out, one after the other.
const TWO_CLAIMS: std::time::Duration = std::time::Duration::from_secs(45);

fn plans() -> [Plan; 2] {
    [Plan::Auto, Plan::Voters(vec![name("a"), name("b")])]
}

fn empty_disk(plant: &mut Plant, who: &str, plan: &Plan) -> Disk {
    plant.empty_disk(who, |config| {
        config.tiebreaker = Some(Tiebreaker::Broker);
        config.plan = plan.clone();
    })
}

fn boot_empty(plant: &mut Plant, who: &str, plan: &Plan) {
    let disk = empty_disk(plant, who, plan);
    plant.boot_from(disk);
}

fn pair(plan: &Plan) -> Plant {
    let mut plant = Plant::empty();
    for who in ["a", "b"] {
        boot_empty(&mut plant, who, plan);
    }
    plant.run(10 * SECOND);
    assert_whole(&plant);
    plant
}

/// The machine is shut down in good order, and leaves the other as the only voter.
fn stop(plant: &mut Plant, who: &str) {
    plant.stop_program(who);
    plant.world.step(&name(who), vec![Input::Leave]);
    plant.run(3 * SECOND);
    plant.kill(who);
}

/// `b` boots from its own disk, and `a` from this one.
fn boot_both(plant: &mut Plant, disk_of_a: Disk, is_a_first: bool) {
    let mut disks = [plant.disk("b"), disk_of_a];
    disks.rotate_left(usize::from(is_a_first));
    for disk in disks {
        plant.boot_from(disk);
        plant.run(4 * SECOND);
    }
    plant.run(TWO_CLAIMS);
}

#[track_caller]
fn assert_whole(plant: &Plant) {
    for who in ["a", "b"] {
        let replica = &plant.world.node(who).replica;
        let is_ready = replica.pair_status().is_some_and(|pair| pair.is_ready);
        assert!(is_ready, "{who}: {}", plant.trouble(who));
        let members = replica
            .raft()
            .map(|raft| raft.configuration().member_count());
        assert_eq!((members, plant.trouble(who)), (Some(2), String::new()));
    }
}

fn losses(plant: &Plant, who: &str) -> Vec<Loss> {
    let loss = |event: &Event| match event {
        Event::Pair(PairEvent::Outlasts { loss, .. }) => Some(*loss),
        _ => None,
    };
    plant
        .world
        .node(who)
        .events
        .iter()
        .filter_map(loss)
        .collect()
}

/// The program runs once, in the history of `b`. If that has keys, it takes writes only on an order, since the broker has
/// lost its power too.
#[track_caller]
fn assert_b_goes_on(plant: &mut Plant, disk_of_b: &Disk) {
    assert_eq!(plant.disk("b").config.key, disk_of_b.config.key);
    let runner = plant.sole_runner();
    let has_keys = plant.world.node("b").replica.store().has_keys();
    let refuses = |who| plant.trouble(who).contains("neither read nor written");
    let has_taken_over = !losses(plant, "b").is_empty();
    assert_eq!(refuses("a") || refuses("b"), has_keys && has_taken_over);
    plant.world.step(&name("b"), vec![Input::TakeOver]);
    plant.run(SECOND);
    plant.put("b", "after");
    assert!(plant.holds(&runner, "after"), "{runner}");
}

#[test]
fn a_new_disk_joins_the_intact_machine() {
    for (plan, cases) in sample(1, plans().into_iter().zip([&[0, 1, 3, 6][..], &[2, 7]])) {
        for case in sample(1, cases) {
            let [is_new_first, has_keys, was_stopped] = [1, 2, 4].map(|bit| case & bit != 0);
            let mut plant = pair(&plan);
            if has_keys {
                plant.put("a", "door");
            }
            if was_stopped {
                stop(&mut plant, "b");
            }
            plant.cut_power();
            let (intact, new) = (plant.disk("b"), empty_disk(&mut plant, "a", &plan));
            boot_both(&mut plant, new, is_new_first);
            assert_eq!(losses(&plant, "b"), [Loss::NewDisk], "{plan:?} {case}");
            assert_b_goes_on(&mut plant, &intact);
            assert_whole(&plant);
            assert_eq!(plant.holds("a", "door"), has_keys);
        }
    }
}

#[test]
fn a_new_disk_that_has_taken_writes_keeps_them_for_the_operator() {
    let mut plant = pair(&Plan::Auto);
    plant.put("a", "door");
    plant.cut_power();
    let intact = plant.disk("b");
    boot_empty(&mut plant, "a", &Plan::Auto);
    plant.run(5 * SECOND);
    plant.put("a", "position");
    plant.boot("b");
    plant.run(TWO_CLAIMS);
    assert_b_goes_on(&mut plant, &intact);
    assert_whole(&plant);
    assert!(plant.holds("a", "door") && !plant.holds("a", "position"));
    assert!(plant.set_aside[0].get(b"position").value.is_some());
}

#[test]
fn a_new_disk_replaces_the_peer_of_a_machine_that_is_alone() {
    for plan in sample(1, plans()) {
        let mut plant = pair(&plan);
        plant.kill("a");
        plant.run(20 * SECOND);
        let starts = plant.starts.len();
        boot_empty(&mut plant, "a", &plan);
        plant.run(15 * SECOND);
        assert_whole(&plant);
        assert_eq!((plant.starts.len(), losses(&plant, "b")), (starts, vec![]));
    }
}

#[test]
fn an_empty_machine_of_another_name_shows_nothing() {
    let mut plant = pair(&Plan::Auto);
    plant.put("a", "door");
    plant.cut_power();
    plant.boot("b");
    boot_empty(&mut plant, "c", &Plan::Join);
    plant.run(TWO_CLAIMS);
    assert_eq!((plant.running(), losses(&plant, "b")), (vec![], vec![]));
}

#[test]
fn a_machine_of_another_name_that_has_founded_a_cluster_shows_nothing() {
    let mut plant = pair(&Plan::Auto);
    plant.put("a", "door");
    plant.cut_power();
    plant.world.forget_retained();
    boot_empty(&mut plant, "c", &Plan::Auto);
    plant.run(10 * SECOND);
    plant.boot("b");
    plant.run(TWO_CLAIMS);
    assert_eq!(losses(&plant, "b"), []);
}

/// Both machines have got new disks, one after the other. Then the first disk of `a` is found, and put back.
#[test]
fn a_former_disk_does_not_take_its_peers_successor_for_a_new_one() {
    let mut plant = pair(&Plan::Auto);
    plant.put("a", "door");
    let former = plant.disk("a");
    for who in ["a", "b"] {
        plant.kill(who);
        plant.run(5 * SECOND);
        boot_empty(&mut plant, who, &Plan::Join);
        plant.run(20 * SECOND);
    }
    plant.put("b", "gate");
    plant.cut_power();
    boot_both(&mut plant, former, true);
    assert_eq!(losses(&plant, "a"), []);
    assert!(plant.holds(&plant.sole_runner(), "gate"));
}

/// When the image of `a` was made.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Image {
    BeforeItsPeerJoined,
    WhileBothVoted,
    AsOnlyVoter,
    WithoutAVote,
}

/// A whole pair that has written `door` since the image was made.
fn pair_and_image(made: Image, plan: &Plan) -> (Plant, Disk) {
    let mut plant = match made {
        Image::BeforeItsPeerJoined => {
            let mut plant = Plant::empty();
            boot_empty(&mut plant, "a", plan);
            plant.run(5 * SECOND);
            plant
        }
        _ => pair(plan),
    };
    plant.put("a", "old");
    match made {
        Image::AsOnlyVoter => stop(&mut plant, "b"),
        Image::WithoutAVote => stop(&mut plant, "a"),
        Image::BeforeItsPeerJoined | Image::WhileBothVoted => {}
    }
    let image = plant.disk("a");
    match made {
        Image::BeforeItsPeerJoined => boot_empty(&mut plant, "b", plan),
        Image::AsOnlyVoter => plant.boot("b"),
        Image::WithoutAVote => plant.boot("a"),
        Image::WhileBothVoted => {}
    }
    plant.run(20 * SECOND);
    assert_whole(&plant);
    plant.put("b", "door");
    plant.run(2 * SECOND);
    (plant, image)
}

/// A case is the machine that was stopped before the power cut, and whether the image boots first.
fn old_image_loses(made: Image, plan: &Plan, cases: &[(Option<&str>, bool)]) {
    for (away, is_image_first) in sample(1, cases.iter().copied()) {
        let (mut plant, image) = pair_and_image(made, plan);
        if let Some(who) = away {
            stop(&mut plant, who);
        }
        plant.cut_power();
        let intact = plant.disk("b");
        boot_both(&mut plant, image, is_image_first);
        let case = format!("{made:?} {away:?} {is_image_first}");
        assert_eq!(losses(&plant, "a"), [], "{case}");
        assert_eq!(plant.running().len(), 1, "{case}: {}", plant.trouble("b"));
        assert_b_goes_on(&mut plant, &intact);
        assert!(plant.holds("a", "door"), "{case}");
        assert_whole(&plant);
    }
}

#[test]
fn an_image_from_before_the_pair_loses() {
    old_image_loses(
        Image::BeforeItsPeerJoined,
        &Plan::Auto,
        &[(None, true), (Some("a"), false)],
    );
}

#[test]
fn an_image_of_the_only_voter_loses() {
    let [_, listed] = plans();
    old_image_loses(
        Image::AsOnlyVoter,
        &listed,
        &[(Some("b"), false), (Some("a"), true)],
    );
}

#[test]
fn an_image_that_cannot_lead_follows_the_intact_machine() {
    for made in sample(1, [Image::WhileBothVoted, Image::WithoutAVote]) {
        old_image_loses(made, &Plan::Auto, &[(Some("b"), true)]);
    }
}

#[test]
#[ignore = "long: .ci/campaign tests"]
fn every_image_loses_in_every_order() {
    let cases = [None, Some("a"), Some("b")].map(|away| [(away, false), (away, true)]);
    old_image_loses(
        Image::BeforeItsPeerJoined,
        &Plan::Auto,
        cases.as_flattened(),
    );
    for made in [
        Image::WhileBothVoted,
        Image::AsOnlyVoter,
        Image::WithoutAVote,
    ] {
        for plan in plans() {
            old_image_loses(made, &plan, cases.as_flattened());
        }
    }
}

#[test]
fn an_image_does_not_interrupt_the_machine_that_runs() {
    for made in sample(1, [Image::BeforeItsPeerJoined, Image::AsOnlyVoter]) {
        let (mut plant, image) = pair_and_image(made, &Plan::Auto);
        plant.world.unix_time = Some(1_800_000_000 * SECOND);
        plant.kill("a");
        plant.run(20 * SECOND);
        let starts = plant.starts.clone();
        plant.boot_from(image);
        plant.run(TWO_CLAIMS);
        assert_eq!(
            (plant.sole_runner().as_str(), &plant.starts),
            ("b", &starts)
        );
    }
}

#[test]
fn a_peer_that_is_only_behind_or_slow_is_not_taken_over_from() {
    for (stopped, last) in sample(1, [("a", "b"), ("b", "a")]) {
        let mut plant = pair(&Plan::Auto);
        stop(&mut plant, stopped);
        plant.put(last, "door");
        plant.cut_power();
        plant.world.delays.syncs.insert(last.to_owned(), 6 * SECOND);
        plant.boot("a");
        plant.boot("b");
        plant.run(TWO_CLAIMS);
        assert_eq!([losses(&plant, "a"), losses(&plant, "b")], [[], []]);
        assert!(plant.holds(stopped, "door"));
    }
}
