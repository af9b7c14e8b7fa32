//! A change of this machine's configuration file by `mqraft service add`, `set` or `remove`. It never goes through the
//! cluster.

use std::fs::File;
use std::io::{self, Write};
use std::path::PathBuf;

use daemon::exit::{Exit, Failure};
use daemon::service::config::reload::{self, Target};
use daemon::service::config::{self, Checked};
use daemon::settings::{self, Layer, Reader, editing};
use raft_over_mqtt::__private::{input, replace_file};
use raft_over_mqtt::Error;

use super::init::paths::cannot;
use crate::context::Context;
use crate::output::printable;

/// The file, which no other such command changes while this lives.
pub(super) struct ConfigFile {
    pub(super) path: PathBuf,
    pub(super) text: String,
    /// The text as it is encoded on the disk.
    bytes: Vec<u8>,
    /// The file without links, so that a link stays one.
    real: PathBuf,
    /// Locked in place of the file, which is replaced.
    _directory: File,
}

/// The result of a change.
pub(super) struct Applied {
    pub(super) is_reloaded: bool,
    /// Lines for the operator: the applied changes and any warnings.
    pub(super) lines: Vec<String>,
}

impl ConfigFile {
    pub(super) fn open(context: &Context) -> Result<ConfigFile, Failure> {
        ConfigFile::at(settings::config_path(context.config.clone())?)
    }

    pub(super) fn at(path: PathBuf) -> Result<ConfigFile, Failure> {
        let open = || {
            let real = path.canonicalize()?;
            let lock = File::open(real.parent().unwrap_or(&real))?;
            lock.lock()?;
            File::options().write(true).open(&real)?;
            io::Result::Ok((real, lock))
        };
        let (real, directory) = open().map_err(cannot("write", &path))?;
        let bytes = input::read(&real)?;
        let text = input::text(&bytes)
            .map_err(|why| Failure::usage(format!("{}: {why}", path.display())))?;
        Ok(ConfigFile {
            path,
            text: editing::with_toml_line_ends(&text),
            bytes,
            real,
            _directory: directory,
        })
    }

    /// The node's settings as they are on the disk.
    pub(super) fn settings(&self) -> Result<Layer, Failure> {
        settings::read(Layer::default(), Some(self.path.clone()), Reader::Node)
    }

    /// The text with a section at its end.
    pub(super) fn with_section(&self, section: &str) -> String {
        let gap = if self.text.ends_with('\n') {
            "\n"
        } else {
            "\n\n"
        };
        self.text.clone() + &format!("{gap}{section}").replace('\n', editing::line_end(&self.text))
    }

    /// A message about the file's text.
    pub(super) fn wrong(&self, why: &str) -> Failure {
        Failure::usage(format!("{}: {why}", self.path.display()))
    }

    /// Writes the text as UTF-8 and reloads the node. If none runs, the file is checked if `must_pass`. A file that is refused
    /// gets its old text back, and the failure begins with `refusal`.
    pub(super) async fn apply(
        &self,
        text: &str,
        must_pass: bool,
        refusal: &str,
    ) -> Result<Applied, Failure> {
        let taken = async {
            self.write(text.as_bytes())
                .map_err(cannot("write", &self.path))?;
            if let Some(lines) = reload::request(Target::File(&self.path)).await? {
                return Ok(Applied {
                    is_reloaded: true,
                    lines,
                });
            }
            let mut lines = vec![format!(
                "no node runs with {}: the change applies when one starts",
                self.path.display()
            )];
            if must_pass {
                let checked = config::check(&self.settings()?, &self.path).await?;
                lines.extend(checked.iter().flat_map(Checked::warning_lines));
            }
            Ok::<_, Failure>(Applied {
                is_reloaded: false,
                lines,
            })
        };
        match taken.await {
            Err(failure) if failure.exit != Exit::OutcomeUnknown => {
                self.write(&self.bytes)
                    .map_err(cannot("take the refused change out of", &self.path))?;
                // The node's status is to forget the mistake.
                let _ = reload::request(Target::File(&self.path)).await;
                Err(Failure::new(
                    failure.exit,
                    format!("{refusal}: {}", failure.message),
                ))
            }
            taken => taken,
        }
    }

    /// Replaces the file at once, so that a power cut leaves a whole one. Where that is not possible, as with a file
    /// that is mounted into a container, it is overwritten.
    fn write(&self, text: &[u8]) -> io::Result<()> {
        match replace_file(&self.real, text) {
            Ok(()) => return Ok(()),
            Err(Error::File { source, .. }) if source.kind() == io::ErrorKind::StorageFull => {
                return Err(source);
            }
            Err(_) => {}
        }
        let mut file = File::options().write(true).open(&self.real)?;
        file.write_all(text)?;
        file.set_len(text.len() as u64)?;
        file.sync_all()
    }
}

/// The answer of a command: these lines, and the command for the other machines below its heading.
pub(super) fn with_next(mut lines: Vec<String>, heading: &str, next: &str) -> String {
    lines.extend([String::new(), heading.to_owned()]);
    // A shell would not read an escaped line break as one.
    lines.extend(format!("  {next}").split('\n').map(str::to_owned));
    Vec::from_iter(lines.iter().map(|line| printable(line))).join("\n")
}
