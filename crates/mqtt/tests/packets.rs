//! How large packets may be: what a broker announces, and what one shows that announces nothing.

use std::assert_matches;

use crate::common::{Client, options, start};
use mqtt::{Bytes, DisconnectReason, Event, LimitSource, PublishError, Qos};
use testkit::{Broker, SlowPath, require_mosquitto};

async fn limit(client: &mut Client) -> (usize, LimitSource) {
    loop {
        if let Event::PacketLimit { max, source } = client.event().await {
            return (max, source);
        }
    }
}

fn publish(client: &Client, size: usize) -> Result<(), PublishError> {
    let payload = Bytes::from(vec![7; size]);
    client
        .publisher
        .publish("echo/here", payload, Qos::AtMostOnce, false)
}

#[tokio::test]
async fn an_announced_limit_is_told_and_kept() {
    require_mosquitto!();
    let broker = Broker::builder().line("max_packet_size 20480").start();
    let mut client = start(options(&broker.url()), "client", &["echo/#"]);
    assert_eq!(limit(&mut client).await, (20_480, LimitSource::Announced));
    assert_eq!(client.publisher.max_packet(), 20_480);
    let refused = publish(&client, 20_480);
    assert_matches!(refused, Err(PublishError::TooLarge { max: 20_480, .. }));
    let fits = 20_480 - "echo/here".len() - mqtt::PACKET_OVERHEAD;
    publish(&client, fits).expect("it fits");
    assert_eq!(client.message().await.payload.len(), fits);
}

#[tokio::test]
async fn a_limit_too_small_to_work_with_is_a_reason() {
    require_mosquitto!();
    let broker = Broker::builder().line("max_packet_size 2000").start();
    let reason = start(options(&broker.url()), "client", &["echo/#"])
        .disconnected()
        .await;
    assert_matches!(reason, DisconnectReason::PacketLimit { max: 2_000, .. });
    assert!(reason.is_permanent());
    assert!(reason.to_string().contains("max_packet_size"), "{reason}");
}

/// It costs one session; from then on what fits goes through.
#[tokio::test]
async fn a_limit_is_learned_from_a_broker_that_hangs_up() {
    let broker = Broker::start();
    let path = SlowPath::hanging_up_above(broker.port(), 20_480);
    let mut client = start(options(&path.url()), "client", &["echo/#"]);
    client.connected().await;
    publish(&client, 70_000).expect("nothing was announced");
    let (max, source) = limit(&mut client).await;
    assert_matches!(source, LimitSource::Learned { size: 70_000.. });
    assert!(publish(&client, 70_000).is_err());
    let fits = max - "echo/here".len() - mqtt::PACKET_OVERHEAD;
    publish(&client, fits).expect("it fits");
    assert_eq!(client.message().await.payload.len(), fits);
    assert_eq!(path.hang_ups(), 1);
}
