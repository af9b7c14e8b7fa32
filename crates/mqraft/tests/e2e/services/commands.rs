//! `mqraft service`, and the services in `mqraft status`.

use rustix::process::Signal;
use serde_json::{Value, json};
use testkit::{Bench, Process, Text, eventually};

/// Offers the service `pump` on a machine, and waits until the cluster lists that.
fn site(bench: &Bench, machine: &str, program: &str) -> Process {
    let site = bench.launch(&format!("run --name pump --id {machine} -- {program}"));
    site.expect_soon(|| bench.ask("service list").stdout.contains(machine));
    site
}

fn pump(bench: &Bench) -> Value {
    bench.ask_ok("service list -o json").json()["services"][0].take()
}

fn await_state(bench: &Bench, state: &str) {
    eventually!(|| pump(bench)["state"] == state, "{}", pump(bench));
}

#[test]
fn an_order_is_answered_once_it_has_been_carried_out() {
    let bench = Bench::start();
    let _node = bench.lone_leader();
    bench
        .ask_ok("service list")
        .assert_stdout_has("no services");
    let first = site(&bench, "site-a", "sleep 600");
    await_state(&bench, "running");
    let _second = site(&bench, "site-b", "sleep 600");

    let moved = bench.ask_ok("service move pump");
    assert_eq!(moved.stdout, "service \"pump\" runs on site-b\n");
    first.assert_logged("program started");
    let status = bench.ask_ok("status --check").stdout;
    let row: Vec<&str> = status
        .lines()
        .nth(1)
        .expect("a row")
        .split_whitespace()
        .collect();
    assert_eq!(
        (&row[..3], row.last()),
        (&["pump", "running", "site-b"][..], Some(&"site-a"))
    );
    status.assert_contains("an operator moved it from site-a");

    let stopped = bench.ask_ok("service stop pump -o json").json();
    assert_eq!(stopped["services"][0]["state"], "stopped");
    bench.ask_ok("status --check").assert_stdout_has("stopped");
    bench
        .ask("service move pump")
        .expect_failure(1, "start it first");
    bench
        .ask("service stop pomp")
        .expect_failure(1, "the services are \"pump\"");
    bench
        .ask("service start pump --wait 1ms")
        .expect_failure(5, "the order stands");
    bench
        .ask_ok("service start pump")
        .assert_stdout_has("runs on site-b");
}

#[test]
fn a_service_that_runs_nowhere_is_named_with_its_remedy() {
    let bench = Bench::start();
    let _node = bench.lone_leader();
    let mut only = site(&bench, "site-a", "sleep 600");
    let drained = bench.ask_ok("service drain site-a");
    drained.assert_stdout_has("service \"pump\" runs nowhere: site-a is drained");
    let check = bench.ask("status --check").expect_exit(1);
    check.assert_stdout_has("degraded: service \"pump\" runs nowhere");
    check.assert_stdout_has("`mqraft service undrain site-a`");
    bench
        .ask_ok("service undrain site-a")
        .assert_stdout_has("runs on site-a");
    bench
        .ask("service remove pump")
        .expect_failure(1, "still offers");

    only.signal(Signal::TERM);
    only.exit_code();
    await_state(&bench, "down");
    let check = bench.ask("status --check -o json").expect_exit(1).json();
    assert_eq!(check["services"][0]["standbys"][0]["state"], "offline");
    check["problems"][0]["remedy"]
        .to_string()
        .assert_contains("`mqraft service remove pump`");
    bench.ask_ok("service remove pump");
    assert_eq!(
        bench.ask_ok("status --check -o json").json()["services"],
        json!([])
    );
}

#[test]
fn a_move_fails_with_the_cause_if_the_program_fails_on_its_target() {
    let bench = Bench::start();
    let _node = bench.lone_leader();
    let _good = site(&bench, "site-a", "sleep 600");
    await_state(&bench, "running");
    let _broken = site(&bench, "site-b", "false");
    let moved = bench.ask("service move pump --to site-b");
    moved.expect_failure(1, "service \"pump\" failed on site-b: ");
}

/// An earlier version takes part as the plain election does: with an entry in the queue, and no record.
#[test]
fn a_holder_that_obeys_no_order_is_named() {
    let bench = Bench::start();
    let _node = bench.lone_leader();
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let _held = runtime.block_on(async {
        let kv = testkit::client(&bench.url()).await.kv();
        let session =
            raft_over_mqtt::coordination::Session::begin(&kv, 4 * testkit::PATIENCE).await;
        let held = session
            .expect("a session")
            .campaign("pump", "old\u{1b}[2J")
            .await;
        held.expect("no other candidate")
    });
    let _new = site(&bench, "site-b", "sleep 600");
    bench
        .ask_ok("service list")
        .assert_stdout_has(r"old\u{1b}[2J  unknown");
    for order in ["restart", "pause", "drill"] {
        let refused = bench.ask(&format!("service {order} pump"));
        refused.expect_failure(1, "whose mqraft does not know this order");
    }
    let stopped = bench.ask("service stop pump");
    stopped.expect_failure(1, r"is held by old\u{1b}[2J, which obeys no order");
}
