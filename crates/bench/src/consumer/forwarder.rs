//! Processes that forward `in` to `out/NAME`, and acknowledge a message once the broker has accepted its copy.
//!
//! A *writer* stands for a database: it takes a fixed time for each batch, and then forwards that as one message.
//! A *counter* adds to one key for each device, exactly once, and forwards each batch in the same way.

use std::time::Duration;

use raft_over_mqtt::messaging::ConsumeOptions;
use raft_over_mqtt::{Mqtt, RaftNode};
use rumqttc_v5::mqttbytes::v5::{Packet, Publish};
use rumqttc_v5::{AckMode, AsyncClient, Event, MqttOptions, NetworkOptions, PublishOptions, QoS};
use tokio::sync::mpsc;

const BATCH: usize = 100;
const COMMIT: Duration = Duration::from_millis(20);

/// `kind` is `plain`, `plain-writer`, `writer`, `counter`, or the MQTT version of a consumer.
pub(crate) fn run(kind: &str, port: u16, name: &str) -> ! {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    match kind {
        "plain" => runtime.block_on(plain(port, format!("out/{name}"), 1)),
        "plain-writer" => runtime.block_on(plain(port, format!("out/{name}"), BATCH)),
        "writer" => runtime.block_on(writer(port, name)).unwrap(),
        "counter" => runtime.block_on(counter(port, name)).unwrap(),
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
    log_three_voters(&node);
    node.consume("bench", ["in"], async |message, out| {
        out.publish(&topic, message.payload).await
    })
    .await
}

fn log_three_voters(node: &RaftNode) {
    let mut status = node.watch_status();
    tokio::spawn(async move {
        drop(status.wait_for(|it| it.voters.len() == 3).await);
        eprintln!("three voters");
    });
}

async fn counter(port: u16, name: &str) -> raft_over_mqtt::Result<()> {
    let node = RaftNode::elect(format!("mqtt://127.0.0.1:{port}"), name)?
        .start()
        .await?;
    log_three_voters(&node);
    let options = ConsumeOptions::default().exactly_once(true);
    node.consume_batches("bench", ["in"], options, async |batch, out| {
        for message in &batch {
            out.kv()
                .add(format!("device/{}", message.text().trim()), 1)
                .await?;
        }
        let payloads = Vec::from_iter(batch.iter().map(|it| &it.payload[..]));
        out.publish(format!("out/{name}"), payloads.concat()).await
    })
    .await
}

async fn writer(port: u16, name: &str) -> raft_over_mqtt::Result<()> {
    let node = RaftNode::elect(format!("mqtt://127.0.0.1:{port}"), name)?
        .start()
        .await?;
    log_three_voters(&node);
    let options = ConsumeOptions::default().batch(BATCH);
    node.consume_batches("bench", ["in"], options, async |batch, out| {
        let rows = commit(batch.iter().map(|it| &it.payload[..]).collect()).await;
        out.publish(format!("out/{name}"), rows).await
    })
    .await
}

async fn commit(rows: Vec<&[u8]>) -> Vec<u8> {
    tokio::time::sleep(COMMIT).await;
    rows.concat()
}

/// Like the consumer, it publishes the next copy without waiting for the acknowledgement of the last.
async fn plain(port: u16, topic: String, limit: usize) {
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
        let mut batch = Vec::new();
        while to_publish.recv_many(&mut batch, limit).await > 0 {
            let payload = match limit {
                1 => batch[0].payload.clone(),
                _ => commit(batch.iter().map(|it| &it.payload[..]).collect())
                    .await
                    .into(),
            };
            let copy = publisher.publish_tracked(
                topic.clone(),
                payload,
                PublishOptions::new(QoS::AtLeastOnce),
            );
            let _ = published.send((std::mem::take(&mut batch), copy.await.unwrap()));
        }
    });
    tokio::spawn(async move {
        while let Some((batch, copy)) = to_acknowledge.recv().await {
            copy.wait_async().await.unwrap();
            for message in batch {
                client.ack(&message).await.unwrap();
            }
        }
    });
    loop {
        if let Event::Incoming(Packet::Publish(message)) = events.poll().await.unwrap() {
            received.send(message).unwrap();
        }
    }
}
