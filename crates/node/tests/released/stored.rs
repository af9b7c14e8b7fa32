//! What the library of a release has stored works with today's. The recordings are in `crates/mqraft/tests/released`.

use std::fs;
use std::io::Write;
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, UNIX_EPOCH};

use raft_over_mqtt::__private::reserved;
use raft_over_mqtt::messaging::ConsumeOptions;
use raft_over_mqtt::state_machine::{Replicated, StateMachine};
use raft_over_mqtt::{Error, RaftNode};
use serde_json::Value;
use testkit::packet::{encode, kind, read_packet, string};
use testkit::{Broker, PlainClient, TempDir, program_or_skip, require, wait_for_answer};
use tokio::sync::watch;

use crate::common::{NAMES, SOON, mqtt, start_all, until, within};

/// The releases that have consumers, oldest first.
const RELEASES: [&str; 3] = ["f4dab55", "d7ad6f4", "895e0c56"];

/// The releases whose consumers can count exactly and have dead letters.
pub(super) const RELEASES_WITH_OPTIONS: &[&str] = RELEASES.split_at(1).1;

/// Long enough that a busy machine does not interrupt a consumer.
const LEASE: Duration = Duration::from_secs(3);

/// The state machine of the recordings.
#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Account(u32);

impl StateMachine for Account {
    type Command = u32;
    type Output = u32;
    const VERSION: u32 = 1;

    fn apply(&mut self, amount: u32) -> u32 {
        self.0 += amount;
        self.0
    }
}

pub(super) fn unpack(release: &str, archive: &str) -> TempDir {
    let recordings = Path::new(env!("CARGO_MANIFEST_DIR")).join("../mqraft/tests/released");
    let (dir, mut tar) = (testkit::temp_dir(), Command::new("tar"));
    tar.arg("-xmf").arg(recordings.join(release).join(archive));
    assert!(tar.current_dir(&dir).status().unwrap().success());
    dir
}

/// The files of `record-consumer.sh` or `record-attempts.sh`, and a broker that has the consumer's session.
struct RecordedConsumer {
    broker: Broker,
    dir: TempDir,
}

impl RecordedConsumer {
    fn restore(release: &str) -> RecordedConsumer {
        RecordedConsumer::restore_from(release, "consumer.tar.gz")
    }

    fn restore_from(release: &str, archive: &str) -> RecordedConsumer {
        let consumer = RecordedConsumer {
            broker: Broker::start(),
            dir: unpack(release, archive),
        };
        consumer.restore_session();
        consumer
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.dir.path().join(name)).unwrap()
    }

    fn restore_session(&self) {
        let session = self.read("session.txt");
        let (id, filter) = session.trim_end().split_once(" 1 ").expect("QoS 1");
        let mut stream = TcpStream::connect(("127.0.0.1", self.broker.port())).unwrap();
        stream.set_read_timeout(Some(SOON)).unwrap();
        // MQTT 3.1.1, a persistent session, and no keep alive.
        let head = [4, 0, 0, 0];
        let connect = encode(kind::CONNECT, 0, &[&string("MQTT"), &head, &string(id)]);
        let subscribe = encode(kind::SUBSCRIBE, 2, &[&[0, 1], &string(filter), &[1]]);
        for (packet, code) in [(connect, 0), (subscribe, 1)] {
            stream.write_all(&packet).unwrap();
            assert_eq!(read_packet(&mut stream).unwrap().pop(), Some(code));
        }
    }

    async fn start(&self, data_dir: &str) -> RaftNode {
        let node = RaftNode::elect(self.broker.url(), "gw-1").unwrap();
        let node = node.data_dir(self.dir.path().join(data_dir));
        node.election_timeout(LEASE).start().await.unwrap()
    }

    async fn publish(&self, messages: &[(&str, &str)]) {
        let client = mqtt(&self.broker.url()).messaging();
        for (topic, payload) in messages {
            within(SOON, client.publish(topic, payload)).await.unwrap();
        }
    }

    /// Consumes with another filter, and asserts that the broker no longer sends messages for the recorded one.
    async fn expect_filter_to_be_dropped(&self, data_dir: &str) {
        let node = self.start(data_dir).await;
        let handled = consume(&node, "new");
        let filters = async || node.get_str("_/consumer/forwarder").await.ok().flatten();
        assert!(wait_for_answer(SOON, async || filters().await.as_deref() == Some("new")).await);
        self.publish(&[("in", "dropped"), ("new", "last")]).await;
        assert_eq!(up_to_last(handled).await, ["last"]);
        for line in node.log_lines(0) {
            let warnings = ["former filter", "forgotten the session"];
            assert!(
                !warnings.iter().any(|it| line.message.contains(it)),
                "{line:?}"
            );
        }
    }
}

/// Runs the recorded consumer, and collects its payloads without the repeats that are marked as such.
fn consume(node: &RaftNode, filter: &str) -> watch::Receiver<Vec<String>> {
    let (node, filters) = (node.clone(), vec![filter.to_owned()]);
    let (payloads, handled) = watch::channel(Vec::<String>::new());
    tokio::spawn(async move {
        node.consume("forwarder", filters, async move |message, _| {
            let text = message.text().into_owned();
            let is_repeat = message.redelivered && payloads.borrow().contains(&text);
            if !is_repeat {
                payloads.send_modify(|all| all.push(text));
            }
            Ok::<(), Error>(())
        })
        .await
        .unwrap();
    });
    handled
}

async fn up_to_last(mut handled: watch::Receiver<Vec<String>>) -> Vec<String> {
    let all = handled.wait_for(|all| all.iter().any(|it| it == "last"));
    within(SOON, all).await.unwrap().clone()
}

#[tokio::test]
async fn a_consumer_gets_the_messages_that_wait_in_the_session_of_a_release() {
    require!(program_or_skip("tar"));
    for release in RELEASES {
        let consumer = RecordedConsumer::restore(release);
        let waiting = ["first", "second", "last"];
        consumer.publish(&waiting.map(|text| ("in", text))).await;
        let node = consumer.start("data").await;
        assert_eq!(up_to_last(consume(&node, "in")).await, waiting);
    }
}

#[tokio::test]
async fn a_filter_that_a_release_recorded_in_the_cluster_is_dropped() {
    require!(program_or_skip("tar"));
    for release in RELEASES {
        let consumer = RecordedConsumer::restore(release);
        consumer.expect_filter_to_be_dropped("data").await;
    }
}

#[tokio::test]
async fn a_filter_that_a_release_recorded_at_the_broker_is_dropped_by_a_new_cluster() {
    require!(program_or_skip("tar"));
    for release in RELEASES {
        let consumer = RecordedConsumer::restore(release);
        let retained = consumer.read("retained.txt");
        let mut messages = retained.lines().filter_map(|line| line.split_once(' '));
        let (topic, filters) = messages.find(|it| it.0.contains("forwarder")).unwrap();
        PlainClient::connect(&consumer.broker.url()).retain(topic, filters);
        consumer.expect_filter_to_be_dropped("empty").await;
    }
}

/// The record counts only near the time of its writing, so the test moves its end and keeps its length.
#[tokio::test]
async fn the_back_off_that_a_release_stored_continues() {
    require!(program_or_skip("tar"));
    for release in RELEASES {
        let (consumer, file) = (RecordedConsumer::restore(release), "data/.work.json");
        let mut record: Value = consumer.read(file).parse().unwrap();
        let time = |name: &str| record[name].as_u64().unwrap();
        let remaining = time("back_off_until") - time("started_at");
        let now = UNIX_EPOCH.elapsed().unwrap().as_millis() as u64;
        record["back_off_until"] = (now + remaining).into();
        // A recent start would count as another crash, and begin a new back-off.
        record["started_at"] = 0.into();
        fs::write(consumer.dir.path().join(file), record.to_string()).unwrap();

        let node = consumer.start("data").await;
        let trouble = || node.status().trouble.unwrap_or_default();
        until(SOON, "the back-off", || trouble().contains("failed lately")).await;
    }
}

/// The release had made five attempts at the message, so with that limit it is given up without another.
#[tokio::test]
async fn the_attempts_that_a_release_stored_end_in_the_same_dead_letter() {
    require!(program_or_skip("tar"));
    for release in RELEASES_WITH_OPTIONS {
        let consumer = RecordedConsumer::restore_from(release, "attempts.tar.gz");
        consumer.publish(&[("in", "poison")]).await;
        let client = mqtt(&consumer.broker.url()).messaging();
        let mut letters = within(SOON, client.subscribe("dead")).await.unwrap();

        let node = consumer.start("data").await;
        let options = ConsumeOptions::default().dead_letter("dead", 5);
        let mut calls = 0;
        let consuming = node.consume_with("forwarder", ["in"], options, async |_, _| {
            calls += 1;
            Err::<(), Box<dyn std::error::Error>>("another attempt".into())
        });
        let letter = tokio::select! {
            ended = consuming => panic!("the consumer ended: {ended:?}"),
            letter = within(SOON, letters.next()) => letter.unwrap(),
        };
        assert_eq!(calls, 0);

        let letter: Value = letter.text().parse().unwrap();
        let mut recorded: Value = consumer.read("letter.json").parse().unwrap();
        (recorded["payload"], recorded["attempts"]) = ("poison".into(), 5.into());
        for (field, value) in recorded.as_object().unwrap() {
            assert_eq!(&letter[field], value, "{field}");
        }
    }
}

/// The recording has the default directories of three killed nodes of `elect`, after 1,500 commands.
#[tokio::test(flavor = "multi_thread")]
async fn nodes_of_elect_keep_the_keys_and_the_machine_of_a_release() {
    require!(program_or_skip("tar"));
    for release in RELEASES {
        let (broker, dir) = (Broker::start(), unpack(release, "elect.tar.gz"));
        let nodes = start_all(NAMES, |name| {
            let recorded = format!("{name}/raft-over-mqtt/raft_default@127.0.0.1-28883/{name}");
            let node = RaftNode::elect(broker.url(), name).unwrap();
            node.data_dir(dir.path().join(recorded))
        })
        .await;
        let kv = nodes[0].kv().with_timeout(SOON);
        assert_eq!(kv.get_str("door").await.unwrap().as_deref(), Some("shut"));
        let account = Replicated::<Account>::open(&kv, "account").await.unwrap();
        assert_eq!(account.submit(1).await.unwrap(), 10_501);
    }
}

/// Stored keys begin with these prefixes.
#[test]
fn the_reserved_prefixes_stay() {
    assert_eq!(
        [reserved::RESERVED, reserved::NODES, reserved::FILES],
        [&b"_/"[..], b"_/node/", b"_/files/"]
    );
    assert_eq!(
        [
            reserved::SERVICES,
            reserved::HISTORY,
            reserved::LOCKS,
            reserved::ELECTIONS
        ],
        ["_/service/", "_/history/", "_/lock/", "_/election/"]
    );
}
