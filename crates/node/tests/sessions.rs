//! How sessions with a broker are opened.

use std::collections::BTreeSet;

use raft_over_mqtt::config::KeyRing;
use raft_over_mqtt::presence::Observer;
use raft_over_mqtt::{Client, Mqtt, RaftNode};
use testkit::{Broker, Certificates};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};

use crate::common::{SOON, mqtt, until, until_status, within};

/// Settings for the broker's TLS port behind a proxy that hangs up twice, as it does while its broker restarts.
async fn behind_a_proxy(broker: &Broker, certificates: &Certificates) -> Mqtt {
    let target: mqtt::BrokerUrl = broker.tls_url().parse().expect("a URL");
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let port = listener.local_addr().expect("an address").port();
    tokio::spawn(async move {
        for _ in 0..2 {
            drop(listener.accept().await);
        }
        while let Ok((mut near, _)) = listener.accept().await {
            let far = TcpStream::connect(("127.0.0.1", target.port())).await;
            let mut far = far.expect("the broker");
            tokio::spawn(async move { copy_bidirectional(&mut near, &mut far).await });
        }
    });
    mqtt(&format!("mqtts://localhost:{port}")).tls(Some(certificates.ca.clone()), None, None)
}

#[tokio::test]
async fn an_interrupted_tls_handshake_fails_neither_a_publish_nor_a_new_node() {
    let dir = testkit::temp_dir();
    let certificates = Certificates::generate(dir.path());
    let broker = Broker::builder().tls(&certificates).start();

    let client = behind_a_proxy(&broker, &certificates).await.messaging();
    within(SOON, client.publish("a", "")).await.unwrap();

    let node = RaftNode::initialize(behind_a_proxy(&broker, &certificates).await, "gw-1")
        .auto()
        .data_dir(dir.path().join("gw-1"))
        .insecure();
    let node = node.start().await.expect("the node starts");
    until_status(SOON, &node, |status| status.connected).await;
}

/// On NATS, each subscription with QoS 1 costs a JetStream consumer.
#[tokio::test]
async fn only_statuses_are_subscribed_to_with_qos_1() {
    let (broker, dir) = (Broker::start(), testkit::temp_dir());
    let settings = || mqtt(&broker.url());
    let node = RaftNode::initialize(settings(), "gw-1").auto();
    let _node = node.data_dir(dir.path()).insecure().start().await.unwrap();
    let _observer = Observer::start(settings(), "raft", "default", "sensor", None, []).unwrap();
    let client = Client::connect(settings(), "raft", "default", KeyRing::insecure(), SOON);
    let _client = client.await.unwrap();
    until(SOON, "each last filter", || {
        let log = broker.log();
        log.matches("/leader (QoS").count() >= 2 && log.contains("/sensor/status (QoS")
    })
    .await;

    let log = broker.log();
    let filters = log.lines().filter_map(|line| {
        let (_, subscription) = line.split_once('\t')?;
        subscription.strip_suffix(" (QoS 1)")
    });
    let expected = BTreeSet::from(["raft/default/nodes/+/status"]);
    assert_eq!(BTreeSet::from_iter(filters), expected);
}
