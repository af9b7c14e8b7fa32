//! The records that a new connection needs for the consumer's options. They are fetched while it connects, to shorten a failover.

use replica::consumer::Receipt;

use super::consume::Consumer;
use super::exact::Exact;
use super::retained::SideConnection;
use super::stored_attempts::StoredAttempts;
use crate::error::Result;
use crate::kv::Kv;

pub(super) struct Prepared {
    /// The last receipt, and a connection for reading the stamp.
    pub(super) exact: Option<(Receipt, Option<SideConnection>)>,
    pub(super) attempts: Option<StoredAttempts>,
    pub(super) retained_attempts: Option<StoredAttempts>,
    pub(super) retained_connection: Option<SideConnection>,
}

impl Prepared {
    pub(super) async fn fetch(consumer: &Consumer, kv: &Kv) -> Result<Prepared> {
        let options = &consumer.options;
        let counts = options.dead_letter.is_some();
        let (receipt, stamp_connection, attempts, retained_attempts, retained_connection) = tokio::join!(
            when(options.is_exact, Exact::load(consumer, kv)),
            when(options.is_exact, consumer.side_connection(None)),
            when(counts, StoredAttempts::load(consumer, kv)),
            when(
                counts && options.retained,
                StoredAttempts::load_pass(consumer, kv)
            ),
            when(options.retained, consumer.side_connection(None)),
        );
        Ok(Prepared {
            exact: receipt.transpose()?.zip(stamp_connection),
            attempts: attempts.transpose()?,
            retained_attempts: retained_attempts.transpose()?,
            retained_connection: retained_connection.flatten(),
        })
    }

    /// Continues the attempts from the broker's copies if the keys were lost. A leader that finds a record uses its copy
    /// too, so that none outlasts its record.
    pub(super) async fn use_copies(&mut self, consumer: &Consumer, has_lost_keys: bool) {
        if has_lost_keys && self.attempts.is_some() && consumer.broker_retains_nothing() {
            consumer.warn_rarely("attempts", || {
                "its attempts count anew, since the cluster is new and the broker retains no messages. A message that \
                 crashes every node may never become a dead letter: let the broker retain messages, or give the nodes lasting disks"
                    .to_owned()
            });
        }
        let needs_copy = |it: &&mut StoredAttempts| has_lost_keys || it.exists();
        let attempts = self.attempts.as_mut().filter(needs_copy);
        let pass = self.retained_attempts.as_mut().filter(needs_copy);
        // The connection that is open already goes first, and another replaces it meanwhile.
        let open = self.retained_connection.take_if(|_| pass.is_some());
        let is_taken = open.is_some();
        let use_copy = async |stored: Option<&mut StoredAttempts>, side| {
            if let Some(stored) = stored {
                stored.use_copy(consumer, side).await;
            }
        };
        let ((), (), replacement) = tokio::join!(
            use_copy(attempts, None),
            use_copy(pass, open),
            when(is_taken, consumer.side_connection(None)),
        );
        self.retained_connection = self.retained_connection.take().or(replacement.flatten());
    }
}

async fn when<T>(is_needed: bool, future: impl Future<Output = T>) -> Option<T> {
    match is_needed {
        true => Some(future.await),
        false => None,
    }
}
