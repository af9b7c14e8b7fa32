//! `mqraft service logs`: the output of one service on this machine.

use std::io;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use clap::Args;
use daemon::exit::{Exit, Failure};
use daemon::log::buffer::Piece;
use daemon::log::{self, journal};
use daemon::service::config::query::{self, Query};
use daemon::settings::{self, ConnectionArgs, Reader, Section, places};
use host::escape;
use raft_over_mqtt::service::ServiceStatus;
use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::net::unix::pipe;
use tokio::process::Command;

use crate::context::Context;
use crate::output::{self, printable};

/// How long the cluster may take to say where the service runs. The output does not depend on it.
const CLUSTER_WAIT: Duration = Duration::from_secs(3);

/// How often the node is asked for new output.
const POLL: Duration = Duration::from_millis(200);

/// A longer line is split, in bytes.
const LONGEST_LINE: u64 = 64 * 1024;

/// Shows the output of a service on this machine, with mqraft's messages about it, and says where the service runs if
/// that is elsewhere.
#[derive(Args)]
pub(crate) struct LogsArgs {
    /// The service.
    name: String,
    /// Keeps printing new lines until it is interrupted.
    #[arg(short, long)]
    follow: bool,
    /// How many of the last lines to show.
    #[arg(short = 'n', long, value_name = "N", default_value_t = 100)]
    lines: usize,
    #[command(flatten)]
    connection: ConnectionArgs,
}

impl LogsArgs {
    pub(super) async fn run(mut self, context: &Context) -> Result<(), Failure> {
        let path = settings::config_path(context.config.clone()).ok();
        let file = path
            .as_deref()
            .and_then(|path| settings::read_file(path).ok());
        let section = file
            .iter()
            .flat_map(|it| &it.services)
            .find(|it| it.name == self.name);
        let layer =
            context.settings(std::mem::take(&mut self.connection).layer(), Reader::Client)?;
        let machine = layer
            .id
            .clone()
            .or(file.as_ref().and_then(|it| it.id.clone()));
        let machine = machine.unwrap_or_else(places::host_name);
        let ask = async {
            context
                .connect(&layer)
                .await
                .ok()?
                .kv()
                .service(&self.name)
                .await
                .ok()
        };
        let status = tokio::time::timeout(CLUSTER_WAIT, ask).await.ok().flatten();
        if section.is_none() && matches!(status, Some(None)) {
            let why = format!(
                "there is no service {:?}: `mqraft service list` shows the services",
                self.name
            );
            return Err(Failure::new(Exit::Negative, why));
        }
        let note = status.flatten().and_then(|it| whereabouts(&it, &machine));
        let tell = || note.iter().for_each(|note| log::raw_line(&printable(note)));
        // Where it is seen: after the last line, or before those that keep coming.
        self.follow.then(tell);
        let shown = tokio::try_join!(
            self.show_own(context, path.as_deref(), section),
            self.show_container(context, section)
        );
        (!self.follow).then(tell);
        shown.map(drop)
    }

    async fn show_own(
        &self,
        context: &Context,
        file: Option<&Path>,
        section: Option<&Section>,
    ) -> Result<(), Failure> {
        let units = section.map(|it| it.texts("unit")).unwrap_or_default();
        if let Some(file) = file.filter(|_| units.is_empty())
            && let Some(piece) = self.ask_node(file, 0).await
        {
            return self.show_buffer(context, file, piece).await;
        }
        if !Path::new(journal::SOCKET).exists() {
            let why = format!(
                "this machine has no journal, and no node here has kept output of service {:?}: run this as root or as the node's user, with the node's --config. `mqraft run` writes to its own stderr",
                self.name
            );
            return Err(Failure::new(Exit::Negative, why));
        }
        let matches = self.journal_matches(units);
        let node = match file {
            Some(file) => query::process(file).await,
            None => None,
        };
        let loss = journal::loss(&matches, node).await;
        let warn = || loss.iter().for_each(|text| log::raw_line(&printable(text)));
        let mut words = Vec::from(
            ["journalctl", "--no-pager", "--all", "--output=short-iso"].map(str::to_owned),
        );
        words.push(format!("--lines={}", self.lines));
        words.extend(self.follow.then(|| "--follow".to_owned()));
        self.follow.then(warn);
        let shown = show_tool(context, &[words, matches].concat()).await;
        (!self.follow).then(warn);
        shown
    }

    async fn ask_node(&self, file: &Path, from: u64) -> Option<Piece> {
        let service = self.name.clone();
        query::ask(file, &Query::Output { service, from }).await?
    }

    async fn show_buffer(
        &self,
        context: &Context,
        file: &Path,
        first: Piece,
    ) -> Result<(), Failure> {
        let lines = Vec::from_iter(first.text.lines());
        let last = &lines[lines.len().saturating_sub(self.lines)..];
        last.iter().try_for_each(|line| print(context, line))?;
        if !self.follow {
            return Ok(());
        }
        let mut from = first.next;
        loop {
            tokio::time::sleep(POLL).await;
            let Some(piece) = self.ask_node(file, from).await else {
                // The node has ended, and the next one begins anew.
                from = 0;
                continue;
            };
            if piece.has_gap {
                log::raw_line("some lines are missing: they came faster than they were read");
            }
            piece
                .text
                .lines()
                .try_for_each(|line| print(context, line))?;
            from = piece.next;
        }
    }

    fn journal_matches(&self, units: &[String]) -> Vec<String> {
        let mut words = vec![format!(
            "SYSLOG_IDENTIFIER={}",
            journal::identifier(&self.name)
        )];
        for unit in units
            .iter()
            .cloned()
            .chain([format!("mqraft-run@{}", self.name)])
        {
            let unit = unit.trim_end_matches(".service");
            // The unit's own lines, and those of systemd about it.
            for field in ["_SYSTEMD_UNIT", "UNIT"] {
                words.extend(["+".to_owned(), format!("{field}={unit}.service")]);
            }
        }
        words
    }

    async fn show_container(
        &self,
        context: &Context,
        section: Option<&Section>,
    ) -> Result<(), Failure> {
        #[cfg(target_os = "linux")]
        if let Some([name]) = section.map(|it| it.texts("container")) {
            let mut options = vec!["--timestamps".to_owned(), format!("--tail={}", self.lines)];
            options.extend(self.follow.then(|| "--follow".to_owned()));
            return show_tool(
                context,
                &daemon::service::kind::container_logs(name, &options).await?,
            )
            .await;
        }
        Ok(())
    }
}

/// Where the service runs, unless that is here.
fn whereabouts(status: &ServiceStatus, here: &str) -> Option<String> {
    let name = &status.name;
    match status.machine.as_deref() {
        Some(machine) if machine == here => None,
        Some(machine) => Some(format!(
            "service {name:?} runs on {machine}, and this is {here}: run this command there for its present output"
        )),
        None => Some(format!(
            "service {name:?} is {} and runs nowhere: `mqraft service history` says why",
            status.state
        )),
    }
}

/// Prints what a tool writes to stdout and stderr.
async fn show_tool(context: &Context, words: &[String]) -> Result<(), Failure> {
    let failed = |error: io::Error| {
        Failure::new(Exit::Negative, format!("cannot run {}: {error}", words[0]))
    };
    let (reader, writer) = io::pipe().map_err(failed)?;
    let mut tool = Command::new(&words[0])
        .args(&words[1..])
        .stdin(Stdio::null())
        .stdout(writer.try_clone().map_err(failed)?)
        .stderr(writer)
        .kill_on_drop(true)
        .spawn()
        .map_err(failed)?;
    let mut reader = BufReader::new(pipe::Receiver::from_owned_fd(reader.into()).map_err(failed)?);
    let mut line = Vec::new();
    while (&mut reader)
        .take(LONGEST_LINE)
        .read_until(b'\n', &mut line)
        .await
        .map_err(failed)?
        > 0
    {
        print(
            context,
            String::from_utf8_lossy(&line).trim_end_matches(['\r', '\n']),
        )?;
        line.clear();
    }
    match tool.wait().await.map_err(failed)? {
        status if status.success() => Ok(()),
        status => Err(Failure::new(
            Exit::Negative,
            format!("{} has failed ({status}): run this as root", words[0]),
        )),
    }
}

/// Escaped also for a pipe, which often ends in a terminal.
fn print(context: &Context, line: &str) -> Result<(), Failure> {
    output::answer(
        context.format,
        || escape::lines(&service::without_colours(line)).into_owned(),
        || json!({ "line": line }),
    )
}
