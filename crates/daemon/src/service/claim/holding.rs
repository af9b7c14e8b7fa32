//! Holding the claim: telling the supervisor how long it lasts, giving way, and a program that outlasts it.

use std::sync::atomic::{AtomicBool, Ordering};

use raft_over_mqtt::Error;
use raft_over_mqtt::coordination::{LockToken, Time};
use raft_over_mqtt::kv::Kv;
use raft_over_mqtt::service::{Candidate, MoveReason, ServiceClaim};
use service::{GRACE, Grant, Input, Timing};

use super::{ReceiverGone, Task};
use crate::service::contact::AGAIN;
use crate::service::holder::sign_lock;
use crate::service::release::block_until_started;
use crate::service::resources::{Attached, Resources, if_any};
use crate::service::settings::{Settings, Wanted};

impl Task {
    /// Tells the supervisor how long the claim lasts, until it is lost.
    pub(super) async fn hold(&self, held: &ServiceClaim) -> Result<(), ReceiverGone> {
        let mut changes = held.session().watch_until();
        let taken_away = async {
            match self.settings.claim {
                Wanted::Election => taken_away(&self.kv, &self.settings.name, held.token()).await,
                // A semaphore has no single winner to watch.
                Wanted::Lock { .. } => {
                    match sign_lock(held.session(), &self.settings.node).await {}
                }
            }
        };
        let is_leaving = AtomicBool::new(false);
        let given_way = self.give_way(held, &is_leaving);
        tokio::pin!(taken_away, given_way);
        // A program that was left running goes on under the new claim.
        let mut is_granted = self
            .candidate
            .as_ref()
            .is_some_and(|it| it.state().resumes());
        if is_granted {
            tracing::info!(
                "won {} again: the program runs on",
                self.settings.claim_in_words()
            );
        }
        let mut attached = self
            .resources
            .as_ref()
            .map(|resources| resources.attach(held.fence(), is_granted));
        let mut is_ready = attached.is_none();
        let (mut before, mut has_expired) = (None, true);
        while let Some(until) = held.until() {
            if before
                .replace(until)
                .is_some_and(|before| self.is_outgrown(held, before))
            {
                // The program has been told to stop already. The session stays until it has.
                self.send(Input::Lost).await?;
                // It is killed, so a unit's own stop time does not count.
                let grace = self.settings.grace.unwrap_or(GRACE);
                tokio::time::sleep(
                    Timing {
                        grace,
                        ..self.timing
                    }
                    .stopping_time(),
                )
                .await;
                return Ok(());
            }
            let input = match is_granted {
                true => Input::Renewed { until },
                false => Input::Granted(Grant {
                    token: held.token().value(),
                    term: held.term(),
                    until,
                }),
            };
            // A grant would make the supervisor forget that it is to give way.
            if is_granted || is_ready && !is_leaving.load(Ordering::Relaxed) {
                is_granted = true;
                self.send(input).await?;
            }
            self.check_ttl();
            tokio::select! {
                _ = changes.changed() => {}
                _ = if_any(attached.as_mut().map(Attached::ready)), if !is_ready => is_ready = true,
                () = held.ended() => {}
                () = &mut taken_away => {
                    has_expired = false;
                    break;
                }
                given = &mut given_way => {
                    given?;
                    // If this fails, the session expires.
                    let _ = held.session().end().await;
                    return Ok(());
                }
            }
        }
        let is_outage = has_expired && !held.session().is_alive();
        match &self.candidate {
            _ if !is_granted => Ok(()),
            Some(candidate)
                if is_outage && candidate.state().outlasts_claim(held.token().value()) =>
            {
                tracing::warn!(
                    "lost {}, and left the program running (--on-outage keep): it may now run twice",
                    self.settings.claim_in_words()
                );
                self.send(Input::Tick).await
            }
            _ => self.send(Input::Lost).await,
        }
    }

    /// Returns when the holder of a service was asked to give way, and the supervisor has ended its program.
    async fn give_way(
        &self,
        held: &ServiceClaim,
        is_leaving: &AtomicBool,
    ) -> Result<(), ReceiverGone> {
        let mut vacated = self.vacated.clone();
        let reason = held.dismissed().await;
        is_leaving.store(true, Ordering::Relaxed);
        let Settings { name, node, .. } = &self.settings;
        if reason == MoveReason::ShutDown {
            // The supervisor is ending by itself.
            return std::future::pending().await;
        }
        tracing::info!("giving up service {name:?}: {}", reason.in_words(node));
        let token = held.token().value();
        vacated.mark_unchanged();
        self.send(Input::GiveWay(token)).await?;
        let block = loop {
            vacated.changed().await.map_err(|_| ReceiverGone)?;
            match vacated.borrow().clone() {
                (vacated, block) if vacated == token => break block,
                _ => {}
            }
        };
        if_any(self.resources.as_deref().map(Resources::detach)).await;
        if let Some(why) = block {
            block_until_started(&self.kv, name, &why).await;
        }
        Ok(())
    }

    /// Whether a renewal came too late for the claim that lasted `until`, and the next ones would too: the link has
    /// become slow since the session began. A new session gets a longer time to live.
    fn is_outgrown(&self, held: &ServiceClaim, until: Time) -> bool {
        let ttl = held.session().ttl();
        let timing = Timing { ttl, ..self.timing };
        let is_late = raft_over_mqtt::coordination::now() >= timing.limits(until).term_at;
        let is_election = self.settings.claim == Wanted::Election;
        is_election
            && is_late
            && self.settings.ttl_follows_link()
            && !self.settings.keeps_running()
            && !timing.allows(self.kv.commit_time(), self.contact.drift_ppm)
    }

    async fn send(&self, input: Input) -> Result<(), ReceiverGone> {
        self.events.send(input).await.map_err(|_| ReceiverGone)
    }
}

/// Logs when a program that was left running in an outage has to end.
pub(super) async fn log_superseded(candidate: Option<Candidate>) -> ! {
    while let Some(candidate) = &candidate {
        candidate.superseded().await;
        tracing::warn!(
            "ending the program that was left running: another machine has a higher token, or this one may not run it"
        );
        candidate.set_kept(None);
    }
    std::future::pending().await
}

/// Waits until the election has another winner, or none: the key or the lease of the one with this token
/// was removed. Its session would notice only when it is next kept alive, and of a key that is gone not
/// at all.
async fn taken_away(kv: &Kv, name: &str, token: LockToken) {
    loop {
        if let Ok(true) = is_taken_away(kv, name, token).await {
            return;
        }
        tokio::time::sleep(AGAIN).await;
    }
}

async fn is_taken_away(kv: &Kv, name: &str, token: LockToken) -> Result<bool, Error> {
    let mut changes = kv.watch_election(name).await?;
    loop {
        let elected = kv.elected(name).await?;
        if elected.is_none_or(|(_, winner)| winner != token) {
            return Ok(true);
        }
        changes.next().await?;
    }
}
