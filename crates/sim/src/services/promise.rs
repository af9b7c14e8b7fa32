//! The verdict as a promise. Each round spoils one or two machines, and then takes the status at its word.

use std::time::Duration;

use replica::LeaseId;
use service::{CheckRules, Definition, Obstacle, ServiceKey, ServiceStatus};

use super::machine::{FAILOVER, Machine};
use super::{NAME, Plant};
use crate::check::Checker::Convergence;

const ROUNDS: usize = 8;

/// The time from a fault until the status has to show it, with the delays of the slowest link.
const NOTICED: Duration = Duration::from_secs(5);

/// The failover time, the wait for a better machine, and the delays of the slowest link.
const IN_TIME: Duration = Duration::from_secs(6);

/// Longer than a failback, and the run after which a program is known to be no job.
const SETTLED: Duration = Duration::from_mins(11);

impl Plant {
    pub(super) fn try_promises(mut self) {
        for machine in &mut self.machines {
            (machine.is_plain, machine.candidacy.has_trial) = (false, true);
            machine.candidacy.definition = Some(definition("collect"));
            machine.program.check = machine
                .program
                .check
                .map(|_| CheckRules::for_failover(FAILOVER));
        }
        for _ in 0..ROUNDS {
            self.repair();
            let holder = self
                .machines
                .iter()
                .position(Machine::works)
                .expect("a sound site works");
            if self.rng.chance(0.6) {
                self.spoil_program(holder);
                self.watch_verdict();
            }
            let any = self.rng.below(self.machines.len() as u64) as usize;
            if self.machines[any].program.fails_after.is_none() && self.rng.chance(0.7) {
                self.spoil_machine(any);
                self.watch_verdict();
            }
            self.try_loss();
        }
    }

    pub(super) fn status(&self) -> ServiceStatus {
        self.cluster.keys().view(NAME).status(NAME)
    }

    /// Repairs all machines, and says so as `mqraft service start` does.
    pub(super) fn repair(&mut self) {
        for machine in &mut self.machines {
            machine.set_broken(None);
            machine.set_unfit(false);
            machine.update(|placement| placement.set_obstacle(None));
            let before = machine.candidacy.definition.replace(definition("collect"));
            if !machine.is_on() || before != machine.candidacy.definition {
                machine.boot(self.now);
            }
        }
        self.run_for(NOTICED);
        self.cluster
            .put_json(ServiceKey::Order, &self.order, LeaseId::NONE, self.now);
        self.run_for(SETTLED);
        let status = self.status();
        assert!(
            status.is_ok() && status.survives == self.machines.len() - 1,
            "{Convergence}: a sound site raises an alarm: {status:?}"
        );
    }

    /// A fault that shows only when the program runs: it hangs, crashes, or ends with exit code 0.
    fn spoil_program(&mut self, at: usize) {
        let code = [None, Some(0), Some(1)][self.rng.below(3) as usize];
        self.machines[at].program.exit_code = code;
        self.machines[at].set_broken(Some(Duration::from_millis(self.rng.below(200))));
        self.trace(|_| format!("the program of gw-{at} fails, with exit code {code:?}"));
    }

    /// A fault that a standby can know of. The program does not work there.
    fn spoil_machine(&mut self, at: usize) {
        let (machine, fault) = (&mut self.machines[at], self.rng.below(5));
        machine.program.exit_code = Some(1);
        machine.set_broken(Some(Duration::ZERO));
        match fault {
            0 => machine.update(|it| it.set_obstacle(Some(Obstacle::Certain("no program".into())))),
            1 => machine.update(|it| it.set_obstacle(Some(Obstacle::Likely("no hook".into())))),
            2 => _ = machine.set_unfit(true),
            3 => _ = machine.power_off(),
            _ => {
                machine.candidacy.definition = Some(definition("colect"));
                machine.boot(self.now);
            }
        }
        self.trace(|_| format!("gw-{at} has fault {fault}"));
    }

    fn watch_verdict(&mut self) {
        self.run_for(NOTICED);
        for _ in 0..self.rng.between(1, 40) {
            let pause = Duration::from_millis(self.rng.below(10_000));
            self.run_for(pause);
            let status = self.status();
            assert!(
                !status.is_ok() || self.machines.iter().any(Machine::works),
                "{Convergence}: it is ok, and does not work: {status:?}"
            );
        }
    }

    fn try_loss(&mut self) {
        let status = self.status();
        let holder = self
            .machines
            .iter_mut()
            .find(|it| status.machine.as_ref() == Some(&it.candidacy.machine));
        let Some(holder) = holder.filter(|_| status.survives > 0) else {
            return;
        };
        holder.power_off();
        let worked = self.worked;
        self.trace(|_| "the holder loses power".to_owned());
        self.run_for(IN_TIME);
        assert!(
            self.worked > worked,
            "{Convergence}: it was to survive the loss: {status:?}, and now {:?}",
            self.status()
        );
    }
}

fn definition(command: &str) -> Definition {
    let mut definition = Definition::default();
    definition.set("command", &[command.to_owned()], "gw");
    definition
}
