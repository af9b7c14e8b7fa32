//! The flags of `mqraft run`, and the settings that follow from them.

#![cfg_attr(
    not(target_os = "linux"),
    allow(dead_code, unused_imports, reason = "services run only on Linux")
)]

use std::ffi::OsString;
use std::time::Duration;

use clap::{Args, Command, FromArgMatches};
use service::Repeat;

use super::account::AccountArgs;
use super::kind::KindArgs;
use super::placement::ServiceArgs;
use crate::exit::Failure;
#[cfg(target_os = "linux")]
use crate::service::{ResourceArgs, Settings, Wanted, check::CheckArgs};
use crate::settings::{Layer, NodeFlags, Span, places};

/// Runs a program on one machine at a time. If that machine fails, another one starts the program.
///
/// Run the same command on each machine. The machines elect one of them, which starts the program and stops it
/// before another machine may start it. The program gets the variables MQRAFT_FENCING_TOKEN, MQRAFT_TERM,
/// MQRAFT_NODE and MQRAFT_NAME.
///
/// With --auto, --data-dir or any other flag under "Node" except --id and --failover, this process is also a node
/// of the cluster. Otherwise it is a client of nodes that run separately.
#[derive(Args, Clone)]
#[command(next_help_heading = "Program")]
pub struct RunArgs {
    /// Name of the service and of its election. Of all machines that use the same name, one runs its program.
    /// Without it, a program that differs from the running one is refused [default: default]
    #[arg(long, value_name = "NAME")]
    pub(crate) name: Option<String>,
    /// Takes part in the cluster as a node, with the settings in the environment and in --config.
    #[arg(long)]
    pub(crate) node: bool,
    /// Shell command that cleans up after the program has stopped, before another machine may start it. It runs
    /// when this machine gives the service up, cannot renew its claim, or mqraft is killed. --grace limits its
    /// time.
    #[arg(long, value_name = "CMD")]
    pub(crate) on_demote: Option<OsString>,
    /// How long the program may take to exit after SIGTERM, before it is killed. By default, --failover shortens
    /// this time after a failure, and a unit or container gets its own stop timeout in a planned move [default: 5s]
    #[arg(long, value_name = "TIME")]
    pub(crate) grace: Option<Span>,
    /// How long this machine's claim to the service lasts without renewal. The other machines wait at most this
    /// long if it disappears [default: 14.5s with a grace of 5s, 22s with --on-demote]
    #[arg(long, value_name = "TIME")]
    pub(crate) ttl: Option<Span>,
    /// Exits when the program exits, with its exit code. Without this flag, the program is restarted.
    #[arg(long)]
    pub(crate) once: bool,
    /// The program and its arguments.
    #[arg(last = true, required_unless_present_any = ["on_promote", "unit", "container", "address"], value_name = "CMD")]
    #[arg(conflicts_with_all = ["unit", "container"])]
    pub(crate) command: Vec<OsString>,
    #[command(flatten)]
    pub(crate) kind: KindArgs,
    #[command(flatten)]
    pub(crate) account: AccountArgs,
    #[command(flatten)]
    pub(crate) service: ServiceArgs,
    #[cfg(target_os = "linux")]
    #[command(flatten)]
    pub(crate) checks: CheckArgs,
    #[cfg(target_os = "linux")]
    #[command(flatten)]
    pub(crate) resources: ResourceArgs,
    #[command(flatten)]
    pub(crate) flags: NodeFlags,
    /// Shuts down when stdin ends, so that a child process never outlives its parent.
    #[arg(long, hide = true)]
    pub(crate) until_stdin_closes: bool,
    /// The process of the node that runs this service for a section of its configuration.
    #[arg(long, hide = true)]
    pub(crate) child_of: Option<i32>,
    /// Why that node does not let the section run. It is only listed.
    #[arg(long, hide = true, requires = "child_of")]
    pub(crate) barred: Option<String>,
    /// Starts nothing, and prints a report on the section.
    #[arg(long, hide = true, requires = "child_of")]
    pub(crate) examine: bool,
    /// The section does not go through its node.
    #[arg(long, hide = true, requires = "child_of")]
    pub(crate) own_session: bool,
    /// Stdout is the buffer for the service's recent output.
    #[arg(long, hide = true, requires = "child_of")]
    pub(crate) log_buffer: bool,
    /// Whether `flags` named a password file, before they were merged with the other settings.
    #[arg(skip)]
    pub(crate) has_own_password: bool,
}

impl RunArgs {
    pub(crate) fn name(&self) -> &str {
        self.name.as_deref().unwrap_or("default")
    }

    /// The parser for the words after `mqraft run`.
    pub(crate) fn parser() -> Command {
        RunArgs::augment_args(Command::new("run").no_binary_name(true))
    }

    pub(crate) fn parse(arguments: &[OsString]) -> Result<RunArgs, clap::Error> {
        RunArgs::from_arg_matches(&RunArgs::parser().try_get_matches_from(arguments)?)
    }
}

#[cfg(target_os = "linux")]
impl RunArgs {
    /// Whether the section needs rights that only root can give to this process.
    pub(crate) fn exceeds_own_rights(&self) -> bool {
        self.account.reaches_out() || self.kind.is_outside() || self.resources.exceeds_own_rights()
    }

    /// These arguments, with the place and the checks of a section that has changed.
    pub(crate) fn revised(&self, arguments: &[OsString]) -> Result<RunArgs, Failure> {
        let new =
            RunArgs::parse(arguments).map_err(|error| Failure::usage(error.kind().to_string()))?;
        Ok(RunArgs {
            service: new.service,
            checks: new.checks,
            ..self.clone()
        })
    }

    /// How long the program and its demotion may take to end beside a node with these settings, and the resources that
    /// the service uses. Fails for times that do not fit together.
    pub(crate) fn demands(mut self, node: &Layer) -> Result<(Duration, Vec<String>), Failure> {
        let layer = std::mem::take(&mut self.flags).layer().over(node.clone());
        let settings = self.settings(&layer)?;
        Ok((settings.stopping_time()?, settings.used_resources()))
    }

    pub(crate) fn settings(self, layer: &Layer) -> Result<Settings, Failure> {
        let machine = layer.id.clone().unwrap_or_else(places::host_name);
        let mut candidacy = self.service.candidacy(&machine);
        candidacy.is_permanent = !self.once;
        let failover = layer
            .failover
            .as_ref()
            .map(|time| raft_over_mqtt::config::Failover::new(time.0));
        candidacy.has_check = self.checks.checks_program();
        candidacy.has_trial = !self.checks.sets_start() && self.kind.promote_timeout.is_none();
        candidacy.lacks_directory = !self.resources.has_files();
        candidacy.prepares = !self.resources.is_empty();
        self.resources.check(layer, candidacy.keeps_running)?;
        self.account.check(&self.resources)?;
        let mut checks = self.checks.resolve(layer, self.kind.is_outside())?;
        candidacy.silence = checks.silence();
        checks.require_links(self.resources.addresses(), layer);
        let settings = Settings {
            claim: Wanted::Election,
            is_unnamed: self.name.is_none(),
            name: self.name().to_owned(),
            node: machine,
            command: self.command,
            // The demotion is what ends a unit or a container.
            on_demote: self
                .on_demote
                .or(self.kind.is_outside().then(OsString::new)),
            on_event: self.service.on_event.clone(),
            private_output: self.service.private_output,
            blocks_on_failed_demotion: self.service.blocks_on_failed_demotion(&self.kind),
            kind: self.kind,
            resources: self.resources,
            stop_time: None,
            blocks_on_unconfirmed_stop: self.service.blocks_on_unconfirmed_stop(),
            candidacy: Some(candidacy),
            checks,
            failover: failover
                .transpose()?
                .map(raft_over_mqtt::config::Failover::time),
            grace: self.grace.map(|grace| grace.0),
            ttl: self.ttl.map(|ttl| ttl.0),
            repeat: if self.once {
                Repeat::UntilItEnds
            } else {
                Repeat::Always
            },
            key_file: layer.cluster_key_file.clone(),
            until_stdin_closes: self.until_stdin_closes,
            is_child_of_node: self.child_of.is_some(),
            revise: None,
            resolver: None,
        };
        Ok(settings.described(&self.account, &self.service.may_differ))
    }
}

#[cfg(not(target_os = "linux"))]
impl RunArgs {
    pub(crate) fn exceeds_own_rights(&self) -> bool {
        false
    }

    pub(crate) fn demands(self, _: &Layer) -> Result<(Duration, Vec<String>), Failure> {
        Err(Failure::usage("services run on Linux only"))
    }
}
