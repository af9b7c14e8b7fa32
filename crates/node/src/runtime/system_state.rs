//! The machine that this process runs on: which one it is, and whether it is shutting down.

use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::time::Duration;

/// How long the init system may take to answer.
const ANSWER_TIME: Duration = Duration::from_millis(500);

/// A number that is equal for all processes of one boot and network namespace. Host names and machine ids would not do,
/// since cloned disks share them.
pub(crate) fn machine() -> Option<u64> {
    let network = std::fs::read_link("/proc/self/ns/net").ok()?;
    of_boot(&network.display().to_string())
}

/// A number that is equal for all processes whose [`clock::now`](crate::clock::now) can be compared.
pub(crate) fn boot() -> Option<u64> {
    of_boot(&std::fs::read_to_string("/proc/self/timens_offsets").unwrap_or_default())
}

fn of_boot(detail: &str) -> Option<u64> {
    #[cfg(feature = "testing")]
    if let Some(process) = mqtt::rt::Process::current() {
        return Some(process.boot_id());
    }
    // Each process has its own clock there, even if Wine shows it the files of Linux.
    if cfg!(windows) {
        return None;
    }
    let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    let digest = replica::sha256(format!("{boot}{detail}").as_bytes());
    digest.first_chunk().copied().map(u64::from_be_bytes)
}

/// Asks systemd, or else a System V init. Blocks for at most `ANSWER_TIME`; no answer counts as no.
pub fn is_stopping() -> bool {
    if cfg!(windows) || mqtt::rt::is_simulated() {
        return false;
    }
    let (sender, answer) = mpsc::channel();
    let asking = std::thread::Builder::new().spawn(move || {
        let is_stopping = match output("systemctl", &["is-system-running"]) {
            Some(state) => state.trim() == "stopping",
            None => output("runlevel", &[]).is_some_and(|levels| is_halt_or_reboot(&levels)),
        };
        let _ = sender.send(is_stopping);
    });
    asking.is_ok() && answer.recv_timeout(ANSWER_TIME).unwrap_or(false)
}

fn output(program: &str, arguments: &[&str]) -> Option<String> {
    let mut command = Command::new(program);
    let output = command.args(arguments).stdin(Stdio::null()).output().ok()?;
    String::from_utf8(output.stdout).ok()
}

/// `runlevel` prints the previous level and the present one.
fn is_halt_or_reboot(levels: &str) -> bool {
    matches!(levels.split_whitespace().nth(1), Some("0" | "6"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_present_run_level_counts() {
        assert!(is_halt_or_reboot("3 0\n") && is_halt_or_reboot("5 6\n"));
        assert!(!is_halt_or_reboot("6 3\n") && !is_halt_or_reboot("unknown\n"));
    }
}
