//! Two machines of a release without tiebreakers get today's program one after the other, and then a tiebreaker.

use std::path::Path;

use rustix::process::Signal;
use serde_json::{Value, json};
use testkit::machines::now;
use testkit::recorded::released_program;
use testkit::writer::{Writer, assert_holds};
use testkit::{Bench, Process, bench_or_skip, eventually, todays_program};

const MACHINES: [&str; 2] = ["gw-1", "gw-2"];

fn start(bench: &Bench, program: &Path, id: &str, flags: &str) -> Process {
    let line = bench.machine_command(
        id,
        &format!("--ttl 5s --grace 500ms {flags} {}", bench.insecure()),
    );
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

#[test]
#[ignore = "needs the released programs: .ci/campaign upgrades"]
fn a_released_pair_is_upgraded_and_given_a_tiebreaker_under_load() {
    for founding in ["--auto", "--voters gw-1,gw-2"] {
        let bench = bench_or_skip!();
        let released = released_program("4ff7981");
        let mut machines = MACHINES.map(|id| start(&bench, &released, id, founding));
        bench.await_leader();
        let writer = Writer::start(&bench);
        await_both(&bench);
        let with_tiebreaker = format!("{founding} --tiebreaker broker");
        for flags in [founding, &with_tiebreaker] {
            for (machine, id) in machines.iter_mut().zip(MACHINES) {
                await_work(&bench, &writer, None);
                machine.signal(Signal::TERM);
                machine.exit_code();
                *machine = start(&bench, todays_program(), id, flags);
                machine.expect_log("rejoined cluster");
                await_both(&bench);
            }
        }
        for (machine, id) in machines.iter_mut().zip(MACHINES) {
            let is_ready = || status(&bench)["survives"]["loss_of"] == json!(MACHINES);
            eventually!(is_ready, "{}", status(&bench));
            machine.kill();
            await_work(&bench, &writer, Some(id));
            *machine = start(&bench, todays_program(), id, &with_tiebreaker);
        }
        assert_holds(&bench, 0..writer.stop());
        let tokens: Vec<u64> = bench.lives().iter().map(|life| life.token).collect();
        assert!(tokens.len() >= 3 && tokens.is_sorted(), "{tokens:?}");
    }
}
