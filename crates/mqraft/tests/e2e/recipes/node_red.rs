//! Node-RED behind one address, with its flows, credentials and context.

use serde_json::{Value, json};

use super::site::{Site, installed, other, poll};

const CURL: &str = "curl -fsS -m 10 http://192.0.2.8:1880";

/// `GET /count` counts in flow and global context, and shows a credential.
fn flows() -> Value {
    let count = r#"for (const scope of [flow, global]) scope.set("a.count", (scope.get("a.count") ?? 0) + 1);
        msg.payload = [flow.get("a.count"), global.get("a.count"), env.get("PIN")].join(); return msg;"#;
    json!([
        {"id": "tab", "type": "tab", "env": [{"name": "PIN", "type": "cred"}], "credentials": {"PIN": "4711"}},
        {"id": "in", "z": "tab", "type": "http in", "url": "/count", "method": "get", "x": 1, "y": 1, "wires": [["count"]]},
        {"id": "count", "z": "tab", "type": "function", "func": count, "outputs": 1, "x": 2, "y": 1, "wires": [["out"]]},
        {"id": "out", "z": "tab", "type": "http response", "x": 3, "y": 1, "wires": []},
    ])
}

fn deploy(site: &Site) {
    let post = format!(
        "{CURL}/flows -H content-type:application/json -d '{}'",
        flows()
    );
    assert!(site.run(0, &post).is_err_and(|why| why.contains("401")));
    let login =
        "client_id=node-red-admin&grant_type=password&scope=*&username=admin&password=secret";
    let answer = site.must(0, &format!("{CURL}/auth/token -d '{login}'"));
    let answer: Value = serde_json::from_str(&answer).expect("JSON");
    site.must(
        0,
        &format!("{post} --oauth2-bearer {}", answer["access_token"]),
    );
}

fn count(site: &Site) -> String {
    let mut answer = Ok(String::new());
    let _ = poll(|| {
        answer = site.run(0, &format!("{CURL}/count"));
        answer.is_ok()
    });
    answer.expect("the flow answers")
}

#[test]
#[ignore = "needs MQRAFT_RECIPES"]
fn flows_credentials_and_context_follow_node_red() {
    let mut site = Site::new("node-red", &[], &[0]);
    let hash = format!(
        r#"cd {:?}; node -p 'require("bcryptjs").hashSync("secret", 4)'"#,
        installed().join("node-red")
    );
    site.configure("node-red.hash", &site.must(0, &hash));
    let first = site.boot();
    deploy(&site);
    assert_eq!(count(&site), "1,1,4711");
    site.await_copied("flows.json", "/count");
    assert!(poll(|| site
        .run(0, "mqraft get node-red/node-red/value/tab/a")
        .is_ok()));

    site.power_off(first);
    site.await_healthy_on(other(first));
    assert_eq!(count(&site), "2,2,4711");

    site.boot();
    assert_eq!(count(&site), "3,3,4711");
    site.move_to(first);
    assert_eq!(count(&site), "4,4,4711");
}
