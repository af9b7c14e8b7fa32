//! What `config check`, a reload and `service add` refuse, and what a service of another user does not get.

#![cfg(target_os = "linux")]

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, chown, lchown, symlink};

use testkit::{Bench, Broker, Certificates, Process, Text};

use super::node_services::{configure, expect_notes, node, notes, section};

/// The user `nobody`.
const NOBODY: u32 = 65534;

fn set_mode(bench: &Bench, name: &str, mode: u32) {
    fs::set_permissions(bench.path(name), Permissions::from_mode(mode)).expect("a file");
}

/// `None` unless the test runs as root.
fn open_to_others(bench: Bench) -> Option<Bench> {
    if !rustix::process::geteuid().is_root() {
        testkit::skip("only root can become another user");
        return None;
    }
    set_mode(&bench, "", 0o755);
    Some(bench)
}

#[track_caller]
fn expect_in_status(bench: &Bench, node: &Process, words: &str) {
    node.expect_soon(|| {
        bench
            .run("status --config gw-1.toml")
            .stdout
            .contains(words)
    });
}

#[test]
fn a_misleading_section_is_refused_by_its_line_and_keeps_its_meaning_at_a_start() {
    let bench = Bench::start();
    fs::create_dir(bench.path("app")).expect("a folder");
    testkit::write_script(bench.path("app/docker"), "#!/bin/sh\nexec sleep 600");
    bench.write("app.env", "A=1\nPASSWORD=hunter2 # old\n");
    let check = |keys: &str| {
        configure(
            &bench,
            "gw-1",
            &format!("[service.app]\ndirectory = 'app'\n{keys}"),
        );
        bench.run("config check --show gw-1.toml")
    };
    let shown =
        check("command = ['sleep', 'hunter2']\nenv-file = 'app.env'\nsync-dir = 'app/data'")
            .expect_exit(0);
    shown.assert_stdout_has(
        "app.env, line 2: the # and the text after it are part of the value of PASSWORD",
    );
    shown.assert_stdout_has("  variables     A PASSWORD\n");
    shown.assert_stdout_has("/app/data\n");
    shown.stdout.assert_lacks("hunter2");
    assert!(!bench.path("app/data").exists());

    for key in ["requires", "on-event"] {
        check(&format!("command = 'true'\n{key} = './none'"))
            .expect_failure(2, &format!("line 10: [service.app]: `{key}`: ./none"));
    }

    let docker = "command = 'exec ./docker run --rm -e A=hunter2 image'";
    check(docker).expect_failure(
        2,
        "docker create --name app -e A=hunter2 image\n  mqraft service add app --container app",
    );
    check("command = 'sleep 600'\nsync-dir = 'data'")
        .expect_failure(2, "line 10: [service.app]: `sync-dir` is relative");

    let node = bench.process("node --config gw-1.toml");
    expect_in_status(&bench, &node, "`sync-dir` is relative");
    node.expect_log("program started");
    assert!(bench.path("data").exists());
    configure(
        &bench,
        "gw-1",
        &format!("[service.app]\ndirectory = 'app'\n{docker}"),
    );
    bench
        .run("config reload --config gw-1.toml")
        .expect_failure(2, "docker create");
    expect_in_status(&bench, &node, "starts a Docker container");
    bench
        .run("status --config gw-1.toml")
        .stdout
        .assert_lacks("hunter2");
}

#[test]
fn a_sync_dir_that_the_user_cannot_copy_is_refused_while_the_service_runs() {
    let Some(bench) = open_to_others(Bench::start()) else {
        return;
    };
    let door = "[service.door]\nuser = 'nobody'\ncommand = ['sleep', '600']\n";
    let node = node(&bench, "gw-1", door);
    node.expect_log("program started");
    fs::create_dir(bench.path("data")).expect("a folder");
    bench.write("data/count", "1");
    set_mode(&bench, "data/count", 0o600);
    let set = "service set door --config gw-1.toml sync-dir=data";
    bench
        .run(set)
        .expect_failure(2, "`sync-dir`: the service's user cannot write");
    chown(bench.path("data"), Some(NOBODY), None).expect("a folder");
    bench
        .run(set)
        .expect_failure(2, "`sync-dir`: the service's user cannot read");
    node.assert_not_logged("restarting it");
    bench.run_ok(&format!("{set} sync-exclude=count"));
    node.expect_soon(|| node.log().matches("program started").count() == 2);
}

#[test]
fn only_root_decides_what_root_runs() {
    let Some(bench) = open_to_others(Bench::start()) else {
        return;
    };
    for folder in ["data", "theirs"] {
        fs::create_dir(bench.path(folder)).expect("a folder");
        testkit::write_script(bench.path(folder).join("run"), "#!/bin/sh\nexec sleep 600");
    }
    chown(bench.path("theirs"), Some(NOBODY), None).expect("a folder");
    for (file, mode) in [("open.env", 0o666), ("closed.env", 0o600)] {
        bench.write(file, "A=1");
        set_mode(&bench, file, mode);
    }
    symlink("../closed.env", bench.path("theirs/link")).expect("a link");
    lchown(bench.path("theirs/link"), Some(NOBODY), None).expect("a link");
    let other = "[service.other]\ncommand = 'true'\nsync-dir = 'data'";
    for (keys, why) in [
        (
            "command = ['data/run']\nsync-dir = 'data'",
            "lies in `sync-dir` of service \"app\"",
        ),
        (
            &format!("command = 'true'\non-event = 'true; cd data && sh run'\n{other}"),
            "of service \"other\"",
        ),
        ("command = ['theirs/run']", "the user nobody can change"),
        (
            "command = 'true'\nenv-file = 'open.env'",
            "all users can change",
        ),
        (
            "command = 'true'\nuser = 'nobody'\nenv-file = 'theirs/link'",
            "leads through a link",
        ),
    ] {
        configure(&bench, "gw-1", &format!("[service.app]\n{keys}"));
        bench.run("config check gw-1.toml").expect_failure(2, why);
        configure(
            &bench,
            "gw-1",
            &format!("[service.app]\nallow-unsafe-root = true\n{keys}"),
        );
        bench.run_ok("config check gw-1.toml");
    }
    configure(&bench, "gw-1", &section("door", "1"));
    set_mode(&bench, "gw-1.toml", 0o666);
    bench
        .run("config check gw-1.toml")
        .expect_failure(2, "root reads this file, but all users");
    set_mode(&bench, "gw-1.toml", 0o644);

    // As after an upgrade. Each of the two is repaired while the other is not yet.
    let unsafe_door = |name| section(name, "1") + "env-file = 'open.env'\n";
    let node = node(&bench, "gw-1", &(unsafe_door("a") + &unsafe_door("b")));
    expect_notes(&bench, &node, "b", &["start 1 on gw-1"]);
    expect_in_status(&bench, &node, "all users can change");
    bench
        .run("config reload --config gw-1.toml")
        .expect_failure(2, "allow-unsafe-root");
    bench.run_ok("service set a --config gw-1.toml env-file=closed.env");
    assert_eq!(notes(&bench, "b"), ["start 1 on gw-1"]);
    bench.run_ok("service set b --config gw-1.toml allow-unsafe-root=true");
    expect_in_status(&bench, &node, "\nok: ");

    // A deployment gives the program to another user.
    chown(bench.path("program"), Some(NOBODY), None).expect("a file");
    let starts = || {
        notes(&bench, "a")
            .iter()
            .filter(|it| it.starts_with("start"))
            .count()
    };
    let before = starts();
    bench.run("service restart a --no-wait --config gw-1.toml");
    node.expect_log("this machine is not ready for a start: `command`: root uses");
    expect_in_status(&bench, &node, "the user nobody can change");
    assert_eq!(starts(), before);
}

#[test]
fn passwords_reach_neither_another_user_nor_the_status() {
    let broker = Broker::builder().user("gw", "hunter2").start();
    let Some(bench) = open_to_others(Bench::of(broker)) else {
        return;
    };
    let url = bench.url().replace("://", "://gw:hunter2@");
    let text = format!(
        "broker = '{url}'\ninsecure = true\nid = 'gw-1'\nvoters = ['gw-1']\ndata-dir = 'data'\n\
         [service.own]\nuser = 'nobody'\ncommand = 'echo own has $(env | grep -c hunte[r]2).; exec sleep 600'\n\
         [service.plain]\ncommand = 'echo plain has $(env | grep -c hunte[r]2).; exec sleep 600'\n\
         [service.checked]\ncommand = 'sleep 600'\nenv = {{ API_TOKEN = 'swordfish' }}\n\
         requires = 'test hunter2 = x || {{ echo refused $API_TOKEN; false; }}'\n"
    );
    bench.write("gw-1.toml", text);
    set_mode(&bench, "gw-1.toml", 0o600);
    let node = bench.process("node --config gw-1.toml");
    node.expect_log("own has 0.");
    node.expect_log("plain has 1.");
    expect_in_status(
        &bench,
        &node,
        "requirement `test …`: exit code 1: refused <hidden>",
    );
    let status = bench.run("status -o json --config gw-1.toml").stdout;
    status.assert_lacks("hunter2");
    let added = bench.run_ok("service add more --config gw-1.toml -- sleep 600");
    added.assert_stdout_has("can read the cluster key");
}

#[test]
fn a_private_key_that_is_given_as_text_does_not_reach_another_user() {
    let dir = testkit::temp_dir();
    let certificates = Certificates::generate(&dir);
    let pair = certificates.client("gw-1");
    let broker = Broker::builder().mutual_tls(&certificates).start();
    let Some(bench) = open_to_others(Bench::of(broker)) else {
        return;
    };
    let [ca, cert, key] = [certificates.ca, pair.certificate, pair.key]
        .map(|path| fs::read_to_string(path).expect("PEM"));
    let text = format!(
        "broker = {:?}\nca = {ca:?}\ncert = {cert:?}\nkey = {key:?}\n\
         insecure = true\nid = 'gw-1'\nvoters = ['gw-1']\ndata-dir = 'data'\n\
         [service.own]\nuser = 'nobody'\ncommand = 'echo own has $(env | grep -c BEGIN.PRIVAT[E]).; exec sleep 600'\n\
         [service.plain]\ncommand = 'echo plain has $(printenv MQRAFT_CERT_KEY | grep -c BEGIN).; exec sleep 600'\n",
        bench.mosquitto().tls_url()
    );
    bench.write("gw-1.toml", text);
    set_mode(&bench, "gw-1.toml", 0o600);
    let node = bench.process("node --config gw-1.toml");
    node.expect_log("own has 0.");
    node.expect_log("plain has 1.");
}
