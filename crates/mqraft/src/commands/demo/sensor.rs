//! The demo's messages: a sensor publishes numbered readings with QoS 0, and the leader's consumer forwards them.

use std::collections::BTreeSet;
use std::time::Duration;

use raft_over_mqtt::messaging::{Messaging, PublishOptions, Qos, Subscription};
use raft_over_mqtt::{RaftNode, Result};
use tokio::sync::watch;

const READINGS: &str = "demo/readings";
const FORWARDED: &str = "demo/forwarded";
const INTERVAL: Duration = Duration::from_millis(20);

/// Runs in each node of the demo.
pub(crate) async fn forward(node: RaftNode) -> Result<()> {
    node.consume("demo", [READINGS], async |message, out| {
        out.publish(FORWARDED, message.payload).await
    })
    .await
}

/// The readings so far. They are numbered from 1, and the sensor sends 0 until that is forwarded.
#[derive(Default)]
pub(super) struct Readings {
    pub(super) sent: usize,
    pub(super) forwarded: BTreeSet<usize>,
}

/// Starts the sensor, which stops when the result is dropped.
pub(super) async fn start(mqtt: Messaging) -> Result<watch::Receiver<Readings>> {
    let (readings, shown) = watch::channel(Readings::default());
    tokio::spawn(run(mqtt.subscribe(FORWARDED).await?, mqtt, readings));
    Ok(shown)
}

async fn run(
    mut forwarded: Subscription,
    mqtt: Messaging,
    readings: watch::Sender<Readings>,
) -> Result<()> {
    let mut pace = tokio::time::interval(INTERVAL);
    while !readings.is_closed() {
        tokio::select! {
            Some(message) = forwarded.next() => {
                readings.send_modify(|it| it.forwarded.extend(message.text().parse::<usize>()));
            }
            _ = pace.tick() => {
                readings.send_modify(|it| it.sent += usize::from(!it.forwarded.is_empty()));
                let number = readings.borrow().sent;
                let options = PublishOptions::default().qos(Qos::AtMostOnce);
                mqtt.publish_with(READINGS, number.to_string(), options).await?;
            }
        }
    }
    Ok(())
}
