//! Restarting, pausing and resuming a service, and waiting until its holder has done so.

use replica::{Action, KeyRange};
use service::{FollowUp, Maintenance, OrderReport};

use super::order::Following;
use crate::error::{Error, Result};
use crate::kv::Kv;

/// A pending restart, pause or resume, from [`Kv::maintain`].
#[derive(Debug)]
pub struct GivenMaintenance {
    following: Following,
}

impl GivenMaintenance {
    /// Returns the service's state as [`settled`](Self::settled) last saw it.
    pub fn report(&self) -> Option<&OrderReport> {
        self.following.reports.first()
    }

    /// Waits until the order has been carried out or has failed.
    ///
    /// # Errors
    /// See [`GivenOrder::settled`](crate::service::GivenOrder::settled).
    pub async fn settled(&mut self) -> Result<()> {
        self.following.settled().await
    }
}

/// # Services: restarting and pausing
impl Kv {
    /// Restarts, pauses or resumes a service where it runs, and returns a handle to wait for the result.
    ///
    /// # Errors
    /// [`Error::Refused`] for an unknown service, and for a restart or a pause of one that runs nowhere, or whose holder
    /// cannot obey, and the errors of [`Kv::propose`].
    pub async fn maintain(&self, name: &str, order: Maintenance) -> Result<GivenMaintenance> {
        let before = self.known_keys(name).await?;
        let write = order.write(&before.view(name));
        let (key, value) =
            write.map_err(|why| Error::Refused(format!("service {name:?} {why}")))?;
        let action = match value {
            Some(value) => Action::put(key.of(name), value),
            None => Action::Delete(KeyRange::Key(key.of(name))),
        };
        let revision = self.act([], [action]).await?.revision;
        let follow_up = FollowUp::of_maintenance(name, order, revision, before);
        let following = Following::new(self, Some(name), follow_up);
        Ok(GivenMaintenance { following })
    }
}
