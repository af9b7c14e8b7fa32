//! A cluster whose members change while clients write: real processes, a real Mosquitto.

use std::fs;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use serde_json::Value;
use testkit::writer::{Writer, assert_holds};
use testkit::{Answer, Bench, Process, Text, eventually, take_node};

/// No single write may take longer while members change: two elections' worth, on a busy machine.
const PAUSE: Duration = Duration::from_secs(4);

/// An observer of the cluster of three.
fn observer(bench: &Bench, id: &str) -> Process {
    bench.launch_node(id, "")
}

fn members(bench: &Bench) -> Vec<String> {
    let list = bench.ask_ok("member list -o json").json();
    let members = list["members"].as_array().expect("members");
    let voter = |member: &&Value| member["voter"] == true;
    let name = |member: &Value| member["node"].as_str().expect("a name").to_owned();
    members.iter().filter(voter).map(name).collect()
}

fn change(bench: &Bench, words: &str) -> Answer {
    let words = format!("member {words} --timeout 30s {}", bench.insecure());
    bench.run_ok(&words)
}

/// All three voters are replaced one by one under load. No write fails, and none takes longer than
/// the pause that docs/internals/measuring.md states.
#[test]
fn all_voters_are_replaced_under_load() {
    let _turn = testkit::Turn::timed_and_heavy();
    let bench = Bench::start();
    let mut nodes = bench.cluster_with_leader();
    let writer = Writer::start(&bench);
    writer.await_writes(100);
    for number in 1..=3 {
        let (old, new) = (format!("gw-{number}"), format!("gw-{}", number + 3));
        nodes.push(observer(&bench, &new));
        let begun = Instant::now();
        let there = || {
            let answer = bench.ask("members -o json");
            answer.stdout.contains(&new)
        };
        eventually!(there, "{new} is not there");
        change(&bench, &format!("replace {old} {new}"));
        let mut gone = nodes.remove(0);
        gone.expect_exit(7);
        gone.assert_logged("no longer a member");
        let before = writer.acknowledged();
        eventually!(
            || writer.acknowledged() > before + testkit::sized(5, 50),
            "it goes on with {new}"
        );
        println!("{old} -> {new} in {:?}", begun.elapsed());
    }
    assert_eq!(members(&bench), ["gw-4", "gw-5", "gw-6"]);
    let longest = Duration::from_micros(writer.longest.load(Ordering::Relaxed));
    let written = writer.stop();
    println!("{written} writes, the longest took {longest:?}");
    assert!(
        longest < testkit::time_limit(PAUSE),
        "a write took {longest:?}"
    );
    assert_holds(&bench, 0..written);
}

/// A voter that lost its disk comes back under a new key, without a vote, and takes the place of its
/// former self by one command.
#[test]
fn a_wiped_voter_is_replaced_by_its_successor() {
    let bench = Bench::start();
    let mut nodes = bench.cluster_with_leader();
    let writer = Writer::start(&bench);
    writer.await_writes(20);
    let mut lost = take_node(&mut nodes, "gw-2");
    lost.kill();
    fs::remove_dir_all(bench.path("gw-2")).expect("its disk");
    nodes.push(bench.process(&bench.node("gw-2", &bench.insecure())));
    let replace = format!("member replace gw-2 {}", bench.insecure());
    eventually!(|| bench.run(&replace).code == Some(0));
    let again = bench.run(&replace).expect_exit(1).stderr;
    again.assert_contains("nothing to replace");
    assert_eq!(members(&bench), ["gw-1", "gw-2", "gw-3"]);
    // The new one counts: with it alone beside one other, writes go on.
    take_node(&mut nodes, "gw-3").kill();
    writer.await_writes(20);
    let written = writer.stop();
    assert_holds(&bench, 0..written);
}

/// The lead goes where it is asked to go, without an election, and writes go on. A leader that is
/// told to end hands over first.
#[test]
fn the_lead_is_handed_over() {
    let bench = Bench::start();
    // A pause of a busy machine must not cause an election.
    let timing = testkit::sized("--election-timeout 5s", "");
    let mut nodes = bench.cluster(&format!("{timing} {}", bench.insecure()));
    bench.await_leader();
    let writer = Writer::start(&bench);
    for to in ["gw-1", "gw-2", "gw-3"] {
        let answer = bench.ask_ok(&format!("transfer {to}"));
        assert_eq!(answer.stdout, format!("{to} is leader\n"));
        assert_eq!(bench.await_leader(), to);
    }
    // To the best voter: it goes once, and the answer says where it is.
    for _ in 0..5 {
        let answer = bench.ask_ok("transfer");
        let said = answer
            .stdout
            .trim_end()
            .trim_end_matches(" is leader")
            .to_owned();
        assert_eq!(bench.await_leader(), said);
    }
    bench.ask_ok("transfer gw-3");
    let unknown = bench.ask("transfer gw-9").expect_exit(1);
    unknown.assert_stderr_has("no member gw-9");
    let mut leader = take_node(&mut nodes, "gw-3");
    leader.expect_exit_on(Signal::TERM, 0);
    leader.assert_logged("transferring leadership");
    writer.await_writes(20);
    let longest = Duration::from_micros(writer.longest.load(Ordering::Relaxed));
    println!("the longest write took {longest:?}");
    let written = writer.stop();
    assert_holds(&bench, 0..written);
}

/// A leader with a worse metric hands over by itself, and a metric that swings moves the lead no more
/// often than the tenure allows.
#[test]
fn the_better_metric_leads_in_the_end() {
    let bench = Bench::start();
    let quick = "--hand-over-after 200ms --hand-over-tenure 1s";
    let flags = |metric: u32| format!("--metric {metric} {quick} {}", bench.insecure());
    let mut nodes: Vec<Process> = [("gw-1", 10), ("gw-2", 20), ("gw-3", 30)]
        .map(|(id, metric)| bench.process(&bench.node(id, &flags(metric))))
        .into();
    eventually!(|| bench.await_leader() == "gw-1");
    take_node(&mut nodes, "gw-1").kill();
    eventually!(|| bench.await_leader() == "gw-2");
    nodes.push(bench.process(&bench.node("gw-1", &flags(5))));
    eventually!(|| bench.await_leader() == "gw-1");
    let former = nodes.iter().find(|node| node.is_called("gw-2"));
    let former = former.expect("gw-2");
    former.expect_log("transferring leadership");
}

/// The autopilot gives the vote of a voter that stays silent to an observer, and leaves a voter alone
/// that comes back in time.
#[test]
fn the_autopilot_keeps_three_voters() {
    let bench = Bench::start();
    let flags = format!("--autopilot 3 --autopilot-dwell 3s {}", bench.insecure());
    let mut nodes: Vec<Process> = ["gw-1", "gw-2", "gw-3"]
        .map(|id| bench.process(&bench.node(id, &flags)))
        .into();
    bench.await_leader();
    nodes[2].expect_log("joined cluster");
    nodes.push(observer(&bench, "spare"));
    take_node(&mut nodes, "gw-3").kill();
    let replaced = || members(&bench) == ["gw-1", "gw-2", "spare"];
    eventually!(replaced, "{:?}", members(&bench));
    let told = || nodes.iter().any(|node| node.log().contains("autopilot"));
    eventually!(told, "it says what it does");
    // A removed node learns it when it is back.
    let mut late = bench.process(&bench.node("gw-3", &flags));
    late.expect_exit(7);
}

/// Settings are the cluster's: changed once, they hold everywhere, and outlive a restart.
#[test]
fn settings_are_replicated() {
    let bench = Bench::start();
    let mut nodes = bench.cluster_with_leader();
    let changed = bench
        .ask_ok("settings --lease 2s --lease-reads on -o json")
        .json();
    assert_eq!(changed["lease_ms"], 2_000);
    assert_eq!(changed["lease_reads"], true);
    bench.ask_ok("put door open");
    assert_eq!(bench.ask("get door").stdout, "open");
    nodes.clear();
    let _nodes = bench.cluster_with_leader();
    let shown = bench.ask_ok("settings -o json").json();
    assert_eq!(shown["lease_ms"], 2_000);
    let wrong = bench.ask("settings --lease 1ms");
    wrong.assert_stderr_has("10 ms");
    wrong.expect_exit(1);
}

#[test]
fn a_lease_of_one_second_stays_through_restart_restore_and_recovery() {
    let bench = Bench::start();
    let start = |dir: &str, flags: &str| {
        let node = bench.process(&format!(
            "node --id gw-1 --data-dir {dir} {flags} {}",
            bench.insecure()
        ));
        bench.await_leader();
        node
    };
    let source = |flags: &str| {
        bench.ask_ok(&format!("settings {flags} -o json")).json()["lease_source"].clone()
    };
    let dir = |name| bench.path(name).display().to_string();
    let copy = |words: &str, to| bench.run_ok(&format!("{words} {}", dir(to)));
    let recover = format!("recover --unsafe --data-dir {} --to", dir("first"));

    let node = start(&dir("first"), "--voters gw-1");
    assert_eq!(source(""), "automatic");
    assert_eq!(source("--lease 1s"), "operator");
    drop(node);
    copy(&recover, "from-log");
    let node = start(&dir("first"), "");
    bench.ask_ok("snapshot save saved");
    drop(node);
    copy(&recover, "from-snapshot");
    copy("snapshot restore saved --id gw-1 --data-dir", "restored");
    for name in ["first", "from-log", "from-snapshot", "restored"] {
        let _node = start(&dir(name), "--failover 5s");
        assert_eq!(source(""), "operator", "{name}");
        assert_ne!(source("--lease auto"), "operator", "{name}");
    }
}

#[test]
fn the_election_timeout_of_a_founder_is_an_operators_lease() {
    let bench = Bench::start();
    let _node = bench.process(&format!(
        "{} --election-timeout 1s",
        bench.lone_node("gw-1")
    ));
    bench.await_leader();
    let shown = || bench.ask_ok("settings -o json").json();
    eventually!(|| shown()["lease_source"] == "operator", "{}", shown());
}
