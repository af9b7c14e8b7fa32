//! The same day of a cluster on each kind of broker that people have: writes large and small, a
//! follower that was away, a leader that dies, clients that know nothing but MQTT, and the doctor.

use std::process::Command;
use std::time::{Duration, Instant};

use raft_over_mqtt::Remote;
use serde_json::Value;
use testkit::{
    Bench, Mosquitto, Nats, Process, RabbitMq, SlowPath, Text, VOTERS, broker_or_skip, eventually,
    mosquitto_clients_or_skip, nats_or_skip, rabbitmq_or_skip, require, require_mosquitto, runtime,
    wait_for,
};

const CLIENTS: usize = 4;
const WRITES_OF_EACH: usize = 50;

/// What rumqttd's sample configuration allows.
const SMALL_PACKETS: usize = 20_480;

#[test]
fn on_mosquitto() {
    require!(mosquitto_clients_or_skip());
    let broker = broker_or_skip!();
    a_day_of_a_cluster("Mosquitto", broker.url());
}

#[test]
fn on_mosquitto_with_small_packets() {
    require_mosquitto!();
    require!(mosquitto_clients_or_skip());
    let limit = format!("max_packet_size {SMALL_PACKETS}");
    let broker = Mosquitto::builder().line(&limit).start();
    a_day_of_a_cluster("Mosquitto, small packets", broker.url());
}

#[test]
fn on_a_broker_that_hangs_up_at_large_packets() {
    require!(mosquitto_clients_or_skip());
    let broker = broker_or_skip!();
    let path = SlowPath::hanging_up_above(broker.port(), SMALL_PACKETS);
    a_day_of_a_cluster("hangs up", path.url());
}

#[test]
fn on_rabbitmq() {
    let _turn = testkit::Turn::heavy();
    require!(mosquitto_clients_or_skip());
    if rabbitmq_or_skip() {
        let broker = RabbitMq::start();
        a_day_of_a_cluster("RabbitMQ", broker.url());
    }
}

#[test]
fn on_nats() {
    require!(mosquitto_clients_or_skip());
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
    clock.lap("200 writes");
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
    clock.lap("200 reads");

    let put = ask(&bench, r#"{"op":"put","key":"door/1","value":"open"}"#);
    assert_eq!(put["applied"], true, "{put}");
    let get = ask(&bench, r#"{"op":"get","key":"door/1"}"#);
    assert_eq!(get["value"], "open", "{get}");
    clock.lap("requests");
    let mirrored = first_message(listen(&bench, "kv/door/1"));
    assert_eq!(mirrored, "open");
    clock.lap("the mirror");

    bench.ask_ok(&format!("doctor --id gw-4 --voters {VOTERS}"));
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
    (0..WRITES_OF_EACH).map(move |n| {
        let length = match (client, n) {
            (0, 25) => 60 << 10,
            _ if n % 7 == 0 => 6_000 + n,
            _ => n,
        };
        let byte = b'a' + (n % 26) as u8;
        (format!("{client}/{n}"), vec![byte; length])
    })
}

/// Each client in a thread and session of its own.
fn each_client(bench: &Bench, work: impl AsyncFn(usize, &mut Remote) + Sync) {
    std::thread::scope(|threads| {
        for client in 0..CLIENTS {
            let work = &work;
            threads.spawn(move || {
                runtime().block_on(async {
                    let mut remote = testkit::remote(&bench.url()).await;
                    work(client, &mut remote).await;
                    remote.close().await;
                });
            });
        }
    });
}

fn write(bench: &Bench) {
    each_client(bench, async |client, remote| {
        for (key, value) in values(client) {
            let length = value.len();
            let put = remote.put(key.clone(), value).await;
            put.unwrap_or_else(|error| panic!("{key}, {length} bytes: {error}"));
        }
    });
}

fn read(bench: &Bench) {
    each_client(bench, async |client, remote| {
        for (key, value) in values(client) {
            let reading = remote.get(key.clone()).await.expect("an answer");
            let held = reading.value.map(|value| value.0.to_vec());
            assert!(held == Some(value), "{key} has another value");
        }
    });
}

/// A request by a client of MQTT 3.1.1, and the answer. Asked until it comes, as the page for such clients
/// says: the subscription may be later than the request.
fn ask(bench: &Bench, request: &str) -> Value {
    let mut answers = listen(bench, "req/panel/answer");
    let (host, port) = address(bench);
    let answered = || {
        let published = Command::new("mosquitto_pub")
            .args(["-h", host, "-p", port, "-t", "raft/default/req/panel"])
            .args(["-m", request])
            .status();
        assert!(published.expect("mosquitto_pub starts").success());
        wait_for(Duration::from_secs(1), || answers.has_ended())
    };
    eventually!(answered, "no answer to {request}");
    let answer = first_message(answers);
    serde_json::from_str(&answer).unwrap_or_else(|error| panic!("{error}: {answer}"))
}

fn address(bench: &Bench) -> (&str, &str) {
    let address = bench
        .address
        .as_deref()
        .and_then(|url| url.strip_prefix("mqtt://"));
    address
        .and_then(|address| address.split_once(':'))
        .expect("mqtt://host:port")
}

/// Starts a mosquitto_sub that waits for one message.
fn listen(bench: &Bench, topic: &str) -> Process {
    let (host, port) = address(bench);
    let words = format!("-C 1 -h {host} -p {port} -t raft/default/{topic}");
    Process::start(bench.command_of("mosquitto_sub".as_ref(), &words), bench)
}

fn first_message(mut listener: Process) -> String {
    listener.exit_code();
    listener.stdout().trim_end().to_owned()
}
