//! The `mqraft run` of one service: examined, started, told of changes, started again when it dies, and stopped in order.

use std::ffi::OsString;
use std::io;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};
use tokio::sync::{Mutex, mpsc};
use tokio::time::{Instant, sleep, timeout};

use super::definition::Definition;
use super::notice::{self, Notice};
use crate::arguments;
use crate::log::SERVICE_VARIABLE;
use crate::node_socket::{NodeSocket, SOCKET_VARIABLE};
use crate::settings::{Layer, client_variables, setting_variables};
use crate::systemd;

/// The first wait before a child is started again; doubled each time.
const FIRST_BACK_OFF: Duration = Duration::from_millis(250);

/// The longest such wait. A child that ran for longer has started well.
const LONGEST_BACK_OFF: Duration = Duration::from_secs(30);

const BETWEEN_STARTS: Duration = Duration::from_millis(2);

/// How long a child may take to release its claim, after its program and its demotion have ended.
const RELEASE: Duration = Duration::from_secs(15);

/// How long an examination may take. systemd, a container engine or a disk may hang.
const EXAMINATION: Duration = Duration::from_secs(15);

/// A change of a section.
pub(super) enum Change {
    /// The child takes this definition while its program runs.
    Revised(Definition),
    /// The child ends, and another takes its place.
    Replaced,
}

/// What all children of a node have in common.
pub(super) struct Setup {
    /// The directory of the configuration file, to which its paths are relative.
    pub(super) dir: PathBuf,
    /// The node's settings. They go into the environment, since every user can read a command line.
    pub(super) node: Layer,
    /// The filter of `--log`.
    pub(super) log: Option<String>,
    /// Held by the child that is started next.
    pub(super) starting: Mutex<()>,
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
        let what = match start(&service, &setup, socket.as_ref()) {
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
    mut child: Child,
    service: &mut Definition,
    changes: &mut mpsc::UnboundedReceiver<Change>,
) -> Option<String> {
    // Waiting would close it.
    let mut stdin = child.stdin.take().expect("a pipe");
    let how = loop {
        let change = tokio::select! {
            biased;
            change = changes.recv() => change,
            ended = child.wait() => {
                return Some(ended.map_or_else(|error| error.to_string(), |status| status.to_string()));
            }
        };
        match change {
            Some(Change::Revised(new)) => {
                *service = new;
                let revised = Notice::Revised(service.arguments.clone());
                if let Err(error) = notice::send(&mut stdin, &revised).await {
                    break Some(format!("it did not take its new settings: {error}"));
                }
            }
            Some(Change::Replaced) => {
                // If this fails, the service moves.
                let _ = notice::send(&mut stdin, &Notice::Replaced).await;
                break None;
            }
            None => break None,
        }
    };
    end(child, service).await;
    how
}

/// Fails if this machine lacks what the service needs. A process of its own sees that as the child would.
pub(super) async fn examine(service: &Definition, setup: &Setup) -> Result<(), String> {
    let mut run = command(service, setup, None, Some("--examine".to_owned()));
    let output = timeout(
        EXAMINATION,
        run.stdin(Stdio::null()).kill_on_drop(true).output(),
    )
    .await;
    let output = output
        .map_err(|_| {
            format!(
                "systemd, the container engine or a disk has not answered within {EXAMINATION:?}"
            )
        })?
        .map_err(|error| format!("cannot examine it: {error}"))?;
    let text = |bytes| String::from_utf8_lossy(bytes).trim().to_owned();
    match (output.status.success(), text(&output.stdout)) {
        (true, why) if why.is_empty() => Ok(()),
        (true, why) => Err(why),
        (false, _) => Err(format!(
            "cannot examine it ({}): {}",
            output.status,
            text(&output.stderr)
        )),
    }
}

/// Starting a process holds up the node's thread, so the node gets time for its own work between two starts.
async fn await_turn(setup: &Setup, pause: Duration) {
    sleep(pause).await;
    let _turn = setup.starting.lock().await;
    sleep(BETWEEN_STARTS).await;
}

fn start(service: &Definition, setup: &Setup, socket: Option<&NodeSocket>) -> io::Result<Child> {
    let barred = service.barred.as_ref().map(|why| format!("--barred={why}"));
    command(service, setup, socket, barred)
        .stdin(Stdio::piped())
        // The node's stdout is for its status as JSON.
        .stdout(io::stderr())
        .spawn()
}

fn command(
    service: &Definition,
    setup: &Setup,
    socket: Option<&NodeSocket>,
    flag: Option<String>,
) -> Command {
    let own = [
        "run".to_owned(),
        format!("--name={}", service.name),
        format!("--child-of={}", std::process::id()),
    ];
    let log = setup.log.iter().map(|filter| format!("--log={filter}"));
    let own = own.into_iter().chain(log).chain(flag).map(OsString::from);
    let words: Vec<_> = own.chain(service.arguments.iter().cloned()).collect();
    let mut run = Command::from(arguments::hidden(&words));
    let of_systemd = systemd::VARIABLES.map(OsString::from);
    for variable in setting_variables().map(OsString::from).chain(of_systemd) {
        run.env_remove(variable);
    }
    run.envs(client_variables(&setup.node))
        .env(SERVICE_VARIABLE, &service.name)
        .env_remove(SOCKET_VARIABLE)
        .envs(socket.map(|socket| (SOCKET_VARIABLE, socket.to_variable())))
        .current_dir(&setup.dir)
        // Ctrl-C is for the node, which stops its services first.
        .process_group(0);
    run
}

async fn end(mut child: Child, service: &Definition) {
    if let Some(pid) = child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)) {
        let _ = kill_process(pid, Signal::TERM);
        let _ = kill_process(pid, Signal::CONT);
    }
    let (name, limit) = (service.name.as_str(), service.stopping_time + RELEASE);
    if timeout(limit, child.wait()).await.is_err() {
        tracing::error!(
            service = name,
            "its `mqraft run` has not ended within {limit:?}: killing it"
        );
        let _ = child.start_kill();
    }
}
