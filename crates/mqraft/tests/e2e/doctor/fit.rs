//! Brokers that are as they should be.

use std::time::Duration;

use doctor::{Finding, Outcome, Severity};
use raft_over_mqtt::config::Version;
use testkit::{
    Bench, Broker, Certificates, Nats, RabbitMq, Text, eventually, require, require_mosquitto,
};

use super::{
    at, doctor, enough_time, examine, findings, is_tolerated, mqtt_options, retained, retained_on,
    troubles,
};

/// Nothing to find, nothing left behind, and each check was made.
#[test]
fn a_good_broker_is_fit() {
    let bench = Bench::of(Broker::builder().nodelay(true).start());
    let words = format!(
        "doctor --id gw-1 --voters gw-1,gw-2,gw-3 --requests --mirror door/ --election-timeout 60s {} {}",
        enough_time(),
        bench.insecure()
    );
    let text = bench.run_ok(&words).stdout;
    text.assert_contains("\nfit for a node");
    let json = bench.run_ok(&format!("{words} -o json")).json();
    let report = &json["brokers"][0];
    let checks: Vec<&str> = findings(report)
        .map(|f| f["check"].as_str().unwrap())
        .collect();
    for check in [
        "connect",
        "topic",
        "will",
        "retain",
        "round-trip",
        "nagle",
        "burst",
        "payload",
        "timeouts",
    ] {
        assert!(checks.contains(&check), "{check}: {json}");
    }
    let topics: Vec<&str> = findings(report)
        .filter_map(|f| f["topic"].as_str())
        .collect();
    let expected = [
        "rpc/gw-1/gw-1",
        "rpc/all/gw-1",
        "roll/gw-1/gw-1",
        "nodes/gw-1/status",
        "leader",
        "services/_probe/gw-1",
        "rpc/gw-2/gw-1",
        "rpc/gw-3/gw-1",
        "req/gw-1",
        "req/gw-1/answer",
        "kv/_doctor/gw-1",
        "roll/all/gw-1",
    ];
    assert_eq!(
        topics,
        expected.map(|topic| format!("raft/default/{topic}"))
    );
    assert!(findings(report).all(|f| f["outcome"].is_null() || f["outcome"] == "works"));
    assert_eq!(retained(&bench.url(), None), []);
}

/// What stood there before stands there afterwards.
#[test]
fn a_status_of_before_is_put_back() {
    let bench = Bench::start();
    let mut node = bench.lone_leader();
    eventually!(|| retained(&bench.url(), None).len() == 2);
    node.kill();
    let offline = || {
        let kept = retained(&bench.url(), None);
        kept.iter().any(|(_, status)| status.contains("offline"))
    };
    eventually!(offline);
    let before = retained(&bench.url(), None);
    assert_eq!(before.len(), 2, "a will, and the leader");
    let report = examine(doctor(at(&bench.url())));
    let kept = |finding: &Finding| {
        matches!(
            finding,
            Finding::Retain {
                kept: true,
                cleared: Some(true)
            }
        )
    };
    assert!(report.findings.iter().any(kept), "{report:?}");
    assert_eq!(retained(&bench.url(), None), before);
}

/// RabbitMQ gives retained messages only to subscriptions without wildcards: a word, no fault. What stood
/// there before stands there afterwards, though no wildcard shows it.
#[test]
#[ignore = "long: .ci/campaign tests"]
fn rabbitmq_is_fit() {
    require!(testkit::rabbitmq_or_skip());
    let broker = RabbitMq::start();
    let topic = "raft/default/nodes/gw-1/status";
    let status = r#"{"v":1,"state":"offline","node":"gw-1"}"#;
    let offline = (topic.to_owned(), status.to_owned());
    leave(&broker.url(), topic, status);
    let wait = Duration::from_mins(1);
    let doctor = doctor(at(&broker.url())).voters(["gw-1", "gw-2"]);
    let report = examine(doctor.timing(wait, None).timeout(wait));
    assert!(troubles(&report).is_empty(), "{report:?}");
    let without = |finding: &Finding| matches!(finding, Finding::RetainedWithoutWildcards);
    assert!(report.findings.iter().any(without), "{report:?}");
    let untold = |finding: &Finding| matches!(finding, Finding::Topic { outcome, .. } if *outcome != Outcome::Works);
    assert!(!report.findings.iter().any(untold), "{report:?}");
    assert_eq!(retained_on(&broker.url(), topic, None), [offline]);
}

/// NATS keeps and delivers as Mosquitto does.
#[test]
fn nats_is_fit() {
    require!(testkit::nats_or_skip());
    let broker = Nats::start();
    let wait = Duration::from_mins(1);
    let doctor = doctor(at(&broker.url())).voters(["gw-1", "gw-2"]);
    let report = examine(doctor.timing(wait, None).timeout(wait));
    let noted = report.findings.iter();
    let noted =
        noted.filter(|finding| finding.severity() > Severity::Fine && !is_tolerated(finding));
    let noted: Vec<&Finding> = noted.collect();
    assert!(
        matches!(
            noted[..],
            [
                Finding::Connected {
                    version: "3.1.1",
                    ..
                },
                Finding::ReusesPacketIds,
                Finding::SendsCopies
            ]
        ),
        "{report:?}"
    );
}

fn leave(url: &str, topic: &str, payload: &'static str) {
    testkit::runtime().block_on(async {
        let (publisher, mut events) = mqtt::connect(mqtt_options(url), |_| {
            mqtt::SessionSetup::without_will("writer", Vec::new())
        })
        .expect("options that work");
        let connected = events.next().await;
        assert!(matches!(connected, Some(mqtt::Event::Connected { .. })));
        let said = publisher.publish(topic, payload.into(), mqtt::Qos::AtLeastOnce, true);
        said.expect("a session");
        publisher.disconnect().await;
    });
}

/// Both versions of MQTT, TLS, certificates and WebSockets.
#[test]
fn every_way_to_a_broker_can_be_checked() {
    require_mosquitto!();
    let dir = testkit::temp_dir();
    let certificates = Certificates::generate(dir.path());
    let broker = Broker::builder()
        .nodelay(true)
        .mutual_tls(&certificates)
        .websockets()
        .start();
    let client = certificates.client("gw-1");
    let tls =
        at(&broker.tls_url()).load_certificates(&certificates.ca, client.certificate, client.key);
    let old = at(&broker.url()).version(Version::V311);
    for mqtt in [tls, old, at(&broker.ws_url())] {
        let url = mqtt.url();
        let wait = Duration::from_mins(1);
        let report = examine(doctor(mqtt).timing(wait, None).timeout(wait));
        let faults = |finding: &&Finding| finding.severity() == Severity::Fault;
        let faults: Vec<&Finding> = report.findings.iter().filter(faults).collect();
        assert!(faults.is_empty(), "{url}: {faults:?}");
        let large = |finding: &Finding| matches!(finding, Finding::Payload { largest, needed, .. } if largest == needed);
        assert!(report.findings.iter().any(large), "{url}: {report:?}");
    }
    assert_eq!(retained(&broker.url(), None), []);
}
