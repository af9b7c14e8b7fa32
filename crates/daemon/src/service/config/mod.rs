//! Runs the services in a node's configuration file, one for each `[service.NAME]` section.
//!
//! A supervisor adopts and kills every process below it, so each service needs its own process. The
//! node starts one `mqraft run` per section, which reaches the cluster through the node
//! (`crate::node_socket`). This file keeps those children in step with the configuration.
//!
//! - `reading.rs` validates the file, and `definition.rs` turns a section into arguments.
//! - `child.rs` keeps one child running, and sends it changes through `notice.rs`.
//! - `reload.rs` and `query.rs` answer local commands on the sockets of `control.rs`.
//! - `launcher.rs` asks root to start a service that needs more privileges than the node has.

mod child;
mod control;
mod definition;
#[cfg(target_os = "linux")]
mod launch;
mod launcher;
mod notice;
pub mod query;
mod reading;
pub mod reload;
mod report;

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use raft_over_mqtt::__private::short_line;
use raft_over_mqtt::RaftNode;
use raft_over_mqtt::admin::Problem;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use crate::exit::{Exit, Failure};
use crate::node_socket::NodeSocket;
use crate::settings::{self, Layer, Reader, read_file};
use child::{Change, Setup};
pub use definition::{Definition, is_path, is_switch, key_flags};
pub use reading::{Checked, check, values_of};
use reload::Callers;
#[cfg(target_os = "linux")]
pub use {
    child::NODE_UNIT,
    launch::launch,
    notice::Notice,
    report::{Hazard, HazardKind, Remark, Report},
};

/// How much of a mistake the node's status has, in characters.
const SHOWN: usize = 400;

/// The services that this node runs.
pub struct Services {
    setup: Arc<Setup>,
    path: PathBuf,
    /// The node's flags, which override the file.
    flags: Layer,
    /// The file's other settings when the node started.
    started_with: Layer,
    /// As the file had them when it was last taken.
    wanted: Vec<Definition>,
    /// The mistakes of the sections at the start, until they are reported.
    mistakes: Vec<String>,
    children: BTreeMap<String, Kept>,
    node: Option<RaftNode>,
    /// Opened for the first service that needs it.
    socket: OnceCell<Option<NodeSocket>>,
    callers: Option<Callers>,
}

/// The task that keeps a child.
struct Kept {
    /// `None` once the child was told to stop.
    running: Option<(Definition, mpsc::UnboundedSender<Change>)>,
    task: JoinHandle<()>,
}

impl Services {
    /// Reads the sections of the node's file; `None` without a file. Nothing is started yet.
    pub fn read(
        flags: Layer,
        node: &Layer,
        log: Option<String>,
        is_witness: bool,
    ) -> Option<Services> {
        let path = node.file.clone()?;
        let setup = Setup {
            is_witness,
            ..Setup::of(node, &path, log)
        };
        let (wanted, mistakes) = setup.define_leniently();
        // A pipe cannot be read twice.
        let file = path.is_file().then(|| read_file(&path).ok()).flatten();
        let mut started_with = file.unwrap_or_default();
        started_with.services.clear();
        Some(Services {
            setup: Arc::new(setup),
            path,
            flags,
            started_with,
            wanted,
            mistakes,
            children: BTreeMap::new(),
            node: None,
            socket: OnceCell::new(),
            callers: None,
        })
    }

    /// Starts the services. SIGHUP must be caught by now.
    pub async fn start(&mut self, node: RaftNode) {
        self.node = Some(node);
        self.callers = Callers::listen(&self.path).ok();
        // Without it, commands examine the file by themselves.
        let _ = query::serve(Arc::clone(&self.setup));
        self.adjust();
        let mistakes = std::mem::take(&mut self.mistakes).join("; ");
        if !mistakes.is_empty() {
            self.report(Some(Problem::new("a section is not used", mistakes)))
                .await;
        } else if let Some(hazard) = self.wanted.iter().find_map(|it| self.setup.unsafe_file(it)) {
            let why = Problem::new(self.path.display().to_string(), hazard.why);
            tracing::warn!("{why}");
            self.report(Some(why)).await;
        }
    }

    /// Reads the file again. A faulty one changes nothing.
    pub async fn reload(&mut self) {
        let callers = self.callers.as_mut().map(Callers::take).unwrap_or_default();
        let outcome = self.take_file().await.map_err(|failure| failure.message);
        // Further lines are for the caller alone, since they may repeat secrets of a section.
        let refusal = outcome.as_ref().err().and_then(|why| why.lines().next());
        let refusal =
            refusal.map(|why| Problem::new("configuration not reloaded, nothing has changed", why));
        refusal.iter().for_each(|why| tracing::error!("{why}"));
        self.report(refusal).await;
        for mut caller in callers {
            let _ = notice::send(&mut caller, &outcome).await;
        }
    }

    /// Stops all services at once, and waits until each has released its claim.
    pub async fn stop(mut self) {
        if let Some(longest) = self.wanted.iter().map(|it| it.stopping_time).max() {
            crate::systemd::extend_stop(longest);
        }
        for (name, kept) in &mut self.children {
            if kept.running.take().is_some() {
                tracing::info!(service = name, "stopping it, since the node ends");
            }
        }
        for kept in self.children.into_values() {
            let _ = kept.task.await;
        }
    }

    /// Shows a mistake of the file in the node's status, or with `None` that there is none any more.
    async fn report(&self, mistake: Option<Problem>) {
        if let Some(node) = &self.node {
            // A node that has stopped has no status.
            let _ = node
                .set_config_problem(
                    mistake.map(|it| Problem::new(it.summary, short_line(&it.remedy, SHOWN))),
                )
                .await;
        }
    }

    /// Returns a line for each change.
    async fn take_file(&mut self) -> Result<Vec<String>, Failure> {
        if is_pipe(&self.path) {
            return Ok(Vec::new());
        }
        let (wanted, checked, has_other_changes) = self.read_aside().await?;
        tracing::info!(
            "services of {} reloaded: {}",
            self.path.display(),
            wanted.len()
        );
        self.wanted = wanted;
        let mut changes = self.adjust();
        changes.extend(checked.iter().flat_map(Checked::warning_lines));
        if has_other_changes {
            let path = self.path.display();
            let line = format!(
                "{path} has other changes than those of services: restart the node to use them"
            );
            tracing::warn!("{line}");
            changes.push(line);
        }
        Ok(changes)
    }

    /// The services of the file, and whether its other settings have changed. Those settings must be fit for the next start.
    /// The file is read on another thread: the claims of the running services are renewed on this one.
    async fn read_aside(&self) -> Result<(Vec<Definition>, Vec<Checked>, bool), Failure> {
        let (setup, running) = (Arc::clone(&self.setup), self.wanted.clone());
        let (path, flags, started_with) = (
            self.path.clone(),
            self.flags.clone(),
            self.started_with.clone(),
        );
        let read = move || {
            let mut file = read_file(&path)?;
            let (wanted, checked) =
                Handle::current().block_on(setup.define_strictly(&file, &running))?;
            file.services.clear();
            if file != started_with {
                reading::must_start(
                    &settings::read(flags, Some(path.clone()), Reader::Node)?,
                    &path,
                )?;
            }
            Ok((wanted, checked, file != started_with))
        };
        let read = tokio::task::spawn_blocking(read).await;
        read.map_err(|error| Failure::new(Exit::Stopped, error.to_string()))?
    }

    /// Starts, changes and stops children until they are as wanted. Returns a line for each that it has touched.
    fn adjust(&mut self) -> Vec<String> {
        let mut changes = Vec::new();
        self.children.retain(|_, kept| !kept.task.is_finished());
        self.setup
            .buffers()
            .retain(|name, _| self.children.contains_key(name));
        for (name, kept) in &mut self.children {
            if let Some(what) = kept.change(self.wanted.iter().find(|it| it.name == *name)) {
                tracing::info!(service = name, "{what}");
                changes.push(format!("service {name}: {what}"));
            }
        }
        for service in &self.wanted {
            let name = service.name.clone();
            let kept = match self.children.remove(&name) {
                Some(kept) if kept.running.is_some() => kept,
                earlier => {
                    changes.extend(earlier.is_none().then(|| format!("service {name}: added")));
                    self.keep(service, earlier)
                }
            };
            self.children.insert(name, kept);
        }
        changes
    }

    /// Starts a child as soon as the earlier one of this name has ended.
    fn keep(&self, service: &Definition, earlier: Option<Kept>) -> Kept {
        let socket = self.socket_for(service);
        if socket.is_none() {
            self.check_login(service);
        }
        let (sender, changes) = mpsc::unbounded_channel();
        let keep = child::keep(service.clone(), Arc::clone(&self.setup), socket, changes);
        let task = tokio::spawn(async move {
            if let Some(earlier) = earlier {
                let _ = earlier.task.await;
            }
            keep.await;
        });
        let running = Some((service.clone(), sender));
        Kept { running, task }
    }

    /// `None` for a service that has a session of its own.
    fn socket_for(&self, service: &Definition) -> Option<NodeSocket> {
        let node = self
            .node
            .as_ref()
            .filter(|_| !self.setup.is_witness && !service.has_own_login)?;
        let warn = |error: &std::io::Error| {
            tracing::warn!(
                "cannot open a Unix socket ({error}), so each service has its own session at the broker: allow this process abstract Unix sockets"
            );
        };
        self.socket
            .get_or_init(|| NodeSocket::listen(node).inspect_err(warn).ok())
            .clone()
    }

    fn check_login(&self, service: &Definition) {
        let mut flags = service.arguments.iter().filter_map(|word| word.to_str());
        let has_own =
            flags.any(|flag| flag.starts_with("--username=") || flag.starts_with("--cert="));
        if self.setup.node.one_session == Some(true) && !has_own {
            tracing::warn!(
                service = service.name,
                "it has a session of its own at the broker, with the node's login: if a login may have only one, give the service its own (`username` and `password-file`, or `cert` and `key`)"
            );
        }
    }
}

impl Kept {
    /// Tells the child of its section's new definition, or of its removal. Returns what follows, if anything does.
    fn change(&mut self, new: Option<&Definition>) -> Option<&'static str> {
        if let Some((same, sender)) = &self.running
            && Some(same) == new
            && same.is_delegated
            && same.env_file.is_some()
        {
            // Only the launcher may be able to see whether that file has changed.
            let _ = sender.send(Change::Revised(same.clone()));
        }
        let (old, sender) = self.running.take_if(|(old, _)| Some(&*old) != new)?;
        let Some(new) = new else {
            return Some(
                "removed from the configuration: stopping it; once no machine has it, `mqraft service remove` takes it out of the status",
            );
        };
        if old.takes_live(new) {
            let _ = sender.send(Change::Revised(new.clone()));
            self.running = Some((new.clone(), sender));
            return Some("changed in the configuration, without a restart");
        }
        if new.barred.is_none() {
            let _ = sender.send(Change::Replaced);
        }
        Some("changed in the configuration: restarting it")
    }
}

/// Whether reading the path again could wait for ever, or find nothing.
fn is_pipe(path: &Path) -> bool {
    path.exists() && !path.is_file()
}
