//! Two machines of the last release get today's program one after the other.

use std::path::Path;
use std::time::Duration;

use rustix::process::Signal;
use serde_json::{Value, json};
use testkit::machines::now;
use testkit::recorded::released_program;
use testkit::writer::{Writer, assert_holds};
use testkit::{Bench, Process, eventually, logs_of, todays_program};

const MACHINES: [&str; 2] = ["gw-1", "gw-2"];

fn start(bench: &Bench, program: &Path, id: &str, flags: &str) -> Process {
    let line = bench.machine_command(id, &format!("--grace 500ms {flags} {}", bench.insecure()));
    let mut command = bench.command_of(program, "");
    command.args(line.get_args());
    Process::start(command, bench)
}

fn status(bench: &Bench) -> Value {
    serde_json::from_str(&bench.ask("status -o json").stdout).unwrap_or_default()
}

/// Waits until the program runs, and not on `lost`, and more writes have been acknowledged.
#[track_caller]
fn await_work(bench: &Bench, writer: &Writer, lost: Option<&str>) {
    let (since, written) = (now(), writer.acknowledged());
    let runs = || {
        let life = bench.lives().pop();
        life.is_some_and(|life| life.until > since && Some(life.machine.as_str()) != lost)
    };
    eventually!(|| runs() && writer.acknowledged() > written + 20);
}

#[track_caller]
fn await_both(bench: &Bench) {
    let is_whole = || {
        let members = serde_json::from_str::<Value>(&bench.ask("member list -o json").stdout);
        let members = members
            .ok()
            .and_then(|list| list["members"].as_array().cloned());
        let is_well = |member: &&Value| member["heard"] == true && member["caught_up"] == true;
        members.unwrap_or_default().iter().filter(is_well).count() == 2
    };
    eventually!(is_whole, "{}", bench.ask("member list -o json").stdout);
}

#[track_caller]
fn await_ready(bench: &Bench) {
    let is_ready = || status(bench)["survives"]["loss_of"] == json!(MACHINES);
    eventually!(is_ready, "{}", status(bench));
}

/// Stops one machine after the other, and starts it with today's program and these flags.
fn restart_each(bench: &Bench, writer: &Writer, machines: &mut [Process; 2], flags: &str) {
    for (machine, id) in machines.iter_mut().zip(MACHINES) {
        await_work(bench, writer, None);
        machine.signal(Signal::TERM);
        machine.exit_code();
        *machine = start(bench, todays_program(), id, flags);
        machine.expect_log("rejoined cluster");
        await_both(bench);
    }
}

#[test]
#[ignore = "needs the released program: .ci/campaign upgrades"]
fn a_released_pair_with_all_settings_is_upgraded_under_load_and_works_alone() {
    let mut bench = Bench::start();
    let flags =
        "--auto --tiebreaker broker --failover 5s --direct 127.0.0.1:0 --take-over-after 60s";
    let released = released_program();
    let mut machines = MACHINES.map(|id| start(&bench, &released, id, flags));
    bench.await_leader();
    let writer = Writer::start(&bench);
    await_both(&bench);
    restart_each(&bench, &writer, &mut machines, flags);
    await_work(&bench, &writer, None);
    await_ready(&bench);
    machines[1].kill();
    await_work(&bench, &writer, Some("gw-2"));
    let written = writer.stop();

    works_on_without_the_broker(&mut bench, &machines);
    machines[1] = start(&bench, todays_program(), "gw-2", flags);
    await_ready(&bench);
    assert_holds(&bench, 0..written);
    let tokens: Vec<u64> = bench.lives().iter().map(|life| life.token).collect();
    assert!(tokens.len() >= 2 && tokens.is_sorted(), "{tokens:?}");
}

/// Kills the broker for longer than a claim lasts. The program goes on, and so do writes.
fn works_on_without_the_broker(bench: &mut Bench, machines: &[Process; 2]) {
    for machine in machines {
        machine.expect_log("direct path to");
    }
    let (starts, until) = (bench.lives().len(), now() + Duration::from_secs(12));
    bench.broker().kill();
    let has_outlasted = || bench.lives().pop().is_some_and(|life| life.until > until);
    eventually!(has_outlasted, "{}", logs_of(machines));
    bench.ask_ok("put door open");
    assert_eq!(bench.lives().len(), starts, "{}", logs_of(machines));
    bench.broker().restart();
}
