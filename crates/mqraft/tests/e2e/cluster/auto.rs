//! Nodes that are told nothing but the broker (`--auto`): real processes, a real Mosquitto.

use rustix::process::Signal;
use serde_json::Value;
use testkit::recorded::released_program;
use testkit::writer::{Writer, assert_holds};
use testkit::{Bench, Broker, PATIENCE, Process, eventually, logs_of, wait_for};

fn start(bench: &Bench, id: &str) -> Process {
    bench.launch_node(id, "--auto")
}

/// All members, and how many of them vote; none while there is no leader.
fn members(bench: &Bench) -> (usize, usize) {
    let list = bench.ask("member list -o json");
    let list: Option<Value> = serde_json::from_str(&list.stdout).ok();
    let members = list.and_then(|list| list["members"].as_array().cloned());
    let members = members.unwrap_or_default();
    let votes = |member: &&Value| member["voter"] == true;
    (members.len(), members.iter().filter(votes).count())
}

#[track_caller]
fn await_members(bench: &Bench, expected: (usize, usize), nodes: &[Process]) {
    let mut last = (0, 0);
    let are_there = wait_for(PATIENCE, || {
        last = members(bench);
        last == expected
    });
    let logs: String = nodes.iter().map(Process::log).collect();
    assert!(are_there, "members and voters: {last:?}\n{logs}");
}

/// Whatever the order of the names, they are one cluster, and it survives the loss of a minority.
#[test]
fn nodes_become_one_cluster_that_survives_a_minority() {
    let cases = [
        (&["a"][..], 1),
        (&["b", "a"], 1),
        (&["b", "c", "a"], 3),
        (&["c", "e", "a", "d", "b"], 5),
    ];
    for (names, voters) in cases.into_iter().take(testkit::sized(3, cases.len())) {
        let bench = Bench::start();
        let mut nodes: Vec<Process> = names.iter().map(|id| start(&bench, id)).collect();
        await_members(&bench, (names.len(), voters), &nodes);
        let writer = Writer::start(&bench);
        writer.await_writes(50);
        let leader = bench.await_leader();
        // The leader is among those that die.
        nodes.sort_by_key(|node| !node.is_called(&leader));
        for node in &mut nodes[..voters / 2] {
            node.kill();
        }
        writer.await_writes(50);
        let written = writer.stop();
        assert_holds(&bench, 0..written);
    }
}

/// One after the other, the smallest name last. One is killed; later either of the two that are left can be stopped.
#[test]
fn nodes_come_and_go_one_by_one() {
    let bench = Bench::start();
    let mut nodes = Vec::new();
    for (id, expected) in [("c", (1, 1)), ("b", (2, 1)), ("a", (3, 3))] {
        nodes.push(start(&bench, id));
        await_members(&bench, expected, &nodes);
    }
    let put = format!("put door open {}", bench.insecure());
    nodes.remove(0).kill();
    nodes[0].expect_log("2 of 3 voters");
    await_members(&bench, (3, 3), &nodes);
    bench.write_until_a_stop_is_no_power_down();
    let mut stopped = nodes.remove(0);
    stopped.expect_exit_on(Signal::TERM, 0);
    await_members(&bench, (3, 1), &nodes);
    bench.run_ok(&put);
    // A cluster that is stopped is not founded anew beside itself.
    nodes[0].expect_exit_on(Signal::TERM, 0);
    let other = start(&bench, "z");
    other.expect_log("this cluster exists, a led it last");
    nodes[0] = start(&bench, "a");
    bench.await_leader();
    let value = bench.ask("get door");
    assert_eq!(value.expect_exit(0).stdout, "open");
}

/// A node that founded a cluster elsewhere comes with its data directory: its empty cluster ends, and the same
/// process joins the one that holds a key. A file of someone else in the directory does not matter.
#[test]
fn an_empty_cluster_ends_where_it_meets_another() {
    let (bench, elsewhere) = (Bench::start(), Bench::start());
    let mut moving = start(&elsewhere, "x");
    elsewhere.await_leader();
    moving.expect_exit_on(Signal::TERM, 0);
    let here = start(&bench, "a");
    bench.await_leader();
    bench.ask_ok("put door open");
    std::fs::write(elsewhere.path("x").join("notes.txt"), "").expect("room");
    let dir = elsewhere.path("x").display().to_string();
    let moved = bench.launch(&format!("node --auto --id x --data-dir {dir}"));
    let nodes = [here, moved];
    await_members(&bench, (2, 1), &nodes);
    nodes[1].expect_log("joining the cluster of a");
}

/// The only voter loses its disk: the other node has all that is left, so the log says how to go on from that, and
/// no cluster is founded beside it.
#[test]
fn a_voter_without_its_disk_founds_nothing_beside_the_keys() {
    let bench = Bench::start();
    let mut nodes = vec![start(&bench, "a")];
    await_members(&bench, (1, 1), &nodes);
    nodes.push(start(&bench, "b"));
    nodes[1].expect_log("learners: b");
    bench.ask_ok("put door open");
    // The only voter acknowledges a write without waiting for the learner.
    nodes[1].expect_soon(|| bench.ask("get --stale --from b door").stdout == "open");
    nodes.remove(0).kill();
    std::fs::remove_dir_all(bench.path("a")).expect("its disk");
    let again = start(&bench, "a");
    again.expect_log("joined cluster");
    for node in [&again, &nodes[0]] {
        node.expect_log("`mqraft recover`");
    }
    again.assert_not_logged("became leader");
}

/// Each of two sites runs its program, since neither hears the other. Once they do, one of the two programs ends in
/// good order, and its site waits for the other.
#[test]
#[cfg(target_os = "linux")]
fn of_two_sites_that_meet_one_runs_its_program() {
    let benches = [Bench::start(), Bench::start()];
    let site = |n: usize, id: &str| {
        let dir = benches[n].path(id).display().to_string();
        let connection = benches[n].insecure();
        benches[n].process(&format!(
            "run --auto --id {id} --data-dir {dir} --grace 200ms --ttl 8s {connection} -- sleep 600"
        ))
    };
    let (a, x) = (site(0, "a"), site(1, "x"));
    for site in [&a, &x] {
        site.expect_log("program started");
    }
    let bridge = benches.iter().fold(Broker::builder(), |bridge, bench| {
        bridge.bridge(bench.mosquitto())
    });
    let _bridge = bridge.start();
    x.expect_programs_to_end_before("joining the cluster of a");
    let log = x.log();
    let (before, _) = log.split_once("joining the cluster of a").expect("it did");

    // It stands in line there, and has given up what it held in the cluster that has ended: nothing of a's.
    let leases = format!("lease list -o json {}", benches[0].insecure());
    let are_two = wait_for(PATIENCE, || {
        let list: Option<Value> = serde_json::from_str(&benches[0].run(&leases).stdout).ok();
        let leases = list.and_then(|list| list["leases"].as_array().map(Vec::len));
        leases == Some(2)
    });
    assert!(are_two, "{}\n{}", a.log(), x.log());
    let sites = [a, x];
    await_members(&benches[0], (2, 1), &sites);
    // Unless a had the higher token anyway, the program is started again with one.
    let logs = || logs_of(&sites);
    let highest_token = |log: &str| {
        let wins = log
            .split("won election \"default\", fencing token ")
            .skip(1);
        let token = |rest: &str| {
            rest.split(|c: char| !c.is_ascii_digit())
                .next()?
                .parse()
                .ok()
        };
        wins.filter_map(token).max().unwrap_or(0u64)
    };
    let ended = highest_token(before);
    assert!(ended > 0, "{log}");
    let has_risen = || highest_token(&logs()) > ended;
    eventually!(has_risen, "{}", logs());
}

/// A node of a release beside such nodes: its cluster is joined and keeps its voters, and in a cluster that
/// founded itself it follows.
#[test]
#[ignore = "needs the released program: .ci/campaign upgrades"]
fn a_released_node_works_on_beside_them() {
    let released = released_program();
    for (flags, expected) in [("--voters old", ["old"]), ("", ["new"])] {
        let bench = Bench::start();
        let dir = bench.path("old").display().to_string();
        let words = format!(
            "node --id old {flags} --data-dir {dir} {}",
            bench.insecure()
        );
        let start_old = || Process::start(bench.command_of(&released, &words), &bench);
        let (old, new) = match flags {
            "" => {
                let new = start(&bench, "new");
                bench.await_leader();
                (start_old(), new)
            }
            _ => {
                let old = start_old();
                bench.await_leader();
                (old, start(&bench, "new"))
            }
        };
        bench.ask_ok("put door open");
        let mut nodes = Value::Null;
        let agree = wait_for(PATIENCE, || {
            let status = bench.ask("status -o json");
            let status: Option<Value> = serde_json::from_str(&status.stdout).ok();
            nodes = status.map_or(Value::Null, |status| status["nodes"].clone());
            let nodes = nodes.as_array().cloned().unwrap_or_default();
            let is_same = |node: &Value| {
                node["applied_digest"] == nodes[0]["applied_digest"]
                    && node["applied_index"] == nodes[0]["applied_index"]
                    && node["voters"] == serde_json::json!(expected)
            };
            nodes.len() == 2 && nodes.iter().all(is_same)
        });
        assert!(agree, "{nodes}\n{}\n{}", old.log(), new.log());
    }
}

#[cfg(target_os = "linux")]
#[test]
fn a_directory_that_will_vanish_is_named() {
    let bench = Bench::start();
    let dir = testkit::TempDir::new_in("/dev/shm").expect("a directory in memory");
    let dir = dir.path().display();
    let flags = format!("--id a --data-dir {dir} {}", bench.insecure());
    let node = bench.process(&format!("node --auto {flags}"));
    let warning = format!("the data directory {dir} is in memory");
    node.expect_log(&warning);
    bench.await_leader();
}

/// As on a Raspberry Pi with a read-only card, whose root is an overlay with its upper layer in memory.
#[cfg(target_os = "linux")]
#[test]
fn an_overlay_on_memory_is_named() {
    expect_overlay_to_be_named("true");
    // The boot may leave the upper layer out of sight.
    expect_overlay_to_be_named("umount memory");
}

#[cfg(target_os = "linux")]
fn expect_overlay_to_be_named(after_mount: &str) {
    let bench = Bench::start();
    let mount = &format!("mkdir -p card memory root && mount -t tmpfs tmpfs memory && mkdir memory/upper memory/work &&
        mount -t overlay overlay -o lowerdir=card,upperdir=$PWD/memory/upper,workdir=$PWD/memory/work root &&
        {after_mount} && exec \"$@\"");
    let on_overlay = |program: &std::ffi::OsStr| {
        let mut command = std::process::Command::new("unshare");
        command
            .args(["--mount", "sh", "-c", mount, "sh"])
            .arg(program);
        command.current_dir(bench.dir.path());
        command
    };
    if !on_overlay("true".as_ref())
        .output()
        .is_ok_and(|tried| tried.status.success())
    {
        return testkit::skip("mounting an overlay needs root");
    }
    let node = bench.command(&format!(
        "node --auto --id a --data-dir root/a {}",
        bench.insecure()
    ));
    let mut command = on_overlay(node.get_program());
    command.args(node.get_args());
    let node = Process::start(command, &bench);
    node.expect_log("root/a is in memory");
}

/// A broker that knows its clients by certificates stands for the cluster key, but only over TLS.
#[test]
fn a_trusted_broker_needs_tls_and_no_key() {
    let dir = testkit::temp_dir();
    let certificates = testkit::Certificates::generate(dir.path());
    let mut bench = Bench::of(Broker::builder().mutual_tls(&certificates).start());
    let url = bench.broker().tls_url();
    let trusting = |name: &str| {
        let (ca, own) = (certificates.ca.display(), certificates.client(name));
        let (certificate, key) = (own.certificate.display(), own.key.display());
        format!("--trust-broker --broker {url} --ca {ca} --cert {certificate} --key {key}")
    };
    let node = |id| {
        bench.process(&format!(
            "node --auto --id {id} --data-dir {id} {}",
            trusting(id)
        ))
    };
    let nodes = ["a", "b"].map(node);
    nodes[1].expect_log("joined cluster");
    let operator = trusting("operator");
    bench.run_ok(&format!("put door open {operator}"));
    assert_eq!(bench.run(&format!("get door {operator}")).stdout, "open");

    let plain = format!(
        "node --auto --id c --data-dir c --trust-broker --broker {}",
        bench.url()
    );
    bench.run(&plain).expect_failure(2, "TLS");
}
