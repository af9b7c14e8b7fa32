//! The state on its own: what each write does to it.

use super::*;
use crate::state::sessions::MAX_SESSIONS;
use crate::wire::command::command;
use crate::wire::{from_slice, to_vec};

#[derive(Default)]
struct Story {
    store: Store,
}

impl Story {
    fn apply(&mut self, client: u64, request: u64, settled: u64, write: Write) -> Answer {
        let settled = (settled > 1).then_some(RequestNumber(settled));
        self.apply_begun(client, request, settled, None, write)
    }

    fn apply_begun(
        &mut self,
        client: u64,
        request: u64,
        settled: Option<RequestNumber>,
        begun: Option<Index>,
        write: Write,
    ) -> Answer {
        let payload = Payload::Command(command(
            ClientId(client),
            RequestNumber(request),
            settled,
            begun,
            write,
        ));
        let entry = Entry::new(self.store.applied() + 1, Term(2), payload);
        self.store
            .apply(&entry)
            .expect("a command has an answer")
            .answer
    }
}

fn put(key: &'static str, value: &'static str) -> Write {
    Write::put(key, value)
}

fn written(revision: u64, applied: bool) -> Answer {
    Answer::Written(Written { revision, applied })
}

fn swap(expected: Option<&'static str>, value: Option<&'static str>) -> Write {
    let value_of = |text: &'static str| Value(text.into());
    let (expected, value) = (expected.map(value_of), value.map(value_of));
    Write::CompareAndSwap {
        key: "k".into(),
        expected,
        value,
    }
}

/// Most writes take a shorter way: it leads to the same state.
#[test]
fn a_plain_put_does_what_a_transaction_of_it_does() {
    let bounds = Bounds {
        state_bytes: 400,
        history_bytes: 300,
        ..Bounds::default()
    };
    let story = || Story {
        store: Store::default().bounded(bounds),
    };
    let (mut plain, mut drafted, mut refused) = (story(), story(), 0);
    for n in 1..200 {
        let key = Bytes::from(["a", "b", "c"][n as usize % 3]);
        let value = Bytes::from(vec![n as u8; n as usize * 37 % 180]);
        let lease = None;
        let then = vec![Action::put_with(key.clone(), value.clone(), lease)];
        let transaction = Transaction::of(then);
        let is_full = |answer| matches!(answer, Answer::Full(_));
        let short = is_full(plain.apply(1, n, n, Write::Put { key, value, lease }));
        let long = is_full(drafted.apply(1, n, n, Write::Transaction(transaction)));
        assert_eq!(short, long, "put {n}");
        refused += usize::from(short);
        let (plain, drafted) = (&plain.store, &drafted.store);
        assert_eq!(plain.pairs, drafted.pairs, "put {n}");
        assert_eq!(plain.history, drafted.history, "put {n}");
        assert_eq!(plain.bytes, drafted.bytes, "put {n}");
        assert_eq!(plain.revision, drafted.revision, "put {n}");
    }
    assert!((1..199).contains(&refused), "{refused} found no room");
}

/// And it is read as any other write is.
#[test]
fn a_plain_put_is_read_without_a_copy_and_as_ever() {
    let leased = Write::put_with("k", "v", Some(LeaseId(7)));
    for write in [put("key", "value"), leased, swap(None, Some("v"))] {
        for settled in [None, Some(RequestNumber(300))] {
            for begun in [None, Some(Index(70_000))] {
                let (client, request) = (ClientId(1), RequestNumber(301));
                let data = command(client, request, settled, begun, write.clone()).data;
                let read = LoggedWrite::read(&data).expect("a write");
                let ever: LoggedWrite = from_slice(&data).expect("a write");
                assert_eq!(format!("{read:?}"), format!("{ever:?}"));
                let is_plain = write == put("key", "value");
                assert_eq!(LoggedWrite::read_put(&data).is_some(), is_plain);
            }
        }
    }
}

#[test]
fn writes_move_the_revision_only_when_they_change_something() {
    let mut story = Story::default();
    assert_eq!(story.apply(1, 1, 1, put("k", "a")), written(1, true));
    assert_eq!(
        story.apply(1, 2, 2, swap(Some("b"), Some("c"))),
        written(1, false)
    );
    assert_eq!(
        story.apply(1, 3, 3, swap(Some("a"), Some("c"))),
        written(2, true)
    );
    assert_eq!(
        story.apply(1, 4, 4, swap(None, Some("d"))),
        written(2, false)
    );
    assert_eq!(
        story.apply(1, 5, 5, Write::Delete { key: "k".into() }),
        written(3, true)
    );
    assert_eq!(
        story.apply(1, 6, 6, Write::Delete { key: "k".into() }),
        written(3, false)
    );
    assert_eq!(
        story.apply(1, 7, 7, swap(None, Some("e"))),
        written(4, true)
    );
    assert_eq!(story.store.get(b"k").value, Some(Value("e".into())));
}

/// A retry that reaches the log twice is applied once and answered alike.
#[test]
fn a_retry_is_applied_once() {
    let mut story = Story::default();
    assert_eq!(
        story.apply(1, 1, 1, swap(None, Some("a"))),
        written(1, true)
    );
    assert_eq!(
        story.apply(1, 1, 1, swap(None, Some("a"))),
        written(1, true)
    );
    assert_eq!(story.store.revision(), 1);
    // Several requests at once may reach the log in any order.
    assert_eq!(story.apply(1, 3, 1, put("x", "3")), written(2, true));
    assert_eq!(story.apply(1, 2, 1, put("x", "2")), written(3, true));
    assert_eq!(story.apply(1, 3, 1, put("x", "3")), written(2, true));
    // Once settled, a late copy is refused rather than applied again.
    assert_eq!(story.apply(1, 4, 4, put("x", "4")), written(4, true));
    assert_eq!(
        story.apply(1, 2, 1, put("x", "2")),
        Answer::SessionForgotten(story.store.applied())
    );
    assert_eq!(story.store.get(b"x").value, Some(Value("4".into())));
}

/// A forgotten client's retry might apply twice, so it is refused; a new client's is not.
#[test]
fn a_forgotten_session_is_not_mistaken_for_a_new_one() {
    let mut story = Story::default();
    story.apply(1, 1, 1, put("k", "a"));
    for client in 0..MAX_SESSIONS as u64 {
        story.apply(1_000 + client, 1, 1, put("k", "b"));
    }
    assert_eq!(
        story.apply(1, 2, 2, put("k", "c")),
        Answer::SessionForgotten(story.store.applied())
    );
    assert_eq!(story.store.get(b"k").value, Some(Value("b".into())));
}

/// A full state takes no write, and no more sessions either: they are in every snapshot, and only a
/// write that was done let go of any.
#[test]
fn a_full_state_remembers_no_more_clients_than_another() {
    let bounds = Bounds {
        state_bytes: 8,
        sessions: 10,
        ..Bounds::default()
    };
    let mut story = Story {
        store: Store::default().bounded(bounds),
    };
    for client in 0..50 {
        assert_eq!(story.apply(client, 1, 1, put("k", "v")), Answer::Full(8));
    }
    assert_eq!(story.store.sessions.len(), 10);
}

/// What the leader keeps room for is its own affair: an entry that another build's leader logged is
/// carried out as far as there is room at all.
#[test]
fn what_is_logged_may_fill_the_state() {
    let bounds = Bounds {
        state_bytes: 1_600,
        kept_bytes: 100,
        ..Bounds::default()
    };
    let mut story = Story {
        store: Store::default().bounded(bounds),
    };
    let put = |bytes: usize| Write::put("k", vec![0; bytes - PAIR_OVERHEAD - 1]);
    assert_eq!(story.apply(1, 1, 1, put(1_600)), written(1, true));
    assert_eq!(story.apply(1, 2, 2, put(1_601)), Answer::Full(1_600));
    assert_eq!(story.store.bytes(), 1_600);
}

/// A transaction that was done has an answer that fits a frame: else the caller never learns what it did.
#[test]
fn what_a_transaction_reads_fits_a_frame() {
    let mut story = Story::default();
    let keys: Vec<String> = (0..8_190).map(|n| format!("{n:x}")).collect();
    for keys in keys.chunks(100) {
        let put = |key: &String| Action::Put {
            key: key.clone().into(),
            value: Bytes::new(),
            lease: None,
        };
        let transaction = Transaction::of(keys.iter().map(put).collect::<Vec<_>>());
        let number = story.store.applied().0 + 1;
        story.apply(1, number, number, Write::Transaction(transaction));
    }
    let get = |prefix: &'static str| Action::Get {
        range: KeyRange::Prefix(prefix.into()),
        oldest: 0,
    };
    let prefixes = ["1", "2", "3", "4", "5", "6", "7", "8", "9", "a"];
    for most in 1..=prefixes.len() {
        let transaction = Transaction::of(
            prefixes[..most]
                .iter()
                .map(|prefix| get(prefix))
                .collect::<Vec<_>>(),
        );
        let number = story.store.applied().0 + 1;
        let answer = story.apply(1, number, number, Write::Transaction(transaction));
        let fits = to_vec(&answer).len() < crate::channel::frame::MAX_BODY / 2;
        assert!(fits, "{most} prefixes: {} bytes", to_vec(&answer).len());
    }
}

/// However large the state is, what one transaction costs every node has a bound.
#[test]
fn a_transaction_goes_through_so_many_keys() {
    let mut story = Story::default();
    for n in 0..60_000_u32 {
        let pair = Pair {
            value: Bytes::new(),
            created: 1,
            modified: 1,
            version: 1,
            lease: LeaseId::NONE,
        };
        story.store.pairs.insert(format!("{n:05}").into(), pair);
    }
    let oldest = Action::Get {
        range: KeyRange::Prefix(Bytes::new()),
        oldest: 1,
    };
    let mut ask = |times: usize| {
        let transaction = Transaction::of(vec![oldest.clone(); times]);
        let number = story.store.applied().0 + 1;
        story.apply(1, number, number, Write::Transaction(transaction))
    };
    assert!(matches!(ask(1), Answer::Transacted(_)));
    assert!(matches!(ask(2), Answer::Refused(_)));
}

#[test]
fn a_snapshot_restores_everything() {
    let mut story = Story::default();
    story.apply(1, 1, 1, put("k", "a"));
    story.apply(2, 1, 1, put("l", "b"));
    let mut restored = Story {
        store: Store::restore(&story.store.snapshot()).unwrap(),
    };
    assert_eq!(restored.store.digest(), story.store.digest());
    assert_eq!(restored.apply(1, 1, 1, put("k", "z")), written(1, true));
    story.apply(1, 1, 1, put("k", "z"));
    assert_eq!(restored.store.snapshot(), story.store.snapshot());
    assert!(Store::restore(&story.store.snapshot()[1..]).is_err());
}

/// The cluster's own keys stand between those of users, and only the first key and the last are looked at.
#[test]
fn keys_of_users_are_found_on_both_sides_of_the_cluster_s_own() {
    let is_free = |keys: &[&'static str]| {
        let pair = Pair {
            value: Bytes::new(),
            created: 1,
            modified: 1,
            version: 1,
            lease: LeaseId::NONE,
        };
        let mut store = Store::default();
        let pairs = keys.iter().map(|key| (Bytes::from(*key), pair.clone()));
        store.pairs.extend(pairs);
        store.is_free_of_user_keys()
    };
    let own = ["_/lock/a/1", "_/node/a", "_/node/b"];
    assert!(is_free(&[]) && is_free(&own));
    for of_user in ["", "A", "_", "_.", "_0", "__", "door/1", "_/files/a/head"] {
        assert!(!is_free(&[of_user]), "{of_user}");
        assert!(!is_free(&[&own[..], &[of_user]].concat()), "{of_user}");
    }
}
