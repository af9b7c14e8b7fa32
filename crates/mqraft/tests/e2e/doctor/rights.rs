//! Rights that the access list of a broker does not give.

use std::time::Duration;

use doctor::{Access, Finding, Outcome, Purpose, Right, Rights, Severity};
use raft_over_mqtt::config::Version;
use testkit::{Broker, SlowPath, require_mosquitto, sample};

use super::{at, doctor, examine, retained};

/// Without any one line of the access list, that topic is named, and no other.
#[test]
fn each_missing_right_is_named() {
    require_mosquitto!();
    let rights = Rights::new("raft", "default").unwrap();
    let rights = rights.requests(true).mirror(true);
    let rights = rights.node("gw-1").unwrap();
    let refused = || Outcome::PublishRefused(String::new());
    let expected = |right: &Right| -> Vec<(Purpose, Outcome)> {
        let Right { access, filter } = right;
        let short = filter.strip_prefix("raft/default/").unwrap();
        match (access, short) {
            (Access::Read, "rpc/all/+") => vec![(Purpose::Broadcast, Outcome::NotReadable)],
            (Access::Read, "rpc/gw-1/+") => vec![(Purpose::Own, Outcome::NotReadable)],
            (Access::Write, "rpc/+/gw-1") => vec![
                (Purpose::Own, refused()),
                (Purpose::Broadcast, refused()),
                (Purpose::Peer, refused()),
            ],
            (Access::Read, "roll/all/+") => vec![(Purpose::Roll, Outcome::NotReadable)],
            (Access::Read, "roll/gw-1/+") => vec![(Purpose::OwnRoll, Outcome::NotReadable)],
            (Access::Write, "roll/+/gw-1") => {
                vec![(Purpose::OwnRoll, refused()), (Purpose::Roll, refused())]
            }
            (Access::Read, "nodes/+/status") => vec![(Purpose::Status, Outcome::NotReadable)],
            (Access::Write, "nodes/gw-1/status") => vec![(Purpose::Status, refused())],
            (Access::ReadWrite, "leader") => vec![(Purpose::Leader, refused())],
            (Access::Write, "services/#") => vec![(Purpose::Services, refused())],
            (Access::Read, "req/+") => vec![(Purpose::Requests, Outcome::NotReadable)],
            // Whether requests can be read is told by one's own.
            (Access::Write, "req/+/#") => {
                vec![
                    (Purpose::Requests, Outcome::NotTold),
                    (Purpose::Answers, refused()),
                ]
            }
            (Access::ReadWrite, "kv/#") => vec![(Purpose::Mirror, refused())],
            // Only consumers use this topic, and they warn by themselves.
            (Access::ReadWrite, "consumers/+") => vec![],
            other => panic!("a right without a test: {other:?}"),
        }
    };
    for missing in sample(4, &rights) {
        let others = rights.iter().filter(|right| *right != missing);
        let broker = Broker::builder()
            .nodelay(true)
            .user("gw-1", "p")
            .user("admin", "p")
            .acl(&format!(
                "user admin\ntopic readwrite #\n{}",
                acl("gw-1", others)
            ))
            .start();
        let mqtt = at(&broker.url()).credentials("gw-1", "p");
        let wait = Duration::from_mins(1);
        let doctor = doctor(mqtt)
            .requests(true)
            .mirror(true)
            .voters(["gw-1", "gw-2"]);
        let report = examine(doctor.timing(wait, None));
        let mut found: Vec<(Purpose, Outcome)> = Vec::new();
        for finding in &report.findings {
            match finding {
                Finding::Topic {
                    outcome: Outcome::Works,
                    ..
                } => {}
                Finding::Topic {
                    purpose,
                    outcome: Outcome::PublishRefused(_),
                    ..
                } => {
                    found.push((*purpose, refused()));
                }
                Finding::Topic {
                    purpose, outcome, ..
                } => found.push((*purpose, outcome.clone())),
                other => assert_ne!(other.severity(), Severity::Fault, "{missing:?}: {other:?}"),
            }
        }
        assert_eq!(found, expected(missing), "{missing:?}: {report:?}");
        let is_needed = missing.filter.contains("/rpc/");
        assert_eq!(
            report.severity() == Severity::Fault,
            is_needed,
            "{missing:?}: {report:?}"
        );
        assert_eq!(
            retained(&broker.url(), Some(("admin", "p"))),
            [],
            "{missing:?}"
        );
    }
}

/// AWS IoT Core closes the connection in place of a refusal.
#[test]
fn a_subscription_on_which_the_broker_hangs_up_is_named() {
    const FORBIDDEN: &str = "raft/default/roll/all/+";
    let is_forbidden = |packet: &[u8]| {
        let filter = FORBIDDEN.as_bytes();
        packet[0] >> 4 == 8 && packet.windows(filter.len()).any(|bytes| bytes == filter)
    };
    let broker = Broker::builder().nodelay(true).start();
    let path = SlowPath::hanging_up_at(broker.port(), is_forbidden, &[]);
    let report = examine(doctor(at(&path.url())));
    let refused = report.findings.iter().filter_map(|finding| match finding {
        Finding::Topic {
            topic,
            outcome: Outcome::SubscribeRefused,
            ..
        } => Some(topic.as_str()),
        _ => None,
    });
    assert_eq!(refused.collect::<Vec<_>>(), [FORBIDDEN], "{report:?}");
    let is_end = |finding: &Finding| matches!(finding, Finding::NotConnected(_));
    assert!(!report.findings.iter().any(is_end), "{report:?}");
}

fn acl<'a>(user: &str, rights: impl Iterator<Item = &'a Right>) -> String {
    let line = |right: &Right| {
        let access = match right.access {
            Access::Read => "read",
            Access::Write => "write",
            Access::ReadWrite => "readwrite",
        };
        format!("topic {access} {}\n", right.filter)
    };
    let lines: String = rights.map(line).collect();
    format!("user {user}\n{lines}")
}

/// MQTT 3.1.1 does not say what it drops: both rights are named.
#[test]
fn without_mqtt_5_a_loss_is_seen_by_what_does_not_come_back() {
    require_mosquitto!();
    let broker = Broker::builder()
        .nodelay(true)
        .user("gw-1", "p")
        .acl("user gw-1\ntopic readwrite raft/default/rpc/#\ntopic readwrite raft/default/roll/#\ntopic read raft/default/nodes/+/status\n")
        .start();
    let mqtt = at(&broker.url())
        .credentials("gw-1", "p")
        .version(Version::V311);
    let report = examine(doctor(mqtt));
    let status = |finding: &Finding| {
        matches!(
            finding,
            Finding::Topic {
                purpose: Purpose::Status,
                outcome: Outcome::Lost,
                ..
            }
        )
    };
    assert!(report.findings.iter().any(status), "{report:?}");
    let leader = |finding: &Finding| {
        matches!(
            finding,
            Finding::Topic {
                purpose: Purpose::Leader,
                outcome: Outcome::NotTold,
                ..
            }
        )
    };
    assert!(report.findings.iter().any(leader), "{report:?}");
}

/// Nodes that have no list of voters find each other by their statuses.
#[test]
fn without_its_status_only_a_node_that_names_its_voters_is_fit() {
    require_mosquitto!();
    let allowed = ["rpc/#", "roll/#", "leader", "services/#"];
    let acl = allowed.map(|filter| format!("topic readwrite raft/default/{filter}\n"));
    let broker = Broker::builder().nodelay(true).acl(&acl.concat()).start();
    for (auto, severity) in [(false, Severity::Warning), (true, Severity::Fault)] {
        let wait = Duration::from_mins(1);
        let report = examine(doctor(at(&broker.url())).auto(auto).timing(wait, None));
        assert_eq!(report.severity(), severity, "{report:?}");
    }
}

/// A node stops publishing on `leader`, but not its status.
#[test]
fn a_topic_that_ends_sessions_is_a_fault_only_where_a_node_cannot_leave_it_out() {
    fn publishes(packet: &[u8], level: &[u8]) -> bool {
        packet[0] >> 4 == 3 && packet.windows(level.len()).any(|bytes| bytes == level)
    }
    type Forbids = fn(&[u8]) -> bool;
    let table: [(Forbids, Severity); 2] = [
        (|packet| publishes(packet, b"/leader"), Severity::Warning),
        (|packet| publishes(packet, b"/status"), Severity::Fault),
    ];
    for (forbids, severity) in table {
        let broker = Broker::builder().nodelay(true).start();
        let path = SlowPath::hanging_up_at(broker.port(), forbids, &[0xE0, 1, 0x87]);
        let wait = Duration::from_mins(1);
        let report = examine(doctor(at(&path.url())).timing(wait, None).timeout(wait));
        assert_eq!(report.severity(), severity, "{report:?}");
    }
}
