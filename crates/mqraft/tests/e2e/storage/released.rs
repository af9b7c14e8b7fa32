//! What a released build has stored opens with today's, and is whole.

use std::collections::BTreeSet;
use std::fs;

use serde_json::Value;
use testkit::recorded::{
    Gateways, RELEASES, RELEASES_WITH_DIRECT, RELEASES_WITH_HARDWARE, RELEASES_WITH_INIT,
    RELEASES_WITH_SERVICES, RELEASES_WITH_SETUP, RecordedPair, complete_configuration, recording,
    restore,
};
use testkit::{Answer, Bench, Process, eventually, sample, sized, todays_program};

/// A command that has to succeed. In a sample it may wait for a slow machine to elect a leader.
fn patient(words: &str) -> String {
    format!("{words} {}", sized("--timeout 60s", ""))
}

/// The names, ids and roles in the output of `member list`.
fn identities(members: &str) -> Vec<Vec<&str>> {
    let rows = members.lines().map(str::split_whitespace);
    rows.map(|columns| columns.take(3).collect()).collect()
}

#[test]
fn every_recording_is_tested() {
    let files = fs::read_dir(recording("")).expect("recordings");
    let paths = files.map(|file| file.expect("a file").path());
    let recorded: BTreeSet<_> = paths.filter(|path| path.is_dir()).collect();
    assert_eq!(recorded, RELEASES.map(recording).into());
}

/// Three voters, of which the third was left behind.
#[test]
fn a_cluster_goes_on_with_what_a_release_stored() {
    for recorded in sample(2, RELEASES.map(recording)) {
        let expected = |name: &str| fs::read_to_string(recorded.join(name)).expect("an answer");
        let bench = Bench::start();
        let key = recorded.join("cluster.key");
        let flags = format!(
            "--broker {} --cluster {} --key-file {}",
            bench.url(),
            expected("cluster.txt"),
            key.display()
        );
        let start = |id: &str| {
            let dir = bench.path(id);
            restore(&recorded.join(id), &dir);
            let dir = dir.display();
            bench.process(&format!(
                "node --id {id} --voters a,b,c --data-dir {dir} {flags}"
            ))
        };
        let mut nodes: Vec<Process> = ["a", "b", "c"].map(start).into();
        let ask = |words: &str| bench.run_ok(&patient(&format!("{words} {flags}")));
        assert_eq!(ask("list").stdout, expected("expected.txt"));
        assert_eq!(ask("settings").stdout, expected("settings.txt"));
        // Not every recording has these two files.
        if recorded.join("members.txt").exists() {
            let members = ask("member list").stdout;
            assert_eq!(identities(&members), identities(&expected("members.txt")));
            let lease = ask(&format!("lease show {} -o json", expected("lease"))).json();
            assert_eq!(lease["keys"], 1);
        }

        // The one that was behind catches up: with another one gone, all depends on it.
        nodes[0].kill();
        ask("put after yes");
        let list = format!("after\tyes\n{}", expected("expected.txt"));
        assert_eq!(ask("list").stdout, list);
    }
}

#[test]
fn a_snapshot_that_a_release_saved_is_restored() {
    for recorded in sample(2, RELEASES.map(recording)) {
        let bench = Bench::start();
        let snapshot = recorded.join("saved.snapshot");
        let dir = bench.path("anew");
        let (snapshot, dir) = (snapshot.display(), dir.display());
        let restore = format!("snapshot restore {snapshot} --data-dir {dir} --id anew");
        bench.run_ok(&restore);
        let cluster = fs::read_to_string(recorded.join("cluster.txt")).expect("a name");
        let flags = format!("--cluster {cluster} {}", bench.insecure());
        let _node = bench.process(&format!("node --id anew --data-dir {dir} {flags}"));
        let mut list = String::new();
        let expected = fs::read_to_string(recorded.join("saved.txt")).expect("an answer");
        let is_whole = || {
            list = bench.run(&format!("list {flags}")).stdout;
            list == expected
        };
        eventually!(is_whole, "{list}");
    }
}

/// The files of `mqraft init`, the directories of `--auto` and a claim of `mqraft run`, after a power cut.
#[cfg(target_os = "linux")]
#[test]
fn gateways_that_a_release_set_up_run_their_program_again() {
    for release in sample(1, RELEASES_WITH_INIT.iter().rev()) {
        let gateways = Gateways::restore(release);
        let machines = Gateways::MACHINES.map(|machine| gateways.start(todays_program(), machine));
        gateways.await_starts(1, &machines);
        gateways.await_whole(&machines);
        let keys = gateways.ask(&patient("list")).expect_exit(0).stdout;
        assert_eq!(keys, gateways.recorded_keys());
    }
}

/// The operator's order still outranks the priorities, and the standby takes over with the same files.
#[cfg(target_os = "linux")]
#[test]
fn a_pair_that_a_release_set_up_keeps_its_service_order_and_files() {
    for release in sample(1, RELEASES_WITH_SERVICES.iter().rev()) {
        let (pair, build) = (RecordedPair::restore(release), todays_program());
        let mut machines = RecordedPair::MACHINES.map(|machine| pair.start(build, machine));
        pair.await_healthy(build, "gw-1", &machines);
        pair.await_whole(build, &machines);
        let service = pair.service(build);
        assert_eq!(service["target"], "gw-1");
        assert_eq!(service["standbys"][0]["priority"], 150);
        assert_eq!(pair.files("gw-1"), pair.read("files.txt"));
        assert!(pair.bench.path("gw-1/files/debug.log").exists());

        machines[0].kill();
        pair.await_healthy(build, "gw-2", &machines);
        assert_eq!(pair.files("gw-2"), pair.read("files.txt"));
        assert!(!pair.bench.path("gw-2/files/debug.log").exists());
        assert_eq!(
            pair.ask(build, &patient("list")).stdout,
            pair.read("keys.txt")
        );
    }
}

/// `gw-1` comes back without its service, so no new copy can hide a stored one that today's build misreads.
#[cfg(target_os = "linux")]
#[test]
fn a_standby_writes_the_files_that_a_release_stored() {
    for release in sample(1, RELEASES_WITH_SERVICES.iter().rev()) {
        let (pair, build) = (RecordedPair::restore(release), todays_program());
        let config = pair.read("gw-1/mqraft.toml");
        let (node, _) = config.split_once("\n[service.").expect("a service");
        pair.bench.write("gw-1/mqraft.toml", node);
        assert_eq!(pair.files("gw-2"), "");
        let machines = RecordedPair::MACHINES.map(|machine| pair.start(build, machine));
        pair.await_healthy(build, "gw-2", &machines);
        assert_eq!(pair.files("gw-2"), pair.read("files.txt"));
    }
}

/// One test, because two copies of the pair would find each other at the recorded addresses.
#[cfg(target_os = "linux")]
#[test]
fn a_direct_pair_that_a_release_set_up_goes_on() {
    both_return_with_their_history_and_need_no_broker();
    one_returns_and_takes_over();
}

#[cfg(target_os = "linux")]
fn both_return_with_their_history_and_need_no_broker() {
    for release in sample(1, RELEASES_WITH_DIRECT.iter().rev()) {
        let (mut pair, build) = (RecordedPair::restore_direct(release), todays_program());
        let machines = RecordedPair::MACHINES.map(|machine| pair.start(build, machine));
        pair.await_healthy(build, "gw-1", &machines);
        pair.await_whole(build, &machines);
        assert_eq!(pair.read("environment"), "hall 2 502\n");

        let recorded: Value = pair.read("history.json").parse().expect("JSON");
        let recorded = recorded["history"].as_array().expect("a list");
        let history = pair
            .ask(build, &patient("service history collector -o json"))
            .json();
        let history = history["history"].as_array().expect("a list");
        assert!(
            recorded.len() >= 2 && history.starts_with(recorded),
            "{history:#?}"
        );

        for machine in &machines {
            machine.expect_log("direct path to");
        }
        pair.bench.broker().kill();
        let list = pair.ask(build, &patient("list")).expect_exit(0);
        assert_eq!(list.stdout, pair.read("keys.txt"));
    }
}

#[cfg(target_os = "linux")]
fn one_returns_and_takes_over() {
    for release in sample(1, RELEASES_WITH_DIRECT.iter().rev()) {
        let (pair, build) = (RecordedPair::restore_direct(release), todays_program());
        // The node only waits during the recorded 20 s. The first half of the test runs the unchanged configuration.
        let config = pair
            .read("gw-2/mqraft.toml")
            .replace("failover = \"8s\"", "failover = \"3s\"")
            .replace("take-over-after = \"20s\"", "take-over-after = \"6s\"");
        pair.bench.write("gw-2/mqraft.toml", config);
        let machines = [pair.start(build, "gw-2")];
        pair.await_healthy(build, "gw-2", &machines);
        machines[0].assert_logged("taking over without gw-1");
        assert_eq!(pair.files("gw-2"), pair.read("files.txt"));
        pair.ask(build, &patient("take-over gw-2 --yes"))
            .expect_exit(0);
        assert_eq!(
            pair.ask(build, &patient("list")).stdout,
            pair.read("keys.txt")
        );
    }
}

/// The broker has another port, so only the stored notes show the lone machine that it is the same one.
#[cfg(target_os = "linux")]
#[test]
fn a_lone_machine_of_a_release_continues_and_its_invitation_still_works() {
    for release in sample(1, RELEASES_WITH_SETUP.iter().rev()) {
        let (pair, build) = (RecordedPair::restore_lone(release), todays_program());
        let lone = pair.start(build, "gw-1");
        lone.expect_log("taking over without gw-2");
        assert_eq!(
            pair.ask(build, &patient("list")).stdout,
            pair.read("keys.txt")
        );

        let bench = &pair.bench;
        let join = format!(
            "join --broker {} --id gw-3 --dir gw-3 --data-dir gw-3/data --direct 127.0.0.1:0",
            bench.url()
        );
        let invitation = fs::File::open(bench.path("invitation.txt")).expect("a file");
        let join = Process::start_with(bench.command(&join), |it| {
            it.current_dir(bench).stdin(invitation)
        });
        Answer::of_process(join).expect_exit(0);
        assert_eq!(
            bench
                .run_ok(&patient("list --config gw-3/mqraft.toml"))
                .stdout,
            pair.read("keys.txt")
        );
    }
}

/// An identifier under another name would be ignored, and one in another form would stop the machine after its upgrade.
#[cfg(target_os = "linux")]
#[test]
fn the_hardware_record_of_a_release_admits_only_its_machine() {
    if testkit::rerun_with_mounts(&recording("fake-board.sh")) {
        return;
    }
    for release in RELEASES_WITH_HARDWARE {
        let bench = Bench::start();
        let mut tar = std::process::Command::new("tar");
        tar.arg("-xpf")
            .arg(recording(release).join("hardware.tar.gz"));
        Answer::of(tar, &bench).expect_exit(0);
        complete_configuration(&bench, "gw-1");

        let node = "node --config gw-1/mqraft.toml";
        for path in [
            "/etc/machine-id",
            "/proc/cpuinfo",
            "/sys/class/dmi/id/board_serial",
            "/sys/class/dmi/id/product_serial",
            "/sys/class/dmi/id/product_uuid",
            "/sys/firmware/devicetree/base/serial-number",
        ] {
            let own = fs::read(path).expect("an identifier");
            fs::write(path, "Serial: 2").expect("another machine");
            bench.run(node).expect_failure(7, "setup --moved");
            fs::write(path, own).expect("the recorded machine");
        }
        let _node = bench.process(node);
        bench.run_ok(&patient("put door shut --config gw-1/mqraft.toml"));
    }
}
