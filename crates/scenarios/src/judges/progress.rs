//! Once the faults have ended, some node works, every backlog drains, and the keys can be written.

use super::{Court, LONG, gist};
use crate::exemption::Exemption;
use crate::history::Fact;
use crate::plan::Event;

impl Court<'_> {
    pub(super) fn progress(&mut self) {
        let keys_failing = self.timeline.keys_failing_since();
        if self.timeline.is_working() && keys_failing.is_none() {
            return;
        }
        if self.needs_operator_in_the_end() {
            self.exempt(Exemption::WaitsForKeys);
        } else if self.has_met_old_cluster() {
            self.exempt(Exemption::TwoClusters);
        } else if self.cannot_count_attempts() {
            self.exempt(Exemption::AttemptsForgotten);
        } else if let Some(since) = keys_failing.filter(|_| self.timeline.is_working()) {
            let detail = format!("the work runs, but no write has succeeded since {since}");
            self.find(&["progress", "keys", self.damage(0..u64::MAX)], detail);
        } else {
            self.report_stopped_work();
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
        self.plan.options.ephemeral
            && self.plan.broker.retains_nothing
            && self
                .plan
                .events()
                .any(|it| it == Event::Poison { crashes: true })
            && self.warnings_of("attempts count anew") > 0
    }
}
