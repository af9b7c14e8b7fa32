//! RabbitMQ and NATS as test benches: they speak MQTT, run several at once and leave nothing behind.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use testkit::{Nats, RabbitMq, nats_or_skip, rabbitmq_or_skip, require};

/// CONNECT of MQTT 3.1.1 with a clean session and the client id "t".
const CONNECT: &[u8] = b"\x10\x0d\x00\x04MQTT\x04\x02\x00\x05\x00\x01t";
const ACCEPTED: [u8; 4] = [0x20, 2, 0, 0];

fn admits_a_client(port: u16) -> bool {
    let mut answer = [0; 4];
    let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("connect");
    stream
        .set_read_timeout(Some(Duration::from_secs(20)))
        .expect("a timeout");
    stream.write_all(CONNECT).expect("send CONNECT");
    stream.read_exact(&mut answer).is_ok() && answer == ACCEPTED
}

#[test]
#[ignore = "long: .ci/campaign tests"]
fn rabbitmq_runs_several_at_once_and_restarts_on_its_port() {
    require!(rabbitmq_or_skip());
    let other = std::thread::spawn(RabbitMq::start);
    let mut broker = RabbitMq::start();
    let other = other.join().expect("a second broker");
    assert!(admits_a_client(broker.port()) && admits_a_client(other.port()));
    let port = broker.port();
    broker.kill();
    assert!(TcpStream::connect(("127.0.0.1", port)).is_err());
    broker.restart();
    assert_eq!(broker.port(), port);
    assert!(admits_a_client(port), "{}", broker.log());
}

#[test]
fn nats_runs_several_at_once_and_restarts_on_its_port() {
    require!(nats_or_skip());
    let (mut broker, other) = (Nats::start(), Nats::start());
    assert!(admits_a_client(broker.port()) && admits_a_client(other.port()));
    let port = broker.port();
    broker.kill();
    assert!(TcpStream::connect(("127.0.0.1", port)).is_err());
    broker.restart();
    assert_eq!(broker.port(), port);
    assert!(admits_a_client(port), "{}", broker.log());
}
