//! A start, an orderly stop and a rollout log no warning, except that the broker retains no messages.

use super::Court;
use crate::exemption::Exemption;
use crate::history::{Fact, Phase};
use crate::plan::Event;

impl Court<'_> {
    pub(super) fn quiet_log(&mut self) {
        for (at, fact) in &self.history.0 {
            let Fact::Log {
                node,
                is_warning: true,
                message,
            } = fact
            else {
                continue;
            };
            let span = self.span_at(*at).filter(|it| it.is_alone);
            let (phase, exemption) = match span.map(|it| it.phase) {
                Some(Phase::Start) => ("start", None),
                Some(Phase::Stop) => {
                    let is_due =
                        self.plan.options.replicas && message.contains("replicas, counting");
                    ("stop", is_due.then_some(Exemption::ReplicasStopped))
                }
                Some(Phase::Event(Event::Rollout { surges, .. })) => {
                    ("rollout", self.reason_to_warn_in_rollout(*at, surges))
                }
                _ => continue,
            };
            let is_of_retaining = self.plan.broker.retains_nothing && message.contains(" retain");
            match is_of_retaining
                .then_some(Exemption::NothingRetained)
                .or(exemption)
            {
                Some(exemption) => self.exempt(exemption),
                None => self.find(
                    &["quiet-log", phase],
                    format!("{node} warns at {at}: {message}"),
                ),
            }
        }
    }

    /// A warning is due if a rollout has changed the options, or loses stored keys.
    fn reason_to_warn_in_rollout(&self, at: u64, surges: bool) -> Option<Exemption> {
        let plan = self.plan;
        let changes =
            |it| matches!(it, Event::Rollout { failover, .. } if failover != plan.options.failover);
        let has_only_copy =
            plan.has_keys() && plan.options.ephemeral && plan.round_trips.len() == 1;
        if self.events_until(at).any(changes) {
            Some(Exemption::UnequalOptions)
        } else if self.needs_operator(at..at) {
            Some(Exemption::WaitsForKeys)
        } else {
            (has_only_copy && !surges).then_some(Exemption::OnlyCopyEnds)
        }
    }
}
