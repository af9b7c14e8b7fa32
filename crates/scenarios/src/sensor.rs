//! The devices beside the broker, which publish numbered readings and collect the dead letters.

use std::ops::Range;
use std::time::Duration;

use raft_over_mqtt::Mqtt;
use raft_over_mqtt::messaging::{Messaging, PublishOptions};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::timeout;

use crate::history::{Fact, Recorder};

pub(crate) const DEVICES: u64 = 100;
pub(crate) const DEAD_LETTERS: &str = "dead";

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
    collector: JoinHandle<()>,
}

impl Sensor {
    pub(crate) async fn connect(url: &str, recorder: Recorder) -> Sensor {
        let mqtt = Mqtt::new(url).expect("the broker's URL").messaging();
        mqtt.set_stderr_warnings(false);
        let mut letters = mqtt.subscribe(DEAD_LETTERS).await.expect("the broker runs");
        let history = recorder.clone();
        let collector = tokio::spawn(async move {
            while let Some(letter) = letters.next().await {
                let json = serde_json::from_slice::<serde_json::Value>(&letter.payload);
                // A letter that is too large for the broker holds only the payload.
                let payload = json.map_or(letter.text().into_owned(), |json| {
                    json["payload"].as_str().unwrap_or_default().to_owned()
                });
                if let Some(reading) = Reading::parse(&payload) {
                    history.record(Fact::DeadLetter(reading.number));
                }
            }
        });
        Sensor {
            mqtt,
            recorder,
            collector,
        }
    }

    pub(crate) async fn retain_setting(&self) {
        let retain = PublishOptions::default().retain(true);
        let published = self.mqtt.publish_with("devices/mode", "night", retain);
        published.await.expect("the broker runs");
    }

    /// Publishes readings of about this size at once, and waits until the broker has them.
    pub(crate) async fn publish(&self, numbers: Range<u64>, kind: Kind, bytes: usize) {
        // The runtime starts these tasks in order.
        let mut publishes = JoinSet::new();
        for number in numbers {
            let (mqtt, recorder) = (self.mqtt.clone(), self.recorder.clone());
            let topic = format!("devices/{}", number % DEVICES);
            let payload = format!("{number} {kind:?} {}", "x".repeat(bytes));
            publishes.spawn(async move {
                mqtt.publish(topic, payload)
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
        self.collector.abort();
    }
}
