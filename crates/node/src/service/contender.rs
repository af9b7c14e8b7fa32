//! Contends for a service: an election whose queue a [`Candidate`] joins and leaves by the rules of placement.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use service::MoveReason;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::candidate::Candidate;
use crate::coordination::contender::{Claim, Contender, Progress};
use crate::coordination::lock::Held;
use crate::error::Result;
use crate::kv::Kv;

/// A [`Contender`] that takes part in a service. Created by [`Contender::as_candidate`].
///
/// A plain `Contender` converts into one that is never dismissed.
#[derive(Debug)]
pub struct ServiceContender {
    contender: Contender,
    candidate: Option<Candidate>,
}

/// The right to run a service. It dereferences to the [`Held`] of its election.
///
/// Dropping it releases it in the background. A plain `Held` converts into one that is never dismissed.
#[derive(Debug)]
pub struct ServiceClaim {
    pub(super) held: Held,
    pub(super) placement: Option<PlacementTask>,
}

/// The task that follows the rules of placement for as long as a claim exists.
#[derive(Debug)]
pub(super) struct PlacementTask {
    pub(super) _task: JoinSet<()>,
    /// Set when the task asks the holder to give way.
    pub(super) dismissal: watch::Receiver<Option<MoveReason>>,
}

/// # Services
impl Contender {
    /// Makes the election a [service](crate::service), whose winner depends on priorities, health and an operator's
    /// orders. This does not affect a lock.
    #[must_use]
    pub fn as_candidate(self, candidate: &Candidate) -> ServiceContender {
        ServiceContender {
            contender: self,
            candidate: Some(candidate.clone()),
        }
    }
}

impl From<Contender> for ServiceContender {
    fn from(contender: Contender) -> ServiceContender {
        ServiceContender {
            contender,
            candidate: None,
        }
    }
}

impl ServiceContender {
    /// Waits until the candidate has won the service. This method is cancel safe.
    ///
    /// # Errors
    /// See [`Contender::next`].
    pub async fn next(&mut self) -> Result<ServiceClaim> {
        loop {
            match self.step().await {
                Ok(Progress::Held(claim)) => return Ok(claim),
                Ok(_) => {}
                Err(error) => self.contender.ignore_transient(error)?,
            }
        }
    }

    /// Performs one step of [`next`](Self::next), for callers that report progress.
    ///
    /// # Errors
    /// See [`Contender::step`].
    #[doc(hidden)]
    pub async fn step(&mut self) -> Result<Progress<ServiceClaim>> {
        let candidate = self.candidate.as_ref();
        let step = self.contender.advance(|session, claim| async move {
            match (claim, candidate) {
                (Claim::Election { name, value }, Some(candidate)) => {
                    session.stand(candidate, &name, value).await.map(Some)
                }
                (claim, _) => Ok(session.claim(&claim, true).await?.map(Into::into)),
            }
        });
        step.await
    }

    /// Like [`Contender::try_step`], which ignores the candidate. For `mqraft lock --no-wait`.
    #[doc(hidden)]
    pub async fn try_step(&mut self) -> Result<Progress<ServiceClaim>> {
        let step = self.contender.advance(|session, claim| async move {
            Ok(session.claim(&claim, false).await?.map(Into::into))
        });
        step.await
    }

    /// Sets the TTL of future sessions. For `mqraft run`, which follows the link.
    #[doc(hidden)]
    pub fn set_ttl(&mut self, ttl: Duration) {
        self.contender.ttl = ttl;
    }
}

impl ServiceClaim {
    /// Waits until the work must stop, because the claim has [ended](Self::ended) or its holder is
    /// [dismissed](Self::dismissed).
    pub async fn lost(&self) {
        tokio::select! {
            () = self.ended() => {}
            _ = self.dismissed() => {}
        }
    }

    /// Waits until the holder is asked to give way.
    ///
    /// The claim stays valid until it is released or dropped, so the work can stop cleanly.
    pub async fn dismissed(&self) -> MoveReason {
        if let Some(PlacementTask { dismissal, .. }) = &self.placement
            && let Ok(Some(reason)) = dismissal
                .clone()
                .wait_for(Option::is_some)
                .await
                .map(|reason| *reason)
        {
            return reason;
        }
        std::future::pending().await
    }

    /// Waits until the claim is no longer guaranteed. Unlike [`lost`](Self::lost), this ignores a dismissal.
    pub async fn ended(&self) {
        self.held.lost().await;
    }

    /// Releases the claim to the next machine.
    ///
    /// # Errors
    /// See [`Held::release`].
    pub async fn release(self) -> Result<()> {
        self.held.release().await
    }
}

impl Deref for ServiceClaim {
    type Target = Held;

    fn deref(&self) -> &Held {
        &self.held
    }
}

impl From<Held> for ServiceClaim {
    fn from(held: Held) -> ServiceClaim {
        ServiceClaim {
            held,
            placement: None,
        }
    }
}

/// # Services: running the work
impl Kv {
    /// Like [`Kv::while_elected`], but as a [`Candidate`] of a service.
    ///
    /// The future is also dropped when the candidate has to give way, before its successor starts. Work that fails
    /// should call [`Candidate::crashed`] before it returns, so that the service does not fail back into a crash loop.
    ///
    /// ```no_run
    /// use raft_over_mqtt::service::{Candidacy, Candidate};
    ///
    /// # async fn collect() {}
    /// # async fn example(kv: raft_over_mqtt::kv::Kv) -> raft_over_mqtt::Result<()> {
    /// let mut candidacy = Candidacy::new("gw-1");
    /// candidacy.priority = 150;
    /// let candidate = Candidate::new(candidacy); // a clone can call `set_unfit` or `step_down`
    /// kv.while_elected_as("collector", &candidate, kv.election_ttl(), |_| collect()).await
    /// # }
    /// ```
    ///
    /// # Errors
    /// See [`Kv::while_elected`].
    pub async fn while_elected_as<F, W, T>(
        &self,
        name: &str,
        candidate: &Candidate,
        ttl: Duration,
        mut work: F,
    ) -> Result<T>
    where
        F: FnMut(Arc<ServiceClaim>) -> W,
        W: Future<Output = T>,
    {
        let election = Claim::Election {
            name: name.to_owned(),
            value: candidate.machine().into(),
        };
        let mut contender = self.contend(election, ttl).as_candidate(candidate);
        let watchdog = self.watchdog();
        loop {
            let claim = Arc::new(contender.next().await?);
            let _on_panic = CrashOnPanic(candidate);
            let working = async {
                tokio::select! {
                    biased;
                    () = claim.lost() => None,
                    done = async { work(Arc::clone(&claim)).await } => Some(done),
                }
            };
            let done = self
                .supervise((name, &watchdog), &claim, |it| &it.held, working)
                .await;
            if done.is_some() {
                candidate.shut_down().await;
            }
            // A lease that cannot be revoked now expires.
            let _ = claim.session().end().await;
            if let Some(done) = done {
                return Ok(done);
            }
        }
    }
}

/// Counts a panic of the work as a crash. A candidate that outlives it would otherwise mistake it for a lost link.
struct CrashOnPanic<'a>(&'a Candidate);

impl Drop for CrashOnPanic<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.crashed("its work panicked");
            drop(self.0.shut_down());
        }
    }
}
