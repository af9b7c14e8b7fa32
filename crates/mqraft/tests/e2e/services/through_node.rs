//! The sections `[service.NAME]` reach the cluster through their node: sessions, rights, traffic and paused processes.

#![cfg(target_os = "linux")]

use std::io::{Read, Write};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixStream};

use rustix::process::{Pid, Signal, kill_process};
use testkit::{
    Bench, Broker, PATIENCE, Process, Text, children_of, require_mosquitto, sized, wait_for,
};

use super::node_services::{configure, expect_notes, node, notes, only_child, section};

/// The sessions of clients that the broker has seen.
fn client_sessions(bench: &Bench, nodes: usize) -> usize {
    bench
        .mosquitto()
        .log()
        .matches("New client connected")
        .count()
        - nodes
}

fn child_for(node: &Process, service: &str) -> Pid {
    let is_it = |pid: &Pid| {
        let line = std::fs::read_to_string(format!("/proc/{pid}/environ"));
        line.is_ok_and(|line| line.contains(&format!("_MQRAFT_SERVICE={service}\0")))
    };
    children_of(node.child.id())
        .into_iter()
        .find(is_it)
        .expect("a child")
}

#[test]
fn the_doctors_access_list_fits_the_sections_and_only_an_own_login_has_a_session() {
    require_mosquitto!();
    let sections = format!(
        "username = 'gw-1'\n{}{}username = 'till'\n{}requires = 'mqtt:$SYS/broker/uptime'\n",
        section("door", "1"),
        section("till", "1"),
        section("checked", "1"),
    );
    let desk = Bench::at("mqtt://127.0.0.1".to_owned());
    let config = configure(&desk, "gw-1", &sections);
    let printed = desk
        .run_ok(&format!("doctor --print-acl mosquitto -o json {config}"))
        .json();
    let acl = printed["mqraft.acl"].as_str().expect("a list");
    let (of_node, of_till) = acl.split_once("user till").expect("a user");
    assert!(
        !of_node.contains("rpc/+/+") && of_till.contains("rpc/+/+"),
        "{acl}"
    );

    let bench = Bench::of(Broker::builder().acl(acl).line("sys_interval 1").start());
    let mut node = node(&bench, "gw-1", &sections);
    for service in ["door", "till", "checked"] {
        expect_notes(&bench, &node, service, &["start 1 on gw-1"]);
    }
    // The watchdog releases the claim through the node, too.
    kill_process(child_for(&node, "door"), Signal::KILL).expect("a process");
    expect_notes(&bench, &node, "door", &["start 1 on gw-1"; 2]);
    node.expect_exit_on(Signal::TERM, 0);
    bench.mosquitto().log().assert_contains("u'till'");
    assert_eq!(client_sessions(&bench, 1), 2, "the till and the check");
}

#[test]
fn services_with_different_times_share_the_messages_of_their_renewals() {
    let _turn = testkit::Turn::timed();
    let bench = Bench::start();
    let _voter = bench.lone_voter();
    let section = |n| {
        format!(
            "[service.s{n}]\ncommand = ['sleep', '600']\nfailover = '{}ms'\n",
            8_000 + 70 * n
        )
    };
    let mut node = node(&bench, "gw-2", &(0..8).map(section).collect::<String>());
    node.expect_soon(|| node.log().matches("program started").count() >= 8);
    let answers = || {
        let log = bench.mosquitto().log();
        let is_answer =
            |line: &&str| line.contains("Received PUBLISH") && line.contains("rpc/gw-2/gw-1");
        log.lines().filter(is_answer).count()
    };
    // Each renews more than once a second, so eight answers would take less than a second if each had its own.
    node.expect_soon(|| {
        let (before, since) = (answers(), std::time::Instant::now());
        node.expect_soon(|| answers() >= before + 8);
        since.elapsed().as_secs() >= 2
    });
    assert_eq!(client_sessions(&bench, 2), 0);
    node.expect_exit_on(Signal::TERM, 0);
}

#[test]
fn a_paused_child_loses_only_its_service_and_a_paused_node_all_and_none_runs_twice() {
    let _turn = testkit::Turn::timed();
    let bench = Bench::start();
    let _voter = bench.lone_voter();
    let failover = sized("8s", "5s");
    let section = |name| {
        format!(
            "[service.{name}]\nfailover = '{failover}'\ncommand = 'exec 9> {name}.lock; flock -n 9 || echo twice >> {name}.notes; \
                 echo $MQRAFT_NODE >> {name}.notes; exec sleep 600'\n"
        )
    };
    let sections = section("door") + &section("till");
    let mut first = node(&bench, "gw-2", &sections);
    expect_notes(&bench, &first, "door", &["gw-2"]);
    expect_notes(&bench, &first, "till", &["gw-2"]);
    let mut second = node(&bench, "gw-3", &sections);

    let door = child_for(&first, "door");
    kill_process(door, Signal::STOP).expect("a process");
    let has_moved = wait_for(PATIENCE, || notes(&bench, "door").len() > 1);
    // Before the assertions: a stopped child would not end with its node.
    kill_process(door, Signal::CONT).expect("a process");
    assert!(has_moved, "{}", second.log());
    expect_notes(&bench, &second, "door", &["gw-2", "gw-3"]);
    assert_eq!(notes(&bench, "till"), ["gw-2"]);

    first.signal(Signal::STOP);
    expect_notes(&bench, &second, "till", &["gw-2", "gw-3"]);
    first.signal(Signal::CONT);
    second.expect_exit_on(Signal::TERM, 0);
    for service in ["door", "till"] {
        expect_notes(&bench, &first, service, &["gw-2", "gw-3", "gw-2"]);
    }
    first.expect_exit_on(Signal::TERM, 0);
}

#[test]
fn files_follow_a_service_whose_node_is_killed_with_its_last_write() {
    let bench = Bench::start();
    let _voter = bench.lone_voter();
    let start = |id| {
        std::fs::create_dir(bench.path(&format!("{id}-files"))).expect("a directory");
        let program = format!(
            "cd {id}-files; trap \"echo {id} > last; exit\" TERM; echo after $(cat last) >> ../door.notes; sleep 600 & wait"
        );
        node(
            &bench,
            id,
            &format!(
                "[service.door]\nttl = '10m'\nsync-dir = '{id}-files'\ncommand = '{program}'\n"
            ),
        )
    };
    let mut first = start("gw-2");
    expect_notes(&bench, &first, "door", &["after"]);
    let mut second = start("gw-3");
    second.expect_log("is held by \"gw-2\"");
    first.kill();
    expect_notes(&bench, &second, "door", &["after", "after gw-2"]);
    second.expect_exit_on(Signal::TERM, 0);
}

#[test]
fn a_witness_has_no_state_so_its_service_has_a_session() {
    let bench = Bench::start();
    let _voter = bench.launch_node("gw-1", "--voters gw-1,gw-2,w");
    let _other = bench.launch_node("gw-2", "--voters gw-1,gw-2,w");
    let config = configure(&bench, "w", &section("door", "1"));
    let mut witness = bench.process(&format!("witness --voters gw-1,gw-2,w {config}"));
    expect_notes(&bench, &witness, "door", &["start 1 on w"]);
    assert!(client_sessions(&bench, 3) > 0);
    witness.expect_exit_on(Signal::TERM, 0);
}

#[test]
fn the_node_answers_only_a_process_that_knows_the_secret() {
    let bench = Bench::start();
    let mut node = node(&bench, "gw-1", &section("door", "1"));
    expect_notes(&bench, &node, "door", &["start 1 on gw-1"]);
    let variables =
        std::fs::read_to_string(format!("/proc/{}/environ", only_child(&node))).unwrap();
    let socket = variables
        .split('\0')
        .find_map(|it| it.strip_prefix("_MQRAFT_NODE_SOCKET="));
    let parts: Vec<&str> = socket.expect("a socket").split(' ').collect();
    let (name, secret) = (parts[0], parts[1]);
    for (sent, is_answered) in [("x".repeat(secret.len()), false), (secret.to_owned(), true)] {
        let mut stream =
            UnixStream::connect_addr(&SocketAddr::from_abstract_name(name).unwrap()).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        stream.write_all(sent.as_bytes()).unwrap();
        assert_eq!(stream.read(&mut [0]).unwrap() == 1, is_answered);
    }
    node.expect_exit_on(Signal::TERM, 0);
}

#[test]
fn a_service_follows_its_node_into_another_cluster() {
    let _turn = testkit::Turn::timed();
    let (here, there) = (Bench::start(), Bench::start());
    let site = |bench: &Bench, id| {
        bench.write(
            "door.toml",
            "[service.door]\ncommand = ['sleep', '600']\ngrace = '200ms'\nttl = '8s'",
        );
        bench.launch_node(id, "--auto --config door.toml")
    };
    let (mut a, mut x) = (site(&here, "a"), site(&there, "x"));
    a.expect_log("program started");
    x.expect_log("program started");
    let bridge = Broker::builder().bridge(here.mosquitto());
    let _bridge = bridge.bridge(there.mosquitto()).start();
    let joining = "joining the cluster of a";
    x.expect_programs_to_end_before(joining);
    here.ask("service drain a");
    x.expect_soon(|| {
        x.log()
            .split_once(joining)
            .unwrap()
            .1
            .contains("program started")
    });
    assert!(!there.mosquitto().log().contains(" as client-"));
    x.expect_exit_on(Signal::TERM, 0);
    a.expect_exit_on(Signal::TERM, 0);
}

#[test]
fn a_service_outlasts_a_rotation_and_has_the_new_key_when_its_node_is_killed() {
    let bench = Bench::start();
    let key = bench.keygen("key");
    let flags = format!("--cluster-key-file {key} --broker {}", bench.url());
    let program = "trap 'echo has SIGHUP' HUP; echo has begun; while true; do sleep 0.05; done";
    bench.write(
        "door.toml",
        format!("[service.door]\nttl = '10m'\ncommand = {program:?}"),
    );
    let start = |id, more| {
        bench.process(&format!(
            "node --id {id} --data-dir {id} --voters gw-1 {flags} {more}"
        ))
    };
    let (voter, mut node) = (start("gw-1", ""), start("gw-2", "--config door.toml"));
    node.expect_log("has begun");
    for (before, step) in ["--add", "--promote", "--finish"].into_iter().enumerate() {
        bench.run_ok(&format!("key rotate --cluster-key-file {key} {step}"));
        for node in [&voter, &node] {
            node.signal(Signal::HUP);
            node.expect_soon(|| node.log().matches("cluster keys changed").count() > before);
        }
    }
    // It would read the file by itself within five seconds.
    kill_process(only_child(&node), Signal::HUP).expect("a process");
    node.expect_log("has SIGHUP");
    node.assert_not_logged("program ended");
    node.kill();
    let leases = || bench.run_ok(&format!("lease list -o json {flags}")).json();
    node.expect_soon(|| leases()["leases"].as_array().is_some_and(Vec::is_empty));
}
