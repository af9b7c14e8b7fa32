//! The verdict is not ok while work has long been stopped or far behind, and becomes ok once all is well.

use super::{Court, LONG, Span, gist};
use crate::exemption::Exemption;
use crate::history::Fact;
use crate::plan::Event;

impl Court<'_> {
    pub(super) fn true_verdict(&mut self) {
        let mut last = None;
        let end = self.timeline.end;
        // A consumer that has resumed shows that only with its next batch.
        let consumer = self.plan.consumer();
        let unseen = consumer.map_or(0, |it| self.plan.reading_interval() + it.batch_wait);
        for (at, fact) in self.history.0.iter().take_while(|(at, _)| *at < end) {
            let Fact::Health {
                node,
                is_ok,
                is_node_ok,
                verdict,
                ..
            } = fact
            else {
                continue;
            };
            last = Some((*is_ok, verdict));
            let is_stopped = self
                .timeline
                .gaps
                .iter()
                .any(|gap| gap.start + LONG <= *at && *at + unseen < gap.end);
            if *is_ok && is_stopped {
                self.find(
                    &["true-verdict", self.work(), "ok-while-stopped"],
                    format!("{node} says ok at {at}"),
                );
            }
            if *is_ok
                && !is_stopped
                && let Some(margin) = self.overdue(*at)
            {
                let detail =
                    format!("{node} says ok at {at}, when a backlog is overdue by {margin} ms");
                self.find_by(
                    margin,
                    &["true-verdict", self.work(), "ok-while-behind"],
                    detail,
                );
            }
            if !is_node_ok
                && self.span_at(*at).is_some_and(Span::is_calm)
                && self.timeline.is_working()
            {
                self.find(
                    &["true-verdict", self.work(), "unfit-without-fault"],
                    format!("{node} says that it is not ok at {at}: {verdict}"),
                );
            }
        }
        if let Some((false, verdict)) = last
            && self.timeline.is_working()
            && self.timeline.keys_failing_since().is_none()
        {
            if let Some(exemption) = self.reason_not_to_be_ok() {
                return self.exempt(exemption);
            }
            // The verdict has many ways to say that it misses a machine.
            let symptom = match self.plan.events().any(Event::changes_names) {
                true => "after-new-names".to_owned(),
                false => gist(verdict),
            };
            self.find(
                &["true-verdict", "never-ok", &symptom],
                format!("all is well, but the verdict is: {verdict}"),
            );
        }
    }

    fn reason_not_to_be_ok(&self) -> Option<Exemption> {
        if self.needs_operator_in_the_end() {
            Some(Exemption::WaitsForKeys)
        } else if self.has_met_old_cluster() || self.has_two_clusters_with_keys() {
            Some(Exemption::TwoClusters)
        } else {
            self.may_lose_partner().then_some(Exemption::LostFarewell)
        }
    }

    /// Whether a fault can keep the old node of a surging rollout from saying farewell to the only other one. That node
    /// cannot tell this from a pair that has lost a machine, which is not ok.
    fn may_lose_partner(&self) -> bool {
        let surges = |it| matches!(it, Event::Rollout { surges: true, .. });
        let plan = self.plan;
        let may_lose_farewell = plan.has_overlap() || plan.has_keys() && plan.wipes_broker();
        plan.round_trips.len() == 1 && may_lose_farewell && plan.events().any(surges)
    }

    /// Without retained messages, a node that starts while the others are cut off cannot know of their keys. It stores
    /// its own, and an operator must then choose between the two clusters. The nodes have to warn of that.
    fn has_two_clusters_with_keys(&self) -> bool {
        self.plan.has_keys()
            && self.plan.may_lack_retained_messages()
            && self.plan.has_overlap()
            && self.warnings_of("Two clusters of one name") > 0
    }

    /// Returns by how much the oldest waiting message is overdue at this time, if it is.
    ///
    /// From when the faults have ended and the work has resumed, it may wait for `LONG`. Each full batch up to it adds
    /// the handler's time and ten round trips.
    fn overdue(&self, at: u64) -> Option<u64> {
        let consumer = self.plan.consumer()?;
        let waits = &self.timeline.waits;
        let oldest = waits.iter().position(|it| it.contains(&at))?;
        let resumed = self.timeline.resumed_before(at, LONG / 3);
        let since = waits[oldest]
            .start
            .max(self.span_at(at)?.faults_ended)
            .max(resumed);
        let messages = waits[..=oldest].iter().filter(|it| since < it.end).count();
        let calls = messages.div_ceil(consumer.batch.unwrap_or(1)) as u64;
        let needed = calls * (consumer.call + 10 * self.plan.longest_round_trip());
        let margin = at.checked_sub(since)?.checked_sub(LONG + needed)?;
        if self
            .events_until(at)
            .any(|it| matches!(it, Event::Poison { .. }))
        {
            self.exempt(Exemption::FailingHandler);
            return None;
        }
        Some(margin)
    }
}
