//! Restarts, pauses, drills and the history: first each by itself on a sound site, and then among faults and other orders.

use std::time::Duration;

use replica::LeaseId;
use service::{DrillState, EventKind, MAX_EVENTS, Maintenance, ServiceKey};

use super::machine::Machine;
use super::{NAME, Plant, TROUBLE};
use crate::check::Checker::Convergence;

/// The grace of a program that ignores SIGTERM, a start, and the delays of the slowest link.
const CARRIED_OUT: Duration = Duration::from_secs(15);

/// Longer than a drill of five machines.
pub(super) const DRILLED: Duration = Duration::from_mins(2);

impl Plant {
    pub(super) fn try_maintenance(mut self) {
        let has_plain = std::mem::take(&mut self.machines[0].is_plain);
        self.machines
            .iter_mut()
            .for_each(|it| it.candidacy.is_permanent = true);
        self.repair();
        self.try_restart();
        self.try_history();
        self.try_drill();
        self.try_pause();
        self.repair();
        self.machines[0].is_plain = has_plain;
        self.machines[0].boot(self.now);
        let end = self.now + TROUBLE;
        while self.now < end {
            let pause = Duration::from_micros(self.rng.spread(1_000, 60_000_000));
            self.run_for(pause);
            match self.rng.below(8) {
                0 => self.maintain(Maintenance::Restart),
                1 => self.maintain(Maintenance::Pause),
                2 => self.maintain(Maintenance::Resume),
                3 => self.drill(),
                _ => self.strike(),
            }
        }
        self.maintain(Maintenance::Resume);
        self.run_for(DRILLED);
        let status = self.status();
        let is_stuck = status
            .drill
            .as_ref()
            .is_some_and(|it| it.state == DrillState::Running)
            && status.machine.is_some();
        if is_stuck {
            // A plain contender has come by the service, and only an order ends the drill.
            assert!(
                has_plain,
                "{Convergence}: the drill does not end: {status:?}"
            );
            self.cluster
                .put_json(ServiceKey::Order, &self.order, LeaseId::NONE, self.now);
        }
        self.judge();
        let events = self.cluster.history().len();
        assert!(
            events <= MAX_EVENTS as usize,
            "{Convergence}: the history has {events} events"
        );
    }

    /// The holder vanishes. The history says so, with a downtime that is no shorter than the true one.
    fn try_history(&mut self) {
        let (holder, worked) = (self.holder(), self.worked);
        self.machines[holder].power_off();
        self.run_for(CARRIED_OUT);
        let down = CARRIED_OUT - (self.worked - worked);
        let history = self.cluster.history();
        let tells = |it: &&service::ServiceEvent| {
            it.kind == EventKind::Moved
                && it.text.contains(&format!("gw-{holder} vanished"))
                && it
                    .down_ms
                    .map(Duration::from_millis)
                    .is_some_and(|told| (down..down + CARRIED_OUT / 3).contains(&told))
        };
        assert!(
            history.iter().filter(tells).count() == 1,
            "{Convergence}: gw-{holder} vanished, with a downtime of {down:?}: {history:#?}"
        );
        self.repair();
    }

    fn maintain(&mut self, order: Maintenance) {
        let write = order.write(&self.cluster.keys().view(NAME));
        self.trace(|_| format!("an operator orders {order:?}: {write:?}"));
        match write {
            Ok((key, Some(value))) => {
                _ = self
                    .cluster
                    .put(key.of(NAME), value.into(), LeaseId::NONE, self.now)
            }
            Ok((key, None)) => self.cluster.delete(&key.of(NAME), self.now),
            Err(_) => {}
        }
    }

    pub(super) fn drill(&mut self) {
        let planned = service::plan_drill(&self.cluster.keys().view(NAME), 0);
        self.trace(|_| format!("an operator orders a drill: {planned:?}"));
        if let Ok((record, revision)) = planned {
            self.cluster
                .replace(ServiceKey::Drill, revision, &record, self.now);
        }
    }

    /// A drill ends at home, and passes exactly if the program works on all machines.
    fn try_drill(&mut self) {
        let home = self.holder();
        let any = self.rng.below(self.machines.len() as u64) as usize;
        let broken = Some(any).filter(|at| *at != home && self.rng.chance(0.7));
        if let Some(at) = broken {
            self.machines[at].set_broken(Some(Duration::from_millis(self.rng.below(2_000))));
        }
        self.drill();
        self.run_for(DRILLED);
        let status = self.status();
        let drill = status.drill.as_ref().expect("a sound site can be drilled");
        let failed: Vec<_> = drill
            .legs
            .iter()
            .filter(|leg| leg.failure.is_some())
            .map(|leg| leg.machine.clone())
            .collect();
        let is_right = match broken {
            Some(at) => drill.state == DrillState::Failed && failed == [format!("gw-{at}")],
            None => {
                drill.state == DrillState::Passed
                    && drill.legs.len() == self.machines.len()
                    && status.standbys.iter().all(|it| it.last_ran_ms.is_some())
            }
        };
        assert!(
            is_right && self.machines[home].works(),
            "{Convergence}: the drill from gw-{home} is wrong, with {broken:?} broken: {status:#?}"
        );
        self.repair();
    }

    pub(super) fn holder(&self) -> usize {
        self.machines
            .iter()
            .position(Machine::works)
            .expect("a sound site works")
    }

    fn try_restart(&mut self) {
        let holder = self.holder();
        let (token, starts) = (self.token, self.machines[holder].program.starts);
        self.maintain(Maintenance::Restart);
        self.run_for(CARRIED_OUT);
        assert!(
            (self.token, self.machines[holder].program.starts) == (token, starts + 1)
                && self.status().is_ok(),
            "{Convergence}: it was not restarted once, in place: {:?}",
            self.status()
        );
    }

    fn try_pause(&mut self) {
        let holder = self.holder();
        let (token, starts) = (self.token, self.machines[holder].program.starts);
        self.maintain(Maintenance::Pause);
        self.run_for(CARRIED_OUT);
        let machine = &mut self.machines[holder];
        machine.program.exit_code = [None, Some(0), Some(1)][self.rng.below(3) as usize];
        machine.set_broken(Some(Duration::ZERO));
        machine.set_unfit(self.rng.chance(0.5));
        self.run_for(4 * CARRIED_OUT);
        let status = self.status();
        assert!(
            (self.token, self.machines[holder].program.starts) == (token, starts)
                && !status.state.works(),
            "{Convergence}: the pause does not hold: {status:?}"
        );
        let machine = &mut self.machines[holder];
        match self.rng.below(3) {
            0 => _ = machine.power_off(),
            1 => self.maintain(Maintenance::Resume),
            _ => {
                machine.set_broken(None);
                machine.set_unfit(false);
                self.maintain(Maintenance::Resume);
            }
        }
        self.run_for(2 * CARRIED_OUT);
        assert!(
            self.machines.iter().any(Machine::works),
            "{Convergence}: it does not work after the pause: {:?}",
            self.status()
        );
        self.machines[holder].program.exit_code = None;
        self.maintain(Maintenance::Resume);
    }
}
