//! Deploying a new version of a service, and changing its section.

#![cfg(target_os = "linux")]

use std::fs;
use std::os::unix::fs::symlink;

use testkit::{Bench, Text};

use super::node_services::{expect_notes, node, section};

/// A folder with a program that notes its version and two variables, and with a script for a requirement.
fn release(bench: &Bench, folder: &str, version: &str) {
    fs::create_dir(bench.path(folder)).expect("a folder");
    let program =
        format!("#!/bin/sh\necho {version} $A ${{B-unset}} >> ../door.notes; exec sleep 600");
    testkit::write_script(bench.path(folder).join("door"), &program);
    let requirement = format!("#!/bin/sh\ntouch ../required-{version}-$A");
    testkit::write_script(bench.path(folder).join("required"), &requirement);
}

#[test]
fn each_start_has_the_folder_and_the_variables_as_they_are_now() {
    let bench = Bench::start();
    let point_to = |folder: &str| {
        symlink(folder, bench.path("next")).expect("a link");
        fs::rename(bench.path("next"), bench.path("current")).expect("a link");
    };
    release(&bench, "one", "1");
    point_to("one");
    bench.write("door.env", "A=old\nB=set\n");
    // With a demotion, the watchdog stays from one run to the next.
    let door = "[service.door]\ncommand = ['./door']\ndirectory = 'current'\nenv-file = 'door.env'\n\
                on-demote = 'touch ../demoted'\nrequires = './required'\ncheck-interval = '200ms'\n\
                check-failures = 100\ncheck = 'test -x door'\n";
    let node = node(&bench, "gw-1", door);
    let mut expected = vec!["1 old set"];
    expect_notes(&bench, &node, "door", &expected);
    let mut restart = |note| {
        bench.ask_ok("service restart door");
        expected.push(note);
        expect_notes(&bench, &node, "door", &expected);
    };

    release(&bench, "two", "2");
    point_to("two");
    restart("2 old set");
    fs::rename(bench.path("two"), bench.path("replaced")).expect("a folder");
    release(&bench, "two", "3");
    restart("3 old set");
    bench.write("door.env", "A=new\n");
    restart("3 new unset");
    node.expect_soon(|| bench.path("required-3-new").exists());
    assert!(!bench.path("demoted").exists());

    fs::remove_file(bench.path("door.env")).expect("a file");
    node.expect_log("not ready for a start: `env-file`: ");
    node.assert_not_logged("program ended by itself");
}

#[test]
fn set_changes_a_section_and_remove_undoes_add() {
    let bench = Bench::start();
    let door = section("door", "1") + "# Preferred.\npriority = 100 # for now\n";
    let first = node(&bench, "gw-1", &door);
    expect_notes(&bench, &first, "door", &["start 1 on gw-1"]);
    let second = node(&bench, "gw-2", &door);
    second.expect_log("is held by \"gw-1\"");
    let file = || fs::read_to_string(bench.path("gw-1.toml")).expect("a file");
    let set = |words: &str| bench.run(&format!("service set door --config gw-1.toml {words}"));

    let before = file();
    set("priorty=1").expect_failure(2, "write `priority`");
    set("grace=5").expect_failure(2, "5 has no unit");
    set("-- ./none").expect_failure(2, "no such program");
    assert_eq!(file(), before);
    let said = set("priority=150").expect_exit(0);
    said.assert_stdout_has("without a restart");
    assert!(!said.stdout.contains("other machine"), "{}", said.stdout);
    assert_eq!(file(), before.replace("100 # for", "150 # for"));
    let said = set("priority=150 env.A=1 env=B=2 check=true check=pwd -- sh program 2");
    let said = said.expect_exit(0);
    said.assert_stdout_has("  mqraft service set door env.A=1 env.B=2 check=true");
    file().assert_contains("env = { A = \"1\", B = \"2\" }\ncheck = [\"true\", \"pwd\"]\n");
    expect_notes(
        &bench,
        &first,
        "door",
        &["start 1 on gw-1", "end 1", "start 2 on gw-1"],
    );
    set("env.A= check=").expect_exit(0);
    assert!(
        file().ends_with("# for now\nenv = { B = \"2\" }\n"),
        "{}",
        file()
    );

    let remove = |id| bench.run(&format!("service remove door --here --config {id}.toml"));
    remove("gw-2").expect_exit(0).assert_stdout_has("on each:");
    bench.ask_ok("service list").stdout.assert_lacks("gw-2");
    remove("gw-1")
        .expect_exit(0)
        .assert_stdout_has("no other machine has it");
    bench
        .ask_ok("service list")
        .assert_stdout_has("no services");
    assert!(file().ends_with("client-id = \"gw-1\"\n"), "{}", file());
    remove("gw-1").expect_failure(1, "has no service");
}

#[test]
fn a_removed_member_leaves_its_services() {
    let bench = Bench::start();
    let first = node(&bench, "gw-1", &section("door", "1"));
    expect_notes(&bench, &first, "door", &["start 1 on gw-1"]);
    let second = node(&bench, "gw-2", &section("door", "1").replace("10m", "15s"));
    second.expect_log("is held by \"gw-1\"");
    bench.ask_ok("member add gw-2 --learner");
    // A node that never learns of its membership stays an observer, and goes on offering the service.
    first.expect_soon(|| !bench.ask_ok("member list").stdout.contains("catching up"));
    bench.ask_ok("member remove gw-2");
    first.expect_soon(|| !bench.ask_ok("service list").stdout.contains("gw-2"));
}
