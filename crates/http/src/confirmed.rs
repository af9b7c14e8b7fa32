//! The services as a majority confirms them, for `/active` and `/metrics`.
//!
//! All requests share the reads, so however many ask, the leader gets at most ten reads a second from this server.

use std::sync::Arc;
use std::time::Duration;

use raft_over_mqtt::service::ServiceStatus;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::source::Source;

/// The shortest time from the start of one read to the start of the next.
const GAP: Duration = Duration::from_millis(100);

/// How long a request waits for the leader on a fast link, and at most on a slow one.
const PATIENCE: Duration = Duration::from_secs(1);
const MAX_PATIENCE: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(crate) struct ConfirmedServices {
    last: Mutex<Option<Read>>,
}

struct Read {
    began: Instant,
    /// `None` until the leader has answered.
    services: Option<Arc<[ServiceStatus]>>,
}

impl ConfirmedServices {
    /// The services by a read that began at most `age` before this call, or why they are unknown.
    pub(crate) async fn get(
        &self,
        source: &Source,
        age: Duration,
    ) -> Result<Arc<[ServiceStatus]>, &'static str> {
        if let Some(missing) = source.missing() {
            return Err(missing);
        }
        let asked = Instant::now();
        let kv = source.cluster().kv().with_timeout_or_longer(PATIENCE);
        let read = async {
            let mut last = self.last.lock().await;
            match &*last {
                Some(Read {
                    began,
                    services: Some(services),
                }) if *began + age >= asked => return Some(Arc::clone(services)),
                Some(read) => tokio::time::sleep_until(read.began + GAP).await,
                None => {}
            }
            let read = last.insert(Read {
                began: Instant::now(),
                services: None,
            });
            read.services = kv.services().await.ok().map(Arc::from);
            read.services.clone()
        };
        let read = tokio::time::timeout(kv.timeout().min(MAX_PATIENCE), read).await;
        read.ok().flatten().ok_or("no majority answers")
    }
}
