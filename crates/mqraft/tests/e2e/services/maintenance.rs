//! `mqraft service restart`, `pause` and `resume`.

#![cfg(target_os = "linux")]

use std::fs;

use serde_json::Value;
use testkit::{Bench, Process, Text, eventually};

/// Notes its start, and works until the file `broken-MACHINE` exists.
fn program() -> String {
    let nap = crate::process::nap(0.05);
    format!(
        "echo $MQRAFT_NODE $MQRAFT_FENCING_TOKEN >> starts
                       until [ -e broken-$MQRAFT_NODE ]; do {nap}; done; exit 3"
    )
}

/// Fails with the content of the file `sick`, if that exists.
pub(super) const CHECKED: [&str; 4] = [
    "--check",
    "! cat sick 2>/dev/null",
    "--check-interval",
    "100ms",
];

/// Offers the service `pump` on a machine, and waits until that works or stands by.
pub(super) fn site(bench: &Bench, machine: &str, flags: &[&str]) -> Process {
    let mut command = bench.command(&format!(
        "run --name pump --id {machine} {}",
        bench.insecure()
    ));
    command.args(flags).args(["--", "sh", "-c", &program()]);
    let site = Process::start(command, bench);
    site.expect_soon(|| {
        let pump = pump(bench);
        let mut standbys = pump["standbys"].as_array().into_iter().flatten();
        pump["machine"] == machine && (pump["state"] == "running" || pump["state"] == "healthy")
            || standbys.any(|it| it["machine"] == machine && it["state"] == "ready")
    });
    site
}

pub(super) fn pump(bench: &Bench) -> Value {
    let mut list = bench.ask_ok("service list -o json").json();
    list.pointer_mut("/services/0")
        .map(Value::take)
        .unwrap_or_default()
}

/// The machine and the token of each start.
pub(super) fn starts(bench: &Bench) -> Vec<String> {
    let text = fs::read_to_string(bench.path("starts")).unwrap_or_default();
    text.lines().map(str::to_owned).collect()
}

#[test]
fn a_restart_keeps_the_machine_and_the_claim() {
    let bench = Bench::start();
    let _node = bench.lone_leader();
    let _sites = [site(&bench, "a", &CHECKED), site(&bench, "b", &CHECKED)];
    eventually!(|| starts(&bench).len() == 1);
    let restarted = bench.ask_ok("service restart pump");
    assert_eq!(restarted.stdout, "service \"pump\" was restarted on a\n");
    eventually!(|| starts(&bench).len() == 2);
    assert_eq!(starts(&bench)[0], starts(&bench)[1]);
    eventually!(|| bench.ask("status --check").code == Some(0));
}

#[test]
fn a_paused_program_is_left_alone_until_its_machine_goes() {
    let bench = Bench::start();
    let _node = bench.lone_leader();
    let [mut a, _b] = [site(&bench, "a", &CHECKED), site(&bench, "b", &CHECKED)];
    bench
        .ask_ok("service pause pump")
        .assert_stdout_has("is paused on a");
    let check = bench.ask("status --check").expect_exit(1);
    check.assert_stdout_has("`mqraft service resume pump`");
    bench
        .ask("service move pump")
        .expect_failure(1, "resume it first");

    bench.write("sick", "upgrading");
    eventually!(|| pump(&bench)["state"] == "failing");
    a.assert_not_logged("program ended");
    bench.write("broken-a", "");
    eventually!(|| pump(&bench)["state"] == "stopped");
    pump(&bench)["problems"]
        .to_string()
        .assert_contains("its program has ended on a");
    assert_eq!(starts(&bench).len(), 1);

    for file in ["sick", "broken-a"] {
        fs::remove_file(bench.path(file)).expect("a file");
    }
    bench
        .ask_ok("service resume pump")
        .assert_stdout_has("runs on a");
    eventually!(|| bench.ask("status --check").code == Some(0));

    bench.ask_ok("service pause pump");
    a.kill();
    eventually!(|| starts(&bench).last().is_some_and(|it| it.starts_with('b')));
    assert_eq!(pump(&bench)["is_paused"], true);
}
