//! An existing container of Docker or Podman. Its engine runs and ends it. Root can also end it, and see that it
//! has ended, without the engine.

use std::fmt;
use std::fs::File;
use std::time::Duration;

use host::process::program::must_exist;
use rustix::process::Signal;
use tokio::time::{sleep, timeout};

use super::cgroup;
use super::record::{RunRecord, try_own};
use super::stopping::{ENGINE_TIME, LONGEST_STOP};
use super::tool::call;
use crate::service::args::kind::ENGINES;

/// The stop time of both engines, unless a container has its own.
const USUAL_STOP: Duration = Duration::from_secs(10);

/// How often the kill is tried, and the pause between two tries.
const KILL_TRIES: u32 = 3;
const KILL_PAUSE: Duration = Duration::from_millis(50);

pub(super) struct Container {
    engine: String,
    name: String,
}

impl fmt::Display for Container {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.engine, self.name)
    }
}

impl Container {
    /// From `ENGINE:NAME`.
    pub(super) fn named(text: &str) -> Container {
        let (engine, name) = text.split_once(':').unwrap_or((ENGINES[0], text));
        let (engine, name) = (engine.to_owned(), name.to_owned());
        Container { engine, name }
    }

    /// Asks the engine that `text` names, or else each that is installed.
    pub(super) async fn find(text: &str) -> Result<Container, String> {
        let (engines, name) = match text.split_once(':') {
            Some((engine, name)) => (vec![engine], name),
            None => (ENGINES.to_vec(), text),
        };
        let mut faults = Vec::new();
        for engine in engines
            .iter()
            .filter(|engine| must_exist(&[engine.into()]).is_ok())
        {
            let container = Container::named(&format!("{engine}:{name}"));
            match container.inspect("{{.State.Running}}").await {
                Ok(_) => return Ok(container),
                Err(why) if is_missing(&why) => faults.push(format!(
                    "{engine} has no container of this name: create it, as with `{engine} create --name {name} IMAGE`"
                )),
                Err(why) => faults.push(format!(
                    "{why}: start the engine, and run mqraft as a user who may use it"
                )),
            }
        }
        if faults.is_empty() {
            faults.push(format!(
                "install {}, or add it to PATH",
                engines.join(" or ")
            ));
        }
        Err(format!("--container {name}: {}", faults.join("; ")))
    }

    /// Keeps any other mqraft from taking the container while the file is open. Only root gets one.
    pub(super) async fn own(&self) -> Result<Option<File>, String> {
        match self.id().await.map(|id| try_own(&id)) {
            Some(Ok(None)) => Err(format!(
                "--container {}: another mqraft on this machine runs this container: end one of them",
                self.name
            )),
            Some(Ok(owner)) => Ok(owner),
            Some(Err(_)) | None => Ok(None),
        }
    }

    /// The command that prints its output, with these options.
    pub(super) fn logs(&self, options: &[String]) -> Vec<String> {
        [
            &[self.engine.clone(), "logs".to_owned()],
            options,
            std::slice::from_ref(&self.name),
        ]
        .concat()
    }

    /// A warning if the engine starts the container by itself.
    pub(super) async fn other_starter(&self) -> Result<Option<String>, String> {
        let Container { engine, name } = self;
        let policy = self.inspect("{{.HostConfig.RestartPolicy.Name}}").await?;
        Ok((!matches!(policy.as_str(), "" | "no" | "never")).then(|| format!(
            "container {name} has the restart policy {policy:?}, so {engine} may start it while another machine runs it: give it the policy \"no\" (`{engine} update --restart=no {name}`)"
        )))
    }

    /// Stops a container that runs without a claim, and names what would start it again.
    pub(super) async fn take_over(&self, grace_s: u64) -> Result<(), String> {
        let name = &self.name;
        if let Some(warning) = self.other_starter().await? {
            tracing::warn!("{warning}");
        }
        if self.is_running().await? {
            tracing::warn!("container {name} runs without a claim: stopping it");
            self.stop(grace_s).await?;
        }
        if self.id().await.is_some() {
            let _ = RunRecord {
                is_stopped: true,
                ..RunRecord::default()
            }
            .write(&self.to_string());
        }
        Ok(())
    }

    /// The time between the signal and the kill that the container was created with.
    pub(super) async fn stop_time(&self) -> Duration {
        let seconds = self
            .inspect("{{json .Config.StopTimeout}}")
            .await
            .unwrap_or_default();
        match seconds.parse::<i64>().map(u64::try_from) {
            Ok(Ok(seconds)) => Duration::from_secs(seconds).min(LONGEST_STOP),
            // A negative time means no limit.
            Ok(Err(_)) => LONGEST_STOP,
            Err(_) => USUAL_STOP,
        }
    }

    /// Starts the container, and returns its exit code when it has ended.
    pub(super) async fn run(&self, started: impl FnOnce()) -> Result<u8, String> {
        // An engine that is down starts nothing, so the evidence of the last stop still holds.
        let id = self.inspect("{{.Id}}").await?;
        RunRecord::remove(&self.to_string());
        call(&self.engine, &["start", &self.name]).await?;
        started();
        // Only if its processes show here does their absence prove anything later.
        if cgroup::is_container_id(&id) && !cgroup::processes([&id]).is_empty() {
            let record = RunRecord {
                containers: [id.clone()].into(),
                ..RunRecord::default()
            };
            // Fails for a user other than root, who depends on the engine.
            let _ = record.write(&self.to_string());
        }
        // By its id, so that a check's `pgrep -f NAME` does not find this command.
        let which = if cgroup::is_container_id(&id) {
            &id
        } else {
            &self.name
        };
        let code = call(&self.engine, &["wait", which]).await?;
        Ok(code.parse().unwrap_or(1))
    }

    pub(super) async fn stop(&self, grace_s: u64) -> Result<(), String> {
        let arguments = ["stop", "-t", &grace_s.to_string(), &self.name];
        call(&self.engine, &arguments).await.map(drop)
    }

    pub(super) async fn signal(&self, signal: &str) -> Result<(), String> {
        let arguments = ["kill", "--signal", signal, &self.name];
        call(&self.engine, &arguments).await.map(drop)
    }

    /// Succeeds once the engine says that the container does not run; without its answer, once the kernel does.
    pub(super) async fn kill(&self) -> Result<(), String> {
        let record = RunRecord::read(&self.to_string());
        let ids = record.containers;
        cgroup::signal(&ids, Signal::KILL);
        if record.is_stopped || !ids.is_empty() {
            if timeout(ENGINE_TIME, self.kill_by_engine()).await == Ok(Ok(())) {
                return Ok(());
            }
            sleep(KILL_PAUSE).await;
            if cgroup::processes(&ids).is_empty()
                && timeout(ENGINE_TIME, self.is_running()).await != Ok(Ok(true))
            {
                return Ok(());
            }
        }
        for _ in 1..KILL_TRIES {
            if self.kill_by_engine().await.is_ok() {
                return Ok(());
            }
            sleep(KILL_PAUSE).await;
        }
        self.kill_by_engine().await
    }

    async fn kill_by_engine(&self) -> Result<(), String> {
        if !self.is_running().await? {
            return Ok(());
        }
        // It may have ended meanwhile, which is an error to the engine.
        let killed = self.signal("KILL").await;
        match self.is_running().await? {
            true => killed.and(Err(format!("container {} still runs", self.name))),
            false => Ok(()),
        }
    }

    /// The id, which the engine puts into the name of the container's control group.
    pub(super) async fn id(&self) -> Option<String> {
        self.inspect("{{.Id}}")
            .await
            .ok()
            .filter(|id| cgroup::is_container_id(id))
    }

    async fn is_running(&self) -> Result<bool, String> {
        match self.inspect("{{.State.Running}} {{.State.Status}}").await {
            // Podman has states of its own for these, in which a container is not `Running`.
            Ok(state) => Ok(!state.starts_with("false")
                || state.ends_with("stopping")
                || state.ends_with("paused")),
            Err(why) if is_missing(&why) => Ok(false),
            Err(why) => Err(why),
        }
    }

    async fn inspect(&self, format: &str) -> Result<String, String> {
        let arguments = ["container", "inspect", "--format", format, &self.name];
        call(&self.engine, &arguments).await
    }
}

/// Both engines say so in these words.
fn is_missing(why: &str) -> bool {
    why.to_lowercase().contains("no such container")
}
