//! Contending for a lock or an election across outages: queue, lose the lease, queue again.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use replica::Failover;

use crate::coordination::lock::Held;
use crate::coordination::session::{RENEWALS, Session};
use crate::error::{Error, Result};
use crate::kv::Kv;

/// The pause after an attempt that failed.
const PAUSE: Duration = Duration::from_millis(500);

/// A grant that got no answer has twice the time at the next attempt, up to so many timeouts: a client cannot measure
/// the disks of the nodes.
const MAX_GRANT_TIMEOUTS: u32 = 4;

/// The highest number of renewals within a time to live.
const MAX_RENEWALS: u32 = 20;

/// The time to live of an election where no failover time is set.
const ELECTION_TTL: Duration = Duration::from_secs(5);

/// A lock or an election to contend for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Claim {
    /// A lock, or one permit of a semaphore. See [`Session::semaphore`].
    Lock {
        /// The lock's name.
        name: String,
        /// The number of holders that are allowed at once.
        permits: u32,
    },
    /// A named election. See [`Session::campaign`].
    Election {
        /// The election's name.
        name: String,
        /// The value that others see while this candidate is the winner.
        value: Bytes,
    },
}

/// Acquires a lock or wins an election again and again, and keeps waiting through outages.
///
/// Created by [`Kv::contend`]. Each attempt uses a new [`Session`], which ends when the [`Held`] is dropped.
///
/// ```no_run
/// use std::time::Duration;
/// use raft_over_mqtt::{Cluster, coordination::Claim};
///
/// # async fn example(cluster: Cluster) -> raft_over_mqtt::Result<()> {
/// let claim = Claim::Lock { name: "press-7".into(), permits: 1 };
/// let mut contender = cluster.kv().contend(claim, Duration::from_secs(5));
/// loop {
///     let held = contender.next().await?; // outlasts outages
///     println!("held with token {}", held.token());
///     held.lost().await;
/// }
/// # }
/// ```
#[derive(Debug)]
pub struct Contender {
    kv: Kv,
    claim: Claim,
    pub(crate) ttl: Duration,
    ttl_follows_link: bool,
    renewals: u32,
    /// Whether `next` retries after transient errors.
    retries: bool,
    /// The session of the present attempt, before it has joined the queue.
    session: Option<Session>,
    has_failed: bool,
    grant_timeouts: u32,
}

/// The result of one [`Contender::step`].
#[derive(Debug)]
pub enum Progress<H = Held> {
    /// An attempt has begun under this session. The next step joins the queue.
    Begun(Session),
    /// The claim is held.
    Held(H),
    /// Others hold the claim. Only [`Contender::try_step`] returns this.
    Occupied,
}

impl Contender {
    /// Makes the TTL a minimum, which grows on a slow link. See [`Kv::ttl_or_longer`].
    #[must_use]
    #[doc(hidden)]
    pub fn or_longer(self) -> Contender {
        Contender {
            ttl_follows_link: true,
            ..self
        }
    }

    /// Makes [`next`](Self::next) return transient errors too, until it has lost a place in the queue once.
    ///
    /// This reports a cluster that was never reachable, but still waits through later outages.
    #[must_use]
    #[doc(hidden)]
    pub fn failing_at_first(self) -> Contender {
        Contender {
            retries: false,
            ..self
        }
    }

    /// Sets the number of renewals per TTL, from 3 to 20. More renewals survive a longer outage, but cost more
    /// messages.
    ///
    /// The default is 3, or up to 6 for an election with a short failover time.
    #[must_use]
    #[doc(hidden)]
    pub fn with_renewals(self, renewals: u32) -> Contender {
        let renewals = renewals.clamp(RENEWALS, MAX_RENEWALS);
        Contender { renewals, ..self }
    }

    /// Waits until the claim is held, and joins the queue again after an outage.
    ///
    /// This method is cancel safe: dropping the future leaves the queue.
    ///
    /// # Errors
    /// Only errors that are not [transient](Error::is_transient): [`Error::Refused`] for an invalid name or number of
    /// permits, [`Error::Full`], and [`Error::Closed`] once the node or client has stopped.
    pub async fn next(&mut self) -> Result<Held> {
        loop {
            match self.step().await {
                Ok(Progress::Held(held)) => return Ok(held),
                Ok(_) => {}
                Err(error) => self.ignore_transient(error)?,
            }
        }
    }

    /// Returns the error of a step, unless `next` is to try again after it.
    pub(crate) fn ignore_transient(&mut self, error: Error) -> Result<()> {
        self.retries |= matches!(error, Error::NoSuchLease);
        (self.retries && error.is_transient()).ok_or(error)
    }

    /// Performs one step of [`next`](Self::next), for callers that report progress: it either begins a session or waits
    /// in the queue.
    ///
    /// # Errors
    /// Returns the reason why this attempt failed. The next step starts another attempt after a pause.
    #[doc(hidden)]
    pub async fn step(&mut self) -> Result<Progress> {
        self.advance(async |session, claim| session.claim(&claim, true).await)
            .await
    }

    /// Like [`step`](Self::step), but does not wait for other holders.
    ///
    /// # Errors
    /// See [`Contender::step`].
    #[doc(hidden)]
    pub async fn try_step(&mut self) -> Result<Progress> {
        self.advance(async |session, claim| session.claim(&claim, false).await)
            .await
    }

    /// Begins a session, or passes the one that has begun to `acquire`.
    pub(crate) async fn advance<H, F>(
        &mut self,
        acquire: impl FnOnce(Session, Claim) -> F,
    ) -> Result<Progress<H>>
    where
        F: Future<Output = Result<Option<H>>>,
    {
        if self.has_failed {
            tokio::time::sleep(PAUSE).await;
        }
        let progress = match self.session.take() {
            None => self.begin().await.map(Progress::Begun),
            Some(session) => {
                let held = acquire(session, self.claim.clone()).await;
                held.map(|held| held.map_or(Progress::Occupied, Progress::Held))
            }
        };
        self.has_failed = progress.is_err();
        progress
    }

    async fn begin(&mut self) -> Result<Session> {
        let ttl = match self.ttl_follows_link {
            true => self.kv.ttl_or_longer(self.ttl),
            false => self.ttl,
        };
        let kv = self.kv.with_timeout_times(self.grant_timeouts);
        let begun = Session::with_renewals(&kv, ttl, self.renewals).await;
        self.grant_timeouts = match begun {
            // The request was sent, so there is a leader.
            Err(Error::Unknown(_)) => MAX_GRANT_TIMEOUTS.min(2 * self.grant_timeouts),
            _ => 1,
        };
        Ok(self.session.insert(begun?).clone())
    }
}

impl Session {
    pub(crate) async fn claim(&self, claim: &Claim, waits: bool) -> Result<Option<Held>> {
        match (claim, waits) {
            (Claim::Lock { name, permits }, true) => self.semaphore(name, *permits).await.map(Some),
            (Claim::Lock { name, permits }, false) => self.try_semaphore(name, *permits).await,
            (Claim::Election { name, value }, true) => {
                self.campaign(name, value.clone()).await.map(Some)
            }
            (Claim::Election { name, value }, false) => {
                self.try_campaign(name, value.clone()).await
            }
        }
    }
}

/// # Running work under a named election
///
/// See [`coordination`](crate::coordination), which also has locks.
impl Kv {
    /// Runs `work` while this process is the winner of a named election.
    ///
    /// The work starts when the election is won. If the win is no longer guaranteed, the future is dropped and the
    /// process stands again. When the work finishes, the next candidate wins at once and the result is returned.
    ///
    /// A cluster can have any number of elections, and their winners need not be its leader. Others see `value` in
    /// [`Kv::elected`]. If this process dies, they wait for at most `ttl`. Work that blocks its thread and never returns
    /// [ends the process](Self::with_stall_timeout).
    ///
    /// ```no_run
    /// # async fn collect(token: raft_over_mqtt::coordination::LockToken) {}
    /// # async fn example(node: raft_over_mqtt::RaftNode) -> raft_over_mqtt::Result<()> {
    /// let ttl = node.kv().election_ttl(); // follows the failover time
    /// node.kv()
    ///     .while_elected("collector", "gw-1", ttl, |held| async move {
    ///         collect(held.token()).await // on one node at a time
    ///     })
    ///     .await
    /// # }
    /// ```
    ///
    /// # Errors
    /// See [`Contender::next`]. It keeps trying while there is no leader.
    pub async fn while_elected<F, W, T>(
        &self,
        name: &str,
        value: impl Into<Bytes>,
        ttl: Duration,
        work: F,
    ) -> Result<T>
    where
        F: FnMut(Arc<Held>) -> W,
        W: Future<Output = T>,
    {
        let claim = Claim::Election {
            name: name.to_owned(),
            value: value.into(),
        };
        self.contend(claim, ttl).while_held(name, work).await
    }

    /// Returns the TTL with which an election fails over within the failover time of this
    /// [node](crate::NodeBuilder::failover) or [client](crate::Mqtt::failover). Without a failover time, it is 5 s.
    pub fn election_ttl(&self) -> Duration {
        self.failover.map_or(ELECTION_TTL, Failover::claim_ttl)
    }

    /// Returns a [`Contender`] for a lock or an election. If this process dies, the others wait for at most `ttl`.
    pub fn contend(&self, claim: Claim, ttl: Duration) -> Contender {
        let renewals = match (&claim, self.failover) {
            (Claim::Election { .. }, Some(failover)) => failover.claim_renewals(ttl),
            _ => RENEWALS,
        };
        Contender {
            kv: self.clone(),
            claim,
            ttl,
            ttl_follows_link: false,
            renewals,
            retries: true,
            session: None,
            has_failed: false,
            grant_timeouts: 1,
        }
    }
}

impl Contender {
    async fn while_held<W: Future>(
        mut self,
        name: &str,
        mut work: impl FnMut(Arc<Held>) -> W,
    ) -> Result<W::Output> {
        let watchdog = self.kv.watchdog();
        loop {
            let held = Arc::new(self.next().await?);
            let working = async {
                tokio::select! {
                    biased;
                    () = held.lost() => None,
                    done = async { work(Arc::clone(&held)).await } => Some(done),
                }
            };
            let done = self
                .kv
                .supervise((name, &watchdog), &held, |it| it, working)
                .await;
            // A lease that cannot be revoked now expires.
            let _ = held.session().end().await;
            if let Some(done) = done {
                return Ok(done);
            }
        }
    }
}
