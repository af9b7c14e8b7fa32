//! A deterministic simulator that tests clusters under broker, network, disk and clock faults.
//!
//! It runs the production code ([`replica::Replica`], [`replica::Client`], [`store::Store`]) and
//! checks invariants along the way. Each simulation, or *world*, uses one thread and virtual time,
//! and no real sockets or files. A seed therefore reproduces a run exactly.
//!
//! ```text
//! cargo run --release -p sim -- --seed 42 --trace      one seed, told event by event
//! cargo run --release -p sim -- --seeds 0..1000        a campaign
//! ```
//!
//! - `world.rs` has the event loop. Start there. `quiet.rs` checks that the cluster recovers once
//!   the faults end.
//! - `plan.rs` turns a seed into a scenario that can be saved as text, and `shrink.rs` minimizes a
//!   failing one. `campaign.rs` runs many seeds.
//! - `broker.rs`, `node.rs`, `disk.rs`, `clock.rs` and `client.rs` simulate the environment.
//! - `faults.rs`, `plot.rs` and `intruder.rs` inject faults, while `operator.rs` changes members,
//!   settings and leaders.
//! - `check/`, `history/` and `linearizability/` check safety. Such checkers are called *judges*.
//! - `state/` exercises transactions, leases, locks and watches. `outsiders.rs` and `json_api.rs`
//!   exercise JSON requests.
//! - `pair.rs`, `direct.rs` and `standby.rs` cover two voters with a tiebreaker.
//! - `sites/` covers clusters that are created separately and meet later.
//! - `services/` and `topology/` are separate simulations of service placement and of the cluster's
//!   verdict.
//! - `event.rs`, `rng.rs`, `seal.rs` and `trace.rs` provide the event queue, randomness, frame
//!   decryption and tracing.

mod broker;
mod campaign;
mod check;
mod client;
mod clock;
mod direct;
mod disk;
mod event;
mod faults;
mod history;
mod intruder;
mod json_api;
#[cfg(feature = "porcupine")]
mod linearizability;
mod node;
mod operator;
mod outsiders;
mod pair;
mod plan;
mod plot;
mod quiet;
mod rng;
mod seal;
mod services;
mod shrink;
mod sites;
mod standby;
mod state;
mod topology;
mod trace;
mod world;

use std::num::NonZero;
use std::ops::Range;
use std::panic;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use mimalloc::MiMalloc;

use crate::campaign::{Campaign, How, TimedSeeds};
use crate::plan::{Plan, Scale, Scenario};

/// A world is made of small things that live for a moment: a fifth of its time went into the system's allocator.
#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

const USAGE: &str = "usage: sim --seed N [--trace] [--shrink] [--seconds S]
       sim --seeds A..B [--jobs J] [--shrink] [--fail-fast] [--minutes M]
           [--seconds S] [--auto | --sites | --plant | --pair | --take-over | --elect | --newcomers | --replicas | --bench]
       sim --plan FILE [--trace]
       sim --services --seeds A..B [--minutes M] [--trace]
       sim --topology --seeds A..B [--minutes M]

  --seed N      lives through one seed
  --seeds A..B  lives through all seeds from A up to, not including, B
  --plan FILE   lives through what a file describes, as --shrink and --print write it
  --trace       tells every event
  --print       prints what a seed makes of a world, and lives through nothing
  --shrink      makes what fails as short as it can, and prints it
  --fail-fast   stops at the first failure
  --minutes M   starts no further seed after M minutes of real time, for example 0.5
  --jobs J      so many seeds at a time (default 2)
  --seconds S   virtual seconds of faults before all heals (default 600)
  --auto        one to seven nodes that were told no voters; faults begin when they are a cluster
  --sites       such nodes on brokers that are bridged late; faults begin at once, and last 120 s at most
  --plant       such nodes around one broker, each with a program: power cuts, new disks, old images, witnesses
  --pair        two voters with the broker or a fence as tiebreaker; faults last 120 s at most
  --take-over   a plant of two with --take-over-after: machines, paths and the broker are away for minutes
  --elect       nodes that only want a leader: any number of them fail, and so does their work
  --newcomers   such nodes with keys: machines get new names, disks and cluster keys, and the broker may forget
  --replicas    such nodes with `replicas` on a broker cluster that splits, while they are replaced
  --services    one service on a model of the agreed keys: broken programs, unfit machines, orders, late news
  --topology    sites that vary, with firewalls and access lists: each loss that the verdict promises is tried
  --bench       no faults, five voters, ten writes a second: for the simulator's own speed";

struct Arguments {
    what: What,
    services: bool,
    topology: bool,
    trace: bool,
    print: bool,
    shrink: bool,
    how: How,
    scale: Scale,
}

enum What {
    Seed(u64),
    Seeds(Range<u64>),
    Plan(PathBuf),
}

fn main() -> ExitCode {
    let Some(arguments) = parse(std::env::args().skip(1)) else {
        eprintln!("{USAGE}");
        return ExitCode::from(2);
    };
    let plan = match &arguments.what {
        What::Seeds(seeds) if arguments.services => return run_services(seeds.clone(), &arguments),
        What::Seeds(seeds) if arguments.topology => return run_topology(seeds.clone(), &arguments),
        What::Seeds(seeds) => return run_campaign(seeds.clone(), &arguments),
        What::Seed(seed) => Plan::draw(*seed, arguments.scale),
        What::Plan(path) => match read(path) {
            Ok(plan) => plan,
            Err(why) => {
                eprintln!("{}: {why}", path.display());
                return ExitCode::from(2);
            }
        },
    };
    if arguments.print {
        print!("{plan}");
        return ExitCode::SUCCESS;
    }
    run_one(&plan, &arguments)
}

fn read(path: &PathBuf) -> Result<Plan, String> {
    std::fs::read_to_string(path)
        .map_err(|error| error.to_string())?
        .parse()
}

fn run_one(plan: &Plan, arguments: &Arguments) -> ExitCode {
    let began = Instant::now();
    panic::set_hook(Box::new(|_| {}));
    match shrink::attempt(plan, arguments.trace) {
        Ok(summary) => {
            let mut campaign = Campaign::default();
            campaign.add(&summary);
            campaign.report(began.elapsed());
            ExitCode::SUCCESS
        }
        Err(failure) => {
            println!(
                "fails at {}: {}",
                plan::in_seconds(failure.at),
                failure.what
            );
            if arguments.shrink {
                campaign::print_shrunk(plan.clone(), failure);
            }
            ExitCode::FAILURE
        }
    }
}

fn run_services(seeds: Range<u64>, arguments: &Arguments) -> ExitCode {
    let mut seeds = TimedSeeds::new(seeds, arguments.how.at_most);
    let failed = services::run(&mut seeds, arguments.trace);
    let held = seeds.started() - failed.len();
    println!(
        "seeds        {held} held, {} failed {failed:?}",
        failed.len()
    );
    ExitCode::from(u8::from(!failed.is_empty()))
}

fn run_topology(seeds: Range<u64>, arguments: &Arguments) -> ExitCode {
    let mut seeds = TimedSeeds::new(seeds, arguments.how.at_most);
    let topology::Outcome {
        sound_sites,
        losses,
        failed,
    } = topology::run(&mut seeds);
    let held = seeds.started() - failed.len();
    println!(
        "seeds        {held} held, {} failed {failed:?}",
        failed.len()
    );
    println!("sites        {sound_sites} sound; {losses} promised losses survived");
    ExitCode::from(u8::from(!failed.is_empty()))
}

fn run_campaign(seeds: Range<u64>, arguments: &Arguments) -> ExitCode {
    let began = Instant::now();
    // The campaign reports each failure itself.
    let hook = panic::take_hook();
    panic::set_hook(Box::new(|_| {}));
    let campaign = campaign::run(seeds, arguments.scale, &arguments.how);
    panic::set_hook(hook);
    campaign.report(began.elapsed());
    if arguments.shrink {
        campaign.shrink(arguments.scale);
    }
    match campaign.has_failed() {
        false => ExitCode::SUCCESS,
        true => ExitCode::FAILURE,
    }
}

fn parse(arguments: impl Iterator<Item = String>) -> Option<Arguments> {
    let mut flags = arguments;
    let mut what = None;
    let mut arguments = Arguments {
        what: What::Seed(0),
        services: false,
        topology: false,
        trace: false,
        print: false,
        shrink: false,
        how: How {
            jobs: 2,
            fail_fast: false,
            at_most: Duration::MAX,
        },
        scale: Scale {
            seconds: 600,
            scenario: Scenario::Listed,
        },
    };
    while let Some(flag) = flags.next() {
        match flag.as_str() {
            "--seed" => what = Some(What::Seed(flags.next()?.parse().ok()?)),
            "--seeds" => {
                let range = flags.next()?;
                let (from, to) = range.split_once("..")?;
                let seeds = from.parse().ok()?..to.parse().ok()?;
                what = Some(What::Seeds(Some(seeds).filter(|seeds| !seeds.is_empty())?));
            }
            "--plan" => what = Some(What::Plan(flags.next()?.into())),
            "--jobs" => arguments.how.jobs = flags.next()?.parse::<NonZero<u64>>().ok()?.get(),
            "--seconds" => arguments.scale.seconds = flags.next()?.parse().ok()?,
            "--trace" => arguments.trace = true,
            "--services" => arguments.services = true,
            "--topology" => arguments.topology = true,
            "--print" => arguments.print = true,
            "--shrink" => arguments.shrink = true,
            "--minutes" => {
                let minutes = flags.next()?.parse::<f64>().ok().filter(|it| *it > 0.0)?;
                arguments.how.at_most = Duration::try_from_secs_f64(minutes * 60.0).ok()?;
            }
            "--fail-fast" => arguments.how.fail_fast = true,
            "--bench" => arguments.scale.scenario = Scenario::Bench,
            "--auto" => arguments.scale.scenario = Scenario::Auto,
            "--plant" => arguments.scale.scenario = Scenario::Plant,
            "--pair" => arguments.scale.scenario = Scenario::Pair,
            "--take-over" => arguments.scale.scenario = Scenario::TakeOver,
            "--elect" => arguments.scale.scenario = Scenario::Elect,
            "--replicas" => arguments.scale.scenario = Scenario::Replicas,
            "--newcomers" => arguments.scale.scenario = Scenario::Newcomers,
            "--sites" => arguments.scale.scenario = Scenario::Sites,
            _ => return None,
        }
    }
    let needs_range = arguments.services || arguments.topology;
    arguments.what = what.filter(|what| !needs_range || matches!(what, What::Seeds(_)))?;
    Some(arguments)
}

#[cfg(test)]
mod tests {
    use std::num::NonZero;
    use std::sync::Mutex;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::thread;
    use std::time::Duration;

    use testsize::{is_full, sized};

    use crate::campaign::{How, TimedSeeds};
    use crate::plan::{Plan, Scale, Scenario};
    use crate::{campaign, shrink};

    const SHORT: Scale = Scale {
        seconds: 15,
        scenario: Scenario::Listed,
    };

    const EVERY_SEED: How = How {
        jobs: 2,
        fail_fast: false,
        at_most: Duration::MAX,
    };

    /// A campaign without a seed would pass.
    #[test]
    fn arguments_that_would_simulate_nothing_are_refused() {
        let is_taken = |words: &str| super::parse(words.split(' ').map(str::to_owned)).is_some();
        assert!(is_taken("--seeds 5..6 --jobs 1"));
        assert!(!is_taken("--seeds 5..5"));
        assert!(!is_taken("--seeds 5..6 --jobs 0"));
        assert!(!is_taken("--topology --seed 5"));
        for minutes in ["0", "-1", "nan", "inf"] {
            assert!(!is_taken(&format!("--seeds 5..6 --minutes {minutes}")));
        }
    }

    #[test]
    fn minutes_may_be_a_fraction() {
        let words = ["--seeds", "5..6", "--minutes", "0.5"].map(str::to_owned);
        let arguments = super::parse(words.into_iter()).expect("valid");
        assert_eq!(arguments.how.at_most, Duration::from_secs(30));
    }

    #[test]
    fn only_the_first_seed_starts_once_the_time_is_up() {
        assert!(TimedSeeds::new(5..9, Duration::ZERO).eq([5]));
        assert!(TimedSeeds::new(5..9, Duration::MAX).eq(5..9));
    }

    #[test]
    fn short_seeds_hold() {
        let campaign = campaign::run(0..sized(1, 20), SHORT, &EVERY_SEED);
        assert!(!campaign.has_failed(), "{campaign:?}");
        assert!(campaign.commits() > 0 && campaign.elections() > 0);
    }

    fn assert_full_length_seeds_hold(scenario: Scenario, seeds: u64) {
        let scale = Scale {
            seconds: 600,
            scenario,
        };
        let campaign = campaign::run(0..seeds, scale, &EVERY_SEED);
        assert!(!campaign.has_failed(), "{campaign:?}");
        assert!(campaign.commits() > 0 && campaign.elections() > 0);
    }

    #[test]
    #[ignore = "long: .ci/campaign tests"]
    fn full_length_seeds_of_clusters_hold() {
        assert_full_length_seeds_hold(Scenario::Listed, 4);
    }

    #[test]
    fn full_length_seeds_of_pairs_hold() {
        assert_full_length_seeds_hold(Scenario::Pair, sized(1, 30));
    }

    /// They found a cluster by themselves, and it goes through what any other does.
    #[test]
    #[ignore = "long: .ci/campaign tests"]
    fn twenty_short_seeds_without_a_list_hold() {
        let scale = Scale {
            seconds: 55,
            scenario: Scenario::Auto,
        };
        let campaign = campaign::run(0..20, scale, &EVERY_SEED);
        assert!(!campaign.has_failed(), "{campaign:?}");
    }

    /// Runs the seeds. At full size, each of `events` must also happen in one of them.
    fn assert_seeds_hold(scenario: Scenario, seconds: u64, seeds: u64, events: &[&str]) {
        let scale = Scale {
            seconds: sized(60, seconds),
            scenario,
        };
        let run = |seed| shrink::attempt(&Plan::draw(seed, scale), false).expect("it holds");
        let happened: Vec<&str> = (0..sized(1, seeds))
            .flat_map(|seed| run(seed).tally.into_keys())
            .collect();
        for what in events.iter().filter(|_| is_full()) {
            assert!(happened.contains(what), "never seen: {what}");
        }
    }

    #[test]
    fn clusters_that_were_founded_apart_become_one() {
        let events = [
            "node retires",
            "sites end as one cluster",
            "copied directory",
        ];
        assert_seeds_hold(Scenario::Sites, 60, 10, &events);
    }

    #[test]
    fn a_pair_that_takes_over_by_time_never_runs_its_program_twice() {
        let events = [
            "a node takes over by time",
            "a state is set aside",
            "a machine is set up again",
        ];
        assert_seeds_hold(Scenario::TakeOver, 600, 30, &events);
    }

    #[test]
    fn nodes_that_only_want_a_leader_never_have_two() {
        let events = [
            "node retires",
            "failed work gives up the lead",
            "a leader rides out an outage",
        ];
        assert_seeds_hold(Scenario::Elect, 120, 30, &events);
    }

    #[test]
    fn replicas_on_a_broker_that_splits_never_have_two_leaders() {
        assert_seeds_hold(
            Scenario::Replicas,
            120,
            20,
            &["a majority leads during a partition"],
        );
    }

    #[test]
    fn newcomers_displace_no_keys() {
        assert_seeds_hold(
            Scenario::Newcomers,
            120,
            20,
            &["a newcomer waits", "a program takes over"],
        );
    }

    #[test]
    fn a_plant_runs_its_program_once() {
        let scale = Scale {
            seconds: sized(60, 300),
            scenario: Scenario::Plant,
        };
        let mut unseen = vec![
            "node retires",
            "blackout and old image",
            "the program runs once",
            "the program runs after a power-down",
        ];
        // One seed in twenty has a power-down without another fault right after it.
        for seed in 0..200 {
            let run = shrink::attempt(&Plan::draw(seed, scale), false).expect("it holds");
            unseen.retain(|what| !run.tally.contains_key(what));
            if !is_full() || seed >= 29 && unseen.is_empty() {
                return;
            }
        }
        panic!("never seen: {unseen:?}");
    }

    #[test]
    fn a_node_that_stops_waits_without_spinning() {
        let plan = include_str!("../plans/a_deadline_passes_while_a_vote_is_passed_on.txt");
        shrink::attempt(&plan.parse().expect("a plan"), false).expect("it holds");
    }

    #[test]
    fn a_seed_replays_bit_for_bit() {
        let plan = Plan::draw(7, SHORT);
        let [first, again] = [(), ()].map(|()| shrink::attempt(&plan, false).expect("it holds"));
        assert_eq!(first.fingerprint, again.fingerprint);
        assert_eq!(first.events, again.events);
    }

    /// Replays every file in `plans/`, whatever the test size, on all cores.
    #[test]
    fn plans_that_once_failed_hold() {
        let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/plans");
        let entries = std::fs::read_dir(folder).expect("the folder exists");
        let mut paths: Vec<_> = entries.map(|it| it.expect("readable").path()).collect();
        assert!(!paths.is_empty(), "{folder} has no plans");
        paths.sort();

        let replay = |path| {
            let plan = super::read(path)?;
            shrink::attempt(&plan, false).map_err(|failure| failure.what)
        };
        let next = AtomicUsize::new(0);
        let failures = Mutex::new(Vec::new());
        thread::scope(|scope| {
            for _ in 0..thread::available_parallelism().map_or(1, NonZero::get) {
                scope.spawn(|| {
                    while let Some(path) = paths.get(next.fetch_add(1, Ordering::Relaxed)) {
                        if let Err(why) = replay(path) {
                            let failure = format!("{}: {why}", path.display());
                            failures.lock().expect("not poisoned").push(failure);
                        }
                    }
                });
            }
        });

        let mut failures = failures.into_inner().expect("not poisoned");
        failures.sort();
        assert!(
            failures.is_empty(),
            "{} of {} plans failed:\n{}",
            failures.len(),
            paths.len(),
            failures.join("\n")
        );
    }
}
