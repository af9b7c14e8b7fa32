//! A start, an orderly stop and a rollout log no warning.

use super::{Court, gist};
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
            let phase = match self
                .spans
                .iter()
                .rfind(|it| it.start <= *at)
                .filter(|it| it.is_alone)
                .map(|it| it.phase)
            {
                Some(Phase::Start) => "start",
                Some(Phase::Stop) => "stop",
                // A warning is due if the rollout changes the options, or loses stored keys.
                Some(Phase::Event(Event::Rollout { .. }))
                    if !self.has_unequal_options() && !self.may_need_operator() =>
                {
                    "rollout"
                }
                _ => continue,
            };
            self.find(
                &["quiet-log", phase, &gist(message)],
                format!("{node} warns at {at}: {message}"),
            );
        }
    }
}
