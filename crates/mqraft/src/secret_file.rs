//! New files that only their owner can read, or the group of a directory that root keeps for that group.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::Path;

use daemon::exit::{Exit, Failure};
use daemon::settings::places::sudo_hint;
use raft_over_mqtt::__private::leave_to_owner;

/// The mode of a file that only its owner may read.
pub(crate) const SECRET: u32 = 0o600;

/// Writes a cluster key, never over an existing file: the key in that file may be the only copy.
pub(crate) fn write_key(path: &Path, key: &str) -> Result<(), Failure> {
    let written = create(path, format!("{key}\n").as_bytes(), SECRET);
    written.map_err(|error| {
        let why = match error.kind() {
            ErrorKind::AlreadyExists => {
                "the file exists, and may hold the only copy of a cluster key; choose another name"
                    .to_owned()
            }
            ErrorKind::NotFound => "its directory does not exist; create it first".to_owned(),
            _ => format!("{error}{}", sudo_hint(&error)),
        };
        Failure::new(
            Exit::Disk,
            format!("cannot write {}: {why}", path.display()),
        )
    })
}

/// Makes a new file with this content, or none; `mode` is its mode where the umask allows that.
pub(crate) fn create(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    let mut options = OpenOptions::new();
    options.write(true).create_new(true);
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, mode);
    let mut file = options.open(path)?;
    let written = file
        .write_all(bytes)
        .and_then(|()| leave_to_reader(&file, path))
        .and_then(|()| file.sync_all());
    if written.is_err() {
        // A partial file would block the next attempt. The first error is the one to report.
        let _ = fs::remove_file(path);
    }
    written
}

/// Gives an existing file of root's to the owner or the group of its directory, as [`create`] does.
pub(crate) fn give_to_owner(path: &Path) -> io::Result<()> {
    match leave_to_reader(&File::open(path)?, path) {
        // A user who may only read the file cannot change its owner.
        Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(()),
        given => given,
    }
}

/// The package's /etc/mqraft is root's, closed to others, and readable for the node's group. So are its files.
fn leave_to_reader(file: &File, path: &Path) -> io::Result<()> {
    let whole = std::path::absolute(path)?;
    let (dir, own) = (
        whole.parent().unwrap_or(&whole).metadata()?,
        file.metadata()?,
    );
    if own.uid() != 0 || dir.uid() != 0 || dir.gid() == 0 || dir.mode() & 0o077 != 0o050 {
        return leave_to_owner(file, path);
    }
    fchown(file, None, Some(dir.gid()))?;
    file.set_permissions(fs::Permissions::from_mode(own.mode() & 0o755 | 0o040))
}
