//! Nothing is overwritten or guessed, and a limit that is passed is named.

use std::fs::{self, File};

use serde_json::json;
use testkit::{Bench, Process};

#[test]
fn a_snapshot_replaces_only_a_snapshot() {
    let bench = Bench::start();
    let _node = bench.lone_leader();
    bench.keygen("cluster.key");
    std::os::unix::fs::symlink("cluster.key", bench.path("link")).expect("a link");
    for file in ["cluster.key", "link", "gw-1/identity"] {
        let before = fs::read(bench.path(file)).expect("a file");
        let refused = bench.ask(&format!("snapshot save {file}"));
        refused.expect_failure(6, "exists and is no snapshot");
        assert_eq!(fs::read(bench.path(file)).expect("a file"), before);
    }
    // As `mktemp` leaves it.
    bench.write("saved", "");
    bench.ask_ok("snapshot save saved");
    bench.ask_ok("snapshot save saved");
    let endless = bench.run("snapshot inspect /dev/zero");
    endless.expect_failure(6, "not a snapshot");
}

#[test]
fn a_dash_is_no_file() {
    let bench = Bench::start();
    let _node = bench.lone_leader();
    let mut save = bench.launch("snapshot save -");
    save.expect_exit(0);
    let saved = File::open(save.out.path().join("stdout")).expect("its output");
    let mut inspect =
        Process::start_with(bench.command("snapshot inspect -"), |it| it.stdin(saved));
    inspect.expect_exit(0);
    assert!(!bench.run_ok("keygen -").stdout.contains("wrote"));
    assert!(!bench.path("-").exists());
}

#[test]
fn an_edited_access_list_is_kept() {
    let bench = Bench::without_broker();
    bench.write("mqraft.acl", "user mine\n");
    bench.run_ok("doctor --print-acl mosquitto --voters a,b,c --dir .");
    let kept = fs::read_to_string(bench.path("mqraft.acl.old"));
    assert_eq!(kept.expect("a copy"), "user mine\n");
}

/// There is no broker: all of it is refused before one is needed.
#[test]
fn what_cannot_be_done_is_refused_before_connecting() {
    let bench = Bench::at("mqtt://127.0.0.1:1".to_owned());
    let puts = |count, size| json!({ "then": vec![json!({ "put": "k", "value": "x".repeat(size) }); count] });
    bench.write("large", puts(2, 50_000).to_string());
    bench.write("long", puts(129, 1).to_string());
    bench.write("null", r#"{"then":[{"add":"k","delta":null}]}"#);
    let (key, half) = ("k".repeat(1_025), "v".repeat(33_000));
    for (words, why) in [
        ("txn large", "may have at most 98304"),
        ("txn long", "129 steps, and may have at most 128"),
        ("txn null", "then[0].delta: it is null"),
        ("txn /dev/zero", "at most 16777216 bytes"),
        (
            "put k --file /dev/zero",
            "a value may have at most 65536 bytes",
        ),
        ("put k v --ttl 366d", "100ms to 365d"),
        ("lease grant 900d", "100ms to 365d"),
        ("barrier b 2 --ttl 1ms", "100ms to 365d"),
        (&format!("cas k {half} --expect {half}"), "66000 bytes"),
    ] {
        bench.ask(words).expect_failure(2, why);
    }
    for command in [
        "put KEY v",
        "get KEY --stale",
        "delete KEY",
        "list KEY",
        "add KEY",
        "watch KEY --from 1",
        "export KEY",
    ] {
        let refused = bench.ask(&command.replace("KEY", &key));
        refused.expect_failure(2, "a key has 1025 bytes, and may have at most 1024");
    }
}
