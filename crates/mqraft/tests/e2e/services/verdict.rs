//! What `mqraft status` says of services that do not work, could not fail over, or get in each other's way.

#![cfg(target_os = "linux")]

use rustix::process::Signal;
use testkit::{Bench, Process, eventually};

use super::node_services::{configure, expect_notes, node, notes, section};

/// Waits until the page of `mqraft status` has these words, and returns it.
#[track_caller]
fn expect_status(bench: &Bench, words: &str) -> String {
    let mut page = String::new();
    let has_words = || {
        page = bench.run(&format!("status {}", bench.insecure())).stdout;
        page.contains(words)
    };
    eventually!(has_words, "no {words:?} in {page}");
    page
}

fn reload(bench: &Bench, node: &Process, id: &str, sections: &str) {
    configure(bench, id, sections);
    node.signal(Signal::HUP);
}

#[test]
fn a_standby_that_lacks_the_program_is_listed_with_its_reason_until_it_has_it() {
    let bench = Bench::start();
    let _first = node(
        &bench,
        "gw-1",
        "[service.door]\ncommand = ['/bin/sleep', '999']",
    );
    let second = node(
        &bench,
        "gw-2",
        "[service.door]\ncommand = ['./sleep', '999']",
    );
    for _ in 0..2 {
        expect_status(
            &bench,
            "\nservice \"door\" has no ready standby: gw-2 is unfit (",
        );
        expect_status(&bench, "sleep: no such program");
        std::os::unix::fs::symlink("/bin/sleep", bench.path("sleep")).unwrap();
        // The standby is ready, and only the lack of a second voter is left.
        expect_status(&bench, "(no standby can take over if gw-1 fails)\nok: ");
        std::fs::remove_file(bench.path("sleep")).unwrap();
    }
    let forget = format!("service remove door --machine gw-2 {}", bench.insecure());
    bench.run(&forget).expect_failure(1, "no offline machine");
    reload(&bench, &second, "gw-2", "");
    expect_status(&bench, "gw-2 does not offer it");
    expect_status(&bench, "Add it on gw-2 with `mqraft service add`");
    bench.run_ok(&forget);
    expect_status(&bench, "\nok: ");
}

#[test]
fn a_promotion_is_no_work_yet_and_its_failure_is_named() {
    let bench = Bench::start();
    let _node = node(
        &bench,
        "gw-1",
        "[service.door]\non-promote = 'until [ -e go ]; do sleep 0.1; done; exit 7'",
    );
    expect_status(&bench, "degraded: service \"door\" is starting on gw-1");
    bench.write("go", "");
    expect_status(
        &bench,
        "is failing on gw-1: --on-promote ended with exit code 7",
    );
}

#[test]
fn a_job_is_ok_for_as_long_as_its_check_passes() {
    let bench = Bench::start();
    let job = |name| format!("[service.{name}]\ncommand = 'echo ran >> {name}.notes'\n");
    let checked = "check = 'sleep 0.5; test ! -e broken'\ncheck-interval = '200ms'";
    let node = node(&bench, "gw-1", &(job("plain") + &job("checked") + checked));
    node.expect_soon(|| notes(&bench, "checked").len() > 5);
    expect_status(&bench, "\nok: ");
    node.assert_not_logged("unhealthy");
    bench.write("broken", "");
    expect_status(
        &bench,
        "service \"checked\" is failing on gw-1: check `sleep",
    );
}

#[test]
fn a_difference_is_named_without_its_value_and_so_is_a_new_name() {
    let bench = Bench::start();
    let first = node(&bench, "gw-1", &section("door", "1"));
    expect_notes(&bench, &first, "door", &["start 1 on gw-1"]);
    let second = node(&bench, "gw-2", &section("door", "hunter2"));
    let page = expect_status(&bench, "differs between gw-1 and gw-2 in `command`");
    assert!(!page.contains("hunter2"), "{page}");
    reload(
        &bench,
        &second,
        "gw-2",
        &(section("door", "2") + "may-differ = 'command'\npriority = 7"),
    );
    // Only the lack of a second voter is left.
    expect_status(&bench, "(no standby can take over if gw-1 fails)\nok: ");
    reload(&bench, &second, "gw-2", &section("gate", "1"));
    expect_status(
        &bench,
        "may run twice, since gw-2 has replaced it with \"gate\"",
    );
}

#[test]
fn a_directory_stays_with_its_service_and_the_second_waits() {
    let bench = Bench::start();
    let with_files = |name| section(name, "1") + "sync-dir = 'files'\n";
    let mut node = node(&bench, "gw-1", &with_files("gate"));
    expect_notes(&bench, &node, "gate", &["start 1 on gw-1"]);
    reload(
        &bench,
        &node,
        "gw-1",
        &(with_files("door") + &with_files("gate")),
    );
    expect_status(&bench, "files belongs to service \"gate\"");
    assert_eq!(
        (notes(&bench, "gate").len(), notes(&bench, "door").len()),
        (1, 0)
    );
    reload(&bench, &node, "gw-1", &with_files("door"));
    expect_notes(&bench, &node, "door", &["start 1 on gw-1"]);
    // If the node were killed, its child would try to store the files until the claim expires, in ten minutes.
    node.expect_exit_on(Signal::TERM, 0);
}

#[test]
fn a_renamed_service_begins_with_the_newest_files_under_each_machines_owner() {
    use std::os::unix::fs::{MetadataExt, chown};
    let bench = Bench::start();
    let section = |name, dir| {
        format!(
            "[service.{name}]\ncommand = 'echo $MQRAFT_NODE >> ./{dir}/log; exec sleep 999'\nsync-dir = '{dir}'"
        )
    };
    let owner = |path: &str| bench.path(path).metadata().unwrap().uid();
    let [owner_of_a, _] = [("a", 1234), ("b", 4321)].map(|(dir, user)| {
        std::fs::create_dir(bench.path(dir)).unwrap();
        // Only root can give a directory away.
        let _ = chown(bench.path(dir), Some(user), None);
        owner(dir)
    });
    let order = |words: &str| bench.run_ok(&format!("service {words} {}", bench.insecure()));
    let first = node(&bench, "gw-1", &section("door", "a"));
    first.expect_soon(|| bench.path("a/log").exists());
    let second = node(&bench, "gw-2", &section("door", "b"));
    expect_status(&bench, " gw-2\n");
    order("move door --to gw-2");
    order("stop door");
    first.expect_soon(|| bench.path("a/.mqraft/outdated").exists());
    reload(&bench, &first, "gw-1", &section("gate", "a"));
    expect_status(
        &bench,
        "gw-1 is unfit (its directory has a standby's old files",
    );
    reload(&bench, &second, "gw-2", &section("gate", "b"));
    second.expect_soon(|| {
        std::fs::read_to_string(bench.path("b/log"))
            .unwrap()
            .lines()
            .count()
            == 3
    });
    expect_status(&bench, "ago  gw-1");
    eventually!(|| bench
        .run(&format!("service move gate --to gw-1 {}", bench.insecure()))
        .code
        == Some(0));
    assert_eq!(
        std::fs::read_to_string(bench.path("a/log")).unwrap(),
        "gw-1\ngw-2\ngw-2\ngw-1\n"
    );
    assert_eq!(owner("a"), owner_of_a);
    assert_ne!(owner("b"), 1234);
}

#[test]
fn a_missing_variable_is_a_difference_and_another_value_is_none() {
    let bench = Bench::start();
    let with = |rest: &str| format!("{}{rest}", section("door", "1"));
    let _first = node(&bench, "gw-1", &with("env.RATE = '1'"));
    let second = node(&bench, "gw-2", &with(""));
    for same in ["env.RATE = '2'", "may-differ = ['env']"] {
        expect_status(&bench, " in `env`");
        reload(&bench, &second, "gw-2", &with(same));
        eventually!(|| !bench.ask_ok("service list").stdout.contains("differs"));
        reload(&bench, &second, "gw-2", &with(""));
    }
}

#[test]
fn the_files_of_a_second_machine_wait_for_a_choice() {
    let choices = [
        ("own", "readings", "gw-1", "new"),
        ("copy", "new", "gw-2", "readings"),
    ];
    for (round, (choice, expected, loser, lost)) in [choices, choices]
        .concat()
        .into_iter()
        .enumerate()
        .skip(testkit::sized(2, 0))
    {
        let bench = Bench::start();
        let read = |path: &str| std::fs::read_to_string(bench.path(path)).unwrap();
        let add = |id: &str, content: &str| {
            std::fs::create_dir(bench.path(&format!("{id}.files"))).unwrap();
            if round >= 2 && id == "gw-2" {
                // The leftovers of a trial run.
                std::fs::create_dir(bench.path("gw-2.files/.mqraft")).unwrap();
                bench.write("gw-2.files/.mqraft/marker", "");
                bench.write("gw-2.files/.mqraft/stored", "");
            }
            bench.write(&format!("{id}.files/db"), content);
            bench.run_ok(&format!(
                "service add door --config {id}.toml --sync-dir {id}.files -- sleep 600"
            ))
        };
        let nodes = ["gw-1", "gw-2"].map(|id| node(&bench, id, ""));
        nodes[1].expect_log("following gw-1");
        add("gw-1", "new");
        eventually!(|| bench.ask("service files door").stdout.contains("db"));
        add("gw-2", "readings");
        expect_status(
            &bench,
            "on gw-2, choose with `mqraft service files door --use own`",
        );
        bench.ask("service move door --to gw-2").expect_exit(1);
        assert_eq!(read("gw-2.files/db"), "readings");

        let choose = |id: &str| {
            bench.run(&format!(
                "service files door --use {choice} --config {id}.toml"
            ))
        };
        if choice == "own" {
            bench.ask_ok("service pause door");
            choose("gw-2").expect_failure(1, "resume it first");
            bench.ask_ok("service resume door");
            // Earlier releases left this mark behind after a refusal.
            bench.write("gw-2.files/.mqraft/keep", "");
            bench.ask("service move door --to gw-2").expect_exit(1);
        }
        let chosen = choose(if choice == "own" { "gw-2" } else { "gw-1" }).expect_exit(0);
        chosen.assert_stderr_has("the files on gw-2: 8 bytes");
        chosen.assert_stdout_has(&format!("--use own --machine {loser}"));
        choose("gw-2").expect_failure(1, "no files were changed");
        for id in ["gw-2", "gw-1"] {
            eventually!(
                || bench.ask_ok("service list -o json").json()["services"][0]["survives"] == 1
            );
            bench.ask_ok(&format!("service move door --to {id}"));
            assert_eq!(read(&format!("{id}.files/db")), expected);
        }
        assert_eq!(read(&format!("{loser}.files/.mqraft/set-aside/1/db")), lost);
    }
}

#[test]
fn a_standby_needs_the_excluded_code_and_a_choice_of_files_can_be_undone() {
    let bench = Bench::start();
    let nodes = ["gw-1", "gw-2"].map(|id| node(&bench, id, ""));
    nodes[1].expect_log("following gw-1");
    let make = |path: &str| std::fs::create_dir_all(bench.path(path)).unwrap();
    let add = |id: &str, flags: &str| {
        bench.write(&format!("{id}.files/flows"), id);
        bench.run_ok(&format!(
            "service add red --config {id}.toml --sync-dir {id}.files {flags} -- sleep 600"
        ))
    };
    make("gw-1.files/node_modules/lamp");
    let bundle = std::fs::File::create(bench.path("gw-1.files/node_modules/lamp/bundle"));
    bundle.unwrap().set_len(40 << 20).unwrap();
    add("gw-1", "--grace 1s").assert_stdout_has("the limit of 32 MiB");
    bench.run_ok("service set red sync-exclude=node_modules/ --config gw-1.toml");
    expect_status(&bench, "\nok: ");
    make("gw-2.files/node_modules");
    add("gw-2", "--grace 1s --sync-exclude node_modules/");
    expect_status(&bench, "--use own");

    // Only the move finds this obstacle, so the choice has to be withdrawn.
    let choose = |id: &str| bench.ask(&format!("service files red --use own --machine {id}"));
    choose("gw-2")
        .expect_exit(1)
        .assert_stderr_has("lacks node_modules/lamp");
    expect_status(&bench, "--use own");
    make("gw-2.files/node_modules/lamp");
    for id in ["gw-2", "gw-1"] {
        eventually!(|| choose(id).code == Some(0));
        expect_status(&bench, "\nok: ");
        bench.ask_ok(&format!("service files red --to {id}.copy"));
        assert_eq!(
            std::fs::read_to_string(bench.path(&format!("{id}.copy/flows"))).unwrap(),
            id
        );
    }
    make("gw-1.files/node_modules/fan");
    expect_status(&bench, "gw-2 is unfit (its sync-dir lacks node_modules/fan");
}
