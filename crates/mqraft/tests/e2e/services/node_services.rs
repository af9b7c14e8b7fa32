//! Services in a node's configuration file, `[service.NAME]`: real processes against a real Mosquitto.

#![cfg(target_os = "linux")]

use std::fs;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use testkit::{Bench, Process, Text, children_of, is_dead};

/// Notes its start and its end in a file of its service's name. It ends slowly, so that a kill would show.
fn program() -> String {
    let nap = crate::process::nap(0.05);
    format!(
        "trap 'trap \"\" TERM; sleep 0.3; echo end $1 >> $MQRAFT_NAME.notes; exit' TERM
                       echo start $1 on $MQRAFT_NODE >> $MQRAFT_NAME.notes
                       while true; do {nap}; done"
    )
}

/// A claim that is not released outlasts the test.
pub(super) fn section(name: &str, argument: &str) -> String {
    format!("[service.{name}]\ncommand = ['sh', 'program', '{argument}']\nttl = '10m'\n")
}

/// Writes the file of a node, with six lines before `rest`. Returns the words that name it.
pub(super) fn configure(bench: &Bench, id: &str, rest: &str) -> String {
    let text = format!(
        "broker = {:?}\ninsecure = true\nid = {id:?}\nvoters = ['gw-1']\ndata-dir = {id:?}\nclient-id = {id:?}\n{rest}",
        bench.url()
    );
    bench.write("program", program());
    let file = bench.write(&format!("{id}.toml"), text);
    format!("--config {}", file.display())
}

pub(super) fn node(bench: &Bench, id: &str, rest: &str) -> Process {
    bench.process(&format!("node {}", configure(bench, id, rest)))
}

pub(super) fn notes(bench: &Bench, service: &str) -> Vec<String> {
    let text = fs::read_to_string(bench.path(&format!("{service}.notes")));
    text.unwrap_or_default().lines().map(Into::into).collect()
}

#[track_caller]
pub(super) fn expect_notes(bench: &Bench, node: &Process, service: &str, expected: &[&str]) {
    node.expect_soon(|| notes(bench, service).len() >= expected.len());
    assert_eq!(notes(bench, service), expected, "{}", node.log());
}

pub(super) fn only_child(node: &Process) -> Pid {
    let mut children = Vec::new();
    // A reload examines sections in processes of their own.
    node.expect_soon(|| {
        children = children_of(node.child.id());
        children.len() == 1
    });
    children[0]
}

#[test]
fn a_reload_touches_only_what_has_changed_and_a_faulty_file_nothing() {
    let bench = Bench::start();
    let same = section("same", "1");
    let first = [same.clone(), section("changed", "1"), section("gone", "1")];
    let mut node = node(&bench, "gw-1", &first.concat());
    for service in ["same", "changed", "gone"] {
        expect_notes(&bench, &node, service, &["start 1 on gw-1"]);
        node.expect_log(&format!("service {service}: program started"));
    }

    for (faulty, why) in [
        ("grase = '1s'", "line 10: [service.same]: unknown field"),
        (
            "[service.new]\ncommand = ['./none']",
            "line 11: [service.new]",
        ),
        ("[service", "line 10: unclosed table"),
    ] {
        configure(&bench, "gw-1", &format!("{same}{faulty}"));
        node.signal(Signal::HUP);
        node.expect_log(why);
    }
    node.assert_logged("configuration not reloaded, nothing has changed");
    node.assert_not_logged("stopping it");

    let second = [same, section("changed", "2"), section("new", "1")];
    configure(&bench, "gw-1", &second.concat());
    node.signal(Signal::HUP);
    let restarted = ["start 1 on gw-1", "end 1", "start 2 on gw-1"];
    expect_notes(&bench, &node, "changed", &restarted);
    expect_notes(&bench, &node, "gone", &["start 1 on gw-1", "end 1"]);
    expect_notes(&bench, &node, "new", &["start 1 on gw-1"]);
    assert_eq!(notes(&bench, "same"), ["start 1 on gw-1"]);
    node.assert_not_logged("other changes");

    node.expect_exit_on(Signal::TERM, 0);
    assert_eq!(notes(&bench, "same"), ["start 1 on gw-1", "end 1"]);
    let log = node.log();
    let (_, last) = log.split_once("shutting down").expect("an orderly end");
    assert!(!last.contains("service "), "the services end first: {log}");
}

#[test]
fn a_service_moves_at_once_when_its_node_ends_or_is_killed() {
    let bench = Bench::start();
    let _voter = bench.lone_voter();
    let door = section("door", "1");
    let mut first = node(&bench, "gw-2", &door);
    expect_notes(&bench, &first, "door", &["start 1 on gw-2"]);
    let mut second = node(&bench, "gw-3", &door);
    second.expect_log("is held by \"gw-2\"");
    first.expect_exit_on(Signal::TERM, 0);
    let mut expected = vec!["start 1 on gw-2", "end 1", "start 1 on gw-3"];
    expect_notes(&bench, &second, "door", &expected);

    let mut first = node(&bench, "gw-2", &door);
    first.expect_log("is held by \"gw-3\"");
    let child = only_child(&second);
    second.kill();
    // As systemd does to what is left of a unit: it is no second request, which would kill the program.
    second.expect_soon(|| {
        let _ = kill_process(child, Signal::TERM);
        is_dead(child)
    });
    expected.extend(["end 1", "start 1 on gw-2"]);
    expect_notes(&bench, &first, "door", &expected);

    let child = only_child(&first);
    first.kill();
    first.expect_soon(|| is_dead(child));
    assert_eq!(notes(&bench, "door").last().expect("a note"), "end 1");
}

#[test]
fn a_child_has_the_nodes_secrets_but_not_as_flags_and_is_started_again() {
    let bench = Bench::start();
    let key = fs::read_to_string(bench.keygen("key")).expect("a key");
    bench.write("program", program());
    let file = bench.write("services.toml", section("door", "1"));
    let mut command = bench.command(&format!(
        "node --id gw-1 --voters gw-1 --data-dir data --cluster plant --log-format json --config {} --broker {}",
        file.display(),
        bench.url()
    ));
    command.env("MQRAFT_CLUSTER_KEY", key.trim());
    let node = Process::start(command, &bench);
    expect_notes(&bench, &node, "door", &["start 1 on gw-1"]);
    let child = only_child(&node);
    let line = fs::read_to_string(format!("/proc/{child}/cmdline")).expect("a process");
    assert!(
        !line.contains(key.trim()) && !line.contains("mqtt"),
        "{line}"
    );

    kill_process(child, Signal::TERM).expect("a process");
    let again = ["start 1 on gw-1", "end 1", "start 1 on gw-1"];
    expect_notes(&bench, &node, "door", &again);
    // The watchdog releases the claim, which would otherwise outlast the test.
    kill_process(only_child(&node), Signal::KILL).expect("a process");
    expect_notes(&bench, &node, "door", &[&again[..], &again[..1]].concat());
    node.assert_logged("mqraft: service door: killed the program");
    let log = node.log();
    for words in ["program started", "starting it again"] {
        let line = log.lines().find(|line| line.contains(words));
        let line: Value = serde_json::from_str(line.expect("a line")).expect("JSON");
        assert_eq!(line["fields"]["service"], "door", "{line}");
    }
}

#[test]
fn a_missing_program_does_not_stop_the_start_of_a_node() {
    let bench = Bench::start();
    let _voter = bench.lone_leader();
    // A program may be on a disk that comes later, and the cluster needs its node.
    let node = node(&bench, "gw-2", "[service.door]\ncommand = ['./late']");
    node.expect_log("late: no such program");
    testkit::copy_program("/bin/true", bench.path("early"));
    fs::rename(bench.path("early"), bench.path("late")).expect("a file");
    node.expect_log("service door: program started");
}

#[test]
fn init_writes_a_service_that_the_node_runs() {
    let bench = Bench::start();
    let init = format!(
        "init --id gw-1 --voters gw-1 --data-dir data {}",
        bench.insecure()
    );
    let wrong = bench.run(&format!(
        "{init} --dir etc --service door --set grase=1s -- true"
    ));
    wrong.expect_failure(2, "write `grace`");
    let program = bench.write("program", program()).display().to_string();
    let said = bench.run_ok(&format!(
        "{init} --dir . --service door --set grace=2s -- sh {program} 1"
    ));
    let next = format!("--service door --set grace=2s --set 'command=exec sh {program} 1'");
    said.stdout.assert_contains(&next);
    let node = bench.process("node --config mqraft.toml");
    expect_notes(&bench, &node, "door", &["start 1 on gw-1"]);
}
