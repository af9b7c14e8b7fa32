//! Names with dots, as `--id "$(hostname)"` gives them, on brokers that carry them and on brokers that
//! do not.

use integrations::NodeBuilderExt;
use mqtt::{Event, Qos};
use raft_over_mqtt::Client;
use testkit::{Broker, Nats, RabbitMq, Text, nats_or_skip, rabbitmq_or_skip, require};
use tokio::time::timeout;

use crate::common::{SOON, mqtt, start_all, subscribe, voter};

/// One without dots: it has to write the names of the others.
const NAMES: [&str; 3] = ["gw-1.plant.example", "gw-2.plant.example", "gw-3"];

/// What a plain client is told that subscribes to just this topic, and to what is published later.
async fn hear(url: &str, topic: &'static str) -> String {
    let (_publisher, mut events) = subscribe(url, "panel", Qos::AtLeastOnce, &[topic]);
    let heard = async {
        loop {
            if let Some(Event::Message(message)) = events.next().await {
                break String::from_utf8_lossy(&message.payload).into_owned();
            }
        }
    };
    let heard = timeout(SOON, heard).await;
    heard.unwrap_or_else(|_| panic!("nothing came on {topic}"))
}

/// A cluster works there, and its topics are `status` for the first node and `key` for the key `a.b c`.
async fn works(url: &str, status: &'static str, key: &'static str) {
    let dir = testkit::temp_dir();
    let _nodes = start_all(NAMES, |name| {
        let node = voter(mqtt(url), name, &dir).voters(NAMES);
        node.cluster("plant.a").mirror([""])
    })
    .await;
    let client = Client::connect(mqtt(url), "raft", "plant.a", None, SOON);
    let client = client.await.expect("a session");
    client.kv().put("a.b c", "1").await.expect("a leader");
    let statuses = client.statuses(SOON).await.expect("a session");
    let names: Vec<_> = statuses.iter().map(|status| &*status.node).collect();
    assert_eq!(names, NAMES);
    assert_eq!(hear(url, key).await, "1");
    let status = hear(url, status).await;
    status.assert_contains(r#""node":"gw-1.plant.example""#);
}

#[tokio::test]
async fn names_stand_in_topics_as_they_are() {
    let broker = Broker::start();
    let status = "raft/plant.a/nodes/gw-1.plant.example/status";
    works(&broker.url(), status, "raft/plant.a/kv/a.b c").await;
}

/// RabbitMQ delivers `a.b` as `a/b`.
#[tokio::test]
#[ignore = "long: .ci/campaign tests"]
async fn dots_are_encoded_on_rabbitmq() {
    require!(rabbitmq_or_skip());
    let broker = RabbitMq::start();
    let status = "raft/plant%2Ea/nodes/gw-1%2Eplant%2Eexample/status";
    works(&broker.url(), status, "raft/plant%2Ea/kv/a%2Eb c").await;
}

/// NATS takes no topic with a dot or a space.
#[tokio::test]
async fn dots_and_spaces_are_encoded_on_nats() {
    require!(nats_or_skip());
    let broker = Nats::start();
    let status = "raft/plant%2Ea/nodes/gw-1%2Eplant%2Eexample/status";
    works(&broker.url(), status, "raft/plant%2Ea/kv/a%2Eb%20c").await;
}
