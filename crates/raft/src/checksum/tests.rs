//! Two leaders of term 2 have written different entries. The node under test holds those of the first.

use std::time::Duration;

use bytes::Bytes;

use crate::fixture::{configuration, formed};
use crate::message::{Append, Body, Fetched, Message, SnapshotChunk};
use crate::{
    ClientId, Command, Durable, Effect, Entry, HardState, Index, Input, NodeKey, Options, Payload,
    PersistSeq, Raft, Rejection, RequestNumber, Round, SessionId, Sessions, SnapshotMeta, StreamId,
    Term, Time,
};

const LEADER: NodeKey = NodeKey(1);
const VOTER: NodeKey = NodeKey(2);
const OBSERVER: NodeKey = NodeKey(9);
const TERM: Term = Term(2);

/// A node with an entry for each character, from index 2 on: a digit is a configuration of so many voters, and any
/// other a command. Its snapshots hold nothing but the digest.
fn node(me: NodeKey, log: &str) -> Raft {
    let mut entries = formed(3).entries;
    for (index, byte) in (2..).zip(log.bytes()) {
        let payload = match byte.is_ascii_digit() {
            true => Payload::Configuration(Box::new(configuration((byte - b'0').into())), None),
            false => Payload::Command(Command::new(
                ClientId(7),
                RequestNumber(index),
                vec![byte].into(),
            )),
        };
        entries.push(Entry::new(Index(index), TERM, payload));
    }
    start(me, Durable::of_log(HardState::new(TERM, None), entries))
}

fn start(me: NodeKey, durable: Durable) -> Raft {
    let options = Options {
        trailing_entries: 0,
        ..Options::default()
    };
    let mut raft = Raft::new(me, options, 1, durable, Time(0))
        .with_checksums(|data| data.try_into().ok().map(u32::from_be_bytes));
    raft.step(Input::Sessions(Sessions::of(SessionId(2))), Time(0));
    raft
}

/// All entries of `leader` after `prev`, as committed.
fn append(leader: &Raft, prev: u64) -> Append {
    Append {
        round: Round(1),
        sessions: Sessions::of(SessionId(1)),
        stream: StreamId(0),
        prev: leader.position_at(Index(prev)).expect("in the log"),
        commit_index: leader.last_index(),
        entries: leader.entries(Index(prev + 1)),
        asked: None,
        checksum: leader.checksum_at(leader.last_index()),
    }
}

fn state(of: &Raft) -> Bytes {
    let entries = of.entries(Index(1));
    let digest = entries
        .iter()
        .fold(0, |digest, entry| entry.extend_digest(digest));
    digest.to_be_bytes().to_vec().into()
}

fn snapshot(leader: &Raft) -> Body {
    Body::SnapshotChunk(Box::new(SnapshotChunk {
        round: Round(1),
        stream: StreamId(1),
        sessions: Sessions::of(SessionId(1)),
        meta: SnapshotMeta::new(leader.last(), leader.configuration().clone()),
        length: 4,
        offset: 0,
        data: state(leader),
    }))
}

fn receive(raft: &mut Raft, from: NodeKey, body: Body) -> Vec<Effect> {
    let message = Message { term: TERM, body };
    raft.step(Input::Message { from, message }, Time(0))
}

/// Whether the node refused for the checksum, and stored, sent and applied nothing.
fn is_refusal(mut effects: Vec<Effect>) -> bool {
    effects.retain(|effect| !matches!(effect, Effect::StatusChanged));
    matches!(
        effects[..],
        [Effect::Rejected {
            reason: Rejection::Diverged { .. },
            ..
        }]
    )
}

fn sent(effects: Vec<Effect>) -> (NodeKey, Body) {
    let send = |effect| match effect {
        Effect::Send { to, message } => Some((to, message.body)),
        _ => None,
    };
    effects.into_iter().find_map(send).expect("a message")
}

#[test]
fn an_append_is_refused_wherever_the_logs_differ() {
    let long = "c".repeat(200);
    let far = (format!("a{long}"), format!("b{long}"));
    for (ours, theirs) in [
        ("a", "b"),
        ("ac", "bcd"),
        ("cac", "cb"),
        ("4c", "5c"),
        (&far.0, &far.1),
    ] {
        let leader = node(LEADER, theirs);
        for me in [VOTER, OBSERVER] {
            for prev in 1..=1 + ours.len().min(theirs.len()) as u64 {
                let effects = receive(
                    &mut node(me, ours),
                    LEADER,
                    Body::Append(append(&leader, prev)),
                );
                assert!(
                    is_refusal(effects),
                    "{me} with {ours} takes {theirs} after {prev}"
                );
            }
        }
    }
}

#[test]
fn an_append_of_the_same_history_is_taken_with_or_without_a_checksum() {
    let leader = node(LEADER, "a4b5c");
    for prev in 1..=4 {
        let chained = append(&leader, prev);
        for checksum in [chained.checksum, None] {
            let mut raft = node(VOTER, "a4b");
            receive(
                &mut raft,
                LEADER,
                Body::Append(Append {
                    checksum,
                    ..chained.clone()
                }),
            );
            assert_eq!(raft.commit_index(), leader.last_index());
        }
    }
}

#[test]
fn a_snapshot_of_another_history_is_not_put_under_the_log() {
    let other = snapshot(&node(LEADER, "b"));
    assert!(is_refusal(receive(&mut node(VOTER, "ac"), LEADER, other)));
}

#[test]
fn the_chain_outlasts_truncation_compaction_snapshots_and_restarts() {
    let leader = node(LEADER, "a4b");
    let mut truncated = node(VOTER, "axy");
    truncated.log.truncate(Index(3));
    receive(&mut truncated, LEADER, Body::Append(append(&leader, 2)));
    let mut compacted = node(VOTER, "a4b");
    receive(&mut compacted, LEADER, Body::Append(append(&leader, 4)));
    let (through, data) = (Index(4), state(&leader));
    compacted.step(Input::Compact { through, data }, Time(0));
    assert_eq!(compacted.first_index(), through);
    let mut installed = node(VOTER, "x");
    receive(&mut installed, LEADER, snapshot(&leader));
    installed.step(Input::Persisted(PersistSeq(1)), Time(0));
    let durable = Durable {
        snapshot: installed.snapshot().cloned(),
        ..Durable::of_log(installed.hard_state(), Vec::new())
    };
    for mut raft in [truncated, compacted, installed, start(VOTER, durable)] {
        let [other, same] = ["x4bc", "a4bc"].map(|log| Body::Append(append(&node(LEADER, log), 1)));
        assert!(is_refusal(receive(&mut raft, LEADER, other)));
        receive(&mut raft, LEADER, same);
        assert_eq!(raft.commit_index(), Index(5));
    }
}

#[test]
fn an_observer_compares_the_entries_that_it_fetches() {
    let heartbeat = Body::Append(append(&node(LEADER, "bcd"), 4));
    let mut observer = node(OBSERVER, "a");
    receive(&mut observer, LEADER, heartbeat.clone());
    let (asked, question) = sent(observer.step(Input::Tick, Time(0) + Duration::from_millis(100)));
    assert!(matches!(question, Body::Fetch(_)));
    let mut source = node(asked, "bcd");
    receive(&mut source, LEADER, heartbeat);
    let (_, answer) = sent(receive(&mut source, OBSERVER, question));
    assert!(matches!(answer, Body::Fetched(Fetched::Entries(_))));
    assert!(is_refusal(receive(&mut observer, asked, answer)));
}
