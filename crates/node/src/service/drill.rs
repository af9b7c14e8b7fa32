//! Beginning a drill, and following it.

use std::time::Duration;

use service::{DrillStatus, ServiceKey};

use super::feed::Feed;
use super::{replace_record, wall_ms};
use crate::error::{Error, Result};
use crate::state::kv::Kv;

/// The pause before keys that could not be read are read again.
const RETRY: Duration = Duration::from_millis(500);

/// A drill that the cluster has stored: [`Kv::drill`]. It goes on when this is dropped.
#[derive(Debug)]
pub struct GivenDrill {
    kv: Kv,
    name: String,
    feed: Option<Feed>,
    seen: Option<DrillStatus>,
}

impl GivenDrill {
    /// The drill as it is, and at further calls once it has changed. It outlasts outages, so give it a time limit. Safe
    /// to cancel.
    ///
    /// # Errors
    /// [`Error::Refused`] if the service was removed or drilled again; errors of [`Kv::get`] that are not
    /// [transient](Error::is_transient).
    pub async fn next(&mut self) -> Result<DrillStatus> {
        loop {
            match self.follow().await {
                Err(error) if error.is_transient() => tokio::time::sleep(RETRY).await,
                other => return other,
            }
        }
    }

    async fn follow(&mut self) -> Result<DrillStatus> {
        let name = &self.name;
        let feed = match &mut self.feed {
            Some(feed) => feed,
            none => none.insert(Feed::open(&self.kv, Some(name)).await?),
        };
        loop {
            let is_same = |now: &DrillStatus| {
                self.seen
                    .as_ref()
                    .is_none_or(|seen| seen.since_ms == now.since_ms)
            };
            let drill = feed.keys.view(name).status(name).drill.filter(is_same);
            let drill = drill.ok_or_else(|| {
                Error::Refused(format!(
                    "service {name:?} was removed or drilled again meanwhile"
                ))
            })?;
            if self.seen.as_ref() != Some(&drill) {
                return Ok(self.seen.insert(drill).clone());
            }
            feed.changed().await?;
        }
    }
}

impl Kv {
    /// Moves a service to each standby in turn, and back. The program has to work on each for 5 s, and at a failure the
    /// service returns at once. The machines carry that out by themselves.
    ///
    /// # Errors
    /// [`Error::Refused`] for a service that is unknown, does not work, is paused or in a drill, has no standby that could
    /// take it, or has a machine with an earlier version; as [`Kv::propose`].
    pub async fn drill(&self, name: &str) -> Result<GivenDrill> {
        loop {
            let planned = self.known_service(name).await?.plan_drill(wall_ms());
            let (record, revision) =
                planned.map_err(|why| Error::Refused(format!("service {name:?} {why}")))?;
            if replace_record(self, ServiceKey::Drill.of(name), revision, &record).await? {
                let (kv, name) = (self.clone(), name.to_owned());
                return Ok(GivenDrill {
                    kv,
                    name,
                    feed: None,
                    seen: None,
                });
            }
        }
    }
}
