//! The addresses of a service during one claim.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use raft_over_mqtt::__private::SERVICES;
use raft_over_mqtt::coordination::{Fence, Time, sleep_until};
use raft_over_mqtt::kv::{Action, KeyRange};
use raft_over_mqtt::service::Candidate;
use raft_over_mqtt::{Bytes, Error};
use service::Timing;

use super::changes::{Changed, Changes};
use super::held::{Held, Refreshed};
use super::lifetime::{LONGEST, Lifetimes, gone_after, refresh_after};
use super::spec::Address;

/// Dropped, it removes the addresses.
pub struct Floating {
    service: String,
    fence: Fence,
    /// The last holder's addresses are gone, and the key says how long ours may linger.
    has_waited: bool,
    lifetimes: Lifetimes,
    held: Arc<Mutex<Held>>,
}

impl Floating {
    /// Prepares the addresses of a service, without adding them yet.
    pub fn new(addresses: &[Address], service: &str, fence: &Fence, timing: Timing) -> Floating {
        Floating {
            service: service.to_owned(),
            fence: fence.clone(),
            has_waited: false,
            lifetimes: Lifetimes::under(timing),
            held: Arc::new(Mutex::new(Held::new(addresses))),
        }
    }

    /// Waits until no other machine can have the addresses. `won_at` is when the claim became ours.
    pub async fn await_predecessor(&mut self, won_at: Time) -> Result<(), Error> {
        let (key, own) = (
            lingering_key(&self.service),
            self.lifetimes.lingering.as_micros(),
        );
        let stored = self.fence.session().kv().get(key.clone()).await?;
        let parse = |value: &[u8]| str::from_utf8(value).ok()?.parse().ok();
        let theirs =
            Duration::from_micros(stored.map_or(0, |pair| parse(&pair.value).unwrap_or(u64::MAX)))
                .min(gone_after(LONGEST));
        if raft_over_mqtt::coordination::now() < won_at + theirs {
            tracing::info!("waiting {theirs:?} for the address to expire on the last machine");
            sleep_until(won_at + theirs).await;
        }
        if theirs.as_micros() != own {
            self.fence
                .write([Action::put(key, own.to_string())])
                .await?;
        }
        self.has_waited = true;
        Ok(())
    }

    /// Adds the addresses as soon as the claim allows.
    pub async fn add(&self) -> Result<(), String> {
        self.refresh(&Changed::default()).await.map(drop)
    }

    async fn refresh(&self, changed: &Changed) -> Result<Refreshed, String> {
        assert!(
            self.has_waited,
            "an address is added only after its predecessor has gone"
        );
        let mut renewals = self.fence.session().watch_until();
        loop {
            let (held, changed) = (Arc::clone(&self.held), changed.clone());
            let (session, lifetimes) = (self.fence.session().clone(), self.lifetimes);
            let allowed =
                move || lifetimes.allowed(raft_over_mqtt::coordination::now(), session.until()?);
            let refreshed =
                tokio::task::spawn_blocking(move || lock(&held).refresh(&changed, allowed));
            if let Some(refreshed) = refreshed.await.map_err(|error| error.to_string())?? {
                return Ok(refreshed);
            }
            renewals
                .changed()
                .await
                .map_err(|_| "the claim has ended".to_owned())?;
        }
    }

    /// Keeps the addresses, and reports why neighbours may not reach them. That stops nothing: a lost interface makes the
    /// machine unfit through its requirement, and a conflict would follow the service to any machine.
    pub async fn keep(&self, candidate: &Candidate) -> ! {
        let mut trouble = AddressTrouble {
            candidate,
            why: None,
        };
        let changes = Changes::subscribe().inspect_err(|error| {
            tracing::warn!("cannot follow changes of the interfaces, so neighbours may hear of them a minute late: {error}");
        });
        let mut changed = Changed::default();
        loop {
            let (pause, why) = match self.refresh(&changed).await {
                Ok(Refreshed { pause, conflict }) => (pause, conflict),
                Err(why) => (refresh_after(1), Some(why)),
            };
            trouble.set(why);
            match &changes {
                Ok(changes) => changed = changes.within(pause).await,
                Err(_) => tokio::time::sleep(pause).await,
            }
        }
    }

    /// Returns when the addresses are gone, and the next machine need not wait for them.
    pub async fn withdraw(self) {
        let held = Arc::clone(&self.held);
        if !matches!(
            tokio::task::spawn_blocking(move || lock(&held).remove()).await,
            Ok(true)
        ) {
            tokio::time::sleep(gone_after(LONGEST)).await;
        }
        if self.has_waited && !self.lifetimes.lingering.is_zero() {
            // If this fails, the next machine waits.
            let _ = self.fence.write([clear_lingering(&self.service)]).await;
        }
    }
}

impl Drop for Floating {
    fn drop(&mut self) {
        lock(&self.held).remove();
    }
}

/// The trouble that status shows. It ends with the claim.
struct AddressTrouble<'a> {
    candidate: &'a Candidate,
    why: Option<String>,
}

impl AddressTrouble<'_> {
    const SUBJECT: &'static str = "address";

    fn set(&mut self, why: Option<String>) {
        match &why {
            _ if why == self.why => return,
            Some(why) => tracing::warn!("{why}"),
            None => tracing::info!("the service's addresses are in order again"),
        }
        self.candidate.set_trouble(Self::SUBJECT, why.as_deref());
        self.why = why;
    }
}

impl Drop for AddressTrouble<'_> {
    fn drop(&mut self) {
        self.candidate.set_trouble(Self::SUBJECT, None);
    }
}

fn lock(held: &Mutex<Held>) -> MutexGuard<'_, Held> {
    held.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The write by which the holder says that it has removed its addresses.
pub fn clear_lingering(service: &str) -> Action {
    Action::Delete(KeyRange::Key(lingering_key(service)))
}

/// Its value is for how many microseconds after its claim the last holder's addresses may be there.
fn lingering_key(service: &str) -> Bytes {
    format!("{SERVICES}{service}/address").into()
}
