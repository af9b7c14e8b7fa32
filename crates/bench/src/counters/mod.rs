//! Reads Mosquitto's traffic counters. The broker must be configured with `sys_interval 1`.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Instant;

use testkit::Broker;

use crate::floor::wire::Link;

/// Packets of any kind.
pub(crate) const PACKETS: &str = "$SYS/broker/messages";
pub(crate) const PUBLISHES: &str = "$SYS/broker/publish/messages";

/// How many messages the broker has received and sent since its start.
pub(crate) struct Counters {
    at: Instant,
    pub(crate) counts: [f64; 2],
}

impl Counters {
    /// Waits for the broker's next update, so that the time of the counts is known.
    pub(crate) fn read(broker: &Broker, kind: &str) -> Counters {
        let topics = ["received", "sent"].map(|direction| format!("{kind}/{direction}"));
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, broker.port()));
        let mut link = Link::connect(address, "counter").expect("the broker answers");
        for topic in &topics {
            link.subscribe(topic).expect("the broker answers");
        }
        let mut counts = [None; 2];
        while counts.contains(&None) {
            link.receive().expect("the broker goes on");
            while let Some(message) = link.next_publish() {
                let which = usize::from(topics[1].as_bytes() == message.topic);
                let text = String::from_utf8_lossy(message.payload);
                counts[which] = Some(text.parse().expect("a number"));
            }
        }
        let (at, counts) = (Instant::now(), counts.map(Option::unwrap_or_default));
        Counters { at, counts }
    }

    /// Messages received and sent since `before`.
    pub(crate) fn since(&self, before: &Counters) -> [f64; 2] {
        [0, 1].map(|n| self.counts[n] - before.counts[n])
    }

    /// Messages received and sent a second since `before`.
    pub(crate) fn rates_since(&self, before: &Counters) -> [f64; 2] {
        let seconds = (self.at - before.at).as_secs_f64();
        self.since(before).map(|count| count / seconds)
    }
}
