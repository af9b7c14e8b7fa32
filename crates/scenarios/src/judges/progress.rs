//! Once the faults have ended, some node works, every backlog drains, and the keys can be written.

use super::{Court, LONG, gist};
use crate::history::Fact;
use crate::plan::Event;

impl Court<'_> {
    pub(super) fn progress(&mut self) {
        if self.needs_operator_in_the_end() || self.cannot_count_attempts() {
            return;
        }
        if !self.timeline.is_working() {
            self.report_stopped_work();
        } else if let Some(since) = self.timeline.keys_failing_since() {
            let detail = format!("the work runs, but no write has succeeded since {since}");
            self.find(&["progress", "keys", self.damage(0..u64::MAX)], detail);
        }
    }

    fn report_stopped_work(&mut self) {
        let since = self.timeline.stopped_since().unwrap_or_default();
        let facts = self.history.0.iter().rev();
        let error = facts
            .take_while(|(at, _)| *at >= since)
            .find_map(|(_, fact)| match fact {
                Fact::Exited { error, .. } => Some(error.as_str()),
                _ => None,
            });
        let symptom = match error {
            Some(error) => gist(error),
            None if self.timeline.end <= since + LONG => "behind".to_owned(),
            None if self.plan.has_poison() => "stopped-by-poison".to_owned(),
            None if self.plan.has_keys() && self.plan.options.ephemeral => {
                "stopped-with-ephemeral-keys".to_owned()
            }
            None => "stopped".to_owned(),
        };
        let detail = format!(
            "no progress since {since}, and {} messages wait: {}",
            self.timeline.waiting.len(),
            error.unwrap_or("no error")
        );
        self.find(&["progress", self.work(), &symptom], detail);
    }

    /// Without disks and retained messages, no count outlasts a crash of all nodes. The consumer has to warn of that.
    fn cannot_count_attempts(&self) -> bool {
        let is_warning = |fact: &Fact| matches!(fact, Fact::Log { is_warning: true, message, .. } if message.contains("attempts count anew"));
        self.plan.options.ephemeral
            && self.plan.broker.retains_nothing
            && self
                .plan
                .events()
                .any(|it| it == Event::Poison { crashes: true })
            && self.history.0.iter().any(|(_, fact)| is_warning(fact))
    }
}
