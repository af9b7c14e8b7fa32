//! Leadership that can be relied on: a claim with a token and an end.
//!
//! [`Leadership`] is held by code that acts as the only leader. As long as one is held, a hand-over of
//! the lead waits for it to be dropped: so what it protects has stopped here before
//! it begins elsewhere. When the claim is lost instead, by a cut, a pause or an election,
//! [`Leadership::lost`] says so in time; what a machine that was paused cannot know, the token
//! makes harmless.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use raft::{LeadershipToken, Lease, LeaseEpoch};
use replica::{Availability, WorkState};
use tokio::sync::watch;

use crate::clock;
use crate::error::{Error, Result};
use crate::kv::Kv;
use crate::messaging::Messaging;
use crate::node::RaftNode;
use crate::node::shared::{Holder, Shared};
use crate::tenure::{Entered, Leases, Tenure, WriteFence};
use crate::watchdog::{Running, Watched};

/// How long a hand-over or shutdown lets work finish before it cancels that, or gives up on a [`Leadership`].
pub const FINISH_TIMEOUT: Duration = Duration::from_secs(10);

/// The right to act as the only leader, with its fencing token.
///
/// [`RaftNode::try_lead`] passes one to its work. To manage it yourself, call [`RaftNode::leadership`], and drop the value
/// as soon as it is [`lost`](Self::lost), because a hand-over waits for that.
///
/// ```no_run
/// # async fn example(node: raft_over_mqtt::RaftNode) -> raft_over_mqtt::Result<()> {
/// let leadership = node.leadership().await?;
/// println!("act with token {}", leadership.token());
/// tokio::select! {
///     () = leadership.lost() => println!("stop at once"),
///     () = async { /* what only one may do */ } => {}
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Leadership {
    shared: Arc<Shared>,
    tenure: Arc<Tenure>,
    work: Arc<LeaderWork>,
    kv: Box<Kv>,
    messaging: Messaging,
    /// Set once the work looks out for a request to stop. The leadership then lasts through a hand-over.
    finisher: OnceLock<watch::Receiver<()>>,
    /// Delays a hand-over. Dropped last, since that wakes the driver.
    _holder: Holder,
}

impl Leadership {
    /// Returns the fencing token, which is higher than that of every earlier leader.
    ///
    /// Pass it to each resource that you change. A resource that rejects tokens lower than the highest it has seen is
    /// safe even from a leader that was paused and has not noticed that it was replaced.
    pub fn token(&self) -> LeadershipToken {
        self.tenure.fence.epoch.token()
    }

    /// Declares that work is running which cannot be cancelled. A hand-over waits for it, however long.
    #[doc(hidden)]
    pub fn running(&self) -> Running {
        self.shared.watchdog.watch(Arc::clone(&self.work) as _)
    }

    /// Ties this thread's ordinary writes and publishes to this leadership.
    pub(crate) fn enter(&self) -> Entered {
        self.tenure.enter()
    }

    /// Returns the cluster's keys, for writes that must never follow those of the next leader.
    ///
    /// Writes fail with [`Error::LeadershipLost`] once the lease has ended or this value is dropped. They still succeed
    /// while a hand-over waits for the work. A write that is in progress at the end fails with [`Error::Unknown`]: it is
    /// applied before the next leader starts, or never.
    ///
    /// ```no_run
    /// # async fn example(node: raft_over_mqtt::RaftNode) -> raft_over_mqtt::Result<()> {
    /// node.try_lead(async |leadership| {
    ///     leadership.kv().put_str("poller", node.name()).await?;
    ///     Ok(())
    /// })
    /// .await
    /// # }
    /// ```
    pub fn kv(&self) -> Kv {
        Kv::clone(&self.kv)
    }

    /// Returns the node's MQTT client, for messages that must not be sent once another node may lead.
    ///
    /// A publish fails with [`Error::LeadershipLost`] once the lease has ended or this value is dropped. One that is
    /// waiting for the broker then fails too, and is never sent again, although the broker may already have it.
    ///
    /// **A message that was written to the socket in time cannot be recalled,** so a stalled link can still deliver it
    /// after the successor's. If the receiver must rule that out, send it the [`token`](Self::token).
    pub fn messaging(&self) -> Messaging {
        self.messaging.during(Arc::clone(&self.tenure))
    }

    /// Returns whether this node is still the only leader.
    pub fn is_held(&self) -> bool {
        self.remaining() > Duration::ZERO
    }

    /// Returns how long the leadership lasts if it is not renewed, or zero if it is lost.
    ///
    /// A hand-over or a change to a shorter lease can end it sooner.
    pub fn remaining(&self) -> Duration {
        let lease = self.own_lease(self.shared.current_leases());
        lease.map_or(Duration::ZERO, |lease| lease.until.since(clock::now()))
    }

    /// Waits until the leadership is lost, because its lease has ended or a hand-over has begun.
    ///
    /// A hand-over waits up to ten seconds for this value to be dropped.
    pub async fn lost(&self) {
        let mut leases = self.shared.leases();
        loop {
            let Some(lease) = self.own_lease(*leases.borrow_and_update()) else {
                return;
            };
            tokio::select! {
                () = clock::sleep_until(lease.until) => {}
                changed = leases.changed() => if changed.is_err() { return },
            }
        }
    }

    /// Returns whether the work should stop, because a hand-over or shutdown has begun.
    ///
    /// From the first call on, either gives the work ten seconds to return before it is cancelled, so call this before the first
    /// step. Work that returns on request starts again when the node next leads. It is still cut off if the lease ends.
    pub fn is_stop_requested(&self) -> bool {
        self.finisher
            .get_or_init(|| self.shared.finishers.subscribe());
        let is_requested = self.is_ending();
        if is_requested {
            self.tell_to_stop();
        }
        is_requested
    }

    /// Records that the work knows of its end.
    pub(crate) fn tell_to_stop(&self) {
        self.tenure.was_told_to_stop.store(true, Ordering::Relaxed);
    }

    /// Whether the lead is lost, or a hand-over or shutdown has begun.
    pub(crate) fn is_ending(&self) -> bool {
        !self.shared.current_lease().is_some_and(|it| self.owns(it))
    }

    fn owns(&self, lease: Lease) -> bool {
        lease.epoch == self.tenure.fence.epoch && !self.tenure.fence.is_closed()
    }

    pub(crate) fn was_told_to_stop(&self) -> bool {
        self.tenure.was_told_to_stop.load(Ordering::Relaxed)
    }

    /// Waits until [`is_stop_requested`](Self::is_stop_requested). This method is cancel safe.
    pub async fn stop_requested(&self) {
        let mut leases = self.shared.leases();
        while !self.is_stop_requested() {
            tokio::select! {
                _ = leases.changed() => {}
                () = self.lost() => {}
            }
        }
    }

    fn own_lease(&self, leases: Leases) -> Option<Lease> {
        let finishing = leases.finishing.filter(|_| self.finisher.get().is_some());
        let lease = leases.leading.or(finishing)?;
        (self.owns(lease) && (lease.from..lease.until).contains(&clock::now())).then_some(lease)
    }
}

impl Drop for Leadership {
    fn drop(&mut self) {
        self.tenure.fence.close();
    }
}

/// The work under one lease.
#[derive(Debug)]
struct LeaderWork(Weak<Shared>, LeaseEpoch);

impl Watched for LeaderWork {
    fn state(&self) -> WorkState {
        let (Some(shared), now) = (self.0.upgrade(), clock::now()) else {
            return WorkState::Uncovered;
        };
        let leases = shared.current_leases();
        if !(leases.exclusive).is_some_and(|it| it.epoch == self.1 && now < it.until) {
            return WorkState::Uncovered;
        }
        let availability = shared.work().availability(now);
        WorkState::Covered {
            is_stalled: matches!(
                availability,
                Availability::Stalled | Availability::Unresponsive
            ),
            is_awaited: leases.leading.is_none(),
        }
    }

    fn on_overrun(&self) {
        if let Some(shared) = self.0.upgrade() {
            shared.work().history.back_off(clock::now());
            shared.save_work();
        }
    }
}

/// # Holding the lead yourself
impl RaftNode {
    /// Waits until this node is the only leader. Most programs use [`try_lead`](Self::try_lead) instead.
    ///
    /// # Errors
    /// Fails if the node stops first.
    pub async fn leadership(&self) -> Result<Leadership> {
        if self.is_passive() {
            return self.next_leadership().await;
        }
        self.shared().work().history.on_lead_wanted();
        self.wake();
        let leadership = self.next_leadership().await?;
        let starts_work = self.shared().work().history.on_lead_granted(clock::now());
        if starts_work {
            self.shared().save_work();
        }
        Ok(leadership)
    }

    async fn next_leadership(&self) -> Result<Leadership> {
        let mut leases = self.shared().leases();
        loop {
            let may_start = !self.shared().work().history.is_stopping();
            let lease = leases.borrow_and_update().leading.filter(|_| may_start);
            // Hold before checking, so that a hand-over that begins in between sees the holder.
            let holder = self.shared().hold();
            if let Some(lease) = self.shared().current_lease().filter(|_| may_start) {
                let fence = WriteFence::new(lease.epoch);
                return Ok(Leadership {
                    shared: Arc::clone(self.shared()),
                    kv: Box::new(self.kv().fenced_by(fence.clone())),
                    messaging: self.messaging(),
                    work: Arc::new(LeaderWork(Arc::downgrade(self.shared()), lease.epoch)),
                    tenure: Arc::new(Tenure {
                        node: self.shared().address(),
                        leases: self.shared().leases.clone(),
                        fence,
                        watchdog: self.shared().watchdog.clone(),
                        was_told_to_stop: AtomicBool::new(false),
                    }),
                    finisher: OnceLock::new(),
                    _holder: holder,
                });
            }
            drop(holder);
            let begins = lease.map(|lease| lease.from);
            let begins = begins.filter(|from| clock::now() < *from);
            let wait = async {
                match begins {
                    Some(from) => clock::sleep_until(from).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = wait => {}
                changed = leases.changed() => changed.map_err(|_| Error::Closed)?,
                stopped = self.stopped() => {
                    return Err(stopped.err().map_or(Error::Closed, Error::Ended));
                }
            }
        }
    }
}
