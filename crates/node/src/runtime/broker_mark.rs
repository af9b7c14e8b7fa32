//! Finds out whether another node of the cluster uses another broker process, as across a bridge that announces nothing.
//!
//! A bridge carries messages, but no sessions. So the first node leaves an empty persistent session at its broker, and
//! retains a *mark* that names it. A node that gets a mark but does not find its session is on another broker.

use std::time::Duration;

use bytes::Bytes;
use mqtt::{Persistence, Publisher, Qos};
use replica::Topics;

use crate::brokers::session_trial::Client;
use crate::brokers::setup::random;
use crate::messaging::Endpoint;

/// Like the mark, the session never expires.
const PERSISTENCE: Persistence = Persistence::new(Duration::MAX, 1 << 10);

/// It is among the consumers' topics, because nodes may read and write those.
pub(super) fn topic(topics: &Topics) -> String {
    format!("{}/consumers/broker", topics.root())
}

/// Creates a session, and retains its mark.
pub(super) async fn leave(endpoint: &Endpoint, publisher: &Publisher, topic: &str) -> Option<()> {
    let mark = format!("{:016x}", u64::from_be_bytes(random().ok()?));
    resume(endpoint, mark.as_bytes()).await?;
    (publisher.publish(topic, Bytes::from(mark), Qos::AtLeastOnce, true)).ok()
}

/// Returns whether this broker has the session of a mark.
pub(super) async fn is_local(endpoint: &Endpoint, mark: &[u8]) -> Option<bool> {
    let is_present = resume(endpoint, mark).await?;
    if !is_present {
        // A clean session removes the one that the question has created.
        let cleaner = Client::connect(endpoint.options().await.ok()?, &client_id(mark)).await?;
        cleaner.publisher.disconnect().await;
    }
    Some(is_present)
}

/// Connects to a mark's session, and returns whether it existed.
async fn resume(endpoint: &Endpoint, mark: &[u8]) -> Option<bool> {
    let mut options = endpoint.options().await.ok()?;
    options.persistence = Some(PERSISTENCE);
    let client = Client::connect(options, &client_id(mark)).await?;
    client.publisher.disconnect().await;
    Some(client.publisher.is_resumed())
}

/// Any client may have written the mark, so it must not be able to name another client's session.
fn client_id(mark: &[u8]) -> String {
    format!("consumer-broker-m{:08x}", crc32fast::hash(mark))
}
