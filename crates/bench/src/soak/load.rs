//! The load: a writer, watches that hear of each write, and clients that come, ask one thing and leave.
//! Delays, failures and missed events are noted.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use raft_over_mqtt::kv::{KeyEvent, KeyRange, Kv};
use tokio::task::JoinHandle;
use tokio::time::{MissedTickBehavior, interval_at};

use super::visits::Visits;
use crate::setup::Setup;

/// Each is written once a second.
pub(super) const KEYS: usize = 1_000;
const VALUE: usize = 256;

/// How many write side by side, each every 20 ms. A write that takes longer costs its writer turns.
const WRITERS: usize = 20;

/// Each hears of ten keys.
const WATCHES: usize = 100;
const WATCHES_OF_ONE: usize = 10;

/// The events of one period.
#[derive(Debug, Default)]
pub(super) struct Tally {
    /// How long each write took.
    pub(super) writes: Vec<Duration>,
    /// How long after its acknowledgement a write was told to the watch that heard of it latest.
    pub(super) latest_watch: Duration,
    pub(super) failures: u64,
}

/// The result at the end.
#[derive(Debug, Default)]
pub(super) struct Outcome {
    /// Of all that failed since a tally was last taken.
    pub(super) failures: u64,
    /// Keys that do not hold what was acknowledged last, or anything later.
    pub(super) lost: u64,
    /// Changes that a watch left out, and those that it told twice or too late.
    pub(super) left_out: u64,
    pub(super) repeated: u64,
}

/// The load on a cluster, until it is stopped.
pub(super) struct Load {
    notes: Arc<Notes>,
    writers: Vec<JoinHandle<()>>,
    kv: Kv,
    visits: Visits,
    _watches: Vec<JoinHandle<()>>,
}

/// The notes of writers, watches and visitors.
struct Notes {
    began: Instant,
    stop: AtomicBool,
    board: Mutex<Board>,
}

#[derive(Default)]
struct Board {
    keys: Vec<Key>,
    tally: Tally,
}

/// A key is written round after round.
#[derive(Clone, Default)]
struct Key {
    /// The newest write that was acknowledged: its round, when, and its revision.
    acknowledged: Option<(u64, Instant, u64)>,
    /// Writes of unknown outcome: no watch need tell them.
    unknown: u64,
    heard: u64,
    left_out: u64,
    repeated: u64,
}

impl Load {
    pub(super) fn start(setup: &Setup) -> Load {
        let board = Board {
            keys: vec![Key::default(); KEYS],
            tally: Tally::default(),
        };
        let notes = Arc::new(Notes {
            began: Instant::now(),
            stop: AtomicBool::new(false),
            board: Mutex::new(board),
        });
        let kv = setup.client().kv();
        let start = setup
            .runtime
            .block_on(kv.put("soak", "begins"))
            .expect("a commit");
        let clients: Vec<Kv> = (0..WATCHES / WATCHES_OF_ONE)
            .map(|_| setup.client().kv())
            .collect();
        let watch = |n: usize| {
            let range = KeyRange::Prefix(format!("soak/{n:02}/").into());
            let watch = clients[n / WATCHES_OF_ONE].watch(range, start.revision + 1);
            setup.runtime.spawn(hear(watch, Arc::clone(&notes)))
        };
        let watches = (0..WATCHES).map(watch).collect();
        let writer = |n| {
            setup
                .runtime
                .spawn(write(kv.clone(), n, Arc::clone(&notes)))
        };
        let noted = Arc::clone(&notes);
        Load {
            writers: (0..WRITERS).map(writer).collect(),
            visits: Visits::start(setup, move |why| noted.failed(why)),
            notes,
            kv,
            _watches: watches,
        }
    }

    /// Takes the tally since the last call.
    pub(super) fn take(&self) -> Tally {
        std::mem::take(&mut self.notes.board().tally)
    }

    /// Ends the load, waits until the watches have heard of all, and reads all keys.
    pub(super) fn stop(self, setup: &Setup) -> Outcome {
        self.notes.stop.store(true, Ordering::Relaxed);
        self.visits.stop(setup);
        for writer in self.writers {
            setup.runtime.block_on(writer).expect("a writer that ends");
        }
        let heard = || self.notes.board().keys.iter().all(Key::has_heard_all);
        // A watch that has not heard of all is counted below.
        let _ = testkit::wait_for(testkit::Nodes::PATIENCE, heard);
        let all = self.kv.list(KeyRange::Prefix("soak/".into()));
        let held = setup.runtime.block_on(all).expect("a read").pairs;
        let board = self.notes.board();
        let mut outcome = Outcome {
            failures: board.tally.failures,
            ..Outcome::default()
        };
        for (n, key) in board.keys.iter().enumerate() {
            let name = name(n);
            let held = held.iter().find(|pair| pair.key == name);
            let revision = held.map_or(0, |pair| pair.modified);
            let acknowledged = key.acknowledged.map(|(_, _, revision)| revision);
            outcome.lost += u64::from(acknowledged.is_some_and(|last| revision < last));
            let unheard = acknowledged.map_or(0, |_| key.unheard());
            outcome.left_out += (key.left_out + unheard).saturating_sub(key.unknown);
            outcome.repeated += key.repeated;
        }
        outcome
    }
}

impl Key {
    fn unheard(&self) -> u64 {
        let newest = self.acknowledged.map_or(0, |(round, _, _)| round);
        newest.saturating_sub(self.heard)
    }

    fn has_heard_all(&self) -> bool {
        self.unheard() == 0
    }
}

impl Notes {
    fn board(&self) -> MutexGuard<'_, Board> {
        self.board.lock().expect("is not poisoned")
    }

    fn is_over(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    /// Counts a failure, and prints it at once.
    fn failed(&self, what: &str) {
        eprintln!("{:6.1} s  {what}", self.began.elapsed().as_secs_f64());
        self.board().tally.failures += 1;
    }

    fn heard(&self, stamp: Stamp) {
        let now = Instant::now();
        let mut board = self.board();
        let key = &mut board.keys[stamp.key as usize];
        match stamp.round.checked_sub(key.heard + 1) {
            Some(left_out) => {
                key.left_out += left_out;
                key.heard = stamp.round;
            }
            None => key.repeated += 1,
        }
        let late = match key.acknowledged {
            Some((round, at, _)) if round == stamp.round => now - at,
            // It was told a round late: when exactly it was acknowledged is no longer known.
            Some((round, ..)) if round > stamp.round => {
                (now - self.began).saturating_sub(Duration::from_micros(stamp.begun_us))
            }
            _ => Duration::ZERO,
        };
        board.tally.latest_watch = board.tally.latest_watch.max(late);
    }
}

/// What the values hold.
struct Stamp {
    key: u64,
    round: u64,
    begun_us: u64,
}

impl Stamp {
    fn to_value(&self) -> Vec<u8> {
        let mut value = Vec::with_capacity(VALUE);
        for number in [self.key, self.round, self.begun_us] {
            value.extend(number.to_be_bytes());
        }
        value.resize(VALUE, b'x');
        value
    }

    fn of(value: &[u8]) -> Stamp {
        let number = |n: usize| {
            let bytes = value[8 * n..8 * (n + 1)].try_into();
            u64::from_be_bytes(bytes.expect("eight bytes"))
        };
        Stamp {
            key: number(0),
            round: number(1),
            begun_us: number(2),
        }
    }
}

fn name(key: usize) -> String {
    format!("soak/{:02}/{}", key % WATCHES, key / WATCHES)
}

/// Writes every twentieth key, one after the other, and begins anew.
async fn write(kv: Kv, first: usize, notes: Arc<Notes>) {
    let start = tokio::time::Instant::now() + Duration::from_millis(first as u64);
    let mut turn = interval_at(start, Duration::from_millis(WRITERS as u64));
    turn.set_missed_tick_behavior(MissedTickBehavior::Skip);
    for round in 1.. {
        for key in (first..KEYS).step_by(WRITERS) {
            turn.tick().await;
            if notes.is_over() {
                return;
            }
            let begun = Instant::now();
            let stamp = Stamp {
                key: key as u64,
                round,
                begun_us: (begun - notes.began).as_micros() as u64,
            };
            let put = kv.put(name(key), stamp.to_value()).await;
            let at = Instant::now();
            if let Err(error) = &put {
                notes.failed(&format!("a write failed: {error}"));
            }
            let mut board = notes.board();
            match put {
                Ok(written) => {
                    board.tally.writes.push(at - begun);
                    board.keys[key].acknowledged = Some((round, at, written.revision));
                }
                Err(_) => board.keys[key].unknown += 1,
            }
        }
    }
}

async fn hear(mut watch: raft_over_mqtt::kv::Watch, notes: Arc<Notes>) {
    loop {
        match watch.next().await {
            Ok(KeyEvent::Put(pair)) => notes.heard(Stamp::of(&pair.value)),
            Ok(KeyEvent::Delete { .. }) => notes.failed("a watch told of a delete that was none"),
            Err(error) => return notes.failed(&format!("a watch has ended: {error}")),
        }
    }
}
