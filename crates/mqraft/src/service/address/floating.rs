//! The addresses of a service during one claim.

use std::convert::Infallible;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use raft_over_mqtt::{Action, Bytes, Error, Fence, KeyRange, SERVICES, Session, Time, sleep_until};
use service::Timing;

use super::announce::{self, announce};
use super::interface::Interface;
use super::lifetime::{LONGEST, Lifetimes, gone_after, refresh_after};
use super::netlink;
use super::spec::Address;

/// For so long after an address was added, each refresh announces it again: a frame may be lost, or a port still blocked.
const ANNOUNCING: Duration = Duration::from_secs(5);

/// How often it is announced after that, for neighbours that were cut off.
const REMINDER: Duration = Duration::from_secs(60);

/// Dropped, it removes the addresses.
pub(crate) struct Floating {
    service: String,
    fence: Fence,
    /// The last holder's addresses are gone, and the key says how long ours may linger.
    has_waited: bool,
    lifetimes: Lifetimes,
    kernel: Arc<Mutex<Kernel>>,
}

/// The part that calls the kernel, on another thread.
#[derive(Default)]
struct Kernel {
    /// Empty once they are removed, so that a refresh that comes late adds nothing.
    addresses: Vec<Address>,
    socket: Option<OwnedFd>,
    added: Option<Added>,
}

#[derive(Clone, Copy)]
struct Added {
    since: Time,
    announced: Time,
    expires: Time,
}

impl Floating {
    pub(crate) fn new(
        addresses: &[Address],
        service: &str,
        fence: &Fence,
        timing: Timing,
    ) -> Floating {
        Floating {
            service: service.to_owned(),
            fence: fence.clone(),
            has_waited: false,
            lifetimes: Lifetimes::under(timing),
            kernel: Arc::new(Mutex::new(Kernel {
                addresses: addresses.to_vec(),
                ..Kernel::default()
            })),
        }
    }

    /// Waits until no other machine can have the addresses. `won_at` is when the claim became ours.
    pub(crate) async fn await_predecessor(&mut self, won_at: Time) -> Result<(), Error> {
        let (key, own) = (
            lingering_key(&self.service),
            self.lifetimes.lingering.as_micros(),
        );
        let stored = self.fence.session().kv().get(key.clone()).await?;
        let parse = |value: &[u8]| str::from_utf8(value).ok()?.parse().ok();
        let theirs =
            Duration::from_micros(stored.map_or(0, |pair| parse(&pair.value).unwrap_or(u64::MAX)))
                .min(gone_after(LONGEST));
        if raft_over_mqtt::now() < won_at + theirs {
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

    /// Adds the addresses, or prolongs them, as soon as the claim allows. Returns when to do so again.
    pub(crate) async fn refresh(&self) -> Result<Duration, String> {
        assert!(
            self.has_waited,
            "an address is added only after its predecessor has gone"
        );
        let mut renewals = self.fence.session().watch_until();
        loop {
            let (kernel, session, lifetimes) = (
                Arc::clone(&self.kernel),
                self.fence.session().clone(),
                self.lifetimes,
            );
            let refreshed =
                tokio::task::spawn_blocking(move || lock(&kernel).refresh(&session, lifetimes));
            if let Some(seconds) = refreshed.await.map_err(|error| error.to_string())?? {
                return Ok(refresh_after(seconds));
            }
            renewals
                .changed()
                .await
                .map_err(|_| "the claim has ended".to_owned())?;
        }
    }

    /// Keeps the addresses. A lost interface makes the machine unfit through its requirement.
    pub(crate) async fn keep(&self) -> Infallible {
        let mut fault = None;
        loop {
            let refreshed = self.refresh().await;
            let before = std::mem::replace(&mut fault, refreshed.clone().err());
            if let Some(why) = fault.as_ref().filter(|_| before != fault) {
                tracing::warn!("{why}");
            }
            tokio::time::sleep(refreshed.unwrap_or(refresh_after(1))).await;
        }
    }

    /// Returns when the addresses are gone, and the next machine need not wait for them.
    pub(crate) async fn withdraw(self) {
        let kernel = Arc::clone(&self.kernel);
        if !matches!(
            tokio::task::spawn_blocking(move || lock(&kernel).remove()).await,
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
        lock(&self.kernel).remove();
    }
}

impl Kernel {
    /// Returns the lifetime in seconds; `None` if too little of the claim is left.
    fn refresh(&mut self, session: &Session, lifetimes: Lifetimes) -> Result<Option<u32>, String> {
        let failed = |address: &Address, why| format!("cannot add the address {address}: {why}");
        let interfaces = self
            .addresses
            .iter()
            .map(|it| Interface::of(it).map_err(|why| failed(it, why)));
        let interfaces = interfaces.collect::<Result<Vec<_>, _>>()?;
        let allowed = || lifetimes.allowed(raft_over_mqtt::now(), session.until()?);
        let Some(seconds) = allowed() else {
            return Ok(None);
        };
        let mut all = self.addresses.iter().zip(&interfaces);
        let added = all.try_for_each(|(address, on)| {
            on.add(address, seconds)
                .map_err(|error| failed(address, error.to_string()))
        });
        match allowed() {
            Some(still) if still >= seconds => added?,
            // This thread was held up, so the lifetime has begun later than it was chosen.
            Some(_) => return self.refresh(session, lifetimes),
            None => {
                return remove(&self.addresses)
                    .map(|()| None)
                    .map_err(|error| error.to_string());
            }
        }
        self.announce_if_due(&interfaces, seconds);
        Ok(Some(seconds))
    }

    fn announce_if_due(&mut self, interfaces: &[Interface], seconds: u32) {
        let now = raft_over_mqtt::now();
        let unbroken = self.added.filter(|added| now < added.expires);
        let added = self.added.insert(unbroken.unwrap_or(Added {
            since: now,
            announced: now,
            expires: now,
        }));
        added.expires = now + Duration::from_secs(seconds.into());
        if added.announced.since(added.since) > ANNOUNCING && now.since(added.announced) < REMINDER
        {
            return;
        }
        added.announced = now;
        for (address, Interface { name, link, .. }) in self.addresses.iter().zip(interfaces) {
            let socket = self.socket.take().map_or_else(announce::socket, Ok);
            match socket
                .and_then(|socket| announce(self.socket.insert(socket), link, name, address.ip))
            {
                _ if unbroken.is_some() => {}
                Ok(()) => tracing::info!("added the address {address} to {name}"),
                Err(error) => tracing::warn!(
                    "added the address {address} to {name}, but cannot announce it: {error}"
                ),
            }
        }
    }

    /// Returns whether the addresses are gone.
    fn remove(&mut self) -> bool {
        let addresses = std::mem::take(&mut self.addresses);
        let removed = remove(&addresses);
        for address in &addresses {
            match &removed {
                Ok(()) if self.added.is_none() => {}
                Ok(()) => tracing::info!("removed the address {address}"),
                Err(error) => tracing::error!(
                    "cannot remove the address {address}, so it has to expire: {error}"
                ),
            }
        }
        removed.is_ok()
    }
}

fn lock(kernel: &Mutex<Kernel>) -> MutexGuard<'_, Kernel> {
    kernel.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Removes these addresses from all interfaces, unless they are the machine's own.
pub(crate) fn remove(addresses: &[Address]) -> io::Result<()> {
    for address in addresses {
        let mut ours = netlink::list()?
            .into_iter()
            .filter(|it| it.ip == address.ip && it.seconds <= LONGEST);
        ours.try_for_each(netlink::Assigned::remove)?;
    }
    Ok(())
}

/// The write by which the holder says that it has removed its addresses.
pub(crate) fn clear_lingering(service: &str) -> Action {
    Action::Delete(KeyRange::Key(lingering_key(service)))
}

/// Its value is for how many microseconds after its claim the last holder's addresses may be there.
fn lingering_key(service: &str) -> Bytes {
    format!("{SERVICES}{service}/address").into()
}
