//! Publishes of thirty idle nodes, counted by a client of their broker.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use mqtt::Qos;
use raft_over_mqtt::RaftNode;
use testkit::{sized, wait_for_async};
use tokio::time::Instant;

use crate::common::{subscribe, until};
use crate::setup::voters;

/// How long thirty nodes may take to find each other, and then to fall quiet.
const PATIENCE: Duration = Duration::from_mins(2);

/// As many answer a heartbeat at most: the other voters, if one of those that are asked is late.
const ANSWERS: usize = 4;

/// The topics of all messages that the broker delivers from now on, and when they came.
fn listen(url: &str) -> Arc<Mutex<Vec<(Instant, String)>>> {
    let (publisher, mut events) = subscribe(url, "listener", Qos::AtMostOnce, &["#"]);
    let heard = Arc::new(Mutex::new(Vec::new()));
    let all = Arc::clone(&heard);
    tokio::spawn(async move {
        let _publisher = publisher;
        while let Some(event) = events.next().await {
            if let mqtt::Event::Message(message) = event {
                all.lock().unwrap().push((Instant::now(), message.topic));
            }
        }
    });
    heard
}

/// Takes the topics of so many whole intervals between heartbeats, and how long those lasted. The heartbeat that ends
/// them stays, with its answers: it begins the next interval.
fn take_intervals(
    heard: &mut Vec<(Instant, String)>,
    intervals: usize,
) -> Option<(Vec<String>, Duration)> {
    let mut heartbeats = (0..heard.len()).filter(|&n| heard[n].1.contains("/rpc/all/"));
    let (first, last) = (heartbeats.next()?, heartbeats.nth(intervals - 1)?);
    let took = heard[last].0 - heard[first].0;
    let topics = heard.drain(..last).skip(first).map(|(_, topic)| topic);
    Some((topics.collect(), took))
}

/// Five of them vote, and the others hold the state without a word. Nor is anything said to a fleet of
/// node-raft-over-mqtt 1.2.1 that is not there. Over so many heartbeats they publish at most so many messages a
/// second.
async fn idle_nodes(count: usize, election_timeout: Duration, heartbeats: usize, at_most: f64) {
    let names: Vec<String> = (1..=count).map(|n| format!("gw-{n}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let cluster = voters(&names, move |node| {
        node.auto()
            .legacy("Plant 7")
            .election_timeout(election_timeout)
    })
    .await;
    let nodes = cluster.nodes();
    let is_whole = |node: &RaftNode| {
        node.status().voters.len() == 5 && node.presence_manager().active_nodes_count() == count
    };
    let are_whole = || nodes.iter().all(is_whole);
    until(PATIENCE, "one cluster, of which five vote,", are_whole).await;

    let heard = listen(cluster.url());
    let (mut rate, mut topics) = (0.0, BTreeMap::new());
    let is_quiet = || {
        let Some((said, took)) = take_intervals(&mut heard.lock().unwrap(), heartbeats) else {
            return false;
        };
        rate = said.len() as f64 / took.as_secs_f64();
        println!(
            "{count} idle nodes, election timeout {election_timeout:?}: {rate:.2} messages a second"
        );
        topics.clear();
        for topic in &said {
            *topics.entry(topic.clone()).or_insert(0) += 1;
        }
        rate <= at_most
            && said.len() <= (1 + ANSWERS) * heartbeats
            && said.iter().all(|topic| topic.contains("/rpc/"))
    };
    let is_quiet = wait_for_async(PATIENCE, is_quiet).await;
    assert!(
        is_quiet,
        "{rate} messages a second, not {at_most}: {topics:#?}"
    );
}

#[tokio::test(start_paused = true)]
async fn thirty_idle_nodes_say_hardly_more_than_five() {
    // Three nodes without a vote suffice to exceed `ANSWERS` if they answer too.
    idle_nodes(
        sized(8, 30),
        Duration::from_secs(1),
        sized(4, 25),
        f64::INFINITY,
    )
    .await;
}

/// node-raft-over-mqtt 1.2.1 published 10.4 with its election timeout, which was 8 seconds.
#[tokio::test(start_paused = true)]
async fn thirty_idle_nodes_publish_a_tenth_of_what_1_2_1_did() {
    idle_nodes(sized(8, 30), Duration::from_secs(8), 10, 1.04).await;
}
