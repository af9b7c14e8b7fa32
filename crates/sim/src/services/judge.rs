//! What must hold once no more faults and orders come.

use std::time::Duration;

use super::machine::Machine;
use super::{NAME, Plant};
use crate::check::Checker::Convergence;

/// Longer than any cut, with the lease and a start after it.
const RECONNECTED: Duration = Duration::from_secs(30);

/// Longer than the pause that a machine can have earned by its failures, and the run after it that ends its streak of crashes.
const SETTLED: Duration = Duration::from_mins(45);

const WATCHED: Duration = Duration::from_mins(30);

impl Plant {
    pub(super) fn judge(&mut self) {
        self.run_for(RECONNECTED);
        let allowed: Vec<usize> = (0..self.machines.len())
            .filter(|at| self.may_run(&self.machines[*at]))
            .collect();
        let running = self.running();
        assert!(
            running.len() <= 1,
            "{Convergence}: {running:?} run the program, and hear each other"
        );
        assert!(
            running.iter().all(|at| allowed.contains(at)),
            "{Convergence}: it runs on {running:?}, and may only on {allowed:?}"
        );

        self.run_for(SETTLED);
        let (starts, worked, revision) = (self.starts.len(), self.worked, self.cluster.revision);
        self.run_for(WATCHED);
        let moves = self.starts.len() - starts;
        let is_sound = |at: &&usize| self.machines[**at].program.fails_after.is_none();
        let sound: Vec<usize> = allowed.iter().filter(is_sound).copied().collect();
        // Each broken machine gets a try or two, and gives the service back.
        let broken = allowed.len() - sound.len();
        // While it works nowhere, each machine is tried at most twice a minute.
        let tries = if sound.is_empty() {
            2 * WATCHED.as_secs() as usize / 60 + 1
        } else {
            4
        };
        assert!(
            moves <= tries * broken,
            "{Convergence}: it bounces: {moves} moves in half an hour"
        );
        let share = (self.worked - worked).div_duration_f64(WATCHED);
        assert!(
            sound.is_empty() || share > 0.8,
            "{Convergence}: it works for {share} of the time, and {sound:?} are sound"
        );
        if broken == 0 {
            assert_eq!(
                self.cluster.revision, revision,
                "{Convergence}: keys are written at rest"
            );
            self.judge_place(&sound);
        }
    }

    /// The service waits only for a machine that cannot run it, and not once an operator has accepted the copy.
    pub(super) fn judge_files(&mut self) {
        for machine in &mut self.machines {
            machine.set_broken(None);
            machine.set_unfit(false);
        }
        self.run_for(RECONNECTED);
        let custody = self.cluster.custody().unwrap_or_default();
        let owner = self
            .machines
            .iter()
            .find(|it| custody.pins() == Some(&it.candidacy.machine));
        if owner.is_some_and(|it| !it.is_on() || it.directory.iter().any(|it| it.disk.is_damaged)) {
            super::files::accept_copy(&mut self.cluster, self.now);
        }
        self.run_for(RECONNECTED);
        let worked = self.worked;
        self.run_for(RECONNECTED);
        // Until a copy is stored, a machine without files lets even a drained one with files come first.
        let may_wait =
            self.cluster.files.lacks_copy() && self.machines.iter().any(|it| it.is_drained);
        assert!(
            self.worked > worked || may_wait || !self.machines.iter().any(|it| self.may_run(it)),
            "{Convergence}: the files keep it from running: {:?}",
            self.cluster.keys().view(NAME).status(NAME)
        );
    }

    /// All machines that may run the program are sound.
    fn judge_place(&self, sound: &[usize]) {
        let status = self.cluster.keys().view(NAME).status(NAME);
        assert_eq!(
            status.state.works(),
            !sound.is_empty(),
            "{Convergence}: {status:?}"
        );
        let Some(holder) = self.running().first().map(|at| &self.machines[*at]) else {
            return;
        };
        assert_eq!(status.machine.as_ref(), Some(&holder.candidacy.machine));
        if self.machines[0].is_plain {
            return;
        }
        let mut sound = sound.iter().map(|at| &self.machines[*at].candidacy);
        let is_right = match sound
            .clone()
            .find(|it| self.order.target.as_ref() == Some(&it.machine))
        {
            Some(target) => *target == holder.candidacy,
            None => {
                holder.candidacy.failback.is_none()
                    || sound.all(|it| it.priority <= holder.candidacy.priority)
            }
        };
        assert!(
            is_right,
            "{Convergence}: it is in the wrong place: {status:?}"
        );
    }

    fn may_run(&self, machine: &Machine) -> bool {
        machine.is_on()
            && (machine.is_plain || !(self.order.stopped || machine.is_drained || machine.is_unfit))
    }

    fn running(&self) -> Vec<usize> {
        (0..self.machines.len())
            .filter(|at| self.machines[*at].has_program())
            .collect()
    }
}
