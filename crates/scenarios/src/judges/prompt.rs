//! Work resumes within its floor, a second and ten round trips.

use super::Court;
use crate::floor::{allowance, floor, longest_lease, loose_bound};
use crate::history::Phase;

/// A message that was published this shortly before an event may still have been on its way to the consumer.
const IN_TRANSIT: u64 = 1_000;

impl Court<'_> {
    pub(super) fn prompt(&mut self) {
        let mut late = Vec::new();
        for gap in &self.timeline.gaps {
            let Some(span) = self
                .spans
                .iter()
                .rfind(|it| it.start < gap.end.min(gap.start + IN_TRANSIT))
            else {
                continue;
            };
            let (kind, floor) = match span.phase {
                Phase::Start => ("start".to_owned(), Some(longest_lease(self.plan))),
                // Work that had resumed stops again when the machines return.
                Phase::Event(event)
                    if span.start + IN_TRANSIT < span.faults_ended
                        && span.faults_ended <= gap.start
                        && event.target().is_some() =>
                {
                    (
                        format!("return-after-{}", event.kind(self.plan.round_trips.len())),
                        Some(0),
                    )
                }
                Phase::Event(event) => (
                    event.kind(self.plan.round_trips.len()),
                    floor(self.plan, event, span.lease),
                ),
                Phase::Stop => continue,
            };
            if span.phase != Phase::Start && self.may_need_operator() {
                continue;
            }
            if span.is_alone {
                if let Some(floor) =
                    floor.filter(|it| gap.end - gap.start > it + allowance(self.plan))
                {
                    late.push((
                        kind,
                        format!(
                            "no work from {} for {} ms, where the floor is {floor}",
                            gap.start,
                            gap.end - gap.start
                        ),
                    ));
                }
            } else if !self.has_failing_handler() {
                let last = self
                    .spans
                    .iter()
                    .rfind(|it| it.start < gap.end)
                    .unwrap_or(span);
                let (time, bound) = (
                    gap.end.saturating_sub(gap.start.max(last.faults_ended)),
                    loose_bound(self.plan),
                );
                if time > bound {
                    late.push(("overlapping".to_owned(), format!("no work until {}, {time} ms after the faults, where the bound is {bound}", gap.end)));
                }
            }
        }
        for (kind, detail) in late {
            self.find(&["prompt", self.work(), &kind], detail);
        }
    }
}
