//! No claim begins while one of another cluster may be alive.

use std::time::Duration;

use protocol::state::{Action, Transaction};
use protocol::wire::{Answer, Operation, Write};
use raft::Durable;

use super::auto::{config, start};
use super::meeting::Sites;
use super::world::{World, name};
use crate::Plan;

const SECOND: Duration = Duration::from_secs(1);

/// `a` here, which ranks first, and these nodes there.
fn apart(there: &[&str]) -> Sites {
    let mut sites = Sites::apart();
    start(&mut sites.here, &["a"], 1);
    start(&mut sites.there, there, 11);
    sites.run(6 * SECOND);
    sites
}

/// Whether a claim with this time to live is made within a second.
fn claims(sites: &mut Sites, who: &str, key: &'static str, seconds: u64) -> bool {
    claims_within(sites, who, key, seconds, SECOND / 2)
}

/// The same where each of its two requests may take `time`.
fn claims_within(
    sites: &mut Sites,
    who: &str,
    key: &'static str,
    seconds: u64,
    time: Duration,
) -> bool {
    let mut ask = |write| {
        let is_here = sites.here.nodes.contains_key(&name(who));
        let token = side(sites, is_here).submit(who, Operation::Write(write), time);
        sites.run(time + time / 5);
        side(sites, is_here).answer(who, token).cloned()
    };
    let ttl_ms = 1_000 * seconds;
    let Some(Ok(Answer::Granted(granted))) = ask(Write::Grant { ttl_ms }) else {
        return false;
    };
    let put = Action::put_with(key, "", Some(granted.lease));
    let claim = Write::Transaction(Transaction::of([put]));
    matches!(ask(claim), Some(Ok(_)))
}

fn side(sites: &mut Sites, is_here: bool) -> &mut World {
    match is_here {
        true => &mut sites.here,
        false => &mut sites.there,
    }
}

#[test]
fn a_cluster_without_a_leader_is_waited_for_until_its_claims_have_run_out() {
    let mut sites = apart(&["x", "y"]);
    assert!(claims(&mut sites, "x", "_/lock/pump/1", 30));
    sites.there.kill("x");
    sites.bridge();
    sites.run(20 * SECOND);
    assert!(!claims(&mut sites, "a", "_/lock/pump/1", 5));
    sites.run(20 * SECOND);
    assert!(claims(&mut sites, "a", "_/lock/pump/1", 5));
}

#[test]
fn a_waiting_claim_does_not_move_up_while_the_other_cluster_has_one() {
    let mut sites = apart(&["x"]);
    assert!(claims(&mut sites, "x", "_/lock/pump/1", 30));
    assert!(claims(&mut sites, "a", "_/lock/pump/1", 5));
    assert!(claims(&mut sites, "a", "_/lock/pump/2", 20));
    sites.bridge();
    let holds = |sites: &Sites, key: &str| {
        let store = sites.here.node("a").replica.store();
        store.get(key.as_bytes()).value.is_some()
    };
    sites.run(10 * SECOND);
    assert!(
        holds(&sites, "_/lock/pump/1"),
        "its lease is over, and the next is alive"
    );
    sites.run(12 * SECOND);
    assert!(!holds(&sites, "_/lock/pump/1") && !holds(&sites, "_/lock/pump/2"));
}

/// Its followers may have elected another one, which grants claims.
#[test]
fn a_leader_that_no_quorum_confirms_does_not_vouch_for_its_cluster() {
    let mut sites = Sites::apart();
    let listed = |who, key, voters: &[&str]| {
        let mut config = config(who, key);
        config.plan = Plan::Voters(voters.iter().map(|voter| name(voter)).collect());
        config
    };
    sites
        .here
        .start(listed("a", 1, &["a"]), None, Durable::default());
    for (who, key) in [("x", 11), ("y", 12)] {
        let mut config = listed(who, key, &["x", "y"]);
        config.raft.election_timeout = 20 * SECOND;
        sites.there.start(config, None, Durable::default());
    }
    sites.run(6 * SECOND);
    let leader = sites.there.leader().expect("a leader");
    sites
        .there
        .vanish(if leader == name("x") { "y" } else { "x" });
    sites.run(2 * SECOND);
    sites.bridge();
    sites.run(2 * SECOND);
    assert_eq!(sites.there.leader(), Some(leader));
    assert!(!claims(&mut sites, "a", "_/lock/pump/1", 5));
}

/// The frame may be a replay, or the first sign of a cluster behind a slow link.
#[test]
fn a_frame_of_another_leader_delays_claims_once() {
    let mut sites = apart(&["x"]);
    let frame = sites.there.frame("x", "all");
    for (seconds, is_made) in [(0, false), (5, true), (5, true)] {
        sites.run(seconds * SECOND);
        sites.here.inject("a", &frame.topic, &frame.payload);
        assert_eq!(claims(&mut sites, "a", "_/lock/pump/1", 1), is_made);
    }
}

/// The other node may not have heard this one, and have founded a cluster too.
#[test]
fn a_founder_makes_no_claim_before_the_nodes_that_it_has_heard_have_joined() {
    let mut sites = Sites::apart();
    start(&mut sites.here, &["a", "b"], 1);
    sites.run(SECOND * 9 / 10);
    sites.here.vanish("b");
    while sites.here.leader().is_none() {
        sites.run(SECOND / 100);
    }
    assert!(!claims_within(
        &mut sites,
        "a",
        "_/lock/pump/1",
        5,
        SECOND / 4
    ));
    sites.run(SECOND);
    assert!(claims(&mut sites, "a", "_/lock/pump/1", 5));
}
