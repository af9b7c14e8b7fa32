//! Directories on a real disk, copied through a real node.

mod custody;
mod excludes;
mod previous;
mod set_aside;

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::time::Duration;

use service::files::FileKeys;
use testkit::{Rng, TempDir};

use super::chunks::Chunked;
use crate::coordination::{Held, Session};
use crate::kv::{Action, RangeRequest};
use crate::service::{StoredFiles, SyncSettings, SyncedDir};
use crate::testing::lone_node;
use crate::{Cluster, Error};

const TTL: Duration = Duration::from_mins(10);

struct Machine {
    cluster: Cluster,
    files: SyncedDir,
    dir: TempDir,
}

impl Machine {
    fn new(cluster: &Cluster, name: &str) -> Machine {
        let dir = testkit::temp_dir();
        let mut settings = SyncSettings::new(dir.path());
        // No copy is late, however slow the machine is.
        settings.age = TTL;
        settings.exclude = vec!["*.log".parse().unwrap()];
        let files = SyncedDir::open(settings, "door", name, TTL).unwrap();
        Machine {
            cluster: cluster.clone(),
            files,
            dir,
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        fs::write(self.path(name), content).unwrap();
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    async fn win(&mut self) -> Held {
        self.try_win().await.unwrap()
    }

    async fn try_win(&mut self) -> Result<Held, String> {
        let session = Session::begin(&self.cluster.kv(), TTL).await.unwrap();
        let held = session.campaign("door", "").await.unwrap();
        match self.files.take_over(&self.cluster, &held.fence()).await {
            Ok(()) => Ok(held),
            Err(error) => {
                held.release().await.unwrap();
                Err(error.to_string())
            }
        }
    }

    async fn accept_copy(&self) {
        assert!(self.cluster.kv().accept_copy("door").await.unwrap());
    }

    async fn store(&mut self, held: &Held) -> crate::Result<()> {
        self.files.hand_over(&self.cluster, &held.fence()).await
    }

    /// Takes the service, and gives it up in order.
    async fn turn(&mut self, work: impl FnOnce(&Machine)) {
        let held = self.win().await;
        work(self);
        self.store(&held).await.unwrap();
        held.release().await.unwrap();
    }
}

/// Two machines, and what their cluster needs.
async fn pair() -> (Machine, Machine, impl Sized) {
    let (node, broker, dir) = lone_node().await;
    let cluster = node.into();
    (
        Machine::new(&cluster, "a"),
        Machine::new(&cluster, "b"),
        (broker, dir),
    )
}

/// All that is to survive of each entry, read without the code under test.
fn tree(root: &Path) -> BTreeMap<PathBuf, String> {
    let (mut found, mut folders, mut inodes) =
        (BTreeMap::new(), vec![root.to_owned()], BTreeMap::new());
    while let Some(folder) = folders.pop() {
        let mut paths: Vec<_> = fs::read_dir(folder)
            .unwrap()
            .map(|entry| entry.unwrap().path())
            .collect();
        paths.sort();
        for path in paths
            .into_iter()
            .filter(|path| *path != root.join(".mqraft"))
        {
            let (meta, count) = (path.symlink_metadata().unwrap(), inodes.len());
            let file = meta
                .is_file()
                .then(|| (fs::read(&path).unwrap(), meta.modified().unwrap()));
            let facts = (
                meta.mode(),
                meta.uid(),
                *inodes.entry(meta.ino()).or_insert(count),
                path.read_link().ok(),
                file,
            );
            found.insert(
                path.strip_prefix(root).unwrap().to_owned(),
                format!("{facts:?}"),
            );
            folders.extend(meta.is_dir().then_some(path));
        }
    }
    found
}

fn noise(rng: &mut Rng, size: usize) -> Vec<u8> {
    let mut bytes = vec![0; size];
    rng.fill(&mut bytes);
    bytes
}

/// Makes one random entry, in place of whatever has its name.
fn change(root: &Path, outside: &Path, rng: &mut Rng) {
    let names: [&[u8]; 4] = [b"a", b"a.b", b"\xff\n\x1b -*", &[b'x'; 255]];
    let all: Vec<_> = tree(root)
        .into_keys()
        .map(|path| root.join(path))
        .filter(|path| !path.is_symlink())
        .collect();
    let folders: Vec<&Path> = all
        .iter()
        .filter(|path| path.is_dir())
        .map(PathBuf::as_path)
        .chain([root])
        .collect();
    let path = rng
        .choice(folders)
        .unwrap()
        .join(OsStr::from_bytes(rng.choice(names).unwrap()));
    let _ = fs::remove_file(&path).or_else(|_| fs::remove_dir_all(&path));
    let file = rng
        .choice(all.iter().filter(|path| path.is_file()).collect::<Vec<_>>())
        .unwrap();
    let size = rng.usize(..3) * 20;
    match rng.u8(..8) {
        0 | 1 => fs::DirBuilder::new().create(&path).unwrap(),
        2 => symlink(outside, &path).unwrap(),
        3 => fs::hard_link(file, &path).unwrap(),
        4 => {
            fs::set_permissions(file, fs::Permissions::from_mode(0o600 | rng.u32(..0o200))).unwrap()
        }
        5 => fs::write(file, noise(rng, size)).unwrap(),
        // Only root can.
        6 => drop(std::os::unix::fs::chown(
            file,
            Some(rng.u32(..2) * 54_321),
            None,
        )),
        _ => fs::write(&path, noise(rng, size)).unwrap(),
    }
}

#[tokio::test]
async fn any_tree_arrives_whole_and_nothing_is_written_through_a_link() {
    let (mut a, mut b, _cluster) = pair().await;
    let (outside, mut rng) = (testkit::temp_dir(), Rng::with_seed(1));
    a.write("stays", "");
    let mut expected = tree(a.dir.path());
    for _ in 0..60 {
        a.turn(|machine| {
            assert_eq!(tree(machine.dir.path()), expected);
            (0..8).for_each(|_| change(machine.dir.path(), outside.path(), &mut rng));
            expected = tree(machine.dir.path());
        })
        .await;
        std::mem::swap(&mut a, &mut b);
    }
    assert_eq!(tree(outside.path()), BTreeMap::new());
    assert!(!a.path(".mqraft/set-aside").exists());
    assert!(fs::read_dir(a.path(".mqraft/replaced")).unwrap().count() <= 2);
    StoredFiles::fetch(&a.cluster, "door", outside.path())
        .await
        .unwrap();
    assert_eq!(tree(outside.path()), expected);
}

#[test]
fn cutting_only_around_changes_gives_the_chunks_of_a_whole_cut() {
    let (mut rng, mut kept, mut bytes) = (Rng::with_seed(2), Chunked::default(), Vec::new());
    for _ in 0..600 {
        let (at, size) = (rng.usize(..=bytes.len()), rng.usize(..100_000));
        match rng.u8(..6) {
            0 => bytes.truncate(at),
            1 => bytes.extend(vec![0; size]),
            2 => bytes = [&bytes[..at], &noise(&mut rng, size), &bytes[at..]].concat(),
            _ => bytes
                .iter_mut()
                .skip(at)
                .take(1)
                .for_each(|byte| *byte ^= 1),
        }
        kept.read(&bytes[..], bytes.len()).unwrap();
        if rng.bool() {
            assert_eq!(kept.cut(), Chunked::of(bytes.clone()).cut());
        }
    }
}

#[tokio::test]
async fn different_files_are_set_aside_and_those_that_are_left_out_stay() {
    let (mut a, mut b, _cluster) = pair().await;
    for (machine, text) in [(&a, "a"), (&b, "b")] {
        ["both", "own.log", text]
            .iter()
            .for_each(|name| machine.write(name, text));
    }
    a.turn(|_| {}).await;
    b.turn(|_| {}).await;
    let names = [
        "both",
        "a",
        "own.log",
        ".mqraft/set-aside/1/both",
        ".mqraft/set-aside/1/b",
    ];
    assert_eq!(names.map(|name| b.read(name)), ["a", "a", "b", "b", "b"]);
    assert!(!b.path("b").exists());
}

#[tokio::test]
async fn a_machine_that_has_lost_its_claim_stores_nothing_and_keeps_its_files_unless_another_has_run()
 {
    let (mut a, mut b, _cluster) = pair().await;
    a.turn(|a| a.write("file", "stored")).await;
    let held = a.win().await;
    let fence = held.fence();
    held.release().await.unwrap();
    a.write("file", "late");
    for _ in 0..2 {
        assert!(matches!(
            a.files.hand_over(&a.cluster, &fence).await,
            Err(Error::NoSuchLease)
        ));
    }
    let copy = StoredFiles::list(&a.cluster, "door")
        .await
        .unwrap()
        .unwrap();
    assert_eq!(copy.files[0].kind, crate::service::StoredFileKind::File(6));
    a.turn(|a| {
        assert_eq!(a.read("file"), "late");
        a.write("file", "stored");
    })
    .await;
    a.write("file", "late");
    b.win().await.release().await.unwrap();
    let _held = a.win().await;
    assert_eq!([a.read("file"), b.read("file")], ["stored", "stored"]);
}

#[tokio::test]
async fn an_empty_missing_or_wiped_directory_replaces_no_files() {
    let (mut a, mut b, _cluster) = pair().await;
    a.write("file", "full");
    b.turn(|b| fs::create_dir(b.path("folder")).unwrap()).await;
    a.turn(|a| assert_eq!(a.read("file"), "full")).await;
    let held = b.win().await;
    let fault = async |b: &mut Machine| b.store(&held).await.unwrap_err().to_string();
    fs::remove_file(b.path("file")).unwrap();
    assert!(fault(&mut b).await.contains("is empty"));
    fs::remove_dir_all(b.dir.path()).unwrap();
    assert!(fault(&mut b).await.contains("cannot open"));
    fs::create_dir(b.dir.path()).unwrap();
    b.write("file", "defaults");
    assert!(fault(&mut b).await.contains("was wiped"));
    held.release().await.unwrap();
    b.turn(|b| assert_eq!(b.read("file"), "full")).await;
}

#[tokio::test]
async fn only_changes_are_stored_and_a_full_state_keeps_the_last_copy_and_room_for_locks() {
    let (mut a, mut b, _cluster) = pair().await;
    let (kv, mut rng, keys) = (a.cluster.kv(), Rng::with_seed(3), FileKeys::of("door"));
    let chunks = async || {
        kv.all_pages(RangeRequest::keys(keys.chunks()))
            .await
            .unwrap()
    };
    let mut bytes = noise(&mut rng, (32 << 20) - 1_000);
    let held = a.win().await;
    a.write("file", &bytes);
    a.store(&held).await.unwrap();
    let before = chunks().await;
    a.write("left-out.log", "a line");
    a.store(&held).await.unwrap();
    assert_eq!(chunks().await.revision, before.revision);

    bytes.splice(5_000_000..5_000_000, noise(&mut rng, 1_000));
    a.write("file", &bytes);
    a.store(&held).await.unwrap();
    let after = chunks().await.pairs;
    assert!(
        (1..10).contains(
            &after
                .iter()
                .filter(|pair| pair.modified > before.revision)
                .count()
        )
    );
    assert!(after.len().abs_diff(before.pairs.len()) < 3);

    // Both copies would fit into the whole state, but not beside the room for locks.
    a.write("file", noise(&mut rng, 29 << 20));
    assert!(
        a.store(&held)
            .await
            .unwrap_err()
            .to_string()
            .contains("no room")
    );
    assert_eq!(chunks().await.pairs.len(), after.len());
    held.release().await.unwrap();
    b.accept_copy().await;
    let _held = b.win().await;
    assert!(fs::read(b.path("file")).unwrap() == bytes);
}

#[tokio::test]
async fn a_damaged_copy_is_named_and_changes_no_file() {
    let (mut a, mut b, _cluster) = pair().await;
    a.turn(|a| a.write("file", "stored")).await;
    let (kv, key) = (
        a.cluster.kv(),
        FileKeys::of("door").chunk(service::files::ChunkId::of(b"stored")),
    );
    kv.act(
        [],
        [Action::put(key, super::chunks::compress(b"forged", 1))],
    )
    .await
    .unwrap();
    b.write("file", "own");
    let held = Session::begin(&kv, TTL)
        .await
        .unwrap()
        .campaign("door", "")
        .await
        .unwrap();
    let error = b
        .files
        .take_over(&b.cluster, &held.fence())
        .await
        .unwrap_err();
    assert!(error.to_string().contains("damaged"), "{error}");
    assert_eq!(b.read("file"), "own");
}

#[tokio::test]
async fn files_that_were_too_large_are_set_aside_for_good_and_those_that_were_left_out_stay() {
    let (mut a, mut b, _cluster) = pair().await;
    a.turn(|a| {
        ["file", "old.log"]
            .iter()
            .for_each(|name| a.write(name, "a"))
    })
    .await;
    let held = b.win().await;
    fs::File::create(b.path("large"))
        .unwrap()
        .set_len(33 << 20)
        .unwrap();
    assert!(
        b.store(&held)
            .await
            .unwrap_err()
            .to_string()
            .contains("32 MiB")
    );
    held.release().await.unwrap();
    a.accept_copy().await;
    drop(a.files);
    a.files = SyncedDir::open(SyncSettings::new(a.dir.path()), "door", "a", TTL).unwrap();
    a.turn(|a| assert_eq!(a.read("old.log"), "a")).await;
    b.turn(|b| assert!(b.path(".mqraft/set-aside/1/large").exists()))
        .await;
}

#[tokio::test]
async fn maintenance_on_the_machine_that_ran_last_is_kept() {
    let (mut a, _b, _cluster) = pair().await;
    let prepared = testkit::temp_dir();
    fs::write(prepared.path().join("file"), "prepared").unwrap();
    let written = std::time::Instant::now();
    assert!(
        testkit::wait_for_async(testkit::PATIENCE, || written.elapsed().as_millis() > 50).await
    );
    a.turn(|a| a.write("file", "stored")).await;
    fs::rename(prepared.path(), a.path("conf")).unwrap();
    fs::set_permissions(a.path(".mqraft/marker"), fs::Permissions::from_mode(0o640)).unwrap();
    a.turn(|a| assert_eq!(a.read("conf/file"), "prepared"))
        .await;
}
