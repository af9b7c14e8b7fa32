//! Requests against the state that they reach, and against leaders that put them off.

use protocol::state::sessions::MAX_SESSIONS;
use protocol::state::store::Store;
use protocol::state::{Action, Transaction};
use protocol::wire::Written;
use protocol::wire::command::command;
use raft::{Entry, Index, Payload, Term};

use super::*;

/// A client and the state that its requests reach, with nothing in between.
struct Story {
    requests: Requests,
    store: Store,
}

impl Story {
    fn new() -> Story {
        Story {
            requests: Requests::new(ClientId(7)),
            store: Store::default(),
        }
    }

    fn ask(&mut self, operation: Operation) -> Option<Result<Answer, RequestError>> {
        let timeout = Duration::from_secs(1);
        let submitted = self.requests.submit(Token(1), operation, timeout, Time(0));
        submitted.expect("room for one");
        while let Some(request) = self.requests.due(Time(0)).pop() {
            let reply = self.serve(request);
            if let Some((_, result)) = self.requests.on_reply(reply, Time(0)) {
                return Some(result);
            }
        }
        None
    }

    fn serve(&mut self, request: Request) -> Reply {
        let Request {
            client,
            number,
            settled,
            operation,
            begun,
        } = request;
        let answer = match operation {
            Operation::Get(key) => Answer::Read(self.store.get(&key)),
            Operation::Write(write) => self.apply(client, number, settled, begun, write),
            other => unreachable!("not of this story: {other:?}"),
        };
        Reply::new(client, number, answer)
    }

    fn apply(
        &mut self,
        client: ClientId,
        number: RequestNumber,
        settled: Option<RequestNumber>,
        begun: Option<Index>,
        write: Write,
    ) -> Answer {
        let entry = Entry::new(
            Index(self.store.applied().0 + 1),
            Term(2),
            Payload::Command(command(client, number, settled, begun, write)),
        );
        self.store.apply(&entry).expect("a command").answer
    }

    fn others_write(&mut self) {
        for client in 0..MAX_SESSIONS as u64 {
            self.apply(
                ClientId(1_000 + client),
                RequestNumber(1),
                None,
                Some(self.store.applied()),
                put_write(),
            );
        }
    }
}

fn put_write() -> Write {
    Write::put("k", "v")
}

fn put() -> Operation {
    Operation::Write(put_write())
}

/// A caller's first request was a read, and none of its writes was ever
/// applied: its session was taken for a forgotten one.
#[test]
fn who_has_only_read_may_write() {
    let mut story = Story::new();
    story.ask(Operation::Get("k".into()));
    assert!(matches!(story.ask(put()), Some(Ok(Answer::Written(_)))));
}

/// The same where the first write came to nothing before it reached the log.
#[test]
fn who_has_given_up_may_write() {
    let mut story = Story::new();
    let timeout = Duration::from_secs(1);
    let submitted = story.requests.submit(Token(0), put(), timeout, Time(0));
    submitted.expect("room for one");
    story.requests.abandon();
    assert!(matches!(story.ask(put()), Some(Ok(Answer::Written(_)))));
}

/// A client with thousands of leases keeps them all alive at the same moment.
#[test]
fn thousands_of_keep_alives_hold_up_no_write() {
    let mut requests = Requests::new(ClientId(7));
    let second = Duration::from_secs(1);
    let mut submit = |operation| requests.submit(Token(0), operation, second, Time(0));
    for lease in 0..2 * MAX_ANSWERS as u64 {
        submit(Operation::KeepAlive(protocol::state::LeaseId(lease))).expect("room for one more");
    }
    for _ in 0..MAX_ANSWERS {
        submit(put()).expect("room for a write");
    }
    assert_eq!(submit(put()), Err(RequestError::Busy));
    submit(Operation::Get("k".into())).expect("room for a read");
}

/// As a promotion that waits until the node has caught up.
#[test]
fn what_waits_long_holds_up_no_write() {
    let mut requests = Requests::new(ClientId(7));
    let long = Duration::from_mins(10);
    let waits = requests.submit(Token(0), Operation::Members, long, Time(0));
    waits.expect("room for one");
    for token in 1..=2 * MAX_ANSWERS as u64 {
        let submitted = requests.submit(Token(token), put(), long, Time(0));
        submitted.expect("room for one more");
        let due = requests.due(Time(0));
        let request = due.last().expect("it is due");
        assert_eq!(request.settled, (token > 1).then_some(request.number));
        let (revision, applied) = (token, true);
        let reply = Reply::new(
            request.client,
            request.number,
            Answer::Written(Written { revision, applied }),
        );
        assert!(requests.on_reply(reply, Time(0)).is_some());
    }
}

/// A leader with room for one write at a time put a caller off ever
/// longer, while later writes, which asked more often, found it free: for ten seconds.
#[test]
fn a_write_that_is_put_off_is_not_overtaken() {
    const MS: u64 = 1_000;
    let mut requests = Requests::new(ClientId(7));
    let (mut done, mut asked, mut busy_with) = (Vec::new(), 0, None);
    for ms in 0..3_000 {
        let now = Time(ms * MS);
        if ms % 50 == 0 {
            asked += 1;
            let submitted = requests.submit(Token(asked), put(), Duration::from_secs(10), now);
            submitted.expect("room for more");
        }
        if let Some((_, reply)) = busy_with.take_if(|(until, _)| *until == ms) {
            let (Token(token), _) = requests.on_reply(reply, now).expect("it is settled");
            done.push(token);
        }
        for Request { client, number, .. } in requests.due(now) {
            let reply = |answer| Reply::new(client, number, answer);
            match busy_with {
                Some(_) => _ = requests.on_reply(reply(Answer::Busy), now),
                None => {
                    let (revision, applied) = (ms, true);
                    let written = Answer::Written(Written { revision, applied });
                    busy_with = Some((ms + 70, reply(written)));
                }
            }
        }
    }
    assert!(done.len() >= 25, "the leader is kept at work: {done:?}");
    assert!(done.is_sorted(), "in the order asked for: {done:?}");
}

/// What was put off together is done soon once there is room: what is answered makes room for
/// as many.
#[test]
fn a_line_keeps_a_leader_with_much_room_at_work() {
    const MS: u64 = 1_000;
    const ROOM: usize = 100;
    let mut requests = Requests::new(ClientId(7));
    for token in 0..1_000 {
        let submitted = requests.submit(Token(token), put(), Duration::from_secs(10), Time(0));
        submitted.expect("room for more");
    }
    let (mut done, mut under_way) = (0, Vec::new());
    for ms in 0..2_000 {
        let now = Time(ms * MS);
        for (_, reply) in under_way.extract_if(.., |(until, _)| *until <= ms) {
            done += usize::from(requests.on_reply(reply, now).is_some());
        }
        for Request { client, number, .. } in requests.due(now) {
            let reply = |answer| Reply::new(client, number, answer);
            if under_way.len() == ROOM {
                requests.on_reply(reply(Answer::Busy), now);
                continue;
            }
            let (revision, applied) = (ms, true);
            let written = Answer::Written(Written { revision, applied });
            under_way.push((ms + 20, reply(written)));
        }
    }
    assert_eq!(done, 1_000, "a hundred at a time, every 30 ms");
}

/// A leader that has no room until a write's time is over has not done it, unless one copy got no answer:
/// then the outcome is unknown.
#[test]
fn a_write_without_room_is_refused_in_the_end() {
    for (lost, end) in [(None, RequestError::Busy), (Some(2), RequestError::Unknown)] {
        let mut requests = Requests::new(ClientId(7));
        let submitted = requests.submit(Token(1), put(), Duration::from_secs(1), Time(0));
        submitted.expect("room for one");
        let (mut ended, mut copies) = (Vec::new(), 0);
        for now in (0..=1_000).map(|ms| Time(ms * 1_000)) {
            ended.extend(requests.expire(now));
            for Request { client, number, .. } in requests.due(now) {
                copies += 1;
                let answer = Answer::Busy;
                let reply = Reply::new(client, number, answer);
                if lost != Some(copies) {
                    assert_eq!(requests.on_reply(reply, now), None);
                }
            }
        }
        assert!(copies > 2, "{copies}");
        assert_eq!(ended, [(Token(1), end)]);
    }
}

/// A session that gave way to others: what was sent once is done all the same, once.
#[test]
fn a_forgotten_client_begins_anew() {
    let mut story = Story::new();
    story.ask(put());
    story.others_write();
    let revision = story.store.revision();
    assert!(matches!(story.ask(put()), Some(Ok(Answer::Written(_)))));
    assert_eq!(story.store.revision(), revision + 1);
}

/// What was sent twice may have been done by the first copy: its outcome is unknown, and no copy
/// is applied any more.
#[test]
fn a_retry_under_a_forgotten_session_is_unknown() {
    let mut story = Story::new();
    let (timeout, later) = (Duration::from_secs(9), Time(2_000_000));
    let submitted = story.requests.submit(Token(1), put(), timeout, Time(0));
    submitted.expect("room for one");
    let first = story.requests.due(Time(0)).pop().expect("it is due");
    story.serve(first.clone());
    story.others_write();
    let again = story.requests.due(later).pop().expect("it is due again");
    assert_eq!((first.client, first.begun), (again.client, again.begun));
    let (revision, reply) = (story.store.revision(), story.serve(again));
    assert_eq!(story.store.revision(), revision, "not applied again");
    let (_, result) = story.requests.on_reply(reply, later).expect("its end");
    assert_eq!(result, Err(RequestError::Unknown));
}

/// Asks for a put and then for transactions that read more than a session keeps.
fn ask_for_large_answers(story: &mut Story, timeout: Duration) -> usize {
    const READS: usize = 40;
    let large = Write::put("large", vec![0; 16_000]);
    story.apply(ClientId(1), RequestNumber(1), None, None, large);
    let range = protocol::state::KeyRange::Key("large".into());
    let read = Operation::Write(Write::Transaction(Transaction::of([Action::Get {
        range,
        oldest: 0,
    }])));
    for operation in [put()].into_iter().chain(vec![read; READS]) {
        let submitted = story.requests.submit(Token(0), operation, timeout, Time(0));
        submitted.expect("room for it");
    }
    1 + READS
}

#[test]
fn a_lost_write_is_done_though_later_ones_have_large_answers() {
    let mut story = Story::new();
    let asked = ask_for_large_answers(&mut story, Duration::from_secs(9));
    let mut done = 0;
    for now in (0..100).map(|n| Time(n * 10_000)) {
        for request in story.requests.due(now) {
            if now == Time(0) && request.number == RequestNumber(1) {
                continue;
            }
            let reply = story.serve(request);
            let end = story.requests.on_reply(reply, now);
            done += usize::from(matches!(end, Some((_, Ok(_)))));
        }
        if now == Time(0) {
            let retry = Some(now + FIRST_RETRY);
            assert_eq!(story.requests.deadline(), retry, "the others wait for it");
        }
    }
    assert_eq!(done, asked);
}

/// A new client loses its connection while the cluster does its first writes.
#[test]
fn a_client_may_write_whose_first_large_answers_were_all_lost() {
    let mut story = Story::new();
    for _ in 0..2 {
        ask_for_large_answers(&mut story, Duration::from_secs(1));
        for request in story.requests.due(Time(0)) {
            story.serve(request);
        }
        story.requests.abandon();
    }
    assert_eq!(story.ask(put()), None, "its session is full");
    story.requests.expire(Time(1_000_000));
    assert!(matches!(story.ask(put()), Some(Ok(Answer::Written(_)))));
}

/// None of its many writes has reached a leader. The next one is sent twice, and must not end as unknown.
#[test]
fn a_client_is_new_after_an_outage_however_much_it_gave_up() {
    let mut story = Story::new();
    ask_for_large_answers(&mut story, Duration::from_secs(1));
    story.requests.due(Time(0));
    let later = Time(1_000_000);
    story.requests.expire(later);
    let submitted = story
        .requests
        .submit(Token(1), put(), Duration::from_secs(9), later);
    submitted.expect("room for one");
    story.requests.due(later);
    let again = story.requests.due(later + FIRST_RETRY).remove(0);
    assert!(matches!(story.serve(again).answer, Answer::Written(_)));
}

/// A nearly full state has put off all its writes, so it has no session. The next is sent twice, and is done.
#[test]
fn a_client_is_new_whose_writes_were_all_put_off() {
    let mut story = Story::new();
    ask_for_large_answers(&mut story, Duration::from_secs(1));
    for Request { client, number, .. } in story.requests.due(Time(0)) {
        let answer = Answer::Busy;
        let reply = Reply::new(client, number, answer);
        assert_eq!(story.requests.on_reply(reply, Time(0)), None);
    }
    let later = Time(1_000_000);
    story.requests.expire(later);
    let timeout = Duration::from_secs(9);
    let submitted = story.requests.submit(Token(1), put(), timeout, later);
    submitted.expect("room for one");
    let now = later + FIRST_RETRY;
    for copy in [later, now].map(|at| story.requests.due(at).remove(0)) {
        let reply = story.serve(copy);
        assert_eq!(story.requests.on_reply(reply, now), None);
    }
    let again = story.requests.due(now).remove(0);
    let reply = story.serve(again);
    let end = story.requests.on_reply(reply, now);
    assert!(matches!(end, Some((_, Ok(Answer::Written(_))))), "{end:?}");
}

#[test]
fn the_renewal_of_a_short_claim_is_repeated_in_time() {
    for (timeout_ms, retry_ms) in [(260, 65), (9_000, 250)] {
        let mut requests = Requests::new(ClientId(7));
        let (renewal, timeout) = (
            Operation::KeepAlive(LeaseId(1)),
            Duration::from_millis(timeout_ms),
        );
        let submitted = requests.submit(Token(1), renewal, timeout, Time(0));
        submitted.expect("room for one");
        let sent = [0, retry_ms - 1, retry_ms].map(|ms| requests.due(Time(ms * 1_000)).len());
        assert_eq!(sent, [1, 0, 1], "{timeout:?}");
    }
}
