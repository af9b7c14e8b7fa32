//! A store small enough to roll often, and its deliberately dumb twin.

use std::collections::BTreeMap;

use bytes::Bytes;
use raft::{
    ClientId, Command, Configuration, Durable, Entry, HardState, Index, LogPosition, NodeKey,
    Payload, Persist, PersistSeq, RequestNumber, SaveSnapshot, Settings, Snapshot, SnapshotMeta,
    Term,
};
use store::{CrashDisk, OpenError, Recovered, Store, StoreOptions};

pub(crate) const KEY: NodeKey = NodeKey(0x0123_4567_89ab_cdef_0123_4567_89ab_cdef);

/// The smallest segments there are.
pub(crate) fn options() -> StoreOptions {
    StoreOptions {
        segment_bytes: 4096,
        ..StoreOptions::new("a", "test")
    }
}

pub(crate) fn open(disk: &CrashDisk) -> Result<(Store<CrashDisk>, Recovered), OpenError> {
    Store::open(disk.clone(), &options(), || KEY)
}

pub(crate) fn entry(index: u64, term: u64, data: impl Into<Bytes>) -> Entry {
    Entry::new(
        Index(index),
        Term(term),
        Payload::Command(Command::new(ClientId(1), RequestNumber(index), data.into())),
    )
}

pub(crate) fn entries(from: u64, count: u64) -> Persist {
    Persist::of_entries(
        (from..from + count)
            .map(|index| entry(index, 2, format!("entry {index}")))
            .collect(),
    )
}

pub(crate) fn hard_state(term: u64) -> Persist {
    Persist {
        hard_state: Some(HardState::new(Term(term), Some(KEY))),
        ..Persist::default()
    }
}

pub(crate) fn snapshot(index: u64, data: impl Into<Bytes>, discard_log: bool) -> Persist {
    let meta = SnapshotMeta::new(
        LogPosition::new(Index(index), Term(2)),
        Configuration::of(BTreeMap::from([(KEY, "a".to_owned())]), Settings::default()),
    );
    Persist {
        snapshot: Some(SaveSnapshot {
            snapshot: Snapshot {
                meta,
                data: data.into(),
            },
            discard_log,
        }),
        ..Persist::default()
    }
}

/// What a disk without faults would hold: a value, changed as each write says.
#[derive(Clone, Debug, Default)]
pub(crate) struct Twin {
    /// With every snapshot in the place of what it contains.
    pub(crate) durable: Durable,
    /// With none of those that are saved by and by.
    least: Durable,
    /// Those.
    saving: Vec<Snapshot>,
}

impl Twin {
    /// A disk that holds just this.
    pub(crate) fn of(durable: Durable) -> Twin {
        Twin {
            least: durable.clone(),
            durable,
            saving: Vec::new(),
        }
    }

    pub(crate) fn write(&mut self, writes: &[Persist]) {
        for write in writes {
            apply(&mut self.durable, write);
            match &write.snapshot {
                Some(save) if !save.discard_log => {
                    self.saving.push(save.snapshot.clone());
                    let without = Persist {
                        snapshot: None,
                        ..write.clone()
                    };
                    apply(&mut self.least, &without);
                }
                _ => apply(&mut self.least, write),
            }
        }
    }

    /// Whether a disk that was written so may give this back: with any of the snapshots that are saved by
    /// and by, or none.
    pub(crate) fn is(&self, found: &Durable) -> bool {
        let saved = self.saving.iter().map(|snapshot| {
            let mut saved = self.least.clone();
            let last = snapshot.meta.last.index;
            saved.entries.retain(|entry| entry.index > last);
            saved.snapshot = Some(snapshot.clone());
            saved
        });
        self.least == *found || saved.into_iter().any(|saved| saved == *found)
    }

    pub(crate) fn snapshot_index(&self) -> u64 {
        self.durable
            .snapshot
            .as_ref()
            .map_or(0, |s| s.meta.last.index.0)
    }

    pub(crate) fn last_index(&self) -> u64 {
        self.durable
            .entries
            .last()
            .map_or(self.snapshot_index(), |e| e.index.0)
    }
}

fn apply(durable: &mut Durable, write: &Persist) {
    if let Some(hard_state) = write.hard_state {
        durable.hard_state = hard_state;
    }
    if let Some(save) = &write.snapshot {
        let last = save.snapshot.meta.last.index;
        let discard = save.discard_log;
        durable.entries.retain(|e| !discard && e.index > last);
        durable.snapshot = Some(save.snapshot.clone());
    }
    if let Some(first) = write.entries.first() {
        durable.entries.retain(|held| held.index < first.index);
        durable.entries.extend(write.entries.iter().cloned());
    }
}

/// One thing the owner of a store does, in numbers that fit whatever the log holds by then.
#[derive(Clone, Debug)]
pub(crate) enum Action {
    Append {
        count: u64,
        size: usize,
        fill: u8,
    },
    Replace {
        back: u64,
        count: u64,
    },
    Vote,
    Compact {
        back: u64,
        size: usize,
    },
    Install {
        ahead: u64,
        size: usize,
        also_append: u64,
    },
    /// Several of these as one batch.
    Together(Vec<Action>),
    Tidy,
    Reopen,
}

/// What the core would ask for, given what it has asked for so far.
pub(crate) fn persists(action: &Action, twin: &Twin, seq: u64) -> Vec<Persist> {
    let last = twin.last_index();
    let term = twin.durable.hard_state.term.0;
    let appended = |from: u64, count: u64, size: usize, fill: u8| {
        Persist::of_entries(
            (from..from + count)
                .map(|index| entry(index, term, vec![fill; size]))
                .collect(),
        )
    };
    let mut write = match action {
        Action::Append { count, size, fill } => appended(last + 1, *count, *size, *fill),
        Action::Replace { back, count } => {
            let from = (last + 1)
                .saturating_sub(*back)
                .max(twin.snapshot_index() + 1);
            appended(from, *count, 40, 7)
        }
        Action::Vote => hard_state(term + 1),
        Action::Compact { back, size } => {
            let through = last.saturating_sub(*back).max(twin.snapshot_index());
            // The same position is the same state, so the core has nothing to save.
            if through == twin.snapshot_index() {
                return Vec::new();
            }
            snapshot(through, vec![3; *size], false)
        }
        Action::Install {
            ahead,
            size,
            also_append,
        } => {
            // Also below the end of a log that disagrees with it.
            let index = (last + ahead)
                .saturating_sub(4)
                .max(twin.snapshot_index() + 1);
            Persist {
                entries: appended(index + 1, *also_append, 10, 9).entries,
                ..snapshot(index, vec![4; *size], true)
            }
        }
        Action::Together(actions) => {
            let mut twin = twin.clone();
            let mut all = Vec::new();
            for (i, action) in actions.iter().enumerate() {
                let writes = persists(action, &twin, seq + i as u64);
                twin.write(&writes);
                all.extend(writes);
            }
            return all;
        }
        Action::Tidy | Action::Reopen => return Vec::new(),
    };
    write.seq = PersistSeq(seq);
    vec![write]
}
