//! A node that systemd starts: how it is started, and files that it could not read where they are.

use std::path::{Path, PathBuf};
use std::{fs, io};

use daemon::exit::Failure;
use daemon::settings::Layer;
use daemon::settings::places::{CLUSTER_KEY, CONFIG};
use raft_over_mqtt::__private::input;

use super::paths::{cannot, for_shell};
use crate::secret_file;

/// Directories that the unit hides from its program (`ProtectHome=`).
const HOMES: [&str; 3] = ["/root", "/home", "/run/user"];

/// The file for the authority that an invitation holds.
const AUTHORITY: &str = "broker-ca.pem";

const PASSWORD_VARIABLE: &str = "MQRAFT_PASSWORD";

/// Whether the service is installed, and reads this configuration.
pub(crate) fn reads(config: &Path) -> bool {
    let units = ["/etc/systemd/system", "/usr/lib/systemd/system"];
    let mut units = units
        .iter()
        .map(|dir| Path::new(dir).join("mqraft.service"));
    config == Path::new("/etc/mqraft/mqraft.toml") && units.any(|unit| unit.exists())
}

/// By the service, where it reads this configuration: a node that root starts by hand leaves files that the service
/// cannot write.
pub(super) fn how_to_start(config: &Path, data_dir: &Path) -> String {
    if reads(config) {
        let commands = unit_commands("mqraft", data_dir).join("\n  ");
        return format!("\nStart the node:\n  {commands}");
    }
    let config = config.display();
    format!(
        "\nStart the node, alone or with a program that runs on one machine at a time:\n  \
         mqraft node --config {config}\n  \
         mqraft run --node --config {config} -- PROGRAM"
    )
}

/// Whether the packaged units may write to this directory.
pub(crate) fn may_write(data_dir: &Path) -> bool {
    data_dir.starts_with("/var/lib/mqraft")
}

/// The commands that start a packaged unit with this data directory.
pub(crate) fn unit_commands(unit: &str, data_dir: &Path) -> Vec<String> {
    let mut commands = Vec::new();
    if !may_write(data_dir) {
        let dir = for_shell(&data_dir.display().to_string());
        let drop_ins = format!("/etc/systemd/system/{unit}.service.d");
        commands.extend([
            format!("install -d -o mqraft -g mqraft -m 700 {dir}"),
            format!("install -d {drop_ins}"),
            format!("printf '[Service]\\nReadWritePaths=%s\\n' {dir} >{drop_ins}/data-dir.conf"),
            "systemctl daemon-reload".to_owned(),
        ]);
    }
    commands.push(format!("systemctl enable --now {unit}"));
    commands
}

/// Whether the unit cannot see this file, because it is in a user's directory.
pub(crate) fn is_in_home(file: &Path) -> bool {
    HOMES.iter().any(|home| file.starts_with(home))
}

fn files(layer: &mut Layer) -> impl Iterator<Item = &mut PathBuf> {
    let files = [
        &mut layer.ca,
        &mut layer.cert,
        &mut layer.key,
        &mut layer.password_file,
    ];
    files.into_iter().flatten()
}

/// A file, and its copy beside the configuration.
pub(crate) struct Copied {
    /// A path, the PEM text of an invitation, or [`PASSWORD_VARIABLE`].
    from: PathBuf,
    to: PathBuf,
    bytes: Vec<u8>,
}

impl Copied {
    /// Finds the files that the service could not read, and makes `layer` name their copies in `dir`.
    pub(super) fn find(
        layer: &mut Layer,
        dir: &Path,
        needs_copy: fn(&Path) -> bool,
    ) -> Result<Vec<Copied>, Failure> {
        let mut copies: Vec<Copied> = Vec::new();
        for file in files(layer) {
            let from = std::path::absolute(&*file).map_err(cannot("find", file))?;
            if !needs_copy(&from) {
                continue;
            }
            let bytes = input::read(&from)?;
            let to = dir.join(from.file_name().unwrap_or_default());
            file.clone_from(&to);
            let is_ours = [CLUSTER_KEY, CONFIG].iter().any(|name| to.ends_with(name));
            let is_other = fs::read(&to).is_ok_and(|there| there != bytes);
            let same = copies.iter().find(|copy| copy.to == to);
            if is_ours || is_other || same.is_some_and(|copy| copy.from != from) {
                let (from, to) = (from.display(), to.display());
                let why = format!(
                    "{from} must be copied to {to} for the service to read it, and that is another file: rename {from}"
                );
                return Err(Failure::usage(why));
            }
            if same.is_none() {
                copies.push(Copied { from, to, bytes });
            }
        }
        Ok(copies)
    }

    /// The broker's authority from an invitation. Makes `layer` name its file in `dir`.
    pub(crate) fn of_authority(
        pem: String,
        dir: &Path,
        layer: &mut Layer,
    ) -> Result<Copied, Failure> {
        let (to, bytes) = (dir.join(AUTHORITY), pem.clone().into_bytes());
        if fs::read(&to).is_ok_and(|there| there != bytes) {
            return Err(Failure::usage(format!(
                "{} holds another authority than the invitation: move it away, or use it with --ca",
                to.display()
            )));
        }
        layer.ca = Some(to.clone());
        Ok(Copied {
            from: pem.into(),
            to,
            bytes,
        })
    }

    /// Plans a file in `dir` for a password from the environment, which the node will not inherit.
    pub(super) fn of_password(dir: &Path, layer: &mut Layer) -> Result<Option<Copied>, Failure> {
        let Some(password) = layer.password.take_if(|_| layer.password_file.is_none()) else {
            return Ok(None);
        };
        let (from, to) = (PASSWORD_VARIABLE.into(), dir.join("password"));
        if input::read_password(&to).is_ok_and(|there| there != password) {
            return Err(Failure::usage(format!(
                "{} holds another password than {PASSWORD_VARIABLE}: move it away, or use it with --password-file",
                to.display()
            )));
        }
        let bytes = input::read(&to).unwrap_or(password.into_bytes());
        layer.password_file = Some(to.clone());
        Ok(Some(Copied { from, to, bytes }))
    }

    /// Has `layer` name the file again that the copy is made of.
    pub(super) fn name_source(&self, layer: &mut Layer) {
        if self.from == Path::new(PASSWORD_VARIABLE) {
            if !self.to.exists() {
                layer.password_file = None;
                layer.password = String::from_utf8(self.bytes.clone()).ok();
            }
            return;
        }
        for file in files(layer).filter(|file| **file == self.to) {
            file.clone_from(&self.from);
        }
    }

    /// Writes the copy, never over another file.
    pub(super) fn write(&self) -> Result<(), Failure> {
        match secret_file::create(&self.to, &self.bytes, secret_file::SECRET) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                match fs::read(&self.to).is_ok_and(|there| there == self.bytes) {
                    true => {
                        secret_file::give_to_owner(&self.to).map_err(cannot("give away", &self.to))
                    }
                    false => Err(cannot("write", &self.to)(error)),
                }
            }
            written => written.map_err(cannot("write", &self.to)),
        }
    }

    pub(super) fn told(&self) -> String {
        let (from, to) = (self.from.display(), self.to.display());
        match input::is_pem(&self.from) {
            true => format!("wrote {to}: the broker's authority, from the invitation"),
            false if self.from == self.to => format!("kept {to}, and let the service read it"),
            false => format!("wrote {to}: a copy of {from}, where the service can read it"),
        }
    }
}
