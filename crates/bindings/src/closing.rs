//! A node or client that ends gives up its locks and elections first, so that the next need not wait for their leases.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use raft_over_mqtt::__private::Watchdog;
use raft_over_mqtt::kv::Kv;
use tokio::sync::{Mutex, watch};
use tokio::time::timeout;

use crate::failure::Failure;

/// How long the cluster may take to answer. What is left then ends with its lease.
const PATIENCE: Duration = Duration::from_secs(2);

/// How long the places in queues may take to be given up.
const LAST_REQUEST: Duration = Duration::from_millis(500);

/// The end of one node or client.
#[derive(Default)]
pub(crate) struct Closing {
    has_begun: watch::Sender<bool>,
    has_contended: AtomicBool,
    /// Only one task can wait for a watchdog.
    turn: Mutex<()>,
}

/// Tells a claim, or a wait for one, of that end, which waits until this is dropped.
pub(crate) struct Notice(watch::Receiver<bool>);

impl Closing {
    pub(crate) fn notice(&self) -> Notice {
        self.has_contended.store(true, Ordering::Relaxed);
        Notice(self.has_begun.subscribe())
    }

    /// Ends all claims and waits, and waits for that, and first for the `work` under them.
    pub(crate) async fn give_up(&self, kv: Kv, work: &Watchdog) {
        self.has_begun.send_replace(true);
        let _turn = self.turn.lock().await;
        while work.is_busy() {
            work.returned().await;
        }
        let has_ended = timeout(PATIENCE, self.has_begun.closed()).await.is_ok();
        if has_ended && self.has_contended.swap(false, Ordering::Relaxed) {
            // A wait that was dropped revokes its lease in the background. A request that is made after it, and
            // answered, shows that it was sent.
            tokio::task::yield_now().await;
            let _ = timeout(
                LAST_REQUEST,
                kv.get(raft_over_mqtt::__private::reserved::RESERVED),
            )
            .await;
        }
    }
}

impl Notice {
    /// Waits until the end has begun.
    pub(crate) async fn given(&self) {
        let _ = self.0.clone().wait_for(|has_begun| *has_begun).await;
    }

    pub(crate) fn is_given(&self) -> bool {
        *self.0.borrow()
    }

    /// The result of `waiting`, unless the end begins before.
    pub(crate) async fn unless_given<T>(
        &self,
        waiting: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        tokio::select! {
            biased;
            () = self.given() => Err(Failure::closed("the node or client")),
            done = waiting => done,
        }
    }
}
