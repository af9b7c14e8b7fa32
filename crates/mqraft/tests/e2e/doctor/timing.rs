//! How fast a broker is, and how long the examination takes.

use std::time::{Duration, Instant};

use doctor::Finding;
use testkit::{Answer, Bench, Broker, SlowPath, eventually, sized};

use super::{at, doctor, examine, findings, retained};

/// A broker too far away for the configured timeouts: said, with what to say instead; and with that it
/// is fit.
#[test]
fn a_slow_broker_asks_for_longer_timeouts() {
    let broker = Broker::builder().nodelay(true).start();
    let delay_ms: u32 = sized(20, 60);
    let round_trip_ms = f64::from(2 * delay_ms);
    let path = SlowPath::to(broker.port(), Duration::from_millis(delay_ms.into()));
    let bench = Bench::of(broker);
    let ask = |timeout: &str| {
        let url = path.url();
        bench.run(&format!(
            "doctor --id gw-1 --insecure --broker {url} --timeout 60s --election-timeout {timeout} -o json"
        ))
    };
    let timeouts = |answer: &Answer| {
        let json = answer.json();
        let timeouts = findings(&json["brokers"][0])
            .find(|f| f["check"] == "timeouts")
            .cloned();
        timeouts.expect("a word on timeouts")
    };
    let short = ask(&format!("{}ms", 5 * delay_ms)).expect_exit(1);
    let said = timeouts(&short);
    assert_eq!(said["severity"], "fault", "{said}");
    assert!(
        said["round_trip_ms"].as_f64() >= Some(round_trip_ms),
        "{said}"
    );
    let advised = said["recommended_ms"].as_f64().expect("a number");
    assert!(advised >= 10.0 * round_trip_ms, "{said}");
    let remedy = said["remedy"].as_str().expect("a remedy");
    assert!(
        remedy.contains(&format!("--election-timeout {advised}ms")),
        "{said}"
    );
    // In a sample, the machine may be much busier during the second examination.
    let margin_ms = sized(10_000.0, 0.0);
    let enough = ask(&format!("{}ms", advised + margin_ms)).expect_exit(0);
    // Comfortable, unless the machine was slower this time.
    assert_ne!(timeouts(&enough)["severity"], "fault");
}

/// The clock of the keep alive: how late the broker tells of a client that says nothing more.
#[test]
fn a_silent_clients_will_is_waited_for_if_asked() {
    let broker = Broker::builder().nodelay(true).start();
    let mqtt = at(&broker.url()).keep_alive(Duration::from_secs(1));
    let wait = Duration::from_mins(1);
    let report = examine(doctor(mqtt).thorough(true).timeout(wait));
    let after = report.findings.iter().find_map(|finding| match finding {
        Finding::SilentWill { after, .. } => Some(*after),
        _ => None,
    });
    let after = after.expect("it was looked at").expect("it came");
    assert!(
        after >= Duration::from_secs(1) && after < testkit::time_limit(Duration::from_secs(12)),
        "{after:?}"
    );
}

/// The examination ends when its time is over, says what it left out, and leaves nothing behind.
#[test]
fn it_ends_in_time() {
    let _turn = testkit::Turn::timed();
    let broker = Broker::builder().nodelay(true).start();
    let path = SlowPath::to(broker.port(), Duration::from_millis(100));
    let given = Duration::from_millis(2_500);
    let since = Instant::now();
    let report = examine(doctor(at(&path.url())).timeout(given));
    let took = since.elapsed();
    // Its connections may still be on their way out.
    assert!(
        took < testkit::time_limit(given + Duration::from_secs(3)),
        "{took:?}"
    );
    let left_out = |finding: &Finding| matches!(finding, Finding::NoTime(_));
    assert!(report.findings.iter().any(left_out), "{report:?}");
    assert!(!report.is_complete());
    let clean = || retained(&broker.url(), None).is_empty();
    eventually!(clean);
}
