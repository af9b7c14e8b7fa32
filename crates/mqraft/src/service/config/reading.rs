//! Reading the services of a file: at a start, where a mistake stops only its own service, and for a reload or a check,
//! where any mistake refuses the file.

use std::path::Path;

use super::child::{self, Setup};
use super::definition::{self, Definition};
use crate::exit::Failure;
use crate::settings::{Layer, NodeSettings, Section};

impl Setup {
    /// For a node with these settings, which name its file.
    pub(super) fn of(node: &Layer, path: &Path, log: Option<String>) -> Setup {
        let file = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        Setup {
            dir: file.parent().unwrap_or(Path::new("/")).to_owned(),
            node: node.clone(),
            log,
            node_user: None,
            node_unit: None,
            starting: tokio::sync::Mutex::new(()),
        }
    }

    /// The services at the node's start, and the mistakes. A program may be missing: it can be on a disk that comes later.
    pub(super) fn define_leniently(&self) -> (Vec<Definition>, Vec<String>) {
        let (mut wanted, mut mistakes) = (Vec::new(), Vec::new());
        for section in &self.node.services {
            match self.define(section, &self.node.services) {
                Ok(service) => wanted.push(service),
                Err(why) => {
                    let why = self.in_file(&why);
                    wanted.extend(Definition::of_mistake(section, &why));
                    mistakes.push(why);
                }
            }
        }
        definition::bar_rivals(&mut wanted, &[]);
        (wanted, mistakes)
    }

    /// The services of `file`, or the first mistake of each section. All that a new or changed service needs must be there,
    /// so that a misspelt program stops nothing.
    pub(super) async fn define_strictly(
        &self,
        file: &Layer,
        running: &[Definition],
    ) -> Result<Vec<Definition>, Failure> {
        let (mut wanted, mut mistakes) = (Vec::new(), Vec::new());
        for section in &file.services {
            let checked = async {
                let service = self.define(section, &file.services)?;
                let is_known =
                    |old: &Definition| old.name == service.name && old.needs_the_same(&service);
                if !running.iter().any(is_known) {
                    let examined = child::examine(&service, self).await;
                    examined
                        .map_err(|why| definition::at_its_key(section, with_hint(section, why)))?;
                }
                Ok::<_, String>(service)
            };
            match checked.await {
                Ok(service) => wanted.push(service),
                Err(why) => mistakes.push(self.in_file(&why)),
            }
        }
        if !mistakes.is_empty() {
            return Err(Failure::usage(mistakes.join("; ")));
        }
        definition::bar_rivals(&mut wanted, running);
        Ok(wanted)
    }

    /// Checks one of the sections `all` of a file.
    fn define(&self, section: &Section, all: &[Section]) -> Result<Definition, String> {
        let service = Definition::of(section, &self.dir, &self.node)?;
        definition::check_env_file(section, all, &self.dir)?;
        Ok(service)
    }

    fn in_file(&self, why: &str) -> String {
        let path = self.node.file.as_deref().unwrap_or(&self.dir);
        format!("{}, {why}", path.display())
    }
}

/// A file in a home directory is visible to the operator, and missing for the packaged unit.
fn with_hint(section: &Section, why: String) -> String {
    let is_in_home = why.contains("/home/") || why.contains("/root/");
    match is_in_home && section.texts("user").is_empty() && !rustix::process::geteuid().is_root() {
        true => format!("{why}; for a file in a home directory, name its owner in `user`"),
        false => why,
    }
}

/// Fails if a node would not start with these settings.
pub(super) fn must_start(node: &Layer, path: &Path) -> Result<(), Failure> {
    let verified = NodeSettings::resolve(node.clone()).and_then(|it| Ok(it.builder.verify()?));
    verified.map_err(|why| Failure::usage(format!("{}: {}", path.display(), why.message)))
}

/// Checks the settings that were read from `path` and all its services, and starts nothing. Returns a line for each service.
pub(crate) async fn check(node: &Layer, path: &Path) -> Result<Vec<String>, Failure> {
    must_start(node, path)?;
    let services = Setup::of(node, path, None)
        .define_strictly(node, &[])
        .await?;
    let line = |Definition { name, barred, .. }| {
        format!("service {name}: {}", barred.as_deref().unwrap_or("ok"))
    };
    Ok(services.into_iter().map(line).collect())
}
