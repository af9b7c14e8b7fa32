//! The choice between the files that a machine already has and those of its service.

use std::path::PathBuf;
use std::time::Duration;

use clap::ValueEnum;
use daemon::exit::{Exit, Failure};
use daemon::settings::{self, Layer, Reader, places};
use raft_over_mqtt::__private::choose_files;
use raft_over_mqtt::kv::Kv;
use raft_over_mqtt::service::{Order, Outcome, ServiceState, ServiceStatus, Standby, StandbyState};
use serde_json::json;
use service::files::OWN_FOLDER;
use tokio::time::timeout;

use super::service_order::{joined, line};
use crate::context::Context;
use crate::output::{self, printable};

/// How long a new standby gets to report that its files differ.
const REPORT_TIME: Duration = Duration::from_secs(5);

/// How long a standby gets to notice the choice.
const NOTICE_TIME: Duration = Duration::from_secs(20);

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Choice {
    /// The service moves to this machine, and continues with its files.
    Own,
    /// The service keeps its files. This machine's are set aside when it takes over.
    Copy,
}

/// A service's directory on this machine.
struct Here<'a> {
    service: &'a str,
    machine: String,
    dir: PathBuf,
}

impl<'a> Here<'a> {
    fn find(context: &Context, service: &'a str) -> Result<Here<'a>, Failure> {
        let path = settings::config_path(context.config.clone())?;
        let file = settings::read(Layer::default(), Some(path.clone()), Reader::Node)?;
        let section = file.services.iter().find(|it| it.name == service);
        let dir = section.and_then(|it| it.texts("sync-dir").first()).ok_or_else(|| {
            Failure::usage(format!("{} has no service {service:?} with a `sync-dir`: run this on the machine with the files", path.display()))
        })?;
        Ok(Here {
            service,
            dir: path.with_file_name("").join(dir),
            machine: file.id.unwrap_or_else(places::host_name),
        })
    }

    fn standby<'s>(&self, status: &'s ServiceStatus) -> Option<&'s Standby> {
        status.standbys.iter().find(|it| it.machine == self.machine)
    }

    /// Waits until this machine has the service, or is such a standby.
    async fn wait_until(
        &self,
        kv: &Kv,
        is_awaited: impl Fn(&Standby) -> bool,
    ) -> Result<ServiceStatus, Failure> {
        let mut services = kv.watch_services().await?;
        loop {
            if let Some(status) = services
                .list()
                .into_iter()
                .find(|it| it.name == self.service)
                && (status.machine.as_ref() == Some(&self.machine)
                    || self.standby(&status).is_some_and(&is_awaited))
            {
                return Ok(status);
            }
            services.changed().await?;
        }
    }
}

/// Warns if a machine that has just got a `sync-dir` with files cannot take over.
pub(super) async fn warning(context: &Context, service: &str) -> Option<String> {
    let here = Here::find(context, service).ok()?;
    here.dir
        .read_dir()
        .ok()?
        .flatten()
        .find(|it| it.file_name() != OWN_FOLDER)?;
    // A client would end the node's session on such a broker.
    let layer = context
        .settings(Layer::default(), Reader::Client)
        .ok()
        .filter(|it| it.one_session != Some(true))?;
    let unfit = async {
        here.wait_until(&context.connect(&layer).await?.kv(), |it| {
            it.state == StandbyState::Unfit
        })
        .await
    };
    let status = timeout(REPORT_TIME, unfit).await.ok()?.ok()?;
    Some(format!(
        "warning: this machine cannot take over, because {}",
        here.standby(&status)?.why.as_ref()?
    ))
}

pub(super) async fn choose(
    context: &Context,
    kv: &Kv,
    service: &str,
    choice: Choice,
) -> Result<(), Failure> {
    let here = Here::find(context, service)?;
    choose_files(&here.dir, choice == Choice::Own)?;
    let status = timeout(NOTICE_TIME, here.wait_until(kv, Standby::can_take_over)).await.map_err(|_| {
        Failure::new(Exit::OutcomeUnknown, "the choice is recorded, but this machine is not ready: see `mqraft status`, and run this again")
    })??;
    let (machine, dir) = (&here.machine, here.dir.display());
    let text = match (choice, status.state) {
        (Choice::Copy, _) => format!(
            "service {service:?} keeps its files; those in {dir} are set aside when {machine} takes over"
        ),
        (Choice::Own, ServiceState::Stopped) => {
            format!("service {service:?} will start on {machine}, with the files in {dir}")
        }
        (Choice::Own, _) => {
            let mut moved = kv
                .order(Order::Move {
                    service: service.to_owned(),
                    to: Some(machine.clone()),
                })
                .await?;
            moved.settled().await?;
            kv.clear_move(service).await?;
            if moved
                .reports()
                .iter()
                .any(|it| it.outcome == Outcome::Failed)
            {
                return Err(Failure::new(
                    Exit::Negative,
                    joined(moved.reports().iter().map(line), "; "),
                ));
            }
            format!(
                "service {service:?} runs on {machine}, with the files in {dir}; the other machines set theirs aside when they take over"
            )
        }
    };
    output::answer(
        context.format,
        || printable(&text),
        || json!({ "machine": machine, "own": choice == Choice::Own }),
    )
}
