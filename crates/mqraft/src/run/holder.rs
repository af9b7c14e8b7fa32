//! Tells the log who holds the claim that this site waits for.

use std::convert::Infallible;
use std::time::Duration;

use raft_over_mqtt::{Error, KeyEvent, KeyRange, KeyValue, Session};

/// How long to wait before a queue that could not be read is read again.
const AGAIN: Duration = Duration::from_secs(5);

/// Awaits `campaign`, and meanwhile names each holder of the election. `site` is the name of this site.
pub(super) async fn name_winners<T>(
    session: &Session,
    name: &str,
    site: &str,
    campaign: impl Future<Output = T>,
) -> T {
    let mut winners = Winners {
        session,
        name,
        site,
        named: None,
    };
    tokio::select! {
        biased;
        outcome = campaign => outcome,
        never = winners.follow() => match never {},
    }
}

/// Awaits `acquire`, and meanwhile says once who holds the lock. The queue of a lock may be long, and if all
/// in it followed the holders, each release would be a message to all.
pub(super) async fn name_lock_holders<T>(
    session: &Session,
    name: &str,
    permits: u32,
    acquire: impl Future<Output = T>,
) -> T {
    let tell = async {
        let range = KeyRange::Prefix(format!("_/lock/{name}/").into());
        let mut queue = session
            .kv()
            .list(range)
            .await
            .map_or(Vec::new(), |list| list.pairs);
        queue.retain(|entry| entry.lease != session.lease());
        queue.sort_by_key(|entry| entry.created);
        // The entries of a lock have no names of sites.
        let holders: String = queue
            .iter()
            .take(permits as usize)
            .map(|entry| {
                format!(
                    "; held under lease {}, fencing token {}",
                    entry.lease, entry.created
                )
            })
            .collect();
        tracing::warn!("waiting for lock {name:?}{holders}");
        std::future::pending::<Infallible>().await
    };
    tokio::select! {
        biased;
        outcome = acquire => outcome,
        never = tell => match never {},
    }
}

struct Winners<'a> {
    session: &'a Session,
    name: &'a str,
    site: &'a str,
    /// The token of the winner that was named last.
    named: Option<u64>,
}

impl Winners<'_> {
    async fn follow(&mut self) -> Infallible {
        loop {
            // The campaign itself reports a cluster that does not answer.
            let Err(_) = self.watch().await;
            tokio::time::sleep(AGAIN).await;
        }
    }

    async fn watch(&mut self) -> Result<Infallible, Error> {
        let range = KeyRange::Prefix(format!("_/election/{}/", self.name).into());
        let (mut queue, mut changes) = self.session.kv().list_and_watch(range).await?;
        loop {
            if let Some(winner) = queue.iter().min_by_key(|entry| entry.created) {
                self.tell(winner);
            }
            let change = changes.next().await?;
            queue.retain(|entry| entry.key != change.key());
            if let KeyEvent::Put(entry) = change {
                queue.push(entry);
            }
        }
    }

    fn tell(&mut self, winner: &KeyValue) {
        let token = winner.created;
        if winner.lease == self.session.lease() || self.named.replace(token) == Some(token) {
            return;
        }
        let holder = String::from_utf8_lossy(&winner.value);
        let hint = match holder == self.site {
            true => {
                "that is another process with this site's name, or an earlier one whose claim has yet to end; "
            }
            false => "",
        };
        tracing::info!(
            "election {:?} is held by {holder:?}, fencing token {token}; {hint}a different program needs its own --name",
            self.name
        );
    }
}
