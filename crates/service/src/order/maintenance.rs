//! Whether the holder has carried out an order to restart, pause or resume.

use status::ServiceState;

use super::Outcome::{Done, Failed, Pending};
use super::{Case, Verdict};
use crate::maintenance::Maintenance;

impl Case {
    pub(super) fn judge_maintenance(&self, order: Maintenance, revision: u64) -> Verdict {
        match order {
            Maintenance::Restart => self.restarting(revision),
            Maintenance::Pause => self.pausing(),
            Maintenance::Resume => self.resuming(),
        }
    }

    fn restarting(&self, revision: u64) -> Verdict {
        let meant = self.before.queue.first();
        let machine = meant.map_or("", |holder| &holder.record.machine);
        if let Some(failure) = self.failure_on(machine) {
            return failure;
        }
        let holder = self.view.queue.first();
        // A machine that sets the service up anew, as for a user with new groups, comes back with a new claim.
        let Some(holder) = holder.filter(|it| it.record.machine == machine) else {
            return match self.view.is_returning(machine) {
                true => Verdict::new(Pending, format!("has not yet started again on {machine}")),
                false => Verdict::new(Failed, format!("has left {machine} meanwhile")),
            };
        };
        let is_same_claim = Some(holder.token) == meant.map(|it| it.token);
        let restarted = holder.record.maintenance.and_then(|it| it.restarted);
        let done = Verdict::new(Done, format!("was restarted on {machine}"));
        match self.status.state {
            _ if is_same_claim && restarted < Some(revision) => {
                Verdict::new(Pending, format!("has not yet ended on {machine}"))
            }
            ServiceState::Healthy => done,
            ServiceState::Running => done.if_steady(),
            ServiceState::Stopped => Verdict::new(
                Failed,
                format!("has ended again on {machine}, and is paused"),
            ),
            state => Verdict::new(Pending, format!("is {state} on {machine}")),
        }
    }

    fn pausing(&self) -> Verdict {
        let holder = self.view.queue.first().map(|holder| &holder.record);
        let machine = self.status.machine.as_deref().unwrap_or_default();
        match holder.map(|holder| holder.maintenance) {
            _ if !self.view.is_paused => Verdict::new(Failed, "was resumed meanwhile"),
            Some(Some(record)) if record.is_paused => {
                Verdict::new(Done, format!("is paused on {machine}"))
            }
            Some(Some(_)) => Verdict::new(Pending, format!("is not yet paused on {machine}")),
            Some(None) => {
                let text = format!("has moved to {machine}, whose mqraft knows no pause");
                Verdict::new(Failed, text).if_steady()
            }
            None => Verdict::new(Done, "is paused, and runs nowhere").if_steady(),
        }
    }

    fn resuming(&self) -> Verdict {
        let holder = self.view.queue.first().map(|holder| &holder.record);
        match holder.filter(|it| it.maintenance.is_some_and(|it| it.is_paused)) {
            _ if self.view.is_paused => Verdict::new(Failed, "was paused again meanwhile"),
            _ if self.view.order.stopped => {
                Verdict::new(Done, "is no longer paused, and stays stopped")
            }
            Some(holder) => Verdict::new(Pending, format!("is still paused on {}", holder.machine)),
            None => self.starting(Failed),
        }
    }
}
