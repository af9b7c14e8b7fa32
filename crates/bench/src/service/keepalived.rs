//! The downtime after each fault, with `mqraft` and a check, and with keepalived.
//!
//! Each round has a site of its own. With `mqraft` the machine that fails also leads the cluster, which is the worst case.

use std::path::Path;
use std::process::ExitCode;
use std::sync::Mutex;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use testkit::machines::now;

use super::site::Site;
use super::speed::Speed;
use super::work::Life;
use super::{load, verdict};
use crate::table::{Table, median};

/// How many rounds run at once.
const SIDE_BY_SIDE: usize = 6;

/// How long the service works before the fault, at least.
const BEFORE: Duration = Duration::from_secs(3);

const BROKER_AWAY: Duration = Duration::from_secs(15);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Power,
    Supervisor,
    CrashLoop,
    Hang,
    Cable,
    Broker,
    PowerWithoutWitness,
}

/// Each fault, and the promised share of keepalived's time at `--failover 2s`.
const FAULTS: [(Fault, &str, Option<f64>); 7] = [
    (Fault::Power, "power lost", Some(0.7)),
    (Fault::Supervisor, "the supervisor is killed", Some(1.0)),
    (
        Fault::CrashLoop,
        "the service fails at every start",
        Some(1.0),
    ),
    (Fault::Hang, "the service hangs", Some(1.0)),
    (Fault::Cable, "its cable is cut", None),
    (Fault::Broker, "the broker is away for 15 s", None),
    (Fault::PowerWithoutWitness, "power lost, no witness", None),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Supervisor {
    Mqraft,
    Keepalived,
}

struct Round {
    fault: Fault,
    supervisor: Supervisor,
    /// Infinite if work did not resume.
    seconds: f64,
    ran_twice: bool,
}

/// Measures the faults whose names have the word `only`, or all.
pub(crate) fn run(dir: &Path, rounds: usize, only: Option<&str>, speed: Speed) -> ExitCode {
    let mut faults = FAULTS.to_vec();
    for (.., share) in &mut faults {
        *share = share.filter(|_| speed == Speed::TwoSeconds);
    }
    faults.retain(|(_, name, _)| only.is_none_or(|word| name.contains(word)));
    // A pair from `mqraft setup` has no witness in any round.
    faults.retain(|(fault, ..)| (*fault, speed) != (Fault::PowerWithoutWitness, Speed::Setup));
    let mut plan = Vec::new();
    for number in 0..rounds {
        for (fault, ..) in &faults {
            plan.extend(
                [Supervisor::Mqraft, Supervisor::Keepalived].map(|one| (*fault, one, number)),
            );
        }
    }
    let (plan, done) = (Mutex::new(plan), Mutex::new(Vec::new()));
    let next = || plan.lock().expect("not poisoned").pop();
    std::thread::scope(|scope| {
        for _ in 0..SIDE_BY_SIDE {
            scope.spawn(|| {
                while let Some((fault, supervisor, number)) = next() {
                    // Faults fall evenly between two checks, and between two advertisements.
                    let phase = Duration::from_secs(1) * number as u32 / rounds as u32;
                    let round = measure(dir, fault, supervisor, speed, phase);
                    done.lock().expect("not poisoned").push(round);
                }
            });
        }
    });
    println!(
        "Seconds of downtime, {rounds} rounds each; load {} at the end",
        load()
    );
    verdict(&print(&faults, &done.into_inner().expect("not poisoned")))
}

fn measure(
    dir: &Path,
    fault: Fault,
    supervisor: Supervisor,
    speed: Speed,
    phase: Duration,
) -> Round {
    let mut site = Site::new(dir, 2);
    match (supervisor, fault) {
        (Supervisor::Mqraft, Fault::PowerWithoutWitness) => {
            site.start_broker();
            for machine in [1, 2] {
                site.start_run(machine, &format!("--voters gw-1,gw-2 {}", speed.flags()));
            }
        }
        (Supervisor::Mqraft, _) => site.start_mqraft(speed),
        (Supervisor::Keepalived, _) => {
            site.start_broker();
            site.start_keepalived(1, speed);
            // Two that start at the same moment may both begin as master.
            site.active_for(Duration::ZERO);
            site.start_keepalived(2, speed);
        }
    }
    if supervisor == Supervisor::Mqraft {
        site.lead_at(site.active_for(Duration::from_secs(1)).machine);
    }
    if (supervisor, speed) == (Supervisor::Mqraft, Speed::Setup) {
        site.await_redundancy();
    }
    std::thread::sleep(BEFORE + phase);
    let active = site.active_for(Duration::ZERO);
    let struck_at = now();
    strike(&mut site, fault, &active);
    std::thread::sleep(speed.watch_time());
    let until = now();
    let work = site.work();
    let missed = work.missed(struck_at, until);
    let round = Round {
        fault,
        supervisor,
        seconds: missed.map_or(f64::INFINITY, |time| time.as_secs_f64()),
        ran_twice: work.ran_twice(),
    };
    if std::env::var_os("BENCH_LOGS").is_some() {
        eprintln!(
            "{fault:?} with {supervisor:?} at {struck_at:?}: {missed:?}\n{}",
            site.logs()
        );
    }
    round
}

fn strike(site: &mut Site, fault: Fault, active: &Life) {
    let machine = active.machine;
    let signal = |signal| {
        kill_process(Pid::from_raw(active.pid).expect("a pid"), signal).expect("the service runs")
    };
    match fault {
        Fault::Power | Fault::PowerWithoutWitness => site.lan.power_off(machine),
        Fault::Supervisor => site.supervisors[&machine].signal(Signal::KILL),
        Fault::CrashLoop => {
            site.write(&format!("{machine}.broken"), "");
            signal(Signal::KILL);
        }
        Fault::Hang => signal(Signal::STOP),
        Fault::Cable => site.lan.cut(machine),
        Fault::Broker => {
            site.broker = None;
            std::thread::sleep(BROKER_AWAY);
            site.start_broker();
        }
    }
}

/// Prints the table, and returns the promises that were not kept.
fn print(faults: &[(Fault, &str, Option<f64>)], rounds: &[Round]) -> Vec<String> {
    let mut table = Table::new(&[
        "mqraft",
        "longest",
        "twice",
        "keepalived",
        "longest",
        "twice",
    ]);
    let mut broken = Vec::new();
    let shown = |seconds: f64| match seconds.is_finite() {
        true => format!("{seconds:.2}"),
        false => "never".to_owned(),
    };
    for (fault, name, share) in faults {
        let [ours, theirs] = [Supervisor::Mqraft, Supervisor::Keepalived].map(|supervisor| {
            let own = rounds
                .iter()
                .filter(|round| (round.fault, round.supervisor) == (*fault, supervisor));
            let times: Vec<f64> = own.clone().map(|round| round.seconds).collect();
            let longest = times.iter().copied().fold(0.0, f64::max);
            (
                median(times).expect("a round"),
                longest,
                own.filter(|round| round.ran_twice).count(),
            )
        });
        let cells = [ours, theirs]
            .map(|(median, longest, twice)| [shown(median), shown(longest), twice.to_string()]);
        table.row(name, cells.concat());
        if ours.2 > 0 {
            broken.push(format!("{name}: the service ran twice"));
        }
        if let Some(share) = share
            && (ours.0.is_infinite() || theirs.0.is_infinite() || ours.0 > share * theirs.0)
        {
            broken.push(format!("{name}: not within {share} of keepalived's time"));
        }
    }
    table.print();
    broken
}
