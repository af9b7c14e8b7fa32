//! The published limits of MQTT services.

use serde_json::Value;
use testkit::{Bench, Text};

use super::findings;

/// Nothing is connected to: there is no such host, nor a key.
#[test]
fn a_services_limits_are_known_without_a_connection() {
    let bench = Bench::without_broker();
    let ask = "doctor --service aws-iot --voters gw-1,gw-2,gw-3 --cluster plant-a";
    let url = "--broker mqtts://nowhere.invalid";
    let fits = bench.run_ok(&format!("{ask} {url}")).stdout;
    fits.assert_contains("\nthese settings fit\n");
    fits.assert_contains("    https://");
    let plain = "--broker mqtt://nowhere.invalid -o json";
    let json = bench.run(&format!("{ask} {plain}")).expect_exit(1).json();
    let faults: Vec<&Value> = findings(&json)
        .filter(|finding| finding["severity"] == "fault")
        .collect();
    assert_eq!(faults.len(), 1, "{json}");
    assert_eq!(faults[0]["check"], "tls");
    assert_eq!(faults[0]["remedy"], "--broker mqtts://HOST:8883");
    bench.run("doctor --service no-such-one").expect_exit(2);
    bench.run(&format!("{ask} --voters a/b")).expect_exit(2);
}
