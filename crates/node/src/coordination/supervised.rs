//! Runs the work of a named election under a [`Watchdog`].

use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use raft::Time;
use replica::{Queue, WorkState};
use tokio::task::JoinSet;

use crate::boxed::boxed;
use crate::clock;
use crate::coordination::lock::Held;
use crate::kv::{KeyRange, Kv};
use crate::mutex::lock;
use crate::watchdog::{Watchdog, Watched};

/// The work of an election's winner.
struct Winner {
    held: Box<dyn Fn() -> bool + Send + Sync>,
    /// When the current call of the work's `poll` counts as a stall.
    stalls_at: Mutex<Option<Time>>,
    has_standby: AtomicBool,
}

impl Winner {
    fn is_stalled(&self) -> bool {
        lock(&self.stalls_at).is_some_and(|at| clock::now() >= at)
    }
}

impl Watched for Winner {
    fn state(&self) -> WorkState {
        let is_stalled = self.is_stalled();
        match (self.held)() {
            true => WorkState::Covered {
                is_stalled,
                is_awaited: is_stalled && self.has_standby.load(Ordering::Relaxed),
            },
            false => WorkState::Uncovered,
        }
    }
}

impl Kv {
    /// Returns whether a candidate waits behind the winner of an election. For the packages in other languages.
    #[doc(hidden)]
    pub async fn has_standby(&self, election: &str) -> bool {
        let Ok(queue) = Queue::Election.prefix(election) else {
            return false;
        };
        let entries = self.list(KeyRange::Prefix(queue)).await;
        entries.is_ok_and(|entries| entries.pairs.len() > 1)
    }

    /// Awaits `work`, which must drop the user's future once the election is lost.
    pub(crate) async fn supervise<C, T>(
        &self,
        (election, watchdog): (&str, &Watchdog),
        claim: &Arc<C>,
        held: fn(&C) -> &Held,
        work: impl Future<Output = T>,
    ) -> T
    where
        C: Send + Sync + 'static,
    {
        let Some(stall_timeout) = self.stall_timeout else {
            return work.await;
        };
        let claim = Arc::downgrade(claim);
        let winner = Arc::new(Winner {
            held: Box::new(move || claim.upgrade().is_some_and(|it| held(&it).is_held())),
            stalls_at: Mutex::default(),
            has_standby: AtomicBool::new(false),
        });
        let (kv, election, watched) = (self.clone(), election.to_owned(), Arc::clone(&winner));
        let _looking = JoinSet::from_iter([boxed(async move {
            loop {
                tokio::time::sleep(stall_timeout).await;
                let has_standby = watched.is_stalled() && kv.has_standby(&election).await;
                watched.has_standby.store(has_standby, Ordering::Relaxed);
            }
        })]);
        let mut work = pin!(work);
        poll_fn(|context| {
            *lock(&winner.stalls_at) = Some(clock::now() + stall_timeout);
            let _running = watchdog.watch(Arc::clone(&winner) as _);
            let poll = work.as_mut().poll(context);
            *lock(&winner.stalls_at) = None;
            poll
        })
        .await
    }
}
