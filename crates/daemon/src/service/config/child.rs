//! The `mqraft run` of one service: examined, started, told of changes, started again when it dies, and stopped in order.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::Duration;

use host::SERVICE_VARIABLE;
use host::arguments;
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::process::{Child, Command};
use tokio::sync::{Mutex, mpsc};
use tokio::time::{Instant, sleep, timeout};

use super::definition::Definition;
use super::launcher::{self, Request};
use super::notice::{self, Channel, Notice};
use super::report::Report;
use crate::log::buffer::Buffer;
use crate::log::{self, journal};
use crate::node_socket::{NodeSocket, SOCKET_VARIABLE};
use crate::service::env_file::EnvFile;
use crate::settings::{Layer, client_variables, setting_variables};

/// The first wait before a child is started again; doubled each time.
const FIRST_BACK_OFF: Duration = Duration::from_millis(250);

/// The longest such wait. A child that ran for longer has started well.
const LONGEST_BACK_OFF: Duration = Duration::from_secs(30);

const BETWEEN_STARTS: Duration = Duration::from_millis(2);

/// How long a child may take to release its claim, after its program and its demotion have ended.
const RELEASE: Duration = Duration::from_secs(15);

/// How long an examination may take. systemd, a container engine or a disk may hang.
const EXAMINATION: Duration = Duration::from_secs(15);

/// How long a stop waits for a launcher that has not started yet.
const GREETING: Duration = Duration::from_secs(1);

const OWN_SESSION: &str = "--own-session";

/// The variable with the node's unit, for a child that runs in another.
pub const NODE_UNIT: &str = "_MQRAFT_NODE_UNIT";

/// A change of a section.
pub(super) enum Change {
    /// The child takes this definition while its program runs.
    Revised(Definition),
    /// The child ends, and another takes its place.
    Replaced,
}

/// The settings that all children of a node share.
pub(super) struct Setup {
    /// The directory of the configuration file, to which its paths are relative.
    pub(super) dir: PathBuf,
    /// The configuration file, by its full path.
    pub(super) file: PathBuf,
    /// A witness has no state for services to watch, so they do not go through it.
    pub(super) is_witness: bool,
    /// The node's settings. They go into the environment, since every user can read a command line.
    pub(super) node: Layer,
    /// The filter of `--log`.
    pub(super) log: Option<String>,
    /// The node's user, if this process is root and stands in for it, as its launcher does.
    pub(super) node_user: Option<u32>,
    /// The node's unit, likewise.
    pub(super) node_unit: Option<String>,
    /// The recent output of each service, unless the journal has it. It outlasts the service's processes.
    pub(super) buffers: std::sync::Mutex<BTreeMap<String, Buffer>>,
    /// Held by the child that is started next.
    pub(super) starting: Mutex<()>,
}

impl Setup {
    pub(super) fn buffers(&self) -> MutexGuard<'_, BTreeMap<String, Buffer>> {
        self.buffers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn buffer_for(&self, service: &str) -> io::Result<File> {
        let mut buffers = self.buffers();
        if !buffers.contains_key(service) {
            buffers.insert(service.to_owned(), Buffer::create()?);
        }
        buffers[service].0.try_clone()
    }
}

/// Keeps a child running until it is replaced or the sender of `changes` is dropped, and returns when it has ended.
pub(super) async fn keep(
    mut service: Definition,
    setup: Arc<Setup>,
    socket: Option<NodeSocket>,
    mut changes: mpsc::UnboundedReceiver<Change>,
) {
    let (mut pause, mut back_off) = (Duration::ZERO, FIRST_BACK_OFF);
    loop {
        tokio::select! {
            biased;
            change = changes.recv() => {
                let Some(Change::Revised(new)) = change else { return };
                service = new;
                continue;
            }
            () = await_turn(&setup, pause) => {}
        }
        let since = Instant::now();
        let what = match Running::start(&service, &setup, socket.as_ref()).await {
            Ok(child) => match follow(child, &mut service, &mut changes).await {
                Some(how) => format!("has ended ({how})"),
                None => return tracing::info!(service = service.name, "stopped on this machine"),
            },
            Err(error) => format!("cannot be started ({error})"),
        };
        if since.elapsed() > LONGEST_BACK_OFF {
            back_off = FIRST_BACK_OFF;
        }
        tracing::warn!(
            service = service.name,
            "its `mqraft run` {what}: starting it again in {back_off:?}"
        );
        (pause, back_off) = (back_off, LONGEST_BACK_OFF.min(2 * back_off));
    }
}

/// Passes changes on until the child has ended. Returns how, if it is to be started again.
async fn follow(
    mut child: Running,
    service: &mut Definition,
    changes: &mut mpsc::UnboundedReceiver<Change>,
) -> Option<String> {
    let how = loop {
        let change = tokio::select! {
            biased;
            change = changes.recv() => change,
            how = child.ended() => return Some(how),
        };
        match change {
            Some(Change::Revised(new)) => {
                *service = new;
                let revised = Notice::Revised(service.arguments.clone());
                if let Err(error) = child.tell(&revised).await {
                    break Some(format!("it did not take its new settings: {error}"));
                }
            }
            Some(Change::Replaced) => {
                // If this fails, the service moves.
                let _ = child.tell(&Notice::Replaced).await;
                break None;
            }
            None => break None,
        }
    };
    child.end(service).await;
    how
}

/// Examines a service in a process of its own, which sees the machine as the child would.
pub(super) async fn examine(service: &Definition, setup: &Setup) -> Report {
    let report = match service.is_delegated {
        true => launcher::examine(request(service, setup, None)).await,
        false => examine_here(service, setup).await,
    };
    report.unwrap_or_else(Report::of_lack)
}

async fn examine_here(service: &Definition, setup: &Setup) -> Result<Report, String> {
    let failed = |error| format!("cannot examine it: {error}");
    let own_session = service.has_own_login || setup.is_witness;
    let flags = ["--examine".to_owned()]
        .into_iter()
        .chain(own_session.then(|| OWN_SESSION.to_owned()));
    let mut run = command(service, setup, None, flags.collect());
    let (_channel, stdin) = Channel::open(env_file(service, setup)).map_err(failed)?;
    let output = timeout(EXAMINATION, run.stdin(stdin).kill_on_drop(true).output()).await;
    let output = output
        .map_err(|_| {
            format!(
                "systemd, the container engine or a disk has not answered within {EXAMINATION:?}"
            )
        })?
        .map_err(failed)?;
    serde_json::from_slice(&output.stdout).map_err(|_| {
        let said = String::from_utf8_lossy(&output.stderr);
        format!("cannot examine it ({}): {}", output.status, said.trim())
    })
}

fn env_file(service: &Definition, setup: &Setup) -> Option<EnvFile> {
    let user = service
        .user
        .clone()
        .or(setup.node_user.map(|uid| uid.to_string()));
    Some(EnvFile {
        path: service.env_file.clone()?,
        user: user.filter(|_| !service.allows_unsafe_root),
    })
}

/// Starting a process holds up the node's thread, so the node gets time for its own work between two starts.
async fn await_turn(setup: &Setup, pause: Duration) {
    sleep(pause).await;
    let _turn = setup.starting.lock().await;
    sleep(BETWEEN_STARTS).await;
}

fn request(service: &Definition, setup: &Setup, socket: Option<&NodeSocket>) -> Request {
    Request {
        service: service.name.clone(),
        examines: false,
        is_witness: setup.is_witness,
        id: setup.node.id.clone(),
        failover: setup.node.failover.map(|span| span.to_string()),
        log: setup.log.clone().or(std::env::var("RUST_LOG").ok()),
        node_socket: socket.map(NodeSocket::to_variable),
    }
}

fn command(
    service: &Definition,
    setup: &Setup,
    socket: Option<&NodeSocket>,
    flags: Vec<String>,
) -> Command {
    let own = [
        "run".to_owned(),
        format!("--name={}", service.name),
        format!("--child-of={}", std::process::id()),
    ];
    let log = setup.log.as_ref().map(|filter| format!("--log={filter}"));
    let mut section_in = OsString::from("--section-in=");
    section_in.push(&setup.file);
    let user = setup.node_user.map(|uid| format!("--node-user={uid}"));
    let own = own
        .into_iter()
        .chain(log)
        .chain(user)
        .chain(flags)
        .map(OsString::from)
        .chain([section_in]);
    let words: Vec<_> = own.chain(service.arguments.iter().cloned()).collect();
    let mut run = Command::from(arguments::hidden(&words));
    let of_systemd = host::SYSTEMD_VARIABLES.map(OsString::from);
    for variable in setting_variables().map(OsString::from).chain(of_systemd) {
        run.env_remove(variable);
    }
    run.envs(client_variables(&setup.node))
        .env(SERVICE_VARIABLE, &service.name)
        .env_remove(NODE_UNIT)
        .envs(setup.node_unit.iter().map(|unit| (NODE_UNIT, unit)))
        .env_remove(SOCKET_VARIABLE)
        .envs(socket.map(|socket| (SOCKET_VARIABLE, socket.to_variable())))
        .current_dir(&setup.dir)
        // Ctrl-C is for the node, which stops its services first.
        .process_group(0);
    run
}

/// The `mqraft run` of a service.
enum Running {
    Own(Child, Channel),
    /// The connection to its launcher, and whether that has greeted.
    Delegated(UnixStream, bool),
}

impl Running {
    async fn start(
        service: &Definition,
        setup: &Setup,
        socket: Option<&NodeSocket>,
    ) -> io::Result<Running> {
        if service.is_delegated && service.barred.is_none() {
            return launcher::connect(&request(service, setup, socket))
                .await
                .map(|launcher| Running::Delegated(launcher, false));
        }
        let barred = service.barred.as_ref().map(|why| format!("--barred={why}"));
        let (channel, stdin) = Channel::open(env_file(service, setup))?;
        let flags = barred
            .into_iter()
            .chain(socket.is_none().then(|| OWN_SESSION.to_owned()));
        let stream = match log::is_journal() {
            true => journal::open(&service.name).await.ok(),
            false => None,
        };
        let buffer = stream
            .is_none()
            .then(|| setup.buffer_for(&service.name).ok())
            .flatten();
        let flags = flags.chain(buffer.is_some().then(|| "--log-buffer".to_owned()));
        let mut run = command(service, setup, socket, flags.collect());
        match (stream, buffer) {
            (Some(stream), _) => run
                .envs(journal::name_of(&stream).map(|name| (journal::VARIABLE, name)))
                .stdout(stream.try_clone()?)
                .stderr(stream),
            (None, Some(buffer)) => run.stdout(buffer),
            // The node's stdout is for its status as JSON.
            (None, None) => run.stdout(io::stderr()),
        };
        let child = run.stdin(stdin).spawn()?;
        Ok(Running::Own(child, channel))
    }

    async fn tell(&mut self, notice: &Notice) -> io::Result<()> {
        match self {
            Running::Own(_, channel) => channel.tell(notice).await,
            Running::Delegated(launcher, _) => notice::send(launcher, notice).await,
        }
    }

    /// Waits for its end, and says how that came. Safe to cancel.
    async fn ended(&mut self) -> String {
        match self {
            Running::Own(child, _) => child
                .wait()
                .await
                .map_or_else(|error| error.to_string(), |status| status.to_string()),
            Running::Delegated(launcher, has_greeted) => {
                while launcher.read_u8().await.is_ok() {
                    *has_greeted = true;
                }
                "see `journalctl -u 'mqraft-service*'`".to_owned()
            }
        }
    }

    async fn end(mut self, service: &Definition) {
        match &mut self {
            Running::Own(child, _) => {
                if let Some(pid) = child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)) {
                    let _ = kill_process(pid, Signal::TERM);
                    let _ = kill_process(pid, Signal::CONT);
                }
            }
            Running::Delegated(launcher, has_greeted) => {
                let _ = launcher.shutdown().await;
                // systemd starts no launcher while it is stopping the node. A later one fails to greet, and ends.
                if !*has_greeted && timeout(GREETING, launcher.read_u8()).await.is_err() {
                    return;
                }
            }
        }
        let (name, limit) = (service.name.as_str(), service.stopping_time + RELEASE);
        if timeout(limit, self.ended()).await.is_err() {
            tracing::error!(
                service = name,
                "its `mqraft run` has not ended within {limit:?}: killing it"
            );
            // A launcher has the same limit.
            if let Running::Own(child, _) = &mut self {
                let _ = child.start_kill();
            }
        }
    }
}
