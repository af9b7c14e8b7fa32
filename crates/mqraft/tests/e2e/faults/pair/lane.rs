//! One pair under a seeded series of faults, and what must hold meanwhile.

use std::fs;
use std::time::Duration;

use raft_over_mqtt::admin::Tiebreaker;
use rustix::process::Signal;
use testkit::machines::{now, time_of_day};
use testkit::{Budget, PATIENCE, Rng, wait_for};

use super::BOUND;
use super::site::{Layout, MACHINES, SERVICE, Site, TAKE_OVER_AFTER, node};
use super::writes::Writes;
use crate::faults::worker::{Work, judge};

/// A service that has worked for so long without a gap has survived: it is longer than the failover time.
const STEADY: Duration = Duration::from_millis(2_200);

/// A longer pause of the program is a gap. A sample allows [`STEADY`].
const GAP: Duration = Duration::from_millis(300);

/// How many lines of the logs a failure shows.
const SHOWN: usize = 200;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    PowerLoss,
    Cut,
    /// The two machines reach machine 0, and not each other.
    CutBetween,
    Pause,
    Kill,
    Stop,
    BothReboot,
    BrokerWithOldFile,
    BrokerHangs,
    /// The broker's machine is gone, and stays away.
    BrokerDies,
    /// The site loses power, and the machine does not return.
    OneReturns,
    /// The machine fails, and the other goes on. Then the site loses power, and only the first returns.
    TheOtherReturns,
    /// One direction of one of the machine's two paths fails.
    OneWay,
    /// Directions of paths fail one after the other, and are mended in another order.
    PathByPath,
}

use Fault::*;

const FAULTS: [Fault; 11] = [
    PowerLoss,
    PowerLoss,
    Cut,
    CutBetween,
    Pause,
    Kill,
    Stop,
    BothReboot,
    BrokerWithOldFile,
    BrokerWithOldFile,
    BrokerHangs,
];

/// The further faults of a pair with `--direct` and `--take-over-after`.
const FURTHER_FAULTS: [Fault; 9] = [
    BrokerDies,
    OneReturns,
    OneReturns,
    TheOtherReturns,
    TheOtherReturns,
    OneWay,
    OneWay,
    PathByPath,
    PathByPath,
];

/// Each direction between the broker's machine and the two others.
const DIRECTIONS: [(usize, usize); 6] = [(0, 1), (1, 0), (0, 2), (2, 0), (1, 2), (2, 1)];

/// A fault of up to so many milliseconds may outlast the time after which a machine takes over.
const LONG_MS: u64 = TAKE_OVER_AFTER.as_millis() as u64 + 3_000;

/// A broker's old file may hold the status of a leader whose node id is no member any more. A new leader waits 5 s for
/// that node's answer, and meanwhile the claims of 1.3 s run out.
const STALE_STATUS_WAIT: Duration = Duration::from_millis(3_700);

/// The time from a single fault until the service worked again; from its end where nothing can work while it lasts.
pub(crate) struct Recovery {
    pub(crate) fault: String,
    pub(crate) took: Duration,
    /// The part of that time which a take-over may need, beside the failover time.
    pub(crate) wait: Duration,
}

/// What a lane has seen.
#[derive(Default)]
pub(crate) struct Outcome {
    pub(crate) faults: usize,
    pub(crate) recoveries: Vec<Recovery>,
    pub(crate) starts: usize,
    pub(crate) writes: Writes,
}

pub(crate) struct Lane {
    seed: u64,
    rng: Rng,
    site: Site,
    /// Earlier contents of the brokers' persistence files.
    saved: Vec<Vec<u8>>,
    /// What was done, for the report of a failure.
    story: Vec<String>,
    outcome: Outcome,
}

impl Lane {
    pub(crate) fn run(seed: u64, layout: Layout, budget: Budget) -> Outcome {
        let founding = ["--auto", "--voters gw-1,gw-2"][(seed % 2) as usize];
        let mut lane = Lane {
            seed,
            rng: Rng::with_seed(seed),
            site: Site::start(layout, founding),
            saved: Vec::new(),
            story: Vec::new(),
            outcome: Outcome::default(),
        };
        while budget.allows(lane.outcome.faults as u64) {
            lane.save_broker_files();
            match lane.rng.u8(..5) == 0 && budget.allows(lane.outcome.faults as u64 + 1) {
                true => lane.two_faults(),
                false => lane.one_fault(),
            }
            lane.heal();
            lane.site.await_ready();
            lane.outcome.starts = judge(lane.site.dir(), SERVICE);
            lane.outcome.writes.check(&lane.site);
        }
        std::mem::take(&mut lane.outcome)
    }

    fn one_fault(&mut self) {
        let (fault, machine) = self.draw();
        let struck_at = self.strike(fault, machine);
        let is_lost = matches!(fault, PowerLoss | Cut | Pause | Kill | Stop | OneReturns);
        let took = self.await_service(struck_at, is_lost.then(|| node(machine)));
        self.note(&format!("works again after {took:?}"));
        let wait = match fault {
            OneReturns | TheOtherReturns => TAKE_OVER_AFTER + STALE_STATUS_WAIT,
            PathByPath => TAKE_OVER_AFTER,
            _ => Duration::ZERO,
        };
        // The bound is checked at the end, when these logs are gone.
        if took > BOUND + wait {
            self.print_recent_logs();
        }
        self.outcome.recoveries.push(Recovery {
            fault: format!("{}: {fault:?}", self.site.layout.tiebreaker),
            took,
            wait,
        });
        if matches!(fault, BrokerDies | OneWay) {
            self.last_up_to(LONG_MS);
        }
    }

    /// The second fault comes while the pair deals with the first, or with its end. Then an operator may be needed,
    /// unless the pair has both settings or all comes back.
    fn two_faults(&mut self) {
        for _ in 0..2 {
            let (fault, machine) = self.draw();
            self.strike(fault, machine);
            let is_long = self.site.layout.has_both_settings && self.rng.bool();
            self.last_up_to(if is_long { LONG_MS } else { 1_500 });
            if self.rng.bool() {
                self.heal();
                self.last_up_to(3_500);
            }
        }
    }

    fn draw(&mut self) -> (Fault, usize) {
        let Layout {
            tiebreaker,
            has_both_settings,
        } = self.site.layout;
        let mut faults = FAULTS.to_vec();
        match has_both_settings {
            true => faults.extend(FURTHER_FAULTS),
            // Machines that share a broker do not talk to each other.
            false => faults.retain(|fault| *fault != CutBetween || tiebreaker == Tiebreaker::Fence),
        }
        (
            faults[self.rng.usize(..faults.len())],
            MACHINES[self.rng.usize(..2)],
        )
    }

    /// Returns the time from which the service could work again.
    fn strike(&mut self, fault: Fault, machine: usize) -> Duration {
        self.note(&format!("{fault:?} {}", node(machine)));
        self.outcome.faults += 1;
        let broker = match self.site.broker_machines() {
            [only] => *only,
            _ => machine,
        };
        let struck_at = now();
        match fault {
            PowerLoss => self.site.lan.power_off(machine),
            Cut => self.site.lan.cut(machine),
            CutBetween => MACHINES
                .iter()
                .for_each(|machine| self.site.lan.isolate(*machine)),
            Pause => self.signal_run(machine, Signal::STOP),
            Kill => self.signal_run(machine, Signal::KILL),
            Stop => self.signal_run(machine, Signal::TERM),
            BothReboot | BrokerWithOldFile | BrokerHangs => {
                self.interrupt(fault, broker);
                return now();
            }
            BrokerDies => {
                for (from, to) in DIRECTIONS.into_iter().filter(|(from, to)| from * to == 0) {
                    self.site.block(from, to);
                }
                self.site.brokers.get_mut(&0).expect("a broker").kill();
            }
            OneReturns => return self.cut_power_and_boot(3 - machine),
            TheOtherReturns => {
                self.site.lan.power_off(machine);
                self.last_up_to(LONG_MS);
                return self.cut_power_and_boot(machine);
            }
            OneWay => {
                let other = [0, 3 - machine][self.rng.usize(..2)];
                let (from, to) = [(machine, other), (other, machine)][self.rng.usize(..2)];
                self.block(from, to);
            }
            PathByPath => return self.fail_path_by_path(),
        }
        struck_at
    }

    /// The site loses power, and the broker and one machine return. Returns the time of that.
    fn cut_power_and_boot(&mut self, machine: usize) -> Duration {
        self.power_off_both();
        self.set_broker_back(0);
        self.last_up_to(1_000);
        self.note(&format!("only {} returns", node(machine)));
        self.site.lan.mend(machine);
        self.site.boot_only(&[machine]);
        now()
    }

    /// Returns the time at which all paths work again.
    fn fail_path_by_path(&mut self) -> Duration {
        let mut directions = DIRECTIONS;
        self.rng.shuffle(&mut directions);
        let failing = &mut directions[..self.rng.usize(2..=4)];
        for &(from, to) in failing.iter() {
            self.block(from, to);
            self.last_up_to(LONG_MS / 2);
        }
        self.last_up_to(LONG_MS);
        self.rng.shuffle(failing);
        for &(from, to) in failing.iter() {
            self.last_up_to(LONG_MS / 4);
            self.note(&format!("machine {from} reaches {to} again"));
            self.site.unblock(from, to);
        }
        now()
    }

    fn block(&mut self, from: usize, to: usize) {
        self.note(&format!("nothing passes from machine {from} to {to}"));
        self.site.block(from, to);
    }

    fn power_off_both(&mut self) {
        MACHINES
            .iter()
            .for_each(|machine| self.site.lan.cut(*machine));
        MACHINES
            .iter()
            .for_each(|machine| self.site.lan.power_off(*machine));
    }

    /// Kills a broker, which will start with an earlier file or none.
    fn set_broker_back(&mut self, broker: usize) {
        self.site.brokers.get_mut(&broker).expect("a broker").kill();
        let file = self.site.path(&format!("broker-{broker}.db"));
        let age = self.rng.usize(..3);
        let _ = match self.saved.iter().rev().nth(age) {
            Some(old) => fs::write(file, old),
            None => fs::remove_file(file),
        };
    }

    /// A fault that ends by itself.
    fn interrupt(&mut self, fault: Fault, broker: usize) {
        match fault {
            BothReboot => self.power_off_both(),
            BrokerWithOldFile => self.set_broker_back(broker),
            _ => self.signal_broker(broker, Signal::STOP),
        }
        self.last_up_to(if fault == BrokerHangs { 3_000 } else { 1_000 });
        self.heal();
    }

    fn heal(&mut self) {
        self.note("all heals");
        for (from, to) in DIRECTIONS {
            self.site.unblock(from, to);
        }
        for machine in MACHINES {
            self.site.lan.mend(machine);
            self.signal_run(machine, Signal::CONT);
        }
        for broker in self.site.broker_machines() {
            self.signal_broker(*broker, Signal::CONT);
        }
        self.site.boot();
    }

    fn signal_run(&mut self, machine: usize, signal: Signal) {
        let run = self.site.runs.get_mut(&machine).expect("a machine");
        if !run.has_ended() {
            run.signal(signal);
        }
    }

    fn signal_broker(&mut self, machine: usize, signal: Signal) {
        let broker = self.site.brokers.get_mut(&machine).expect("a broker");
        if !broker.has_ended() {
            broker.signal(signal);
        }
    }

    /// The length of a fault, not a wait for its effect.
    fn last_up_to(&mut self, millis: u64) {
        std::thread::sleep(Duration::from_millis(self.rng.u64(..millis)));
    }

    fn save_broker_files(&mut self) {
        let file = format!("broker-{}.db", self.site.broker_machines()[0]);
        self.saved.extend(fs::read(self.site.path(&file)));
    }

    /// Waits until the service works steadily, and not on `lost`. Returns how long after `since` that began.
    fn await_service(&self, since: Duration, lost: Option<String>) -> Duration {
        let gap = testkit::sized(STEADY, GAP);
        let mut stretch: Option<(Duration, Work)> = None;
        let is_steady = wait_for(PATIENCE, || {
            let work = Work::latest(self.site.dir(), SERVICE);
            let counts = |work: &Work| work.at > since && Some(&work.machine) != lost.as_ref();
            let Some(work) = work.filter(counts) else {
                return false;
            };
            let goes_on =
                |(_, last): &(Duration, Work)| last.pid == work.pid && work.at < last.at + gap;
            let from = stretch
                .take()
                .filter(goes_on)
                .map_or(work.at, |(from, _)| from);
            stretch.insert((from, work)).1.at > from + STEADY
        });
        assert!(is_steady, "the service does not work again");
        stretch.map_or(Duration::ZERO, |(from, _)| from - since)
    }

    fn note(&mut self, what: &str) {
        self.story.push(format!("{} {what}", time_of_day()));
    }

    fn print_recent_logs(&self) {
        let logs = self.site.logs();
        let logs = logs[logs.len().saturating_sub(SHOWN)..].join("\n");
        println!("--- seed {}\n{}\n{logs}", self.seed, self.story.join("\n"));
    }
}

impl Drop for Lane {
    fn drop(&mut self) {
        if let Some(dir) = std::env::var_os("MQRAFT_PAIR_LOGS") {
            let file = std::path::Path::new(&dir).join(format!("seed-{}.log", self.seed));
            let _ = fs::write(
                file,
                [&self.story[..], &self.site.logs()].concat().join("\n"),
            );
        } else if std::thread::panicking() {
            self.print_recent_logs();
        }
    }
}
