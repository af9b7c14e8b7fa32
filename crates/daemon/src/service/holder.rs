//! Logs the holders of the claim that this machine waits for.

use std::time::Duration;

use raft_over_mqtt::__private::Queue;
use raft_over_mqtt::__private::reserved::LOCK_HOLDERS;
use raft_over_mqtt::coordination::Session;
use raft_over_mqtt::kv::{Action, KeyEvent, KeyRange, KeyValue, LeaseId, Transaction};
use raft_over_mqtt::{Bytes, Error};

use super::settings::Settings;

/// After how long the holder of a lock writes its machine's name.
const SIGN_AFTER: Duration = Duration::from_millis(500);

/// How many holders of a semaphore are named.
const MAX_NAMED: usize = 8;

/// How long to wait before a queue that could not be read is read again.
const AGAIN: Duration = Duration::from_secs(5);

/// Awaits `campaign`, and meanwhile logs each holder of the election.
pub(super) async fn name_winners<T>(
    session: &Session,
    settings: &Settings,
    campaign: impl Future<Output = T>,
) -> T {
    let mut winners = Winners {
        session,
        settings,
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
        let holders = lock_holders(session, name, permits).await;
        tracing::warn!("waiting for lock {name:?}{holders}");
        std::future::pending::<!>().await
    };
    tokio::select! {
        biased;
        outcome = acquire => outcome,
        never = tell => match never {},
    }
}

/// The holders of a lock, to be appended to a message; nothing if they cannot be read.
pub(super) async fn lock_holders(session: &Session, name: &str, permits: u32) -> String {
    let range = KeyRange::Prefix(format!("{}{name}/", Queue::Lock.root()).into());
    let listed = session.kv().list(range).await;
    let mut queue = listed.map_or(Vec::new(), |list| list.pairs);
    queue.retain(|entry| entry.lease != session.lease());
    queue.sort_by_key(|entry| entry.created);
    let mut holders = String::new();
    for entry in queue.iter().take(MAX_NAMED.min(permits as usize)) {
        let KeyValue { lease, created, .. } = entry;
        let machine = session.kv().get(machine_key(*lease)).await.ok().flatten();
        let name = machine
            .as_ref()
            .map(|machine| &machine.value[..])
            .or(owner(entry));
        let by = name.map(|name| format!("by {:?} ", String::from_utf8_lossy(name)));
        let by = by.unwrap_or_default();
        holders += &format!("; held {by}under lease {lease}, fencing token {created}");
    }
    holders
}

/// The owner of a place that a JSON request has taken. The key of a session's place begins with its lease instead.
fn owner(entry: &KeyValue) -> Option<&[u8]> {
    let last = entry.key.rsplit(|byte| *byte == b'/').next()?;
    (!last.starts_with(format!("{:016x}-", entry.lease.0).as_bytes())).then_some(last)
}

/// Says which machine holds a lock under this session, once it has done so for a moment: the entries of a lock have no
/// room for names, and most locks are gone before anyone asks. Never ends.
pub(super) async fn sign_lock(session: &Session, machine: &str) -> ! {
    tokio::time::sleep(SIGN_AFTER).await;
    let put = Action::put_with(
        machine_key(session.lease()),
        machine.to_owned(),
        Some(session.lease()),
    );
    // Without it the holder is named by its lease.
    let transaction = Transaction::of([put]);
    let _ = session.kv().transact(transaction).await;
    std::future::pending().await
}

fn machine_key(lease: LeaseId) -> Bytes {
    format!("{LOCK_HOLDERS}{lease}").into()
}

struct Winners<'a> {
    session: &'a Session,
    settings: &'a Settings,
    /// The token of the winner that was named last.
    named: Option<u64>,
}

impl Winners<'_> {
    async fn follow(&mut self) -> ! {
        loop {
            // The campaign itself reports a cluster that does not answer.
            let Err(_) = self.watch().await;
            tokio::time::sleep(AGAIN).await;
        }
    }

    async fn watch(&mut self) -> Result<!, Error> {
        let name = &self.settings.name;
        let range = KeyRange::Prefix(format!("{}{name}/", Queue::Election.root()).into());
        let (mut queue, mut changes) = self.session.kv().list_and_watch(range).await?;
        loop {
            if let Some(winner) = queue.iter().min_by_key(|entry| entry.created) {
                self.log_winner(winner);
            }
            let change = changes.next().await?;
            queue.retain(|entry| entry.key != change.key());
            if let KeyEvent::Put(entry) = change {
                queue.push(entry);
            }
        }
    }

    fn log_winner(&mut self, winner: &KeyValue) {
        let token = winner.created;
        if winner.lease == self.session.lease() || self.named.replace(token) == Some(token) {
            return;
        }
        let holder = String::from_utf8_lossy(&winner.value);
        let hint = match holder == self.settings.node {
            true => {
                "that is another process with this machine's name, or an earlier one whose claim has yet to end; "
            }
            false => "",
        };
        let advice = match self.settings.is_child_of_node {
            true => "",
            false => " (to run a second service instead, use another --name)",
        };
        tracing::info!(
            "election {:?} is held by {holder:?}, fencing token {token}; {hint}this process waits as a standby{advice}",
            self.settings.name
        );
    }
}
