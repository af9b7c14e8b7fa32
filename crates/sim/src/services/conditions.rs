//! Conditions of the active machine, and files as part of the promise: first each alone, and then among other faults.

use std::time::Duration;

use replica::LeaseId;
use service::{DrillState, Obstacle, ServiceKey};

use super::maintenance::DRILLED;
use super::{Plant, TROUBLE};
use crate::check::Checker::Convergence;

/// The delay before a move, the grace of a program that ignores SIGTERM, and the delays of the slowest link.
const MOVED: Duration = Duration::from_secs(20);

/// The time from one stall to the next.
const PERIOD: Duration = Duration::from_secs(8);

impl Plant {
    pub(super) fn try_conditions(mut self) {
        self.machines[0].is_plain = false;
        self.repair();
        self.try_obstacle();
        self.try_stalls();
        self.try_drill_after_power_cuts();
        let end = self.now + TROUBLE;
        while self.now < end {
            let pause = Duration::from_micros(self.rng.spread(100_000, 30_000_000));
            self.run_for(pause);
            let any = self.rng.below(self.machines.len() as u64) as usize;
            let obstacle = self.rng.chance(0.4).then(missing_hook);
            match self.rng.below(4) {
                0 => self.strike(),
                1 => self.machines[any].update(|it| it.set_obstacle(obstacle)),
                _ => self.machines[any].stall(self.now, self.rng.chance(0.3)),
            }
        }
        for machine in &mut self.machines {
            machine.update(|it| it.set_obstacle(None));
        }
        self.judge();
    }

    /// A program that works stays while no machine could start it, and moves to the first that can.
    fn try_obstacle(&mut self) {
        let (holder, token) = (self.holder(), self.token);
        for machine in &mut self.machines {
            machine.update(|it| it.set_obstacle(Some(missing_hook())));
        }
        self.run_for(MOVED);
        let status = self.status();
        assert!(
            self.token == token && !status.is_ok(),
            "{Convergence}: no machine is better than gw-{holder}: {status:?}"
        );
        let better = (holder + 1) % self.machines.len();
        self.machines[better].update(|it| it.set_obstacle(None));
        self.run_for(MOVED);
        assert!(
            self.machines[better].works(),
            "{Convergence}: gw-{better} is better: {:?}",
            self.status()
        );
        self.repair();
    }

    /// One machine keeps stalling. Its program is restarted at most twice, and the service then works elsewhere.
    fn try_stalls(&mut self) {
        let (at, is_long) = (self.holder(), self.rng.chance(0.5));
        let starts = self.machines[at].program.starts;
        for _ in 0..10 {
            self.machines[at].stall(self.now, is_long);
            self.run_for(PERIOD);
        }
        let restarts = self.machines[at].program.starts - starts;
        // A program that is left running in outages is not interrupted.
        let may_stay = self.machines[at].candidacy.keeps_running;
        assert!(
            may_stay || restarts <= 2 && self.holder() != at && self.status().is_ok(),
            "{Convergence}: gw-{at} stalls, and has restarted the program {restarts} times: {:?}",
            self.status()
        );
        self.repair();
    }

    fn try_drill_after_power_cuts(&mut self) {
        let at = self.holder();
        self.order.target = Some(format!("gw-{at}"));
        self.repair();
        // The order forgives the first power cut, because the claim is older than the order.
        for _ in 0..3 {
            self.run_for(2 * MOVED);
            self.machines[at].power_off();
            self.run_for(MOVED);
            self.machines[at].boot(self.now);
        }
        self.run_for(PERIOD);
        self.expect_drill(DrillState::Passed);
    }

    fn expect_drill(&mut self, state: DrillState) {
        self.drill();
        self.run_for(DRILLED);
        let status = self.status();
        assert!(
            status
                .drill
                .as_ref()
                .is_some_and(|it| it.state == state && it.skipped.is_empty()),
            "{Convergence}: the drill is not {state:?}: {status:#?}"
        );
    }

    /// The holder loses power. The status names its files exactly if the cluster has lost copies of them.
    pub(super) fn try_files(mut self) {
        self.repair();
        self.expect_drill(DrillState::Passed);
        self.repair();
        let (holder, is_lost) = (self.holder(), self.rng.chance(0.5));
        let earlier = (self.cluster.files.stored(), self.cluster.custody());
        self.run_for(MOVED);
        let directory = self.machines[holder].directory.as_mut();
        directory.expect("it has files").disk.sync(self.now);
        self.machines[holder].power_off();
        if is_lost {
            self.cluster.files.go_back_to(earlier.0);
            self.cluster
                .put_json(ServiceKey::Custody, &earlier.1, LeaseId::NONE, self.now);
        }
        self.run_for(MOVED);
        // It must not take the service back, which would set its files aside.
        self.order.target = Some(format!("gw-{}", self.holder()));
        self.cluster
            .put_json(ServiceKey::Order, &self.order, LeaseId::NONE, self.now);
        self.run_for(PERIOD);
        self.machines[holder].boot(self.now);
        self.run_for(MOVED);
        let status = self.status();
        let names_them = |it: &String| it.contains(&format!("gw-{holder}: newer files"));
        assert!(
            if is_lost {
                status.problems.iter().any(names_them)
            } else {
                status.is_ok()
            },
            "{Convergence}: copies of gw-{holder} are lost: {is_lost}; {status:?}"
        );
    }
}

fn missing_hook() -> Obstacle {
    Obstacle::Likely("no hook".into())
}
