//! The processes of a service on one machine: they obey the supervisor's orders, and crash or fail their check.

use std::time::Duration;

use raft::Time;
use service::{CheckRules, Finding, Input, Output, Tally, Verdict};

/// How long a program takes to get ready, and to end. A demotion takes half as long.
const MOMENT: Duration = Duration::from_millis(300);

/// How long a killed process takes to die.
const DYING: Duration = Duration::from_millis(10);

#[derive(Default)]
pub(super) struct Program {
    /// The program fails so long after each start: its check if it has one, and otherwise by a crash.
    pub(super) fails_after: Option<Duration>,
    /// It fails by ending with this code, even if it has a check.
    pub(super) exit_code: Option<u8>,
    pub(super) ignores_sigterm: bool,
    pub(super) check: Option<CheckRules>,
    pub(super) starts: u32,
    stage: Option<Stage>,
    /// The results of the check, and when it is made next.
    checking: Option<(Tally, Time)>,
}

enum Stage {
    Running {
        since: Time,
    },
    /// With `None` it ends only when it is killed.
    Stopping {
        until: Option<Time>,
    },
    Exited,
    Demoting {
        until: Time,
    },
}

impl Program {
    /// Whether a process of the program or of its demotion exists.
    pub(super) fn exists(&self) -> bool {
        self.stage.is_some()
    }

    pub(super) fn works(&self) -> bool {
        matches!(self.stage, Some(Stage::Running { .. })) && self.fails_after.is_none()
    }

    pub(super) fn lose_power(&mut self) {
        (self.stage, self.checking) = (None, None);
    }

    /// Ends the check unless the program runs.
    pub(super) fn end_idle_check(&mut self) {
        if !matches!(self.stage, Some(Stage::Running { .. })) {
            self.checking = None;
        }
    }

    pub(super) fn obey(&mut self, order: Output, now: Time) {
        if let (Output::RestartChecks, _) | (Output::Spawn { .. }, None) = (order, &self.checking) {
            self.checking = self
                .check
                .map(|rules| (Tally::new(rules, now), now + MOMENT));
        }
        self.starts += u32::from(matches!(order, Output::Spawn { .. }));
        self.stage = Some(match (order, &self.stage) {
            (Output::Spawn { .. }, None) => Stage::Running { since: now },
            (Output::Demote, None) => Stage::Demoting {
                until: now + MOMENT / 2,
            },
            (Output::Spawn { .. } | Output::Demote | Output::Vacate(_), Some(_)) => {
                panic!("{order:?} while a process is left")
            }
            (Output::Stop { .. }, Some(Stage::Running { .. })) => Stage::Stopping {
                until: (!self.ignores_sigterm).then(|| now + MOMENT),
            },
            (Output::Kill, Some(Stage::Running { .. } | Stage::Stopping { .. })) => {
                Stage::Stopping {
                    until: Some(now + DYING),
                }
            }
            _ => return,
        });
    }

    pub(super) fn changes_at(&self) -> Option<Time> {
        self.stage_ends_at()
            .into_iter()
            .chain(self.check_at())
            .min()
    }

    fn check_at(&self) -> Option<Time> {
        let (tally, at) = self.checking.as_ref()?;
        // Further successes would change nothing.
        let is_steady =
            self.works() && *tally.finding() == Finding::Passing && tally.failures() == 0;
        (!is_steady).then_some(*at)
    }

    fn stage_ends_at(&self) -> Option<Time> {
        match self.stage.as_ref()? {
            Stage::Running { .. } if self.check.is_some() && self.exit_code.is_none() => None,
            Stage::Running { since, .. } => Some(*since + self.fails_after?),
            Stage::Stopping { until } => *until,
            Stage::Exited => Some(Time(0)),
            Stage::Demoting { until } => Some(*until),
        }
    }

    /// Makes the change that is due, and returns the supervisor's input for it.
    pub(super) fn advance(&mut self, now: Time) -> Option<Input> {
        if self.stage_ends_at().is_none_or(|at| at > now) {
            self.check_at().filter(|at| *at <= now)?;
            let age = match self.stage {
                Some(Stage::Running { since }) => now.since(since),
                _ => Duration::ZERO,
            };
            let passes = (MOMENT..self.fails_after.unwrap_or(Duration::MAX)).contains(&age);
            let (tally, at) = self.checking.as_mut()?;
            *at = now + tally.interval();
            return check(tally, passes, now).map(Input::Checked);
        }
        let (stage, input) = match self.stage.as_ref()? {
            Stage::Running { .. } => (
                Some(Stage::Exited),
                Input::Exited(self.exit_code.unwrap_or(1)),
            ),
            Stage::Stopping { .. } => (Some(Stage::Exited), Input::Exited(143)),
            Stage::Exited => (None, Input::Gone),
            Stage::Demoting { .. } => (None, Input::DemotionOver),
        };
        self.stage = stage;
        Some(input)
    }
}

/// Counts one result, and returns the verdict if that has changed.
fn check(tally: &mut Tally, passes: bool, now: Time) -> Option<Verdict> {
    let before = tally.finding().clone();
    match passes {
        true => tally.passed(Duration::ZERO),
        false => tally.failed("no answer", now),
    }
    match tally.finding() {
        Finding::Passing if before != Finding::Passing => Some(Verdict::Healthy),
        Finding::Failing(why) => Some(Verdict::Unhealthy(why.clone())),
        _ => None,
    }
}
