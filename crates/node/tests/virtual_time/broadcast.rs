//! One publish per append, whatever the number of voters: counted at the broker.

use std::time::Duration;

use mqtt::{Event, Qos};
use testkit::sized;

use crate::common::{SOON, subscribe, until_status, within};
use crate::setup;

const VALUE: usize = 1_000;

/// What a broker carried while values were put one after the other.
#[derive(Debug, Default)]
struct Carried {
    /// Broadcasts of the leader that are large enough to hold a value.
    appends: usize,
    /// Frames of the leader to one follower.
    unicasts: usize,
    /// Frames to the leader: acknowledgements.
    answers: usize,
}

#[tokio::test(start_paused = true)]
async fn three_voters() {
    one_publish_per_append(3).await;
}

#[tokio::test(start_paused = true)]
async fn five_voters() {
    one_publish_per_append(5).await;
}

#[tokio::test(start_paused = true)]
async fn seven_voters() {
    one_publish_per_append(7).await;
}

async fn one_publish_per_append(voters: usize) {
    let puts = sized(10, 50);
    let carried = count(voters, puts).await;
    println!("{voters} voters, {puts} puts: {carried:?}");
    assert_eq!(carried.appends, puts, "one publish per append");
    assert_eq!(carried.unicasts, 0, "no node had to be brought up to date");
    assert!(
        carried.answers >= puts * (voters - 1) / 2,
        "a majority acknowledged each"
    );
}

async fn count(voters: usize, puts: usize) -> Carried {
    let names: Vec<String> = (1..=voters).map(|number| format!("gw-{number}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let cluster = setup::voters(&names, |node| {
        node.cluster("counted")
            .election_timeout(Duration::from_secs(10))
    })
    .await;
    let nodes = cluster.nodes();
    for node in &nodes {
        until_status(SOON, node, |status| status.leader.is_some()).await;
    }
    // All nodes hold the first write before the counting begins.
    nodes[0].put("warm", "up").await.expect("a write");
    for node in &nodes {
        until_status(SOON, node, |status| status.applied_index >= 3).await;
    }
    let leader = nodes[0].leader().expect("a node leads");
    let node = cluster.node(&leader);

    let mut listener = Listener::connect(cluster.url()).await;
    for number in 0..puts {
        node.put(format!("key-{number}"), vec![b'x'; VALUE])
            .await
            .expect("a write");
    }
    listener.count_until_marked(&leader).await
}

/// A client that hears everything, and a mark of its own for the end of what is to be counted.
struct Listener {
    publisher: mqtt::Publisher,
    events: mqtt::Events,
}

const MARK: &str = "counted/mark";

impl Listener {
    async fn connect(url: &str) -> Listener {
        let filters = ["raft/counted/rpc/#", MARK];
        let (publisher, mut events) = subscribe(url, "listener", Qos::AtMostOnce, &filters);
        let connected = within(SOON, events.next()).await;
        assert!(
            matches!(connected, Some(Event::Connected { .. })),
            "{connected:?}"
        );
        Listener { publisher, events }
    }

    async fn count_until_marked(&mut self, leader: &str) -> Carried {
        self.publisher
            .publish(MARK, "end".into(), Qos::AtMostOnce, false)
            .expect("queued");
        let mut carried = Carried::default();
        loop {
            let event = within(SOON, self.events.next()).await;
            let Some(Event::Message(message)) = event else {
                panic!("{event:?}")
            };
            if message.topic == MARK {
                return carried;
            }
            let mut levels = message.topic.rsplit('/');
            let (from, to) = (
                levels.next().expect("a sender"),
                levels.next().expect("a receiver"),
            );
            match (from == leader, to) {
                (true, "all") if message.payload.len() > VALUE => carried.appends += 1,
                (true, "all") => {}
                (true, _) => carried.unicasts += 1,
                (false, to) if to == leader => carried.answers += 1,
                (false, _) => {}
            }
        }
    }
}
