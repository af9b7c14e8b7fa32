//! The orders that leave a service where it is: restart, pause and resume.
//!
//! Each has a key of its own. An earlier version takes any change of the [`ServiceOrder`](crate::ServiceOrder) for a
//! repair, and drops the fields that it does not know, but it ignores unknown keys. A candidate's record says whether it
//! obeys these orders, so that one which would have no effect is refused.

use status::{MaintenanceRecord, Restart, ServiceKey, ServiceView};

/// An operator's order that leaves a service on its machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Maintenance {
    /// Stops the program cleanly and starts it again, under the same claim.
    Restart,
    /// Leaves the program alone: it is not restarted or moved for a failure, a requirement or a priority. It still ends
    /// with its claim, and then a standby takes over.
    Pause,
    /// Ends a pause.
    Resume,
}

impl Maintenance {
    /// The key that stores this order, and its value; `None` to delete it.
    ///
    /// # Errors
    /// Why the order would have no effect, as a clause that follows the service's name.
    #[doc(hidden)]
    pub fn write(
        self,
        view: &ServiceView,
    ) -> Result<(ServiceKey<'static>, Option<String>), String> {
        match self {
            Maintenance::Resume => Ok((ServiceKey::Pause, None)),
            Maintenance::Pause => obeying_holder(view, ).map(|_| (ServiceKey::Pause, Some("{}".to_owned()))),
            Maintenance::Restart => match obeying_holder(view, )? {
                (token, record) if record.is_supervised => {
                    Ok((ServiceKey::Restart, serde_json::to_string(&Restart { token }).ok()))
                }
                _ => Err("takes part through the library, so mqraft cannot restart it: restart its process".to_owned()),
            },
        }
    }
}

/// The holder's token and its answers, or why there is no holder that obeys.
pub(super) fn obeying_holder(view: &ServiceView) -> Result<(u64, MaintenanceRecord), String> {
    if view.order.stopped {
        return Err("is stopped: start it first".to_owned());
    }
    if view.drilling().is_some() {
        return Err("is in a drill: wait for its end".to_owned());
    }
    let holder = view
        .queue
        .first()
        .ok_or("runs nowhere: `mqraft status` says why")?;
    let machine = &holder.record.machine;
    let record = holder.record.maintenance.ok_or_else(|| {
        format!("is held by {machine}, whose mqraft does not know this order: upgrade it there")
    })?;
    Ok((holder.token, record))
}
