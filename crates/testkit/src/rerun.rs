//! Runs the current test again in a namespace of its own.
//!
//! Each function returns false in the second run, which goes on with the test, and true in the first, which is then
//! done. The test is skipped where there are no namespaces, and panics with the second run's output if that fails.

use std::path::Path;
use std::process::Command;

use crate::{skip, temp_dir};

/// Set in the second run.
const IS_RERUN: &str = "MQRAFT_IS_RERUN";

/// Runs the current test again where `/etc/hosts` holds `hosts`. Returns false in that second run.
///
/// # Panics
///
/// If the second run fails.
#[must_use]
pub fn rerun_with_hosts(hosts: &str) -> bool {
    let dir = temp_dir();
    let file = dir.path().join("hosts");
    std::fs::write(&file, hosts).expect("write the hosts file");
    rerun("mount", |command| {
        let script = r#"mount --bind "$0" /etc/hosts && exec "$@""#;
        command.args(["sh", "-c", script]).arg(&file);
    })
}

/// Runs the current test again in a mount namespace, as the arguments of `script`. Returns false in that second run.
///
/// # Panics
///
/// If the second run fails.
#[must_use]
pub fn rerun_with_mounts(script: &Path) -> bool {
    rerun("mount", |command| {
        command.arg(script);
    })
}

/// Runs the current test again where the only interface is a `lo` without addresses. Returns false in that second run.
///
/// # Panics
///
/// If the second run fails.
#[must_use]
pub fn rerun_with_empty_network() -> bool {
    rerun("net", |_| {})
}

/// `wrap` adds the words between `unshare --NAMESPACE` and the test program.
fn rerun(namespace: &str, wrap: impl FnOnce(&mut Command)) -> bool {
    if std::env::var_os(IS_RERUN).is_some() {
        return false;
    }
    let unshare = || {
        let mut command = Command::new("unshare");
        command.arg(format!("--{namespace}"));
        command
    };
    let tried = unshare().arg("true").output();
    if !tried.is_ok_and(|output| output.status.success()) {
        skip(&format!("{namespace} namespaces need Linux and root"));
        return true;
    }
    let (mut command, thread) = (unshare(), std::thread::current());
    wrap(&mut command);
    let output = command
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
