//! Whether the broker can be the tiebreaker of a pair: it has to keep flags and their order, and to be one process on
//! another machine.
//!
//! No client can prove that a broker is one process. So the doctor names those that are known not to be.

use std::time::Duration;

use bytes::Bytes;
use mqtt::{Incoming, Qos};
use raft_over_mqtt::__private::{EMQX_NODES, SYSTEM_TOPICS, identify};
use tokio::time::Instant;

use super::retained::FIRST_PAUSE;
use super::{AsTiebreaker, Examination, Finding, News, Step, TestSession};

/// How long the doctor waits for the list of nodes after its subscription is granted.
const NODES_PATIENCE: Duration = Duration::from_millis(500);

/// How often a value is written and read: behind one name, the next session may reach another broker.
const ROUNDS: u8 = 3;

const WHAT: &str = "the tiebreaker's flags";

/// Hosted services that run as clusters, by a part of their host names.
const CLUSTERED: [(&str, &str); 11] = [
    ("-ats.iot.", "AWS IoT Core"),
    (".ts.eventgrid.azure.net", "Azure Event Grid"),
    (".azure-devices.net", "Azure IoT Hub"),
    (".hivemq.cloud", "HiveMQ Cloud"),
    ("broker.hivemq.com", "HiveMQ"),
    (".emqxsl.com", "EMQX Serverless"),
    (".emqxsl.cn", "EMQX Serverless"),
    (".emqxcloud.com", "EMQX Cloud"),
    (".emqx.cloud", "EMQX Cloud"),
    ("broker.emqx.io", "EMQX"),
    ("mqtt.flespi.io", "flespi"),
];

fn clustered_service(url: &str) -> Option<&'static str> {
    let url = url.to_ascii_lowercase();
    let known = CLUSTERED.iter().find(|(host, _)| url.contains(host));
    known.map(|(_, service)| *service)
}

impl Examination {
    pub(super) async fn check_tiebreaker(&mut self) -> Step<()> {
        let mut findings = Vec::new();
        match clustered_service(&self.doctor.mqtt.url()) {
            Some(service) => findings.push(AsTiebreaker::Clustered(service.to_owned())),
            None => findings.extend(self.identify().await?),
        }
        let test = self.open(&[]).await?;
        let is_local = self.options.broker.is_loopback() || test.is_broker_local();
        test.close().await;
        findings.extend(is_local.then_some(AsTiebreaker::Local));
        let topic = self.messages.topics.flag(&self.me);
        let work = self.flags_work(&topic).await?;
        let is_cluster = matches!(findings[0], AsTiebreaker::Clustered(_));
        findings.push(AsTiebreaker::Flags {
            topic: topic.clone(),
            work,
        });
        self.findings
            .extend(findings.into_iter().map(Finding::Tiebreaker));
        // A cluster is unfit anyway, and a hosted one may charge for each message.
        if work && !is_cluster {
            let order = self.check_order(&topic).await?;
            self.found(Finding::Tiebreaker(order));
        }
        self.clear_test_values().await;
        Ok(())
    }

    async fn identify(&mut self) -> Step<Vec<AsTiebreaker>> {
        let filters = SYSTEM_TOPICS.map(str::to_owned);
        let mut kept = self.kept(&filters).await?.unwrap_or_default();
        if kept.is_empty() {
            kept.extend(self.read_emqx_nodes().await?);
        }
        Ok(identify(&kept).into_iter().map(Into::into).collect())
    }

    /// Subscribes to EMQX's list of nodes alone, and waits for it.
    ///
    /// EMQX sends retained messages asynchronously, so the list can arrive after the marker that ends `kept`. Its
    /// access list may also allow this topic and refuse Mosquitto's.
    async fn read_emqx_nodes(&mut self) -> Step<Option<Incoming>> {
        let filters = [EMQX_NODES.to_owned()];
        let Ok(mut test) = self.try_open(&filters).await? else {
            return Ok(None);
        };
        let until = self.until(NODES_PATIENCE, WHAT)?;
        let news = test.hear(until).await;
        test.close().await;
        match news {
            News::Message(message) => Ok(Some(message)),
            News::Refused { .. } | News::Ended(_) | News::Silence => Ok(None),
        }
    }

    /// A node's own flag is only read. It is never written back: an old flag could give permission.
    async fn flags_work(&mut self, topic: &str) -> Step<bool> {
        let standing = self.retained(topic, topic).await?;
        self.to_clear
            .extend(standing.is_none().then(|| topic.to_owned()));
        let mut work = true;
        for round in 0..ROUNDS {
            let test_value = Bytes::from(format!("mqraft doctor {round}"));
            let written = standing.is_none().then_some(test_value);
            work = work && self.reads_flag(topic, written.as_ref()).await?;
        }
        Ok(work)
    }

    /// Whether a second subscription in one session gets the flag again, and another session gets it too.
    async fn reads_flag(&mut self, topic: &str, written: Option<&Bytes>) -> Step<bool> {
        let filters = [topic.to_owned()];
        let Ok(mut test) = self.try_open(&filters).await? else {
            return Ok(false);
        };
        if let Some(payload) = written {
            let _ = test.say(topic, payload.clone(), Qos::AtLeastOnce, true);
        }
        let until = self.until(self.patience, WHAT)?;
        let is_read = flag_comes(&mut test, written, false, until).await
            && self.reads_again(&mut test, topic, written).await?;
        test.close().await;
        if !is_read {
            return Ok(false);
        }
        let mut other = self.open(&filters).await?;
        let until = self.until(self.patience, WHAT)?;
        let is_read = flag_comes(&mut other, written, true, until).await;
        other.close().await;
        Ok(is_read)
    }

    /// Reads as a node does: until the broker has stored the flag.
    async fn reads_again(
        &self,
        test: &mut TestSession,
        topic: &str,
        written: Option<&Bytes>,
    ) -> Step<bool> {
        let (until, mut pause) = (self.until(self.storing_patience(), WHAT)?, FIRST_PAUSE);
        while Instant::now() < until {
            test.subscribe(topic);
            let next = until.min(Instant::now() + pause);
            if flag_comes(test, written, true, next).await {
                return Ok(true);
            }
            tokio::time::sleep_until(next).await;
            pause *= 2;
        }
        Ok(false)
    }
}

async fn flag_comes(
    test: &mut TestSession,
    payload: Option<&Bytes>,
    retained: bool,
    until: Instant,
) -> bool {
    loop {
        match test.hear(until).await {
            News::Message(message) => {
                let is_it = payload.is_none_or(|payload| message.payload == payload);
                if is_it && (message.retained || !retained) {
                    return true;
                }
            }
            News::Refused { .. } | News::Ended(_) | News::Silence => return false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosted_clusters_are_known_by_their_names() {
        let cases = [
            (
                "mqtts://a1b2-ats.iot.eu-west-1.amazonaws.com:8883",
                Some("AWS IoT Core"),
            ),
            (
                "wss://0123.s1.eu.HiveMQ.cloud:8884/mqtt",
                Some("HiveMQ Cloud"),
            ),
            ("mqtt://ec2-192-0-2-1.compute-1.amazonaws.com", None),
            ("mqtt://router.example", None),
        ];
        for (url, service) in cases {
            assert_eq!(clustered_service(url), service, "{url}");
        }
    }
}
