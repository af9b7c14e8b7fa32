//! The system calls and folders that differ between Unix and Windows. The clocks are in `clock.rs`.

#[cfg(unix)]
pub(crate) use unix::*;
#[cfg(windows)]
pub(crate) use windows::*;

#[cfg(unix)]
mod unix {
    use std::fs::{self, DirBuilder};
    use std::io;
    use std::os::unix::fs::{DirBuilderExt, MetadataExt};
    use std::os::unix::process::CommandExt;
    use std::path::{Path, PathBuf};
    use std::process::{Child, Command};

    use rustix::process::{Pid, Signal, geteuid, kill_process_group};

    /// A connection to a node in another process.
    pub(crate) type LocalStream = tokio::net::UnixStream;

    /// The folders in which programs keep this user's state, best first.
    pub(crate) fn state_homes() -> impl Iterator<Item = PathBuf> {
        let homes = [
            std::env::home_dir().map(|home| home.join(".local/state")),
            // systemd sets this for a unit with `StateDirectory=`, whose user may have no home.
            std::env::var_os("STATE_DIRECTORY").map(PathBuf::from),
        ];
        homes.into_iter().flatten()
    }

    /// Temporary folders for this user alone, best first. Each is created when the iterator reaches it.
    pub(crate) fn private_temp_folders(name: &str) -> impl Iterator<Item = PathBuf> {
        let shared = [std::env::temp_dir(), PathBuf::from("/dev/shm")];
        shared
            .into_iter()
            .filter_map(|shared| private_folder(&shared, name))
    }

    /// Refuses a folder that another user has prepared.
    fn private_folder(shared: &Path, name: &str) -> Option<PathBuf> {
        let user = geteuid().as_raw();
        let folder = shared.join(format!("{name}-{user}"));
        // It may exist already. The checks below cover every other failure.
        let _ = DirBuilder::new().mode(0o700).create(&folder);
        let found = fs::symlink_metadata(&folder).ok()?;
        (found.is_dir() && found.uid() == user && found.mode() & 0o022 == 0).then_some(folder)
    }

    pub(crate) fn create_private_dirs(path: &Path) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(path)
    }

    /// Whether this user can write to the directory, or create it.
    pub(crate) fn is_writable(dir: &Path) -> bool {
        let existing = dir.ancestors().find(|path| path.exists());
        existing.is_some_and(|path| {
            path.is_dir() && rustix::fs::access(path, rustix::fs::Access::WRITE_OK).is_ok()
        })
    }

    /// The bytes that this process may still write there. Root may use the reserved blocks.
    pub(crate) fn free_space(dir: &Path) -> Option<u64> {
        let disk = rustix::fs::statvfs(dir).ok()?;
        let free = match geteuid().is_root() {
            true => disk.f_bfree,
            false => disk.f_bavail,
        };
        // Some file systems count nothing.
        (disk.f_blocks > 0).then(|| free.saturating_mul(disk.f_frsize))
    }

    /// Starts a command in a new process group.
    pub(crate) fn spawn_group(command: &mut Command) -> io::Result<Child> {
        command.process_group(0).spawn()
    }

    pub(crate) fn kill_group(leader: &Child) -> io::Result<()> {
        Ok(kill_process_group(Pid::from_child(leader), Signal::KILL)?)
    }

    #[test]
    fn a_link_in_a_shared_folder_is_not_used() {
        let (shared, elsewhere) = (testkit::temp_dir(), testkit::temp_dir());
        let own = private_folder(shared.path(), "ours").expect("a new folder");
        assert!(is_writable(&own.join("not/there/yet")));
        fs::remove_dir(&own).unwrap();
        std::os::unix::fs::symlink(elsewhere.path(), &own).unwrap();
        assert_eq!(private_folder(shared.path(), "ours"), None);
    }
}

#[cfg(windows)]
mod windows {
    use std::io;
    use std::path::{Path, PathBuf};
    use std::process::{Child, Command};

    // A user's folders pass their access list on.
    pub(crate) use std::fs::create_dir_all as create_private_dirs;

    pub(crate) type LocalStream = !;

    /// Not `APPDATA`, which a roaming profile would copy to other machines.
    pub(crate) fn state_homes() -> impl Iterator<Item = PathBuf> {
        std::env::var_os("LOCALAPPDATA")
            .map(PathBuf::from)
            .into_iter()
    }

    pub(crate) fn private_temp_folders(name: &str) -> impl Iterator<Item = PathBuf> {
        std::iter::once(std::env::temp_dir().join(name))
    }

    /// The standard library cannot evaluate an access list, so this tries to create the parent.
    pub(crate) fn is_writable(dir: &Path) -> bool {
        dir.parent()
            .is_some_and(|parent| create_private_dirs(parent).is_ok())
    }

    pub(crate) fn free_space(dir: &Path) -> Option<u64> {
        fs4::available_space(dir).ok()
    }

    pub(crate) fn spawn_group(_: &mut Command) -> io::Result<Child> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub(crate) fn kill_group(_: &Child) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

/// Ends the process without running any handler, since those may wait for the threads that hang.
pub(crate) fn exit_at_once(code: i32) -> ! {
    #[allow(
        unsafe_code,
        reason = "the standard library's `exit` runs the handlers of `atexit`"
    )]
    unsafe extern "C" {
        safe fn _exit(code: std::ffi::c_int) -> !;
    }
    _exit(code)
}
