//! Tests [`service::Machine`] on a few machines, under faults, operator's orders and delays.
//!
//! This simulation does not run Raft. `cluster.rs` models the replicated keys, which each machine
//! (`machine.rs`) writes and watches with delays. `judge.rs` checks the result once the faults have
//! ended.
//!
//! Each seed also runs with a synced directory (`files`), as a test of the verdict (`promise.rs`),
//! with maintenance orders (`maintenance.rs`), and twice with stalls, obstacles and lost copies
//! (`conditions.rs`).

mod cluster;
mod conditions;
mod files;
mod judge;
mod machine;
mod maintenance;
mod program;
mod promise;

use std::time::Duration;

use raft::Time;
use replica::LeaseId;
use service::{Candidacy, ServiceKey, ServiceOrder};

use crate::check::Checker;
use crate::rng::Rng;
use cluster::Cluster;
use machine::Machine;

const NAME: &str = "collector";

/// For how long faults and orders come.
const TROUBLE: Duration = Duration::from_mins(10);

/// Runs these seeds, and returns those that failed. Each failed seed is printed at once, after its panic message.
pub(crate) fn run(seeds: impl Iterator<Item = u64>, traces: bool) -> Vec<u64> {
    let live = |seed| {
        Plant::new(seed, traces).live();
        Plant::new(seed, traces).with_files().live();
        Plant::new(seed, traces).try_promises();
        Plant::new(seed, traces).try_maintenance();
        Plant::new(seed, traces).try_conditions();
        Plant::new(seed, traces).with_files().try_files();
    };
    let fails = |seed: &u64| std::panic::catch_unwind(|| live(*seed)).is_err();
    let report = |seed: &u64| eprintln!("seed {seed} failed");
    seeds.filter(fails).inspect(report).collect()
}

struct Plant {
    rng: Rng,
    now: Time,
    cluster: Cluster,
    machines: Vec<Machine>,
    order: ServiceOrder,
    /// Each start under a claim: when, and on which machine.
    starts: Vec<(Time, usize)>,
    token: u64,
    /// For how long a program has worked, in all.
    worked: Duration,
    traces: bool,
}

impl Plant {
    fn new(seed: u64, traces: bool) -> Plant {
        let mut rng = Rng::new(seed);
        let (keeps_running, has_check, has_plain) =
            (rng.chance(0.25), rng.chance(0.5), rng.chance(0.15));
        let failback = rng.chance(0.5).then(|| Duration::from_secs(rng.below(30)));
        let slowest = rng.spread(2_000, 400_000);
        let machines = (0..rng.between(2, 5)).map(|number| {
            let mut candidacy = Candidacy::new(format!("gw-{number}"));
            candidacy.priority = 50 * rng.between(1, 3) as u32;
            (
                candidacy.failback,
                candidacy.has_check,
                candidacy.keeps_running,
            ) = (failback, has_check, keeps_running);
            let is_plain = has_plain && !keeps_running && number == 0;
            let mut machine = Machine::new(candidacy, is_plain, seed.is_multiple_of(3));
            machine.program.ignores_sigterm = seed.is_multiple_of(5);
            machine
        });
        Plant {
            machines: machines.collect(),
            cluster: Cluster::new(Rng::new(!seed), slowest),
            rng,
            now: Time(0),
            order: ServiceOrder::default(),
            starts: Vec::new(),
            token: 0,
            worked: Duration::ZERO,
            traces,
        }
    }

    fn with_files(mut self) -> Plant {
        let appends = self.rng.chance(0.5);
        for machine in &mut self.machines {
            machine.is_plain = false;
            machine.directory = Some(files::Directory::new(&machine.candidacy.machine, appends));
        }
        self
    }

    fn live(mut self) {
        for machine in &mut self.machines {
            machine.boot(self.now);
        }
        while self.now < Time(0) + TROUBLE {
            let pause = Duration::from_micros(self.rng.spread(1_000, 60_000_000));
            self.run_for(pause);
            if self.machines[0].directory.is_some() && self.rng.chance(0.4) {
                self.strike_files();
            } else {
                self.strike();
            }
        }
        let holder = self
            .machines
            .iter_mut()
            .find(|machine| machine.has_program());
        match (holder, self.rng.below(3)) {
            (Some(holder), 0) => holder.set_broken(Some(Duration::ZERO)),
            (Some(holder), 1) => holder.cut_off(self.now, Duration::from_secs(10)),
            _ => "",
        };
        if self.machines[0].directory.is_some() {
            return self.judge_files();
        }
        // What is broken, unfit, drained, stopped or off stays so.
        self.judge();
    }

    fn strike(&mut self) {
        let holder = self.machines.iter().position(Machine::has_program);
        let any = self.rng.below(self.machines.len() as u64) as usize;
        let (now, at) = (
            self.now,
            holder.filter(|_| self.rng.chance(0.4)).unwrap_or(any),
        );
        let (machine, mends) = (&mut self.machines[at], self.rng.chance(0.6));
        let name = machine.candidacy.machine.clone();
        let what = match self.rng.below(8) {
            0 if mends => machine.boot(now),
            0 => machine.power_off(),
            1 => machine.cut_off(
                now,
                Duration::from_micros(self.rng.spread(100_000, 20_000_000)),
            ),
            2 | 3 => machine.set_broken(
                (!mends).then(|| Duration::from_micros(self.rng.spread(1_000, 20_000_000))),
            ),
            4 => machine.set_unfit(!mends),
            5 => machine.step_down(now),
            6 if !machine.is_plain => {
                machine.is_drained = !mends;
                match mends {
                    true => self.cluster.delete(&ServiceKey::drain(&name), now),
                    false => drop(self.cluster.put(
                        ServiceKey::drain(&name),
                        "".into(),
                        LeaseId::NONE,
                        now,
                    )),
                }
                "is drained or not"
            }
            _ => {
                self.order.stopped = self.rng.chance(0.15);
                self.order.target = mends.then(|| name.clone());
                self.cluster
                    .put_json(ServiceKey::Order, &self.order, LeaseId::NONE, now);
                "is named in an order"
            }
        };
        self.trace(|plant| format!("{name} {what} (mends: {mends}; {:?})", plant.order));
    }

    fn strike_files(&mut self) {
        let holder = self.machines.iter().position(Machine::has_program);
        let any = self.rng.below(self.machines.len() as u64) as usize;
        let (at, fault) = (
            holder.filter(|_| self.rng.chance(0.7)).unwrap_or(any),
            self.rng.below(10),
        );
        let machine = &mut self.machines[at];
        if fault < 3 {
            machine.boot(self.now);
        }
        let directory = machine.directory.as_mut().expect("all machines have one");
        match fault {
            0 => {}
            1 => directory.disk.go_back(),
            2 => directory.disk.vanish(),
            3 | 4 => directory.disk.take_image(),
            5 => files::accept_copy(&mut self.cluster, self.now),
            _ => directory.is_too_large = fault < 8,
        }
        self.trace(|plant| {
            format!(
                "gw-{at} has fault {fault} of files ({:?})",
                plant.cluster.custody()
            )
        });
    }

    fn run_for(&mut self, span: Duration) {
        let end = self.now + span;
        for _ in 0..1_000_000 {
            self.turn();
            let wakes = self
                .machines
                .iter()
                .filter_map(|machine| machine.next_turn(&self.cluster, self.now));
            let next = wakes
                .chain(self.cluster.next_expiry())
                .min()
                .map_or(end, |at| at.clamp(self.now, end));
            if self.machines.iter().any(Machine::works) {
                self.worked += next.since(self.now);
            }
            self.now = next;
            if next == end {
                return;
            }
        }
        panic!(
            "{}: the candidates never come to rest",
            Checker::Convergence
        );
    }

    fn turn(&mut self) {
        self.cluster.expire(self.now);
        for at in 0..self.machines.len() {
            let Some(token) = self.machines[at].turn(&mut self.cluster, self.now) else {
                continue;
            };
            self.trace(|_| format!("gw-{at} starts with token {token}"));
            self.starts.push((self.now, at));
            let claims = self
                .machines
                .iter()
                .filter(|machine| machine.excludes_others(self.now));
            assert!(
                claims.count() == 1,
                "{}: gw-{at} starts beside another",
                Checker::LockExclusion
            );
            assert!(
                token > self.token,
                "{}: gw-{at} starts with the old token {token}",
                Checker::LockTokens
            );
            self.token = token;
        }
    }

    fn trace(&self, what: impl FnOnce(&Plant) -> String) {
        if self.traces {
            println!("{:10.3} {}", self.now.0 as f64 / 1e6, what(self));
        }
    }
}

impl Drop for Plant {
    fn drop(&mut self) {
        let (changes, checksum) = (self.cluster.revision, self.cluster.checksum.clone());
        self.trace(|_| format!("{changes} changes, checksum {:08x}", checksum.finalize()));
    }
}

/// The program fails on three machines, and on one of them only after 11 s.
#[test]
fn a_program_that_fails_on_three_machines_does_not_bounce() {
    assert_eq!(run(13_691..13_692, false), [0; 0]);
}

#[test]
fn random_seeds_hold() {
    assert_eq!(run(0..testsize::sized(1, 50), false), [0; 0]);
}

/// The failed machine's entry in the queue reaches the sound standby before its record does.
#[test]
fn a_failed_machine_does_not_win_again_ahead_of_a_sound_one() {
    assert_eq!(run(101_602..101_603, false), [0; 0]);
}

/// With a failback time of zero, a rebooted machine's entry reaches the holder before its record does.
#[test]
fn the_service_does_not_move_for_an_entry_whose_record_is_late() {
    Plant::new(8_485, false).try_conditions();
}
