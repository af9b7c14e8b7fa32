//! Two clusters that were founded without a list, out of each other's hearing, and meet.

use std::time::Duration;

use protocol::state::{Action, Transaction};
use protocol::wire::{Answer, Operation, Write};
use raft::{Durable, NodeKey};
use testsize::sample;

use super::auto::{begin_anew, config, start, voters};
use super::meeting::{Sites, is_exclusive};
use super::world::{World, name, save};
use crate::{Config, Event, Founder, Input, Metric, Plan, Survivor, Trouble};

const SECOND: Duration = Duration::from_secs(1);

/// These nodes on one side, those on the other, each side for itself.
fn founded(here: &[&str], there: &[&str]) -> Sites {
    let mut sites = Sites::apart();
    start(&mut sites.here, here, 1);
    start(&mut sites.there, there, 11);
    sites.run(12 * SECOND);
    assert!(is_exclusive(&sites.here) && is_exclusive(&sites.there));
    sites
}

/// Runs both sides, and gives back how many nodes of each have retired.
fn run(sites: &mut Sites, seconds: u32) -> (usize, usize) {
    let mut retired = (0, 0);
    for _ in 0..seconds {
        sites.run(SECOND);
        // No key is drawn twice.
        let mut keys = 100 + 20 * u128::from(sites.here.now.0 / 1_000_000);
        retired.0 += begin_anew(&mut sites.here, &mut keys);
        retired.1 += begin_anew(&mut sites.there, &mut keys);
    }
    retired
}

fn put(world: &mut World, who: &str, key: &'static str) {
    let write = Write::put(key, "v");
    let done = world.ask(who, Operation::Write(write), 5 * SECOND);
    assert!(matches!(done, Ok(Answer::Written(_))), "{done:?}");
}

fn holds(world: &World, who: &str, key: &str) -> bool {
    let reading = world.node(who).replica.store().get(key.as_bytes());
    reading.value.is_some()
}

fn is_troubled(world: &World, who: &str) -> bool {
    let trouble = world.node(who).replica.status().trouble;
    trouble.is_some_and(|trouble| trouble.contains("with the same name and cluster key"))
}

/// Of two that hold nothing the one whose founder has the greater name ends, and its nodes join the other.
#[test]
fn two_empty_clusters_become_one() {
    for (here, there, votes) in sample(
        1,
        [
            (&["a"][..], &["x"][..], 1),
            (&["a", "b"], &["x"], 3),
            (&["a", "b", "c"], &["x", "y"], 5),
        ],
    ) {
        let mut sites = founded(here, there);
        sites.bridge();
        assert_eq!(run(&mut sites, 60), (0, there.len()), "{here:?} {there:?}");
        for (world, names) in [(&sites.here, here), (&sites.there, there)] {
            for who in names {
                assert_eq!(voters(world, who).len(), votes, "by {who}");
                assert!(!is_troubled(world, who), "{who} has nothing to tell");
            }
        }
        assert!(is_exclusive(&sites.here) || is_exclusive(&sites.there));
    }
}

/// A cluster that holds a key of users stays, whatever its founder is called.
#[test]
fn an_empty_cluster_gives_way_to_one_with_keys() {
    let mut sites = founded(&["a", "b"], &["x"]);
    put(&mut sites.there, "x", "door");
    sites.bridge();
    assert_eq!(run(&mut sites, 60), (2, 0));
    for who in ["a", "b"] {
        assert!(holds(&sites.here, who, "door"), "{who} has joined");
    }
}

/// Where both hold keys an operator has to choose.
#[test]
fn clusters_with_keys_of_users_never_end_by_themselves() {
    let mut sites = founded(&["a"], &["x"]);
    put(&mut sites.here, "a", "door");
    put(&mut sites.there, "x", "gate");
    sites.bridge();
    assert_eq!(run(&mut sites, 120), (0, 0));
    assert!(holds(&sites.here, "a", "door") && holds(&sites.there, "x", "gate"));
    assert!(is_troubled(&sites.here, "a") && is_troubled(&sites.there, "x"));
    assert!(!is_exclusive(&sites.here) && !is_exclusive(&sites.there));
}

/// A cluster that was told its voters never ends by itself; an empty one beside it does.
#[test]
fn a_cluster_with_a_list_stays() {
    let mut sites = Sites::apart();
    let listed = Config {
        plan: Plan::Voters(vec![name("x")]),
        ..config("x", 11)
    };
    sites.there.start(listed, None, Durable::default());
    start(&mut sites.here, &["a"], 1);
    sites.run(8 * SECOND);
    sites.bridge();
    assert_eq!(run(&mut sites, 60), (1, 0));
    assert_eq!(voters(&sites.here, "a"), ["x"]);
}

/// A write that comes while the cluster ends is either kept, and the cluster with it, or not acknowledged: tried
/// at whole seconds, and each 50 µs shortly before the end is applied.
#[test]
fn a_write_during_the_end_is_not_lost() {
    const HOP: Duration = Duration::from_micros(50);
    let meet = || {
        let mut sites = founded(&["a"], &["x", "y", "z"]);
        sites.bridge();
        sites
    };
    // Nothing is left to chance: it ends at the same moment each time.
    let mut sites = meet();
    let met_at = sites.there.now;
    while !holds(&sites.there, "x", "_/retired") {
        sites.run(HOP);
    }
    let ended = sites.there.now.since(met_at);
    let shortly_before = (0..8).map(|hops| ended - hops * HOP);
    // Only a write from before the cluster has yielded is acknowledged.
    let coarsely = [0, 7, 8, 9, 10].into_iter().map(|seconds| seconds * SECOND);
    let (mut kept, mut refused) = (0, 0);
    for after in sample(2, coarsely.chain(shortly_before)) {
        let mut sites = meet();
        sites.run(after);
        let write = Write::put("door", "v");
        let token = sites.there.submit("x", Operation::Write(write), 5 * SECOND);
        sites.run(6 * SECOND);
        let is_written = matches!(sites.there.answer("x", token), Some(Ok(Answer::Written(_))));
        let (_, retired) = run(&mut sites, 12);
        match is_written {
            true => assert!(
                retired == 0 && holds(&sites.there, "x", "door"),
                "{after:?}"
            ),
            false => assert_eq!(retired, 3, "{after:?}"),
        }
        kept += usize::from(is_written);
        refused += usize::from(!is_written);
    }
    assert!(kept > 0 && refused > 0, "{kept} {refused}");
}

#[test]
fn nothing_is_applied_after_the_end() {
    let mut sites = founded(&["a"], &["x"]);
    sites.bridge();
    while !holds(&sites.there, "x", "_/retired") {
        sites.run(SECOND / 10);
    }
    let end = sites.there.node("x").replica.store().applied();
    // The leader stays for a second, and logs its new metric meanwhile.
    let metric = Input::SetMetric(Metric::new(5.0).expect("finite"));
    sites.there.step(&name("x"), vec![metric]);
    sites.run(SECOND / 2);
    let leader = &sites.there.node("x").replica;
    assert!(leader.raft().expect("it runs").commit_index() > end);
    assert_eq!(leader.store().applied(), end);
}

/// Told of a foreign cluster once, with what to do, and of its end.
#[test]
fn the_other_cluster_is_told_of_until_it_has_ended() {
    let mut sites = founded(&["a"], &["x"]);
    sites.bridge();
    run(&mut sites, 60);
    let events = &sites.here.node("a").events;
    let told = |what: &Trouble| matches!(what, Trouble::TakesIn { .. });
    let begun = |event: &&Event| matches!(event, Event::Trouble(what) if told(what));
    let ended = |event: &&Event| matches!(event, Event::TroubleEnded(what) if told(what));
    assert_eq!(events.iter().filter(begun).count(), 1);
    assert_eq!(events.iter().filter(ended).count(), 1);
    assert_eq!(sites.here.node("a").config.key, NodeKey(1 << 100));
}

/// Which of the two ends can be read in the status of each, until a user writes something.
#[test]
fn the_status_says_which_cluster_ends() {
    let mut sites = founded(&["a"], &["x"]);
    sites.bridge();
    sites.run(4 * SECOND);
    let trouble = |world: &World, who| world.node(who).replica.status().trouble.expect("one");
    let (ours, theirs) = (trouble(&sites.here, "a"), trouble(&sites.there, "x"));
    assert!(ours.contains("its nodes join this one"), "{ours}");
    assert!(theirs.contains("its nodes join the other"), "{theirs}");
}

/// A client that holds a lock or has won an election loses it before its cluster ends, as if cut off.
#[test]
fn leases_run_out_before_their_cluster_ends() {
    const TTL: Duration = Duration::from_secs(6);
    let mut sites = founded(&["a"], &["x"]);
    let grant = Operation::Write(Write::Grant {
        ttl_ms: TTL.as_millis() as u64,
    });
    let Ok(Answer::Granted(granted)) = sites.there.ask("x", grant.clone(), SECOND) else {
        panic!("a lease");
    };
    let claim = Write::Transaction(Transaction::of([Action::put_with(
        "_/election/collector/1",
        "x",
        Some(granted.lease),
    )]));
    let claimed = sites.there.ask("x", Operation::Write(claim), SECOND);
    assert!(matches!(claimed, Ok(Answer::Transacted(_))), "{claimed:?}");
    sites.bridge();
    let mut until = sites.there.now + TTL;
    for _ in 0..60 {
        let renewed = sites.there.now + TTL;
        let keep_alive = Operation::KeepAlive(granted.lease);
        let token = sites.there.submit("x", keep_alive, SECOND);
        let (_, retired) = run(&mut sites, 1);
        if retired > 0 {
            assert!(sites.there.now >= until, "its holder may still act on it");
            return;
        }
        if let Some(Ok(Answer::Granted(_))) = sites.there.answer("x", token) {
            until = renewed;
        }
    }
    panic!("the cluster stays, for a lease alone");
}

/// The others have begun anew meanwhile: its vote is of no use any more.
#[test]
fn a_voter_that_was_offline_when_its_cluster_ended_joins_too() {
    let mut sites = founded(&["a"], &["x", "y", "z"]);
    assert_eq!(voters(&sites.there, "x").len(), 3);
    sites.there.kill("z");
    sites.run(5 * SECOND);
    sites.bridge();
    assert_eq!(run(&mut sites, 40), (0, 2));
    sites.there.restart("z");
    assert_eq!(run(&mut sites, 40), (0, 1));
    assert_eq!(voters(&sites.there, "z"), voters(&sites.here, "a"));
}

/// As under `mqraft run`, where there is always a lease. The new process never knows a leader of that cluster.
#[test]
fn a_restarted_node_with_a_lease_in_its_log_joins_too() {
    let mut sites = founded(&["a"], &["x", "y", "z"]);
    let grant = Operation::Write(Write::Grant { ttl_ms: 15_000 });
    sites.there.ask("x", grant, SECOND).expect("a lease");
    sites.run(SECOND);
    sites.there.kill("z");
    sites.bridge();
    assert_eq!(run(&mut sites, 40), (0, 2));
    sites.there.restart("z");
    assert_eq!(
        run(&mut sites, 14),
        (0, 0),
        "the lease may have been renewed"
    );
    assert_eq!(run(&mut sites, 20), (0, 1));
    assert!(is_exclusive(&sites.here) || is_exclusive(&sites.there));
}

/// The answer has come, and the append has not.
#[test]
fn a_node_stays_while_its_caller_holds_a_lease_that_its_log_lacks() {
    let mut sites = founded(&["a"], &["x", "y"]);
    sites.there.loses_broadcasts = true;
    let grant = Operation::Write(Write::Grant { ttl_ms: 30_000 });
    sites.there.ask("y", grant, SECOND).expect("a lease");
    sites.there.kill("x");
    sites.run(SECOND);
    sites.there.loses_broadcasts = false;
    sites.bridge();
    assert_eq!(run(&mut sites, 28), (0, 0));
    assert_eq!(run(&mut sites, 10), (0, 1));
}

/// What it holds may be the last copy: also after a restart, when nothing of its log is applied without a leader.
#[test]
fn a_node_that_holds_keys_stays_though_its_cluster_is_gone() {
    for restarts in [false, true] {
        let mut sites = founded(&["a"], &["b", "c"]);
        put(&mut sites.there, "b", "door");
        sites.there.kill("b");
        match restarts {
            true => sites.there.restart("c"),
            false => sites.run(5 * SECOND),
        }
        sites.bridge();
        assert_eq!(run(&mut sites, 60), (0, 0), "{restarts}");
        assert!(is_troubled(&sites.there, "c"));
    }
}

/// An observer of a cluster that is gone has nothing to wait for.
#[test]
fn a_node_without_a_vote_leaves_a_cluster_that_nobody_leads() {
    let mut sites = founded(&["a"], &["b", "c"]);
    sites.there.kill("b");
    sites.run(5 * SECOND);
    sites.bridge();
    assert_eq!(run(&mut sites, 40), (0, 1));
    assert_eq!(voters(&sites.there, "c"), ["a"]);
}

/// The only voter has died, and its cluster was recovered from the other node; then it comes back with its disk.
/// Both clusters hold the key of a user, so that neither ends; but locks and elections have holders in one alone.
#[test]
fn a_cluster_that_another_was_recovered_from_renews_no_leases() {
    let mut sites = Sites::apart();
    start(&mut sites.here, &["a", "b"], 1);
    sites.run(10 * SECOND);
    assert_eq!(voters(&sites.here, "b"), ["a"]);
    put(&mut sites.here, "a", "door");
    sites.run(SECOND);
    sites.here.kill("b");
    let left = sites.here.node("b");
    let survivor = Survivor::read(left.formation.as_deref(), &left.durable).expect("a member");
    let founder = Founder {
        name: name("b"),
        key: NodeKey(21 << 100),
        nonce: [1; 16],
        clock: None,
    };
    let founding = survivor.found(founder).expect("a new cluster");
    let mut disk = Durable::default();
    save(&mut disk, founding.persist);
    let record = Some(founding.record);
    sites.there.start(config("b", 21), record, disk);
    sites.run(8 * SECOND);
    assert!(holds(&sites.there, "b", "door"));

    let grant = Operation::Write(Write::Grant { ttl_ms: 60_000 });
    let mut leases = Vec::new();
    for (world, who) in [(&mut sites.here, "a"), (&mut sites.there, "b")] {
        match world.ask(who, grant.clone(), SECOND) {
            Ok(Answer::Granted(granted)) => leases.push(granted.lease),
            other => panic!("{who}: {other:?}"),
        }
    }
    sites.bridge();
    assert_eq!(run(&mut sites, 10), (0, 0));
    for operation in [
        |_| Operation::Write(Write::Grant { ttl_ms: 60_000 }),
        Operation::KeepAlive,
    ] {
        let here = sites.here.submit("a", operation(leases[0]), SECOND);
        let there = sites.there.submit("b", operation(leases[1]), SECOND);
        assert_eq!(run(&mut sites, 2), (0, 0));
        let refused = sites.here.answer("a", here);
        assert!(matches!(refused, Some(Err(_))), "{refused:?}");
        let granted = sites.there.answer("b", there);
        assert!(
            matches!(granted, Some(Ok(Answer::Granted(_)))),
            "{granted:?}"
        );
    }
    let trouble = |world: &World, who| world.node(who).replica.status().trouble.expect("one");
    assert!(trouble(&sites.here, "a").contains("recovered or restored from this one"));
    assert!(trouble(&sites.there, "b").contains("from which this one was recovered"));
    assert!(holds(&sites.here, "a", "door") && holds(&sites.there, "b", "door"));
}
