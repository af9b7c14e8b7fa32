//! Reserving a candidate's resources under its session, by the rules of [`Reservation`].

use std::time::Duration;

use raft::Time;
use replica::{Action, KeyRange, MAX_ACTIONS};
use service::Reservation;

use super::to_json;
use crate::clock;
use crate::error::Result;
use crate::recipes::session::Session;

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
}

impl Reserver {
    pub(super) fn new(session: &Session, resources: Vec<String>) -> Reserver {
        Reserver {
            session: session.clone(),
            resources,
            held: None,
            waiting: None,
            was_free: true,
        }
    }

    /// Why the candidate may not join the election.
    pub(super) fn why_waiting(&self) -> Option<&str> {
        self.waiting.as_ref().map(|(why, _)| why.as_str())
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.waiting.as_ref().map(|(_, at)| *at)
    }

    /// Reserves the resources if that is due, and keeps their keys current. Fails only while they are not reserved.
    pub(super) async fn advance(&mut self, wanted: Reservation) -> Result<()> {
        if let Some(held) = &self.held {
            if *held != wanted && self.write(Some(&wanted)).await.is_ok() {
                self.held = Some(wanted);
            }
            return Ok(());
        }
        if self.deadline().is_some_and(|at| clock::now() < at) {
            return Ok(());
        }
        if self.was_free {
            self.write(Some(&wanted)).await?;
        }
        let obstacle = self.obstacle(&wanted).await?;
        let has_written = std::mem::replace(&mut self.was_free, obstacle.is_none());
        match &obstacle {
            None if has_written => (self.held, self.waiting) = (Some(wanted), None),
            Some(why) if has_written => {
                tracing::warn!("the service waits, since {why}");
                self.write(None).await?;
            }
            _ => {}
        }
        let why = obstacle.or(self.waiting.take().map(|(why, _)| why));
        self.waiting = why.map(|why| {
            (
                why,
                clock::now() + self.session.kv().ttl_or_longer(LOOK_AGAIN),
            )
        });
        Ok(())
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
                Some(value) => Action::put_with(key, to_json(value), Some(lease)),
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
