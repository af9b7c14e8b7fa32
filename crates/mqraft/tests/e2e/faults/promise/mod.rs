//! Tests that the verdict of `mqraft status` can be relied on.
//!
//! Each round breaks something on one machine, and then checks that the cluster behaves as
//! reported.

#![cfg(target_os = "linux")]

mod site;
mod topology;

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::Value;
use testkit::{Budget, Rng, require_mosquitto};

use site::{FAILOVER, Site};

/// The time from a fault until the status has to show it.
const NOTICED: Duration = Duration::from_secs(8);

/// For how long the verdict is then compared with the truth.
const WATCHED: Duration = Duration::from_secs(3);

/// Beyond the failover time: the program's start, and the second for which the neighbour waits for an answer.
const START: Duration = Duration::from_secs(3);

const REPAIRED: Duration = Duration::from_mins(2);

enum Spoil {
    /// A shell line on any machine.
    Anywhere(&'static str),
    /// A fault that only a start can show, so it begins on the holder, whose program is ended.
    Holder(&'static str),
    /// A replacement in the machine's section.
    Edit(&'static str, &'static str),
    /// A boot without the right to add an address.
    Rights,
    /// The disk with the service's files becomes read-only until the next boot.
    ReadOnly,
}

const SPOILS: [(&str, Spoil); 19] = [
    ("program: deleted", Spoil::Anywhere("rm lib/app")),
    ("program: emptied", Spoil::Anywhere(": > lib/app")),
    (
        "program: Windows line ends",
        Spoil::Anywhere(r"sed -i 's/$/\r/' lib/app"),
    ),
    ("program: ends with 0", Spoil::Holder("unplugged")),
    ("program: never answers", Spoil::Holder("hung")),
    ("check: deleted", Spoil::Anywhere("rm lib/check")),
    ("check: fails", Spoil::Holder("refused")),
    ("hook: deleted", Spoil::Anywhere("rm lib/promote")),
    ("hook: fails", Spoil::Holder("relay-stuck")),
    (
        "rights: to run the program",
        Spoil::Anywhere("chown root lib/app; chmod 700 lib/app"),
    ),
    ("rights: to add the address", Spoil::Rights),
    (
        "address: link down",
        Spoil::Anywhere("ip link set eth1 down"),
    ),
    (
        "address: interface gone",
        Spoil::Anywhere("ip link delete eth1"),
    ),
    (
        "address: flushed",
        Spoil::Anywhere("ip address flush dev eth1"),
    ),
    ("disk: not writable", Spoil::Anywhere("chmod 555 lib/door")),
    ("disk: read-only", Spoil::ReadOnly),
    ("definition: argument", Spoil::Edit("1890", "1891")),
    ("definition: address", Spoil::Edit(".7/24", ".8/24")),
    (
        "definition: name",
        Spoil::Edit("service.door", "service.gate"),
    ),
];

/// What one round has seen.
struct Round {
    spoil: &'static str,
    was_ok: bool,
    /// Whether the machine that was switched off was the holder, and the time until the service worked.
    loss: Option<(bool, Duration)>,
}

/// Each lane is a site. Odd seeds have three machines, and even ones two and a witness.
#[test]
fn ok_means_that_it_works_and_that_a_failover_would() {
    let _turn = testkit::Turn::timed();
    require_mosquitto!();
    testkit::require!(testkit::mosquitto_clients_or_skip());
    if let Err(why) = testkit::Lan::create(0) {
        return testkit::skip(&why);
    }
    let budget = Budget::start(testkit::sized(1, 2));
    let (lanes, seed) = (testkit::lanes(testkit::sized(1, 2)), testkit::seed());
    let start = |lane| std::thread::spawn(move || run_lane(seed + lane, budget.share(lane, lanes)));
    let threads: Vec<_> = (0..lanes).map(start).collect();
    let passed: Vec<Vec<Round>> = threads.into_iter().flat_map(|lane| lane.join()).collect();
    let passed_lanes = passed.len() as u64;
    report(&Vec::from_iter(passed.into_iter().flatten()));
    assert_eq!(passed_lanes, lanes, "a lane has failed");
}

fn run_lane(seed: u64, budget: Budget) -> Vec<Round> {
    let (mut site, mut rng) = (
        Site::new(2 + seed as usize % 2).unwrap(),
        Rng::with_seed(seed),
    );
    let mut holder = repair(&mut site, "the first start");
    let round = |_| {
        let (name, spoil) = &SPOILS[rng.usize(..SPOILS.len())];
        let any = rng.usize(1..=site.machines());
        let machine = if matches!(spoil, Spoil::Holder(_)) {
            holder
        } else {
            any
        };
        let story = format!("seed {seed}, {name} on gw-{machine} with the service on gw-{holder}");
        strike(&mut site, machine, spoil);
        let (status, was_ok) = watch(&site, &story);
        // A changed service restarts in place, and then works where the neighbour does not look for it.
        let is_redefined = matches!(spoil, Spoil::Edit(..))
            && status["services"][0]["machine"] == format!("gw-{machine}")
            && status["verdict"] != "ok";
        let loss = match is_redefined && !site.works() {
            true => None,
            false => try_loss(&mut site, &status, &mut rng, &story),
        };
        if matches!(
            spoil,
            Spoil::Rights | Spoil::ReadOnly | Spoil::Holder("hung")
        ) {
            site.power_off(machine);
        }
        holder = repair(&mut site, &story);
        Round {
            spoil: name,
            was_ok,
            loss,
        }
    };
    budget.rounds().map(round).collect()
}

fn strike(site: &mut Site, machine: usize, spoil: &Spoil) {
    match spoil {
        Spoil::Anywhere(line) => site.must(machine, line),
        Spoil::Holder(file) => {
            site.must(machine, &format!("touch lib/{file}; kill $(cat lib/pid)"))
        }
        Spoil::Edit(old, new) => site.configure(machine, |section| section.replace(old, new)),
        Spoil::ReadOnly => site.in_mounts_of(machine, "mount --bind -o ro /var/lib /var/lib"),
        Spoil::Rights => {
            site.power_off(machine);
            site.boot(machine, "-all");
        }
    }
}

/// Returns the last status, and whether any said ok.
fn watch(site: &Site, story: &str) -> (Value, bool) {
    // The length of the fault, not a wait for its effect.
    std::thread::sleep(NOTICED);
    let (mut status, mut was_ok) = (Value::Null, false);
    let broken = Site::within(WATCHED, || {
        status = site.ask("status");
        was_ok |= status["verdict"] == "ok";
        status["verdict"] == "ok" && !site.works()
    });
    assert!(
        broken.is_none(),
        "{story}: it is ok, and does not work: {status}"
    );
    assert!(
        site.machines_with_address() <= 1,
        "{story}: two machines have the address"
    );
    (status, was_ok)
}

/// Switches off a machine whose loss is said to be survived: the holder, if that is among them.
fn try_loss(
    site: &mut Site,
    status: &Value,
    rng: &mut Rng,
    story: &str,
) -> Option<(bool, Duration)> {
    let (promised, holder) = (
        status["survives"]["loss_of"].as_array()?,
        &status["services"][0]["machine"],
    );
    let lost = promised
        .iter()
        .find(|it| *it == holder)
        .or(rng.choice(promised))?;
    site.power_off(number_of(lost));
    let took = Site::within(testkit::time_limit(FAILOVER + START), || site.works());
    let took =
        took.unwrap_or_else(|| panic!("{story}: the loss of {lost} was not survived: {status}"));
    Some((lost == holder, took))
}

/// Repairs the site as the status advises, and returns the holder once no alarm is left.
fn repair(site: &mut Site, story: &str) -> usize {
    site.repair();
    let mut status = Value::Null;
    let is_sound = || {
        status = site.ask("status");
        let standbys = status["services"][0]["standbys"].as_array();
        if standbys
            .into_iter()
            .flatten()
            .any(|it| it["state"] == "failed")
        {
            site.ask("service start door --no-wait");
        }
        if status["services"][1].is_object() {
            site.ask("service remove gate");
        }
        status["verdict"] == "ok" && status["services"][0]["survives"] == site.machines() - 1
    };
    assert!(
        Site::within(REPAIRED, is_sound).is_some(),
        "{story}: the repaired site raises an alarm: {status}"
    );
    // The status may still be that of a machine that has just been switched off.
    assert!(
        Site::within(testkit::time_limit(NOTICED), || site.works()).is_some(),
        "{story}: the repaired site does not work"
    );
    site.forget_logs();
    number_of(&status["services"][0]["machine"])
}

fn number_of(machine: &Value) -> usize {
    machine
        .as_str()
        .unwrap()
        .trim_start_matches("gw-")
        .parse()
        .unwrap()
}

fn report(rounds: &[Round]) {
    let mut by_spoil: BTreeMap<&str, Vec<&Round>> = BTreeMap::new();
    for round in rounds {
        by_spoil.entry(round.spoil).or_default().push(round);
        by_spoil.entry("total").or_default().push(round);
    }
    println!(
        "{:28} rounds  ok  losses  of the holder  longest",
        "spoiled"
    );
    for (spoil, rounds) in by_spoil {
        let losses = || rounds.iter().filter_map(|round| round.loss);
        println!(
            "{spoil:28} {:6} {:3} {:7} {:14} {:8.1?}",
            rounds.len(),
            rounds.iter().filter(|round| round.was_ok).count(),
            losses().count(),
            losses().filter(|(is_holder, _)| *is_holder).count(),
            losses().map(|(_, took)| took).max().unwrap_or_default(),
        );
    }
}
