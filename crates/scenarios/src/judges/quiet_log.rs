//! A start, an orderly stop and a rollout log no warning, except that the broker retains no messages.

use super::Court;
use crate::history::{Fact, Phase};
use crate::plan::Event;

impl Court<'_> {
    pub(super) fn quiet_log(&mut self) {
        let has_only_copy =
            self.plan.has_keys() && self.plan.options.ephemeral && self.plan.round_trips.len() == 1;
        for (at, fact) in &self.history.0 {
            let Fact::Log {
                node,
                is_warning: true,
                message,
            } = fact
            else {
                continue;
            };
            if self.plan.broker.retains_nothing && message.contains(" retain") {
                continue;
            }
            let phase = match self
                .span_at(*at)
                .filter(|it| it.is_alone)
                .map(|it| it.phase)
            {
                Some(Phase::Start) => "start",
                Some(Phase::Stop) => "stop",
                // A warning is due if the rollout changes the options, or loses stored keys.
                Some(Phase::Event(Event::Rollout { surges, .. }))
                    if !self.has_unequal_options()
                        && !self.needs_operator(*at..*at)
                        && (surges || !has_only_copy) =>
                {
                    "rollout"
                }
                _ => continue,
            };
            self.find(
                &["quiet-log", phase],
                format!("{node} warns at {at}: {message}"),
            );
        }
    }
}
