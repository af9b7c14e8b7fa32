//! Tests that `mqraft doctor` reports each deliberate fault of a real broker, and nothing else.

mod configuration;
mod connection;
mod fit;
mod limits;
mod order;
mod rights;
mod running_cluster;
mod service;
mod sessions;
mod timing;

use std::time::Duration;

use doctor::{Doctor, Finding, Report, Severity};
use raft_over_mqtt::Mqtt;
use raft_over_mqtt::config::KeyRing;
use serde_json::Value;
use testkit::{Bench, is_full, sized};

/// In a sample, the timeouts are so long that a slow machine does not make the broker unfit.
fn doctor(mqtt: Mqtt) -> Doctor {
    let doctor = Doctor::new(mqtt, "raft", "default", "gw-1", KeyRing::insecure());
    let wait = Duration::from_mins(1);
    match is_full() {
        true => doctor,
        false => doctor.timing(wait, None).timeout(wait),
    }
}

/// The flag that lets the command finish its examination on a slow machine.
fn enough_time() -> &'static str {
    sized("--timeout 60s", "")
}

/// Whether a sample ignores this finding, because a slow machine can cause it.
fn is_tolerated(finding: &Finding) -> bool {
    let is_about_speed = matches!(
        finding,
        Finding::Will(Some(_))
            | Finding::RoundTrip(_)
            | Finding::Nagle { .. }
            | Finding::Payload { .. }
    );
    !is_full() && is_about_speed && finding.severity() < Severity::Fault
}

fn examine(doctor: Doctor) -> Report {
    let report = testkit::runtime().block_on(doctor.examine());
    report.expect("settings that can work")
}

fn at(url: &str) -> Mqtt {
    Mqtt::new(url).expect("a URL")
}

/// The findings that are worse than advice.
fn troubles(report: &Report) -> Vec<&Finding> {
    let all = report.findings.iter();
    all.filter(|finding| finding.severity() > Severity::Advice && !is_tolerated(finding))
        .collect()
}

/// What is retained on a broker, by a client that may read everything.
fn retained(url: &str, login: Option<(&str, &str)>) -> Vec<(String, String)> {
    retained_on(url, "#", login)
}

fn retained_on(url: &str, filter: &str, login: Option<(&str, &str)>) -> Vec<(String, String)> {
    testkit::runtime().block_on(async {
        let mut options = mqtt_options(url);
        if let Some((name, password)) = login {
            options.credentials = Some(mqtt::Credentials::new(name, password));
        }
        let marker = "test/marker";
        let mut filters = vec![(filter.to_owned(), mqtt::Qos::AtLeastOnce)];
        if filter != "#" {
            filters.push((marker.to_owned(), mqtt::Qos::AtLeastOnce));
        }
        let (publisher, mut events) = mqtt::connect(options, move |_| {
            mqtt::SessionSetup::without_will("reader", filters.clone())
        })
        .expect("options that work");
        let mut found = Vec::new();
        while let Some(event) = events.next().await {
            match event {
                mqtt::Event::Connected { .. } => publisher
                    .publish(marker, "".into(), mqtt::Qos::AtLeastOnce, false)
                    .expect("a session"),
                mqtt::Event::Message(message) if message.topic == marker => break,
                mqtt::Event::Message(message) if message.retained => {
                    let payload = String::from_utf8_lossy(&message.payload);
                    found.push((message.topic, payload.into_owned()));
                }
                mqtt::Event::Disconnected { reason, .. } => panic!("{reason}"),
                _ => {}
            }
        }
        publisher.disconnect().await;
        found.sort();
        found
    })
}

fn mqtt_options(url: &str) -> mqtt::Options {
    mqtt::Options::new(url.parse().expect("a URL"))
}

fn findings(report: &Value) -> impl Iterator<Item = &Value> {
    report["findings"].as_array().expect("findings").iter()
}

fn password_of(user: &str) -> String {
    format!("of {user}")
}

fn login(bench: &Bench, user: &str) -> String {
    let file = bench.path(&format!("{user}.password"));
    format!(
        "--username {user} --password-file {} {}",
        file.display(),
        bench.insecure()
    )
}
