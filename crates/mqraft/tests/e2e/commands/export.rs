//! `mqraft export`, `import` and `put --ttl`.

use serde_json::json;
use testkit::{Bench, Text, eventually, sized};

#[test]
fn keys_move_to_another_cluster() {
    let bench = Bench::start();
    let _from = bench.lone_leader();
    let to = bench.launch_node("b", "--cluster b --voters b");
    // More than one transaction holds, by number and by size.
    let small = (0..300).map(|n| json!({ "key": format!("n/{n:03}"), "value": format!("{n}\n") }));
    let large = (0..3).map(|n| json!({ "key": format!("z/{n}"), "value": "x".repeat(65_536) }));
    let binary = json!({ "key_base64": "/w==", "value_base64": "/gA=" });
    let lines: String = small
        .chain(large)
        .chain([binary])
        .map(|line| format!("{line}\n"))
        .collect();
    bench.write("keys", &lines);
    bench
        .ask_ok("import keys")
        .assert_stdout_has("304 created, 0 replaced, 0 unchanged");
    assert!(bench.ask_ok("export").stdout == lines);

    bench.ask_ok("put n/ttl soon --ttl 1h");
    bench.write("some", bench.ask_ok("export n/").stdout);
    to.expect_log("became leader");
    bench
        .ask_ok("import some --cluster b")
        .assert_stdout_has("301 created");
    bench
        .ask_ok("import some --cluster b")
        .assert_stdout_has("0 created, 0 replaced, 301 unchanged");
    let left = bench.ask_ok("export n/ttl --cluster b").json()["ttl_ms"].as_u64();
    assert!(
        (Some(3_000_000)..=Some(3_600_000)).contains(&left),
        "{left:?}"
    );
}

#[test]
fn an_import_that_is_refused_writes_nothing() {
    let bench = Bench::start();
    let _node = bench.lone_leader();
    bench.ask_ok("put door open");
    let first = r#"{"key":"a","value":"1"}"#;
    for (second, code, why) in [
        (r#"{"key":"b","value":null}"#, 2, "keys, line 2"),
        ("{“key”:“b”}", 2, "keys, line 2"),
        (
            r#"{"key":"door","value":"shut"}"#,
            1,
            "first \"door\"; nothing was imported, and --overwrite",
        ),
    ] {
        bench.write("keys", format!("{first}\n{second}\n"));
        bench.ask("import keys").expect_failure(code, why);
        assert_eq!(bench.ask_ok("list").stdout, "door\topen\n");
    }
    let done = bench.ask_ok("import keys --overwrite -o json").json();
    assert_eq!(
        (&done["created"], &done["replaced"]),
        (&json!(1), &json!(1))
    );
    assert_eq!(bench.ask_ok("get door").stdout, "shut");
    bench.ask_ok("import").assert_stdout_has("0 created");
}

#[test]
fn a_key_expires_and_leaves_no_leases_behind() {
    let bench = Bench::start();
    let _node = bench.lone_leader();
    let own = bench.ask_ok("lease grant 1h").stdout;
    bench.ask_ok(&format!("put alive 0 --lease {own}"));
    bench.ask_ok("put other 0 --lease 0");
    for _ in 0..3 {
        bench.ask_ok("put alive 1 --ttl 1h");
    }
    let leases = bench.ask_ok("lease list").stdout;
    leases.assert_contains(&own);
    assert_eq!(leases.lines().count(), 2, "{leases}");
    assert_eq!(bench.ask_ok("list").stdout, "alive\t1\nother\t0\n");

    // The lease has to last from its grant until the put.
    bench.ask_ok(&format!("put alive 2 --ttl {}", sized("3s", "200ms")));
    eventually!(|| bench.ask("get alive").code == Some(1), "it stays");
    assert_eq!(bench.ask_ok("lease list").stdout, own);
    bench
        .ask("put _/lock/x 1 --ttl 1h")
        .expect_failure(1, "belong to the cluster");
}
