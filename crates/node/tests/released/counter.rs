//! An exact counter of a release continues with today's library, on the recorded database of Mosquitto.
//!
//! The counter was killed after 100 pulses, and its session holds 50 more. See `record-counter.sh`.

use std::fs;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::UNIX_EPOCH;

use raft_over_mqtt::messaging::ConsumeOptions;
use raft_over_mqtt::{Error, RaftNode};
use testkit::{Broker, is_full, program_or_skip, require, require_mosquitto, wait_for_answer};

use super::stored::{RELEASES_WITH_OPTIONS, unpack};
use crate::common::{SOON, mqtt, steady, within};

/// A `mosquitto.db` of version 6: a header, and chunks that each have a kind and a length.
struct Database {
    chunks: Vec<(u32, Vec<u8>)>,
}

impl Database {
    const HEADER: &[u8] = b"\0\xb5\0mosquitto db\0\0\0\0\0\0\0\x06";
    /// A message in a session's queue.
    const QUEUED: u32 = 3;
    const SESSION: u32 = 6;

    fn read(path: &Path) -> Database {
        let file = fs::read(path).unwrap();
        let mut rest = file.strip_prefix(Self::HEADER).expect("version 6");
        let mut chunks = Vec::new();
        while let Some((head, tail)) = rest.split_first_chunk::<8>() {
            let number = |at: usize| u32::from_be_bytes(head[at..at + 4].try_into().unwrap());
            let (body, tail) = tail.split_at(number(4) as usize);
            chunks.push((number(0), body.to_vec()));
            rest = tail;
        }
        Database { chunks }
    }

    fn write(&self, path: &Path) {
        let mut file = Self::HEADER.to_vec();
        for (kind, body) in &self.chunks {
            file.extend(kind.to_be_bytes());
            file.extend((body.len() as u32).to_be_bytes());
            file.extend(body);
        }
        fs::write(path, file).unwrap();
    }

    fn first(&self, kind: u32) -> usize {
        self.chunks.iter().position(|it| it.0 == kind).unwrap()
    }

    /// Lets the session expire a day from now, instead of seven days after the recording.
    fn renew_session(&mut self) {
        let expiry = UNIX_EPOCH.elapsed().unwrap().as_secs() + 24 * 60 * 60;
        let session = self.first(Self::SESSION);
        self.chunks[session].1[..8].copy_from_slice(&expiry.to_ne_bytes());
    }

    /// Puts pulses with these packet ids back at the head of the queue, as if the counter had died before it acknowledged them.
    fn redeliver(&mut self, ids: RangeInclusive<u16>) {
        let head = self.first(Self::QUEUED);
        let mut repeat = self.chunks[head].clone();
        // The DUP flag.
        repeat.1[14] |= 1;
        self.chunks.splice(head..head, vec![repeat; ids.len()]);

        // The counter's own marker has used an id since then, and a gap would count as a lost message.
        let mut last = *ids.start() - 1;
        for (_, message) in self.chunks.iter_mut().filter(|it| it.0 == Self::QUEUED) {
            last += 1;
            message[8..10].copy_from_slice(&last.to_be_bytes());
        }
        let session = self.first(Self::SESSION);
        self.chunks[session].1[12..14].copy_from_slice(&last.to_be_bytes());
    }
}

fn data_dir(recording: &Path) -> PathBuf {
    let mut clusters = fs::read_dir(recording.join("state/raft-over-mqtt")).unwrap();
    clusters.next().unwrap().unwrap().path().join("gw-1")
}

/// Returns the packet ids of the last committed batch, from the text of the last receipt in the log.
fn last_batch(recording: &Path) -> RangeInclusive<u16> {
    let log = fs::read(data_dir(recording).join("wal-0000000000000001")).unwrap();
    let log = String::from_utf8_lossy(&log);
    let (_, receipt) = log.rsplit_once(r#""messages":"#).expect("a receipt");
    let messages = &receipt[..receipt.find("]]").unwrap() + 2];
    let messages: Vec<(u16, u32)> = serde_json::from_str(messages).unwrap();
    messages[0].0..=messages[messages.len() - 1].0
}

/// Runs the consumer of `examples/counter.rs` to the end of its session, and expects 150 pulses and no warning.
async fn expect_exact_count(recording: &Path, repeats: Option<RangeInclusive<u16>>) {
    let file = recording.join("mosquitto.db");
    let mut database = Database::read(&file);
    database.renew_session();
    if let Some(ids) = repeats {
        database.redeliver(ids);
    }
    database.write(&file);
    let location = format!("persistence_location {}/", recording.display());
    let broker = Broker::builder().line("persistence true").line(&location);
    let broker = broker.start();

    // This marks the end of the queue. Only the recorded session gets it, since the node has not subscribed yet.
    let client = mqtt(&broker.url()).messaging();
    within(SOON, client.publish("in", "end")).await.unwrap();

    let node = RaftNode::elect(broker.url(), "gw-1").unwrap();
    let node = steady(node.data_dir(data_dir(recording)));
    let node = node.start().await.unwrap();
    let options = ConsumeOptions::default().exactly_once(true);
    let counting = node.consume_batches("counter", ["in"], options, async |batch, out| {
        let pulses = batch.iter().filter(|it| it.payload == "1").count();
        out.kv().add("total", pulses as i64).await?;
        if pulses < batch.len() {
            out.kv().put("done", "yes").await?;
        }
        Ok::<(), Error>(())
    });
    let is_done = async || matches!(node.get("done").await, Ok(Some(_)));
    // Dropping the consumer could log a warning, so it is kept until the end.
    let mut counting = pin!(counting);
    tokio::select! {
        ended = &mut counting => panic!("the consumer ended: {ended:?}"),
        came = wait_for_answer(SOON, is_done) => assert!(came, "{:#?}", node.log_lines(0)),
    }
    let total = node.kv().with_timeout(SOON).get_str("total").await;
    assert_eq!(total.unwrap().as_deref(), Some("150"));

    // A busy machine causes warnings of its own, and can interrupt the handler.
    let is_about_count = |text: &str| text.contains("consumer") && !text.contains("interrupted");
    let mut warnings = node.log_lines(0);
    warnings.retain(|it| it.level != "info" && (is_full() || is_about_count(&it.message)));
    assert!(warnings.is_empty(), "{warnings:#?}");
}

#[tokio::test]
async fn the_counter_of_a_release_counts_the_pulses_that_wait_in_its_session() {
    require_mosquitto!();
    require!(program_or_skip("tar"));
    for release in RELEASES_WITH_OPTIONS {
        expect_exact_count(unpack(release, "counter.tar.gz").path(), None).await;
    }
}

/// A build that cannot read the receipt ignores it without a warning, so only repeats show whether it was read.
#[tokio::test]
async fn the_receipt_of_a_release_keeps_repeats_from_being_counted() {
    require_mosquitto!();
    require!(program_or_skip("tar"));
    for release in RELEASES_WITH_OPTIONS {
        let recording = unpack(release, "counter.tar.gz");
        let repeats = last_batch(recording.path());
        expect_exact_count(recording.path(), Some(repeats)).await;
    }
}

#[cfg(unix)]
#[test]
#[ignore = "needs the release's program: .ci/campaign upgrades"]
fn the_count_of_a_release_continues_exactly_beside_its_nodes() {
    let older = testkit::recorded::released_program().with_file_name("counter");
    crate::messaging::counter::count_in_lanes(raft_over_mqtt::config::Version::V5, Some(&older));
}
