//! Lists a synced directory exactly as the Python script `describe` of `record-pair.sh` did for the recording.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// A line for each entry below `dir`, except for the program's own folder and for logs.
pub(super) fn describe(dir: &Path) -> String {
    let mut names = entries_below(dir, Path::new("."));
    names.sort_by(|one, other| one.as_os_str().cmp(other.as_os_str()));
    names.iter().map(|name| line(dir, name)).collect()
}

fn entries_below(dir: &Path, folder: &Path) -> Vec<PathBuf> {
    let mut names = Vec::new();
    for entry in fs::read_dir(dir.join(folder)).expect("a folder") {
        let entry = entry.expect("an entry");
        let name = folder.join(entry.file_name());
        let bytes = name.as_os_str().as_bytes();
        if bytes.starts_with(b"./.mqraft") || bytes.ends_with(b".log") {
            continue;
        }
        if entry.file_type().expect("a type").is_dir() {
            names.extend(entries_below(dir, &name));
        }
        names.push(name);
    }
    names
}

fn line(dir: &Path, name: &Path) -> String {
    let (path, name) = (dir.join(name), quoted(name.as_os_str()));
    let file = path.symlink_metadata().expect("an entry");
    let letter = |(at, letter): (usize, char)| {
        if file.mode() & (0o400_u32 >> at) == 0 {
            '-'
        } else {
            letter
        }
    };
    let mode: String = "rwxrwxrwx".char_indices().map(letter).collect();
    if file.is_dir() {
        return format!("{name} d{mode}\n");
    }
    if let Ok(target) = path.read_link() {
        return format!("{name} l{mode} {}\n", quoted(target.as_os_str()));
    }
    let contents = File::open(path).expect("a file");
    let sum = Command::new("sha256sum").stdin(contents).output();
    let sum = String::from_utf8(sum.expect("sha256sum runs").stdout).expect("text");
    format!(
        "{name} -{mode} {} {} {}\n",
        file.nlink(),
        file.mtime(),
        &sum[..16]
    )
}

/// As Python prints bytes that hold no apostrophe.
fn quoted(name: &OsStr) -> String {
    format!("b'{}'", name.as_bytes().escape_ascii()).replace("\\\"", "\"")
}
