//! The part of a program that uses keys beside its work. It runs on every node, whether that leads or not.

use std::time::Duration;

use raft_over_mqtt::coordination::Session;
use raft_over_mqtt::kv::Kv;
use raft_over_mqtt::{RaftNode, Result};
use tokio::time::sleep;

use crate::history::{Fact, Recorder, TokenKind};
use crate::plan::Counter;

const KEY: &str = "rounds";
const LOCK: &str = "printer";

const PAUSE: Duration = Duration::from_secs(1);
const LOCK_TTL: Duration = Duration::from_secs(10);

/// A node takes the lock in one of this many rounds.
const ROUNDS_PER_LOCK: u32 = 3;

/// Increments and reads the counter in turn, for ever. After an error it goes on with the next request.
pub(crate) async fn run(node: &RaftNode, name: &str, counter: Counter, recorder: &Recorder) {
    let kv = node.kv();
    let pause = async |result: Result<()>| {
        if let Err(error) = result {
            let (node, error) = (name.to_owned(), error.to_string());
            recorder.record(Fact::RequestFailed { node, error });
        }
        sleep(PAUSE).await;
    };
    for round in 0..=u32::MAX {
        pause(increment(&kv, name, recorder).await).await;
        pause(read(&kv, name, recorder).await).await;
        if counter.locks && round % ROUNDS_PER_LOCK == 0 {
            pause(lock(&kv, name, recorder).await).await;
        }
    }
}

pub(crate) async fn increment(kv: &Kv, name: &str, recorder: &Recorder) -> Result<()> {
    let (node, began) = (name.to_owned(), recorder.now());
    let value = kv.add(KEY, 1).await?;
    recorder.record(Fact::Wrote { node, began, value });
    Ok(())
}

async fn read(kv: &Kv, name: &str, recorder: &Recorder) -> Result<()> {
    let (node, began) = (name.to_owned(), recorder.now());
    let text = kv.get_str(KEY).await?;
    let value = text.map_or(0, |it| it.parse().expect("a counter is a number"));
    recorder.record(Fact::Read { node, began, value });
    Ok(())
}

async fn lock(kv: &Kv, name: &str, recorder: &Recorder) -> Result<()> {
    let session = Session::begin(kv, LOCK_TTL).await?;
    let began = recorder.now();
    if let Some(held) = session.try_lock(LOCK).await? {
        recorder.record(Fact::Token {
            kind: TokenKind::Claim,
            node: name.to_owned(),
            began,
            token: held.token().value(),
        });
    }
    session.end().await
}
