//! The command, the dashboard, the metrics, their alerts and Home Assistant give the same verdict.

#![cfg(feature = "http")]

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::process::Command;

use serde_json::{Value, json};
use testkit::http::{get, port_of};
use testkit::{Bench, PATIENCE, PlainClient, Process, eventually};

const ALERTS: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../contrib/prometheus/alerts.yml"
);

/// The first verdict that a page gets after it is opened, and its sentence.
fn on_dashboard(port: u16) -> [Value; 2] {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("a connection");
    stream.set_read_timeout(Some(PATIENCE)).expect("a timeout");
    write!(
        stream,
        "GET /api/view HTTP/1.1\r\nHost: localhost:{port}\r\n\r\n"
    )
    .expect("it reads");
    let lines = BufReader::new(stream).lines().map_while(Result::ok);
    let mut views =
        lines.filter_map(|line| serde_json::from_str::<Value>(line.strip_prefix("data: ")?).ok());
    let view = views.find(|view| {
        view["cluster"]["level"]
            .as_str()
            .is_some_and(|it| it != "unknown")
    });
    ["level", "text"].map(|field| view.as_ref().expect("a verdict")["cluster"][field].clone())
}

fn in_home_assistant(bench: &Bench) -> Value {
    let health = PlainClient::connect(&bench.url()).retained_payload("raft/default/health");
    serde_json::from_str(&health).unwrap_or_default()
}

/// Has Prometheus evaluate the rules for ten minutes of this scrape.
fn assert_alerts(bench: &Bench, scrape: &str, level: &str) {
    let samples = scrape.lines().filter(|line| !line.starts_with('#'));
    let series = |(series, value)| json!({ "series": series, "values": format!("{value}x10") });
    let verdict_alert = match level {
        "ok" => None,
        "degraded" => Some("MqraftClusterDegraded"),
        _ => Some("MqraftClusterDown"),
    };
    // While the cluster is ok, no alert at all may fire.
    let names = verdict_alert.map_or(".*", |_| "MqraftCluster.*");
    let firing = verdict_alert
        .map(|name| json!({ "labels": format!("{{alertname=\"{name}\"}}"), "value": 1 }));
    let test = json!({
        "rule_files": [ALERTS],
        "tests": [{
            "interval": "1m",
            "input_series": Vec::from_iter(samples.filter_map(|line| line.rsplit_once(' ')).map(series)),
            "promql_expr_test": [{
                "expr": format!("count by (alertname) (ALERTS{{alertstate='firing', alertname=~'{names}'}})"),
                "eval_time": "10m",
                "exp_samples": Vec::from_iter(firing),
            }],
        }],
    });
    let file = bench.write("alerts_test.yml", test.to_string());
    let done = Command::new("promtool")
        .args(["test", "rules"])
        .arg(file)
        .output();
    assert!(
        done.as_ref().is_ok_and(|done| done.status.success()),
        "{level}: {done:?}"
    );
}

#[track_caller]
fn expect_everywhere(bench: &Bench, port: u16, level: &str, words: &str) {
    let (mut seen, mut scrape) = (Value::Null, String::new());
    let all_agree = || {
        let status: Value =
            serde_json::from_str(&bench.ask("status -o json").stdout).unwrap_or_default();
        let command = ["verdict", "reason"].map(|field| status[field].clone());
        let (dashboard, home) = (on_dashboard(port), in_home_assistant(bench));
        scrape = get(port, "/metrics").body;
        seen = json!([command, dashboard, home]);
        command[0] == level
            && command[1].as_str().is_some_and(|it| it.contains(words))
            && dashboard == command
            && scrape.contains(&format!("mqraft_cluster_verdict{{verdict=\"{level}\"}} 1"))
            && (home["verdict"] == level && home["problem"] == (level != "ok"))
    };
    eventually!(all_agree, "not {level} everywhere: {seen}\n{scrape}");
    assert_alerts(bench, &scrape, level);
}

#[test]
fn all_five_interfaces_agree() {
    testkit::require!(testkit::program_or_skip("promtool"));
    let bench = Bench::start();
    let start = |id: &str, flags: &str| -> Process {
        bench.launch(&format!(
            "node --id {id} --data-dir {id} --voters a,b --http 127.0.0.1:0 --homeassistant-prefix ha {flags}"
        ))
    };
    let (a, mut b) = (start("a", "--metric 1"), start("b", "--metric 2"));
    let port = port_of(&a);
    bench.await_leader();
    let _holder = bench.launch("run --name door --id a -- sleep 600");
    eventually!(|| bench.ask("service list").stdout.contains("running"));
    expect_everywhere(&bench, port, "ok", "2 of 2 voters online");

    bench.ask_ok("service drain a");
    expect_everywhere(&bench, port, "degraded", "service \"door\" runs nowhere");
    bench.ask_ok("service undrain a");

    let _standby = bench.launch("run --name door --id b -- sleep 600");
    eventually!(|| bench
        .ask("status")
        .stdout
        .contains("note: no standby can take over"));
    expect_everywhere(&bench, port, "ok", "2 of 2 voters online");
    bench
        .ask("status")
        .assert_stdout_has("give both machines `--tiebreaker broker`");

    b.kill();
    expect_everywhere(&bench, port, "down", "no quorum, 1 of 2 voters online");
}
