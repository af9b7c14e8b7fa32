//! Deploying a new version of a service, and changing its section.

#![cfg(target_os = "linux")]

use std::fs;
use std::os::unix::fs::symlink;

use testkit::Bench;

use super::node_services::{expect_notes, node};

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
