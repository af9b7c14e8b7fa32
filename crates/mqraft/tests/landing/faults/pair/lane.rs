//! One pair under a seeded series of faults, and what must hold meanwhile.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use raft_over_mqtt::Tiebreaker;
use rustix::process::Signal;
use testkit::machines::now;
use testkit::{PATIENCE, Rng, wait_for};

use super::site::{MACHINES, SERVICE, Site, node};
use super::writer::ACKNOWLEDGED;
use crate::faults::worker::{Work, judge};

/// A service that has worked for so long without a gap has survived: it is longer than the failover time.
const STEADY: Duration = Duration::from_millis(2_200);

/// A longer pause of the program is a gap.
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
}

use Fault::{
    BothReboot, BrokerHangs, BrokerWithOldFile, Cut, CutBetween, Kill, Pause, PowerLoss, Stop,
};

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

/// What a lane has seen.
#[derive(Default)]
pub(crate) struct Outcome {
    pub(crate) faults: usize,
    /// From each single fault until the service worked again; from its end where nothing can work while it lasts.
    pub(crate) recoveries: Vec<(String, Duration)>,
    pub(crate) starts: usize,
    pub(crate) writes: usize,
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
    pub(crate) fn run(seed: u64, tiebreaker: Tiebreaker, faults: usize) -> Outcome {
        let founding = ["--auto", "--voters gw-1,gw-2"][(seed % 2) as usize];
        let mut lane = Lane {
            seed,
            rng: Rng::with_seed(seed),
            site: Site::start(tiebreaker, founding),
            saved: Vec::new(),
            story: Vec::new(),
            outcome: Outcome::default(),
        };
        while lane.outcome.faults < faults {
            lane.save_broker_files();
            match lane.rng.u8(..5) == 0 && lane.outcome.faults + 2 <= faults {
                true => lane.two_faults(),
                false => lane.one_fault(),
            }
            lane.heal();
            lane.site.await_ready();
            lane.outcome.starts = judge(lane.site.dir(), SERVICE);
        }
        lane.check_writes();
        std::mem::take(&mut lane.outcome)
    }

    fn one_fault(&mut self) {
        let (fault, machine) = self.draw();
        let struck_at = self.strike(fault, machine);
        let is_lost = matches!(fault, PowerLoss | Cut | Pause | Kill | Stop);
        let took = self.await_service(struck_at, is_lost.then(|| node(machine)));
        self.note(&format!("works again after {took:?}"));
        let name = format!("{}: {fault:?}", self.site.tiebreaker);
        self.outcome.recoveries.push((name, took));
    }

    /// The second fault comes while the pair deals with the first, or with its end. Then an operator may be needed.
    fn two_faults(&mut self) {
        for _ in 0..2 {
            let (fault, machine) = self.draw();
            self.strike(fault, machine);
            self.last_up_to(1_500);
            if self.rng.bool() {
                self.heal();
                self.last_up_to(3_500);
            }
        }
    }

    fn draw(&mut self) -> (Fault, usize) {
        loop {
            let fault = FAULTS[self.rng.usize(..FAULTS.len())];
            // Machines that share a broker do not talk to each other.
            if fault != CutBetween || self.site.tiebreaker == Tiebreaker::Fence {
                return (fault, MACHINES[self.rng.usize(..2)]);
            }
        }
    }

    /// Returns the time from which the service could work again.
    fn strike(&mut self, fault: Fault, machine: usize) -> Duration {
        self.note(&format!("{fault:?} {}", node(machine)));
        self.outcome.faults += 1;
        let broker = if self.site.tiebreaker == Tiebreaker::Broker {
            0
        } else {
            machine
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
        }
        struck_at
    }

    /// A fault that ends by itself.
    fn interrupt(&mut self, fault: Fault, broker: usize) {
        match fault {
            BothReboot => {
                MACHINES
                    .iter()
                    .for_each(|machine| self.site.lan.cut(*machine));
                MACHINES
                    .iter()
                    .for_each(|machine| self.site.lan.power_off(*machine));
            }
            BrokerWithOldFile => {
                self.site.brokers.get_mut(&broker).expect("a broker").kill();
                let file = self.site.path(&format!("broker-{broker}.db"));
                let age = self.rng.usize(..3);
                let _ = match self.saved.iter().rev().nth(age) {
                    Some(old) => fs::write(file, old),
                    None => fs::remove_file(file),
                };
            }
            _ => self.signal_broker(broker, Signal::STOP),
        }
        self.last_up_to(if fault == BrokerHangs { 3_000 } else { 1_000 });
        self.heal();
    }

    fn heal(&mut self) {
        self.note("all heals");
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
        let mut stretch: Option<(Duration, Work)> = None;
        let is_steady = wait_for(PATIENCE, || {
            let work = Work::latest(self.site.dir(), SERVICE);
            let counts = |work: &Work| work.at > since && Some(&work.machine) != lost.as_ref();
            let Some(work) = work.filter(counts) else {
                return false;
            };
            let goes_on =
                |(_, last): &(Duration, Work)| last.pid == work.pid && work.at < last.at + GAP;
            let from = stretch
                .take()
                .filter(goes_on)
                .map_or(work.at, |(from, _)| from);
            stretch.insert((from, work)).1.at > from + STEADY
        });
        assert!(is_steady, "the service does not work again");
        stretch.map_or(Duration::ZERO, |(from, _)| from - since)
    }

    fn check_writes(&mut self) {
        let noted = fs::read_to_string(self.site.path(ACKNOWLEDGED)).expect("the writer's file");
        let mut lost = Vec::new();
        let is_whole = wait_for(PATIENCE, || {
            let listed = self.site.ask("list key- --keys-only");
            let held: BTreeSet<&str> = listed.lines().collect();
            lost = noted.lines().filter(|key| !held.contains(key)).collect();
            lost.is_empty()
        });
        assert!(is_whole, "acknowledged and lost: {lost:?}");
        self.outcome.writes = noted.lines().count();
        assert!(
            self.outcome.writes > self.outcome.faults,
            "the writer hardly wrote"
        );
    }

    /// With the time of day, as in the logs.
    fn note(&mut self, what: &str) {
        let ms = now().as_millis();
        let (hour, minute, second) = (ms / 3_600_000 % 24, ms / 60_000 % 60, ms / 1_000 % 60);
        self.story.push(format!(
            "{hour:02}:{minute:02}:{second:02}.{:03} {what}",
            ms % 1_000
        ));
    }
}

impl Drop for Lane {
    fn drop(&mut self) {
        let logs = self.site.logs();
        if let Some(dir) = std::env::var_os("MQRAFT_PAIR_LOGS") {
            let file = std::path::Path::new(&dir).join(format!("seed-{}.log", self.seed));
            let _ = fs::write(file, [&self.story[..], &logs].concat().join("\n"));
        } else if std::thread::panicking() {
            let logs = logs[logs.len().saturating_sub(SHOWN)..].join("\n");
            println!("--- seed {}\n{}\n{logs}", self.seed, self.story.join("\n"));
        }
    }
}
