//! A bridge between two brokers, which carries all topics in both directions.

use std::time::Duration;

use rumqttc_v5::mqttbytes::QoS;
use tokio::sync::watch;

use super::BrokerCore;

/// How long the bridge collects messages before it passes them on.
const DELAY: Duration = Duration::from_millis(1);

impl BrokerCore {
    /// Carries messages between two brokers until the future is dropped. Sessions stay where they are.
    ///
    /// While the bridge `is_cut`, messages with QoS 1 or the retain flag wait, and others are lost.
    pub fn bridge(
        &self,
        other: &BrokerCore,
        is_cut: watch::Receiver<bool>,
    ) -> impl Future<Output = ()> + use<> {
        let carry = |from: &BrokerCore, to: &BrokerCore| {
            let (mut messages, to, mut is_cut) = (from.0.open_bridge(), to.clone(), is_cut.clone());
            async move {
                let mut batch = Vec::new();
                while messages.recv_many(&mut batch, usize::MAX).await > 0 {
                    tokio::time::sleep(DELAY).await;
                    if *is_cut.borrow() {
                        let _ = is_cut.wait_for(|it| !it).await;
                        batch.extend(std::iter::from_fn(|| messages.try_recv().ok()));
                        batch.retain(|it| it.retain || it.qos != QoS::AtMostOnce);
                    }
                    batch.drain(..).for_each(|it| to.0.publish_from_bridge(it));
                }
            }
        };
        let (there, back) = (carry(self, other), carry(other, self));
        async move {
            tokio::join!(there, back);
        }
    }
}
