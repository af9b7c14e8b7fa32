//! Implements `mqraft setup`, `invite` and `join`, which set up each machine with one command.
//!
//! `setup`, in this file, configures the first machine. `invite` prints what another machine needs
//! (see `invitation.rs`), and `join` configures that machine from it. `leave` undoes either.
//!
//! The commands reuse the checks of `mqraft doctor`, the files of `mqraft init` and the verdict of
//! `mqraft status`. They check all that they can before writing a file, so a refused command
//! changes nothing.

mod broker;
mod install;
pub(crate) mod invitation;
mod invite;
mod join;
mod leave;
mod machine;
mod membership;
mod recommended;
mod transcript;

use std::io::{self, IsTerminal};
use std::path::PathBuf;

use clap::Args;
use daemon::exit::{Exit, Failure};
use daemon::service::config::query;
use daemon::settings::{self, InitFlags, Layer, places};
use doctor::{AsTiebreaker, Finding};
use host::escape::for_shell;
use raft_over_mqtt::__private::holds_cluster;

use super::init;
use super::init::section::SectionArgs;
use super::question::require_yes;
use super::service_file::ConfigFile;
use crate::context::Context;
use crate::status::statuses::ask_all;
use broker::Examined;
use invitation::{Invitation, Login};
pub(crate) use invite::Invite;
pub(crate) use join::Join;
pub(crate) use leave::Leave;
use machine::Machine;
use transcript::Transcript;

/// Sets up the first machine of a cluster: examines the broker, writes the recommended settings, starts the node, and
/// prints the invitation for the other machines.
#[derive(Args)]
pub(crate) struct Setup {
    /// URL of the MQTT broker, such as mqtt://broker.example
    #[arg(value_name = "BROKER", conflicts_with = "--broker")]
    url: Option<String>,
    /// Confirms that all machines of an earlier cluster were wiped, and clears what the broker remembers of it.
    #[arg(long)]
    start_anew: bool,
    /// Confirms that this disk was moved from another machine, and is not a clone.
    #[arg(long, conflicts_with = "start_anew")]
    moved: bool,
    #[command(flatten)]
    shared: SharedArgs,
}

/// The arguments of both `setup` and `join`.
#[derive(Args)]
struct SharedArgs {
    /// Asks no question. For `setup`, it confirms that the broker is a single process.
    #[arg(short, long)]
    yes: bool,
    /// Installs the program, the user `mqraft` and the systemd units, unless a package has done so.
    #[arg(long, conflicts_with = "dir")]
    install: bool,
    /// Writes the configuration to this directory, and starts nothing [default: /etc/mqraft for root, else
    /// ~/.config/mqraft]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    #[command(flatten)]
    flags: InitFlags,
    #[command(flatten)]
    section: SectionArgs,
}

impl Setup {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        let SharedArgs {
            yes,
            install,
            dir,
            flags,
            section,
        } = self.shared;
        let mut flags = flags.layer();
        if let Some(url) = self.url {
            (flags.broker, flags.broker_from) = (Some(vec![url]), Some("BROKER".to_owned()));
        }
        let mut transcript = Transcript::new(context.format);
        let flags = with_login(flags, &mut transcript)?;
        let installs = dir.is_none() && install::offer(install, !yes, &mut transcript)?;
        let machine = Machine::find(dir, false, installs)?;
        match machine.original(&flags) {
            Some(original) if self.moved => must_be_offline(&machine, &original).await?,
            Some(_) => return Err(daemon::hardware::refusal(&machine.config)),
            None => {}
        }
        let (layer, has_one_session) = match machine.existing(&flags, &section)? {
            Some(mut layer) => {
                if self.start_anew {
                    layer = make_founder(&machine, &layer, &mut transcript).await?;
                }
                machine.keep(&layer, &mut transcript)?;
                let has_one_session = layer.one_session == Some(true);
                (layer, has_one_session)
            }
            None => {
                let examined = configure(
                    &machine,
                    flags,
                    &section,
                    yes,
                    self.start_anew,
                    &mut transcript,
                )
                .await?;
                (
                    settings::read_file(&machine.config)?,
                    examined.has(|it| matches!(it, Finding::OneSession)),
                )
            }
        };
        let invitation = Invitation::of(&layer)?;
        machine.start(&layer, &mut transcript)?;
        // On such a broker, a client would disconnect the node.
        if machine.starts(&layer) && !has_one_session {
            membership::await_vote(&machine, &layer).await?;
        }
        if cfg!(feature = "http") {
            transcript.print(&dashboard(&machine, &layer))?;
        }
        let text = invitation.to_text();
        transcript.print(&format!("\n{}\n\n{text}", next_step(&invitation, &layer)))?;
        let mut document = machine.json(&layer);
        document["invitation"] = text.into();
        transcript.finish(document)
    }
}

/// Adds the login from the environment. Other variables may be meant for another cluster, so they only get a warning.
fn with_login(flags: Layer, transcript: &mut Transcript) -> Result<Layer, Failure> {
    let (login, ignored) = settings::login_from_env();
    if !ignored.is_empty() {
        let names = ignored.join(", ");
        transcript.say(format!(
            "warning: this command ignores {names}: use flags instead"
        ))?;
    }
    Ok(flags.over(login).tidied())
}

/// Fails if the node that this disk belongs to is running elsewhere.
async fn must_be_offline(machine: &Machine, original: &Layer) -> Result<(), Failure> {
    // A moved disk has to start without the broker too.
    let Ok(client) = membership::connect(original).await else {
        return Ok(());
    };
    let nodes = ask_all(&client).await.unwrap_or_default();
    client.close().await;
    let runs_here = query::process(&machine.config).await.is_some();
    match nodes
        .iter()
        .find(|it| Some(&it.node) == original.id.as_ref())
    {
        Some(it) if !runs_here => Err(Failure::new(
            Exit::Stopped,
            format!(
                "{} is running on another machine, so this disk is a clone: run `{}`",
                it.node,
                machine.in_dir("join")
            ),
        )),
        _ => Ok(()),
    }
}

/// Lets a machine from `join` that has lost its data create a cluster, with its key and services. Returns the new settings.
async fn make_founder(
    machine: &Machine,
    layer: &Layer,
    transcript: &mut Transcript,
) -> Result<Layer, Failure> {
    let leave = machine.in_dir("leave");
    let refusal = Failure::new(
        Exit::Disk,
        format!("this machine is set up already: first run `{leave}`"),
    );
    if !layer.is_auto() || machine.is_witness() || holds_cluster(&machine::data_dir(layer)) {
        return Err(refusal);
    }
    let file = ConfigFile::at(machine.config.clone())?;
    let as_founder = |line: &str| match Layer::from_toml(line) {
        Ok(it) if it.join == Some(true) && layer.auto.is_some() => String::new(),
        Ok(it) if it.join == Some(true) => line.replacen("join", "auto", 1),
        _ if line.contains(init::ABOUT_JOIN) => String::new(),
        _ => line.to_owned(),
    };
    let text: String = file.text.split_inclusive('\n').map(as_founder).collect();
    if layer.broker_count() > 0 {
        let client = membership::connect(layer).await?;
        client.clone().close().await;
        client.forget(None).await?;
    }
    machine.stop().await?;
    file.apply(&text, false, "nothing was changed").await?;
    transcript.say("this machine creates an empty cluster, and the others will join it")?;
    settings::read_file(&machine.config)
}

/// Examines the broker, chooses the settings, and writes them.
async fn configure(
    machine: &Machine,
    flags: Layer,
    section: &SectionArgs,
    yes: bool,
    start_anew: bool,
    transcript: &mut Transcript,
) -> Result<Examined, Failure> {
    if flags.broker.is_none() {
        return Err(Failure::usage(
            "a broker is required, as in `mqraft setup mqtt://broker.example`",
        ));
    }
    if flags.join == Some(true) {
        return Err(Failure::usage(
            "`mqraft setup` is for the first machine: on the others, run `mqraft join`",
        ));
    }
    let mut layer = init::with_defaults(flags)?;
    let files = machine.plan(&mut layer)?;
    let is_undecided = layer.tiebreaker.is_none() && layer.fence.is_none();
    let mut trial = files.preview(layer.clone());
    if is_undecided && layer.broker_count() == 1 {
        trial.tiebreaker = Some("broker".to_owned());
    }
    // The examination writes below the cluster's topics, so it comes second.
    must_be_first(machine, &trial, !yes, start_anew).await?;
    let examined = Examined::of(&trial, transcript).await?;
    examined.must_be_fit(&layer, transcript)?;
    if examined.has(|it| matches!(it, Finding::NameTaken)) {
        return Err(join::name_taken(&layer));
    }
    layer
        .failover
        .get_or_insert(recommended::failover(examined.election_timeout()));
    if !layer.is_broker_tiebreaker() && layer.fence.is_none() {
        if is_undecided && examined.why_no_tiebreaker().is_none() {
            examined.warn_of_tiebreaker(&trial, transcript)?;
        }
        let is_local = examined.has(|it| matches!(it, Finding::Tiebreaker(AsTiebreaker::Local)));
        let is_single =
            examined.has(|it| matches!(it, Finding::Tiebreaker(AsTiebreaker::OneProcess(_))));
        let why_not = match examined.why_no_tiebreaker() {
            _ if !is_undecided => Some("you have turned it off"),
            None if is_local && is_single => None,
            None if is_local && !yes && !io::stdin().is_terminal() => Some(
                "the broker does not say that it is a single process, which --yes would confirm",
            ),
            None if yes || recommended::ask_for_tiebreaker(&layer)? => None,
            None => Some("you have answered no"),
            found => found,
        };
        match why_not {
            None => layer.tiebreaker = Some("broker".to_owned()),
            Some(why) => transcript.say(format!(
                "no tiebreaker, because {why}: you need a third machine to fail over, which may be a witness (`mqraft join --witness`)"
            ))?,
        }
    }
    recommended::complete(&mut layer);
    if machine.starts(&layer) {
        layer.proxy = broker::proxy_for_unit(&trial).await;
    }
    machine.write(&files, &layer, section, transcript)?;
    Ok(examined)
}

/// Fails if the broker shows a cluster of this name with another key, as when `setup` is run on each machine, or
/// again on one that has a new disk.
async fn must_be_first(
    machine: &Machine,
    layer: &Layer,
    may_ask: bool,
    start_anew: bool,
) -> Result<(), Failure> {
    if layer.broker_count() == 0 {
        return Ok(());
    }
    let client = membership::connect(layer).await?;
    client.clone().close().await;
    let (survey, cluster) = (client.survey().await, layer.cluster());
    let online = survey.with_other_key().pop_first();
    let offline = survey
        .awaited_by(layer.id.as_deref().unwrap_or_default())
        .join(", ");
    let found = match &online {
        None if offline.is_empty() && !start_anew => return Ok(()),
        None => format!(
            "this broker remembers a cluster called {cluster}, whose data may still be on {offline}: switch that on, and"
        ),
        Some(node) => format!(
            "this broker already has a cluster called {cluster}, with the node {node}: to add this machine,"
        ),
    };
    let found = format!(
        "{found} run `mqraft invite` there and `mqraft join` here. For a separate cluster, add --cluster NAME"
    );
    match start_anew {
        true => {}
        false if may_ask && online.is_none() && io::stdin().is_terminal() => {
            eprintln!("{}", crate::status::report::fitted(&found));
            require_yes("Start anew, because all its machines were wiped?")?;
        }
        false => {
            return Err(Failure::new(
                Exit::Negative,
                format!("{found}. Only if all its machines were wiped, add --start-anew"),
            ));
        }
    }
    let dir = machine::data_dir(layer);
    if client.is_foreign_data_dir(&dir) {
        return Err(join::old_data(machine, &dir, "an earlier cluster"));
    }
    Ok(client.forget(None).await?)
}

fn dashboard(machine: &Machine, layer: &Layer) -> String {
    let command = machine.command("ui");
    match machine.starts(layer) {
        true => format!(
            "\nTo open the dashboard, run `{command}` here, or this on your own computer:\n  ssh -tL 7373:127.0.0.1:7373 {} sudo {command}",
            for_shell(&places::host_name())
        ),
        false => format!("\nOpen the dashboard:\n  {command}"),
    }
}

fn next_step(invitation: &Invitation, layer: &Layer) -> String {
    let login = match invitation.login {
        Some(Login::User(_)) => {
            "\nIt holds no login, so give `mqraft join` --username NAME --password-file FILE."
        }
        Some(Login::Certificate) => {
            "\nIt holds no login, so give `mqraft join` --cert FILE --key FILE."
        }
        None => "",
    };
    let address = match layer.has_loopback_broker() {
        true => {
            "\nOther machines cannot reach the broker at a loopback address, so give\n`mqraft join` --broker with an address of this machine."
        }
        false => "",
    };
    format!(
        "On each other machine, run `mqraft join` and paste this invitation.\nKeep it secret, like a password. `mqraft invite` prints it again.{login}{address}"
    )
}
