//! Reserving a candidate's resources under its session, by the rules of [`Reservation`].

use std::time::Duration;

use raft::Time;
use replica::{Action, KeyRange, MAX_ACTIONS};
use service::{Placement, Reservation};

use super::resources::record;
use super::to_json;
use crate::clock;
use crate::coordination::session::Session;
use crate::error::Result;

/// How often a candidate that waits for a resource looks again.
const LOOK_AGAIN: Duration = Duration::from_secs(2);

pub(super) struct Reserver {
    session: Session,
    resources: Vec<String>,
    /// The value of the keys, once all resources are reserved.
    held: Option<Reservation>,
    /// Why the candidate waits, and when it looks again.
    waiting: Option<(String, Time)>,
    /// The last look found no owner. One look is not enough: the owner may be between two sessions.
    was_free: bool,
    may_have_keys: bool,
}

impl Reserver {
    /// A candidate that has waited in its last session lets the owner come back first.
    pub(super) fn new(session: &Session, placement: &Placement) -> Reserver {
        let waiting = placement
            .rival()
            .map(|why| (why.to_owned(), clock::now() + LOOK_AGAIN));
        Reserver {
            session: session.clone(),
            resources: placement.candidacy().resources.clone(),
            held: None,
            may_have_keys: false,
            was_free: waiting.is_none(),
            waiting,
        }
    }

    /// Why the candidate may not join the election.
    pub(super) fn why_waiting(&self) -> Option<&str> {
        self.waiting.as_ref().map(|(why, _)| why.as_str())
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.waiting.as_ref().map(|(_, at)| *at)
    }

    /// Reserves the resources if that is due, and keeps their keys current. Only the first attempt can fail.
    pub(super) async fn advance(&mut self, wanted: Reservation) -> Result<()> {
        if self.held.as_ref() == Some(&wanted)
            || self.deadline().is_some_and(|at| clock::now() < at)
        {
            return Ok(());
        }
        // A further machine may make a rival of a service that seemed to be at another site.
        let outcome = self.attempt(wanted).await;
        outcome.or_else(|error| {
            if self.has_decided() {
                Ok(())
            } else {
                Err(error)
            }
        })
    }

    fn has_decided(&self) -> bool {
        self.held.is_some() || self.waiting.is_some()
    }

    async fn attempt(&mut self, wanted: Reservation) -> Result<()> {
        self.postpone();
        if self.was_free {
            self.may_have_keys = true;
            self.write(Some(&wanted)).await?;
        }
        let obstacle = self.obstacle(&wanted).await?;
        let has_written = std::mem::replace(&mut self.was_free, obstacle.is_none());
        let Some(why) = obstacle else {
            if has_written {
                (self.held, self.waiting) = (Some(wanted), None);
            }
            return Ok(());
        };
        if self.why_waiting() != Some(&why) {
            tracing::warn!("the service waits, since {why}");
        }
        (self.held, self.waiting) = (None, Some((why, clock::now())));
        self.postpone();
        if self.may_have_keys {
            self.write(None).await?;
            self.may_have_keys = false;
        }
        Ok(())
    }

    fn postpone(&mut self) {
        if let Some((_, at)) = &mut self.waiting {
            *at = clock::now() + self.session.kv().ttl_or_longer(LOOK_AGAIN);
        }
    }

    async fn obstacle(&self, wanted: &Reservation) -> Result<Option<String>> {
        for resource in &self.resources {
            let keys = KeyRange::Prefix(Reservation::prefix(resource).into());
            let pairs = self.session.kv().list(keys).await?.pairs;
            if let Some(owner) = wanted.rival(self.session.lease(), &pairs) {
                return Ok(Some(Reservation::why_waiting(resource, &owner)));
            }
        }
        Ok(None)
    }

    /// Writes the keys, or with `None` removes them.
    async fn write(&self, value: Option<&Reservation>) -> Result<()> {
        let lease = self.session.lease();
        let action = |resource: &String| {
            let key = Reservation::key(resource, lease);
            match value {
                Some(value) => {
                    Action::put_with(key, to_json(&record(value, resource)), Some(lease))
                }
                None => Action::Delete(KeyRange::Key(key)),
            }
        };
        for batch in self.resources.chunks(MAX_ACTIONS) {
            let actions: Vec<Action> = batch.iter().map(action).collect();
            self.session.kv().act([], actions).await?;
        }
        Ok(())
    }
}
