//! `--timeout` bounds a command as a whole, whatever the broker does meanwhile.

use std::collections::BTreeSet;
use std::net::TcpListener;
use std::time::{Duration, Instant};

use testkit::{Answer, Bench, Process, Text, eventually, sample, sized};

/// What a process needs beside on a busy machine.
const SLACK: Duration = Duration::from_millis(1_500);

/// How long after its timeout a command may look for the cause, if it has reached the broker.
const DIAGNOSIS: Duration = Duration::from_secs(1);

/// Every command that asks a cluster.
const COMMANDS: [&str; 28] = [
    "status",
    "leader",
    "leader --watch",
    "members",
    "members --watch",
    "member list",
    "member add gw-2",
    "transfer",
    "settings",
    "service list",
    "service stop pump",
    "put door open",
    "put door open --lease 1",
    "get door",
    "get door --stale",
    "cas door shut --expect open",
    "delete door",
    "delete --all d",
    "list d",
    "add count",
    "lease list",
    "lease grant 5s",
    "watch door",
    "events",
    "election press",
    "barrier start --reset",
    "snapshot save state",
    "homeassistant remove",
];

fn to(port: u16, words: &str, timeout: &str) -> String {
    format!("{words} --insecure --broker mqtt://127.0.0.1:{port} --timeout {timeout}")
}

/// A command publishes only once its session is up. The broker logs a SUBSCRIBE before it has answered.
fn commands_that_asked(bench: &mut Bench) -> usize {
    let log = bench.broker().log();
    let senders = log.split("Received PUBLISH from client-").skip(1);
    let ids = senders.filter_map(|rest| rest.split_once(' ').map(|(id, _)| id));
    ids.collect::<BTreeSet<_>>().len()
}

#[test]
fn no_command_waits_longer_for_a_broker_that_accepts_and_is_silent() {
    let _turn = testkit::Turn::timed_and_heavy();
    let bench = Bench::without_broker();
    let silent = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = silent.local_addr().expect("an address").port();
    let begun = Instant::now();
    let start = |words: &&str| bench.process(&to(port, words, "2s"));
    let mut all: Vec<Process> = sample(7, COMMANDS).iter().map(start).collect();
    for command in &mut all {
        let code = command.exit_code();
        let said = command.log();
        assert_eq!(code, Some(3), "{}: {said}", command.words);
        said.assert_contains("did not answer within 2s");
    }
    // Each by itself takes 2 s; so many at once have to share the processor.
    let took = begun.elapsed();
    assert!(
        took < testkit::time_limit(Duration::from_secs(2) + 3 * SLACK),
        "{took:?}"
    );
}

/// Connecting and asking share the time; neither gets the whole of it.
#[test]
fn a_broker_that_appears_late_leaves_the_rest_of_the_time() {
    let _turn = testkit::Turn::timed();
    let mut bench = Bench::start();
    let port = bench.broker().port();
    bench.broker().kill();
    let begun = Instant::now();
    let commands = [
        "get door",
        "put door open",
        "status",
        "list d",
        "watch door",
    ];
    let start = |words: &&str| bench.process(&to(port, words, "6s"));
    let mut all: Vec<Process> = commands.iter().map(start).collect();
    // Late, but in time for one more attempt: commands pause for up to 1 s between theirs.
    let late = || begun.elapsed() > Duration::from_millis(sized(1_000, 3_500));
    eventually!(late);
    bench.broker().restart();
    for command in &mut all {
        let code = command.exit_code();
        let took = begun.elapsed();
        assert!(
            took < testkit::time_limit(Duration::from_secs(6) + DIAGNOSIS + SLACK),
            "{took:?}: {}",
            command.words
        );
        assert_eq!(code, Some(4), "{}: {}", command.words, command.log());
    }
}

#[test]
fn a_broker_that_dies_on_the_way_is_named_and_costs_no_more_time() {
    let _turn = testkit::Turn::timed();
    let mut bench = Bench::start();
    let port = bench.broker().port();
    let begun = Instant::now();
    let mut put = bench.process(&to(port, "put door open", sized("5s", "3s")));
    eventually!(|| commands_that_asked(&mut bench) > 0);
    bench.broker().kill();
    let code = put.exit_code();
    let took = begun.elapsed();
    assert!(
        took < testkit::time_limit(Duration::from_secs(3) + SLACK),
        "{took:?}"
    );
    assert_eq!(code, Some(4), "{}", put.log());
    put.assert_logged("the session with the broker had ended");
}

#[test]
fn a_lock_that_does_not_wait_keeps_its_time_without_a_cluster() {
    let _turn = testkit::Turn::timed();
    let bench = Bench::start();
    let begun = Instant::now();
    let words = "lock press --no-wait --timeout 2s";
    let answer = bench.ask(&format!("{words} -- true"));
    let took = begun.elapsed();
    assert!(
        took < testkit::time_limit(Duration::from_secs(2) + 2 * SLACK),
        "{took:?}"
    );
    answer.expect_exit(4);
}

/// A broker that no longer answers keeps no command from ending with the answer that it has.
#[test]
fn a_goodbye_takes_no_longer_than_the_rest_of_the_time() {
    let _turn = testkit::Turn::timed();
    let mut bench = Bench::start();
    let _node = bench.lone_voter();
    Answer::of(
        bench.command(&format!("put door open {}", bench.insecure())),
        &bench,
    )
    .expect_exit(0);
    let port = bench.broker().port();
    let before = commands_that_asked(&mut bench);
    let begun = Instant::now();
    let mut status = bench.process(&to(port, "get door --stale --from gone", "2s"));
    let asks = || commands_that_asked(&mut bench) > before;
    eventually!(asks);
    bench.broker().stop_signal();
    let code = status.exit_code();
    let took = begun.elapsed();
    bench.broker().cont();
    assert!(
        took < testkit::time_limit(Duration::from_secs(2) + SLACK),
        "{took:?}"
    );
    assert_eq!(code, Some(4), "{}", status.log());
}

/// When its time is over, a command asks the nodes why it had no answer.
#[test]
fn a_missing_majority_is_named_within_a_second_more() {
    let _turn = testkit::Turn::timed();
    let bench = Bench::start();
    let mut nodes = bench.cluster(&bench.insecure());
    let put = format!("put door open {}", bench.insecure());
    bench.run_ok(&format!("{put} --timeout 30s"));
    let get = format!("get door --stale --from gw-1 {}", bench.insecure());
    eventually!(|| bench.run(&get).code == Some(0));
    nodes.truncate(1);
    let told = "no quorum: 1 of 3 voters reachable";
    nodes[0].expect_log(told);
    let begun = Instant::now();
    let answer = bench.run(&format!("{put} --timeout 2s")).expect_exit(4);
    let took = begun.elapsed();
    answer.assert_stderr_has(told);
    assert!(
        took < testkit::time_limit(Duration::from_secs(2) + DIAGNOSIS + SLACK),
        "{took:?}"
    );
}
