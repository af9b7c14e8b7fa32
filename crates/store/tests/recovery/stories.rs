//! What an owner and an operator see of a store, one claim each.

use crate::common::{KEY, Twin, entries, entry, hard_state, open, options, snapshot};
use bytes::Bytes;
use raft::{Durable, NodeKey, Persist, PersistSeq};
use store::{CrashDisk, Disk, OpenError, RealDisk, Store, StoreOptions, WriteError};

/// An open store on a disk of its own, after these writes.
fn written(writes: &[Persist]) -> (CrashDisk, Store<CrashDisk>) {
    let disk = CrashDisk::new(1);
    let (mut store, _) = open(&disk).expect("fresh");
    for write in writes {
        store.write(std::slice::from_ref(write)).expect("no fault");
    }
    (disk, store)
}

fn expect_error(disk: &CrashDisk) -> OpenError {
    open(disk).map(|_| ()).expect_err("must not open")
}

fn tidy_up(store: &mut Store<CrashDisk>) {
    while store.tidy().expect("no fault") {}
}

#[test]
fn a_fresh_directory_becomes_the_nodes_and_stays_it() {
    let disk = CrashDisk::new(1);
    let (store, recovered) = open(&disk).expect("fresh");
    assert_eq!(recovered.identity.key, KEY);
    assert_eq!(recovered.identity.formation, None);
    assert_eq!(recovered.durable, Durable::default());
    drop(store);

    disk.crash();
    let again = Store::open(disk, &options(), || unreachable!("the key is drawn once"));
    assert_eq!(again.expect("again").1.identity, recovered.identity);
}

#[test]
fn a_directory_that_was_never_used_takes_another_name() {
    let (disk, store) = written(&[]);
    drop(store);
    for (name, cluster) in [("b", "test"), ("b", "prod")] {
        let options = StoreOptions::new(name, cluster);
        let (store, recovered) = Store::open(disk.clone(), &options, || KEY).expect("it is empty");
        let now = recovered.identity;
        assert_eq!((&*now.name, &*now.cluster), (name, cluster));
        drop(store);
    }
}

#[test]
fn a_directory_of_another_node_or_cluster_is_refused() {
    let (disk, store) = written(&[entries(1, 1)]);
    drop(store);
    for (name, cluster, what) in [("b", "test", "node"), ("a", "prod", "cluster")] {
        let options = StoreOptions::new(name, cluster);
        let error = Store::open(disk.clone(), &options, || KEY).expect_err("not its directory");
        assert!(matches!(error, OpenError::OtherNode { what: w, .. } if w == what));
        assert!(error.to_string().contains("again, or give it"));
    }
}

#[test]
fn a_directory_with_files_of_others_is_refused_and_left_alone() {
    let disk = CrashDisk::new(1);
    disk.put("thesis.tex", b"42");
    let error = expect_error(&disk);
    assert!(matches!(&error, OpenError::ForeignDirectory { file, .. } if file == "thesis.tex"));
    assert_eq!(disk.counts().changes, 0);
}

#[test]
fn a_mount_point_hidden_files_and_a_file_put_beside_ours_do_not_matter() {
    let disk = CrashDisk::new(1);
    disk.put("lost+found", b"");
    disk.put(".cache", b"");
    drop(open(&disk).expect("a fresh mount, and the home of a service"));
    disk.put("notes.txt", b"");
    open(&disk).expect("the directory is known to be ours");
}

/// By the same rules as a start.
#[test]
fn what_keeps_a_new_node_out_of_a_directory_is_named() {
    let directory = tempfile::tempdir().expect("a directory");
    let put = |name: &str| std::fs::write(directory.path().join(name), b"").expect("room");
    let first = || RealDisk::first_in_use(directory.path()).expect("a directory");
    let absent = RealDisk::first_in_use(directory.path().join("absent"));
    assert_eq!(absent.expect("no directory"), None);
    for name in [
        "LOCK",
        "lost+found",
        ".cache",
        "Desktop.ini",
        "System Volume Information",
    ] {
        put(name);
        assert_eq!(first(), None, "{name}");
    }
    put("thesis.tex");
    assert_eq!(first().as_deref(), Some("thesis.tex"));
    put("identity");
    assert_eq!(first().as_deref(), Some("identity"));
    put("given-up");
    assert_eq!(first(), None, "the next start makes a new node");
}

#[test]
fn what_was_begun_and_not_finished_is_removed_at_the_next_start() {
    let (disk, store) = written(&[hard_state(2)]);
    drop(store);
    for name in ["wal.tmp", "snap.tmp", "identity.tmp"] {
        disk.put(name, b"half of it");
    }
    let unfinished = "snap-0000000000000009-0000000000000001";
    disk.put(unfinished, b"named, but the log never said so");
    drop(open(&disk).expect("nothing is wrong"));
    assert_eq!(
        disk.list().expect("alive"),
        ["identity", "wal-0000000000000001"]
    );
}

#[test]
fn one_write_is_one_sync_however_much_it_holds() {
    let (disk, mut store) = written(&[]);
    let before = disk.counts();
    let many = [hard_state(2), entries(1, 5), entries(3, 4), hard_state(3)];
    store.write(&many).expect("no fault");
    let after = disk.counts();
    assert_eq!(after.syncs, before.syncs + 1);
    assert_eq!(after.changes, before.changes + 2);
}

#[test]
fn a_write_is_confirmed_by_the_number_of_its_last_part() {
    let (disk, mut store) = written(&[]);
    let numbered = |seq| Persist {
        seq: PersistSeq(seq),
        ..Persist::default()
    };
    let before = disk.counts();
    let confirmed = store.write(&[numbered(4), numbered(5)]).expect("no fault");
    assert_eq!(confirmed, PersistSeq(5));
    assert_eq!(store.write(&[]).expect("no fault"), PersistSeq(5));
    assert_eq!(disk.counts(), before, "nothing to say, nothing written");
}

#[test]
fn an_idle_store_writes_nothing() {
    let (disk, mut store) = written(&[entries(1, 50), snapshot(40, "state", false)]);
    tidy_up(&mut store);
    let before = disk.counts();
    for _ in 0..100 {
        assert!(!store.tidy().expect("no fault"));
    }
    assert_eq!(disk.counts(), before);
}

#[test]
fn a_prepared_segment_makes_a_roll_as_cheap_as_any_write() {
    let (disk, mut store) = written(&[]);
    for index in 1..200 {
        let before = disk.counts();
        store.write(&[entries(index, 1)]).expect("no fault");
        assert_eq!(disk.counts().syncs, before.syncs + 1, "at {index}");
        tidy_up(&mut store);
    }
    assert!(disk.read("wal-0000000000000003").is_some(), "it did roll");
}

/// Busy owners have no time to tidy: the work is spread, not left to the write that rolls.
#[test]
fn without_tidying_no_write_prepares_a_whole_segment() {
    let disk = CrashDisk::new(1);
    let options = StoreOptions {
        segment_bytes: 4 << 20,
        ..options()
    };
    let (mut store, _) = Store::open(disk.clone(), &options, || KEY).expect("fresh");
    for index in 1..1_000 {
        let before = disk.counts();
        let large = Persist::of_entries(vec![entry(index, 2, vec![1; 40_000])]);
        store.write(&[large]).expect("no fault");
        assert!(disk.counts().bytes - before.bytes < 200_000, "at {index}");
    }
}

#[test]
fn what_a_snapshot_contains_is_removed_file_by_file() {
    let (disk, mut store) = written(&[]);
    for index in 1..200 {
        store.write(&[entries(index, 1)]).expect("no fault");
    }
    store
        .write(&[snapshot(150, "old", false)])
        .expect("no fault");
    store
        .write(&[snapshot(199, "new", false)])
        .expect("no fault");
    tidy_up(&mut store);
    assert!(disk.read("wal-0000000000000001").is_none());
    let old = "snap-0000000000000096-0000000000000002";
    let new = "snap-00000000000000c7-0000000000000002";
    assert!(disk.read(old).is_none());
    assert!(disk.read(new).is_some());

    drop(store);
    let (_, recovered) = open(&disk).expect("again");
    assert_eq!(recovered.durable.entries, []);
    let kept = recovered.durable.snapshot.expect("a snapshot");
    assert_eq!(kept.data, "new");
}

/// A large snapshot of what the log holds is saved between the writes, and the log goes once all of it is
/// durable. A store that ends before has lost nothing, and removes what it had begun.
#[test]
fn no_write_waits_for_a_snapshot() {
    let (disk, mut store) = written(&[entries(1, 300)]);
    tidy_up(&mut store);
    let before = disk.counts();
    let state = vec![1; 10 << 20];
    let save = [snapshot(299, state, false)];
    store.write(&save).expect("no fault");
    assert_eq!(disk.counts(), before, "the log holds what it contains");
    for index in 301..340 {
        let before = disk.counts();
        assert!(store.tidy().expect("no fault"));
        store.write(&[entries(index, 1)]).expect("no fault");
        let written = disk.counts().bytes - before.bytes;
        assert!(written < 300_000, "{written} at {index}");
    }
    assert!(disk.read("snap.tmp").is_some(), "it has begun");

    drop(store);
    let (mut store, recovered) = open(&disk).expect("again");
    assert_eq!(recovered.durable.entries.len(), 339, "the log stays");
    assert!(disk.read("snap.tmp").is_none());
    store.write(&save).expect("no fault");
    tidy_up(&mut store);
    drop(store);
    let (_, recovered) = open(&disk).expect("once more");
    assert_eq!(recovered.durable.entries.len(), 40, "the log has gone");
}

/// However busy its owner is, a snapshot is saved before the log has grown by as much.
#[test]
fn a_snapshot_is_saved_as_fast_as_the_log_grows() {
    let (disk, mut store) = written(&[entries(1, 10)]);
    let size = 3 << 20;
    let save = snapshot(10, vec![1; size], false);
    store.write(&[save]).expect("no fault");
    let name = "snap-000000000000000a-0000000000000002";
    let (mut index, mut logged) = (11, 0);
    while disk.read(name).is_none() {
        assert!(logged < 2 * size, "{logged}");
        let large = Persist::of_entries(vec![entry(index, 2, vec![1; 100_000])]);
        store.write(&[large]).expect("no fault");
        (index, logged) = (index + 1, logged + 100_000);
    }
}

/// A snapshot that finds no room is given up and said to be; the log goes on.
#[test]
fn a_snapshot_without_room_costs_no_write() {
    let (disk, mut store) = written(&[entries(1, 30)]);
    tidy_up(&mut store);
    disk.set_capacity(Some(disk.used() + 300_000));
    let save = snapshot(30, vec![1; 1 << 20], false);
    store.write(&[save]).expect("the log holds it");
    let error = loop {
        match store.tidy() {
            Ok(more) => assert!(more, "it does not fit"),
            Err(error) => break error,
        }
    };
    assert!(matches!(error, WriteError::DiskFull { .. }), "{error}");
    store.write(&[entries(31, 1)]).expect("there is room again");
    tidy_up(&mut store);
    assert!(disk.read("snap.tmp").is_none(), "it gave its space back");
}

/// A log that disagrees with the leader's snapshot goes, although it is longer.
#[test]
fn segments_that_a_snapshot_discards_are_removed() {
    let (disk, mut store) = written(&[]);
    for index in 1..200 {
        store.write(&[entries(index, 1)]).expect("no fault");
    }
    let install = snapshot(3, "from the leader", true);
    store.write(&[install]).expect("no fault");
    tidy_up(&mut store);
    assert!(disk.read("wal-0000000000000001").is_none());

    drop(store);
    let (_, recovered) = open(&disk).expect("again");
    assert_eq!(recovered.durable.entries, []);
}

#[test]
fn a_formation_record_replaces_the_one_before() {
    let (disk, mut store) = written(&[]);
    store.set_formation("accepted".into()).expect("first");
    store.set_formation("formed".into()).expect("another");
    let syncs = disk.counts().syncs;
    store
        .set_formation("formed".into())
        .expect("the same again");
    assert_eq!(
        disk.counts().syncs,
        syncs,
        "what is there is not written again"
    );

    disk.crash();
    let (_, recovered) = open(&disk).expect("again");
    assert_eq!(recovered.identity.formation, Some("formed".into()));
}

#[test]
fn a_failed_sync_closes_the_store_for_good() {
    let (disk, mut store) = written(&[entries(1, 2)]);
    disk.fail_next_sync();
    let first = store.write(&[entries(3, 1)]).expect_err("the sync fails");
    assert!(matches!(
        first,
        WriteError::Failed {
            operation: "sync",
            ..
        }
    ));
    for result in [
        store.write(&[entries(3, 1)]).map(drop),
        store.set_formation(Bytes::new()),
        store.tidy().map(drop),
    ] {
        let error = result.expect_err("closed");
        assert!(error.to_string().contains("injected sync error"), "{error}");
    }
    disk.crash();
    let (_, recovered) = open(&disk).expect("again");
    assert!(recovered.durable.entries.len() >= 2);
}

#[test]
fn a_full_disk_is_named_and_costs_nothing_acknowledged() {
    // The disk is full at another step each time, also while a snapshot is saved.
    let capacities = (15_000..35_000).step_by(testsize::sized(999, 37));
    for (capacity, with_snapshots) in capacities.flat_map(|c| [(c, false), (c, true)]) {
        let (disk, mut store) = written(&[]);
        disk.set_capacity(Some(capacity));
        let mut twin = Twin::default();
        let error = loop {
            let mut writes = vec![entries(twin.last_index() + 1, 1 + capacity % 3)];
            if with_snapshots {
                // Ever larger: what it replaces gives its room back.
                let data = vec![1; twin.last_index() as usize * (1 + capacity % 7) as usize * 200];
                writes.push(snapshot(twin.last_index() + 1, data, false));
            }
            match store.write(&writes) {
                Ok(_) => twin.write(&writes),
                Err(error) => break error,
            }
        };
        assert!(matches!(error, WriteError::DiskFull { .. }), "{error}");
        assert!(twin.last_index() > 0);

        disk.crash();
        disk.set_capacity(None);
        let (mut store, recovered) = open(&disk).expect("there is space again");
        assert!(twin.is(&recovered.durable));
        store
            .write(&[entries(twin.last_index() + 1, 300)])
            .expect("there is space again");
    }
}

/// Its owner may never find the time to tidy: as under clients that write in turn.
#[test]
fn a_busy_store_removes_what_nothing_needs() {
    let (disk, mut store) = written(&[]);
    for batch in 0..2_000 {
        let mut writes = vec![entries(1 + 3 * batch, 3)];
        if batch % 20 == 19 {
            writes.push(snapshot(3 * batch, vec![1; 500], false));
        }
        store.write(&writes).expect("room");
        let files = disk.list().expect("no fault");
        assert!(files.len() <= 9, "{files:?}");
    }
}

/// Preparing ahead may fail on a full disk; the write that can do without must not.
#[test]
fn a_full_disk_noticed_by_tidying_leaves_the_store_open() {
    let (disk, mut store) = written(&[entries(1, 150)]);
    disk.set_capacity(Some(5000));
    let error = loop {
        match store.tidy() {
            Ok(more) => assert!(more, "the next segment does not fit"),
            Err(error) => break error,
        }
    };
    assert!(matches!(error, WriteError::DiskFull { .. }));
    store.write(&[entries(151, 1)]).expect("there is room yet");
    disk.set_capacity(None);
    tidy_up(&mut store);
}

#[test]
fn a_read_only_directory_says_so() {
    let (disk, store) = written(&[entries(1, 1)]);
    drop(store);
    disk.set_read_only(true);
    let error = expect_error(&disk);
    assert!(matches!(error, OpenError::Unreadable { .. }));
    assert!(error.to_string().contains("read-only"), "{error}");
}

#[test]
fn two_processes_cannot_share_a_directory() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("not/yet/there");
    let open = || {
        Store::open(RealDisk::open(&path).expect("made"), &options(), || {
            NodeKey(3)
        })
    };
    let (mut store, _) = open().expect("the first");
    let error = open().map(drop).expect_err("the second");
    assert!(matches!(error, OpenError::Locked { .. }));
    assert!(error.to_string().contains("in use by another process"));

    store.write(&[entries(1, 100)]).expect("a real disk");
    drop(store);
    let (_, recovered) = open().expect("the first has ended");
    assert_eq!(recovered.durable.entries, entries(1, 100).entries);
}

/// A node that starts before its disk is mounted must not change the files of the node on that disk.
#[test]
fn another_directory_at_the_same_path_is_left_alone() {
    let directory = tempfile::tempdir().expect("a directory");
    let [path, hidden, other] = ["data", "hidden", "other"].map(|name| directory.path().join(name));
    let open = |path: &std::path::Path, key| {
        Store::open(RealDisk::open(path).expect("made"), &options(), || key)
    };
    let (mut store, _) = open(&other, NodeKey(3)).expect("fresh");
    store.set_formation(Bytes::from_static(b"c")).expect("room");
    drop(store);
    let (mut store, _) = open(&path, KEY).expect("fresh");
    store.write(&[entries(1, 1)]).expect("a real disk");
    std::fs::rename(&path, hidden).expect("moved");
    std::fs::rename(other, &path).expect("moved");

    let files = files_of(&path);
    store.write(&[entries(2, 1)]).expect("into the open file");
    let error = store.set_formation(Bytes::from_static(b"d"));
    let error = error.expect_err("not its directory").to_string();
    assert!(error.contains("mounted over it"), "{error}");
    assert!(error.contains("start it again once all disks are mounted"));
    drop(store);
    assert_eq!(files_of(&path), files);
}

fn files_of(path: &std::path::Path) -> std::collections::BTreeMap<std::ffi::OsString, Vec<u8>> {
    let files = std::fs::read_dir(path).expect("a directory").flatten();
    let file = |file: std::fs::DirEntry| {
        let bytes = std::fs::read(file.path()).expect("a file");
        (file.file_name(), bytes)
    };
    files.map(file).collect()
}

/// Reading for a recovery holds the directory, changes nothing in it, and works where nothing can be
/// changed.
#[test]
fn a_directory_is_read_without_a_change() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path();
    let open = || Store::open(RealDisk::open(path).expect("made"), &options(), || KEY);
    let read = || RealDisk::read_only(path);
    let (mut store, _) = open().expect("fresh");
    store
        .write(&[hard_state(4), entries(1, 9)])
        .expect("written");
    store
        .write(&[snapshot(3, "state", false)])
        .expect("written");
    let busy = read().expect_err("a node runs on it");
    assert_eq!(busy.kind(), std::io::ErrorKind::WouldBlock);
    drop(store);

    let before = files_of(path);
    let disk = read().expect("free");
    let found = Store::read(&disk).expect("whole");
    // By a shared lock, which is all that a file system over the network gives a reader.
    drop(read().expect("others may read it too"));
    assert!(open().is_err(), "no node starts on it meanwhile");
    assert!(disk.create("x").is_err() && disk.remove("identity").is_err());
    drop(disk);
    assert_eq!(files_of(path), before);
    let (_, recovered) = open().expect("free again");
    assert_eq!(found.durable, recovered.durable);
    assert_eq!(found.identity, recovered.identity);

    let missing = RealDisk::read_only(path.join("absent")).expect_err("no such directory");
    assert_eq!(missing.kind(), std::io::ErrorKind::NotFound);
}

#[test]
fn a_lost_file_is_missed() {
    let filled = || {
        let (disk, mut store) = written(&[hard_state(7)]);
        for index in 1..150 {
            store.write(&[entries(index, 1)]).expect("no fault");
        }
        store.write(&[snapshot(20, "s", false)]).expect("no fault");
        tidy_up(&mut store);
        drop(store);
        disk
    };
    let files = [
        "identity",
        "snap-0000000000000014-0000000000000002",
        "wal-0000000000000001",
        "wal-0000000000000002",
    ];
    for file in files {
        let disk = filled();
        assert!(disk.read(file).is_some(), "{file}");
        disk.remove(file).expect("it was there");
        let error = expect_error(&disk);
        assert!(
            matches!(error, OpenError::Missing { .. }),
            "{file}: {error}"
        );
    }
}

#[test]
#[should_panic(expected = "entry 5 would leave a gap after 3")]
fn entries_that_leave_a_gap_are_a_bug_of_ours() {
    let (_, mut store) = written(&[entries(1, 3)]);
    let _ = store.write(&[entries(5, 1)]);
}

#[test]
fn a_batch_larger_than_a_segment_gets_one_of_its_own() {
    let large = Persist::of_entries(vec![entry(1, 2, vec![0; 1 << 20])]);
    let (disk, store) = written(&[large.clone(), entries(2, 1)]);
    drop(store);
    let (_, recovered) = open(&disk).expect("again");
    assert_eq!(recovered.durable.entries.len(), 2);
    assert_eq!(recovered.durable.entries[0], large.entries[0]);
}
