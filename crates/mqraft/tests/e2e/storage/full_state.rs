//! A state without room, from the command line: a real node, a real Mosquitto, and 60 MiB.

use std::time::Duration;

use raft_over_mqtt::kv::{Action, Kv, Transaction};
use raft_over_mqtt::{Client, Error, Mqtt};
use testkit::{Bench, sized};

/// How long a write may take that comes behind a snapshot of everything.
const SLOW: Duration = Duration::from_mins(1);

/// How many write at once.
const WRITERS: usize = 4;

/// Writes until less than a value of 48,000 bytes fits: two at a time, then one.
async fn fill(kv: Kv, writer: usize) {
    let mut values = 2;
    for n in 0.. {
        let put = |half| Action::Put {
            key: format!("fill/{writer}/{n}/{half}").into(),
            value: vec![b'x'; 48_000].into(),
            lease: None,
        };
        let transaction = Transaction::of((0..values).map(put).collect::<Vec<_>>());
        match kv.transact(transaction).await {
            Ok(_) => {}
            Err(Error::Full(_)) if values > 1 => values -= 1,
            Err(Error::Full(_)) => return,
            Err(error) => panic!("step {n}: {error}"),
        }
    }
}

/// What needs room says that there is none, with exit code 1 and at once; locks, elections, leases and deletes
/// go on, and the node and its status warn.
#[test]
fn a_full_state_stops_no_coordination() {
    let _turn = testkit::Turn::heavy();
    let bench = Bench::start();
    let node = bench.lone_leader();
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    runtime.block_on(async {
        let mqtt = Mqtt::new(&bench.url()).expect("a URL");
        let client = Client::connect(mqtt, "raft", "default", None, SLOW);
        let kv = client.await.expect("it connects").kv();
        let writers = (0..WRITERS).map(|writer| tokio::spawn(fill(kv.clone(), writer)));
        for writer in writers.collect::<Vec<_>>() {
            writer.await.expect("it fills the state");
        }
    });
    assert!(node.await_log("80 % full") && node.await_log("95 % full"));

    // A slow machine may still be writing a snapshot.
    let run = |line: &str| bench.ask(&format!("{line} {}", sized("--timeout 60s", "")));
    let value = bench.path("value");
    std::fs::write(&value, vec![b'y'; 65_000]).expect("a file");
    for n in 0..sized(2, 10) {
        let put = run(&format!("put more/{n} --file {}", value.display())).expect_exit(1);
        put.assert_stderr_has("state is full");
    }
    for claim in ["lock press --no-wait", "run --name press --once"] {
        bench.ask_ok(&format!("{claim} -- true"));
    }
    run("lease grant 10s").expect_exit(0);
    assert!(run("status").expect_exit(0).stdout.contains("95 % full"));
    run("put fill/0/0/0 shorter").expect_exit(0);
    run("delete fill/0/0/1").expect_exit(0);
    run(&format!("put more/0 --file {}", value.display())).expect_exit(0);
}
