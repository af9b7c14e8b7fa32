//! Giving a service's claim up when more is to be done than to end its session: after a failed demotion, and in place
//! of an mqraft that was killed.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use host::address;
use host::process::reexec::ORPHANED;
use raft_over_mqtt::__private::Queue;
use raft_over_mqtt::Error;
use raft_over_mqtt::kv::{Condition, KeyRange, Kv, Target, Transaction};
use raft_over_mqtt::service::ServiceState;

use super::contact::AGAIN;
use super::settings::Settings;
use crate::exit::{Exit, Failure};
use crate::settings::Connection;

/// How long the release may take on a fast link. A service manager starts mqraft again only afterwards.
const PATIENCE: Duration = Duration::from_secs(2);

/// A claim whose mqraft was killed, and whose program has ended.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Orphaned {
    token: u64,
    demotion_code: u8,
}

impl Orphaned {
    /// The claim that this process is to release, if a watchdog has started it for that.
    pub(crate) fn from_env() -> Option<Orphaned> {
        let value = std::env::var(ORPHANED).ok()?;
        let (token, code) = value.split_once(',')?;
        Some(Orphaned {
            token: token.parse().ok()?,
            demotion_code: code.parse().ok()?,
        })
    }

    /// Releases the claim, as a client. If that fails, the claim expires.
    pub(crate) async fn release(
        self,
        settings: &Settings,
        connection: &Connection,
    ) -> Result<(), Failure> {
        let orphaned_at = SystemTime::now();
        address::remove(settings.resources.addresses()).map_err(|error| {
            Failure::new(
                Exit::Stopped,
                format!("cannot remove the address, so it has to expire with the claim: {error}"),
            )
        })?;
        let timeout = raft_over_mqtt::config::Timeout::overall(PATIENCE).or_longer();
        let client = connection.client(timeout).await?;
        let released = self.release_at(&client.kv(), settings, orphaned_at).await;
        client.close().await;
        Ok(released?)
    }

    async fn release_at(
        self,
        kv: &Kv,
        settings: &Settings,
        orphaned_at: SystemTime,
    ) -> Result<(), Error> {
        let name = &settings.name;
        // A later mqraft of this machine may have the same token in a cluster that was founded since.
        let is_earlier = |ms| UNIX_EPOCH + Duration::from_millis(ms) <= orphaned_at;
        let is_ours = kv.service(name).await?.is_some_and(|service| {
            service.token == Some(self.token)
                && service.machine.as_ref() == Some(&settings.node)
                && service.since_ms.is_some_and(is_earlier)
        });
        if !is_ours {
            return Ok(());
        }
        if let Some(why) = settings.blocking_fault(self.demotion_code) {
            return block(kv, name, &why).await;
        }
        let queue = kv.list(queue_of(name)).await?.pairs;
        if let Some(entry) = queue.iter().find(|entry| entry.created == self.token) {
            if !settings.resources.addresses().is_empty() {
                let is_held = Condition::equal(entry.key.clone(), Target::Created(self.token));
                kv.transact(Transaction::when(
                    [is_held],
                    [address::clear_lingering(name)],
                ))
                .await?;
            }
            kv.revoke(entry.lease).await?;
            tracing::info!("mqraft has ended, and so has the program: released election {name:?}");
        }
        Ok(())
    }
}

/// Stops the service on all machines until an operator starts it.
pub(super) async fn block(kv: &Kv, name: &str, why: &str) -> Result<(), Error> {
    kv.block_service(name, why).await?;
    tracing::error!(
        "service {name:?} is blocked: {why}. Undo by hand what the command should have undone, then run `mqraft service start` with the service's name"
    );
    Ok(())
}

/// Blocks the service, and returns once an operator has started it again.
pub(super) async fn block_until_started(kv: &Kv, name: &str, why: &str) {
    while block(kv, name, why).await.is_err() {
        tokio::time::sleep(AGAIN).await;
    }
    while until_unblocked(kv, name).await.is_err() {
        tokio::time::sleep(AGAIN).await;
    }
}

async fn until_unblocked(kv: &Kv, name: &str) -> Result<(), Error> {
    let mut services = kv.watch_services().await?;
    let is_blocked = |it: &raft_over_mqtt::service::ServiceStatus| {
        it.name == name && it.state == ServiceState::Blocked
    };
    while services.list().iter().any(is_blocked) {
        services.changed().await?;
    }
    Ok(())
}

/// Blocks the service, and returns once the standbys have heard of it and left the queue.
pub(super) async fn block_and_clear(kv: &Kv, name: &str, why: &str) -> Result<(), Error> {
    block(kv, name, why).await?;
    loop {
        let (queue, mut changes) = kv.list_and_watch(queue_of(name)).await?;
        if queue.len() <= 1 {
            return Ok(());
        }
        changes.next().await?;
    }
}

fn queue_of(name: &str) -> KeyRange {
    KeyRange::Prefix(format!("{}{name}/", Queue::Election.root()).into())
}
