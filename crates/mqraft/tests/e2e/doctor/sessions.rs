//! Brokers that are particular about client ids, the number of sessions, or the version of MQTT.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use doctor::{Finding, Severity};
use testkit::{Broker, require_mosquitto};

use super::{at, doctor, examine, troubles};

/// A broker may let in certain client ids alone: the one that is given to the node counts here, too, also
/// where there is one session for each.
#[test]
fn a_broker_that_asks_for_client_ids_is_fit_for_who_has_one() {
    require_mosquitto!();
    let prefixes = "clientid_prefixes plant-";
    let broker = Broker::builder().nodelay(true).line(prefixes).start();
    let drawn = examine(doctor(at(&broker.url())));
    assert_eq!(drawn.severity(), Severity::Fault, "{drawn:?}");
    let free = testkit::temp_dir();
    for one_session in [false, true] {
        let given = at(&broker.url()).client_id("plant-gw-1");
        let wait = Duration::from_mins(1);
        let doctor = doctor(given).timing(wait, None).timeout(wait);
        let report = examine(doctor.one_session(one_session).data_dir(free.path()));
        assert!(troubles(&report).is_empty(), "{one_session}: {report:?}");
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
    }
    assert!(
        !broker.log().contains("already connected"),
        "no session took another's place"
    );
}

/// What a gate before a broker does with a client.
enum Gate {
    Open,
    /// Nothing, as amqtt at MQTT 5.
    Silent,
    /// Answers so and hangs up.
    Refuse(&'static [u8]),
}

/// A way to a broker through a gate, which is told the protocol level and how many clients are inside.
fn gated(broker: u16, gate: fn(u8, usize) -> Gate) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("mqtt://{}", listener.local_addr().expect("an address"));
    let inside = Arc::new(AtomicUsize::new(0));
    std::thread::spawn(move || {
        for client in listener.incoming() {
            let (client, inside) = (client.expect("a client"), Arc::clone(&inside));
            std::thread::spawn(move || pass(client, broker, gate, &inside));
        }
    });
    url
}

fn pass(mut client: TcpStream, broker: u16, gate: fn(u8, usize) -> Gate, inside: &AtomicUsize) {
    let mut connect = [0; 4096];
    let length = client.read(&mut connect).unwrap_or_default();
    let name = connect.windows(4).position(|bytes| bytes == b"MQTT");
    let level = connect[name.expect("a CONNECT") + 4];
    match gate(level, inside.load(Ordering::SeqCst)) {
        Gate::Open => {}
        Gate::Silent => return drop(client.read(&mut connect)),
        Gate::Refuse(answer) => return drop(client.write_all(answer)),
    }
    inside.fetch_add(1, Ordering::SeqCst);
    let mut server = TcpStream::connect(("127.0.0.1", broker)).expect("the broker");
    for socket in [&client, &server] {
        socket.set_nodelay(true).expect("a socket");
    }
    server.write_all(&connect[..length]).expect("the broker");
    let mut from = server.try_clone().expect("a socket");
    let mut to = client.try_clone().expect("a socket");
    let back = std::thread::spawn(move || {
        let _ = std::io::copy(&mut from, &mut to);
        let _ = to.shutdown(Shutdown::Both);
    });
    let _ = std::io::copy(&mut client, &mut server);
    let _ = server.shutdown(Shutdown::Both);
    let _ = back.join();
    inside.fetch_sub(1, Ordering::SeqCst);
}

/// RabbitMQ's `max-connections` refuses the second session of a user, where Mosquitto ends the first.
#[test]
fn a_broker_that_refuses_a_second_session_is_fit() {
    let broker = Broker::builder().nodelay(true).start();
    let url = gated(broker.port(), |_, inside| match inside {
        0 => Gate::Open,
        _ => Gate::Refuse(&[0x20, 3, 0, 0x97, 0]),
    });
    let report = examine(doctor(at(&url)));
    assert!(report.severity() < Severity::Fault, "{report:?}");
    let is_told = |finding: &Finding| matches!(finding, Finding::OneSession);
    assert!(report.findings.iter().any(is_told), "{report:?}");
}

#[test]
fn a_broker_that_is_silent_to_mqtt_5_is_told() {
    let broker = Broker::builder().nodelay(true).start();
    let url = gated(broker.port(), |level, _| match level {
        5 => Gate::Silent,
        _ => Gate::Open,
    });
    let report = examine(doctor(at(&url)).timeout(Duration::from_secs(30)));
    assert!(report.severity() < Severity::Fault, "{report:?}");
    let is_told = |finding: &Finding| matches!(finding, Finding::SilentToVersion5(_));
    assert!(report.findings.iter().any(is_told), "{report:?}");
}
