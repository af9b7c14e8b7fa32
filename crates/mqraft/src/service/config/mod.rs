//! The services of a node's configuration file, `[service.NAME]`.
//!
//! A supervisor adopts and kills all processes below it, so each service needs a process of its own: the node starts
//! one `mqraft run` for each section, as a client that goes through the node (`crate::node_socket`).
//! `definition.rs` makes its arguments and `child.rs` keeps it running. This file keeps the children in step with the file.

mod child;
mod definition;

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use raft_over_mqtt::RaftNode;
use tokio::runtime::Handle;
use tokio::sync::{Mutex, oneshot};
use tokio::task::JoinHandle;

use crate::exit::{Exit, Failure};
use crate::node_socket::NodeSocket;
use crate::settings::{Layer, read_file};
use child::Setup;
pub(crate) use definition::Definition;

/// The services that this node runs.
pub(crate) struct Services {
    setup: Arc<Setup>,
    /// The file's other settings when the node started.
    started_with: Layer,
    /// As the file had them when it was last valid.
    wanted: Vec<Definition>,
    children: BTreeMap<String, Kept>,
    /// The node that the services go through.
    node: Option<RaftNode>,
    /// Opened for the first service that needs it.
    socket: OnceCell<Option<NodeSocket>>,
}

/// The task that keeps a child.
struct Kept {
    /// `None` once the child was told to stop.
    running: Option<(Definition, oneshot::Sender<()>)>,
    task: JoinHandle<()>,
}

impl Services {
    /// Checks the sections of the node's file; `None` without a file. Nothing is started yet.
    pub(crate) fn read(node: &Layer, log: Option<String>) -> Result<Option<Services>, Failure> {
        let Some(path) = &node.file else {
            return Ok(None);
        };
        let file = std::path::absolute(path).unwrap_or_else(|_| path.clone());
        let setup = Setup {
            dir: file.parent().unwrap_or(Path::new("/")).to_owned(),
            node: node.clone(),
            log,
            starting: Mutex::new(()),
        };
        let mut services = Services {
            setup: Arc::new(setup),
            // A pipe cannot be read twice.
            started_with: path
                .is_file()
                .then(|| read_file(path).ok())
                .flatten()
                .unwrap_or_default(),
            wanted: Vec::new(),
            children: BTreeMap::new(),
            node: None,
            socket: OnceCell::new(),
        };
        services.started_with.services.clear();
        // A program may be missing: it can be on a disk that comes later, and the cluster needs its node.
        services.wanted = services.setup.define(node, &[])?;
        Ok(Some(services))
    }

    /// Starts the services. `node` is `None` on a witness, which has no state for them to watch.
    pub(crate) fn start(&mut self, node: Option<RaftNode>) {
        self.node = node;
        self.adjust();
    }

    /// Starts the services that are wanted, and stops the others. Those that run as they are wanted are not touched.
    fn adjust(&mut self) {
        self.children.retain(|_, kept| !kept.task.is_finished());
        for (name, kept) in &mut self.children {
            let is_unwanted = |(service, _): &mut (Definition, _)| !self.wanted.contains(service);
            if kept.running.take_if(is_unwanted).is_some() {
                let why = match self.wanted.iter().any(|service| service.name == *name) {
                    true => "changed in the configuration: restarting it",
                    false => "removed from the configuration: stopping it",
                };
                tracing::info!(service = name, "{why}");
            }
        }
        for service in &self.wanted {
            let name = service.name.clone();
            let kept = match self.children.remove(&name) {
                Some(kept) if kept.running.is_some() => kept,
                earlier => self.keep(service, earlier),
            };
            self.children.insert(name, kept);
        }
    }

    /// Reads the file again. A faulty one changes nothing.
    pub(crate) async fn reload(&mut self) {
        let Some(path) = self.setup.node.file.clone().filter(|path| !is_pipe(path)) else {
            return;
        };
        let (wanted, rest) = match self.read_aside(path.clone()).await {
            Ok(read) => read,
            Err(Failure { message, .. }) => {
                return tracing::error!(
                    "configuration not reloaded, nothing has changed: {message}"
                );
            }
        };
        let path = path.display();
        tracing::info!("services of {path} reloaded: {}", wanted.len());
        if rest != self.started_with {
            tracing::warn!(
                "{path} has other changes than those of services: restart the node to use them"
            );
        }
        self.wanted = wanted;
        self.adjust();
    }

    /// Stops all services at once, and waits until each has released its claim.
    pub(crate) async fn stop(mut self) {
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

    /// Reads the file on another thread: the claims of the running services are renewed on this one.
    async fn read_aside(&self, path: PathBuf) -> Result<(Vec<Definition>, Layer), Failure> {
        let (setup, running) = (Arc::clone(&self.setup), self.wanted.clone());
        let read = move || Handle::current().block_on(setup.read_again(&path, &running));
        let read = tokio::task::spawn_blocking(read).await;
        read.map_err(|error| Failure::new(Exit::Stopped, error.to_string()))?
    }

    /// Starts a child as soon as the earlier one of this name has ended.
    fn keep(&self, service: &Definition, earlier: Option<Kept>) -> Kept {
        let socket = self.socket_for(service);
        if socket.is_none() {
            self.check_login(service);
        }
        let (stop, stopped) = oneshot::channel();
        let keep = child::keep(service.clone(), Arc::clone(&self.setup), socket, stopped);
        let task = tokio::spawn(async move {
            if let Some(earlier) = earlier {
                let _ = earlier.task.await;
            }
            keep.await;
        });
        let running = Some((service.clone(), stop));
        Kept { running, task }
    }

    /// `None` for a service that has a session of its own.
    fn socket_for(&self, service: &Definition) -> Option<NodeSocket> {
        let node = self.node.as_ref().filter(|_| !service.has_own_login)?;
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

impl Setup {
    /// The services of the file, and its other settings. The program of a new or changed service must be there,
    /// so that a misspelt one stops nothing.
    async fn read_again(
        &self,
        path: &Path,
        running: &[Definition],
    ) -> Result<(Vec<Definition>, Layer), Failure> {
        let mut file = read_file(path)?;
        let wanted = self.define(&file, running)?;
        for (service, section) in wanted.iter().zip(std::mem::take(&mut file.services)) {
            if !running.contains(service) {
                let found = service.find_program(&section).await;
                found.map_err(|why| self.in_file(&why))?;
            }
        }
        Ok((wanted, file))
    }

    fn define(&self, file: &Layer, running: &[Definition]) -> Result<Vec<Definition>, Failure> {
        let Setup { dir, node, .. } = self;
        let define = |section| Definition::of(section, dir, node).map_err(|why| self.in_file(&why));
        let mut wanted = file
            .services
            .iter()
            .map(define)
            .collect::<Result<Vec<_>, _>>()?;
        definition::bar_rivals(&mut wanted, running);
        Ok(wanted)
    }

    fn in_file(&self, why: &str) -> Failure {
        let Setup { dir, node, .. } = self;
        let path = node.file.as_deref().unwrap_or(dir).display();
        Failure::usage(format!("{path}, {why}"))
    }
}

/// Whether reading the path again could wait for ever, or find nothing.
fn is_pipe(path: &Path) -> bool {
    path.exists() && !path.is_file()
}
