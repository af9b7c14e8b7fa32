//! Clients that read much at once: how much of it is answered together, and that nothing is answered twice.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use protocol::wire::{Answer, Body, Operation, Request, Write};
use raft::{ClientId, RequestNumber};

use super::world::{World, name};
use crate::client::requests::Token;
use crate::{Input, Publish};

const SECOND: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_millis(4);

/// What may leave the leader in one step, about.
const PORTION: usize = 1 << 20;
const VALUE: usize = 60_000;
const QUESTIONS: u64 = 100;

/// A client asks the node `a` all at once; what the node answers in that step.
fn ask(world: &mut World, questions: Vec<(u64, Operation)>) -> Vec<(u64, Answer)> {
    let member = world.member.as_mut().expect("a member");
    for (number, operation) in questions {
        let request = Request {
            client: ClientId(7),
            number: RequestNumber(number),
            settled: None,
            operation,
            begun: None,
        };
        member.endpoint.send(&name("a"), &Body::Request(request));
    }
    let frames = member.endpoint.take_out().into_iter();
    let inputs = frames.map(|Publish { topic, payload, .. }| Input::received(topic, payload));
    hear(world, inputs.collect())
}

fn hear(world: &mut World, inputs: Vec<Input>) -> Vec<(u64, Answer)> {
    let published = world.step(&name("a"), inputs);
    let size: usize = published.iter().map(|frame| frame.payload.len()).sum();
    assert!(size < PORTION + 2 * VALUE, "{size} bytes in one step");
    let (now, member) = (world.now, world.member.as_mut().expect("a member"));
    let mut answers = Vec::new();
    for frame in published {
        let topic = member.endpoint.topics.parse(&frame.topic).expect("ours");
        let delivery = member.endpoint.receive(&topic, &frame.payload, now);
        for incoming in delivery.into_iter().flatten() {
            if let Body::Reply(reply) = incoming.body {
                answers.push((reply.number.0, reply.answer));
            }
        }
    }
    answers
}

#[test]
fn large_answers_leave_in_portions_and_once() {
    let mut world = World::formed(&["a"]);
    world.admit_member("m");
    let put = Write::put("large", Bytes::from(vec![b'x'; VALUE]));
    let done = world.ask("a", Operation::Write(put), SECOND);
    assert!(matches!(done, Ok(Answer::Written(_))), "{done:?}");
    let grant = Operation::Write(Write::Grant { ttl_ms: 60_000 });
    let Ok(Answer::Granted(granted)) = world.ask("a", grant, SECOND) else {
        panic!("no lease");
    };

    let read = |number| (number, Operation::Get("large".into()));
    let mut questions: Vec<(u64, Operation)> = (1..=QUESTIONS).map(read).collect();
    questions.push((0, Operation::KeepAlive(granted.lease)));
    let mut answers = ask(&mut world, questions);
    let kept_alive = answers.extract_if(.., |(number, _)| *number == 0);
    let kept_alive: Vec<Answer> = kept_alive.map(|(_, answer)| answer).collect();
    assert_eq!(kept_alive, [Answer::Granted(granted)], "it waits for none");
    assert!(!answers.is_empty());

    // A client that has waited for long asks again.
    let answered: BTreeSet<u64> = answers.iter().map(|(number, _)| *number).collect();
    let waiting = (1..=QUESTIONS).filter(|number| !answered.contains(number));
    assert_eq!(ask(&mut world, waiting.map(read).collect()), []);
    // The broker has not taken what was answered.
    world.now = world.now + PAUSE;
    (world.backlog.messages, world.backlog.bytes) = (10, PORTION);
    assert_eq!(hear(&mut world, vec![Input::Tick]), []);
    world.backlog = crate::Backlog::default();
    for _ in 0..QUESTIONS {
        world.now = world.now + PAUSE;
        answers.extend(hear(&mut world, vec![Input::Tick]));
    }
    let is_whole = |answer: &Answer| match answer {
        Answer::Read(reading) => reading.value.as_ref().is_some_and(|v| v.0.len() == VALUE),
        _ => false,
    };
    assert!(answers.iter().all(|(_, answer)| is_whole(answer)));
    let numbers: Vec<u64> = answers.iter().map(|(number, _)| *number).collect();
    assert_eq!(numbers, (1..=QUESTIONS).collect::<Vec<u64>>());
}

/// However many reads come in one step, the leader asks the others once.
#[test]
fn reads_of_one_step_wait_for_one_round() {
    let frames = |reads: u64| {
        let mut world = World::formed(&["a", "b", "c"]);
        let leader = world.node("a").replica.leader().expect("a leader");
        let tokens = || (1_000..1_000 + reads).map(Token);
        let read = |token| Input::request(token, Operation::Get("door".into()), SECOND);
        let before = world.captured.len();
        world.step(&leader, tokens().map(read).collect());
        world.run(Duration::from_millis(50));
        let mut answers = tokens().map(|token| world.answer(leader.as_str(), token));
        assert!(answers.all(|answer| matches!(answer, Some(Ok(Answer::Read(_))))));
        world.captured.len() - before
    };
    assert_eq!(frames(QUESTIONS), frames(1));
}
