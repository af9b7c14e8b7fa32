//! The choice between the files that a machine already has and those of its service.

use std::io::{self, IsTerminal};
use std::time::Duration;

use clap::{Args, ValueEnum};
use daemon::exit::{Exit, Failure};
use daemon::settings::{self, Layer, Reader, places};
use raft_over_mqtt::__private::{PlannedChoice, size_warning};
use raft_over_mqtt::Cluster;
use raft_over_mqtt::service::{Outcome, StandbyState};
use serde_json::json;
use service::files::OWN_FOLDER;
use service::for_shell;
use tokio::time::timeout;

use super::question::require_yes;
use super::service_order::line;
use crate::context::Context;
use crate::output::{self, printable};
use crate::status::service_table::{ago, now_ms};

/// How long a new standby gets to report that its files differ.
const REPORT_TIME: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Choice {
    /// The service continues with this machine's files, and moves here.
    Own,
    /// The service keeps its files. The standby's are set aside when it takes over.
    Copy,
}

#[derive(Args)]
pub(super) struct ChoiceArgs {
    /// Chooses which files count, when a standby has other files than the service.
    #[arg(long = "use", value_name = "WHICH", conflicts_with_all = ["to", "previous"])]
    pub(super) choice: Option<Choice>,
    /// With --use, chooses as if on this machine.
    #[arg(long, value_name = "MACHINE", requires = "choice")]
    machine: Option<String>,
    /// With --use, does not ask at a terminal.
    #[arg(long, requires = "choice")]
    yes: bool,
}

impl ChoiceArgs {
    pub(super) async fn run(
        self,
        context: &Context,
        cluster: &Cluster,
        service: &str,
    ) -> Result<(), Failure> {
        let here = match self.machine {
            Some(machine) => machine,
            None => context
                .settings(Layer::default(), Reader::Client)?
                .id
                .unwrap_or_else(places::host_name),
        };
        let plan =
            PlannedChoice::new(cluster, service, &here, self.choice == Some(Choice::Own)).await?;
        let (standby, keeps_own) = (&plan.choice.machine, plan.choice.keeps_own);
        let show = |whose: String, bytes, modified_ms| {
            let age = ago(modified_ms, now_ms());
            eprintln!("{}: {bytes} bytes, last changed {age}", printable(&whose));
        };
        match &plan.copy {
            Some((machine, bytes, modified_ms @ 1..)) => show(
                format!("the service's files, from {machine}"),
                *bytes,
                *modified_ms,
            ),
            _ => eprintln!("the service has stored no files"),
        }
        show(
            format!("the files on {standby}"),
            plan.own.bytes,
            plan.own.modified_ms,
        );
        let (winner, loser) = match keeps_own {
            true => (
                format!("the files of {standby}"),
                plan.copy.as_ref().map(|it| &it.0),
            ),
            false => ("its present files".to_owned(), Some(standby)),
        };
        if !self.yes && io::stdin().is_terminal() {
            require_yes(&printable(&format!(
                "Let service {service:?} continue with {winner}?"
            )))?;
        }
        let report = plan.carry_out().await?;
        let mut lines = vec![format!("service {service:?} continues with {winner}")];
        lines.extend(report.iter().map(line));
        if let Some(loser) = loser {
            lines.push(format!("The other files stay on {loser}, and move to .mqraft/set-aside when it next takes over. To go back before then:"));
            lines.push(format!(
                "  mqraft service files {} --use own --machine {}",
                for_shell(service),
                for_shell(loser)
            ));
            lines.push(
                "After that, restore them from there like a backup: see docs/address-and-files.md"
                    .to_owned(),
            );
        }
        let text = Vec::from_iter(lines.iter().map(|it| printable(it))).join("\n");
        if report.is_some_and(|it| it.outcome != Outcome::Done) {
            return Err(Failure::new(Exit::Negative, text));
        }
        output::answer(
            context.format,
            || text,
            || json!({ "machine": standby, "own": keeps_own }),
        )
    }
}

/// Warns if the files in a service's `sync-dir` prevent a failover. `is_new` tells whether the node has just loaded that setting.
pub(super) async fn warning(context: &Context, service: &str, is_new: bool) -> Option<String> {
    let path = settings::config_path(context.config.clone()).ok()?;
    let file = settings::read(Layer::default(), Some(path.clone()), Reader::Node).ok()?;
    let section = file.services.iter().find(|it| it.name == service)?;
    let dir = path
        .with_file_name("")
        .join(section.texts("sync-dir").first()?);
    if let Some(why) = size_warning(&dir, section.texts("sync-exclude")) {
        return Some(format!(
            "warning: the service cannot fail over, because {why}. If you leave out code, such as node_modules, install it on every machine"
        ));
    }
    dir.read_dir()
        .ok()
        .filter(|_| is_new)?
        .flatten()
        .find(|it| it.file_name() != OWN_FOLDER)?;
    let machine = file.id.unwrap_or_else(places::host_name);
    let why = timeout(REPORT_TIME, why_unfit(context, service, &machine))
        .await
        .ok()??;
    Some(format!(
        "warning: this machine cannot take over, because {why}"
    ))
}

/// Waits until the machine is an unfit standby. Returns `None` if it gets the service.
async fn why_unfit(context: &Context, service: &str, machine: &str) -> Option<String> {
    // A client would end the node's session on such a broker.
    let layer = context
        .settings(Layer::default(), Reader::Client)
        .ok()
        .filter(|it| it.one_session != Some(true))?;
    let client = context.connect(&layer).await.ok()?;
    let mut services = client.kv().watch_services().await.ok()?;
    loop {
        if let Some(status) = services.list().into_iter().find(|it| it.name == service) {
            let unfit = status
                .standbys
                .into_iter()
                .find(|it| it.machine == machine && it.state == StandbyState::Unfit);
            if unfit.is_some() || status.machine.as_deref() == Some(machine) {
                return unfit?.why;
            }
        }
        services.changed().await.ok()?;
    }
}
