//! Notes, stored on a map of keys.

use replica::LeaseId;

use super::*;

const SERVICE: &str = "pump";

#[derive(Default)]
struct Stored {
    pairs: BTreeMap<Bytes, KeyValue>,
    serial: u64,
}

impl Stored {
    fn note(&mut self, token: u64, second: u64, event: ServiceEvent) -> Note {
        self.serial += 1;
        let note = Note {
            id: (token, self.serial),
            machine: event.machine.clone(),
            at: Time(second * 1_000_000),
            down_since: None,
            event: ServiceEvent { token, ..event },
        };
        self.store(&note);
        note
    }

    fn store(&mut self, note: &Note) {
        let head = self.head();
        let after = head.before_recent(SERVICE).unwrap_or_default();
        let recent: Vec<KeyValue> = self
            .pairs
            .range(after..)
            .map(|(_, pair)| pair.clone())
            .collect();
        for action in head.append(
            SERVICE,
            &recent,
            std::slice::from_ref(note),
            note.at,
            note.at.0 / 1_000,
        ) {
            match action {
                Action::Put { key, value, .. } => {
                    let (created, modified, version, lease) = (1, 1, 1, LeaseId::NONE);
                    self.pairs.insert(
                        key.clone(),
                        KeyValue {
                            key,
                            value,
                            created,
                            modified,
                            version,
                            lease,
                        },
                    );
                }
                Action::Delete(KeyRange::Key(key)) => _ = self.pairs.remove(&key),
                other => panic!("{other:?}"),
            }
        }
    }

    fn head(&self) -> HistoryHead {
        HistoryHead::read(self.pairs.get(&ServiceKey::History.of(SERVICE)))
    }

    fn events(&self) -> Vec<ServiceEvent> {
        read_history(&self.pairs.values().cloned().collect::<Vec<_>>())
    }

    fn texts(&self) -> Vec<String> {
        self.events().into_iter().map(|event| event.text).collect()
    }
}

fn event(kind: EventKind, machine: &str, cause: &str) -> ServiceEvent {
    ServiceEvent::new(
        kind,
        machine,
        Some(cause.to_owned()).filter(|it| !it.is_empty()),
    )
}

fn moved(from: &str, to: &str, reason: MoveReason) -> ServiceEvent {
    ServiceEvent {
        from: Some(from.to_owned()),
        reason: Some(reason),
        ..event(EventKind::Moved, to, &reason.in_words(from))
    }
}

fn works(machine: &str, down_ms: u64) -> ServiceEvent {
    ServiceEvent {
        down_ms: Some(down_ms),
        ..event(EventKind::Recovered, machine, "")
    }
}

#[test]
fn the_oldest_events_make_room() {
    let mut stored = Stored::default();
    for token in 1..=250 {
        stored.note(token, token, moved("a", "b", MoveReason::Moved));
    }
    let tokens: Vec<u64> = stored.events().iter().map(|event| event.token).collect();
    assert_eq!(tokens, (151..=250).collect::<Vec<_>>());
}

#[test]
fn a_night_of_failures_on_two_machines_adds_four_events() {
    let mut stored = Stored::default();
    stored.note(1, 0, event(EventKind::Started, "a", ""));
    for turn in 0..1_000 {
        let (here, there) = [("a", "b"), ("b", "a")][turn as usize % 2];
        stored.note(
            1 + turn,
            turn * 30,
            event(EventKind::Failed, here, &format!("no answer at {turn}")),
        );
        stored.note(
            2 + turn,
            turn * 30 + 1,
            moved(here, there, MoveReason::Failed),
        );
    }
    let events = stored.events();
    assert_eq!(
        events.iter().map(|it| it.count).collect::<Vec<_>>(),
        [1, 500, 500, 500, 500]
    );
    assert_eq!(events[1].text, "failed on a: no answer at 998");
    assert_eq!((events[1].at_ms, events[1].last_ms), (0, 998 * 30_000));
}

#[test]
fn a_note_that_is_sent_twice_counts_once() {
    let mut stored = Stored::default();
    let failure = stored.note(1, 0, event(EventKind::Failed, "a", "exit code 1"));
    stored.store(&failure);
    let recovery = stored.note(1, 1, works("a", 700));
    stored.store(&recovery);
    let events = stored.events();
    assert_eq!((events.len(), events[0].count), (1, 1));
    assert_eq!(events[0].down_in_words().as_deref(), Some("700ms"));
}

#[test]
fn a_machine_that_was_cut_off_gives_the_cause_whenever_it_is_back() {
    for is_late in [false, true] {
        let lost = ServiceEvent {
            reason: Some(MoveReason::Lost),
            ..event(EventKind::Stopped, "a", "no broker")
        };
        let mut notes = [(1, 10, lost), (2, 12, moved("a", "b", MoveReason::Lost))];
        notes.rotate_left(usize::from(is_late));
        let mut stored = Stored::default();
        stored.note(1, 0, event(EventKind::Started, "a", ""));
        for (token, second, event) in notes {
            stored.note(token, second, event);
        }
        assert_eq!(
            stored.texts(),
            [
                "started on a",
                "stopped on a: no broker",
                "moved from a to b: no broker"
            ]
        );
    }
}

#[test]
fn only_a_run_that_worked_counts_as_the_last_one() {
    let mut stored = Stored::default();
    stored.note(1, 0, works("a", 0));
    stored.note(2, 60, moved("a", "b", MoveReason::Moved));
    stored.note(2, 60, works("b", 0));
    stored.note(2, 61, event(EventKind::Failed, "b", "exit code 1"));
    assert_eq!(
        ["a", "b"].map(|machine| stored.head().last_ran_ms(machine)),
        [Some(60_000), None]
    );
}

#[test]
fn a_late_take_over_does_not_prolong_the_last_run() {
    let times = [(Some(60), 60_000), (Some(5), 10_000), (None, 3_600_000)];
    for (down_since, last_ran_ms) in times {
        let mut stored = Stored::default();
        stored.note(1, 10, works("a", 0));
        stored.store(&Note {
            id: (2, 1),
            machine: "b".to_owned(),
            at: Time(3_600_000_000),
            down_since: down_since.map(|second| Time(second * 1_000_000)),
            event: moved("a", "b", MoveReason::Lost),
        });
        assert_eq!(stored.head().last_ran_ms("a"), Some(last_ran_ms));
    }
}

#[test]
fn the_events_of_a_removed_service_do_not_come_back() {
    let mut stored = Stored::default();
    for token in 1..=150 {
        stored.note(token, token, moved("a", "b", MoveReason::Moved));
    }
    stored.pairs.remove(&ServiceKey::History.of(SERVICE));
    stored.note(200, 200, event(EventKind::Started, "a", ""));
    assert_eq!(stored.texts(), ["started on a"]);
}

#[test]
fn the_last_event_of_a_standby_tells_its_present_state() {
    let lost = event(EventKind::StandbyLost, "b", "b is offline");
    let back = event(EventKind::StandbyBack, "b", "");
    let mut stored = Stored::default();
    for (second, change) in (0..).zip([&lost, &back, &lost, &back, &lost]) {
        stored.note(1, second, change.clone());
        assert_eq!(stored.events().last().map(|it| it.kind), Some(change.kind));
    }
    assert_eq!(stored.events().len(), 2);
}
