//! This machine's part in `setup`, `join` and `leave`: its configuration, its port and its unit.

use std::io::ErrorKind;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use daemon::exit::{Exit, Failure};
use daemon::hardware;
use daemon::service::config::query;
use daemon::settings::places::{self, CONFIG};
use daemon::settings::{self, Layer, unlisted};
use raft_over_mqtt::__private::{input, is_unused_data_dir, short_line};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use super::install;
use super::transcript::Transcript;
use crate::commands::init::files::{self, Files};
use crate::commands::init::paths::{cannot, for_shell};
use crate::commands::init::section::SectionArgs;
use crate::commands::init::service;

/// How long a node may take to stop, as in its unit.
const STOP_TIMEOUT: Duration = Duration::from_secs(90);

/// Has a link for each unit that starts at boot.
const ENABLED: &str = "/etc/systemd/system/multi-user.target.wants";

/// A link that exists while the node's unit is running.
const RUNNING: &str = "/run/systemd/units/invocation:mqraft.service";

const NODE_UNIT: &str = "mqraft";
const WITNESS_UNIT: &str = "mqraft-witness";

pub(super) struct Machine {
    pub(super) dir: PathBuf,
    pub(super) config: PathBuf,
    /// Whether systemd runs, and has the packaged units, which read `config`.
    has_unit: bool,
    /// Whether the units are to be installed, once all checks have passed.
    installs: bool,
    is_witness: bool,
    /// Whether `config` existed before this command.
    was_set_up: bool,
}

impl Machine {
    pub(super) fn find(
        dir: Option<PathBuf>,
        is_witness: bool,
        installs: bool,
    ) -> Result<Machine, Failure> {
        let has_unit = installs
            || dir.is_none()
                && install::has_systemd()
                && service::reads(&places::machines_config());
        if has_unit && !places::is_root() {
            return Err(Failure::usage(
                "only root can set up this machine: run the command with sudo, or add --dir DIR for a node that you start yourself",
            ));
        }
        let dir = files::directory(dir)?;
        let config = dir.join(CONFIG);
        // A member keeps its kind when the command is repeated.
        let is_enabled = |unit| {
            has_unit
                && config.exists()
                && Path::new(&format!("{ENABLED}/{unit}.service")).is_symlink()
        };
        let is_witness = !is_enabled(NODE_UNIT) && (is_witness || is_enabled(WITNESS_UNIT));
        Ok(Machine {
            was_set_up: config.exists(),
            dir,
            config,
            has_unit,
            installs,
            is_witness,
        })
    }

    pub(super) fn is_witness(&self) -> bool {
        self.is_witness
    }

    /// Returns the settings of the original machine, if this disk was set up on another one.
    pub(super) fn original(&self, flags: &Layer) -> Option<Layer> {
        let data = data_dir(flags);
        let is_foreign = match self.was_set_up {
            true => hardware::is_foreign(&hardware::record_path(&self.config)),
            false => {
                !is_unused_data_dir(&data)
                    && hardware::is_foreign(&data.join(hardware::IN_DATA_DIR))
            }
        };
        let unconfigured = Layer {
            data_dir: Some(data),
            ..Layer::default()
        };
        is_foreign.then(|| settings::read_file(&self.config).unwrap_or(unconfigured))
    }

    /// Disregards the role that a clone has inherited.
    pub(super) fn treat_as_new(&mut self, is_witness: bool) {
        (self.was_set_up, self.is_witness) = (false, is_witness);
    }

    /// Atomically records that the configuration belongs to this machine.
    fn record_hardware(&self) -> Result<(), Failure> {
        let path = hardware::record_path(&self.config);
        let new = path.with_extension("machine.new");
        let _ = std::fs::remove_file(&new);
        crate::secret_file::create(&new, hardware::record().as_bytes(), 0o644)
            .and_then(|()| std::fs::rename(&new, &path))
            .map_err(cannot("write", &path))
    }

    /// The settings that the machine has already. Fails if a flag contradicts them.
    pub(super) fn existing(
        &self,
        flags: &Layer,
        section: &SectionArgs,
    ) -> Result<Option<Layer>, Failure> {
        if !self
            .config
            .try_exists()
            .map_err(cannot("read", &self.config))?
        {
            if self.has_unit && Path::new(RUNNING).is_symlink() {
                return Err(Failure::new(
                    Exit::Disk,
                    "a node is still running here, although its configuration is gone: run `mqraft leave --force`, and then this again",
                ));
            }
            return Ok(None);
        }
        let old = settings::read_file(&self.config)?.tidied();
        if let Some(key) = old
            .cluster_key_file
            .as_ref()
            .filter(|key| key.try_exists().is_ok_and(|it| !it))
        {
            return Err(Failure::new(
                Exit::Disk,
                format!(
                    "{} is missing: copy it from another machine, or start over with `{} --force`",
                    key.display(),
                    self.in_dir("leave")
                ),
            ));
        }
        if section
            .name()
            .is_some_and(|name| old.services.iter().all(|it| it.name != name))
        {
            return Err(Failure::new(
                Exit::Disk,
                "this machine is set up already, without that service: add it with `mqraft service add`",
            ));
        }
        match first_change(flags, &old)? {
            None => Ok(Some(old)),
            Some(name) => Err(Failure::new(
                Exit::Disk,
                format!(
                    "this machine is set up already, with another `{name}`: change it in {}, and restart the node. To start over, run `{}`",
                    self.config.display(),
                    self.in_dir("leave")
                ),
            )),
        }
    }

    /// Keeps the configuration, and lets the unit read its files, which may be older than the package.
    pub(super) fn keep(&self, layer: &Layer, transcript: &mut Transcript) -> Result<(), Failure> {
        let record = hardware::record_path(&self.config);
        if hardware::is_foreign(&record) {
            self.record_hardware()?;
            transcript.say("this disk now belongs to this machine")?;
        } else if !record.exists()
            && let Err(failure) = self.record_hardware()
        {
            transcript.say(format!("warning: {}", failure.message))?;
        }
        self.admit_node(transcript)?;
        let named = named_files(layer)
            .into_iter()
            .filter_map(|(_, file)| file.as_ref());
        for file in named
            .chain([&self.config, &record])
            .filter(|it| self.has_unit && it.starts_with(&self.dir) && it.exists())
        {
            crate::secret_file::give_to_owner(file).map_err(cannot("give away", file))?;
        }
        let config = self.config.display();
        transcript.say(format!("kept {config}: this machine is set up already"))
    }

    /// Installs the units if asked to. Gives the directory the package's owner and mode, if it was deleted or belongs
    /// to root alone.
    fn admit_node(&self, transcript: &mut Transcript) -> Result<(), Failure> {
        use std::os::unix::fs::MetadataExt;
        if self.installs {
            install::install(transcript)?;
        }
        let is_wrong = self.dir.metadata().map_or(true, |it| {
            it.uid() == 0 && (it.gid() == 0 || it.mode() & 0o077 != 0o050)
        });
        match self.has_unit && is_wrong && install::run(&["id", "mqraft"]).is_ok() {
            true => install::run(&["install", "-d", "-g", "mqraft", "-m", "750", "/etc/mqraft"])
                .map_err(|why| Failure::new(Exit::Disk, why)),
            false => Ok(()),
        }
    }

    /// Plans the files. The unit gets a copy of each file that it might be unable to read.
    pub(super) fn plan(&self, layer: &mut Layer) -> Result<Files, Failure> {
        let has_unit = self.installs || service::reads(&self.config);
        Files::plan(&self.dir, layer, has_unit, |file| {
            let is_private = file.starts_with("/tmp") || file.starts_with("/var/tmp");
            is_private
                || service::is_in_home(file)
                || !file.ancestors().all(places::is_readable_by_all)
        })
    }

    /// Writes the files, and says what the settings mean.
    pub(super) fn write(
        &self,
        files: &Files,
        layer: &Layer,
        section: &SectionArgs,
        transcript: &mut Transcript,
    ) -> Result<(), Failure> {
        must_have_free_port(layer)?;
        files.check(layer, section)?;
        self.admit_node(transcript)?;
        files.write(layer, section)?;
        self.record_hardware()?;
        let id = layer.id.as_deref().unwrap_or_default();
        let mut lines = vec![format!(
            "wrote {}: node {id}, data directory {}",
            self.config.display(),
            data_dir(layer).display()
        )];
        lines.extend(files.told().chain(section.told()).chain(meanings(layer)));
        lines.extend(unlisted(id, layer.voters()).map(|doubt| format!("warning: {doubt}")));
        lines.into_iter().try_for_each(|line| transcript.say(line))
    }

    /// Whether [`Machine::start`] starts the node, instead of saying how to.
    pub(super) fn starts(&self, layer: &Layer) -> bool {
        self.has_unit && service::may_write(&data_dir(layer))
    }

    pub(super) fn start(&self, layer: &Layer, transcript: &mut Transcript) -> Result<(), Failure> {
        // Only an enabled unit records which of the two a machine is.
        if self.was_set_up && !self.has_unit {
            let (node, witness) = (self.command("node"), self.command("witness"));
            return transcript.print(&format!(
                "\nStart the node:\n  {node}\nor, if it has joined as a witness:\n  {witness}"
            ));
        }
        if !self.starts(layer) {
            return transcript.print(&format!(
                "\nStart the node:\n  {}",
                self.start_commands(layer).join("\n  ")
            ));
        }
        let unit = self.unit();
        if let Err(why) = install::run(&["systemctl", "enable", "--now", unit]) {
            let why = self.last_error().unwrap_or(why);
            return Err(self.failure(
                Exit::Stopped,
                &format!("{unit}.service has not started ({why})"),
            ));
        }
        transcript.say(format!("{unit}.service runs, and starts at each boot"))
    }

    /// The last warning or error that the node has logged.
    fn last_error(&self) -> Option<String> {
        let _ = install::run(&["journalctl", "--sync"]);
        // Together with `--since`, `-n1` would print the first entry.
        let output = Command::new("journalctl")
            .args(["-q", "-pwarning", "-ocat", "--since=-1min", "-tmqraft"])
            .output()
            .ok()?;
        Some(short_line(
            String::from_utf8_lossy(&output.stdout).lines().last()?,
            600,
        ))
        .filter(|line| !line.is_empty())
    }

    /// Stops the node for good, whether systemd or a person has started it.
    pub(super) async fn stop(&self) -> Result<(), Failure> {
        let failure =
            |why: String| Failure::new(Exit::Stopped, format!("the node has not stopped: {why}"));
        if self.has_unit && service::reads(&self.config) {
            let line = ["systemctl", "disable", "--now", NODE_UNIT, WITNESS_UNIT];
            // A client in this process has to keep its connection meanwhile.
            let stopped = tokio::task::spawn_blocking(move || install::run(&line)).await;
            stopped
                .unwrap_or_else(|error| Err(error.to_string()))
                .map_err(failure)?;
        }
        let Some(pid) = query::process(&self.config).await.and_then(Pid::from_raw) else {
            return Ok(());
        };
        kill_process(pid, Signal::TERM).map_err(|error| failure(error.to_string()))?;
        let ended = async {
            while query::process(&self.config).await.is_some() {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        tokio::time::timeout(STOP_TIMEOUT, ended)
            .await
            .map_err(|_| failure(format!("end the process {pid}, and run this again")))
    }

    /// A command line that takes this machine's `--dir`.
    pub(super) fn in_dir(&self, name: &str) -> String {
        match places::config_dir().as_ref() == Some(&self.dir) {
            true => format!("mqraft {name}"),
            false => format!(
                "mqraft {name} --dir {}",
                for_shell(&self.dir.display().to_string())
            ),
        }
    }

    /// The command that sets a data directory aside, on a machine that has no configuration.
    pub(super) fn reset_command(&self, dir: &Path) -> String {
        if self.has_unit && places::data_dir().is_ok_and(|default| default == dir) {
            return "mqraft leave --force".to_owned();
        }
        let dir = dir.components().as_path().display().to_string();
        format!(
            "mv -T {} {}",
            for_shell(&dir),
            for_shell(&format!("{dir}.old"))
        )
    }

    /// A failure of the node after its files were written.
    pub(super) fn failure(&self, exit: Exit, what: &str) -> Failure {
        let (unit, config) = (self.unit(), self.config.display());
        Failure::new(
            exit,
            format!(
                "{what}; `journalctl -u {unit}` shows why. The settings are in {config}, and it is safe to run this command again"
            ),
        )
    }

    fn unit(&self) -> &'static str {
        if self.is_witness {
            WITNESS_UNIT
        } else {
            NODE_UNIT
        }
    }

    fn start_commands(&self, layer: &Layer) -> Vec<String> {
        match (self.has_unit, self.is_witness) {
            (true, _) => service::unit_commands(self.unit(), &data_dir(layer)),
            (false, true) => vec![self.command("witness")],
            (false, false) => vec![self.command("node")],
        }
    }

    /// A command line that uses this machine's configuration.
    pub(super) fn command(&self, name: &str) -> String {
        match self.has_unit {
            true => format!("mqraft {name}"),
            false => format!(
                "mqraft {name} --config {}",
                for_shell(&self.config.display().to_string())
            ),
        }
    }

    /// The fields that `setup` and `join` both print as JSON.
    pub(super) fn json(&self, layer: &Layer) -> Value {
        let is_started = self.starts(layer);
        json!({
            "config": self.config,
            "id": layer.id,
            "failover": layer.failover.map(|span| span.to_string()),
            "direct": layer.direct,
            "tiebreaker": layer.tiebreaker,
            "take_over_after": layer.take_over_after.map(|span| span.to_string()),
            "started": is_started,
            "start": (!is_started).then(|| self.start_commands(layer)),
        })
    }
}

pub(super) fn named_files(layer: &Layer) -> [(&'static str, &Option<PathBuf>); 5] {
    [
        ("password-file", &layer.password_file),
        ("ca", &layer.ca),
        ("cert", &layer.cert),
        ("key", &layer.key),
        ("cluster-key-file", &layer.cluster_key_file),
    ]
}

/// The first setting that these flags would change. Files are compared by content, since the node may have copies.
fn first_change(flags: &Layer, old: &Layer) -> Result<Option<&'static str>, Failure> {
    for ((name, given), (_, kept)) in named_files(flags).into_iter().zip(named_files(old)) {
        let Some(given) = given else { continue };
        let content = input::read(given)?;
        let kept = kept.as_ref().and_then(|it| input::read(it).ok());
        if kept.is_none_or(|it| it.trim_ascii_end() != content.trim_ascii_end()) {
            return Ok(Some(name));
        }
    }
    if let (Some(given), Some(file)) = (&flags.password, &old.password_file)
        && input::read_password(file).is_ok_and(|kept| kept != *given)
    {
        return Ok(Some("password-file"));
    }
    let new = flags.clone().over(old.clone());
    let tiebreaker = |layer: &Layer| (layer.is_broker_tiebreaker(), layer.fence.clone());
    let changes = [
        ("broker", new.broker != old.broker),
        ("cluster", new.cluster() != old.cluster()),
        ("prefix", new.prefix() != old.prefix()),
        ("id", new.id != old.id),
        ("username", new.username != old.username),
        ("proxy", new.proxy != old.proxy),
        ("mqtt-version", new.mqtt_version != old.mqtt_version),
        ("alpn", new.alpn != old.alpn),
        ("client-id", new.client_id != old.client_id),
        ("data-dir", data_dir(&new) != data_dir(old)),
        ("voters", new.voters != old.voters),
        ("expect", new.expect != old.expect),
        ("insecure", new.insecure != old.insecure),
        ("trust-broker", new.trust_broker != old.trust_broker),
        ("metric", new.metric != old.metric),
        ("failover", new.failover != old.failover),
        ("direct", new.direct != old.direct),
        ("tiebreaker", tiebreaker(&new) != tiebreaker(old)),
        (
            "take-over-after",
            new.take_over_after != old.take_over_after,
        ),
    ];
    Ok(changes
        .into_iter()
        .find_map(|(name, differs)| differs.then_some(name)))
}

pub(super) fn data_dir(layer: &Layer) -> PathBuf {
    let dir = layer
        .data_dir
        .clone()
        .or_else(|| places::data_dir().ok())
        .unwrap_or_default();
    std::path::absolute(&dir).unwrap_or(dir)
}

/// The address on which the node listens for direct paths.
pub(super) fn direct_address(layer: &Layer) -> Option<SocketAddr> {
    layer.direct.as_deref()?.trim().parse().ok()
}

/// A node exits if its port is taken.
pub(super) fn must_have_free_port(layer: &Layer) -> Result<(), Failure> {
    match direct_address(layer).map(|address| (address, TcpListener::bind(address))) {
        Some((address, Err(error))) if error.kind() == ErrorKind::AddrInUse => {
            Err(Failure::usage(format!(
                "another program listens on TCP port {}: stop it, or choose another port with --direct {}",
                address.port(),
                SocketAddr::new(address.ip(), address.port().wrapping_add(1)),
            )))
        }
        _ => Ok(()),
    }
}

/// A line for each recommended setting that the machine has.
fn meanings(layer: &Layer) -> impl Iterator<Item = String> {
    let port = |address: SocketAddr| match address.port() {
        0 => "a free TCP port".to_owned(),
        port => format!("TCP port {port}"),
    };
    let lines = [
        layer
            .failover
            .map(|time| format!("failover: within {time} after a machine fails")),
        direct_address(layer).map(|address| {
            format!(
                "direct path: opens {}, so that services outlast the broker",
                port(address)
            )
        }),
        layer
            .is_broker_tiebreaker()
            .then(|| "tiebreaker: the broker, trusted to be a single process".to_owned()),
        layer.take_over_after.map(|time| {
            format!("take-over: after {time} alone; keys stay unavailable until the other is back")
        }),
    ];
    lines.into_iter().flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_run_accepts_a_copy_of_the_password_and_refuses_a_new_one() {
        let dir = testkit::temp_dir();
        let layer = |name: &str, password: &str| {
            let file = dir.path().join(name);
            std::fs::write(&file, password).unwrap();
            Layer {
                password_file: Some(file),
                ..Layer::default()
            }
        };
        let old = layer("kept", "first");
        assert_eq!(first_change(&layer("same", "first\n"), &old).unwrap(), None);
        assert_eq!(
            first_change(&layer("new", "second"), &old).unwrap(),
            Some("password-file")
        );
    }
}
