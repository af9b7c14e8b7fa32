//! A section's user, directory and variables, and `mqraft service add`.

#![cfg(target_os = "linux")]

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

use testkit::{Bench, Text};

use super::node_services::{configure, expect_notes, node, notes, section};

#[test]
fn a_program_has_its_directory_and_variables_and_a_reload_takes_a_new_env_file() {
    let bench = Bench::start();
    fs::create_dir(bench.path("work")).expect("a directory");
    testkit::write_script(
        bench.path("work/door"),
        "#!/bin/sh\necho $A $B ${PWD##*/} >> ../door.notes; exec sleep 600",
    );
    let door = "[service.door]\ncommand = ['./door']\ndirectory = 'work'\nenv = { A = '$x', RUST_LOG = 'off' }\n\
                env-file = 'door.env'\ncheck = 'test -x door -a \"$A\"'\n";
    let node = node(&bench, "gw-1", door);
    node.expect_log("cannot run the service yet: `env-file`: ");
    fs::rename(
        bench.write("new", "A=overridden\nB='one two'\n"),
        bench.path("door.env"),
    )
    .expect("a file");
    expect_notes(&bench, &node, "door", &["$x one two work"]);
    node.expect_log("program is healthy");

    bench.write("door.env", "B secret\n");
    let refused = bench.run("config reload --config gw-1.toml").expect_exit(2);
    refused.assert_stderr_has("line 11: [service.door]: `env-file`: ");
    refused.stderr.assert_lacks("secret");
    bench.write("door.env", "B=three\n");
    bench.run_ok("config reload --config gw-1.toml");
    expect_notes(&bench, &node, "door", &["$x one two work", "$x three work"]);
}

#[test]
fn one_service_has_another_user_who_cannot_read_the_cluster_key() {
    let bench = Bench::start();
    if !rustix::process::geteuid().is_root() {
        return testkit::skip("only root can become another user");
    }
    bench.keygen("key");
    fs::set_permissions(bench.path(""), Permissions::from_mode(0o755)).expect("a directory");
    let report = "echo $MQRAFT_NAME: $USER $(id -un) $(id -G | wc -w) $(test -r $MQRAFT_CLUSTER_KEY_FILE && echo key).; exec sleep 600";
    let text = format!(
        "broker = {:?}\ncluster-key-file = 'key'\nid = 'gw-1'\nvoters = ['gw-1']\ndata-dir = 'data'\n\
         [service.own]\ncommand = '{report}'\nuser = 'nobody'\nrequires = 'test $(id -un) = nobody'\n\
         [service.plain]\ncommand = 'echo plain: $(id -un).; exec sleep 600'\n\
         [service.stranger]\ncommand = 'true'\nuser = 'no-such-user'\n",
        bench.url()
    );
    bench.write("gw-1.toml", text);
    let node = bench.process("node --config gw-1.toml");
    node.expect_log("own: nobody nobody 1 .");
    node.expect_log("plain: root.");
    let why = "this machine has no user no-such-user";
    node.expect_soon(|| bench.run("status --config gw-1.toml").stdout.contains(why));
    bench.run("config check gw-1.toml").expect_failure(2, why);
}

#[test]
fn service_add_writes_a_section_that_runs_and_takes_a_refused_one_out() {
    let bench = Bench::start();
    let config = configure(&bench, "gw-1", &section("first", "1"));
    let add = |words: &str| bench.run(&format!("service add {config} {words}"));
    let file = || fs::read_to_string(bench.path("gw-1.toml")).expect("a file");
    add("early -- ./none").expect_failure(2, "no such program");
    add("early -- sleep 600")
        .expect_exit(0)
        .assert_stdout_has("no node runs");
    let node = bench.process(&format!("node {config}"));
    expect_notes(&bench, &node, "first", &["start 1 on gw-1"]);

    add("inner --sync-dir files/inner -- sleep 600").expect_exit(0);
    let before = file();
    add("outer --sync-dir files -- true").expect_failure(2, "contains that of service \"inner\"");
    add("first -- true").expect_failure(1, "already, at line 7");
    add("door --grace 5 -- true").expect_failure(2, "`grace`: 5 has no unit");
    add("door -- sh none.sh").expect_failure(2, "none.sh");
    add("door --sync-dir gw-1.toml -- true").expect_failure(2, "holds the configuration");
    assert_eq!(file(), before);

    let said = add("door --priority 150 --check true --check pwd -- sh program 1").expect_exit(0);
    said.assert_stdout_has("service door: added");
    said.assert_stdout_has("  mqraft service add door --check true --check pwd --directory /");
    file().assert_contains("[service.door]\ncommand = [\"sh\", \"program\", \"1\"]\npriority = 150\ncheck = [\"true\", \"pwd\"]\n");
    expect_notes(&bench, &node, "door", &["start 1 on gw-1"]);
    node.expect_soon(|| {
        bench
            .run(&format!("status --check {config}"))
            .stdout
            .contains("\nok: ")
    });
    assert_eq!(notes(&bench, "first"), ["start 1 on gw-1"]);
}

/// No node runs, so nothing connects to these addresses or adds them.
#[test]
fn service_add_and_set_refuse_the_address_of_the_broker() {
    let bench = Bench::without_broker();
    for (broker, address) in [
        ("mqtt://192.0.2.1", "192.0.2.1/24"),
        ("ws://192.0.2.1:8080/mqtt", "192.0.2.1@eth0"),
        ("mqtt://[2001:db8::1]", "2001:db8:0::1/64"),
    ] {
        let text =
            format!("broker = {broker:?}\ninsecure = true\n[service.web]\ncommand = ['true']\n");
        bench.write("gw-1.toml", &text);
        for change in [
            format!("add door --address {address}"),
            format!("set web address={address}"),
        ] {
            let refused = bench.run(&format!("service {change} --config gw-1.toml"));
            refused.expect_failure(2, "is the address of the broker");
        }
        assert_eq!(
            fs::read_to_string(bench.path("gw-1.toml")).expect("a file"),
            text
        );
    }
}

#[test]
fn a_change_keeps_the_line_ends_of_the_file_and_writes_utf_8() {
    let bench = Bench::without_broker();
    let before =
        "broker = 'mqtt://127.0.0.1:1'\r\ninsecure = true\r\nid = 'a'\r\ndata-dir = 'a' # Tür\r\n";
    let after = format!("{before}\r\n[service.door]\r\ncommand = [\"true\"]\r\npriority = 7\r\n");
    let encodings: [fn(&str) -> Vec<u8>; 3] = [
        |text| text.into(),
        |text| text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        |text| text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
    ];
    for encode in encodings {
        let file = bench.write("gw-1.toml", encode(&format!("\u{feff}{before}")));
        bench.run_ok("service add door --config gw-1.toml -- true");
        bench.run_ok("service set door priority=7 --config gw-1.toml");
        assert_eq!(fs::read_to_string(file).expect("UTF-8"), after);
    }
}
