//! The line `survives` on sites that vary: two or three machines, each recommended setting present or missing, the broker
//! on any machine, firewalls, and access lists. Each round builds a site, and removes a machine whose loss is promised.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;
use serde_json::Value;
use testkit::{
    Budget, Lan, Process, Rng, TempDir, logs_of, require_mosquitto, temp_dir, todays_program,
};

use super::site::Site;
use super::{NOTICED, REPAIRED, number_of};

const FAILOVER: Duration = Duration::from_secs(5);

/// The time that the service has after the failover time. Many sites share the processor.
const RECOVERED: Duration = Duration::from_secs(20);

const KEY: &str = "--cluster-key-file ../key";

const PROGRAM: &str = "while sleep 0.5; do echo >> ticks; done";

/// Machines count from 1. Machine 0 has the switch, and no node.
#[derive(Debug)]
struct Layout {
    machines: usize,
    /// Machine 3 runs a witness.
    has_witness: bool,
    is_auto: bool,
    has_tiebreaker: bool,
    /// The machines with `--direct`.
    direct: Vec<usize>,
    takes_over: bool,
    broker: usize,
    fault: Option<Fault>,
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    Firewall(usize, usize),
    MayOnlyRead(usize),
    MayOnlyWrite(usize),
    MayNotWriteTo(usize, usize),
    MayNotWriteFlag(usize),
}

impl Layout {
    fn draw(rng: &mut Rng) -> Layout {
        let machines = rng.usize(2..=3);
        let a = rng.usize(1..=machines);
        let b = (a + rng.usize(..machines - 1)) % machines + 1;
        let faults = [
            Fault::Firewall(a, b),
            Fault::Firewall(a, b),
            Fault::MayOnlyRead(a),
            Fault::MayOnlyWrite(a),
            Fault::MayNotWriteTo(a, b),
            Fault::MayNotWriteFlag(a),
        ];
        let has_direct = rng.usize(..3) > 0;
        Layout {
            machines,
            has_witness: machines == 3 && rng.usize(..3) == 0,
            is_auto: rng.bool(),
            has_tiebreaker: rng.usize(..4) > 0,
            direct: (1..=machines)
                .filter(|_| has_direct && rng.usize(..10) > 0)
                .collect(),
            takes_over: rng.bool(),
            broker: usize::from(rng.bool()) * rng.usize(1..=machines),
            fault: rng.choice(faults).filter(|_| rng.bool()),
        }
    }

    /// The number of machines with the service.
    fn candidates(&self) -> usize {
        self.machines - usize::from(self.has_witness)
    }

    /// Whether the site is built as the manual recommends, before any fault.
    fn is_sound(&self) -> bool {
        let is_broker_apart = !(1..=self.candidates()).contains(&self.broker);
        match self.machines {
            2 => is_broker_apart && self.has_tiebreaker,
            _ => is_broker_apart || self.direct.len() == 3,
        }
    }
}

/// The fields are dropped in this order: processes, network, files.
struct Plant {
    /// The broker, and the nodes.
    processes: Vec<Process>,
    lan: Lan,
    dir: TempDir,
    layout: Layout,
}

impl Plant {
    fn start(layout: Layout) -> Plant {
        let (lan, dir) = (Lan::create(layout.machines).unwrap(), temp_dir());
        let mut plant = Plant {
            processes: Vec::new(),
            lan,
            dir,
            layout,
        };
        let configuration = "user root\nlistener 1883\nallow_anonymous true\nacl_file acl\nset_tcp_nodelay true\nlog_type error\n";
        fs::write(plant.dir.path().join("conf"), configuration).unwrap();
        plant.write_access_list(None);
        assert!(
            plant
                .mqraft(0, "keygen ../key")
                .output()
                .unwrap()
                .status
                .success()
        );
        let mut broker = plant.lan.command(plant.layout.broker, "mosquitto");
        broker.args(["-c", "conf"]).current_dir(&plant.dir);
        plant.processes.push(Process::start(broker, &plant.dir));
        for machine in 1..=plant.layout.machines {
            let node = Process::start_with(plant.node(machine), |it| it);
            plant.processes.push(node);
        }
        plant
    }

    fn node(&self, machine: usize) -> Command {
        let layout = &self.layout;
        let is_witness = machine > layout.candidates();
        let voters: Vec<String> = (1..=layout.machines).map(|it| format!("gw-{it}")).collect();
        let voters = format!("--voters {}", voters.join(","));
        let has_tiebreaker = layout.has_tiebreaker && !is_witness;
        let flags = [
            (is_witness, "witness"),
            (!is_witness, "run"),
            (layout.is_auto && (machine == 1 || is_witness), "--auto"),
            (layout.is_auto && machine > 1 && !is_witness, "--join"),
            (!layout.is_auto, &voters),
            (has_tiebreaker, "--tiebreaker broker"),
            (has_tiebreaker && layout.takes_over, "--take-over-after 10s"),
            (layout.direct.contains(&machine), "--direct 0.0.0.0:7374"),
        ];
        let flags: Vec<&str> = flags
            .iter()
            .filter(|(has, _)| *has)
            .map(|(_, it)| *it)
            .collect();
        let flags = flags.join(" ");
        let mut node = self.mqraft(
            machine,
            &format!("{flags} --id gw-{machine} --username gw-{machine} --data-dir data --failover {FAILOVER:?} {KEY}"),
        );
        if !is_witness {
            node.args(["--", "sh", "-c", PROGRAM]);
        }
        node
    }

    fn mqraft(&self, machine: usize, words: &str) -> Command {
        let dir = self.dir.path().join(format!("gw-{machine}"));
        fs::create_dir_all(&dir).unwrap();
        // The broker's own machine may call it by another name than the others do.
        let broker = match machine == self.layout.broker && self.layout.is_auto {
            true => "127.0.0.1".to_owned(),
            false => Lan::address(self.layout.broker),
        };
        let mut command = self.lan.command(machine, todays_program());
        command.args(words.split(' ')).current_dir(dir);
        command.env("MQRAFT_BROKER", format!("mqtt://{broker}"));
        command
    }

    fn write_access_list(&self, fault: Option<Fault>) {
        let rights = |machine: usize| match fault {
            Some(Fault::MayOnlyRead(it)) if it == machine => "topic read #".to_owned(),
            Some(Fault::MayOnlyWrite(it)) if it == machine => "topic write #".to_owned(),
            Some(Fault::MayNotWriteTo(it, to)) if it == machine => {
                format!("topic deny +/+/rpc/gw-{to}/gw-{it}\ntopic readwrite #")
            }
            Some(Fault::MayNotWriteFlag(it)) if it == machine => {
                let branches = ["rpc/#", "roll/#", "nodes/#", "leader", "services/#"];
                "topic read #".to_owned()
                    + &branches
                        .map(|it| format!("\ntopic write +/+/{it}"))
                        .concat()
            }
            _ => "topic readwrite #".to_owned(),
        };
        let users = (1..=self.layout.machines).map(|it| format!("user gw-{it}\n{}\n", rights(it)));
        let list = "topic readwrite #\n".to_owned() + &users.collect::<String>();
        fs::write(self.dir.path().join("acl"), list).unwrap();
    }

    fn spoil(&self, fault: Fault) {
        if let Fault::Firewall(a, b) = fault {
            self.lan.block(a, b);
            return self.lan.block(b, a);
        }
        self.write_access_list(Some(fault));
        self.processes[0].signal(Signal::HUP);
    }

    /// The status as an operator on this machine sees it; null if there is no answer.
    fn status(&self, machine: usize) -> Value {
        let words = format!("status -o json --timeout 5s {KEY}");
        let answer = self.mqraft(machine, &words).output().unwrap();
        serde_json::from_slice(&answer.stdout).unwrap_or_default()
    }

    /// Whether the program makes progress on any machine within this time.
    fn works_within(&self, limit: Duration) -> bool {
        let ticks = |it| {
            fs::metadata(self.dir.path().join(format!("gw-{it}/ticks"))).map_or(0, |it| it.len())
        };
        let ticks = || (1..=self.layout.machines).map(ticks).sum::<u64>();
        let before = ticks();
        Site::within(limit, || ticks() > before + 2).is_some()
    }

    /// Waits until the cluster has all its members and the service its standbys, and a sound site raises no alarm.
    fn await_start(&self, story: &str) {
        let (layout, mut status) = (&self.layout, Value::Null);
        let has_one_voter = layout.is_auto && layout.machines == 2 && !layout.has_tiebreaker;
        let voters = if has_one_voter { 1 } else { layout.machines };
        let has_started = Site::within(REPAIRED, || {
            status = self.status(0);
            let is_whole = status["nodes"][0]["voters"].as_array().map(Vec::len) == Some(voters)
                && status["services"][0]["survives"] == layout.candidates() - 1;
            let promised = promised(&status);
            let is_covered = (1..=layout.candidates()).all(|it| promised.contains(&it));
            is_whole && (status["verdict"] == "ok" && is_covered || !layout.is_sound())
        });
        assert!(
            has_started.is_some(),
            "{story}: it does not start, or raises an alarm: {status}"
        );
    }
}

impl Drop for Plant {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", logs_of(&self.processes));
        }
    }
}

fn promised(status: &Value) -> Vec<usize> {
    let machines = status["survives"]["loss_of"].as_array();
    machines.into_iter().flatten().map(number_of).collect()
}

/// Returns the kind of the site, and what came of it.
fn round(seed: u64) -> [&'static str; 2] {
    let mut rng = Rng::with_seed(seed);
    let plant = Plant::start(Layout::draw(&mut rng));
    let (layout, story) = (&plant.layout, format!("seed {seed}, {:?}", plant.layout));
    plant.await_start(&story);
    if let Some(fault) = layout.fault {
        plant.spoil(fault);
        // The length of the fault, not a wait for its effect.
        std::thread::sleep(NOTICED);
    }
    let status = plant.status(rng.usize(..=layout.machines));
    let (promised, holder) = (promised(&status), &status["services"][0]["machine"]);
    let holder = holder.is_string().then(|| number_of(holder));
    let is_weak = !status["advice"].is_null() && !layout.is_sound();
    assert!(
        status["verdict"] != "ok" || holder.is_some_and(|it| is_weak || promised.contains(&it)),
        "{story}: it is ok, and promises no failover: {status}"
    );
    let kind = match (layout.fault, layout.is_sound()) {
        (Some(Fault::Firewall(..)), _) => "firewall",
        (Some(_), _) => "access list",
        (None, true) => "sound",
        (None, false) => "badly built",
    };
    let telling = [Some(layout.broker), holder].into_iter().flatten();
    let telling: Vec<usize> = telling.filter(|it| promised.contains(it)).collect();
    let Some(lost) = rng.choice(
        telling
            .iter()
            .chain(&telling)
            .chain(&promised)
            .collect::<Vec<_>>(),
    ) else {
        return [kind, "no promise"];
    };
    plant.lan.power_off(*lost);
    // A claim from before the loss may last this long.
    std::thread::sleep(FAILOVER);
    assert!(
        plant.works_within(testkit::time_limit(RECOVERED)),
        "{story}: the loss of gw-{lost} was not survived: {status}"
    );
    match *lost {
        lost if lost == layout.broker => [kind, "survived the loss of the broker's machine"],
        lost if Some(lost) == holder => [kind, "survived the loss of the active machine"],
        _ => [kind, "survived the loss of another machine"],
    }
}

/// Each round has a seed of its own.
#[test]
fn a_promised_loss_is_survived_wherever_the_broker_runs() {
    let _turn = testkit::Turn::timed();
    require_mosquitto!();
    if let Err(why) = Lan::create(0) {
        return testkit::skip(&why);
    }
    let budget = Budget::start(testkit::sized(1, 2));
    let (lanes, first) = (testkit::lanes(testkit::sized(1, 2)), testkit::seed());
    let start = |lane: u64| {
        let seeds = (lane..)
            .step_by(lanes as usize)
            .take_while(move |number| budget.allows(*number))
            .map(move |number| first + number);
        let outcome = |seed| std::panic::catch_unwind(|| round(seed)).map_err(|_| seed);
        std::thread::spawn(move || seeds.map(outcome).collect::<Vec<_>>())
    };
    let threads: Vec<_> = (0..lanes).map(start).collect();
    let (mut counts, mut failed) = (BTreeMap::new(), Vec::new());
    for outcome in threads.into_iter().flat_map(|lane| lane.join().unwrap()) {
        match outcome {
            Ok(outcome) => *counts.entry(outcome).or_insert(0) += 1,
            Err(seed) => failed.push(seed),
        }
    }
    for ([kind, outcome], count) in counts {
        println!("{kind:12} {count:4} {outcome}");
    }
    assert_eq!(failed, [0; 0], "these seeds have failed");
}
