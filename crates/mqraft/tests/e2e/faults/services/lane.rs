//! One plant under a seeded series of faults, and what must hold meanwhile.

use std::time::{Duration, SystemTime};

use testkit::machines::now;
use testkit::{Budget, Rng, wait_for};

use super::fault::{Fault, KINDS, Kind};
use super::plant::{BRIDGE, MACHINES, PREFERRED, Plant, SERVICES, Seat, WITH_VOTER};
use crate::faults::worker::{Work, judge};

/// How many faults last at once, at most.
const MAX_LASTING: usize = 3;

/// How long a service may take to work again. Most of it is for a service that has failed on every machine: one of them
/// is tried again each half minute.
const RECOVERY: Duration = Duration::from_secs(135);

/// A program that has worked for so long counts as working.
const STEADY: Duration = Duration::from_millis(150);

/// A program that has not worked for so long counts as ended.
const IDLE: Duration = Duration::from_millis(400);

/// How many lines of the logs a failure shows.
const SHOWN: usize = 400;

/// What a lane has seen.
#[derive(Default)]
pub(crate) struct Outcome {
    pub(crate) struck: Vec<Kind>,
    /// How many faults came while another lasted or the services had not recovered.
    pub(crate) overlapping: usize,
    /// From a fault, or with `None` from the end of one, until each service worked that could.
    pub(crate) recoveries: Vec<(Option<Kind>, Duration)>,
    pub(crate) starts: usize,
}

pub(crate) struct Lane {
    seed: u64,
    rng: Rng,
    plant: Plant,
    lasting: Vec<Fault>,
    /// Each service has been seen working since the last change, if it could.
    is_settled: bool,
    /// What was done, for the report of a failure.
    story: Vec<String>,
    outcome: Outcome,
}

impl Lane {
    pub(crate) fn run(seed: u64, budget: Budget) -> Outcome {
        let mut lane = Lane {
            seed,
            rng: Rng::with_seed(seed),
            plant: Plant::start(),
            lasting: Vec::new(),
            is_settled: false,
            story: Vec::new(),
            outcome: Outcome::default(),
        };
        lane.await_offers();
        lane.await_services(None);
        while budget.allows(lane.outcome.struck.len() as u64) {
            match lane.rng.usize(..MAX_LASTING) < lane.lasting.len() {
                true => lane.undo(),
                false => lane.strike(),
            }
        }
        while !lane.lasting.is_empty() {
            lane.undo();
        }
        lane.await_failback();
        lane.outcome.starts = lane.judge();
        std::mem::take(&mut lane.outcome)
    }

    fn strike(&mut self) {
        let fault = self.draw();
        self.note("strike", fault);
        let overlaps = !self.is_settled || !self.lasting.is_empty();
        if !fault.strike(&mut self.plant) {
            assert!(fault.kind == Kind::Move);
            return;
        }
        self.outcome.struck.push(fault.kind);
        self.outcome.overlapping += usize::from(overlaps);
        self.lasting.extend(fault.kind.lasts().then_some(fault));
        let is_clean_move =
            fault.kind == Kind::Move && self.is_settled && self.can_work(fault.seat);
        self.go_on(Some(fault.kind), is_clean_move.then_some(fault.seat));
    }

    fn undo(&mut self) {
        // An operator's command has to wait for a majority.
        let has_majority = self.has_majority();
        let possible = (0..self.lasting.len())
            .filter(|at| has_majority || !self.lasting[*at].kind.is_command());
        let at = self.rng.choice(possible.collect::<Vec<_>>());
        let fault = self.lasting.remove(at.expect("what took the majority"));
        self.note("undo", fault);
        fault.undo(&mut self.plant);
        self.go_on(None, None);
    }

    /// A fault that is possible now. Most hit the machine on which the service works.
    fn draw(&mut self) -> Fault {
        loop {
            let (kind, _) = KINDS[self.rng.usize(..KINDS.len())];
            let drawn = self.rng.usize(..3);
            let service = kind.service().unwrap_or(drawn);
            let (other, is_aimed) = (self.rng.usize(..3), self.rng.u8(..4) > 0);
            let holder = self.work(service).map(|(seat, _)| seat.machine);
            let machine = match holder {
                Some(holder) if kind == Kind::Move => (holder + 1 + other % 2) % 3,
                Some(holder) if is_aimed => holder,
                _ => other,
            };
            let seat = Seat { machine, service };
            let fault = Fault { kind, seat };
            let collides = self.lasting.iter().any(|other| fault.collides(*other));
            if !collides && (!kind.is_command() || self.has_majority()) {
                return fault;
            }
        }
    }

    /// Waits for the services, or goes on at a random moment while they recover.
    fn go_on(&mut self, cause: Option<Kind>, moved_to: Option<Seat>) {
        self.is_settled = false;
        let (is_hasty, pause) = (self.rng.u8(..3) == 0, self.rng.u64(..1_500));
        if self.has_majority() && !is_hasty {
            let took = self.await_services(moved_to);
            self.outcome.recoveries.push((cause, took));
        } else {
            // The length of a fault, not a wait for its effect. Without a majority it may outlast the leases.
            std::thread::sleep(Duration::from_millis(pause) * (1 + u32::from(!is_hasty)));
        }
        self.judge();
    }

    /// Waits until each service works on a machine that is fit, if it has one, and on none that is barred. Returns
    /// how long it took until the last of them began.
    fn await_services(&mut self, wanted: Option<Seat>) -> Duration {
        let since = now();
        let mut first: [Option<Work>; 3] = Default::default();
        let mut is_right = |service: usize| {
            let seats = [0, 1, 2].map(|machine| Seat { machine, service });
            let is_good = |seat: &Seat| {
                self.can_work(*seat) && wanted.is_none_or(|it| it.service != service || it == *seat)
            };
            let work = self.work(service);
            if !seats.iter().any(is_good) {
                let is_barred = |seat| self.lasting.iter().any(|fault| fault.bars(seat));
                return work.is_none_or(|(seat, work)| !is_barred(seat) || now() > work.at + IDLE);
            }
            let work = work.filter(|(seat, work)| is_good(seat) && work.at > since);
            let Some((_, work)) = work else { return false };
            first[service].take_if(|first| first.pid != work.pid);
            let first = first[service].get_or_insert(work.clone());
            work.at > first.at + STEADY && now() < work.at + IDLE
        };
        let mut wrong = Vec::new();
        let recovered = wait_for(RECOVERY, || {
            wrong = (0..3).filter(|service| !is_right(*service)).collect();
            wrong.is_empty()
        });
        self.judge();
        if !recovered {
            let statuses = self.plant.command(async |kv| kv.services().await);
            let wrong: Vec<_> = wrong.iter().map(|service| SERVICES[*service]).collect();
            panic!(
                "{wrong:?} not as they should be, under {:?}: {statuses:#?}",
                self.lasting
            );
        }
        self.is_settled = true;
        let began = first.iter().flatten().map(|work| work.at);
        began.max().map_or(Duration::ZERO, |at| at - since)
    }

    /// Waits until all three machines offer each service: an operator can name only those that are known.
    fn await_offers(&self) {
        let is_offered = || {
            let services = self.plant.command(async |kv| kv.services().await);
            let services = services.unwrap_or_default().into_iter();
            let machines = services.map(|it| it.standbys.len() + usize::from(it.machine.is_some()));
            machines.eq([3; 3])
        };
        assert!(wait_for(RECOVERY, is_offered));
    }

    /// With all faults undone and no move in force, the service with failback returns to its best machine.
    fn await_failback(&mut self) {
        self.await_services(None);
        let cleared = self
            .plant
            .command(async |kv| kv.clear_move(SERVICES[BRIDGE]).await);
        cleared.expect("a service");
        self.await_services(Some(Seat {
            machine: PREFERRED,
            service: BRIDGE,
        }));
    }

    fn has_majority(&self) -> bool {
        let voters = (0..3).map(|machine| Seat::on(machine)[WITH_VOTER]);
        let is_there = |seat: &Seat| !self.lasting.iter().any(|fault| fault.silences(*seat));
        voters.filter(is_there).count() >= 2
    }

    fn can_work(&self, seat: Seat) -> bool {
        !self.lasting.iter().any(|fault| fault.rules_out(seat))
    }

    fn work(&self, service: usize) -> Option<(Seat, Work)> {
        let work = Work::latest(self.plant.bench.dir.path(), SERVICES[service])?;
        let machine = MACHINES.iter().position(|name| *name == work.machine)?;
        Some((Seat { machine, service }, work))
    }

    /// Returns the number of starts.
    fn judge(&self) -> usize {
        let dir = self.plant.bench.dir.path();
        SERVICES.iter().map(|service| judge(dir, service)).sum()
    }

    /// With the time of day, as in the logs.
    fn note(&mut self, what: &str, Fault { kind, seat }: Fault) {
        let ms = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis();
        let (hour, minute) = (ms / 3_600_000 % 24, ms / 60_000 % 60);
        let time = format!(
            "{hour:02}:{minute:02}:{:02}.{:03}",
            ms / 1_000 % 60,
            ms % 1_000
        );
        let (machine, service) = (MACHINES[seat.machine], SERVICES[seat.service]);
        self.story
            .push(format!("{time} {what} {kind:?} {machine}/{service}"));
    }
}

impl Drop for Lane {
    fn drop(&mut self) {
        let logs = self.plant.logs();
        if let Some(dir) = std::env::var_os("MQRAFT_SERVICE_LOGS") {
            let file = std::path::Path::new(&dir).join(format!("seed-{}.log", self.seed));
            let _ = std::fs::write(file, [&self.story[..], &logs].concat().join("\n"));
        } else if std::thread::panicking() {
            let logs = logs[logs.len().saturating_sub(SHOWN)..].join("\n");
            println!("--- seed {}\n{}\n{logs}", self.seed, self.story.join("\n"));
        }
    }
}
