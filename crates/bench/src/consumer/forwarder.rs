//! Processes that forward `in` to `out/NAME`, and acknowledge a message once the broker has accepted its copy.

use raft_over_mqtt::{Mqtt, RaftNode};
use rumqttc::mqttbytes::v5::{Packet, Publish};
use rumqttc::{AckMode, AsyncClient, Event, MqttOptions, NetworkOptions, PublishOptions, QoS};
use tokio::sync::mpsc;

/// `kind` is `plain`, or the MQTT version of a consumer.
pub(crate) fn run(kind: &str, port: u16, name: &str) -> ! {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    match kind {
        "plain" => runtime.block_on(plain(port, format!("out/{name}"))),
        version => runtime.block_on(consumer(port, version, name)).unwrap(),
    }
    std::process::exit(1)
}

async fn consumer(port: u16, version: &str, name: &str) -> raft_over_mqtt::Result<()> {
    let mqtt = Mqtt::new(&format!("mqtt://127.0.0.1:{port}"))?.version(version.parse().unwrap());
    let (node, topic) = (
        RaftNode::elect(mqtt, name)?.start().await?,
        format!("out/{name}"),
    );
    let mut status = node.watch_status();
    tokio::spawn(async move {
        drop(status.wait_for(|it| it.voters.len() == 3).await);
        eprintln!("three voters");
    });
    node.consume("bench", ["in"], async |message, out| {
        out.publish(&topic, message.payload).await
    })
    .await
}

/// Like the consumer, it publishes the next copy without waiting for the acknowledgement of the last.
async fn plain(port: u16, topic: String) {
    let (mut options, mut network) = (
        MqttOptions::new("plain", ("127.0.0.1", port)),
        NetworkOptions::new(),
    );
    network.set_tcp_nodelay(true);
    options
        .set_network_options(network)
        .set_clean_start(false)
        .set_session_expiry_interval(Some(3_600))
        .set_receive_maximum(Some(256))
        .set_outgoing_inflight_upper_limit(256)
        .set_max_request_batch(64)
        .set_ack_mode(AckMode::Manual);
    let (client, mut events) = AsyncClient::builder(options).capacity(256).build();
    client.subscribe("in", QoS::AtLeastOnce).await.unwrap();
    let (received, mut to_publish) = mpsc::unbounded_channel::<Publish>();
    let (published, mut to_acknowledge) = mpsc::unbounded_channel();
    let publisher = client.clone();
    tokio::spawn(async move {
        while let Some(message) = to_publish.recv().await {
            let copy = publisher.publish_tracked(
                topic.clone(),
                message.payload.clone(),
                PublishOptions::new(QoS::AtLeastOnce),
            );
            let _ = published.send((message, copy.await.unwrap()));
        }
    });
    tokio::spawn(async move {
        while let Some((message, copy)) = to_acknowledge.recv().await {
            copy.wait_async().await.unwrap();
            client.ack(&message).await.unwrap();
        }
    });
    loop {
        if let Event::Incoming(Packet::Publish(message)) = events.poll().await.unwrap() {
            received.send(message).unwrap();
        }
    }
}
