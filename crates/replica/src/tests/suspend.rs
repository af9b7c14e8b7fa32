//! Time in suspend does not count as time since the last heartbeat.

use std::time::Duration;

use raft::message::{Body, VoteRequest};
use raft::{Effect, Input, Message, NodeKey, PersistSeq, Term};

use super::context::{config, voter};

#[test]
fn a_vote_leaves_out_the_time_in_suspend_once() {
    let mut cx = voter(&config(), &["a", "b", "c"]);
    cx.now = cx.now + Duration::from_secs(12);
    cx.follow_suspend(Duration::from_secs(5));
    cx.follow_suspend(Duration::from_secs(5));

    let raft = cx.raft.as_mut().unwrap();
    let (last, transfer) = (raft.last(), false);
    let message = Message {
        term: Term(2),
        body: Body::RequestVote(VoteRequest { last, transfer }),
    };
    let from = NodeKey(2);
    let mut effects = raft.step(Input::Message { from, message }, cx.now);
    effects.extend(raft.step(Input::Persisted(PersistSeq(1)), cx.now));
    let idle_micros = effects.iter().find_map(|effect| match effect {
        Effect::Send { message, .. } => match &message.body {
            Body::Vote(vote) => Some(vote.idle_micros),
            _ => None,
        },
        _ => None,
    });
    assert_eq!(idle_micros, Some(7_000_000));
}
