//! Limits of a broker: what it does not keep, does not take, or loses.

use std::time::Duration;

use doctor::{Finding, Severity};
use testkit::{Broker, SlowPath, require_mosquitto};

use super::{at, doctor, examine, troubles};

/// A broker's own limits, each found and named.
#[test]
fn each_limit_of_a_broker_is_found() {
    let _turn = testkit::Turn::timed();
    require_mosquitto!();
    type IsIt = fn(&Finding) -> bool;
    let limited: IsIt = |finding| matches!(finding, Finding::Payload { largest, .. } if (46_000..=50_000).contains(largest));
    let announced: IsIt = |finding| {
        matches!(
            finding,
            Finding::PacketLimit {
                max: 50_000,
                announced: true
            }
        )
    };
    let table: [(&str, &[IsIt]); 5] = [
        (
            "retain_available false",
            &[|finding| matches!(finding, Finding::Retain { kept: false, .. })],
        ),
        // A node does without QoS 1.
        ("max_qos 0", &[]),
        ("message_size_limit 50000", &[limited]),
        ("max_packet_size 50000", &[limited, announced]),
        ("set_tcp_nodelay false", &[Finding::is_slowed_by_nagle]),
    ];
    for (line, planted) in table {
        let broker = Broker::builder().nodelay(true).line(line).start();
        let wait = Duration::from_mins(1);
        let report = examine(doctor(at(&broker.url())).timing(wait, None).timeout(wait));
        for is_it in planted {
            let found = report.findings.iter().any(is_it);
            assert!(found, "{line}: {report:?}");
        }
        let others = troubles(&report).into_iter();
        let others: Vec<&Finding> = others
            .filter(|finding| !planted.iter().any(|is_it| is_it(finding)))
            .collect();
        assert!(others.is_empty(), "{line}: {others:?}");
    }
}

/// Some brokers do not say how much they take, and hang up at more: a cluster finds out and keeps below.
#[test]
fn a_limit_that_ends_sessions_is_found() {
    let broker = Broker::builder().nodelay(true).start();
    let path = SlowPath::hanging_up_above(broker.port(), 20_480);
    let wait = Duration::from_mins(1);
    let report = examine(doctor(at(&path.url())).timing(wait, None).timeout(wait));
    let found = |finding: &Finding| match finding {
        Finding::PacketLimit { max, announced } => !announced && (19_000..=20_480).contains(max),
        _ => false,
    };
    assert!(report.findings.iter().any(found), "{report:?}");
    assert!(troubles(&report).is_empty(), "{report:?}");
}

/// What is lost of a burst is counted.
#[test]
fn a_burst_beyond_a_brokers_queue_is_seen() {
    let broker = Broker::builder().nodelay(true).start();
    let path = SlowPath::dropping_bursts(broker.port(), 100);
    let wait = Duration::from_mins(1);
    let report = examine(doctor(at(&path.url())).timing(wait, None).timeout(wait));
    let lost = |finding: &Finding| matches!(finding, Finding::Burst { sent, arrived, .. } if arrived < sent);
    assert!(report.findings.iter().any(lost), "{report:?}");
    assert!(report.severity() <= Severity::Warning, "{report:?}");
}

/// Frames go at QoS 0: where such are lost and others are not, that is what is said.
#[test]
fn a_broker_without_qos_0_is_found() {
    let broker = Broker::builder().nodelay(true).start();
    let path = SlowPath::dropping_qos_0(broker.port());
    let report = examine(doctor(at(&path.url())));
    let none = |finding: &Finding| matches!(finding, Finding::RoundTrip(trip) if trip.samples == 0 && trip.lost > 0);
    assert!(report.findings.iter().any(none), "{report:?}");
    assert_eq!(report.severity(), Severity::Fault);
}
