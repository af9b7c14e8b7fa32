//! Keeps tests that bound real time apart from tests that load the machine.
//!
//! Most tests wait, so many run at once and need no turn. The locks are on files, so they hold between threads and
//! between processes. A test takes at most one turn at a time: a second one could wait for the first.
//!
//! Only a run at full size takes turns. A sample has to pass on a machine that is busy anyway, so it neither creates
//! load nor measures speed: see [`time_limit`].

use std::fs::File;
use std::path::Path;
use std::time::Duration;

use crate::{PATIENCE, build_dir};

const QUEUE: &str = "turn-queue.lock";
const TIMED: &str = "turn-timed.lock";
const HEAVY: &str = "turn-heavy.lock";

/// An upper bound on real time: `exact` at full size, where turns keep the machine quiet.
///
/// A sample adds [`PATIENCE`], so that it detects a hang but not a slow machine.
pub fn time_limit(exact: Duration) -> Duration {
    testsize::sized(exact + PATIENCE, exact)
}

/// A test's turn, until it is dropped: `let _turn = Turn::timed();`.
#[must_use = "the turn ends when it is dropped"]
pub struct Turn {
    _locks: Vec<File>,
}

impl Turn {
    /// For a test that fails if something takes too long. It runs beside other timed tests, and beside no heavy one.
    pub fn timed() -> Turn {
        Turn::at_full_size(&[TIMED], &[HEAVY])
    }

    /// For a test that keeps a core or the disk busy. It runs beside other heavy tests, and beside no timed one.
    pub fn heavy() -> Turn {
        Turn::at_full_size(&[HEAVY], &[TIMED])
    }

    /// For a test that is both. It runs beside no other test that has a turn.
    pub fn timed_and_heavy() -> Turn {
        Turn::at_full_size(&[TIMED, HEAVY], &[TIMED, HEAVY])
    }

    fn at_full_size(joins: &[&str], avoids: &[&str]) -> Turn {
        match testsize::is_full() {
            true => Turn::take(&build_dir(), joins, avoids),
            false => Turn { _locks: Vec::new() },
        }
    }

    fn take(dir: &Path, joins: &[&str], avoids: &[&str]) -> Turn {
        let open = |name: &str| {
            let path = dir.join(name);
            // Reading suffices for a lock, and an earlier run may have created the file as root.
            let file = File::open(&path).or_else(|_| File::create(&path));
            file.unwrap_or_else(|error| panic!("{}: {error}", path.display()))
        };
        // While one test waits, no other begins a turn, so none starves.
        let queue = open(QUEUE);
        queue.lock().expect("a lock");
        for group in avoids {
            open(group).lock().expect("a lock");
        }
        let locks: Vec<File> = joins.iter().copied().map(open).collect();
        for lock in &locks {
            lock.lock_shared().expect("a lock");
        }
        Turn { _locks: locks }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{eventually, temp_dir, wait_for};

    #[test]
    fn a_heavy_test_waits_for_all_timed_ones() {
        let dir = temp_dir();
        let timed = [(); 2].map(|()| Turn::take(dir.path(), &[TIMED], &[HEAVY]));
        let path = dir.path().to_owned();
        let heavy = std::thread::spawn(move || Turn::take(&path, &[HEAVY], &[TIMED]));
        for turn in timed {
            assert!(!wait_for(Duration::from_millis(100), || heavy.is_finished()));
            drop(turn);
        }
        eventually!(|| heavy.is_finished());
        drop(heavy.join().expect("it got its turn"));
    }
}
