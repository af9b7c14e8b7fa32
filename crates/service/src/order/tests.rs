//! Orders, judged on keys as candidates write them.

use replica::{KeyEvent, KeyValue, LeaseId};
use serde_json::{Value, json};

use super::*;

const PUMP: &str = "pump";

/// The keys of the service `pump`. Machines `a` and `b` are known. Each candidate has a record, or `null` if it is
/// a contender in the plain election; the first `queued` stand in the queue.
fn keys(order: Value, queued: usize, candidates: &[(&str, Value)]) -> ServiceKeys {
    let mut keys = ServiceKeys::default();
    put(&mut keys, "_/service/pump/order", &order.to_string(), 0);
    put(&mut keys, "_/service/pump/machine/a", "100", 0);
    put(&mut keys, "_/service/pump/machine/b", "100", 0);
    for (at, (machine, record)) in candidates.iter().enumerate() {
        let lease = u64::from(machine.as_bytes()[0]);
        if at < queued {
            put(
                &mut keys,
                &format!("_/election/pump/{lease}"),
                machine,
                lease,
            );
        }
        if record.is_object() {
            let mut record = record.clone();
            record["machine"] = (*machine).into();
            let key = format!("_/service/pump/candidate/{lease:016x}");
            put(&mut keys, &key, &record.to_string(), lease);
        }
    }
    keys
}

fn put(keys: &mut ServiceKeys, key: &str, value: &str, lease: u64) {
    keys.apply(KeyEvent::Put(KeyValue {
        key: key.to_owned().into(),
        value: value.to_owned().into(),
        created: lease,
        modified: lease,
        version: 1,
        lease: LeaseId(lease),
    }));
}

fn runs() -> Value {
    json!({ "health": "running" })
}

fn crashed(failures: u64) -> Value {
    json!({ "health": "failing", "failures": failures, "why": "exit code 1" })
}

fn on_a() -> ServiceKeys {
    keys(json!({}), 2, &[("a", runs()), ("b", json!({}))])
}

fn move_to_b() -> Order {
    let (service, to) = (PUMP.to_owned(), Some("b".to_owned()));
    Order::Move { service, to }
}

/// The outcome at once, the outcome once nothing has changed for a while, and its text.
fn judged(order: Order, before: ServiceKeys, after: &ServiceKeys) -> (Outcome, Outcome, String) {
    let mut follow_up = FollowUp::new(order, before);
    let first = follow_up.step(after, Time(0)).remove(0);
    let last = follow_up.step(after, follow_up.deadline().unwrap_or_default());
    (first.outcome, last[0].outcome, last[0].text.clone())
}

#[test]
fn a_move_is_done_once_the_program_works_on_its_target() {
    use Outcome::{Done, Failed, Pending};
    let to_b = |queued, candidates: &[_]| keys(json!({ "target": "b" }), queued, candidates);
    let on_b = |record| to_b(1, &[("b", record)]);
    let unfit = json!({ "fitness": "unfit", "why": "no adapter" });
    let gave_way = json!({ "fitness": "failed", "failures": 3, "why": "exit code 1" });
    let blocked = json!({ "target": "b", "stopped": true, "blocked": "no demotion" });
    let table = [
        (
            to_b(2, &[("a", runs()), ("b", json!({}))]),
            Pending,
            Pending,
            "has not yet ended on a",
        ),
        (
            on_b(json!({ "health": "starting" })),
            Pending,
            Pending,
            "is starting on b",
        ),
        (
            on_b(json!({ "health": "healthy" })),
            Done,
            Done,
            "runs on b",
        ),
        (on_b(runs()), Pending, Done, "runs on b"),
        (on_b(crashed(1)), Failed, Failed, "failed on b: exit code 1"),
        (
            to_b(2, &[("a", runs()), ("b", gave_way)]),
            Failed,
            Failed,
            "failed on b: exit code 1",
        ),
        (
            to_b(1, &[("a", runs()), ("b", unfit)]),
            Pending,
            Failed,
            "cannot move: b is unfit (no adapter)",
        ),
        (
            to_b(1, &[("a", runs())]),
            Pending,
            Failed,
            "cannot move: b is offline",
        ),
        (
            to_b(2, &[("a", Value::Null), ("b", json!({}))]),
            Pending,
            Failed,
            "is held by a, which obeys no order",
        ),
        (
            keys(blocked, 0, &[]),
            Failed,
            Failed,
            "is blocked: no demotion",
        ),
        (on_a(), Failed, Failed, "was given another order"),
    ];
    for (after, first, last, text) in table {
        let found = judged(move_to_b(), on_a(), &after);
        assert_eq!((found.0, found.1), (first, last), "{text}");
        assert!(found.2.starts_with(text), "{found:?}, not {text}");
    }
}

#[test]
fn a_start_fails_by_a_new_failure_on_the_last_machine() {
    let start = |after: &[_]| {
        let before = keys(json!({}), 1, &[("a", crashed(7))]);
        judged(
            Order::Start(PUMP.into()),
            before,
            &keys(json!({}), 2, after),
        )
    };
    assert_eq!(start(&[("a", crashed(7))]).1, Outcome::Pending);
    assert_eq!(start(&[("a", crashed(8))]).1, Outcome::Failed);
    assert_eq!(
        start(&[("a", crashed(8)), ("b", json!({}))]).1,
        Outcome::Pending
    );
    let nowhere = "runs nowhere: a is offline, b is offline".to_owned();
    assert_eq!(start(&[]), (Outcome::Pending, Outcome::Failed, nowhere));
}

#[test]
fn a_crash_begins_the_wait_for_a_steady_run_anew() {
    let with = |failures| {
        let record = json!({ "health": "running", "failures": failures });
        keys(json!({}), 2, &[("a", record), ("b", json!({}))])
    };
    let mut follow_up = FollowUp::new(Order::Start(PUMP.into()), keys(json!({}), 0, &[]));
    follow_up.step(&with(0), Time(0));
    let later = Time(0) + STEADY;
    assert_eq!(follow_up.step(&with(1), later)[0].outcome, Outcome::Pending);
    assert_eq!(
        follow_up.step(&with(1), later + STEADY)[0].outcome,
        Outcome::Done
    );
}

#[test]
fn a_drain_reports_the_services_that_were_on_the_machine() {
    let mut after = keys(json!({}), 0, &[("a", json!({}))]);
    put(&mut after, "_/drain/a", "", 0);
    let (_, outcome, text) = judged(Order::Drain("a".into()), on_a(), &after);
    assert_eq!(
        (outcome, &*text),
        (Outcome::Done, "runs nowhere: a is drained, b is offline")
    );
    let mut of_standby = FollowUp::new(Order::Drain("b".into()), on_a());
    assert_eq!(of_standby.step(&on_a(), Time(0)), []);
}

#[test]
fn a_stop_names_a_machine_that_may_have_kept_the_program_running() {
    let mut after = keys(json!({ "stopped": true }), 0, &[("b", json!({}))]);
    let stop = |after: &_| judged(Order::Stop(PUMP.into()), on_a(), after);
    assert_eq!(
        stop(&after),
        (Outcome::Done, Outcome::Done, "is stopped".to_owned())
    );
    put(
        &mut after,
        "_/service/pump/start",
        r#"{"machine":"a","keeps_running":true}"#,
        0,
    );
    assert!(
        stop(&after)
            .2
            .ends_with("a is offline, and may have kept it running")
    );
}
