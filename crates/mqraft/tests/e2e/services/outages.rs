//! A service on a pair, while its broker is away.

#![cfg(target_os = "linux")]

use std::time::Duration;

use serde_json::{Value, json};
use testkit::{Bench, Process, eventually, sized, wait_for, written_so_far};

/// Two machines whose program notes each start and each end. The first one runs it.
fn pair(bench: &Bench, failover: &str) -> [Process; 2] {
    bench.write(
        "program.sh",
        "echo start $1 >> runs; trap 'echo end $1 >> runs; exit' TERM; sleep 600 & wait",
    );
    bench.write("runs", "");
    let start = |id: &str| {
        let flags = format!(
            "--tiebreaker broker --failover {failover} {}",
            bench.insecure()
        );
        bench.process(&format!(
            "run --auto --id {id} --data-dir {id} {flags} -- sh program.sh {id}"
        ))
    };
    let a = start("a");
    a.expect_soon(|| runs(bench) == "start a\n");
    let machines = [a, start("b")];
    await_ready(bench);
    machines
}

fn runs(bench: &Bench) -> String {
    written_so_far(&bench.path("runs"))
}

fn status(bench: &Bench) -> Value {
    serde_json::from_str(&bench.ask("status -o json").stdout).unwrap_or_default()
}

fn await_ready(bench: &Bench) {
    let is_ready = || status(bench)["survives"]["loss_of"] == json!(["a", "b"]);
    eventually!(is_ready, "{}", status(bench));
}

#[test]
fn a_service_survives_the_outage_that_its_log_names() {
    let _turn = testkit::Turn::timed();
    let mut bench = Bench::start();
    let [a, _b] = pair(&bench, sized("15s", "10s"));
    let log = a.log();
    let (_, rest) = log
        .split_once("outage of the broker of about ")
        .expect(&log);
    let millis = rest.split_once("ms").and_then(|(it, _)| it.parse().ok());
    // The start of the broker adds to the outage, and takes long on a busy machine.
    let outage = Duration::from_millis(millis.expect(&log)) / sized(4, 1);
    for round in 0..testkit::number_from_env("MQRAFT_OUTAGES", sized(1, 2)) {
        match round % 2 {
            0 => bench.broker().kill(),
            _ => bench.broker().terminate(),
        }
        let is_interrupted = |bench: &Bench| runs(bench) != "start a\n";
        assert!(!wait_for(outage, || is_interrupted(&bench)), "{}", a.log());
        bench.broker().restart();
        // Without a renewal, the program would be ended within this time.
        let time_to_end = Duration::from_millis(sized(6_900, 4_600));
        assert!(
            !wait_for(time_to_end, || is_interrupted(&bench)),
            "{}",
            a.log()
        );
    }
}

#[test]
fn after_a_long_outage_a_service_goes_on_where_it_ran() {
    let _turn = testkit::Turn::timed();
    let mut bench = Bench::start();
    let machines = pair(&bench, sized("8s", "4s"));
    for _ in 0..testkit::number_from_env("MQRAFT_OUTAGES", 1) {
        let before = runs(&bench);
        bench.broker().kill();
        eventually!(|| runs(&bench) != before);
        // Both claims run out.
        let has_moved = || runs(&bench).ends_with("start b\n");
        assert!(!wait_for(Duration::from_secs(sized(4, 2)), has_moved));
        bench.broker().restart();
        let starts = |runs: &str| runs.matches("start").count();
        eventually!(|| starts(&runs(&bench)) > starts(&before));
        await_ready(&bench);
        let logs = testkit::logs_of(&machines);
        assert_eq!(runs(&bench), before + "end a\nstart a\n", "{logs}");
    }
}
