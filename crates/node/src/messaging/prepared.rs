//! What a new connection needs for the consumer's options. It is fetched while that connects, to shorten a failover.

use replica::consumer::Receipt;

use super::consumer::Consumer;
use super::exact::Exact;
use super::retained::SideConnection;
use super::stored_attempts::StoredAttempts;
use crate::error::Result;
use crate::state::kv::Kv;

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
        let use_copy = async |stored: &mut Option<StoredAttempts>| {
            if let Some(stored) = stored.as_mut().filter(|it| has_lost_keys || it.exists()) {
                stored.use_copy(consumer).await;
            }
        };
        tokio::join!(
            use_copy(&mut self.attempts),
            use_copy(&mut self.retained_attempts),
        );
    }
}

async fn when<T>(is_needed: bool, future: impl Future<Output = T>) -> Option<T> {
    match is_needed {
        true => Some(future.await),
        false => None,
    }
}
