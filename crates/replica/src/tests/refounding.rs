//! Clusters without keys that have lost their majority, and whose nodes may found a new one.

use std::time::Duration;

use raft::Durable;

use super::auto::{config, voters};
use super::world::World;
use crate::replica::{Config, Event};

const SECOND: Duration = Duration::from_secs(1);
const STEP: Duration = Duration::from_millis(20);

/// Nodes that may found anew, and the last node key that one has got.
struct Fleet {
    world: World,
    key: u128,
}

impl Fleet {
    fn of(names: &[&str]) -> Fleet {
        let mut fleet = Fleet {
            world: World::empty(),
            key: 0,
        };
        names.iter().for_each(|who| fleet.start(who));
        fleet.run(10);
        assert_eq!(fleet.leaders().len(), 1);
        fleet
    }

    /// Starts a node with an empty disk.
    fn start(&mut self, who: &str) {
        self.key += 1;
        let config = Config {
            refound: true,
            ..config(who, self.key)
        };
        self.world.start(config, None, Durable::default());
    }

    /// The nodes for which `is_leader` is true.
    fn leaders(&self) -> Vec<String> {
        let nodes = self.world.nodes.iter();
        let leaders =
            nodes.filter(|(_, node)| !node.down && node.replica.is_leader_at(self.world.now));
        leaders.map(|(name, _)| name.to_string()).collect()
    }

    /// Lets time pass, in which never two lead. Gives back how many nodes have begun anew.
    fn run(&mut self, seconds: u32) -> usize {
        let mut begun_anew = 0;
        for _ in 0..(seconds * SECOND).as_millis() / STEP.as_millis() {
            self.world.run(STEP);
            assert!(self.leaders().len() <= 1, "{:?}", self.leaders());
            let retired = |event: &Event| matches!(event, Event::Retired(_));
            let nodes = self.world.nodes.values();
            let gone = nodes.filter(|node| !node.down && node.events.iter().any(retired));
            let gone: Vec<String> = gone.map(|node| node.config.name.to_string()).collect();
            for who in &gone {
                self.world.kill(who);
                self.start(who);
            }
            begun_anew += gone.len();
        }
        begun_anew
    }
}

#[test]
fn the_last_of_three_leads_and_the_others_may_come_back() {
    for (last, gone) in [("a", ["b", "c"]), ("c", ["a", "b"])] {
        for back in 1..=2 {
            let mut fleet = Fleet::of(&["a", "b", "c"]);
            gone.iter().for_each(|who| fleet.world.kill(who));
            assert_eq!(fleet.run(7), 0, "they may be restarting");
            fleet.run(10);
            assert_eq!(fleet.leaders(), [last]);
            gone[..back].iter().for_each(|who| fleet.world.restart(who));
            fleet.run(45);
            assert_eq!(fleet.leaders().len(), 1, "{last}, and {back} back");
            assert_eq!(voters(&fleet.world, last).len(), 2 * back - 1);
            assert_eq!(fleet.run(30), 0, "it has come to rest");
        }
    }
}

#[test]
fn the_last_two_of_five_have_one_leader() {
    let mut fleet = Fleet::of(&["a", "b", "c", "d", "e"]);
    fleet.run(10);
    for who in ["a", "c", "e"] {
        fleet.world.kill(who);
    }
    fleet.run(25);
    assert_eq!(fleet.leaders().len(), 1);
    assert_eq!(voters(&fleet.world, "b"), voters(&fleet.world, "d"));
}

#[test]
fn nodes_that_have_a_new_name_at_each_start_have_one_leader() {
    for count in [1, 2, 3, 5] {
        let names = |round: u32| (0..count).map(move |place| format!("n{place}-{round}"));
        let first: Vec<String> = names(0).collect();
        let mut fleet = Fleet::of(&first.iter().map(String::as_str).collect::<Vec<_>>());
        // All at once, and then one after the other.
        for (round, pause) in [(1, 0), (2, 3)] {
            for (old, new) in names(round - 1).zip(names(round)) {
                fleet.world.kill(&old);
                fleet.start(&new);
                fleet.run(pause);
            }
            fleet.run(30);
            assert_eq!(fleet.leaders().len(), 1, "{count} nodes, round {round}");
        }
    }
}

/// As behind a bridge that is cut: the others are silent, and no will comes.
#[test]
fn a_node_that_is_cut_off_from_voters_that_are_online_founds_nothing() {
    let mut fleet = Fleet::of(&["a", "b", "c"]);
    for who in ["a", "b"] {
        fleet.world.vanish(who);
    }
    fleet.world.run(900 * SECOND);
    assert_eq!(fleet.run(1), 0);
    fleet.world.restart("c");
    assert_eq!(fleet.run(30), 0);
    assert_eq!(fleet.leaders(), [""; 0]);
}

/// As after a power cut that the broker and one machine come back from.
#[test]
fn voters_that_the_broker_has_forgotten_are_lost() {
    let mut fleet = Fleet::of(&["a", "b", "c"]);
    for who in ["a", "b"] {
        fleet.world.vanish(who);
    }
    fleet.world.forget_retained();
    fleet.world.restart("c");
    fleet.run(20);
    assert_eq!(fleet.leaders(), ["c"]);
}

#[test]
fn a_cluster_that_holds_keys_is_kept() {
    let mut fleet = Fleet::of(&["a", "b", "c"]);
    fleet.world.assert_alive("c");
    for who in ["a", "b"] {
        fleet.world.kill(who);
    }
    assert_eq!(fleet.run(60), 0);
    assert_eq!(fleet.leaders(), [""; 0]);
}
