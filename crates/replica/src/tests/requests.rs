//! What a client says of its requests, and under which name it repeats them.

use std::time::Duration;

use protocol::wire::{Answer, Change, Operation, Reply, RequestError, Write, Written};
use raft::{ClientId, NodeKey, RequestNumber, Time};

use super::world::{World, name};
use crate::client::requests::{Requests, Token};

const SECOND: Duration = Duration::from_secs(1);

fn put() -> Operation {
    Operation::Write(Write::put("k", "v"))
}

fn submit(requests: &mut Requests, token: u64) {
    let submitted = requests.submit(Token(token), put(), SECOND, Time(0));
    submitted.expect("room for one");
}

/// Only a write that never left has certainly not been applied.
#[test]
fn a_write_that_was_sent_ends_unknown() {
    let mut requests = Requests::new(ClientId(7));
    submit(&mut requests, 1);
    assert_eq!(requests.due(Time(0)).len(), 1);
    submit(&mut requests, 2);
    let ends = requests.expire(Time(0) + SECOND);
    let expected = [
        (Token(1), RequestError::Unknown),
        (Token(2), RequestError::TimedOut),
    ];
    assert_eq!(ends, expected);
}

/// Two processes may go by the leader's name. If one takes a copy of a write into its log, and the other says
/// of the same copy that it does not lead, the outcome of the write is unknown.
#[test]
fn a_write_that_two_of_a_name_answered_ends_unknown() {
    let mut requests = Requests::new(ClientId(7));
    submit(&mut requests, 1);
    let hear = |requests: &mut Requests, key: u128, answer: Answer, now: Time| {
        let (client, number) = (ClientId(7), RequestNumber(1));
        let reply = Reply::new(client, number, answer);
        requests.answered_by(number, &name("a"), NodeKey(key), false);
        assert_eq!(requests.on_reply(reply, now), None);
    };
    let not_yet = || Answer::NotYet("the cluster is not formed".to_owned());
    assert_eq!(requests.due(Time(0)).len(), 1);
    hear(&mut requests, 1, not_yet(), Time(1_000));
    assert_eq!(requests.due(Time(200_000)).len(), 1);
    // The leader has it in its log, and will answer too late.
    hear(&mut requests, 2, Answer::NotLeader(None), Time(201_000));
    let ends = requests.expire(Time(0) + SECOND);
    assert_eq!(ends, [(Token(1), RequestError::Unknown)]);
}

/// The same where the leader never answers, and only its twin does.
#[test]
fn a_write_that_only_the_leaders_twin_denied_ends_unknown() {
    for (has_namesake, end) in [(true, RequestError::Unknown), (false, RequestError::Busy)] {
        let mut requests = Requests::new(ClientId(7));
        submit(&mut requests, 1);
        let mut hear = |key: u128, answer: Answer, has_namesake: bool, now: Time| {
            assert_eq!(requests.due(now).len(), 1);
            let (client, number) = (ClientId(7), RequestNumber(1));
            let reply = Reply::new(client, number, answer);
            requests.answered_by(number, &name("a"), NodeKey(key), has_namesake);
            assert_eq!(requests.on_reply(reply, now), None);
        };
        hear(2, Answer::NotLeader(None), has_namesake, Time(0));
        hear(2, Answer::Busy, false, Time(200_000));
        assert_eq!(requests.expire(Time(0) + SECOND), [(Token(1), end)]);
    }
}

/// A change was not made if the last that was heard of it says so. If it was asked for once more since,
/// that may have been taken.
#[test]
fn a_change_whose_last_copy_is_not_answered_ends_unknown() {
    let change = || Operation::Change(Change::default(), None);
    let not_yet = || Answer::NotYet("another change is under way".to_owned());
    let asked = || {
        let mut requests = Requests::new(ClientId(7));
        let submitted = requests.submit(Token(1), change(), SECOND, Time(0));
        submitted.expect("room for one");
        requests
    };
    let hear = |requests: &mut Requests, answer: Answer, now: Time| {
        let (client, number) = (ClientId(7), RequestNumber(1));
        let reply = Reply::new(client, number, answer);
        assert_eq!(requests.on_reply(reply, now), None);
    };
    let quarter = |n: u32| Time(0) + n * SECOND / 4;
    let mut requests = asked();
    for (n, answer) in (0..).zip([Answer::NotLeader(None), not_yet(), not_yet()]) {
        assert_eq!(requests.due(quarter(n)).len(), 1);
        hear(&mut requests, answer, quarter(n));
    }
    assert_eq!(requests.due(quarter(3)).len(), 1);
    let ends = requests.expire(quarter(4));
    assert_eq!(ends, [(Token(1), RequestError::Unknown)]);

    let mut requests = asked();
    assert_eq!(requests.due(quarter(3)).len(), 1);
    hear(&mut requests, not_yet(), quarter(3));
    let late = quarter(3) + SECOND / 5;
    assert_eq!(requests.due(late), [], "no time is left for an answer");
    assert_eq!(requests.deadline(), Some(quarter(4)));
    let ends = requests.expire(quarter(4));
    assert!(matches!(
        ends.as_slice(),
        [(_, RequestError::NotYet(why))] if why == "another change is under way"
    ));
}

/// A write that went out under a session that the cluster has forgotten since may have been
/// applied under it: under the next one it would look new, and be applied again.
#[test]
fn a_retry_bears_the_session_of_its_first_copy() {
    let mut requests = Requests::new(ClientId(7));
    submit(&mut requests, 1);
    submit(&mut requests, 2);
    let sent = requests.due(Time(0));
    let expired = Reply::new(ClientId(7), sent[0].number, Answer::SessionExpired);
    let end = requests.on_reply(expired, Time(0));
    assert_eq!(end, Some((Token(1), Err(RequestError::Unknown))));
    submit(&mut requests, 3);
    let again = requests.due(Time(0) + SECOND / 2);
    let [retry, new] = again.as_slice() else {
        panic!("two are due: {again:?}");
    };
    assert_eq!((retry.client, retry.number), (ClientId(7), sent[1].number));
    assert_eq!(retry.settled, Some(retry.number), "it is no first request");
    assert_eq!(new.client, ClientId(8));
}

/// A write reaches one leader, which is deposed, and the next cannot do it yet. The caller is not told that
/// it was not done: it may have been.
#[test]
fn a_write_that_another_leader_may_have_logged_ends_unknown() {
    let mut requests = Requests::new(ClientId(7));
    submit(&mut requests, 1);
    assert_eq!(
        requests.due(Time(0)).len(),
        1,
        "to a leader that says nothing"
    );
    requests.on_new_leader(Time(1_000));
    assert_eq!(requests.due(Time(1_000)).len(), 1, "to the next");
    let answer = Answer::NotYet("the cluster is not formed".to_owned());
    let reply = Reply::new(ClientId(7), RequestNumber(1), answer);
    assert_eq!(requests.on_reply(reply, Time(2_000)), None);
    let ends = requests.expire(Time(0) + SECOND);
    assert_eq!(ends, [(Token(1), RequestError::Unknown)]);
}

/// A write of which one copy found no room, while another may yet be done, is withdrawn: under its number
/// nothing is asked for, and the answer tells which of the two was done.
#[test]
fn a_write_that_found_no_room_is_withdrawn_where_it_is_in_doubt() {
    let hear = |requests: &mut Requests, answer: Answer| {
        let (client, number) = (ClientId(7), RequestNumber(1));
        let reply = Reply::new(client, number, answer);
        let end = requests.on_reply(reply, Time(2_000));
        end.map(|(_, result)| result)
    };
    let sent = |copies: u64| {
        let mut requests = Requests::new(ClientId(7));
        submit(&mut requests, 1);
        for copy in 0..copies {
            requests.on_new_leader(Time(copy));
            assert_eq!(requests.due(Time(copy)).len(), 1);
        }
        requests
    };
    let full = || Answer::Full(9);
    let is_full = Some(Err(RequestError::Full(9)));
    assert_eq!(hear(&mut sent(1), full()), is_full);

    let mut requests = sent(2);
    assert_eq!(hear(&mut requests, full()), None);
    assert_eq!(hear(&mut requests, full()), is_full, "no copy is left");

    for applied in [false, true] {
        let mut requests = sent(2);
        assert_eq!(hear(&mut requests, full()), None);
        let [withdrawal] = &requests.due(Time(0) + SECOND / 2)[..] else {
            panic!("it is sent again");
        };
        assert_eq!(withdrawal.number, RequestNumber(1));
        let Operation::Write(Write::Delete { key }) = &withdrawal.operation else {
            panic!("{withdrawal:?}");
        };
        assert_eq!(key, protocol::state::RESERVED);
        let written = Written {
            revision: 3,
            applied,
        };
        let end = match applied {
            true => Some(Ok(Answer::Written(written))),
            false => is_full.clone(),
        };
        assert_eq!(hear(&mut requests, Answer::Written(written)), end);
    }
}

/// While there is no leader there is no node to send a write to, however often it is due. What was never sent
/// is not in doubt.
#[test]
fn a_write_that_nobody_could_be_asked_for_is_not_in_doubt() {
    let mut world = World::formed(&["a", "b", "c"]);
    let followers = ["a", "b", "c"].into_iter();
    let leader = world.leader().expect("it leads");
    let last = followers.rev().find(|who| name(who) != leader);
    let last = last.expect("two follow");
    for who in ["a", "b", "c"] {
        if who != last {
            world.kill(who);
        }
    }
    world.run(5 * SECOND);
    assert_eq!(world.node(last).replica.leader(), None);
    let end = world.ask(last, put(), 2 * SECOND);
    assert_eq!(end, Err(RequestError::TimedOut));
}
