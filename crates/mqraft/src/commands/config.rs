//! `mqraft config`.

use std::path::{Path, PathBuf};

use clap::Subcommand;
use daemon::exit::{Exit, Failure};
use daemon::service::config::reload::{self, Target};
use daemon::service::config::{Checked, check};
use daemon::settings::{self, NodeFlags, Reader};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

use crate::context::Context;
use crate::output::{self, printable};

/// Checks this machine's configuration file, or has its node read the file again.
#[derive(Subcommand)]
pub(crate) enum ConfigCommand {
    /// Checks a file and what its services need on this machine. It starts and changes nothing, and needs no broker.
    Check {
        /// The file [default: --config, or this machine's configuration]
        file: Option<PathBuf>,
        /// Also prints each service's user, directory, program and other values as they resolve now, without secrets.
        #[arg(long)]
        show: bool,
        #[command(flatten)]
        flags: Box<NodeFlags>,
    },
    /// Makes the running node reload its configuration file, and prints the changes or the error.
    Reload {
        /// The node's process, in place of its file.
        #[arg(long, value_name = "PID", value_parser = clap::value_parser!(i32).range(1..))]
        pid: Option<i32>,
    },
}

impl ConfigCommand {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        let (lines, last) = match self {
            ConfigCommand::Check { file, show, flags } => {
                let path = settings::config_path(file.or(context.config.clone()))?;
                let layer = settings::read(flags.layer(), Some(path.clone()), Reader::Node)?;
                return print_checked(context, &path, &check(&layer, &path).await?, show);
            }
            ConfigCommand::Reload { pid: Some(pid) } => {
                match reload::request(Target::Process(pid)).await? {
                    Some(lines) => (lines, "reloaded".to_owned()),
                    None => (Vec::new(), hang_up(pid)?),
                }
            }
            ConfigCommand::Reload { pid: None } => {
                let path = settings::config_path(context.config.clone())?;
                let lines = reload::request(Target::File(&path)).await?.ok_or_else(|| {
                    let why = format!("no node runs with {}: start it, or check the file with `mqraft config check`", path.display());
                    Failure::new(Exit::Negative, why)
                })?;
                (lines, "reloaded".to_owned())
            }
        };
        let text =
            || Vec::from_iter(lines.iter().chain([&last]).map(|line| printable(line))).join("\n");
        output::answer(context.format, text, || json!({ "changes": lines }))
    }
}

fn print_checked(
    context: &Context,
    path: &Path,
    services: &[Checked],
    shows_values: bool,
) -> Result<(), Failure> {
    let verdict = |it: &Checked| {
        format!(
            "service {}: {}",
            it.name,
            it.barred.as_deref().unwrap_or("ok")
        )
    };
    let text = || {
        let mut lines = Vec::new();
        for service in services {
            lines.push(verdict(service));
            let values = service.values.iter().filter(|_| shows_values);
            lines.extend(values.map(|(key, value)| format!("  {key:13} {value}")));
            lines.extend(service.warning_lines());
        }
        lines.push(format!("{} is valid", path.display()));
        Vec::from_iter(lines.iter().map(|line| printable(line))).join("\n")
    };
    let json = || {
        let mut answer = json!({
            "services": Vec::from_iter(services.iter().map(verdict)),
            "warnings": Vec::from_iter(services.iter().flat_map(|it| &it.warnings)),
        });
        for service in services.iter().filter(|_| shows_values) {
            answer["values"][&service.name] = json!(service.values);
        }
        answer
    };
    output::answer(context.format, text, json)
}

/// For a node without a file.
fn hang_up(pid: i32) -> Result<String, Failure> {
    let process = Pid::from_raw(pid).expect("the parser takes only positive numbers");
    kill_process(process, Signal::HUP).map_err(|error| {
        Failure::new(
            Exit::Negative,
            format!("cannot signal process {pid}: {error}"),
        )
    })?;
    Ok(format!(
        "process {pid} has got SIGHUP, and gives no answer: see its log"
    ))
}
