//! Reading the services of a file: at a start, where a mistake stops only its own service, and for a reload or a check,
//! where any mistake refuses the file.

use std::path::Path;

use serde::{Deserialize, Serialize};

use super::child::{self, Setup};
use super::definition::{self, Definition, SectionError};
use super::query::{self, Query};
use super::report::{Hazard, HazardKind, Remark, Report};
use crate::exit::Failure;
#[cfg(target_os = "linux")]
use crate::service::ownership;
use crate::settings::{Layer, NodeSettings, Section, places};

/// A section that has passed its examination.
#[derive(Serialize, Deserialize)]
pub struct Checked {
    /// The service's name.
    pub name: String,
    /// Why it would have to wait for another service.
    pub barred: Option<String>,
    /// Each begins with the file and the line.
    pub warnings: Vec<String>,
    /// The section's keys and values, for display.
    pub values: Vec<(String, String)>,
}

impl Checked {
    /// Formats the warnings.
    pub fn warning_lines(&self) -> impl Iterator<Item = String> {
        self.warnings.iter().map(|why| format!("warning: {why}"))
    }
}

/// The services before and after a reload.
struct Change<'a> {
    running: &'a [Definition],
    wanted: &'a [Definition],
}

impl Change<'_> {
    /// Whether it adds, removes or changes what this service runs.
    fn alters(&self, name: &str) -> bool {
        let [old, new] =
            [self.running, self.wanted].map(|all| all.iter().find(|it| it.name == name));
        !old.zip(new)
            .is_some_and(|(old, new)| old.runs_the_same(new))
    }

    /// Whether a hazard of a service that stays as it is refuses the change. It does not while other services are changed
    /// or removed, so that they can be repaired one at a time.
    fn is_refused_by(&self, hazard: &Hazard) -> bool {
        let HazardKind::UnsafeRoot { sync_dir_of } = &hazard.kind else {
            return false;
        };
        sync_dir_of.as_ref().is_some_and(|name| self.alters(name))
            || !self.running.iter().any(|it| self.alters(&it.name))
    }
}

impl Setup {
    /// For a node with these settings, which name its file.
    pub(super) fn of(node: &Layer, path: &Path, log: Option<String>) -> Setup {
        let file = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        Setup {
            dir: file.parent().unwrap_or(Path::new("/")).to_owned(),
            file,
            is_witness: false,
            node: node.clone(),
            log,
            node_user: None,
            node_unit: None,
            buffers: std::sync::Mutex::default(),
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

    /// The services of `file` with a report on each new or changed one, or the first mistake of each section. All that
    /// such a service needs must be there, so that a misspelt program stops nothing.
    pub(super) async fn define_strictly(
        &self,
        file: &Layer,
        running: &[Definition],
    ) -> Result<(Vec<Definition>, Vec<Checked>), Failure> {
        let defined = Vec::from_iter(
            file.services
                .iter()
                .map(|it| self.define(it, &file.services)),
        );
        let mut wanted = Vec::from_iter(defined.iter().flatten().cloned());
        let change = Change {
            running,
            wanted: &wanted,
        };
        let (mut checked, mut mistakes, mut examples) = (Vec::new(), Vec::new(), String::new());
        for (section, service) in file.services.iter().zip(&defined) {
            let at_its_key = |why| self.in_file(&definition::at_its_key(section, why));
            let service = match service {
                Ok(service) => service,
                Err(why) => {
                    mistakes.push(self.in_file(why));
                    continue;
                }
            };
            let report = self.examine(service, &change).await;
            if let Some(hazard) = report.hazards.first() {
                mistakes.push(at_its_key(hazard.remark()));
                examples.extend(hazard.example.iter().map(|lines| format!("\n{lines}")));
            } else if let Some(why) = report.lack {
                mistakes.push(at_its_key(with_hint(section, &self.dir, why)));
            }
            checked.push(Checked {
                name: service.name.clone(),
                barred: None,
                warnings: report.warnings.into_iter().map(at_its_key).collect(),
                values: report.values,
            });
        }
        if !mistakes.is_empty() {
            return Err(Failure::usage(
                mistakes.join("; ").replace('\n', " ") + &examples,
            ));
        }
        definition::bar_rivals(&mut wanted, running);
        for (checked, service) in checked.iter_mut().zip(&wanted) {
            checked.barred.clone_from(&service.barred);
        }
        Ok((wanted, checked))
    }

    /// The report on a service, with only those lacks and hazards that refuse this change.
    async fn examine(&self, service: &Definition, change: &Change<'_>) -> Report {
        let is_new = change.alters(&service.name);
        // The file may have changed unseen.
        let may_be_new = is_new || service.env_file.is_some();
        let is_root = service.is_outside || matches!(service.user.as_deref(), Some("root" | "0"));
        if !(may_be_new || is_root || self.is_root_node()) {
            return Report::default();
        }
        let mut report = child::examine(service, self).await;
        report.hazards.extend(self.unsafe_file(service));
        if !is_new {
            report.lack.take_if(|_| !may_be_new);
            report.hazards.retain(|hazard| change.is_refused_by(hazard));
            report
                .warnings
                .retain(|it| it.key.as_deref() == Some("env-file"));
        }
        report
    }

    fn is_root_node(&self) -> bool {
        rustix::process::geteuid().is_root() && self.node_user.is_none()
    }

    /// Whoever can change the file of a node that runs as root can give any section the user root.
    pub(super) fn unsafe_file(&self, service: &Definition) -> Option<Hazard> {
        #[cfg(target_os = "linux")]
        if self.is_root_node() && !service.allows_unsafe_root && self.file.is_file() {
            let open = ownership::first_open(&ownership::steps(&self.file))?;
            let why = format!("root reads this file, but {open}");
            let remedy = "let only root write there, run mqraft as that user";
            return Some(Hazard::unsafe_root(None, &why, remedy, None));
        }
        None
    }

    /// Checks one of the sections `all` of a file.
    fn define(&self, section: &Section, all: &[Section]) -> Result<Definition, SectionError> {
        let service = Definition::of(section, &self.dir, &self.node)?;
        definition::check_env_file(section, all, &self.dir)?;
        Ok(service)
    }

    fn in_file(&self, why: &SectionError) -> String {
        let path = self.node.file.as_deref().unwrap_or(&self.dir);
        format!("{}, {why}", path.display())
    }
}

/// A file in a home directory is visible to the operator, and missing for the packaged unit.
fn with_hint(section: &Section, dir: &Path, mut lack: Remark) -> Remark {
    let values = definition::entry_of(section, &lack).map_or(&[][..], |it| section.texts(&it.key));
    let mut paths = values
        .iter()
        .flat_map(|it| it.split([' ', '"', '\'', '=']))
        .filter(|it| it.contains('/'));
    let is_in_home = paths.any(|it| {
        ["/home", "/root"]
            .iter()
            .any(|home| dir.join(it).starts_with(home))
    });
    if is_in_home && section.texts("user").is_empty() && !rustix::process::geteuid().is_root() {
        lack.text += "; for a file in a home directory, name its owner in `user`";
    }
    lack
}

/// Fails if a node would not start with these settings.
pub(super) fn must_start(node: &Layer, path: &Path) -> Result<(), Failure> {
    let verified = NodeSettings::resolve(node.clone()).and_then(|it| Ok(it.builder.verify()?));
    verified.map_err(|why| Failure::usage(format!("{}: {}", path.display(), why.message)))
}

/// Checks the settings that were read from `path` and all its services, and starts nothing.
///
/// A node that runs with the file examines the services itself, since only it has its user, sandbox and variables.
pub async fn check(node: &Layer, path: &Path) -> Result<Vec<Checked>, Failure> {
    must_start(node, path)?;
    let mut setup = Setup::of(node, path, None);
    if setup.define_leniently().1.is_empty()
        && let Some(answer) = query::ask::<Result<_, String>>(path, &Query::Check).await
    {
        return answer.map_err(Failure::usage);
    }
    setup.node_user = packaged_user(&setup.file).await;
    Ok(setup.define_strictly(node, &[]).await?.1)
}

/// Returns [`Checked::values`] for one service, or nothing if it fails the check.
pub async fn values_of(node: &Layer, path: &Path, service: &str) -> Vec<(String, String)> {
    let checked = match query::ask::<Result<Vec<Checked>, String>>(
        path,
        &Query::CheckOne(service.to_owned()),
    )
    .await
    {
        Some(answer) => answer.ok(),
        None => check(node, path).await.ok(),
    };
    checked
        .into_iter()
        .flatten()
        .filter(|it| it.name == service)
        .flat_map(|it| it.values)
        .collect()
}

/// The user as whom the packaged unit would run a node with this file, if root can stand in for that user.
async fn packaged_user(file: &Path) -> Option<u32> {
    #[cfg(target_os = "linux")]
    if rustix::process::geteuid().is_root() && file == places::machines_config() {
        let mut systemctl = tokio::process::Command::new("systemctl");
        let shown = systemctl.args(["show", "--value", "--property=User", "mqraft.service"]);
        let name = String::from_utf8(shown.output().await.ok()?.stdout).ok()?;
        let user = host::process::user::User::find(name.trim()).ok()?;
        return Some(user.uid.as_raw()).filter(|uid| *uid != 0);
    }
    None
}
