//! Compares the tutorial's pair with a default keepalived during everyday events at a small site.
//!
//! Each run gets a new site. It lasts from the event until everything has recovered, so it includes
//! any downtime that a returning machine causes. A pair counts as needing an operator if the
//! service stays down while a component is missing, or if the pair does not fully recover
//! afterwards. In every second round, the standby leads the cluster. `event.rs` lists the events.

mod event;
mod pair;

use std::path::Path;
use std::process::ExitCode;
use std::sync::Mutex;
use std::time::Duration;

use testkit::machines::now;

use super::{load, verdict};
use crate::table::{Table, median};
use event::{EVENTS, Event};
use pair::{DIRECT, Pair, Supervisor, TAKE_OVER_AFTER};

/// How many runs go on at once. They mostly wait.
const LANES: usize = 12;

/// The most that an event of the broker or of the standby may cost, in seconds.
const UNNOTICED: f64 = 0.5;

/// The most that an event may cost a machine that works alone, in seconds.
const ALONE: f64 = 5.0;

#[derive(Clone, Copy)]
struct Plan {
    event: Event,
    is_ours: bool,
    round: usize,
}

struct Run {
    plan: Plan,
    /// Without work; infinite if work did not resume.
    seconds: f64,
    restarts: usize,
    ran_twice: bool,
    needs_operator: bool,
    switched_off: usize,
}

/// Measures the events whose names have one of the words in `only`, or all.
pub(crate) fn run(dir: &Path, rounds: usize, only: Option<&str>) -> ExitCode {
    let mut events = EVENTS.to_vec();
    events.retain(|(_, name)| {
        only.is_none_or(|only| only.split(',').any(|word| name.contains(word)))
    });
    assert!(!events.is_empty() && rounds > 0, "no event is chosen");
    let mut plans = Vec::new();
    for round in 0..rounds {
        for &(event, _) in &events {
            plans.extend([true, false].map(|is_ours| Plan {
                event,
                is_ours,
                round,
            }));
        }
    }
    // The last are taken first.
    plans.sort_by_key(|plan| (plan.event.is_long(), plan.is_ours));
    let (plans, runs) = (Mutex::new(plans), Mutex::new(Vec::new()));
    let next = || plans.lock().expect("not poisoned").pop();
    std::thread::scope(|scope| {
        for _ in 0..LANES {
            // Setting a pair up takes more processor time than all the rest.
            std::thread::sleep(Duration::from_secs(2));
            scope.spawn(|| {
                while let Some(plan) = next() {
                    let run = measure(dir, plan);
                    runs.lock().expect("not poisoned").push(run);
                }
            });
        }
    });
    println!(
        "--failover 5s --direct {DIRECT} --take-over-after {TAKE_OVER_AFTER:?}; {rounds} round(s); load {} at the end",
        load()
    );
    verdict(&print(&events, &runs.into_inner().expect("not poisoned")))
}

fn measure(dir: &Path, plan: Plan) -> Run {
    let Plan {
        event,
        is_ours,
        round,
    } = plan;
    let supervisor = match (is_ours, event) {
        (true, Event::FencedDrop) => Supervisor::MqraftWithFence,
        (true, _) => Supervisor::Mqraft,
        (false, _) => Supervisor::Keepalived,
    };
    let standby_leads = event == Event::StandbyFades || round % 2 == 1;
    let mut pair = Pair::start(dir, supervisor, standby_leads);
    event.prepare(&mut pair);
    // Rounds strike at different moments between two heartbeats.
    pair.pass(Duration::from_millis(4_000 + 370 * round as u64 % 1_000));
    let struck_at = now();
    pair.note("the event begins");
    event.happen(&mut pair);
    let mut helps_itself = pair.await_work();
    if helps_itself {
        pair.note("all is repaired");
        event.repair(&mut pair);
        helps_itself = pair.await_whole() && pair.await_work();
    }
    let (until, work) = (now(), pair.site.work());
    let missed = work.missed(struck_at, until);
    let run = Run {
        plan,
        seconds: missed.map_or(f64::INFINITY, |time| time.as_secs_f64()),
        restarts: work
            .lives
            .iter()
            .filter(|life| life.from > struck_at)
            .count(),
        ran_twice: work.ran_twice(),
        needs_operator: !helps_itself || missed.is_none(),
        switched_off: pair.switched_off,
    };
    if std::env::var_os("BENCH_LOGS").is_some() {
        eprintln!(
            "=== {event:?} with {supervisor:?}, round {round}: {missed:?}\n{}",
            pair.logs()
        );
    }
    run
}

/// Prints the table, and returns the promises that were not kept.
fn print(events: &[(Event, &str)], runs: &[Run]) -> Vec<String> {
    let headings = |name| [name, "longest", "restarts", "two active", "operator"];
    let mut table = Table::new(&[headings("mqraft"), headings("keepalived")].concat());
    let mut broken = Vec::new();
    for &(event, name) in events {
        let [ours, theirs] = [true, false].map(|is_ours| {
            let is_it = |run: &&Run| (run.plan.event, run.plan.is_ours) == (event, is_ours);
            runs.iter().filter(is_it).collect::<Vec<_>>()
        });
        table.row(name, [cells(&ours), cells(&theirs)].concat());
        let faults = ours.iter().flat_map(|run| run.faults());
        broken.extend(faults.map(|fault| format!("{name}: {fault}")));
    }
    println!(
        "Seconds of downtime (median, longest), the most starts of the program in a run, and numbers of runs\n"
    );
    table.print();
    if events.iter().any(|(event, _)| *event == Event::FencedDrop) {
        let count: usize = runs.iter().map(|run| run.switched_off).sum();
        println!("\nFences switched off {count} machine(s).");
    }
    broken
}

fn cells(runs: &[&Run]) -> [String; 5] {
    let shown = |seconds: f64| match seconds.is_finite() {
        true => format!("{seconds:.2}"),
        false => "never".to_owned(),
    };
    let count = |is: fn(&Run) -> bool| runs.iter().filter(|run| is(run)).count().to_string();
    let times: Vec<f64> = runs.iter().map(|run| run.seconds).collect();
    let longest = times.iter().copied().fold(0.0, f64::max);
    let restarts = runs.iter().map(|run| run.restarts).max();
    [
        shown(median(times).expect("a run")),
        shown(longest),
        restarts.unwrap_or_default().to_string(),
        count(|run| run.ran_twice),
        count(|run| run.needs_operator),
    ]
}

impl Run {
    fn faults(&self) -> impl Iterator<Item = String> {
        let is_noticed = self.restarts > 0 || self.seconds > UNNOTICED;
        let cost = || {
            format!(
                "{} restart(s), {:.2} s of downtime",
                self.restarts, self.seconds
            )
        };
        [
            self.ran_twice.then(|| "the service ran twice".to_owned()),
            self.needs_operator
                .then(|| "an operator is needed".to_owned()),
            (is_noticed && self.plan.event.spares_the_active_machine()).then(cost),
            (self.seconds > ALONE && matches!(self.plan.event, Event::Alone(_))).then(cost),
        ]
        .into_iter()
        .flatten()
    }
}
