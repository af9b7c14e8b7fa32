//! Work resumes within its floor, a second and ten round trips.

use std::ops::Range;

use super::{Court, Span};
use crate::exemption::Exemption;
use crate::floor::{allowance, floor, floor_after_return, longest_lease, loose_bound};
use crate::history::{Fact, Phase};
use crate::plan::{Event, Target};

/// A message that was published this shortly before an event may still have been on its way to the consumer.
const IN_TRANSIT: u64 = 1_000;

/// A gap in the work that was too long.
struct Delay {
    situation: &'static str,
    margin: u64,
    detail: String,
}

impl Court<'_> {
    pub(super) fn prompt(&mut self) {
        for gap in self.timeline.gaps.clone() {
            let Some(delay) = self.delay(&gap) else {
                continue;
            };
            // A program that ends with an error has another problem than one that waits.
            let has_exited =
                |(at, fact): &(u64, Fact)| matches!(fact, Fact::Exited { .. }) && gap.contains(at);
            let situation = match self.history.0.iter().any(has_exited) {
                true => "exited",
                false => delay.situation,
            };
            self.find_by(
                delay.margin,
                &["prompt", self.work(), situation],
                delay.detail,
            );
        }
    }

    fn delay(&self, gap: &Range<u64>) -> Option<Delay> {
        let batch_wait = self.plan.consumer().map_or(0, |it| it.batch_wait);
        let begun = gap.end.min(gap.start + IN_TRANSIT + batch_wait);
        let span = self.spans.iter().rfind(|it| it.start < begun)?;
        // Work that never resumes is a matter for the judge of progress.
        let never_resumes = gap.end == self.timeline.end && !self.timeline.is_working();
        if span.phase == Phase::Stop || never_resumes {
            return None;
        }
        let has_floor = span.is_alone && self.has_floor(span);
        let delay = match has_floor {
            true => self.delay_beyond_floor(gap, span),
            false => self.delay_beyond_loose_bound(gap),
        }?;
        if self.needs_operator(gap.clone()) {
            self.exempt(Exemption::WaitsForKeys);
        } else if !has_floor && self.has_failing_handler(gap.end) {
            self.exempt(Exemption::FailingHandler);
        } else {
            return Some(delay);
        }
        None
    }

    fn has_floor(&self, span: &Span) -> bool {
        let mut events = self.plan.events().take(span.step + 1);
        span.phase == Phase::Start || !events.any(Event::is_storage_fault)
    }

    fn delay_beyond_floor(&self, gap: &Range<u64>, span: &Span) -> Option<Delay> {
        // Until the lease has run out, a gap may still be the first effect of the fault. A consumer's shows with the next reading.
        let unseen = self
            .plan
            .consumer()
            .map_or(0, |_| self.plan.reading_interval());
        let is_after_return = span.start + IN_TRANSIT < span.faults_ended
            && span.faults_ended.max(span.start + span.lease + unseen) <= gap.start;
        let (situation, floor) = match span.phase {
            // Work that had resumed stops again when the machines return.
            Phase::Event(event) if is_after_return && event.target().is_some() => {
                ("return", floor_after_return(self.plan, event))
            }
            Phase::Event(event) => {
                let Some(floor) = floor(&self.plan.at_step(span.step), event, span.lease) else {
                    if gap.end - gap.start > allowance(self.plan) {
                        self.exempt(Exemption::FailingHandler);
                    }
                    return None;
                };
                (situation(event, self.plan.round_trips.len()), floor)
            }
            _ => ("start", longest_lease(self.plan)),
        };
        // If no node has heard the readings with QoS 0, only the next one shows that the work has resumed.
        let floor = floor + unseen * u64::from(self.plan.consumer().is_some_and(|it| it.qos_0));
        let (start, time, bound) = (gap.start, gap.end - gap.start, floor + allowance(self.plan));
        (time > bound).then(|| Delay {
            situation,
            margin: time - bound,
            detail: format!("no work from {start} for {time} ms, where the floor is {floor}"),
        })
    }

    fn delay_beyond_loose_bound(&self, gap: &Range<u64>) -> Option<Delay> {
        let last = self.spans.iter().rfind(|it| it.start < gap.end)?;
        // One of two copies has to work while both run.
        let is_copy = last.is_alone && matches!(last.phase, Phase::Event(Event::Copy { .. }));
        let start = gap.start.max(if is_copy {
            last.start
        } else {
            last.faults_ended
        });
        let (time, bound) = (gap.end.saturating_sub(start), loose_bound(self.plan));
        (time > bound).then(|| Delay {
            situation: match (is_copy, self.has_floor(last)) {
                (true, _) => "copy",
                (false, true) => "overlapping",
                (false, false) => "storage",
            },
            margin: time - bound,
            detail: format!(
                "no work from {start} for {time} ms after the faults, where the bound is {bound}"
            ),
        })
    }
}

/// Names what an event does to a site, for the signature.
///
/// Similar events share a name. With one for each, fresh seeds would keep finding new signatures for known causes.
fn situation(event: Event, nodes: usize) -> &'static str {
    let is_down = matches!(
        event,
        Event::Crash { .. } | Event::PowerCut { .. } | Event::Replace { .. }
    );
    let target = event
        .target()
        .map(|it| if nodes == 1 { Target::All } else { it });
    match (event, target) {
        (_, Some(Target::Standby | Target::Standbys)) => "standbys",
        (_, Some(Target::Leader)) if is_down => "leader-down",
        (_, Some(Target::Leader)) => "leader-link",
        (_, Some(Target::All)) if is_down => "all-down",
        (_, Some(Target::All)) | (Event::BrokerAway { .. }, _) => "all-links",
        (Event::Rollout { surges: false, .. }, _) if nodes == 1 => "all-down",
        (Event::Rollout { .. }, _) => "rollout",
        _ => "backlog",
    }
}
