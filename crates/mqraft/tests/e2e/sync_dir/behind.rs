//! A copy that is missing or too old, as an operator meets it.

use std::fs;

use rustix::process::Signal;
use testkit::{Bench, Process};

use super::moves::{await_standby, cluster, expect_found, machine, service};

const QUICK: &str = "--sync-age 1s";

fn grow(bench: &Bench, mebibytes: u64) {
    fs::File::create(bench.path("a/large"))
        .unwrap()
        .set_len(mebibytes << 20)
        .unwrap();
}

fn without_directory(bench: &Bench, id: &str) -> Process {
    bench.process(&format!(
        "run --name door --id {id} {} -- sleep 600",
        bench.insecure()
    ))
}

#[track_caller]
fn expect_listed(bench: &Bench, machine: &Process, words: &str) {
    machine.expect_soon(|| bench.ask("service list").stdout.contains(words));
}

#[test]
fn the_service_waits_for_the_newest_files_until_an_operator_accepts_the_copy() {
    let (_node, bench) = cluster();
    grow(&bench, 24);
    let mut a = machine(&bench, "a", QUICK);
    expect_found(&a, "first");
    let b = machine(&bench, "b", QUICK);
    expect_listed(
        &bench,
        &a,
        "warning: on a, the directory has reached three quarters",
    );
    a.expect_soon(|| {
        bench
            .ask("service files door")
            .stdout
            .contains(&format!("{} bytes", (24 << 20) + 8))
    });
    grow(&bench, 33);
    a.expect_exit_on(Signal::TERM, 0);
    expect_listed(&bench, &b, "b is unfit (only a has the newest files)");
    expect_listed(
        &bench,
        &b,
        "waits for a, which has the newest files; `mqraft service accept-copy door` lets it start on the copy from",
    );
    bench
        .ask("service start door")
        .expect_failure(1, "accept-copy");
    b.expect_log("this machine cannot take it: only a has the newest files");
    b.assert_not_logged("program started");

    bench
        .ask_ok("service accept-copy door")
        .assert_stdout_has("the newer files stay on a");
    expect_found(&b, "first a");
    let a = machine(&bench, "a", QUICK);
    await_standby(&bench, &a);
    bench.ask_ok("service drain b --no-wait");
    expect_listed(&bench, &a, "a/.mqraft/set-aside (folders: 1)");
    assert_eq!(
        fs::read(bench.path("a/.mqraft/set-aside/1/notes")).unwrap(),
        b"first\na\nended\ndemoted\n"
    );
    bench
        .ask_ok("service files door --previous")
        .assert_stdout_has("stored by b");
}

#[test]
fn a_drain_waits_for_the_first_copy() {
    let (_node, bench) = cluster();
    grow(&bench, 33);
    let a = machine(&bench, "a", QUICK);
    expect_found(&a, "first");
    let b = machine(&bench, "b", QUICK);
    bench
        .ask("service drain a")
        .expect_failure(1, "stays on a until its files are copied");
    assert_eq!(service(&bench)["files_behind"]["machine"], "a");
    a.assert_not_logged("program ended");
    fs::remove_file(bench.path("a/large")).unwrap();
    expect_found(&b, "first a ended demoted");
}

#[test]
fn a_service_that_gets_a_directory_on_its_standby_first_waits_for_the_machine_that_ran_it() {
    let (_node, bench) = cluster();
    let mut a = without_directory(&bench, "a");
    a.expect_log("program started");
    let b = machine(&bench, "b", "");
    expect_listed(&bench, &b, "b is unfit");
    a.expect_exit_on(Signal::TERM, 143);
    let a = machine(&bench, "a", "");
    expect_found(&a, "first");
    await_standby(&bench, &b);
    b.assert_not_logged("program started");
}

#[test]
fn a_stop_and_a_start_bring_the_copy_back_into_a_directory_that_was_replaced() {
    let (_node, bench) = cluster();
    let a = machine(&bench, "a", QUICK);
    a.expect_soon(|| {
        bench.ask("service files door").stdout.contains("8 bytes")
            && service(&bench)["files_behind"].is_null()
    });
    fs::rename(bench.path("a"), bench.path("unmounted")).unwrap();
    fs::create_dir(bench.path("a")).unwrap();
    bench.write("a/notes", "defaults\n");
    expect_listed(&bench, &a, "It stays on a");
    bench.ask_ok("service stop door");
    bench.ask_ok("service start door --no-wait");
    expect_found(&a, "first a");
}

#[test]
fn machines_with_and_without_a_directory_do_not_take_over_from_each_other() {
    let (_node, bench) = cluster();
    let mut a = machine(&bench, "a", "");
    expect_found(&a, "first");
    let b = without_directory(&bench, "b");
    expect_listed(&bench, &b, "b is unfit (it has no sync-dir");
    a.expect_exit_on(Signal::TERM, 0);

    let mut a = without_directory(&bench, "a");
    a.expect_log("program started");
    await_standby(&bench, &b);
    let c = machine(&bench, "c", "");
    expect_listed(&bench, &c, "c is unfit (only a has the newest files");
    c.signal(Signal::TERM);
    c.expect_soon(|| service(&bench)["files_behind"].is_null());
    b.assert_not_logged("program started");
    a.expect_exit_on(Signal::TERM, 143);
    b.expect_log("program started");
}
