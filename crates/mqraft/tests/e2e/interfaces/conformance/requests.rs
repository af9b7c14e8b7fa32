//! Locks and transactions as JSON requests: rights, expiry and copies, alike over MQTT and HTTP.

use serde_json::{Value, json};
use testkit::{Bench, PATIENCE, sized, wait_for};

use super::{OPERATOR, has, node, over_http, over_mqtt, service};

/// Runs the story over each way, on a cluster of its own.
fn over_both(rights: &str, story: impl Fn(&Bench, &dyn Fn(Value) -> Value)) {
    for is_mqtt in [true, false] {
        let bench = Bench::start();
        let (_node, port) = node(&bench, rights);
        story(&bench, &|request| match is_mqtt {
            true => over_mqtt(&bench, &request),
            false => over_http(port, &request),
        });
    }
}

fn lock(owner: &str, seconds: u64) -> Value {
    json!({ "op": "lock", "name": "pass", "owner": owner, "seconds": seconds })
}

#[test]
fn rights_end_with_the_listed_prefixes() {
    over_both("", |bench, ask| {
        let run = |words: &str| {
            bench
                .run(&format!("{words} {}", bench.insecure()))
                .expect_exit(0)
        };
        let lease = run("lease grant 10m").stdout;
        run(&format!("put pass/leased x --lease {lease}"));
        for request in [
            json!({ "op": "lock", "name": "press", "owner": "plc", "seconds": 5 }),
            json!({ "op": "resign", "name": "press", "owner": "plc" }),
            json!({ "op": "txn", "else": [{ "put": "lamp", "value": "on" }] }),
            json!({ "op": "txn", "then": [{ "delete": "pass/", "prefix": true }] }),
            json!({ "op": "transfer" }),
            json!({ "op": "leases" }),
            json!({ "op": "stop", "name": "pass" }),
            json!({ "op": "move", "name": "pass" }),
            json!({ "op": "drain", "machine": "gw-1" }),
        ] {
            assert_eq!(ask(request.clone())["error"], "forbidden", "{request}");
        }
        assert_eq!(run("get pass/leased").stdout.trim_end(), "x");
    });
}

#[test]
fn the_right_for_one_service_allows_no_other_and_no_drain() {
    over_both("--request-write _/service/pump/", |bench, ask| {
        let _site = service(bench);
        assert_eq!(
            ask(json!({ "op": "stop", "name": "pump" }))["ordered"],
            true
        );
        let state = || ask(json!({ "op": "services" }))["services"][0]["state"].clone();
        assert!(wait_for(PATIENCE, || state() == "stopped"));
        for request in [
            json!({ "op": "stop", "name": "pumps" }),
            json!({ "op": "drain", "machine": "site-a" }),
        ] {
            assert_eq!(ask(request.clone())["error"], "forbidden", "{request}");
        }
    });
}

#[test]
fn a_lock_passes_on_when_its_owner_stops_asking_and_leaves_no_lease() {
    over_both(OPERATOR, |_, ask| {
        let first = ask(lock("a", 600));
        let second = ask(lock("b", 600));
        assert!(
            has(&second, &json!({ "held": false, "ahead": 1 })),
            "{second}"
        );
        let renewed = ask(lock("a", sized(3, 1)));
        assert_eq!(renewed, first, "a renewal keeps the token");
        assert!(wait_for(PATIENCE, || ask(lock("b", 600))["held"] == true));
        assert!(second["token"].as_u64() > first["token"].as_u64());
        let unlock = json!({ "op": "unlock", "name": "pass", "owner": "b" });
        assert_eq!(ask(unlock.clone())["released"], true);
        assert_eq!(ask(unlock)["released"], false);
        assert!(wait_for(
            PATIENCE,
            || ask(json!({ "op": "leases" }))["count"] == 0
        ));
    });
}

#[test]
fn a_copy_of_a_transaction_runs_neither_branch() {
    over_both("", |_, ask| {
        let add = json!([{ "add": "pass/count" }]);
        for (id, is_absent) in [("1", true), ("2", false)] {
            let condition = json!([{ "key": "pass/count", "absent": true }]);
            let request =
                json!({ "op": "txn", "id": id, "if": condition, "then": add, "else": add });
            let first = ask(request.clone());
            assert!(
                has(&first, &json!({ "succeeded": is_absent, "results": [{}] })),
                "{first}"
            );
            let copy = ask(request);
            assert!(
                has(&copy, &json!({ "succeeded": is_absent, "repeated": true })),
                "{copy}"
            );
        }
        assert_eq!(
            ask(json!({ "op": "get", "key": "pass/count" }))["value"],
            "2"
        );
    });
}

/// A broker or a bridge may bring a message again, after its sender has taken the lock anew.
#[test]
fn a_late_copy_of_an_unlock_releases_nothing() {
    let bench = Bench::start();
    let _node = node(&bench, "");
    let ask = |request: &Value| over_mqtt(&bench, request);
    let unlock = json!({ "op": "unlock", "name": "pass", "owner": "a", "id": "7" });
    ask(&lock("a", 600));
    assert_eq!(ask(&unlock)["released"], true);
    assert_eq!(ask(&lock("a", 600))["held"], true);
    assert_eq!(ask(&unlock)["repeated"], true);
    assert_eq!(ask(&lock("b", 600))["held"], false);
    let refused = bench.ask("lock pass --no-wait -- true");
    refused.expect_failure(1, "held by \"a\"");
}
