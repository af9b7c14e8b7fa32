//! One machine's part in a service, as one state machine.

use std::time::Duration;

use raft::Time;
use status::ServiceView;

use crate::interface::{Grant, Input, Output, Rules};
use crate::placement::{Candidacy, Decision, Placement, Seat};
use crate::supervisor::Supervisor;

#[cfg(test)]
mod tests;

/// With [`Candidacy::keeps_running`], a program's deadlines lie this far beyond the end of its claim.
const FOR_GOOD: Duration = Duration::from_hours(365 * 24);

/// All that one machine decides about a service.
///
/// The caller passes the cluster's records to [`Machine::place`], and events of the program and its claim to
/// [`Machine::step`]. Both work on the same state, so each call can give the other something to do: step with
/// [`Input::Tick`] after placing, and place again when a step has changed [`Placement::record`].
///
/// A lock is never placed. A program that takes part through the library supervises itself: it is never stepped, and
/// reports through [`Machine::placement_mut`].
#[derive(Clone, Debug)]
pub struct Machine {
    placement: Placement,
    supervisor: Option<Supervisor>,
    /// The supervised program was left running when its claim expired.
    is_kept: bool,
}

impl Machine {
    /// A machine without a session. With `rules` it supervises a program.
    pub fn new(candidacy: Candidacy, rules: Option<Rules>) -> Machine {
        Machine {
            placement: Placement::new(candidacy).supervised(rules.is_some()),
            supervisor: rules.map(Supervisor::new),
            is_kept: false,
        }
    }

    /// The machine's health, fitness and place.
    pub fn placement(&self) -> &Placement {
        &self.placement
    }

    /// The same, to report a change.
    pub fn placement_mut(&mut self) -> &mut Placement {
        &mut self.placement
    }

    /// Decides about the machine's place in the election's queue.
    pub fn place(&mut self, view: &ServiceView, seat: Seat, now: Time) -> Decision {
        self.placement.watch_first_entry(view, now);
        if self.is_kept && self.placement.is_superseded(view) {
            self.stop_keeping();
        }
        self.placement.step(view, seat, now)
    }

    /// Decides about the program.
    pub fn step(&mut self, mut input: Input, now: Time) -> Vec<Output> {
        let Some(supervisor) = &mut self.supervisor else {
            return Vec::new();
        };
        if let Input::Granted(Grant { until, .. }) | Input::Renewed { until } = &mut input
            && self.placement.candidacy().keeps_running
        {
            *until = *until + FOR_GOOD;
        }
        let outputs = supervisor.step(input, &mut self.placement, now);
        self.placement.follow_own_work(now);
        // The order to give way may arrive after the claim has expired.
        if self.is_kept && outputs.iter().any(|it| matches!(it, Output::Vacate(_))) {
            self.stop_keeping();
        }
        outputs
    }

    /// When to call [`Machine::step`] again if nothing happens before.
    pub fn deadline(&self, now: Time) -> Option<Time> {
        self.supervisor.as_ref()?.deadline(&self.placement, now)
    }

    /// The claim with this token has expired in an outage. Returns whether the program is left running; if not, the
    /// caller steps with [`Input::Lost`].
    pub fn outlasts_claim(&mut self, token: u64) -> bool {
        self.is_kept = self.placement.candidacy().keeps_running
            && self
                .supervisor
                .as_ref()
                .is_some_and(Supervisor::may_be_kept);
        if self.is_kept {
            self.placement.set_kept(Some(token));
        }
        self.is_kept
    }

    /// A new claim is won. Returns whether a program that was left running goes on under it; if so, the caller steps
    /// with [`Input::Renewed`] in place of [`Input::Granted`].
    pub fn resumes(&mut self) -> bool {
        std::mem::take(&mut self.is_kept)
    }

    /// Whether the program runs on without a claim.
    pub fn is_kept(&self) -> bool {
        self.is_kept
    }

    /// Whether the machine is about to leave the service for good.
    pub fn is_ending(&self) -> bool {
        self.supervisor.as_ref().is_some_and(Supervisor::is_ending)
    }

    /// Whether the program was told to end.
    pub fn stops_program(&self) -> bool {
        self.supervisor
            .as_ref()
            .is_some_and(Supervisor::stops_program)
    }

    /// Whether the program has ended with exit code 0 and is repeated. Its checks then go on from run to run.
    pub fn keeps_checking(&self) -> bool {
        self.supervisor
            .as_ref()
            .is_some_and(Supervisor::keeps_checking)
    }

    /// The state of the program in words; `claim` is the claim's name in messages.
    pub fn in_words(&self, claim: &str) -> String {
        let supervisor = self.supervisor.as_ref();
        supervisor.map(|it| it.in_words(claim)).unwrap_or_default()
    }

    fn stop_keeping(&mut self) {
        self.is_kept = false;
        self.placement.set_kept(None);
        self.supervisor.iter_mut().for_each(Supervisor::lose_claim);
    }
}
