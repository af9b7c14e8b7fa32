//! A node without data waits for the cluster that has it, and a program can end that wait.

use super::fleet::{Fleet, NAMES, SECOND};
use super::take_over::{AFTER, b_alone, pair, take_overs};
use super::world::{cluster_key, name};
use crate::{
    Answer, Cursor, Input, KeyRange, KeyRing, Operation, RequestError, Tiebreaker, Trouble,
    Watched, Write,
};

const THREE: [&str; 3] = ["b", "c", "d"];

impl Fleet {
    fn with_a_key(names: &[&str]) -> Fleet {
        let mut fleet = Fleet::electing().with(names);
        fleet.put(names[0], "door").unwrap();
        fleet
    }

    pub(super) fn put(&mut self, who: &str, key: &'static str) -> Result<Answer, RequestError> {
        self.world
            .ask(who, Operation::Write(Write::put(key, "x")), 3 * SECOND)
    }

    pub(super) fn has(&mut self, who: &str, key: &'static str) -> Result<bool, RequestError> {
        let answer = self
            .world
            .ask(who, Operation::Get(key.into()), 3 * SECOND)?;
        Ok(matches!(answer, Answer::Read(reading) if reading.value.is_some()))
    }

    pub(super) fn kill_all(&mut self, names: &[&str]) {
        names.iter().for_each(|who| self.world.kill(who));
    }

    fn restart_all(&mut self, names: &[&str]) {
        names.iter().for_each(|who| self.world.restart(who));
    }

    #[track_caller]
    pub(super) fn assert_waits(&mut self, who: &str) {
        self.run(15);
        let trouble = self
            .world
            .node(who)
            .replica
            .status()
            .trouble
            .unwrap_or_default();
        assert!(
            self.leaders().is_empty() && trouble.contains("take_over()"),
            "{}",
            self.describe()
        );
    }
}

#[test]
fn an_empty_node_waits_for_the_keys_under_any_name() {
    for newcomer in ["a", "b", "c"] {
        let mut fleet = Fleet::with_a_key(&THREE);
        fleet.kill_all(&THREE);
        fleet.start(newcomer);
        fleet.assert_waits(newcomer);
        THREE
            .iter()
            .filter(|it| **it != newcomer)
            .for_each(|who| fleet.world.restart(who));
        fleet.run(5);
        assert_eq!(fleet.has(newcomer, "door"), Ok(true));
    }
}

#[test]
fn a_cluster_from_a_start_with_the_wrong_disk_yields_to_the_right_disk() {
    let mut fleet = Fleet::with_a_key(&["a"]);
    fleet.world.kill("a");
    let right = fleet.world.nodes.remove(&name("a")).unwrap();
    fleet.world.forget_retained();
    fleet.start("a");
    fleet.first_leader(8_000);
    fleet.start("b");
    fleet.run(5);
    fleet.world.kill("a");
    fleet
        .world
        .start(right.config, right.formation, right.durable);
    fleet.run(20);
    for who in ["a", "b"] {
        assert_eq!(fleet.has(who, "door"), Ok(true), "{}", fleet.describe());
    }
}

#[test]
fn no_node_waits_for_keys_that_were_deleted() {
    let mut fleet = Fleet::with_a_key(&THREE);
    let delete = Operation::Write(Write::Delete { key: "door".into() });
    fleet.world.ask("b", delete, SECOND).unwrap();
    fleet.run(2);
    fleet.kill_all(&THREE);
    fleet.start("a");
    fleet.first_leader(8_000);
}

#[test]
fn a_voter_that_missed_the_first_key_keeps_its_cluster() {
    for source in ["broker", "peer"] {
        let mut fleet = Fleet::electing().with(&NAMES[..5]);
        fleet.world.kill("e");
        fleet.put("a", "door").unwrap();
        fleet.kill_all(&NAMES[..4]);
        if source == "peer" {
            fleet.run(1);
            fleet.world.forget_retained();
            fleet.world.restart("a");
        }
        fleet.world.restart("e");
        assert_eq!(fleet.run(10), 0, "{source}");
        fleet.assert_waits("e");
    }
}

#[test]
fn an_old_cluster_without_keys_does_not_return_in_place_of_one_with_keys() {
    let mut fleet = Fleet::electing().with(&["a"]);
    fleet.world.kill("a");
    let mut fleet = fleet.with(&THREE);
    fleet.put("b", "door").unwrap();
    fleet.kill_all(&THREE);
    fleet.world.restart("a");
    fleet.assert_waits("a");
}

#[test]
fn a_cluster_that_has_yielded_serves_no_keys_and_keeps_them() {
    let mut fleet = Fleet::with_a_key(&THREE);
    fleet.kill_all(&THREE);
    fleet.run(1);
    fleet.world.forget_retained();
    let mut fleet = fleet.with(&["a"]);
    fleet.put("a", "started").unwrap();
    fleet.restart_all(&THREE);
    fleet.run(5);
    assert_eq!(fleet.has("b", "door"), Ok(true));
    for _while_the_others_are in ["online", "offline"] {
        assert!(matches!(
            fleet.put("a", "late"),
            Err(RequestError::NotYet(_))
        ));
        assert!(matches!(
            fleet.has("a", "door"),
            Err(RequestError::NotYet(_))
        ));
        fleet.kill_all(&THREE);
        fleet.run(10);
    }
    fleet.world.step(&name("a"), vec![Input::TakeOver]);
    assert_eq!(fleet.has("a", "started"), Ok(true));
}

#[test]
fn the_last_node_of_an_orderly_scale_down_has_the_keys() {
    let sizes = [3, 5, 4].into_iter();
    let cases = sizes.flat_map(|size| {
        (0..size).flat_map(move |last| [0, 1, 50, 2_000].map(|gap| (size, last, gap)))
    });
    for (size, last, gap) in testsize::sample(3, cases) {
        let mut fleet = Fleet::with_a_key(&NAMES[..size]);
        fleet.run(1);
        for who in NAMES[..size].iter().filter(|it| **it != NAMES[last]) {
            fleet.world.step(&name(who), vec![Input::Leave]);
            fleet.world.run(gap * SECOND / 1_000);
        }
        fleet.run(5);
        assert_eq!(
            fleet.has(NAMES[last], "door"),
            Ok(true),
            "{size} {last} {gap}: {}",
            fleet.describe()
        );
    }
}

#[test]
fn a_take_over_ends_the_wait_and_all_watches_and_the_others_rejoin() {
    for names in [&THREE[..2], &THREE] {
        let mut fleet = Fleet::with_a_key(names);
        fleet.world.kill("b");
        fleet.run(3);
        fleet.put("c", "unseen").unwrap();
        let seen = Cursor::from(fleet.world.node("c").replica.store().revision() + 1);
        fleet.kill_all(&names[1..]);
        fleet.world.restart("b");
        fleet.assert_waits("b");
        fleet.world.step(&name("b"), vec![Input::TakeOver]);
        assert_eq!(fleet.first_leader(5_000), "b");
        let changes = fleet
            .world
            .node("b")
            .replica
            .store()
            .changes(&KeyRange::Prefix("".into()), seen);
        assert!(matches!(changes, Watched::Compacted { .. }), "{changes:?}");
        fleet.put("b", "later").unwrap();
        fleet.restart_all(&names[1..]);
        fleet.run(20);
        for who in names {
            let keys = ["door", "unseen", "later"].map(|key| fleet.has(who, key));
            assert_eq!(
                keys,
                [Ok(true), Ok(false), Ok(true)],
                "{}",
                fleet.describe()
            );
        }
    }
}

#[test]
fn a_take_over_loses_only_the_writes_of_the_missing_nodes_wherever_it_is_ordered() {
    let (names, online, last) = (&NAMES[..5], &NAMES[..3], NAMES[4]);
    for callers in [&online[..1], online] {
        let mut fleet = Fleet::with_a_key(names);
        for who in names {
            fleet.put(who, who).unwrap();
            fleet.world.step(&name(who), vec![Input::Leave]);
            fleet.run(2);
            fleet.world.kill(who);
        }
        fleet.restart_all(online);
        fleet.assert_waits(online[0]);
        for _ in 0..8 {
            for who in callers {
                fleet.world.step(&name(who), vec![Input::TakeOver]);
            }
            fleet.run(1);
        }
        for key in online {
            assert_eq!(
                fleet.has(online[0], key),
                Ok(true),
                "{key}: {}",
                fleet.describe()
            );
        }
        // The last node returns as the only voter of the history that has lost.
        fleet.world.restart(last);
        let late = fleet
            .world
            .submit(last, Operation::Write(Write::put("late", "x")), 5 * SECOND);
        let is_acknowledged = (0..5_000).any(|_| {
            fleet.world.run(SECOND / 1_000);
            matches!(fleet.world.answer(last, late), Some(Ok(_)))
        });
        fleet.run(15);
        assert_eq!(
            fleet.has(last, "late"),
            Ok(is_acknowledged),
            "{}",
            fleet.describe()
        );
    }
}

#[test]
fn a_node_that_is_no_member_takes_over_with_its_keys() {
    let mut fleet = Fleet::with_a_key(&NAMES[..5]);
    fleet.start("z");
    fleet.run(10);
    assert_eq!(fleet.has("z", "door"), Ok(true));
    fleet.kill_all(&NAMES[..5]);
    fleet.assert_waits("z");
    for _ in 0..8 {
        fleet.world.step(&name("z"), vec![Input::TakeOver]);
        fleet.run(1);
    }
    fleet.put("z", "later").unwrap();
    fleet.restart_all(&NAMES[..5]);
    fleet.run(30);
    assert_eq!(
        ["door", "later"].map(|key| fleet.has("a", key)),
        [Ok(true), Ok(true)],
        "{}",
        fleet.describe()
    );
}

#[test]
fn a_take_over_releases_an_empty_node_that_has_met_the_lost_keys() {
    let mut fleet = Fleet::with_a_key(&THREE);
    fleet.kill_all(&THREE[1..]);
    fleet.run(3);
    fleet.start("y");
    fleet.run(15);
    assert!(fleet.leaders().is_empty());
    fleet.world.kill(THREE[0]);
    fleet.start("z");
    fleet.assert_waits("z");
    fleet.world.step(&name("z"), vec![Input::TakeOver]);
    fleet.first_leader(30_000);
}

#[test]
fn a_take_over_by_an_empty_node_starts_a_new_cluster() {
    let mut fleet = Fleet::with_a_key(&["c"]);
    fleet.world.kill("c");
    ["a", "b"].iter().for_each(|who| fleet.start(who));
    fleet.assert_waits("b");
    fleet.world.step(&name("b"), vec![Input::TakeOver]);
    fleet.first_leader(5_000);
    assert_eq!(fleet.has("b", "door"), Ok(false));
}

#[test]
fn a_machine_that_is_set_up_again_never_works_beside_its_former_peer() {
    for (rebuilt, broker_forgets) in testsize::sample(2, [("a", false), ("a", true), ("z", true)]) {
        let mut plant = pair();
        ["a", "b"].iter().for_each(|who| plant.kill(who));
        if broker_forgets {
            plant.cut_power();
        }
        let disk = plant.empty_disk(rebuilt, |config| {
            (config.tiebreaker, config.take_over_after) = (Some(Tiebreaker::Broker), Some(AFTER));
            config.ring = KeyRing::of(cluster_key(99));
        });
        plant.boot_from(disk);
        plant.run(15 * SECOND);
        plant.boot("b");
        plant.run(2 * AFTER);
        assert_eq!(
            plant.running(),
            [if broker_forgets { rebuilt } else { "b" }]
        );
        plant.kill(rebuilt);
        plant.run(2 * AFTER);
        plant.boot(rebuilt);
        plant.run(AFTER);
        assert_eq!(plant.running(), ["b"]);
    }
}

#[test]
fn a_machine_that_missed_a_new_cluster_key_waits_for_an_operator() {
    for source in ["peer", "broker"] {
        let mut plant = b_alone();
        plant.world.step(
            &name("b"),
            vec![Input::SetKeys(KeyRing::of(cluster_key(99)))],
        );
        plant.run(SECOND);
        if source == "peer" {
            plant.boot("a");
            plant.run(5 * SECOND);
            plant.cut_power();
        } else {
            plant.kill("b");
        }
        plant.boot("a");
        plant.run(2 * AFTER);
        assert_eq!(take_overs(&plant, "a"), 0, "{source}");
        let troubles = plant.world.node("a").replica.troubles();
        assert!(
            troubles
                .iter()
                .any(|it| matches!(it, Trouble::Outdated { .. })),
            "{troubles:?}"
        );
        plant.world.step(&name("a"), vec![Input::TakeOver]);
        plant.run(AFTER);
        assert_eq!(plant.running(), ["a"]);
    }
}

#[test]
fn an_empty_cluster_stores_no_key_beside_one_that_has_keys_and_no_leader() {
    let mut fleet = Fleet::with_a_key(&THREE);
    fleet.kill_all(&THREE);
    fleet.run(1);
    fleet.world.forget_retained();
    let mut fleet = fleet.with(&["a"]);
    fleet.world.restart("b");
    fleet.run(1);
    assert!(matches!(
        fleet.put("a", "first"),
        Err(RequestError::NotYet(_))
    ));
    fleet.world.restart("c");
    fleet.run(20);
    assert_eq!(fleet.has("a", "door"), Ok(true));
}
