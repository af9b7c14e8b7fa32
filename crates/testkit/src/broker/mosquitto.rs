//! Mosquitto's program and configuration file.

use std::fmt::Write as _;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use super::{Builder, Ports, TlsListener};
use crate::server::{find_program, present_or_skip};

/// True if Mosquitto is installed; else skips the test and returns false.
///
/// Looks at `MQRAFT_MOSQUITTO`, then in `PATH`, then where Debian puts it.
///
/// # Panics
///
/// Instead of skipping, if `MQRAFT_REQUIRE_ALL=1`.
pub fn mosquitto_or_skip() -> bool {
    present_or_skip(binary("mosquitto").map(drop))
}

/// Returns the plugin that `MQRAFT_MOSQUITTO_PLUGIN` names, which Mosquitto 2.1 then uses in place of `persistence true`.
pub fn persistence_plugin() -> Option<String> {
    std::env::var("MQRAFT_MOSQUITTO_PLUGIN").ok()
}

pub(super) fn is_installed() -> bool {
    binary("mosquitto").is_ok()
}

/// Writes `mosquitto.conf` to `dir`, and returns the command that runs Mosquitto with it.
pub(super) fn command(dir: &Path, configuration: &str) -> Command {
    let path = dir.join("mosquitto.conf");
    fs::write(&path, configuration).expect("write mosquitto.conf");
    let mut command = Command::new(binary("mosquitto").unwrap_or_else(|why| panic!("{why}")));
    command.arg("-c").arg(path);
    command
}

impl Builder {
    /// The text of `mosquitto.conf`. The files that it names are written to `dir`.
    pub(super) fn mosquitto_configuration(&self, dir: &Path, ports: &Ports) -> String {
        // `user root`: started as root, Mosquitto would become `mosquitto`, which cannot read the
        // test's directory.
        let mut text = format!(
            "per_listener_settings false\nuser root\nlistener {} 127.0.0.1\n",
            ports.plain
        );
        if let (Some(port), Some(tls)) = (ports.tls, &self.tls) {
            let _ = writeln!(text, "listener {port} 127.0.0.1\n{}", tls.lines());
        }
        if let Some(port) = ports.ws {
            let _ = writeln!(text, "listener {port} 127.0.0.1\nprotocol websockets");
        }
        if let Some(port) = ports.wss {
            let tls = self.tls.as_ref().expect("websockets_tls needs tls");
            let _ = writeln!(
                text,
                "listener {port} 127.0.0.1\nprotocol websockets\n{}",
                tls.lines()
            );
        }
        let _ = writeln!(text, "allow_anonymous {}", self.passwords.is_empty());
        let _ = writeln!(text, "set_tcp_nodelay {}", self.nodelay);
        let _ = writeln!(text, "log_type all\nlog_dest stderr");
        if self.persistence {
            let _ = match persistence_plugin() {
                Some(plugin) => writeln!(text, "global_plugin {plugin}"),
                None => writeln!(text, "persistence true"),
            };
            let _ = writeln!(text, "persistence_location {}/", dir.display());
        }
        if !self.passwords.is_empty() {
            let _ = writeln!(text, "password_file {}", self.password_file(dir).display());
        }
        if let Some(acl) = &self.acl {
            let path = dir.join("acl");
            fs::write(&path, acl).expect("write the ACL file");
            let _ = writeln!(text, "acl_file {}", path.display());
        }
        for (port, name) in &self.bridges {
            let _ = writeln!(text, "connection {name}\naddress 127.0.0.1:{port}");
            let _ = writeln!(text, "remote_clientid {name}\ntopic # both 1");
            let _ = writeln!(text, "restart_timeout 1\nnotifications false");
        }
        for line in &self.lines {
            let _ = writeln!(text, "{line}");
        }
        text
    }

    fn password_file(&self, dir: &Path) -> PathBuf {
        let path = dir.join("passwords");
        File::create(&path).expect("create the password file");
        let tool = binary("mosquitto_passwd").unwrap_or_else(|why| panic!("{why}"));
        for (name, password) in &self.passwords {
            let status = Command::new(&tool)
                .arg("-b")
                .arg(&path)
                .args([name, password])
                .status();
            assert!(
                status.expect("run mosquitto_passwd").success(),
                "mosquitto_passwd failed"
            );
        }
        path
    }
}

impl TlsListener {
    fn lines(&self) -> String {
        format!(
            "cafile {}\ncertfile {}\nkeyfile {}\nrequire_certificate {}",
            self.ca.display(),
            self.server.certificate.display(),
            self.server.key.display(),
            self.require_certificate,
        )
    }
}

fn binary(name: &str) -> Result<PathBuf, String> {
    if name == "mosquitto"
        && let Some(path) = std::env::var_os("MQRAFT_MOSQUITTO")
    {
        return Ok(path.into());
    }
    find_program(name)
        .ok_or_else(|| format!("no {name} in PATH; install Mosquitto or set MQRAFT_MOSQUITTO"))
}
