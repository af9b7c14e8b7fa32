//! A cluster's state outside of it: saved as a file, restored or recovered as a new cluster.
//!
//! Nothing here talks to a broker; [`crate::Client::save_snapshot`] gets the state. Making a data
//! directory takes two writes, the log and then the record that makes it a formed cluster's: a node
//! refuses a directory that has the one without the other.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use raft::{Durable, NodeKey, Persist};
use replica::{Founder, Founding, SavedError, SavedSnapshot, Survivor, WallClock};
use store::{OpenError, RealDisk, Store, StoreOptions, WriteError};

use crate::brokers::setup::{checked, random};
use crate::error::{Error, Result};

/// A file that is being written is never left alone for so long.
const ABANDONED_AFTER: Duration = Duration::from_hours(1);

/// Reads and verifies a snapshot file.
///
/// # Errors
/// [`Error::File`] if it cannot be read, and [`Error::Snapshot`] if it is damaged or not a snapshot.
pub fn read_snapshot(path: impl AsRef<Path>) -> Result<SavedSnapshot> {
    let path = path.as_ref();
    let read = File::open(path).and_then(|mut file| {
        // The path may lead to a device without an end.
        let mut bytes = beginning(&mut file)?;
        if !is_foreign(&bytes) {
            file.read_to_end(&mut bytes)?;
        }
        Ok(bytes)
    });
    let bytes = read.map_err(file_error(path, "read"))?;
    SavedSnapshot::from_bytes(&bytes.into()).map_err(|source| Error::Snapshot {
        path: path.to_path_buf(),
        source,
    })
}

/// Enough of a file to tell whether it is a snapshot.
fn beginning(file: &mut File) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    file.take(8).read_to_end(&mut bytes).map(|_| bytes)
}

fn is_foreign(beginning: &[u8]) -> bool {
    let read = SavedSnapshot::from_bytes(&Bytes::copy_from_slice(beginning));
    matches!(read, Err(SavedError::Foreign))
}

/// Checks that a snapshot at this path would replace nothing but a snapshot or an empty file.
///
/// # Errors
/// [`Error::File`] for any other file, and for one that cannot be read.
pub fn check_snapshot_path(path: impl AsRef<Path>) -> Result<()> {
    let path = path.as_ref();
    if !fs::metadata(path).is_ok_and(|there| there.is_file() && there.len() > 0) {
        return Ok(());
    }
    let read = File::open(path).and_then(|mut file| beginning(&mut file));
    if is_foreign(&read.map_err(file_error(path, "read"))?) {
        let why = "the file exists and is no snapshot; choose another name, or remove it first";
        let exists = io::Error::new(io::ErrorKind::AlreadyExists, why);
        return Err(file_error(path, "replace")(exists));
    }
    Ok(())
}

/// Writes a snapshot to a file atomically, and returns its size in bytes.
///
/// # Errors
/// [`Error::File`] if the write fails, or if it would replace a file that is neither a snapshot nor empty.
pub fn write_snapshot(path: impl AsRef<Path>, snapshot: &SavedSnapshot) -> Result<u64> {
    check_snapshot_path(&path)?;
    let bytes = snapshot.to_bytes();
    replace_file(path.as_ref(), &bytes)?;
    Ok(bytes.len() as u64)
}

/// Puts `bytes` in the place of the file at `path`: all of them or none, whatever happens meanwhile.
/// A new file can be read by its owner only; one that is replaced leaves its owner and its rights. A link stays
/// and the file that it names is replaced; a pipe or a device gets the bytes.
///
/// # Errors
/// [`Error::File`].
pub fn replace_file(path: impl AsRef<Path>, bytes: &[u8]) -> Result<()> {
    let path = path.as_ref();
    match fs::metadata(path) {
        Ok(there) if !there.is_file() => {
            let mut options = OpenOptions::new();
            let opened = options.write(true).open(path);
            let written = opened.and_then(|mut file| file.write_all(bytes));
            return written.map_err(file_error(path, "write"));
        }
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            return Err(file_error(path, "write")(error));
        }
        _ => {}
    }
    let path = &behind_links(path);
    remove_abandoned(path);
    let mut name = partial(path);
    name.push(format!("{:08x}", u32::from_be_bytes(random()?)));
    let partial = path.with_file_name(name);
    let written = write_new(&partial, bytes)
        .and_then(|()| take_over_rights(path, &partial))
        .and_then(|()| store::rename(&partial, path));
    if written.is_err() {
        // Only to give its space back; the first error says more.
        let _ = fs::remove_file(&partial);
    }
    written
        .and_then(|()| sync_parent(path))
        .map_err(file_error(path, "write"))
}

/// The file that a path leads to, which need not exist. The caller knows that the links do not form a circle.
fn behind_links(path: &Path) -> PathBuf {
    let mut path = path.to_path_buf();
    while let Ok(target) = fs::read_link(&path) {
        // Relative to the directory of the link.
        path = path.with_file_name(target);
    }
    path
}

/// How the name of a file begins that holds the new contents of `path` until they are complete. The rest of the name is
/// drawn, so that two processes that write `path` at once do not mix their contents.
fn partial(path: &Path) -> OsString {
    let mut name = path.file_name().unwrap_or_default().to_os_string();
    name.push(".partial-");
    name
}

/// Removes what processes left that were killed while they wrote `path`, so that it does not fill the disk.
fn remove_abandoned(path: &Path) {
    let partial = partial(path);
    for file in fs::read_dir(parent(path)).into_iter().flatten().flatten() {
        let name = file.file_name();
        let drawn = name
            .as_encoded_bytes()
            .strip_prefix(partial.as_encoded_bytes());
        let is_partial =
            drawn.is_some_and(|end| end.len() == 8 && end.iter().all(u8::is_ascii_hexdigit));
        let written = file.metadata().and_then(|file| file.modified());
        let age = written.ok().and_then(|at| at.elapsed().ok());
        if is_partial && age > Some(ABANDONED_AFTER) {
            let _ = fs::remove_file(file.path());
        }
    }
}

fn write_new(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut options = OpenOptions::new();
    options.write(true).create_new(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    let mut file = options.open(path)?;
    file.write_all(bytes)?;
    file.sync_all()
}

/// Gives `new` the owner and the rights of `old`, if there is one.
fn take_over_rights(old_path: &Path, new: &Path) -> io::Result<()> {
    let old = match fs::metadata(old_path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        old => old?,
    };
    #[cfg(unix)]
    {
        use std::os::unix::fs::MetadataExt;
        let ours = fs::metadata(new)?;
        if (old.uid(), old.gid()) != (ours.uid(), ours.gid()) {
            std::os::unix::fs::chown(new, Some(old.uid()), Some(old.gid()))?;
        }
    }
    #[cfg(target_os = "linux")]
    take_over_access_list(old_path, new)?;
    fs::set_permissions(new, old.permissions())
}

/// Where Linux keeps the access control list of a file.
#[cfg(target_os = "linux")]
const ACCESS_LIST: &str = "system.posix_acl_access";

/// Gives `new` the access control list of `old`, or none, also where the directory has given it one.
#[cfg(target_os = "linux")]
fn take_over_access_list(old: &Path, new: &Path) -> io::Result<()> {
    use rustix::fs::{XattrFlags, getxattr, removexattr, setxattr};
    use rustix::io::Errno;

    // The largest value that the kernel takes.
    let mut list = vec![0; 64 << 10];
    let taken_over = match getxattr(old, ACCESS_LIST, &mut list) {
        Ok(size) => setxattr(new, ACCESS_LIST, &list[..size], XattrFlags::empty()),
        // Not every file system lets us remove what is not there.
        Err(Errno::NODATA) if getxattr(new, ACCESS_LIST, &mut list) == Err(Errno::NODATA) => Ok(()),
        Err(Errno::NODATA) => removexattr(new, ACCESS_LIST),
        Err(error) => Err(error),
    };
    match taken_over {
        Err(Errno::NODATA | Errno::NOTSUP) => Ok(()),
        taken_over => Ok(taken_over?),
    }
}

/// A name is durable once its directory is. Where that cannot be seen to, the file is there all the same: the directory
/// may not be read, or its file system has no such sync.
fn sync_parent(path: &Path) -> io::Result<()> {
    use io::ErrorKind::{InvalidInput, PermissionDenied};
    match File::open(parent(path)).and_then(|directory| directory.sync_all()) {
        Err(error) if matches!(error.kind(), InvalidInput | PermissionDenied) => Ok(()),
        synced => synced,
    }
}

fn parent(path: &Path) -> &Path {
    let parent = path.parent().filter(|parent| *parent != Path::new(""));
    parent.unwrap_or(Path::new("."))
}

fn file_error(path: &Path, operation: &'static str) -> impl FnOnce(io::Error) -> Error {
    let path = path.to_path_buf();
    move |source| Error::File {
        path,
        operation,
        source,
    }
}

/// A cluster that [`restore_snapshot`] or [`recover`] has created. It has one data directory and one voter.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct NewCluster {
    /// The name of its only voter.
    pub id: String,
    /// The cluster's name.
    pub cluster: String,
    /// The digest of its formation record, which gives it a different id than the original cluster.
    pub formation: [u8; 32],
    /// Its first term, from which its fencing tokens start.
    pub term: u64,
    /// The index at which its log begins.
    pub index: u64,
    /// Its first revision.
    pub revision: u64,
}

/// Creates the data directory of a new cluster from a snapshot, with `id` as the only voter.
///
/// If `cluster` is `None`, the original name is kept. Add further nodes with empty data directories.
///
/// # Errors
/// Fails if the directory is not empty or cannot be written, or if a name is invalid.
pub fn restore_snapshot(
    snapshot: &SavedSnapshot,
    data_dir: impl AsRef<Path>,
    id: &str,
    cluster: Option<&str>,
) -> Result<NewCluster> {
    let cluster = cluster.unwrap_or(snapshot.meta().cluster());
    let founding = snapshot.found(founder(id)?)?;
    write_cluster(data_dir.as_ref(), id, cluster, founding)
}

/// A report of what [`recover`] found and created.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Recovery {
    /// The name of the node that owned the directory.
    pub node: String,
    /// Whether that node was a voter in its latest configuration.
    pub was_voter: bool,
    /// The voters of that configuration.
    pub voters: Vec<String>,
    /// The digest of the former cluster's formation record.
    pub formation: [u8; 32],
    /// The node's latest term.
    pub term: u64,
    /// The index of its last log entry.
    pub last_index: u64,
    /// The term of that entry.
    pub last_term: u64,
    /// The last index known to be committed. Later entries may or may not have been.
    pub committed_index: u64,
    /// The revision after applying all entries.
    pub revision: u64,
    /// The number of keys after applying all entries.
    pub keys: usize,
    /// Whether a write that a power cut had interrupted was discarded.
    pub torn: bool,
    /// The new cluster.
    pub new: NewCluster,
}

/// Creates the data directory of a new cluster from that of one surviving node, which is only read.
///
/// The only voter is `id`, or the node's old name if that is `None`. All log entries are applied, including those that
/// may never have been committed.
///
/// **Writes that only other nodes had are lost, even acknowledged ones.** Use this only when the majority is gone for
/// good. If the old cluster is still running, it continues beside the new one.
///
/// # Errors
/// Fails if the old directory is in use, unreadable or empty, or if the new one is not empty or cannot be written.
pub fn recover(
    from: impl AsRef<Path>,
    data_dir: impl AsRef<Path>,
    id: Option<&str>,
) -> Result<Recovery> {
    recover_from(from.as_ref(), data_dir.as_ref(), id)
}

fn recover_from(from: &Path, data_dir: &Path, id: Option<&str>) -> Result<Recovery> {
    let disk = RealDisk::read_only(from).map_err(|source| match source.kind() {
        io::ErrorKind::WouldBlock => OpenError::Locked {
            path: from.display().to_string(),
        },
        _ => unreadable(from, source),
    })?;
    let store::Recovered {
        identity,
        durable,
        cut,
    } = Store::read(&disk).map_err(|error| not_recovered(from, error))?;
    let survivor = Survivor::read(identity.formation.as_deref(), &durable)?;
    let id = id.unwrap_or(&identity.name);
    let founding = survivor.found(founder(id)?)?;
    let new = write_cluster(data_dir, id, &identity.cluster, founding)?;
    let configuration = &survivor.configuration;
    let voters = configuration
        .voters
        .values()
        .chain(configuration.outgoing.values());
    let voters: BTreeSet<String> = voters.cloned().collect();
    Ok(Recovery {
        was_voter: survivor.configuration.is_voter(identity.key),
        voters: voters.into_iter().collect(),
        node: identity.name,
        formation: survivor.formation.digest(),
        term: survivor.term.0,
        last_index: survivor.last.index.0,
        last_term: survivor.last.term.0,
        committed_index: survivor.committed.0,
        revision: survivor.store.revision(),
        keys: survivor.store.iter().count(),
        torn: cut.is_some(),
        new,
    })
}

/// The usual advice for such a directory, to begin anew, would destroy what may be the last copy.
fn not_recovered(from: &Path, error: OpenError) -> Error {
    let why = match error {
        OpenError::Rot { file, offset, what } => {
            format!("{file} is damaged at byte {offset}: {what}")
        }
        OpenError::Missing { file } => format!("{file} is missing"),
        OpenError::Unreadable {
            file,
            operation: "read",
            source,
        } => format!("{file} cannot be read: {source}"),
        error => return error.into(),
    };
    let data_dir = from.to_path_buf();
    Error::NotRecovered { data_dir, why }
}

fn founder(id: &str) -> Result<Founder> {
    Ok(Founder {
        name: checked("node id", id)?,
        key: NodeKey(u128::from_be_bytes(random()?)),
        nonce: random()?,
        clock: UNIX_EPOCH.elapsed().ok().and_then(WallClock::of),
    })
}

pub(crate) fn unreadable(path: &Path, source: io::Error) -> OpenError {
    OpenError::Unreadable {
        file: path.display().to_string(),
        operation: "open",
        source,
    }
}

fn write_cluster(
    data_dir: &Path,
    id: &str,
    cluster: &str,
    founding: Founding,
) -> Result<NewCluster> {
    checked("cluster", cluster)?;
    refuse_unless_unused(data_dir)?;
    let Founding {
        formation,
        record,
        persist,
        term,
        index,
        revision,
    } = founding;
    let (&key, _) = formation.voters.first_key_value().expect("one voter");
    let disk = RealDisk::open(data_dir).map_err(|source| unreadable(data_dir, source))?;
    let options = StoreOptions::new(id, cluster);
    let written = match Store::open(disk, &options, || key) {
        Ok((_, found)) if found.identity.key != key || found.durable != Durable::default() => {
            return Err(Error::NotEmpty(data_dir.to_owned()));
        }
        Ok((mut store, _)) => write(&mut store, persist, record).map_err(|error| match error {
            WriteError::DiskFull { file } => no_space(&file),
            error => error.to_string(),
        }),
        Err(OpenError::DiskFull { file }) => Err(no_space(&file)),
        Err(error) => return Err(error.into()),
    };
    if let Err(why) = written {
        // Where that fails too, no node starts with what is left.
        let _ = RealDisk::open(data_dir).map(|disk| store::give_up(disk, key));
        let data_dir = data_dir.to_path_buf();
        return Err(Error::NotWritten { data_dir, why });
    }
    Ok(NewCluster {
        id: id.to_owned(),
        cluster: cluster.to_owned(),
        formation: formation.digest(),
        term: term.0,
        index: index.0,
        revision,
    })
}

fn no_space(file: &str) -> String {
    format!("no space left for {file}; free some and try again")
}

/// The state first and the record of the cluster last: what has a record is whole.
fn write(
    store: &mut Store<RealDisk>,
    persist: Persist,
    record: Bytes,
) -> std::result::Result<(), WriteError> {
    // By its term a node refuses a directory that is not finished, where it would begin anew with an empty one.
    store.write(&[Persist {
        hard_state: persist.hard_state,
        ..Persist::default()
    }])?;
    store.write(&[persist])?;
    store.set_formation(record)
}

/// Whether a node that starts with this data directory is a new one: the directory does not exist or is empty, or its
/// node was given up.
pub fn is_unused_data_dir(data_dir: impl AsRef<Path>) -> bool {
    refuse_unless_unused(data_dir.as_ref()).is_ok()
}

/// The cluster that a data directory holds, if it has one that can be read. This does not lock the directory.
pub(crate) fn peek(data_dir: &Path) -> Option<Survivor> {
    let disk = RealDisk::peek(data_dir);
    // Nodes that start together on one machine would otherwise all read each other's empty logs.
    Store::read_identity(&disk).ok()?.formation?;
    let found = Store::read(&disk).ok()?;
    Survivor::read(found.identity.formation.as_deref(), &found.durable).ok()
}

fn refuse_unless_unused(data_dir: &Path) -> Result<()> {
    match RealDisk::first_in_use(data_dir) {
        Ok(None) => Ok(()),
        Ok(Some(_)) => Err(Error::NotEmpty(data_dir.to_owned())),
        Err(source) => Err(unreadable(data_dir, source).into()),
    }
}

#[cfg(all(test, unix))]
mod tests {
    use std::process::Command;

    use super::*;

    /// Advice to empty the directory would destroy what may be the last copy.
    #[test]
    fn what_cannot_be_recovered_is_to_be_kept() {
        let error = OpenError::Unreadable {
            file: "wal-1".to_owned(),
            operation: "read",
            source: rustix::io::Errno::IO.into(),
        };
        let said = not_recovered(Path::new("gw-1"), error).to_string();
        assert!(said.contains("wal-1 cannot be read: "), "{said}");
        assert!(
            said.contains("Keep it as it is") && !said.contains("empty"),
            "{said}"
        );
    }

    /// Each writes a file of its own, so none puts half of another's contents in place.
    #[test]
    fn saves_to_one_file_at_the_same_time_do_not_mix() {
        let dir = testkit::temp_dir();
        let file = dir.path().join("file");
        let all_of = |byte: u8| vec![byte; 1 << 20];
        std::thread::scope(|scope| {
            for byte in [1, 2] {
                let file = &file;
                scope.spawn(move || {
                    for _ in 0..10 {
                        replace_file(file, &all_of(byte)).expect("room");
                        let found = fs::read(file).expect("a file");
                        assert!(found == all_of(1) || found == all_of(2));
                    }
                });
            }
        });
        assert_eq!(fs::read_dir(dir.path()).expect("a directory").count(), 1);
    }

    #[test]
    fn what_a_killed_process_left_is_removed_later() {
        let dir = testkit::temp_dir();
        let long_ago = std::time::SystemTime::now() - 2 * ABANDONED_AFTER;
        for (name, is_old, stays) in [
            ("file.partial-0123abcd", true, false),
            ("file.partial-0123abce", false, true),
            ("file.partial-december", true, true),
            ("other.partial-0123abcd", true, true),
        ] {
            let left = dir.path().join(name);
            let made = File::create(&left).expect("room");
            if is_old {
                made.set_modified(long_ago).expect("ours");
            }
            replace_file(dir.path().join("file"), b"new").expect("room");
            assert_eq!(left.exists(), stays, "{name}");
        }
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn an_access_control_list_stays() {
        use rustix::fs::{XattrFlags, getxattr, setxattr};

        let dir = testkit::temp_dir();
        let file = dir.path().join("file");
        fs::write(&file, "").expect("room");
        // Version 2, then tag, rights and id of each: owner, user 4321, group, mask, others.
        let entries = [
            (1_u16, 6_u16, u32::MAX),
            (2, 4, 4321),
            (4, 0, u32::MAX),
            (16, 4, u32::MAX),
            (32, 0, u32::MAX),
        ];
        let mut list = 2_u32.to_le_bytes().to_vec();
        for (tag, rights, id) in entries {
            list.extend([tag.to_le_bytes(), rights.to_le_bytes()].concat());
            list.extend(id.to_le_bytes());
        }
        if setxattr(&file, ACCESS_LIST, &list, XattrFlags::empty()).is_err() {
            testkit::skip("the temporary directory has no access control lists");
            return;
        }
        replace_file(&file, b"new").expect("room");
        let mut found = vec![0; 100];
        let size = getxattr(&file, ACCESS_LIST, &mut found).expect("a list");
        assert_eq!(found[..size], list);
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn a_file_is_written_into_a_directory_that_cannot_be_listed() {
        use rustix::thread::{CapabilitySet, CapabilitySets, set_capabilities};
        use std::os::unix::fs::PermissionsExt;

        let dir = testkit::temp_dir();
        let inbox = dir.path().join("inbox");
        fs::create_dir(&inbox).expect("a directory");
        fs::set_permissions(&inbox, fs::Permissions::from_mode(0o300)).expect("ours");
        std::thread::scope(|scope| {
            scope.spawn(|| {
                // Root could list it.
                let none = CapabilitySet::empty();
                set_capabilities(
                    None,
                    CapabilitySets {
                        effective: none,
                        permitted: none,
                        inheritable: none,
                    },
                )
                .expect("less is always allowed");
                assert!(fs::read_dir(&inbox).is_err());
                replace_file(inbox.join("file"), b"new").expect("room");
            });
        });
        fs::set_permissions(&inbox, fs::Permissions::from_mode(0o700)).expect("ours");
        assert_eq!(fs::read(inbox.join("file")).expect("a file"), b"new");
    }

    #[test]
    fn only_a_file_is_replaced() {
        let dir = testkit::temp_dir();
        let (file, link) = (dir.path().join("file"), dir.path().join("link"));
        std::os::unix::fs::symlink("file", &link).expect("a link");
        for text in ["new", "replaced"] {
            fs::write(&file, "").expect("room");
            replace_file(&link, text.as_bytes()).expect("room");
            assert_eq!(fs::read_to_string(&file).expect("a file"), text);
            assert!(link.is_symlink());
        }

        // A link to a file that is still to be made, in a directory that is there, and in one that is not.
        fs::create_dir(dir.path().join("disk")).expect("a directory");
        std::os::unix::fs::symlink("disk/new", dir.path().join("chain")).expect("a link");
        fs::remove_file(&link).expect("a link");
        std::os::unix::fs::symlink("chain", &link).expect("a link");
        replace_file(&link, b"first").expect("room");
        assert!(link.is_symlink());
        let new = dir.path().join("disk/new");
        assert_eq!(fs::read_to_string(&new).expect("a file"), "first");
        fs::remove_dir_all(dir.path().join("disk")).expect("a directory");
        let error = replace_file(&link, b"second").expect_err("no such directory");
        assert!(error.to_string().contains("disk/new"), "{error}");
        assert!(link.is_symlink());

        let pipe = dir.path().join("pipe");
        let made = Command::new("mkfifo").arg(&pipe).status();
        assert!(made.expect("mkfifo").success());
        let reader = std::thread::spawn({
            let pipe = pipe.clone();
            move || fs::read_to_string(pipe)
        });
        replace_file(&pipe, b"through").expect("a reader");
        assert_eq!(reader.join().unwrap().expect("text"), "through");
        assert!(!pipe.is_file());
        assert!(replace_file(dir.path(), b"x").is_err(), "a directory");
    }
}
