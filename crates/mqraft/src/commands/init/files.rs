//! The files that configure a machine: `mqraft.toml`, the cluster key, and copies of certificates and passwords.
//!
//! Nothing is written before the configuration has been read as `mqraft node` will read it, and no existing file is
//! overwritten.

use std::fs;
use std::path::{Path, PathBuf};

use daemon::exit::Failure;
use daemon::service::config::Definition;
use daemon::settings::places::{self, CONFIG};
use daemon::settings::{Layer, NodeSettings};
use raft_over_mqtt::__private::input;

use super::cluster_key::Key;
use super::config_file;
use super::paths::cannot;
use super::section::SectionArgs;
use super::service::Copied;
use crate::secret_file;

/// Files that are about to be written.
pub(crate) struct Files {
    dir: PathBuf,
    pub(crate) key: Key,
    pub(crate) copies: Vec<Copied>,
}

/// The directory that `--dir` names, or the platform's default.
pub(crate) fn directory(given: Option<PathBuf>) -> Result<PathBuf, Failure> {
    let dir = given.or_else(places::config_dir).ok_or_else(|| {
        Failure::usage(
            "--dir DIR is required: this user has no default directory for the configuration",
        )
    })?;
    std::path::absolute(&dir).map_err(cannot("find", &dir))
}

impl Files {
    /// Finds the files that `layer` needs in `dir`. If the packaged unit will run the node, each file for which
    /// `needs_copy` holds is copied there, and `layer` then names the copy.
    pub(crate) fn plan(
        dir: &Path,
        layer: &mut Layer,
        has_unit: bool,
        needs_copy: fn(&Path) -> bool,
    ) -> Result<Files, Failure> {
        // The configuration names files, and other users may read it.
        if [&layer.ca, &layer.cert, &layer.key]
            .into_iter()
            .flatten()
            .any(|path| input::holds_key(&path.to_string_lossy()))
        {
            return Err(Failure::usage(input::InputError::Content.to_string()));
        }
        let mut copies = match has_unit {
            true => Copied::find(layer, dir, needs_copy)?,
            false => Vec::new(),
        };
        copies.extend(Copied::of_password(dir, layer)?);
        Ok(Files {
            dir: dir.to_owned(),
            key: Key::find(dir, layer)?,
            copies,
        })
    }

    /// Returns settings that work before the files are written.
    pub(crate) fn preview(&self, mut layer: Layer) -> Layer {
        for copy in &self.copies {
            copy.name_source(&mut layer);
        }
        (layer.cluster_key_file, layer.cluster_key) = match &self.key {
            Key::Insecure | Key::Broker => (None, None),
            Key::Kept(path) => (Some(path.clone()), None),
            Key::New { text, .. } | Key::Missing { stand_in: text, .. } => {
                (None, Some(text.clone()))
            }
        };
        layer
    }

    /// Checks the configuration, and writes all files.
    pub(crate) fn write(&self, layer: &Layer, section: &SectionArgs) -> Result<(), Failure> {
        let config = self.dir.join(CONFIG);
        let text = self.check(layer, section)?;
        fs::create_dir_all(&self.dir).map_err(cannot("make", &self.dir))?;
        self.key.write()?;
        self.copies.iter().try_for_each(Copied::write)?;
        let mode = match has_secret_url(layer) || layer.fence.as_deref().is_some_and(holds_secret) {
            true => secret_file::SECRET,
            false => 0o644,
        };
        secret_file::create(&config, text.as_bytes(), mode).map_err(cannot("write", &config))
    }

    /// Returns the configuration's text, after reading it as a node does.
    pub(crate) fn check(&self, layer: &Layer, section: &SectionArgs) -> Result<String, Failure> {
        let text =
            config_file::text(layer, &self.dir.join(CONFIG), &self.key)? + &section.text()?;
        let layer = Layer::from_toml(&text)
            .map_err(|why| Failure::usage(format!("the configuration: {why}")))?;
        for section in &layer.services {
            Definition::of(section, &self.dir, &layer)
                .map_err(|why| Failure::usage(format!("the configuration, {why}")))?;
        }
        NodeSettings::resolve(self.preview(layer))?
            .builder
            .verify()?;
        Ok(text)
    }

    /// A line for the key and for each copy.
    pub(crate) fn told(&self) -> impl Iterator<Item = String> {
        let copies = self.copies.iter().map(Copied::told);
        self.key.told().into_iter().chain(copies)
    }
}

/// Whether the URL of a broker or of the proxy holds a secret.
pub(super) fn has_secret_url(layer: &Layer) -> bool {
    let mut urls = layer.brokers().iter().chain(&layer.proxy);
    urls.any(|url| holds_secret(url))
}

/// Whether a URL holds what only its node should know: a user and password, or a query, which may be a signature.
pub(super) fn holds_secret(url: &str) -> bool {
    url.contains(['@', '?'])
}
