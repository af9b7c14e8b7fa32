//! The `mqraft run` of one service: started, started again when it dies, and stopped in order.

use std::ffi::OsString;
use std::io;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};
use tokio::sync::{Mutex, oneshot};
use tokio::time::{Instant, sleep, timeout};

use super::definition::Definition;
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

/// Keeps a child running until `stop` is sent or dropped, and returns when it has ended.
pub(super) async fn keep(
    service: Definition,
    setup: Arc<Setup>,
    socket: Option<NodeSocket>,
    mut stop: oneshot::Receiver<()>,
) {
    let name = service.name.as_str();
    let mut back_off = FIRST_BACK_OFF;
    loop {
        tokio::select! {
            biased;
            _ = &mut stop => return,
            () = await_turn(&setup) => {}
        }
        let since = Instant::now();
        let ended = match start(&service, &setup, socket.as_ref()) {
            Ok(mut child) => tokio::select! {
                biased;
                _ = &mut stop => return end(child, &service).await,
                ended = child.wait() => ended,
            },
            Err(error) => Err(error),
        };
        if since.elapsed() > LONGEST_BACK_OFF {
            back_off = FIRST_BACK_OFF;
        }
        let what = match ended {
            Ok(status) => format!("has ended ({status})"),
            Err(error) => format!("cannot be started ({error})"),
        };
        tracing::warn!(
            service = name,
            "its `mqraft run` {what}: starting it again in {back_off:?}"
        );
        tokio::select! {
            _ = &mut stop => return,
            () = sleep(back_off) => back_off = LONGEST_BACK_OFF.min(2 * back_off),
        }
    }
}

/// Starting a process holds up the node's thread, so the node gets time for its own work between two starts.
async fn await_turn(setup: &Setup) {
    let _turn = setup.starting.lock().await;
    sleep(BETWEEN_STARTS).await;
}

fn start(service: &Definition, setup: &Setup, socket: Option<&NodeSocket>) -> io::Result<Child> {
    let own = [
        "run".to_owned(),
        format!("--name={}", service.name),
        format!("--child-of={}", std::process::id()),
    ];
    let log = setup.log.iter().map(|filter| format!("--log={filter}"));
    let barred = service.barred.iter().map(|why| format!("--barred={why}"));
    let own = own.into_iter().chain(log).chain(barred).map(OsString::from);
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
        .process_group(0)
        .stdin(Stdio::null())
        // The node's stdout is for its status as JSON.
        .stdout(io::stderr())
        .spawn()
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
    tracing::info!(service = name, "stopped on this machine");
}
