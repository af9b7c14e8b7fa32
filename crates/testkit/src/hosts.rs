//! Host names with the addresses that a test needs, whatever this machine's `/etc/hosts` says.

use std::process::Command;

use crate::{skip, temp_dir};

/// Set in the process that has the test's own `/etc/hosts`.
const IS_RERUN: &str = "MQRAFT_OWN_HOSTS";

/// Runs the current test again in a mount namespace where `/etc/hosts` holds `hosts`. Returns false in that second
/// run, which goes on with the test, and true in the first, which is then done. Skips where there are no namespaces.
///
/// # Panics
///
/// With its output, if the second run fails.
#[must_use]
pub fn rerun_with_hosts(hosts: &str) -> bool {
    if std::env::var_os(IS_RERUN).is_some() {
        return false;
    }
    let unshare = || {
        let mut command = Command::new("unshare");
        command.arg("--mount");
        command
    };
    let tried = unshare().arg("true").output();
    if !tried.is_ok_and(|output| output.status.success()) {
        skip("mount namespaces need Linux and root");
        return true;
    }
    let dir = temp_dir();
    let file = dir.path().join("hosts");
    std::fs::write(&file, hosts).expect("write the hosts file");
    let thread = std::thread::current();
    let output = unshare()
        .args(["sh", "-c", r#"mount --bind "$0" /etc/hosts && exec "$@""#])
        .arg(file)
        .arg(std::env::current_exe().expect("the test program"))
        .args(["--exact", thread.name().expect("the test's name")])
        .env(IS_RERUN, "1")
        .output()
        .expect("unshare runs");
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(
        output.status.success() && said.contains("1 passed"),
        "{said}"
    );
    true
}
