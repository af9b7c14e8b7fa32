//! With `replicas`, only a majority of the processes has a leader. [`Fleet`] checks at each step that no two lead.

use super::fleet::{Fleet, elect};
use super::world::name;
use crate::{Config, Input, Trouble};

pub(super) fn three_replicas(config: &mut Config) {
    elect(config);
    config.replicas = Some(3);
}

fn three() -> Fleet {
    let fleet = Fleet::new(three_replicas).with(&["a", "b", "c"]);
    assert_eq!(fleet.leaders(), ["a"]);
    fleet
}

impl Fleet {
    /// No frame, will or retained message passes between the sides.
    pub(super) fn split(&mut self, left: &[&'static str], right: &[&'static str]) {
        for (a, b) in left
            .iter()
            .flat_map(|a| right.iter().map(move |b| (*a, *b)))
        {
            self.world.deaf_to.extend([(a, b), (b, a)]);
        }
        self.world.forget_retained();
    }

    fn troubles(&self, who: &str) -> Vec<Trouble> {
        self.world.node(who).replica.troubles()
    }

    fn token(&self) -> u64 {
        self.world
            .node(&self.leaders()[0])
            .replica
            .lease()
            .unwrap()
            .epoch
            .token()
            .0
    }
}

#[test]
fn one_of_three_says_why_it_does_not_lead() {
    let mut fleet = Fleet::new(three_replicas);
    fleet.start("a");
    fleet.run(20);
    assert!(!fleet.world.node("a").replica.is_formed());
    assert_eq!(
        fleet.troubles("a"),
        [Trouble::TooFewReplicas {
            heard: 1,
            replicas: 3
        }]
    );
    fleet.start("b");
    fleet.first_leader(6_000);
    assert_eq!(
        fleet.troubles("a"),
        [Trouble::TooFewReplicas {
            heard: 2,
            replicas: 3
        }]
    );
}

#[test]
fn the_only_voter_serves_no_keys_without_a_backer() {
    let mut fleet = Fleet::new(three_replicas).with(&["a", "b"]);
    fleet.put("a", "door").unwrap();
    fleet.world.kill("b");
    fleet.run(2);
    assert!(fleet.leaders().is_empty() && fleet.put("a", "window").is_err());
}

#[test]
fn the_lead_follows_the_majority_across_a_partition_and_tokens_grow() {
    let mut fleet = three();
    let before = fleet.token();
    fleet.split(&["a", "b"], &["c", "d"]);
    fleet.run(20);
    assert_eq!(fleet.leaders(), ["a"]);
    fleet.world.kill("b");
    fleet.start("d");
    fleet.run(15);
    let leaders = fleet.leaders();
    assert!(leaders == ["c"] || leaders == ["d"], "{}", fleet.describe());
    assert!(fleet.token() > before);
    fleet.world.deaf_to.clear();
    fleet.run(10);
    assert_eq!(
        fleet.world.node("a").replica.leader(),
        Some(name(&leaders[0]))
    );
}

#[test]
fn a_new_process_waits_for_the_promise_of_the_one_that_it_replaces() {
    // Each side has a sole voter, which needs only one backer.
    let mut fleet = Fleet::new(three_replicas);
    fleet.world.unix_time = Some(std::time::Duration::from_secs(1_800_000_000));
    fleet.split(&["a", "b", "e"], &["c", "d"]);
    fleet = fleet.with(&["a", "b"]);
    fleet.world.kill("b");
    fleet = fleet.with(&["c", "d"]);
    let before = fleet.token();
    fleet.world.kill("d");
    fleet.start("e");
    fleet.run(8);
    assert_eq!(fleet.leaders(), ["a"]);
    assert!(fleet.token() > before, "by the clock alone");
}

#[test]
fn a_hand_over_waits_for_no_promise_and_a_failover_for_one_lease() {
    let mut fleet = three();
    fleet.world.step(&name("a"), vec![Input::Leave]);
    assert_ne!(fleet.first_leader(100), "a");

    let mut fleet = three();
    fleet.world.kill("a");
    fleet.first_leader(1_300);
}

#[test]
fn a_surge_and_another_number_are_reported_but_a_replacement_is_not() {
    let mut fleet = three();
    fleet.world.kill("c");
    fleet.start("d");
    for _ in 0..8 {
        fleet.run(1);
        assert_eq!(fleet.troubles("a"), []);
    }
    fleet.start("e");
    fleet.run(3);
    assert_eq!(
        fleet.troubles("a"),
        [Trouble::TooManyReplicas {
            running: 4,
            replicas: 3
        }]
    );
    fleet.kill_all(&["d", "e"]);
    fleet.configure = elect;
    fleet.start("f");
    fleet.run(5);
    assert_eq!(
        fleet.troubles("a"),
        [Trouble::ReplicasDiffer {
            other: name("f"),
            theirs: None,
            ours: 3
        }]
    );
}
