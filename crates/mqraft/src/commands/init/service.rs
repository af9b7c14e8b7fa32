//! A node that systemd starts: how it is started, and files that it could not read where they are.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use super::paths::{cannot, for_shell};
use crate::exit::Failure;
use crate::secret_file;
use crate::settings::Layer;
use crate::settings::places::{CLUSTER_KEY, CONFIG};

/// Directories that the unit hides from its program (`ProtectHome=`).
const HOMES: [&str; 3] = ["/root", "/home", "/run/user"];

/// Whether the service is installed, and reads this configuration.
pub(super) fn reads(config: &Path) -> bool {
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
        let mut lines = vec!["\nStart the node:".to_owned()];
        // The unit may write nowhere else.
        if !data_dir.starts_with("/var/lib/mqraft") {
            let dir = for_shell(&data_dir.display().to_string());
            lines.push(format!("  install -d -o mqraft -g mqraft -m 700 {dir}"));
            let unit = "/etc/systemd/system/mqraft.service.d";
            lines.push(format!("  install -d {unit}"));
            lines.push(format!(
                "  printf '[Service]\\nReadWritePaths=%s\\n' {dir} >{unit}/data-dir.conf"
            ));
            lines.push("  systemctl daemon-reload".to_owned());
        }
        lines.push("  systemctl enable --now mqraft".to_owned());
        return lines.join("\n");
    }
    let config = config.display();
    format!(
        "\nStart the node, alone or with a program that runs on one machine at a time:\n  \
         mqraft node --config {config}\n  \
         mqraft run --node --config {config} -- PROGRAM"
    )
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

/// A file of a user's directory, and its copy beside the configuration.
pub(super) struct Copied {
    from: PathBuf,
    to: PathBuf,
    bytes: Vec<u8>,
}

impl Copied {
    /// Finds the files that the service could not read, and makes `layer` name their copies in `dir`.
    pub(super) fn find(layer: &mut Layer, dir: &Path) -> Result<Vec<Copied>, Failure> {
        let mut copies: Vec<Copied> = Vec::new();
        for file in files(layer) {
            let from = std::path::absolute(&*file).map_err(cannot("find", file))?;
            if !HOMES.iter().any(|home| from.starts_with(home)) {
                continue;
            }
            let bytes = fs::read(&from).map_err(cannot("read", &from))?;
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

    /// Has `layer` name the file again that the copy is made of.
    pub(super) fn name_source(&self, layer: &mut Layer) {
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
        format!("wrote {to}: a copy of {from}, where the service can read it")
    }
}
