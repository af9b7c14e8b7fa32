//! A data directory is put back from an old copy: no node gives up a committed entry for it.

use protocol::wire::{Operation, Write};
use raft::Raft;
use testsize::sample;

use super::auto::voters;
use super::plant::{Disk, Plant, SECOND};
use super::world::{HOP, name};
use crate::Input;

/// The founder's image from when it was alone, and the machines `others` that joined after it.
fn grown(others: &[&str], image_has_keys: bool, restarts: u32) -> (Plant, Disk) {
    let mut plant = Plant::of(&["a"]);
    if image_has_keys {
        plant.put("a", "old");
    }
    let image = plant.disk("a");
    for _ in 0..restarts {
        plant.kill("a");
        plant.boot("a");
        plant.run(3 * SECOND);
    }
    others.iter().for_each(|who| plant.boot_empty(who));
    plant.run(20 * SECOND);
    plant.put("a", "door");
    plant.put("a", "gate");
    (plant, image)
}

/// With one restart the image leads the same term as the real history did, with three a lower one.
#[test]
fn an_intact_majority_goes_on_beside_an_old_image_of_the_founder() {
    for (has_keys, restarts, writes) in sample(
        1,
        [
            (false, 0, 0),
            (false, 1, 0),
            (true, 1, 40),
            (true, 3, 0),
            (true, 0, 40),
        ],
    ) {
        let (mut plant, image) = grown(&["b", "c"], has_keys, restarts);
        plant.cut_power();
        plant.boot_from(image);
        plant.run(20 * SECOND);
        // Its log outgrows the intact ones.
        (0..writes).for_each(|_| plant.put("a", "position"));
        plant.boot("b");
        plant.run(3 * SECOND);
        assert!(plant.trouble("b").contains("put back from an old copy"));
        plant.boot("c");
        plant.run(50 * SECOND);
        let case = format!("{has_keys} {restarts} {writes}");
        let runner = plant.sole_runner();
        for who in ["b", "c"] {
            assert!(plant.holds(who, "gate"), "{who}: {case}");
            assert!(!plant.holds(who, "position"), "{who}: {case}");
        }
        plant.put("c", "after");
        assert!(plant.holds("b", "after"), "{case}");
        if has_keys {
            assert_ne!(runner, "a", "{case}");
            assert_eq!(plant.holds("a", "position"), writes > 0);
            assert!(plant.trouble("a").contains("put back from an old copy"));
        } else {
            assert!(plant.holds("a", "gate"), "it has joined anew: {case}");
            assert_eq!(voters(&plant.world, "a"), ["a", "b", "c"]);
            assert_eq!(plant.trouble("b"), "");
        }
    }
}

#[test]
fn the_second_machine_of_a_pair_keeps_its_keys() {
    for restarts in sample(1, [0, 1]) {
        for is_running in sample(1, [false, true]) {
            let (mut plant, image) = grown(&["b"], false, restarts);
            let kept = plant.disk("b").durable.entries;
            match is_running {
                true => plant.kill("a"),
                false => plant.cut_power(),
            }
            plant.may_overlap = true;
            plant.boot_from(image);
            if !is_running {
                plant.run(3 * SECOND);
                (0..40).for_each(|_| plant.put("a", "position"));
                plant.boot("b");
            }
            plant.run(60 * SECOND);
            assert_eq!(plant.disk("b").durable.entries, kept);
            for who in ["a", "b"] {
                let trouble = plant.trouble(who);
                assert!(trouble.contains("put back from an old copy"), "{trouble}");
            }
            assert_eq!(plant.running(), ["a"]);
        }
    }
}

/// It cannot lead alone, so it has committed nothing of its own.
#[test]
fn an_old_image_of_one_of_three_voters_catches_up() {
    let mut plant = Plant::of(&["a", "b", "c"]);
    let image = plant.disk("c");
    plant.put("a", "door");
    plant.put("a", "gate");
    plant.kill("c");
    plant.boot_from(image);
    plant.run(20 * SECOND);
    assert!(plant.holds("c", "gate"));
    assert_eq!(plant.trouble("c"), "");
}

#[test]
fn the_right_disk_is_followed_again() {
    let (mut plant, image) = grown(&["b"], true, 1);
    let right = plant.disk("a");
    plant.kill("a");
    plant.boot_from(image);
    plant.run(10 * SECOND);
    assert_ne!(plant.trouble("b"), "");
    plant.kill("a");
    plant.boot_from(right);
    plant.run(40 * SECOND);
    plant.put("a", "after");
    assert!(plant.holds("b", "after"));
    assert_eq!((plant.trouble("a"), plant.trouble("b")), Default::default());
}

/// The image has written so much that it no longer has the entry that it is asked about.
#[test]
fn an_old_image_that_has_compacted_its_log_overwrites_nothing() {
    for restarts in sample(1, [0, 1]) {
        let (mut plant, mut image) = grown(&["b"], false, restarts);
        let kept = plant.disk("b").durable.entries;
        plant.cut_power();
        image.config.bounds.log_bytes = 500;
        image.config.raft.trailing_entries = 0;
        plant.boot_from(image);
        plant.run(3 * SECOND);
        let compacted = |plant: &Plant| plant.world.node("a").replica.raft().map(Raft::first_index);
        while compacted(&plant) <= kept.last().map(|entry| entry.index) {
            let put = Operation::Write(Write::put("position", "v"));
            plant.world.ask("a", put, SECOND).expect("it leads alone");
        }
        plant.boot("b");
        plant.run(20 * SECOND);
        assert_eq!(plant.disk("b").durable.entries, kept);
        assert!(plant.trouble("b").contains("put back from an old copy"));
    }
}

/// The image is of the last machine that was stopped, so it knows all members and is the only voter.
#[test]
fn the_history_that_more_nodes_follow_goes_on() {
    for image_of in sample(1, ["a", "b", "c"]) {
        let mut plant = Plant::of(&["a", "b", "c"]);
        plant.put("a", "old");
        let others: Vec<&str> = ["a", "b", "c"]
            .into_iter()
            .filter(|who| *who != image_of)
            .collect();
        for who in &others {
            plant.world.step(&name(who), vec![Input::Leave]);
            plant.world.run(15 * SECOND);
            plant.kill(who);
        }
        assert_eq!(voters(&plant.world, image_of), [image_of]);
        let image = plant.disk(image_of);
        others.iter().for_each(|who| plant.boot(who));
        plant.run(20 * SECOND);
        plant.put("a", "door");
        plant.put("a", "gate");
        plant.cut_power();
        plant.boot_from(image);
        plant.run(3 * SECOND);
        others.iter().for_each(|who| plant.boot(who));
        plant.run(50 * SECOND);
        assert_ne!(plant.sole_runner(), image_of);
    }
}

#[test]
fn a_pair_keeps_the_one_key_that_was_written_after_the_image() {
    let mut plant = Plant::of(&["a", "b"]);
    plant.stop_programs();
    plant.run(20 * SECOND);
    let image = plant.disk("a");
    plant.put("a", "door");
    plant.run(SECOND);
    plant.cut_power();
    plant.boot_from(image);
    plant.boot("b");
    plant.run(10 * SECOND);
    assert!(plant.holds("b", "door"));
}

/// The image leads the term of the intact node's last entry, so its appends fit, and its answer is lost.
#[test]
fn no_entry_of_an_old_image_is_taken_before_it_has_answered() {
    let (mut plant, image) = grown(&["b"], false, 1);
    let kept = plant.disk("b").durable.entries;
    plant.cut_power();
    plant.boot_from(image);
    plant.stop_programs();
    plant.run(3 * SECOND);
    let last = kept.last().expect("entries");
    assert_eq!(plant.world.node("a").replica.term(), last.term);
    plant.world.loses_lobby = true;
    plant.boot("b");
    plant.run(SECOND);
    while plant.world.node("a").replica.status().last_index <= last.index.0 + 1 {
        let put = Operation::Write(Write::put("position", "v"));
        plant.world.ask("a", put, SECOND).expect("it leads alone");
    }
    plant.run(SECOND);
    assert_eq!(plant.trouble("b"), "", "it has no answer");
    assert_eq!(plant.disk("b").durable.entries, kept);
    plant.world.loses_lobby = false;
    plant.run(3 * SECOND);
    assert_eq!(plant.disk("b").durable.entries, kept);
    assert!(plant.trouble("b").contains("put back from an old copy"));
}

/// The image of `a` helps to elect two leaders of one term. `c` keeps entries of the first, not known to be committed,
/// and the second has written so many others. Then `c` starts.
fn with_two_leaders_in_a_term(writes: usize) -> Plant {
    let mut plant = Plant::of(&["a", "b", "c"]);
    plant.put("a", "common");
    plant.cut_power();
    let image = plant.disk("a");
    let committed = plant.disk("c").durable.hard_state.committed;
    let terms = [("c", "lost", 1), ("b", "door", writes)].map(|(partner, key, writes)| {
        plant.cut_power();
        plant.boot_from(image.clone());
        plant.boot(partner);
        plant.stop_programs();
        plant.run(10 * SECOND);
        for _ in 0..writes {
            let put = Operation::Write(Write::put(key, "v"));
            plant.world.ask("a", put, SECOND).expect("a majority");
        }
        plant.world.node("a").replica.term()
    });
    assert_eq!(terms[0], terms[1]);
    let mut disk = plant.disk("c");
    disk.durable.hard_state.committed = committed;
    plant.boot_from(disk);
    plant.stop_programs();
    plant.run(5 * SECOND);
    plant
}

#[test]
fn no_new_node_fetches_the_entry_of_a_second_leader() {
    let mut plant = with_two_leaders_in_a_term(3);
    for who in ["d", "e", "f", "g"] {
        let disk = plant.empty_disk(who, |_| ());
        plant.boot_from(disk);
    }
    plant.stop_programs();
    plant.run(20 * SECOND);
    for who in ["d", "e", "f", "g"] {
        assert!(
            plant.holds(who, "door") && !plant.holds(who, "lost"),
            "{who}"
        );
    }
}

#[test]
fn an_entry_of_a_second_leader_is_never_applied() {
    for writes in sample(1, [3, 200]) {
        let mut plant = with_two_leaders_in_a_term(writes);
        // Neither its own restart nor another leader makes it follow.
        for restarted in [&[][..], &["c"], &["a", "b"]] {
            for who in restarted {
                plant.kill(who);
                plant.boot(who);
            }
            plant.stop_programs();
            plant.run(15 * SECOND);
            let case = format!("{writes} {restarted:?}");
            assert!(
                plant.trouble("c").contains("put back from an old copy"),
                "{case}"
            );
            let state = plant.world.node("c").replica.store();
            assert_eq!(state.get(b"lost").value, None, "{case}");
            assert!(
                plant.holds("c", "lost") && !plant.holds("c", "door"),
                "{case}"
            );
            plant.put("a", "after");
        }
    }
}

/// Each node in turn misses so much that it needs a snapshot.
#[test]
fn witnesses_and_snapshots_raise_no_alarm() {
    let mut plant = Plant::empty();
    let all = ["a", "b", "w"];
    for who in all {
        let disk = plant.empty_disk(who, |config| {
            config.bounds.log_bytes = 500;
            config.raft.trailing_entries = 0;
            config.witness = who == "w";
        });
        plant.boot_from(disk);
    }
    plant.run(20 * SECOND);
    for (away, writer) in [("a", "b"), ("b", "a"), ("w", "a")] {
        plant.kill(away);
        plant.run(5 * SECOND);
        for _ in 0..40 {
            let put = Operation::Write(Write::put(away, "v"));
            plant.world.ask(writer, put, SECOND).expect("a majority");
        }
        plant.boot(away);
        plant.stop_programs();
        plant.run(10 * SECOND);
        for who in all {
            assert!(plant.holds(who, away), "{who} after {away}");
            assert_eq!(plant.trouble(who), "", "{who} after {away}");
        }
        let [node, witness] = ["a", "w"].map(|who| {
            let raft = plant.world.node(who).replica.raft().expect("it runs");
            assert!(raft.snapshot().is_some());
            raft.checksum_at(raft.last_index()).expect("a chain")
        });
        assert_eq!(node, witness);
    }
}

/// The image has written past the intact node's log in the same term, and no append is let through to be compared.
#[test]
fn the_question_alone_finds_another_history() {
    let (mut plant, image) = grown(&["b"], false, 1);
    plant.cut_power();
    plant.boot_from(image);
    plant.run(3 * SECOND);
    let last = plant.disk("b").durable.entries.pop().expect("entries");
    assert_eq!(plant.world.node("a").replica.term(), last.term);
    while plant.world.node("a").replica.status().last_index <= last.index.0 {
        let put = Operation::Write(Write::put("position", "v"));
        plant.world.ask("a", put, SECOND).expect("it leads alone");
    }
    plant.boot("b");
    plant.run(5 * SECOND);
    assert!(plant.trouble("b").contains("put back from an old copy"));
    let events = &plant.world.node("b").events;
    assert!(
        !events
            .iter()
            .any(|event| matches!(event, crate::Event::Rejected { .. }))
    );
}

/// A node that is no member yet takes a second leader on trust. If it never asked that one again, it would carry terms
/// from one history to the other, and the two leaders would depose each other for ever.
#[test]
fn a_new_node_that_hears_two_histories_leaves_their_leaders_in_peace() {
    let (mut plant, image) = grown(&["b", "c"], true, 0);
    plant.cut_power();
    plant.boot_from(image);
    plant.run(3 * SECOND);
    plant.boot("b");
    plant.boot("c");
    plant.run(50 * SECOND);
    plant.boot_empty("d");
    let deadline = plant.world.now + 10 * SECOND;
    while plant.world.node("d").replica.leader().is_none() {
        assert!(plant.world.now < deadline, "d finds no leader");
        plant.world.run(HOP);
    }
    plant.world.deaf_to = vec![("b", "d"), ("c", "d")];
    plant.run(3 * SECOND);
    plant.world.deaf_to.clear();
    plant.run(30 * SECOND);
    let term = plant.world.node("b").replica.term();
    plant.run(20 * SECOND);
    assert_eq!(plant.world.node("b").replica.term(), term);
    assert_ne!(plant.sole_runner(), "a");
    assert!(plant.holds("d", "gate"));
}
