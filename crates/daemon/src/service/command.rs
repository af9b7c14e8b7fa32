//! The entry points of `mqraft run` and `mqraft lock`, which turn arguments into settings for the runner.

#![cfg_attr(
    not(target_os = "linux"),
    allow(
        dead_code,
        unused_imports,
        reason = "without subreapers, the parent-death signal and timers that count suspend, the commands only refuse"
    )
)]

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use ::service::Repeat;
use clap::Args;
use serde_json::json;

use crate::exit::Failure;
use crate::node_socket::NodeSocket;
use crate::service::args::RunArgs;
use crate::service::args::kind::KindArgs;
#[cfg(target_os = "linux")]
use crate::service::check::Checks;
#[cfg(target_os = "linux")]
use crate::service::{self, Orphaned, Resolver, ResourceArgs, Settings, Wanted};
use crate::settings::{Connection, ConnectionArgs, NodeSettings, Reader, Span, places};

/// Runs a program once while holding a lock; the lock is released when all its processes have
/// ended.
#[derive(Args)]
#[command(next_help_heading = "Program")]
pub struct LockArgs {
    /// Name of the lock.
    name: String,
    /// How many processes may hold the lock at once; all must give the same number.
    #[arg(short = 'n', long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    permits: u32,
    /// Does not wait: exit code 1 if the lock is held.
    #[arg(long)]
    no_wait: bool,
    /// Time for the program to end after SIGTERM, before it is killed.
    #[arg(long, value_name = "TIME", default_value = "5s")]
    grace: Span,
    /// How long the lock outlives a holder that disappeared [default: 14.5s with a grace of 5s]
    #[arg(long, value_name = "TIME")]
    ttl: Option<Span>,
    /// The program and its arguments.
    #[arg(last = true, required = true, value_name = "CMD")]
    command: Vec<OsString>,
    #[command(flatten)]
    connection: ConnectionArgs,
}

#[cfg(target_os = "linux")]
impl RunArgs {
    /// Runs the service, and returns its program's exit code. `print` gets the result of `--examine`.
    pub async fn run(
        mut self,
        config: Option<PathBuf>,
        print: fn(&str) -> Result<(), Failure>,
    ) -> Result<ExitCode, Failure> {
        if self.account.is_set() && self.child_of.is_none() {
            return Err(Failure::usage(
                "--user, --directory, --env and --env-file belong to `mqraft service add`: here, use runuser, cd and env",
            ));
        }
        self.checks.hide_from_commands();
        let orphaned = Orphaned::from_env();
        if let Some(node) = self.child_of {
            crate::log::name_service(self.name());
            if orphaned.is_none() {
                host::process::parent::end_with(node)?;
                self.log_buffer.then(crate::log::program::keep_in_stdout);
            }
        }
        let mut flags = std::mem::take(&mut self.flags);
        // The environment and the file do not count: they may be those of another node on this machine.
        let is_node = self.node || flags.describes_node() || self.until_stdin_closes;
        let reader = if is_node {
            Reader::Node
        } else {
            Reader::Client
        };
        let flags = flags.layer();
        self.has_own_password = flags.password_file.is_some();
        let layer = crate::settings::read(flags, config, reader)?;
        crate::hardware::check(layer.file.as_deref())?;
        if is_node && orphaned.is_none() && !layer.services.is_empty() {
            tracing::warn!(
                "the sections [service.NAME] of the configuration are ignored: `mqraft node` runs them"
            );
        }
        let node = self.child_of.and_then(|_| NodeSocket::from_env());
        // The user of a section need not be able to read the node's secrets.
        let has_only_node = !self.own_session
            && self.account.user.is_some()
            && Connection::resolve(&layer).is_err();
        let layer = match has_only_node {
            true => layer.without_secrets()?,
            false => layer,
        };
        if self.examine {
            print(&json!(service::examine(self, &layer).await).to_string())?;
            return Ok(ExitCode::SUCCESS);
        }
        let connection = |layer| {
            Connection::resolve(layer).map(|own| Connection {
                node: node.clone(),
                ..own
            })
        };
        if self.account.is_pending() && self.barred.is_none() {
            let prepare = || self.account.prepare(self.kind.is_outside());
            let settings = self.clone().settings(&layer)?;
            service::await_found(&settings, &connection(&layer)?, async || {
                prepare().map(drop)
            })
            .await?;
            let entry = prepare()?;
            if let Err(error) = entry.make_directory(&self.resources) {
                tracing::warn!("cannot make the directory of `sync-dir`: {error}");
            }
            return Err(entry.enter(&self));
        }
        let is_section = self.account.section_in.is_some() && orphaned.is_none();
        let resolver = is_section.then(|| Resolver::new(&self)).transpose()?;
        if let Some(resolver) = &resolver {
            let settings = self.clone().settings(&layer)?;
            let connection = connection(&layer)?;
            let find = async || {
                if let Some(why) = &self.barred {
                    return Err(Failure::usage(why));
                }
                resolver.make_directory();
                resolver.refresh().await?;
                self.find_program().await?;
                service::kind::must_be_free(&self.kind).await
            };
            tokio::select! {
                usable = service::await_usable(&settings, &connection, find) => usable?,
                // A new group may be the remedy. The node starts another process, which has it.
                () = resolver.user_changed() => return Ok(ExitCode::SUCCESS),
            }
        }
        if orphaned.is_none() {
            self.resources.find_interfaces()?;
        }
        let mut settings = self.clone().settings(&layer)?;
        settings.resolver = resolver;
        if self.child_of.is_some() {
            let layer = layer.clone();
            settings.revise = Some(Arc::new(move |arguments| {
                self.revised(arguments)?.settings(&layer)
            }));
        }
        if let Some(claim) = orphaned {
            claim.release(&settings, &connection(&layer)?).await?;
            return Ok(ExitCode::SUCCESS);
        }
        service::kind::find(&settings.kind).await?;
        match is_node {
            true => service::as_node(settings, NodeSettings::resolve(layer)?).await,
            false => service::as_client(settings, connection(&layer)?).await,
        }
    }

    /// Fails if the program, unit, container or an address cannot be used on this machine.
    async fn find_program(&self) -> Result<(), Failure> {
        host::process::program::must_exist(&self.command)?;
        self.resources.clone().find_interfaces()?;
        service::kind::find(&self.kind).await
    }
}

#[cfg(target_os = "linux")]
impl LockArgs {
    /// The exit code is the program's.
    pub async fn run(self, config: Option<PathBuf>) -> Result<ExitCode, Failure> {
        let layer = crate::settings::read(self.connection.layer(), config, Reader::Client)?;
        crate::hardware::check(layer.file.as_deref())?;
        let connection = Connection::resolve(&layer)?;
        let settings = Settings {
            claim: Wanted::Lock {
                permits: self.permits,
                wait: !self.no_wait,
            },
            name: self.name,
            node: layer.id.unwrap_or_else(places::host_name),
            command: self.command,
            on_demote: None,
            on_event: None,
            private_output: true,
            kind: KindArgs::default(),
            resources: ResourceArgs::default(),
            stop_time: None,
            blocks_on_unconfirmed_stop: false,
            blocks_on_failed_demotion: false,
            candidacy: None,
            checks: Checks::default(),
            failover: None,
            grace: Some(self.grace.0),
            ttl: self.ttl.map(|ttl| ttl.0),
            repeat: Repeat::Never,
            key_file: layer.cluster_key_file,
            until_stdin_closes: false,
            is_unnamed: false,
            is_child_of_node: false,
            revise: None,
            resolver: None,
        };
        service::as_client(settings, connection).await
    }
}
