//! Installs the program, its user and its systemd units on a machine without the Debian package.

use std::fs::{self, Permissions};
use std::io::{self, IsTerminal};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Stdio};

use daemon::exit::{Exit, Failure};
use daemon::settings::places;
use raft_over_mqtt::__private::short_line;

use super::transcript::Transcript;
use crate::commands::init::paths::{cannot, for_shell};
use crate::commands::init::service;
use crate::commands::question::confirm;

const PROGRAM: &str = "/usr/local/bin/mqraft";
const UNIT_DIR: &str = "/etc/systemd/system";

/// The first line of each unit. The package's `postinst` replaces an installation that has it.
const MARK: &str = "# Installed by mqraft.\n";

macro_rules! unit {
    ($name:literal) => {
        ($name, include_str!(concat!("../../../systemd/", $name)))
    };
}

/// The node's unit comes last, because it shows that the installation is complete.
const UNITS: [(&str, &str); 5] = [
    unit!("mqraft-service.socket"),
    unit!("mqraft-service@.service"),
    unit!("mqraft-run@.service"),
    unit!("mqraft-witness.service"),
    unit!("mqraft.service"),
];

pub(super) fn has_systemd() -> bool {
    Path::new("/run/systemd/system").exists()
}

/// Returns whether the flag or the person asks for [`install`]. The flag also upgrades an earlier installation.
pub(super) fn offer(
    has_flag: bool,
    may_ask: bool,
    transcript: &mut Transcript,
) -> Result<bool, Failure> {
    if !has_systemd() {
        return match has_flag {
            true => Err(Failure::usage(
                "--install needs systemd: leave it out, and start the node yourself",
            )),
            false => Ok(false),
        };
    }
    let is_ours = fs::read_to_string(format!("{UNIT_DIR}/mqraft.service"))
        .is_ok_and(|it| it.starts_with(MARK));
    if service::reads(&places::machines_config()) && !(has_flag && is_ours) {
        return Ok(false);
    }
    let program = std::env::current_exe().map_err(cannot("find", Path::new("mqraft")))?;
    let remedy = match places::is_root() {
        true => "run this command with --install".to_owned(),
        false => format!(
            "run this command as `sudo {}`, with --install",
            for_shell(&program.display().to_string())
        ),
    };
    let question = format!(
        "Install {PROGRAM}, the user mqraft and systemd units,\nso that the node starts at each boot?"
    );
    if has_flag && !places::is_root() {
        Err(Failure::usage(format!(
            "only root can install the units: {remedy}"
        )))
    } else if has_flag
        || may_ask && places::is_root() && io::stdin().is_terminal() && confirm(&question)?
    {
        Ok(true)
    } else {
        transcript.say(format!(
            "warning: the node will not start at boot: for that, {remedy}"
        ))?;
        Ok(false)
    }
}

pub(super) fn install(transcript: &mut Transcript) -> Result<(), Failure> {
    let program = &std::env::current_exe().map_err(cannot("find", Path::new("mqraft")))?;
    let step = |line: &[&str]| {
        run(line).map_err(|why| Failure::new(Exit::Disk, format!("cannot install mqraft: {why}")))
    };
    let mut is_changed = false;
    // systemd finds the program there too.
    if program != Path::new("/usr/bin/mqraft") {
        is_changed |= update(
            Path::new(PROGRAM),
            &fs::read(program).map_err(cannot("read", program))?,
            0o755,
        )?;
    }
    step(&[
        "systemd-sysusers",
        "--inline",
        "u mqraft - - /var/lib/mqraft",
    ])?;
    for (name, text) in UNITS {
        is_changed |= update(
            &Path::new(UNIT_DIR).join(name),
            format!("{MARK}{text}").as_bytes(),
            0o644,
        )?;
    }
    step(&["systemctl", "daemon-reload"])?;
    if is_changed {
        step(&["systemctl", "try-restart", "mqraft", "mqraft-witness"])?;
    }
    transcript.say(format!(
        "installed the program, the user mqraft, and units in {UNIT_DIR}"
    ))
}

/// Replaces a file atomically, and returns whether it differed.
fn update(path: &Path, content: &[u8], mode: u32) -> Result<bool, Failure> {
    if fs::read(path).is_ok_and(|old| old == content) {
        return Ok(false);
    }
    let new = path.with_extension("new");
    let write = || {
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        fs::write(&new, content)?;
        fs::set_permissions(&new, Permissions::from_mode(mode))?;
        fs::File::open(&new)?.sync_all()?;
        fs::rename(&new, path)
    };
    write().map(|()| true).map_err(cannot("write", path))
}

/// Runs a command. The error is its first complaint.
pub(super) fn run(line: &[&str]) -> Result<(), String> {
    let output = Command::new(line[0])
        .args(&line[1..])
        .stdin(Stdio::null())
        .output();
    let output = output.map_err(|error| format!("cannot run {}: {error}", line[0]))?;
    let said = String::from_utf8_lossy(&output.stderr);
    match output.status.success() {
        true => Ok(()),
        false => Err(short_line(
            said.lines()
                .find(|it| !it.starts_with("Created symlink"))
                .unwrap_or_default(),
            200,
        )),
    }
}
