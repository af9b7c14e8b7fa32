//! The order in which standbys get a service.

use crate::record::{CandidateRecord, Fitness};
use crate::view::ServiceView;

/// A standby with a higher rank comes first.
pub fn rank(view: &ServiceView, record: &CandidateRecord) -> impl Ord + use<> {
    let (fitness, is_target) = (fitness(view, record), view.is_target(&record.machine));
    (
        record.kept_token,
        fitness,
        view.has_last_writes(record),
        view.is_returning(&record.machine),
        is_target,
        view.lapsed_token(record),
        record.priority,
    )
}

/// Returns a candidate's fitness. A drained machine counts as unfit.
pub fn fitness(view: &ServiceView, record: &CandidateRecord) -> Fitness {
    match view.drained.contains(&record.machine) {
        true => Fitness::Unfit,
        false => record.fitness,
    }
}

impl ServiceView {
    /// Whether this machine has released the claim only to take it again with other settings.
    pub fn is_returning(&self, machine: &str) -> bool {
        let start = self.start.as_ref();
        start.is_some_and(|start| start.returns_ms.is_some() && start.machine == machine)
    }

    /// Returns the token of a claim that the candidate lost in an outage, unless the service has started since.
    pub(super) fn lapsed_token(&self, record: &CandidateRecord) -> Option<u64> {
        record
            .lapsed_token
            .filter(|token| !self.has_started_after(*token))
    }

    /// Whether the service has started under a later claim.
    pub fn has_started_after(&self, token: u64) -> bool {
        self.start.as_ref().is_some_and(|start| start.token > token)
    }
}
