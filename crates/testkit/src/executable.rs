//! Programs that a test creates and then starts.
//!
//! A child process writes them. If the test did, a process that another test starts at that moment would inherit the open
//! file, and Linux starts no program that is open for writing ("Text file busy").

use std::path::Path;
use std::process::Command;

/// Copies a program, which everyone may then run.
pub fn copy_program(from: impl AsRef<Path>, to: impl AsRef<Path>) {
    let mut install = Command::new("install");
    install.arg(from.as_ref()).arg(to.as_ref());
    assert!(install.status().expect("install runs").success());
}

/// Writes a script, which everyone may then run.
pub fn write_script(path: impl AsRef<Path>, text: impl AsRef<[u8]>) {
    let draft = tempfile::NamedTempFile::new().expect("a temporary file");
    std::fs::write(&draft, text).expect("write the script");
    copy_program(&draft, path);
}
