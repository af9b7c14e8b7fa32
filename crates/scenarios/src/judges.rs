//! The six judges. They see only the plan and the history, and know nothing of the implementation.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::floor::{allowance, floor, longest_lease, loose_bound};
use crate::history::{Fact, History, Phase};
use crate::plan::{Event, Plan};
use crate::timeline::Timeline;

/// Work has "long been stopped" after this many milliseconds.
const LONG: u64 = 30_000;

/// A message that was published this shortly before an event may still have been on its way to the consumer.
const IN_TRANSIT: u64 = 1_000;

/// A violation.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Finding {
    /// The judge and the circumstances, such as `prompt.lead.crash-leader`. Known failures are matched by this.
    pub(crate) signature: String,
    pub(crate) detail: String,
}

/// A phase of the run, with the times at which it began, its faults ended and the next phase began.
struct Span {
    phase: Phase,
    start: u64,
    faults_ended: u64,
    end: u64,
    lease: u64,
    /// Whether the phase began on a healthy site, and the next event did not overlap it.
    is_alone: bool,
}

struct Court<'a> {
    plan: &'a Plan,
    history: &'a History,
    timeline: Timeline,
    spans: Vec<Span>,
    /// The first finding of each signature.
    findings: BTreeMap<String, String>,
}

pub(crate) fn judge(plan: &Plan, history: &History) -> Vec<Finding> {
    let mut court = Court {
        plan,
        history,
        timeline: Timeline::of(plan, history),
        spans: spans(plan, history),
        findings: BTreeMap::new(),
    };
    court.never_two();
    court.exact();
    court.prompt();
    court.progress();
    court.true_verdict();
    court.quiet_log();
    let findings = court.findings.into_iter();
    findings
        .map(|(signature, detail)| Finding { signature, detail })
        .collect()
}

fn spans(plan: &Plan, history: &History) -> Vec<Span> {
    let mut spans: Vec<Span> = Vec::new();
    for (at, fact) in &history.0 {
        // The spans are the start, one for each step, and the stop.
        let overlaps = |index: usize| plan.steps.get(index).is_some_and(|it| it.after.is_some());
        let is_followed = overlaps(spans.len());
        match (fact, spans.last_mut()) {
            (Fact::Phase { phase, is_well }, _) => spans.push(Span {
                phase: *phase,
                start: *at,
                faults_ended: u64::MAX,
                end: *at,
                lease: longest_lease(plan),
                is_alone: *is_well && !is_followed,
            }),
            (Fact::Lease(lease), Some(span)) => span.lease = *lease,
            (Fact::FaultsEnded, Some(span)) => span.faults_ended = *at,
            _ => {}
        }
        if let Some(span) = spans.last_mut() {
            span.end = *at;
        }
    }
    spans
}

impl Court<'_> {
    /// No two nodes work at once.
    fn never_two(&mut self) {
        let mut working = BTreeMap::new();
        for (at, fact) in &self.history.0 {
            match fact {
                Fact::Begun(node) => drop(working.insert(node, *at)),
                Fact::Ended(node) => {
                    let since = working.remove(node).unwrap_or(*at);
                    // Things that happen in one millisecond have no order.
                    if let Some((other, begun)) =
                        working.iter().find(|(_, begun)| since.max(**begun) < *at)
                    {
                        let time = at - since.max(*begun);
                        let cause = if self.has_unequal_options() {
                            "unequal-options"
                        } else {
                            "equal-options"
                        };
                        self.find(
                            &["never-two", cause],
                            format!("{node} and {other} both worked for {time} ms until {at}"),
                        );
                    }
                }
                _ => {}
            }
        }
    }

    /// No message is lost or reordered unless the product reports it, and an exact count is exact.
    fn exact(&mut self) {
        let (mut handled, mut dead) = (BTreeSet::new(), BTreeSet::new());
        let (mut published, mut counted, mut has_report) = (BTreeSet::new(), None, false);
        for (at, fact) in &self.history.0 {
            match fact {
                Fact::Published(number) => drop(published.insert(*number)),
                Fact::DeadLetter(number) => drop(dead.insert(*number)),
                Fact::Health { lost, .. } => has_report |= *lost > 0,
                Fact::Counted(sum) => counted = Some(*sum),
                Fact::Handled(numbers) => {
                    for number in numbers {
                        if handled.insert(*number) && handled.last() != Some(number) {
                            self.find(
                                &["exact", "reordered"],
                                format!(
                                    "message {number} was first handled at {at}, after a later one"
                                ),
                            );
                        }
                    }
                }
                _ => {}
            }
        }
        // The manual says that a broker without persistence loses messages, and that the consumer may not notice.
        let is_wiped = |event| {
            matches!(
                event,
                Event::BrokerAway {
                    keeps_data: false,
                    ..
                }
            )
        };
        if has_report || self.plan.events().any(is_wiped) {
            return;
        }
        let is_accounted = |it: &u64| {
            handled.contains(it) || dead.contains(it) || self.timeline.waiting.contains_key(it)
        };
        if let Some(lost) = published.iter().find(|it| !is_accounted(it)) {
            self.find(
                &["exact", "lost"],
                format!("message {lost} was lost without a report"),
            );
        }
        // A message that was given up may have been counted by a call that then timed out.
        let range = handled.difference(&dead).count() as u64..=handled.len() as u64;
        if let Some(sum) = counted.filter(|sum| !range.contains(sum) && !self.loses_disks()) {
            self.find(
                &["exact", "count"],
                format!("counted {sum} of {range:?} messages"),
            );
        }
    }

    /// Work resumes within its floor, a second and ten round trips.
    fn prompt(&mut self) {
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

    /// Once the faults have ended, some node works and every backlog drains.
    fn progress(&mut self) {
        if self.timeline.is_working() || self.may_need_operator() {
            return;
        }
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
            None if since + LONG < self.timeline.end => "stopped".to_owned(),
            None => "behind".to_owned(),
        };
        let detail = format!(
            "no progress since {since}, and {} messages wait: {}",
            self.timeline.waiting.len(),
            error.unwrap_or("no error")
        );
        self.find(&["progress", self.work(), &symptom], detail);
    }

    /// The verdict is not ok while work has long been stopped, and becomes ok once all is well.
    fn true_verdict(&mut self) {
        let mut last = None;
        let end = self.timeline.end;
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
                .any(|gap| gap.start + LONG <= *at && *at < gap.end);
            if *is_ok && is_stopped {
                self.find(
                    &["true-verdict", self.work(), "ok-while-stopped"],
                    format!("{node} says ok at {at}"),
                );
            }
            let is_calm = |span: &Span| {
                span.is_alone
                    && matches!(
                        span.phase,
                        Phase::Start | Phase::Event(Event::Backlog { .. })
                    )
            };
            if !is_node_ok
                && self
                    .spans
                    .iter()
                    .rfind(|it| it.start <= *at)
                    .is_some_and(is_calm)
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
            && !self.may_need_operator()
        {
            self.find(
                &["true-verdict", "never-ok", &gist(verdict)],
                format!("all is well, but the verdict is: {verdict}"),
            );
        }
    }

    /// A start, an orderly stop and a rollout log no warning.
    fn quiet_log(&mut self) {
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

    /// The manual says that nodes with keys wait for an operator if a majority of their disks is gone.
    fn may_need_operator(&self) -> bool {
        self.plan.has_keys() && !self.plan.options.ephemeral && self.loses_disks()
    }

    /// Whether the plan can take away a majority of the disks at once.
    fn loses_disks(&self) -> bool {
        let (nodes, overlaps) = (
            self.plan.round_trips.len(),
            self.plan.steps.iter().any(|it| it.after.is_some()),
        );
        let is_ephemeral = self.plan.options.ephemeral;
        self.plan.events().any(|event| match event {
            Event::Replace { target, .. } => overlaps || 2 * target.count(nodes) >= nodes,
            Event::Rollout { new_names, .. } => {
                (new_names || is_ephemeral) && (overlaps || nodes == 1)
            }
            Event::Crash { .. }
            | Event::PowerCut { .. }
            | Event::Poison { .. }
            | Event::Outage { .. } => is_ephemeral,
            _ => false,
        })
    }

    fn has_unequal_options(&self) -> bool {
        let changes = |event| matches!(event, Event::Rollout { failover, .. } if failover != self.plan.options.failover);
        self.plan.events().any(changes)
    }

    fn has_failing_handler(&self) -> bool {
        self.plan
            .events()
            .any(|it| matches!(it, Event::Poison { .. } | Event::Outage { .. }))
    }

    fn work(&self) -> &'static str {
        if self.plan.consumer().is_some() {
            "consume"
        } else {
            "lead"
        }
    }

    fn find(&mut self, signature: &[&str], detail: String) {
        self.findings.entry(signature.join(".")).or_insert(detail);
    }
}

/// Shortens a message to its first words without names and numbers, to tell findings apart.
fn gist(message: &str) -> String {
    let words = message.split([' ', ':', ',']);
    let plain =
        words.filter(|word| !word.is_empty() && word.bytes().all(|it| it.is_ascii_lowercase()));
    plain.take(5).collect::<Vec<_>>().join("-")
}

#[cfg(test)]
mod tests;
