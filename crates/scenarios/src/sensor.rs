//! The devices beside the broker, which publish numbered readings and collect the dead letters.

use std::ops::Range;
use std::time::Duration;

use raft_over_mqtt::Mqtt;
use raft_over_mqtt::messaging::{
    Message, Messaging, Properties, PublishOptions, Qos, Subscription,
};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::timeout;

use crate::history::{Fact, Recorder};
use crate::plan::Consumer;

pub(crate) const DEVICES: u64 = 100;
pub(crate) const DEAD_LETTERS: &str = "dead";

/// The value of the devices' user property.
const FIRMWARE: &str = "firmware-17";

/// What a reading does to its handler.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Kind {
    Good,
    Fails,
    Crashes,
}

pub(crate) struct Reading {
    pub(crate) number: u64,
    pub(crate) kind: Kind,
}

impl Reading {
    /// Returns `None` for the retained setting, which is no reading.
    pub(crate) fn parse(payload: &str) -> Option<Reading> {
        let mut words = payload.split(' ');
        let number = words.next()?.parse().ok()?;
        let kind = match words.next()? {
            "Fails" => Kind::Fails,
            "Crashes" => Kind::Crashes,
            _ => Kind::Good,
        };
        Some(Reading { number, kind })
    }
}

/// The devices' connection, which lasts as long as the broker runs.
pub(crate) struct Sensor {
    mqtt: Messaging,
    recorder: Recorder,
    has_properties: bool,
    options: PublishOptions,
    collector: Option<JoinHandle<()>>,
}

impl Sensor {
    pub(crate) async fn connect(url: &str, consumer: Consumer, recorder: Recorder) -> Sensor {
        let mqtt = Mqtt::new(url).expect("the broker's URL").messaging();
        mqtt.set_stderr_warnings(false);
        let mut collector = None;
        if !consumer.ignores_letters {
            let letters = mqtt.subscribe(DEAD_LETTERS).await.expect("the broker runs");
            collector = Some(tokio::spawn(collect(letters, recorder.clone())));
        }
        Sensor {
            mqtt,
            recorder,
            has_properties: consumer.properties,
            options: match consumer.qos_0 {
                true => PublishOptions::default().qos(Qos::AtMostOnce),
                false => PublishOptions::default(),
            },
            collector,
        }
    }

    pub(crate) async fn retain_setting(&self) {
        let retain = PublishOptions::default().retain(true);
        let published = self.mqtt.publish_with("devices/mode", "night", retain);
        published.await.expect("the broker runs");
    }

    /// Publishes readings of about this size at once, and waits until the broker has them.
    pub(crate) async fn publish(
        &self,
        numbers: Range<u64>,
        kind: Kind,
        bytes: usize,
        expiry_seconds: Option<u32>,
    ) {
        let mut properties = Properties {
            expiry_seconds,
            ..Properties::default()
        };
        if self.has_properties {
            properties.user_properties = vec![("version".to_owned(), FIRMWARE.to_owned())];
        }
        // The runtime starts these tasks in order.
        let mut publishes = JoinSet::new();
        for number in numbers {
            let (mqtt, recorder) = (self.mqtt.clone(), self.recorder.clone());
            let topic = format!("devices/{}", number % DEVICES);
            let payload = format!("{number} {kind:?} {}", "x".repeat(bytes));
            let (options, properties) = (self.options, properties.clone());
            publishes.spawn(async move {
                mqtt.publish_with_properties(topic, payload, options, properties)
                    .await
                    .expect("the broker accepts it");
                recorder.record(Fact::Published(number));
            });
        }
        let published = timeout(Duration::from_secs(10), publishes.join_all()).await;
        published.expect("the broker answers");
    }
}

impl Drop for Sensor {
    fn drop(&mut self) {
        if let Some(collector) = &self.collector {
            collector.abort();
        }
    }
}

async fn collect(mut letters: Subscription, recorder: Recorder) {
    while let Some(letter) = letters.next().await {
        let json = serde_json::from_slice::<serde_json::Value>(&letter.payload);
        let json = json.expect("a dead letter is JSON");
        if let Some(Reading { number, .. }) = json["payload"].as_str().and_then(Reading::parse) {
            let has_property = has_property(&letter);
            recorder.record(Fact::DeadLetter {
                number,
                has_property,
            });
        }
    }
}

/// Returns whether a dead letter has the devices' user property, in its payload or as its own.
fn has_property(letter: &Message) -> bool {
    let mut own = letter.properties.user_properties.iter();
    letter.text().contains(FIRMWARE) || own.any(|(_, value)| value == FIRMWARE)
}
