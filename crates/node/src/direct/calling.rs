//! Calling other nodes, again and again. Both ends call, so one reachable direction is enough, and a node that starts
//! is connected at once.

use std::time::Duration;

use mqtt::Options;
use mqtt::direct::{Hub, Met};
use tokio::time::{Instant, sleep};

use super::book::Entry;
use crate::log::Log;

/// The pause after a call doubles from the first to the usual one.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const USUAL_PAUSE: Duration = Duration::from_millis(500);

/// After so long without a connection, a node is probably out of reach for good, and the pause is longer.
const LONG_ABSENCE: Duration = Duration::from_mins(2);
const LONG_PAUSE: Duration = Duration::from_secs(5);

/// A connection that has lasted so long starts the pauses anew.
const LASTING: Duration = Duration::from_secs(2);

/// How often an address is tried that led to this node itself: a name may come to mean another machine.
const ITSELF_PAUSE: Duration = Duration::from_mins(1);

struct Pauses {
    next: Duration,
    failing_since: Instant,
}

impl Pauses {
    fn new() -> Pauses {
        Pauses {
            next: FIRST_PAUSE,
            failing_since: Instant::now(),
        }
    }

    /// `connected_at`: since when there was a connection, if there was one.
    async fn wait(&mut self, connected_at: Option<Instant>) {
        if connected_at.is_some_and(|at| at.elapsed() >= LASTING) {
            *self = Pauses::new();
        }
        let longest = match self.failing_since.elapsed() < LONG_ABSENCE {
            true => USUAL_PAUSE,
            false => LONG_PAUSE,
        };
        sleep(self.next).await;
        self.next = longest.min(2 * self.next);
    }
}

/// Calls a node at the addresses that it has announced, while there is no connection with it. Failures are normal behind
/// NAT or a firewall, and are no warning.
pub(super) async fn call_learned(hub: Hub, options: Options, entry: Entry) {
    let (id, mut pauses) = (entry.key.to_bytes(), Pauses::new());
    loop {
        let since = Instant::now();
        hub.apart_from(id).await;
        if since.elapsed() >= LASTING {
            pauses = Pauses::new();
        }
        let since = Instant::now();
        let called = hub.call(&options, entry.addresses.clone(), Some(id)).await;
        if let Err(reason) = &called {
            tracing::debug!("no direct path to {:?}: {reason}", entry.addresses);
        }
        pauses.wait(called.is_ok().then_some(since)).await;
    }
}

/// Keeps a connection with the node at an address that the user gave.
pub(super) async fn call_given(hub: Hub, options: Options, log: Log) {
    let mut pauses = Pauses::new();
    // Whether the last failure that was logged was a refusal.
    let mut told = None;
    loop {
        let since = Instant::now();
        let called = hub.call_named(&options).await;
        match &called {
            Ok(Met::Itself) => sleep(ITSELF_PAUSE).await,
            Ok(Met::Peer) => told = None,
            Err(reason) => {
                if told.replace(reason.is_permanent()) != Some(reason.is_permanent()) {
                    log.warn(&format!("{}: {reason}; retrying", options.broker));
                }
            }
        }
        pauses.wait(called.is_ok().then_some(since)).await;
    }
}
