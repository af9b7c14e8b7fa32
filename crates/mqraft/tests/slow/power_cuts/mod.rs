//! Tests `--sync-dir` under power cuts, mixed with reboots, drains and broker outages.
//!
//! Each machine is a network namespace with an ext4 image for its node's data and the program's
//! files. Before each event, the test fetches the cluster's copy of the files. Every later start of
//! the program, and every later copy, must have all the records in it.

#![cfg(target_os = "linux")]

mod disk;
mod site;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use testkit::machines::now;
use testkit::{
    Budget, Lan, Rng, program_or_skip, python_or_skip, require, require_mosquitto, skip,
};

use site::{MACHINES, Site, WITNESS};

#[derive(Clone, Copy, Debug)]
enum Event {
    ActiveCut,
    StandbyCut,
    SiteCut,
    /// The machine that has just stored its last changes, or the one that restores them, loses power.
    CutInDrain,
    /// The active machine has changes that it could not store.
    CutInOutage,
    Reboot,
    Drain,
    Outage,
}

/// Dealt in random order, again and again.
const EVENTS: [Event; 12] = [
    Event::ActiveCut,
    Event::ActiveCut,
    Event::StandbyCut,
    Event::SiteCut,
    Event::SiteCut,
    Event::SiteCut,
    Event::SiteCut,
    Event::CutInDrain,
    Event::CutInOutage,
    Event::Reboot,
    Event::Drain,
    Event::Outage,
];

impl Event {
    fn is_cut(self) -> bool {
        !matches!(self, Event::Reboot | Event::Drain | Event::Outage)
    }

    fn happen(self, site: &mut Site, active: usize, rng: &mut Rng) {
        let (starts, either) = (site.starts.len(), rng.usize(1..=2));
        match self {
            Event::ActiveCut => site.cut_power(&[active], rng),
            Event::StandbyCut => return site.cut_power(&[3 - active], rng),
            Event::SiteCut => {
                site.broker = None;
                site.cut_power(&MACHINES, rng);
                site.boot(&[either, WITNESS]);
            }
            Event::CutInDrain => {
                site.ask(&format!(
                    "service drain gw-{active} --wait {}ms",
                    rng.u64(100..400)
                ));
                site.cut_power(&[either], rng);
                return undrain(site, active);
            }
            Event::CutInOutage => {
                lose_broker(site, rng);
                site.cut_power(&[active], rng);
                site.boot(&[]);
            }
            Event::Reboot => site.shut_down(active),
            Event::Drain => {
                site.await_that("the drain is done", |site| {
                    site.ask(&format!("service drain gw-{active} --wait 20s"))
                        .is_some()
                });
                return undrain(site, active);
            }
            Event::Outage => return lose_broker(site, rng),
        }
        // Otherwise the missing machine returns in the middle of the takeover.
        if rng.bool() {
            let patient_until = now() + Duration::from_secs(10);
            site.await_that("the program starts, or waits for newer files", |site| {
                site.starts.len() > starts || (now() > patient_until && waits_for_files(site))
            });
        }
    }
}

fn waits_for_files(site: &Site) -> bool {
    let behind = &site.service()["files_behind"];
    if behind.is_object() {
        println!("the service waits: {behind}");
    }
    behind.is_object()
}

fn lose_broker(site: &mut Site, rng: &mut Rng) {
    site.broker = None;
    let end = now() + Duration::from_secs(rng.u64(1..6));
    site.await_that("the outage is over", |_| now() >= end);
}

fn undrain(site: &mut Site, machine: usize) {
    site.boot(&MACHINES);
    site.await_that("the drain has ended", |site| {
        site.ask(&format!("service undrain gw-{machine} --wait 20s"))
            .is_some()
    });
}

/// How the program of a lane stores its records. A power cut harms each way differently, and obvious harm to one file
/// would hide that the harm to another goes unnoticed.
const WAYS: [&str; 4] = [
    "appended",
    "in-place",
    "sqlite",
    "appended in-place renamed single sqlite",
];

type Counts = BTreeMap<String, usize>;

const CUTS: &str = "cuts";
const LOSSY_BOOTS: &str = "disks that lost copied records";

#[test]
fn every_record_that_reached_the_copy_is_there_at_the_next_start() {
    require_mosquitto!();
    require!(python_or_skip() && program_or_skip("mkfs.ext4") && program_or_skip("xfs_io"));
    if let Err(why) = Lan::create(0) {
        return skip(&why);
    }
    let budget = Budget::start(12);
    let (lanes, seed) = (testkit::lanes(4), testkit::seed());
    let begun = Instant::now();
    let start = |lane: u64| {
        let thread = std::thread::Builder::new().name(format!("seed {}", seed + lane));
        thread
            .spawn(move || run_lane(seed + lane, budget.share(lane, lanes)))
            .expect("a thread")
    };
    let threads: Vec<_> = (0..lanes).map(start).collect();
    let passed: Vec<Counts> = threads.into_iter().flat_map(|lane| lane.join()).collect();
    assert_eq!(passed.len() as u64, lanes, "a lane has failed");
    let mut total = Counts::new();
    for (name, count) in passed.into_iter().flatten() {
        *total.entry(name).or_default() += count;
    }
    println!(
        "{} power cuts in {:.0?}, no record lost: {total:?}",
        total[CUTS],
        begun.elapsed()
    );
    assert!(total[LOSSY_BOOTS] > 0, "the cuts have tested nothing");
}

fn run_lane(seed: u64, budget: Budget) -> Counts {
    let ways = WAYS[seed as usize % WAYS.len()];
    println!("seed {seed}: records are stored as: {ways}");
    let (mut site, mut rng) = (Site::new(ways), Rng::with_seed(seed));
    let (mut deck, mut counts) = (Vec::new(), Counts::new());
    site.boot(&MACHINES);
    await_fresh_copy(&mut site);
    let mut cuts = 0;
    while budget.allows(cuts) {
        if deck.is_empty() {
            deck.extend(EVENTS);
        }
        let event = deck.swap_remove(rng.usize(..deck.len()));
        let active = *site.starts.last().expect("a start");
        println!("seed {seed}: {event:?} while gw-{active} is active");
        event.happen(&mut site, active, &mut rng);
        site.boot(&MACHINES);
        cuts += u64::from(event.is_cut());
        *counts.entry(format!("{event:?}")).or_default() += 1;
        // Every fourth event meets a site that has not yet recovered, or files that were only just restored.
        match rng.u8(..4) {
            0 => _ = site.fetch_copy(now()),
            _ => await_fresh_copy(&mut site),
        }
    }
    await_fresh_copy(&mut site);
    counts.insert(CUTS.into(), cuts as usize);
    counts.insert("starts".into(), site.starts.len());
    counts.insert("records".into(), site.copied.len());
    counts.insert(LOSSY_BOOTS.into(), site.lossy_boots);
    counts
}

/// With all machines up, the service has to recover without an operator.
fn await_fresh_copy(site: &mut Site) {
    let since = now();
    site.await_that("new records reach the copy", |site| {
        now() > since + Duration::from_secs(2) && !site.starts.is_empty() && site.fetch_copy(since)
    });
}
