//! The legacy fleet and Home Assistant, from the command line.

use testkit::{Bench, Text};

/// The device of a cluster can be removed when none of its nodes runs any more, and more than once.
#[test]
fn a_device_is_removed() {
    let mut bench = Bench::start();
    let remove = format!(
        "homeassistant remove --cluster plant-a {}",
        bench.insecure()
    );
    for _ in 0..2 {
        let removed = bench.run_ok(&remove);
        assert_eq!(removed.stdout, "plant-a is removed from Home Assistant\n");
    }
    let log = bench.broker().log();
    log.assert_contains("homeassistant/device/raft-plant-a-");
}

/// A prefix that cannot stand in a topic is named at the start.
#[test]
fn a_wrong_prefix_is_named() {
    let bench = Bench::at("mqtt://127.0.0.1:1".to_owned());
    bench.write("node.toml", "[legacy]\nprefix = 'Plant +'\n");
    let cases = [
        (
            "--config node.toml",
            "legacy prefix \"Plant +\": it holds no '+'",
        ),
        (
            "--homeassistant-prefix $x",
            "Home Assistant prefix \"$x\": it does not begin",
        ),
    ];
    for (wrong, why) in cases {
        let node = format!("{} {wrong}", bench.lone_node("gw-1"));
        bench.run(&node).expect_failure(2, why);
    }
    assert!(!bench.path("gw-1").exists(), "nothing was made");
}
