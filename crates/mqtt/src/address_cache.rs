//! The last addresses of each broker's name, for the time in which the name cannot be looked up.
//!
//! The service that fails over may be the site's name server. It then cannot start until its node has found the broker.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use litemap::LiteMap;
use tokio::time::timeout;

use crate::reason::{DisconnectReason, LOOKING_UP};

/// How long a lookup is waited for if the name has an earlier answer.
const PATIENCE_IF_KNOWN: Duration = Duration::from_secs(1);

type Found = Result<Vec<SocketAddr>, DisconnectReason>;

/// The last answer for each host and port. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct AddressCache(Arc<Mutex<LiteMap<String, Entry>>>);

#[derive(Debug, Default)]
struct Entry {
    addresses: Vec<SocketAddr>,
    /// A lookup is still running after its caller has gone on.
    is_looking_up: bool,
}

impl AddressCache {
    /// Reads the output of [`AddressCache::to_text`], and skips whatever it cannot read.
    pub fn from_text(text: &str) -> AddressCache {
        let cache = AddressCache::default();
        for line in text.lines() {
            let mut words = line.split_whitespace();
            let Some(name) = words.next() else { continue };
            let addresses = words.filter_map(|word| word.parse().ok()).collect();
            cache
                .entries()
                .entry(name.to_owned())
                .or_default()
                .addresses = addresses;
        }
        cache
    }

    /// Returns a line for each name, with its addresses. Names that need no name server are left out.
    pub fn to_text(&self) -> String {
        let mut text = String::new();
        for (name, entry) in self.entries().iter() {
            let is_local = entry.addresses.iter().all(|it| it.ip().is_loopback());
            if !is_local && name.parse::<SocketAddr>().is_err() {
                let mut addresses = Vec::from_iter(entry.addresses.iter().map(ToString::to_string));
                addresses.sort_unstable();
                text += &format!("{name} {}\n", addresses.join(" "));
            }
        }
        text
    }

    fn entries(&self) -> MutexGuard<'_, LiteMap<String, Entry>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the answer of `lookup`, or the last answer if that fails or is slow. A slow answer serves the next call.
    pub(crate) async fn look_up(
        &self,
        name: String,
        lookup: impl Future<Output = Found> + Send + 'static,
        patience: Duration,
    ) -> Found {
        let known = {
            let mut entries = self.entries();
            let entry = entries.entry(name.clone()).or_default();
            if std::mem::replace(&mut entry.is_looking_up, true) && !entry.addresses.is_empty() {
                return Ok(entry.addresses.clone());
            }
            entry.addresses.clone()
        };
        let cache = self.clone();
        let task = crate::rt::spawn(async move {
            let found = lookup.await;
            let mut entries = cache.entries();
            let entry = entries.entry(name).or_default();
            entry.is_looking_up = false;
            if let Ok(addresses) = &found {
                entry.addresses.clone_from(addresses);
            }
            found
        });
        let patience = match known.is_empty() {
            true => patience,
            false => patience.min(PATIENCE_IF_KNOWN),
        };
        match timeout(patience, task).await {
            Ok(Ok(Ok(addresses))) => Ok(addresses),
            _ if !known.is_empty() => Ok(known),
            Ok(Ok(Err(reason))) => Err(reason),
            Ok(Err(_)) | Err(_) => Err(DisconnectReason::ConnectTimeout {
                timeout: patience,
                doing: LOOKING_UP,
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use tokio::sync::oneshot;

    use super::*;

    const NAME: &str = "broker.example:1883";

    fn found(host: u8) -> Vec<SocketAddr> {
        vec![SocketAddr::from(([192, 0, 2, host], 1883))]
    }

    async fn look_up(
        cache: &AddressCache,
        lookup: impl Future<Output = Found> + Send + 'static,
    ) -> Option<Vec<SocketAddr>> {
        let patience = Duration::from_millis(50);
        cache.look_up(NAME.to_owned(), lookup, patience).await.ok()
    }

    #[tokio::test]
    async fn the_last_answer_replaces_a_failed_lookup_also_after_a_restart() {
        let (cache, failed) = (AddressCache::default(), || {
            ready(Err(DisconnectReason::TakenOver))
        });
        assert_eq!(look_up(&cache, failed()).await, None);
        assert_eq!(look_up(&cache, ready(Ok(found(1)))).await, Some(found(1)));
        assert_eq!(look_up(&cache, ready(Ok(found(2)))).await, Some(found(2)));
        assert_eq!(look_up(&cache, failed()).await, Some(found(2)));
        let restarted = AddressCache::from_text(&(cache.to_text() + "\n\0 damaged\n"));
        assert_eq!(look_up(&restarted, failed()).await, Some(found(2)));
    }

    #[tokio::test]
    async fn a_slow_lookup_runs_once_and_serves_a_later_attempt() {
        let cache = AddressCache::from_text(&format!("{NAME} 192.0.2.1:1883"));
        let (answer, answered) = oneshot::channel();
        let slow = async { Ok(answered.await.unwrap()) };
        assert_eq!(look_up(&cache, slow).await, Some(found(1)));
        assert_eq!(look_up(&cache, ready(Ok(found(3)))).await, Some(found(1)));
        answer.send(found(2)).unwrap();
        tokio::task::yield_now().await;
        assert_eq!(cache.to_text(), format!("{NAME} 192.0.2.2:1883\n"));
    }

    #[test]
    fn only_names_that_need_a_name_server_are_stored() {
        let text =
            "192.0.2.1:1 192.0.2.1:1\n[2001:db8::1]:1 [2001:db8::1]:1\nlocalhost:1 127.0.0.1:1";
        assert_eq!(AddressCache::from_text(text).to_text(), "");
    }
}
