//! The judges. They see only the plan and the history, and know nothing of the implementation.

mod durable;
mod exact;
mod growing_tokens;
mod losses;
mod never_two;
mod progress;
mod prompt;
mod quiet_log;
mod shortfalls;
mod true_verdict;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use serde::{Deserialize, Serialize};

use self::losses::{Loss, losses};
use self::shortfalls::shortfalls;
use crate::exemption::Exemption;
use crate::floor::longest_lease;
use crate::history::{Data, Fact, History, Phase};
use crate::plan::{Event, Plan};
use crate::timeline::Timeline;

/// Work has "long been stopped" after this many milliseconds.
const LONG: u64 = 30_000;

/// A violation by this many milliseconds does not depend on small changes of timing.
pub(crate) const CLEAR: u64 = 1_500;

/// A violation.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Finding {
    /// The judge and the circumstances, such as `prompt.lead.leader-down`. Known failures are matched by this.
    pub(crate) signature: String,
    pub(crate) detail: String,
    /// By how many milliseconds a time was exceeded, up to `CLEAR`. A violation without a time has `CLEAR`.
    pub(crate) margin: u64,
}

/// The findings and exemptions of one run.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Judgement {
    pub(crate) findings: Vec<Finding>,
    /// The exemptions without which there would be further findings.
    pub(crate) exemptions: BTreeSet<Exemption>,
}

/// A phase of the run, with the times at which it began, its faults ended and the next phase began.
struct Span {
    phase: Phase,
    /// The number of events before this phase.
    step: usize,
    start: u64,
    faults_ended: u64,
    end: u64,
    lease: u64,
    /// Whether the phase began on a healthy site, and the next event did not overlap it.
    is_alone: bool,
}

impl Span {
    /// Returns whether no fault is at work.
    fn is_calm(&self) -> bool {
        self.is_alone
            && matches!(
                self.phase,
                Phase::Start | Phase::Event(Event::Backlog { .. })
            )
    }
}

struct Court<'a> {
    plan: &'a Plan,
    history: &'a History,
    timeline: Timeline,
    spans: Vec<Span>,
    /// The times in which half of the voters' disks were gone.
    shortfalls: Vec<Range<u64>>,
    losses: Vec<Loss>,
    /// The clearest finding of each signature.
    findings: BTreeMap<String, Finding>,
    exemptions: RefCell<BTreeSet<Exemption>>,
}

pub(crate) fn judge(plan: &Plan, history: &History) -> Judgement {
    let spans = spans(plan, history);
    let shortfalls = shortfalls(plan, history, &spans);
    let mut court = Court {
        plan,
        history,
        timeline: Timeline::of(plan, history),
        spans,
        losses: losses(plan, history, &shortfalls),
        shortfalls,
        findings: BTreeMap::new(),
        exemptions: RefCell::default(),
    };
    court.never_two();
    court.exact();
    court.durable();
    court.growing_tokens();
    court.progress();
    if plan.has_floor() {
        court.prompt();
        court.true_verdict();
        court.quiet_log();
    }
    Judgement {
        findings: court.findings.into_values().collect(),
        exemptions: court.exemptions.into_inner(),
    }
}

fn spans(plan: &Plan, history: &History) -> Vec<Span> {
    let mut spans: Vec<Span> = Vec::new();
    // A handler may keep crashing its process after the faults have ended. A new process has to listen first.
    let mut settled_at = 0;
    for (at, fact) in &history.0 {
        // The spans are the start, one for each step, and the stop.
        let overlaps = |index: usize| plan.steps.get(index).is_some_and(|it| it.after.is_some());
        let (step, is_followed) = (spans.len().saturating_sub(1), overlaps(spans.len()));
        match (fact, spans.last_mut()) {
            (Fact::Phase { phase, is_well }, _) => spans.push(Span {
                phase: *phase,
                step,
                start: *at,
                faults_ended: u64::MAX,
                end: *at,
                lease: longest_lease(plan),
                is_alone: *is_well && !is_followed && settled_at <= *at,
            }),
            (Fact::Started { .. }, _) => settled_at = at + longest_lease(plan),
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
    /// Returns the phase that the run was in at this time.
    fn span_at(&self, at: u64) -> Option<&Span> {
        self.spans.iter().rfind(|it| it.start <= at)
    }

    /// Whether lost disks were a reason to wait for an operator at some moment of this time.
    fn needs_operator(&self, time: Range<u64>) -> bool {
        let overlaps = |it: &Range<u64>| it.start <= time.end && time.start <= it.end;
        !self.plan.options.ephemeral && self.shortfalls.iter().any(overlaps)
    }

    fn needs_operator_in_the_end(&self) -> bool {
        self.needs_operator(self.timeline.end..self.timeline.end)
    }

    /// Whether a new cluster has met the old one, of which it could not know. An operator then has to choose.
    fn has_met_old_cluster(&self) -> bool {
        !self.plan.options.ephemeral && self.losses.iter().any(|it| it.has_two_clusters)
    }

    /// Returns the events that have begun by this time.
    fn events_until(&self, at: u64) -> impl Iterator<Item = Event> {
        let spans = self.spans.iter().take_while(move |it| it.start <= at);
        spans.filter_map(|span| match span.phase {
            Phase::Event(event) => Some(event),
            Phase::Start | Phase::Stop => None,
        })
    }

    /// Whether an event has made the handler fail by this time.
    fn has_failing_handler(&self, at: u64) -> bool {
        self.events_until(at)
            .any(|it| matches!(it, Event::Poison { .. } | Event::Outage { .. }))
    }

    /// Returns how many warnings contain this text.
    fn warnings_of(&self, text: &str) -> usize {
        let matches = |(_, fact): &&(u64, Fact)| matches!(fact, Fact::Log { is_warning: true, message, .. } if message.contains(text));
        self.history.0.iter().filter(matches).count()
    }

    fn work(&self) -> &'static str {
        if self.plan.consumer().is_some() {
            "consume"
        } else {
            "lead"
        }
    }

    /// Names the worst that happened to the disks in this time, for a signature.
    fn damage(&self, time: Range<u64>) -> &'static str {
        let facts = self.history.0.iter().filter(|(at, _)| time.contains(at));
        let damages = facts.map(|(_, fact)| match fact {
            Fact::Disk {
                data: Data::Restored,
                ..
            } => (2, "old-disk"),
            Fact::Disk { .. } | Fact::Removed(_) => (1, "lost-disk"),
            _ => (0, "intact-disks"),
        });
        damages.max().map_or("intact-disks", |(_, name)| name)
    }

    /// Records that a violation is accepted.
    fn exempt(&self, exemption: Exemption) {
        self.exemptions.borrow_mut().insert(exemption);
    }

    fn find(&mut self, signature: &[&str], detail: String) {
        self.find_by(CLEAR, signature, detail);
    }

    /// Like `find`, for a time that was exceeded by `margin`.
    fn find_by(&mut self, margin: u64, signature: &[&str], detail: String) {
        let (signature, margin) = (signature.join("."), margin.min(CLEAR));
        if self
            .findings
            .get(&signature)
            .is_none_or(|it| it.margin < margin)
        {
            self.findings.insert(
                signature.clone(),
                Finding {
                    signature,
                    detail,
                    margin,
                },
            );
        }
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
