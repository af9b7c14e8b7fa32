//! A cluster on a broker that refuses single messages.

use testkit::{Bench, Broker, PlainClient, SlowPath, eventually, require_mosquitto};

/// What the broker retains on this topic of the cluster.
fn retained(bench: &Bench, topic: &str) -> String {
    PlainClient::connect(&bench.url()).retained_payload(&format!("raft/default/{topic}"))
}

/// As AWS IoT Core is reported to do: by a reason code, or in MQTT 3.1.1 without an answer.
#[test]
fn retained_topics_become_right_where_the_broker_takes_one_message_a_second() {
    for (code, version) in [(Some(0x97), "5"), (None, "3.1.1")] {
        let bench = Bench::of(Broker::builder().nodelay(true).start());
        let path = SlowPath::throttling_retained(bench.mosquitto().port(), code);
        let node = |id: &str| {
            let (url, dir) = (path.url(), bench.path(id));
            bench.process(&format!(
                "node --broker {url} --insecure --id {id} --voters a,b,c --mirror door/ \
                 --mqtt-version {version} --data-dir {}",
                dir.display()
            ))
        };
        let _nodes = ["a", "b", "c"].map(node);
        bench.await_leader();
        for next in ["b", "c"] {
            bench.ask_ok(&format!("transfer {next}"));
        }
        for value in ["open", "closed"] {
            bench.ask_ok(&format!("put door/1 {value}"));
        }
        let is_right = || {
            let leader = bench.await_leader();
            let hint: serde_json::Value = retained(&bench, "leader").parse().unwrap_or_default();
            hint["leader"] == leader
                && hint["token"].is_u64()
                && retained(&bench, &format!("nodes/{leader}/status"))
                    .contains(r#""role":"leader""#)
                && retained(&bench, "kv/door/1") == "closed"
        };
        eventually!(is_right, "{}", retained(&bench, "leader"));
    }
}

/// The value before it must not go on standing for the key.
#[test]
fn a_value_above_the_brokers_limit_costs_its_topic_alone() {
    require_mosquitto!();
    let open = Bench::of(Broker::builder().nodelay(true).start());
    let limited = Bench::of(Broker::builder().line("message_size_limit 20000").start());
    let flags = format!("--voters a --mirror door/ --broker {}", limited.url());
    let node = open.launch_node("a", &flags);
    open.ask_ok("put door/1 small");
    eventually!(|| retained(&limited, "kv/door/1") == "small");
    open.ask_ok(&format!("put door/1 {}", "x".repeat(30_000)));
    node.expect_log("packet too large (0x95); raise the broker's limit");
    eventually!(|| retained(&limited, "kv/door/1").is_empty());
    open.ask_ok("put door/2 open");
    eventually!(|| retained(&limited, "kv/door/2") == "open");
    node.assert_not_logged("unavailable");
}

#[test]
fn the_doctor_finds_no_fault_and_leaves_nothing_where_retained_messages_are_throttled() {
    let bench = Bench::of(Broker::builder().nodelay(true).start());
    let url = SlowPath::throttling_retained(bench.mosquitto().port(), Some(0x97)).url();
    let words =
        format!("doctor --id a --insecure --broker {url} --election-timeout 60s --timeout 60s");
    let answer = bench.run_ok(&words);
    answer.assert_stdout_has("retained messages are kept, and removed");
    assert_eq!(retained(&bench, "nodes/a/status"), "");
}
