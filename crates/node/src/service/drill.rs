//! Beginning a drill, and following it.

use std::time::Duration;

use service::{DrillStatus, ServiceKey};

use super::feed::Feed;
use super::{replace_record, wall_ms};
use crate::error::{Error, Result};
use crate::kv::Kv;

/// The pause before keys that could not be read are read again.
const RETRY: Duration = Duration::from_millis(500);

/// A drill in progress, from [`Kv::drill`]. The drill continues if this is dropped.
#[derive(Debug)]
pub struct GivenDrill {
    kv: Kv,
    name: String,
    feed: Option<Feed>,
    seen: Option<DrillStatus>,
}

impl GivenDrill {
    /// Returns the drill's status on the first call, and afterwards waits for it to change.
    ///
    /// It waits through outages, so use a timeout. This method is cancel safe.
    ///
    /// # Errors
    /// [`Error::Refused`] if the service was removed or another drill began, and those errors of [`Kv::get`] that are
    /// not [transient](Error::is_transient).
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

/// # Services: testing the standbys
impl Kv {
    /// Tests a service's failover by moving it to each standby in turn, and then back.
    ///
    /// The program must work on each machine for 5 s. After a failure, the service returns at once.
    ///
    /// # Errors
    /// [`Error::Refused`] if the service is unknown, not working, paused or already in a drill, has no usable standby,
    /// or has a machine with an older version. Also the errors of [`Kv::propose`].
    pub async fn drill(&self, name: &str) -> Result<GivenDrill> {
        loop {
            let planned = service::plan_drill(&self.known_service(name).await?, wall_ms());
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
