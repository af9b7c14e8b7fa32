//! `--failover` on nodes. Real processes against a real Mosquitto.

use testkit::{Bench, eventually, logs_of};

#[test]
fn voters_with_different_times_form_a_cluster_and_the_shortest_decides() {
    let bench = Bench::start();
    let start =
        |id, flags| bench.process(&bench.node(id, &format!("{flags} {}", bench.insecure())));
    let mut nodes = vec![
        start("gw-1", "--failover 2m"),
        start("gw-2", "--failover 2m"),
        start("gw-3", "--failover 1m"),
    ];
    nodes[0].expect_log(
        "failover within 120s: election timeout 34s, heartbeat every 27s, leader's lease 67s, MQTT keep-alive 60s",
    );
    let told = "changing the lease to 33.737s, since gw-3 has a shorter --failover";
    eventually!(|| logs_of(&nodes).contains(told), "{}", logs_of(&nodes));
    bench.ask_ok("put door open");
    bench.ask_ok("transfer gw-1");

    nodes.pop();
    nodes.push(start("gw-3", ""));
    nodes[0].expect_log("changing the lease to 1s, since gw-3");
    bench.ask_ok("put door shut");
}

#[test]
fn a_time_that_cannot_work_is_refused_with_the_bound() {
    let bench = Bench::start();
    let node = bench.lone_node("gw-1");
    let refused = |time| bench.run(&format!("{node} --failover {time}"));
    refused("200ms").expect_failure(2, "the least is 1s");
    refused("1d").expect_failure(2, "the most is 15m");
}
