//! Measures the seconds without work of nodes that use `RaftNode::elect`, beside the floor that safety requires.
//!
//! `crates/scenarios/src/floor.rs` gives the reasons for the floors.

mod site;
pub(crate) mod worker;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Mutex;
use std::thread;
use std::time::Duration;

use crate::table::Table;
use site::Site;
use worker::now;

const ROUND_TRIPS: [Duration; 2] = [Duration::ZERO, Duration::from_millis(80)];

/// The longest lease with default settings, in seconds.
const LONGEST_LEASE: f64 = 5.12;

/// How many cases run at once, and the time between their first starts. A busy processor lengthens the leases.
const LANES: u32 = 16;
const STAGGER: Duration = Duration::from_millis(400);

/// The event that version 1.2.1 gets too, at the longer round trip.
const POWER_LOSS: &str = "the leader loses power";

struct Event {
    name: &'static str,
    sizes: RangeInclusive<usize>,
    /// Brings an empty site with this many nodes into the state before the event.
    prepare: fn(&mut Site, usize),
    happen: fn(&mut Site, usize),
    /// The floor for the leader's lease, both in seconds.
    floor: fn(f64) -> f64,
}

fn event(name: &'static str, sizes: RangeInclusive<usize>, happen: fn(&mut Site, usize)) -> Event {
    Event {
        name,
        sizes,
        prepare: start,
        happen,
        floor: |_| 0.0,
    }
}

impl Event {
    fn after(self, prepare: fn(&mut Site, usize)) -> Event {
        Event { prepare, ..self }
    }

    fn floor(self, floor: fn(f64) -> f64) -> Event {
        Event { floor, ..self }
    }
}

fn events() -> Vec<Event> {
    vec![
        event("the first start", 1..=3, start)
            .after(|_, _| {})
            .floor(|_| LONGEST_LEASE),
        event(
            "all restart at once, with their directories",
            1..=3,
            |site, size| {
                (0..size).for_each(|it| site.kill(it));
                (0..size).for_each(|it| site.restart(it));
            },
        ),
        event("all are recreated under new names", 1..=3, |site, size| {
            (0..size).for_each(|it| site.kill(it));
            (0..size).for_each(|_| site.add());
        })
        .floor(|_| LONGEST_LEASE),
        event(
            "the leader crashes, and restarts at once",
            1..=3,
            |site, _| {
                let leader = site.leader();
                site.kill(leader);
                site.restart(leader);
            },
        ),
        event("the leader is killed", 2..=3, |site, _| {
            site.kill(site.leader())
        })
        .floor(|it| it),
        event(POWER_LOSS, 2..=3, |site, _| site.cut_power(site.leader())).floor(|it| it),
        event("the leader's connection is reset", 1..=3, |site, _| {
            site.reset_connection(site.leader());
        }),
        event("a rollout with the same names", 2..=3, |site, size| {
            roll_out(site, size, Site::restart);
        }),
        event("a rollout with new names", 2..=3, |site, size| {
            roll_out(site, size, |site, _| site.add());
        }),
        event("one standby joins", 1..=3, |site, _| site.add()),
        event("one standby crashes", 2..=3, |site, _| {
            kill_standbys(site, 1)
        }),
        event("it returns", 2..=3, return_all).after(|site, size| start_without(site, size, 1)),
        event("both standbys crash", 3..=3, |site, _| {
            kill_standbys(site, 2)
        }),
        event("both return", 3..=3, return_all).after(|site, size| start_without(site, size, 2)),
        event("the broker is away for 1 s", 1..=3, |site, _| {
            outage(site, 1)
        }),
        event("the broker is away for 5 s", 1..=3, |site, _| {
            outage(site, 5)
        })
        .floor(|lease| (5.0 - lease).max(0.0)),
        event("the broker is away for 30 s", 1..=3, |site, _| {
            outage(site, 30)
        })
        .floor(|lease| 30.0 + LONGEST_LEASE - lease),
    ]
}

fn start(site: &mut Site, size: usize) {
    (0..size).for_each(|_| site.add());
    site.settle();
}

fn start_without(site: &mut Site, size: usize, standbys: usize) {
    start(site, size);
    kill_standbys(site, standbys);
    site.settle();
}

fn kill_standbys(site: &mut Site, count: usize) {
    site.standbys()[..count]
        .iter()
        .for_each(|it| site.kill(*it));
}

fn return_all(site: &mut Site, size: usize) {
    let running = site.running();
    let ended = (0..size).filter(|it| !running.contains(it));
    ended.for_each(|it| site.restart(it));
}

fn roll_out(site: &mut Site, size: usize, replace: fn(&mut Site, usize)) {
    for node in 0..size {
        site.terminate(node);
        replace(site, node);
        site.settle();
    }
}

fn outage(site: &mut Site, seconds: u64) {
    site.broker.terminate();
    thread::sleep(Duration::from_secs(seconds));
    site.broker.restart();
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Case {
    event: usize,
    is_old: bool,
    round_trip: Duration,
    size: usize,
}

/// In seconds.
struct Outcome {
    downtime: f64,
    floor: f64,
    overlap: f64,
}

fn measure(mut site: Site, event: &Event, size: usize) -> Outcome {
    (event.prepare)(&mut site, size);
    let (lease, begun) = (site.lease(), now());
    (event.happen)(&mut site, size);
    site.settle();
    Outcome {
        downtime: site.time_with(begun, |workers| workers == 0),
        floor: (event.floor)(lease),
        overlap: site.time_with(0.0, |workers| workers > 1),
    }
}

/// Measures the events whose name contains `only`. `old` is the folder of node-raft-over-mqtt 1.2.1.
pub(crate) fn run(dir: &Path, only: Option<&str>, old: Option<&str>) -> ExitCode {
    let old = old.map(|it| std::fs::canonicalize(it).expect("--old wants a folder"));
    let mut events = events();
    events.retain(|it| only.is_none_or(|text| it.name.contains(text)));
    assert!(!events.is_empty(), "no event has {only:?} in its name");
    let mut cases = Vec::new();
    for (at, event) in events.iter().enumerate() {
        let compared =
            (event.name == POWER_LOSS && old.is_some()).then_some((true, ROUND_TRIPS[1]));
        for (is_old, round_trip) in ROUND_TRIPS
            .map(|it| (false, it))
            .into_iter()
            .chain(compared)
        {
            let case = |size| Case {
                event: at,
                is_old,
                round_trip,
                size,
            };
            cases.extend(event.sizes.clone().map(case));
        }
    }

    let relays = tokio::runtime::Runtime::new().unwrap();
    // The last cases take longest, so they begin first.
    let (waiting, outcomes) = (Mutex::new(cases.iter().rev()), Mutex::new(BTreeMap::new()));
    let next = || waiting.lock().unwrap().next();
    thread::scope(|scope| {
        for _ in 0..LANES {
            scope.spawn(|| {
                while let Some(case) = next() {
                    let old = old.as_deref().filter(|_| case.is_old);
                    let measuring = thread::Builder::new().name(case.title(&events));
                    let (event, relays) = (&events[case.event], relays.handle());
                    // A case that panics leaves its cell empty, and the others go on.
                    let outcome = thread::scope(|scope| {
                        let site = || Site::new(dir, relays, case.round_trip, old);
                        let work = move || measure(site(), event, case.size);
                        measuring.spawn_scoped(scope, work).unwrap().join()
                    });
                    outcomes.lock().unwrap().insert(*case, outcome.ok());
                }
            });
            thread::sleep(STAGGER);
        }
    });
    if old.is_none() {
        println!("skipped: the comparison with 1.2.1, which needs --old FOLDER");
    }
    report(&events, &outcomes.into_inner().unwrap())
}

impl Case {
    fn title(&self, events: &[Event]) -> String {
        let (name, size, round_trip) = (events[self.event].name, self.size, self.round_trip);
        format!("{name}, {size} nodes, {round_trip:?}")
    }
}

/// Prints the table. Fails if a site has not settled, or two nodes have worked at once.
fn report(events: &[Event], outcomes: &BTreeMap<Case, Option<Outcome>>) -> ExitCode {
    let mut table = Table::new(&["nearby", "floor", "80 ms", "floor"]);
    for (at, event) in events.iter().enumerate() {
        let cell = |is_old, round_trip, figure: fn(&Outcome) -> f64| {
            let figures = [1, 2, 3].map(|size| {
                match outcomes.get(&Case {
                    event: at,
                    is_old,
                    round_trip,
                    size,
                }) {
                    Some(Some(outcome)) => format!("{:4.1}", figure(outcome)),
                    Some(None) => "fail".to_owned(),
                    None => "   –".to_owned(),
                }
            });
            figures.join(" /")
        };
        let both = |time| {
            [
                cell(false, time, |it| it.downtime),
                cell(false, time, |it| it.floor),
            ]
        };
        table.row(event.name, ROUND_TRIPS.map(both).concat());
        if outcomes.keys().any(|it| it.event == at && it.is_old) {
            let old = cell(true, ROUND_TRIPS[1], |it| it.downtime);
            table.row(
                "the same with 1.2.1",
                vec![String::new(), String::new(), old],
            );
        }
    }
    println!("Seconds without work, for one / two / three nodes");
    table.print();

    let (mut downtime, mut floor, mut holds) = (0.0, 0.0, outcomes.values().all(Option::is_some));
    // Version 1.2.1 does not promise a single leader.
    for (case, outcome) in outcomes.iter().filter(|(case, _)| !case.is_old) {
        let Some(outcome) = outcome else { continue };
        (downtime, floor) = (downtime + outcome.downtime, floor + outcome.floor);
        if outcome.overlap > 0.0 {
            println!(
                "{}: two nodes worked at once for {:.3} s",
                case.title(events),
                outcome.overlap
            );
            holds = false;
        }
    }
    println!(
        "total {downtime:.1} s, floors {floor:.1} s, ratio {:.2}",
        downtime / floor
    );
    ExitCode::from(u8::from(!holds))
}
