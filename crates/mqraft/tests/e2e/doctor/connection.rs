//! Brokers that refuse a login, are absent or go away, and an examination that is interrupted.

use std::time::{Duration, Instant};

use doctor::Finding;
use raft_over_mqtt::error::DisconnectReason;
use serde_json::Value;
use testkit::{Bench, Broker, SlowPath, Text, eventually, sized};

use super::{at, doctor, enough_time, examine, retained};

/// A client that is not let in is told why, in the exit code's number; and a broker that hangs is not
/// waited for beyond the time that was given.
#[test]
fn who_is_not_let_in_is_told_why() {
    let _turn = testkit::Turn::timed();
    let broker = Broker::builder().user("gw-1", "right").start();
    let url = broker.url();
    let bench = Bench::of(broker);
    bench.write("password", "wrong");
    let password = bench.path("password").display().to_string();
    let login = format!("--username gw-1 --password-file {password}");
    let words = format!("doctor --id gw-1 --insecure --broker {url}");
    let refused = bench.run(&format!("{words} {login}")).expect_exit(3);
    refused.assert_stdout_has("FAULT");
    let said = |word| refused.stdout.contains(word);
    assert!(said("password") || said("authorised"), "{refused:?}");
    let port = testkit::free_port();
    let absent = format!("doctor --id gw-1 --insecure --broker mqtt://127.0.0.1:{port}");
    let absent = bench.run(&absent).expect_exit(3);
    absent.assert_stdout_has("cannot reach");
    bench.mosquitto().stop_signal();
    let since = Instant::now();
    let hung = bench.run(&format!("{words} --timeout 1s")).expect_exit(3);
    assert!(
        since.elapsed() < testkit::time_limit(Duration::from_secs(5)),
        "{:?}",
        since.elapsed()
    );
    hung.assert_stdout_has("did not answer");
    bench.mosquitto().cont();
    // As a node without a name it takes the host's, where that can be one.
    let host = rustix::system::uname()
        .nodename()
        .to_string_lossy()
        .into_owned();
    let nameless = bench.run(&format!("doctor --insecure --broker {url} -o json"));
    match nameless.code {
        Some(2) => nameless.assert_stderr_has("--id"),
        _ => assert_eq!(nameless.json()["id"], host),
    }
    let brokerless = bench.run("doctor --insecure --id gw-1").expect_exit(2);
    brokerless.assert_stderr_has("--broker");
}

/// Each broker is checked for itself; one that is not there makes the whole unfit, and is named.
#[test]
fn several_brokers_are_checked_one_after_the_other() {
    let bench = Bench::of(Broker::builder().nodelay(true).start());
    let port = testkit::free_port();
    let json = bench
        .ask(&format!(
            "doctor --id gw-1 --broker mqtt://127.0.0.1:{port} --election-timeout 60s -o json {}",
            enough_time()
        ))
        .expect_exit(1)
        .json();
    let severities: Vec<&Value> = json["brokers"]
        .as_array()
        .expect("a list")
        .iter()
        .map(|broker| &broker["severity"])
        .collect();
    // A slow machine causes notes and warnings about the broker's speed.
    let fit = sized::<&[&str]>(&["ok", "note", "warning"], &["ok"]);
    assert!(
        fit.iter().any(|fit| severities == ["fault", *fit]),
        "{json}"
    );
}

/// An interrupt leaves no false status on the broker, at whatever moment it comes.
#[test]
fn an_interrupted_examination_leaves_nothing_behind() {
    let broker = Broker::builder().nodelay(true).start();
    let path = SlowPath::to(broker.port(), Duration::from_millis(40));
    let mut bench = Bench::of(broker);
    let status = "raft/default/nodes/gw-1/status";
    for nth in 1..=3 {
        let url = path.url();
        let words = format!("doctor --id gw-1 --insecure --broker {url} --broker {url}");
        let mut process = bench.process(&words);
        // The first status, then the will, then the one to retain.
        let published = format!("'{status}'");
        let received = |line: &&str| line.contains("Received PUBLISH") && line.contains(&published);
        let log = || bench.mosquitto().log();
        eventually!(|| log().lines().filter(received).count() >= nth);
        process.expect_exit_on(rustix::process::Signal::INT, 4);
        process.stdout().assert_contains("interrupted");
        let clean = || retained(&bench.url(), None).is_empty();
        eventually!(clean, "{:?}", retained(&bench.url(), None));
        bench.broker().restart();
    }
}

/// A broker that goes away meanwhile is a finding, not a hang.
#[test]
fn a_broker_that_ends_is_a_finding() {
    let mut broker = Broker::builder().nodelay(true).start();
    let path = SlowPath::to(broker.port(), Duration::from_millis(50));
    let url = path.url();
    let examined = std::thread::spawn(move || examine(doctor(at(&url))));
    eventually!(|| broker.log().contains("rpc/gw-1/gw-1"));
    broker.kill();
    let report = examined.join().expect("a report");
    let lost = |finding: &Finding| matches!(finding, Finding::NotConnected(reason) if !matches!(reason.kind(), DisconnectReason::NotAuthorised));
    assert!(report.findings.iter().any(lost), "{report:?}");
}
