//! The programs of earlier releases, for tests that run them beside today's.
//!
//! Building them takes minutes, so these tests are marked `#[ignore]`, and `.ci/campaign upgrades` runs them.

use std::path::PathBuf;

/// The program of the release with this commit, from the directory that `MQRAFT_RELEASES` names.
///
/// # Panics
///
/// If the variable is not set, or the program is not there.
pub fn released_program(commit: &str) -> PathBuf {
    let Some(releases) = std::env::var_os("MQRAFT_RELEASES") else {
        panic!("MQRAFT_RELEASES is not set: run this test with `.ci/campaign upgrades`");
    };
    let program = PathBuf::from(releases).join(commit).join("mqraft");
    assert!(
        program.is_absolute() && program.is_file(),
        "{program:?} is missing, or MQRAFT_RELEASES is not an absolute path"
    );
    program
}
