//! Processes come and go under new names, and no operator helps.

use super::fleet::{Fleet, NAMES, SECOND, elect};
use super::replicas::three_replicas;
use super::world::name;
use crate::{Config, Input, Interest, Plan, Storage};

const OLD: [&str; 3] = ["a", "b", "c"];
const NEW: [&str; 3] = ["d", "e", "f"];

fn in_memory(config: &mut Config) {
    elect(config);
    config.storage = Storage::Memory;
}

fn in_containers(config: &mut Config) {
    three_replicas(config);
    config.storage = Storage::Ephemeral;
}

fn with_a_key(configure: fn(&mut Config)) -> Fleet {
    let mut fleet = Fleet::new(configure).with(&OLD);
    fleet.put("a", "door").unwrap();
    fleet
}

impl Fleet {
    /// Shuts these nodes down at the same moment.
    fn terminate(&mut self, names: &[&str]) {
        for who in names {
            self.world.step(
                &name(who),
                vec![Input::SetInterest(Interest::Stopping), Input::Leave],
            );
        }
        while !names
            .iter()
            .all(|who| self.world.node(who).replica.has_stopped())
        {
            self.step();
        }
        names.iter().for_each(|who| self.world.vanish(who));
    }

    fn start_all(&mut self, names: &[&str]) {
        names.iter().for_each(|who| self.start(who));
    }
}

#[test]
fn a_key_outlasts_rollouts_however_the_processes_end() {
    let ends: [fn(&mut Fleet, &str); 3] = [
        |it, who| it.terminate(&[who]),
        |it, who| it.world.kill(who),
        |it, who| it.world.vanish(who),
    ];
    for (configure, end) in [elect, three_replicas]
        .into_iter()
        .flat_map(|it| ends.map(|end| (it, end)))
    {
        let mut fleet = with_a_key(configure);
        for (old, new) in NAMES.into_iter().zip(&NAMES[3..7]) {
            end(&mut fleet, old);
            fleet.start(new);
            fleet.run(8);
            assert_eq!(fleet.has(new, "door"), Ok(true), "{}", fleet.describe());
        }
    }
}

#[test]
fn a_restarted_node_soon_has_its_vote_and_the_leader_reports_a_problem_until_then() {
    let is_healthy = |fleet: &Fleet| {
        fleet.leaders().iter().any(|leader| {
            let replica = &fleet.world.node(leader).replica;
            let has_no_problem = replica.facts().report.unwrap().problems.is_empty();
            replica.active_nodes().len() == 3 && has_no_problem
        })
    };
    for who in OLD {
        let mut fleet = with_a_key(elect);
        let round_trips = OLD.map(|node| (node.to_owned(), SECOND / 10));
        fleet.world.delays.round_trips.extend(round_trips);
        fleet.run(30);
        fleet.terminate(&[who]);
        fleet.world.kill(who);
        fleet.world.run(SECOND / 5);
        fleet.world.restart(who);
        let deadline = fleet.world.now + 3 * SECOND;
        while !is_healthy(&fleet) {
            assert!(fleet.world.now < deadline, "{who}: {}", fleet.describe());
            fleet.step();
        }

        let leader = fleet.leaders().remove(0);
        let voters = fleet.world.node(&leader).replica.status().voters;
        assert_eq!(voters.len(), 3, "{who}: {}", fleet.describe());
        fleet.world.kill(&leader);
        let successor = fleet.first_leader(15_000);
        assert_eq!(fleet.has(&successor, "door"), Ok(true), "{who}");
    }
}

#[test]
fn only_a_third_node_that_wants_a_vote_is_a_problem() {
    let has_problem = |fleet: &Fleet| {
        let mut nodes = fleet.world.nodes.values();
        nodes.any(|node| !node.replica.facts().report.unwrap().problems.is_empty())
    };
    let mut fleet = Fleet::electing().with(&["a", "b"]);
    fleet.configure = |config| config.plan = Plan::Voters(Vec::new());
    fleet.start("observer");
    fleet.run(10);
    assert_eq!(fleet.world.node("a").replica.active_nodes().len(), 3);
    assert!(!has_problem(&fleet), "{}", fleet.describe());

    let round_trips = OLD.map(|node| (node.to_owned(), SECOND / 10));
    fleet.world.delays.round_trips.extend(round_trips);
    fleet.configure = elect;
    fleet.start("c");
    let deadline = fleet.world.now + 20 * SECOND;
    while fleet.world.node("a").replica.status().voters.len() < 3 {
        assert!(fleet.world.now < deadline, "{}", fleet.describe());
        let has_caught_up = fleet.world.node("c").replica.status().voters.len() == 2;
        assert!(
            has_problem(&fleet) || !has_caught_up,
            "{}",
            fleet.describe()
        );
        fleet.step();
    }
    fleet.run(2);
    assert!(!has_problem(&fleet), "{}", fleet.describe());
}

#[test]
fn an_orderly_step_from_three_nodes_to_one_keeps_the_cluster() {
    let auto = |config: &mut Config| config.scales_down = true;
    let orders: [&[&[&str]]; 4] = [
        &[&["b"], &["c"]],
        &[&["a"], &["b"]],
        &[&["b", "c"]],
        &[&["a", "b"]],
    ];
    for (configure, order) in [elect, auto]
        .into_iter()
        .flat_map(|it| orders.map(|order| (it, order)))
    {
        let mut fleet = Fleet::new(configure).with(&OLD);
        order.iter().for_each(|names| fleet.terminate(names));
        fleet.first_leader(1_500);
        assert_eq!(
            (fleet.run(10), fleet.leaders().len()),
            (0, 1),
            "{order:?} {}",
            fleet.describe()
        );
    }
}

#[test]
fn keys_in_memory_are_given_up_after_their_holders_have_said_farewell() {
    let mut fleet = with_a_key(in_memory);
    fleet.world.kill("c");
    fleet.start("g");
    fleet.run(5);
    fleet.terminate(&["a", "b", "g"]);
    fleet.start_all(&NEW);
    fleet.first_leader(10_000);
    assert_eq!(fleet.has("d", "door"), Ok(false));
}

#[test]
fn a_will_is_no_proof_that_keys_in_memory_are_gone() {
    let mut fleet = with_a_key(in_memory);
    fleet.kill_all(&OLD);
    fleet.start_all(&NEW);
    fleet.assert_waits("d");
}

#[test]
fn killed_containers_are_waited_for_a_minute_without_replicas() {
    let mut fleet = with_a_key(|config| {
        elect(config);
        config.storage = Storage::Ephemeral;
    });
    fleet.kill_all(&OLD);
    fleet.start("d");
    fleet.run(40);
    fleet.assert_waits("d");
    fleet.first_leader(15_000);
}

#[test]
fn keys_on_a_disk_are_waited_for_until_the_program_declares_it_ephemeral() {
    let mut fleet = with_a_key(three_replicas);
    fleet.terminate(&OLD);
    fleet.configure = |config| {
        three_replicas(config);
        config.storage = Storage::Memory;
    };
    fleet.start_all(&NEW);
    fleet.assert_waits("d");
    fleet.kill_all(&NEW);
    fleet.configure = in_containers;
    fleet.start_all(&NAMES[6..]);
    fleet.first_leader(10_000);
}

#[test]
fn the_last_copy_continues_once_all_replicas_are_online() {
    for new in [["d", "e"], ["a", "b"]] {
        let mut fleet = with_a_key(in_containers);
        fleet.world.unix_time = Some(1_800_000_000 * SECOND);
        OLD[..2].iter().for_each(|who| fleet.world.vanish(who));
        fleet.start(new[0]);
        fleet.assert_waits("c");
        fleet.start(new[1]);
        fleet.first_leader(10_000);
        fleet.run(2);
        assert_eq!(fleet.has(new[1], "door"), Ok(true));
        let clock = fleet.world.wall_clock().and_then(crate::WallClock::of);
        assert!(fleet.world.node("c").replica.term().0 < clock.unwrap().term().0 + 3);
    }
}
