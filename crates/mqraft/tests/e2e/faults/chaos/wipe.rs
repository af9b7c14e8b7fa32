//! A voter that lost its data directory is a new node: it follows, and never votes again under
//! its old name.

use std::time::{Duration, Instant};

use testkit::{Nodes, wait_for};

use super::cluster::{Cluster, Transport};

/// Several election timeouts: had the wiped node a vote, it would have been used by then.
const LONG: Duration = Duration::from_secs(5);

#[test]
fn a_voter_wiped_later_never_votes() {
    let mut cluster = Cluster::start(3, Transport::Plain);
    cluster.check(cluster.wait_for_leader(), "no first leader");
    cluster.ask(async |client| client.kv().put("door", "open").await.expect("a write"));
    let follower = usize::from(cluster.leader() == Some(0));
    cluster.wipe(follower);
    wiped_node_never_votes(&mut cluster, follower);
    assert_eq!(cluster.read(&["door".to_owned()]), [Some(b"open".to_vec())]);
}

#[test]
fn a_voter_wiped_during_the_first_election_never_votes() {
    let mut cluster = Cluster::start(3, Transport::Plain);
    // The node has formed the cluster with the others, and an election is about to begin.
    let wiped = 2;
    let has_joined = || cluster.nodes.all[wiped].log().contains("joined cluster");
    cluster.check(wait_for(Nodes::PATIENCE, has_joined), "no cluster");
    cluster.wipe(wiped);
    cluster.check(cluster.wait_for_leader(), "two of three elect no leader");
    wiped_node_never_votes(&mut cluster, wiped);
}

/// With one of the two others gone there is no majority, although three processes are there.
fn wiped_node_never_votes(cluster: &mut Cluster, wiped: usize) {
    let learns = wait_for(Nodes::PATIENCE, || cluster.has_role(wiped, "learner"));
    cluster.check(learns, "the wiped node is no learner");
    let leader = cluster.leader().expect("a node leads");
    assert_ne!(leader, wiped);
    let terms = cluster.leaders_by_term().len();
    cluster.nodes.kill(leader);
    let started = Instant::now();
    while started.elapsed() < LONG {
        let statuses = cluster.statuses();
        let led = statuses.iter().any(|s| s.role == "leader" || s.is_leader);
        cluster.check(!led, &format!("a leader without a majority: {statuses:?}"));
    }
    cluster.check(cluster.leaders_by_term().len() == terms, "a node won");
    cluster.nodes.start(leader);
    cluster.check(cluster.wait_for_leader(), "two voters elect no leader");
    cluster.expect_convergence();
}
