//! The same day of a cluster on each kind of broker that people have: writes large and small, a
//! follower that was away, a leader that dies, clients that know nothing but MQTT, and the doctor.

use std::time::{Duration, Instant};

use raft_over_mqtt::Client;
use serde_json::Value;
use testkit::{
    Bench, Broker, Nats, PATIENCE, PlainClient, Process, RabbitMq, SlowPath, Text, VOTERS,
    eventually, nats_or_skip, rabbitmq_or_skip, require_mosquitto, runtime,
};

const CLIENTS: usize = 4;
const WRITES_OF_EACH: usize = 50;

/// What rumqttd's sample configuration allows.
const SMALL_PACKETS: usize = 20_480;

#[test]
fn on_the_default_broker() {
    let broker = Broker::start();
    a_day_of_a_cluster("default", broker.url());
}

#[test]
fn on_mosquitto_with_small_packets() {
    require_mosquitto!();
    let limit = format!("max_packet_size {SMALL_PACKETS}");
    let broker = Broker::builder().line(&limit).start();
    a_day_of_a_cluster("Mosquitto, small packets", broker.url());
}

#[test]
fn on_a_broker_that_hangs_up_at_large_packets() {
    let broker = Broker::start();
    let path = SlowPath::hanging_up_above(broker.port(), SMALL_PACKETS);
    a_day_of_a_cluster("hangs up", path.url());
}

#[test]
fn on_rabbitmq() {
    let _turn = testkit::Turn::heavy();
    if rabbitmq_or_skip() {
        let broker = RabbitMq::start();
        a_day_of_a_cluster("RabbitMQ", broker.url());
    }
}

#[test]
fn on_nats() {
    if nats_or_skip() {
        let broker = Nats::start();
        a_day_of_a_cluster("NATS", broker.url());
    }
}

/// What a cluster does, in the order in which it goes wrong on a broker that is new to it.
fn a_day_of_a_cluster(broker: &str, address: String) {
    let bench = Bench::at(address);
    let mut clock = Clock(broker, Instant::now());

    let ids = VOTERS.split(',');
    let mut nodes: Vec<_> = ids.clone().map(|id| start(&bench, id)).collect();
    let leader = bench.await_leader();
    clock.lap("the first leader");

    let away = ids.clone().position(|id| id != leader).expect("a follower");
    nodes[away].kill();
    write(&bench);
    clock.lap("the writes");
    nodes[away] = start(&bench, ids.clone().nth(away).expect("its name"));
    eventually!(|| all_agree(&bench), "{}", said(&nodes));
    clock.lap("a follower was away");

    let leader = bench.await_leader();
    let leader = ids.clone().position(|id| id == leader);
    nodes[leader.expect("one of three")].kill();
    let put = format!("put after yes {}", bench.insecure());
    bench.run_ok(&put);
    clock.lap("the leader was killed, and a write");
    read(&bench);
    clock.lap("the reads");

    // Two clients, so that a late answer to a repeated put is not taken for the answer to the get.
    let put = ask(
        &bench,
        "switch",
        r#"{"op":"put","key":"door/1","value":"open"}"#,
    );
    assert_eq!(put["applied"], true, "{put}");
    let get = ask(&bench, "panel", r#"{"op":"get","key":"door/1"}"#);
    assert_eq!(get["value"], "open", "{get}");
    clock.lap("requests");
    let mirrored = listen(&bench, "kv/door/1").receive(PATIENCE);
    assert_eq!(mirrored.expect("a message").payload, "open");
    clock.lap("the mirror");

    // The doctor also judges the round trip, which is long on a busy machine.
    let limits = testkit::sized("--election-timeout 60s --timeout 60s", "");
    bench.ask_ok(&format!("doctor --id gw-4 --voters {VOTERS} {limits}"));
    clock.lap("the doctor");

    // Neither of the doctor, nor of a broker that could not reach the leader that was killed.
    let said = said(&nodes);
    for complaint in [
        "of another cluster",
        "with the same name and cluster key",
        "refused a message",
    ] {
        said.assert_lacks(complaint);
    }
}

/// Tells how long each step took.
struct Clock<'a>(&'a str, Instant);

impl Clock<'_> {
    fn lap(&mut self, step: &str) {
        println!("{}: {step}: {:.1?}", self.0, self.1.elapsed());
        self.1 = Instant::now();
    }
}

fn start(bench: &Bench, id: &str) -> Process {
    let flags = format!(
        "--requests --request-write door/ --mirror door/ {}",
        bench.insecure()
    );
    bench.process(&bench.node(id, &flags))
}

fn said(nodes: &[Process]) -> String {
    nodes.iter().map(Process::log).collect()
}

/// Whether three nodes have applied the same.
fn all_agree(bench: &Bench) -> bool {
    let status = bench.ask("status -o json");
    let Ok(status) = serde_json::from_str::<Value>(&status.stdout) else {
        return false;
    };
    let nodes = status["nodes"].as_array().expect("a list");
    let applied = |node: &Value| {
        (
            node["applied_index"].clone(),
            node["applied_digest"].clone(),
        )
    };
    nodes.len() == 3 && nodes.iter().all(|node| applied(node) == applied(&nodes[0]))
}

/// The values that one client writes: most are small, every seventh has several KiB, one 60 KiB.
fn values(client: usize) -> impl Iterator<Item = (String, Vec<u8>)> {
    let count = testkit::sized(10, WRITES_OF_EACH);
    (0..count).map(move |n| {
        let length = match client {
            0 if n == count / 2 => 60 << 10,
            _ if n % 7 == 0 => 6_000 + n,
            _ => n,
        };
        let byte = b'a' + (n % 26) as u8;
        (format!("{client}/{n}"), vec![byte; length])
    })
}

/// Each client in a thread and session of its own.
fn each_client(bench: &Bench, work: impl AsyncFn(usize, &Client) + Sync) {
    std::thread::scope(|threads| {
        for number in 0..CLIENTS {
            let work = &work;
            threads.spawn(move || {
                runtime().block_on(async {
                    let client = testkit::client(&bench.url()).await;
                    work(number, &client).await;
                    client.close().await;
                });
            });
        }
    });
}

fn write(bench: &Bench) {
    each_client(bench, async |number, client| {
        for (key, value) in values(number) {
            let length = value.len();
            let put = client.kv().put(key.clone(), value).await;
            put.unwrap_or_else(|error| panic!("{key}, {length} bytes: {error}"));
        }
    });
}

fn read(bench: &Bench) {
    each_client(bench, async |number, client| {
        for (key, value) in values(number) {
            let reading = client.kv().read(key.clone()).await.expect("an answer");
            let held = reading.value.map(|value| value.0.to_vec());
            assert!(held == Some(value), "{key} has another value");
        }
    });
}

/// A request by a client of MQTT 3.1.1, and the answer. Repeated until the answer comes, as the page for such
/// clients says.
fn ask(bench: &Bench, name: &str, request: &str) -> Value {
    let mut client = listen(bench, &format!("req/{name}/answer"));
    let mut answer = None;
    let answered = || {
        client.publish(&format!("raft/default/req/{name}"), request);
        answer = client.receive(Duration::from_secs(1));
        answer.is_some()
    };
    eventually!(answered, "no answer to {request}");
    let answer = answer.expect("an answer").payload;
    serde_json::from_str(&answer).unwrap_or_else(|error| panic!("{error}: {answer}"))
}

fn listen(bench: &Bench, topic: &str) -> PlainClient {
    let mut client = PlainClient::connect_v311(&bench.url());
    client.subscribe(&format!("raft/default/{topic}"));
    client
}
