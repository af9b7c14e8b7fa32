//! Implements `mqraft setup`, `invite` and `join`, which set up each machine with one command.
//!
//! `setup`, in this file, configures the first machine. `invite` prints what another machine needs
//! (see `invitation.rs`), and `join` configures that machine from it.
//!
//! The commands reuse the checks of `mqraft doctor`, the files of `mqraft init` and the verdict of
//! `mqraft status`. They check all that they can before writing a file, so a refused command
//! changes nothing.

mod broker;
pub(crate) mod invitation;
mod invite;
mod join;
mod machine;
mod membership;
mod recommended;
mod transcript;

use std::path::PathBuf;

use clap::Args;
use daemon::exit::{Exit, Failure};
use daemon::settings::{self, InitFlags, Layer, places};
use host::escape::for_shell;
use raft_over_mqtt::doctor::Finding;

use super::init;
use super::init::section::SectionArgs;
use crate::context::Context;
use broker::Examined;
use invitation::{Invitation, Login};
pub(crate) use invite::Invite;
pub(crate) use join::Join;
use machine::Machine;
use transcript::Transcript;

/// Sets up the first machine of a cluster: examines the broker, writes the recommended settings, starts the node, and
/// prints the invitation for the other machines.
#[derive(Args)]
pub(crate) struct Setup {
    /// URL of the MQTT broker, such as mqtt://broker.example
    #[arg(value_name = "BROKER", conflicts_with = "--broker")]
    url: Option<String>,
    #[command(flatten)]
    shared: SharedArgs,
}

/// The arguments of both `setup` and `join`.
#[derive(Args)]
struct SharedArgs {
    /// Asks no question. For `setup`, it confirms that the broker is a single process on another machine.
    #[arg(short, long)]
    yes: bool,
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
            dir,
            flags,
            section,
        } = self.shared;
        let mut flags = flags.layer();
        if let Some(url) = self.url {
            (flags.broker, flags.broker_from) = (Some(vec![url]), Some("BROKER".to_owned()));
        }
        let flags = flags.tidied();
        let machine = Machine::find(dir, false)?;
        let mut transcript = Transcript::new(context.format);
        let (layer, has_one_session) = match machine.existing(&flags, &section)? {
            Some(layer) => {
                machine.keep(&layer, &mut transcript)?;
                let has_one_session = layer.one_session == Some(true);
                (layer, has_one_session)
            }
            None => {
                let examined = configure(&machine, flags, &section, yes, &mut transcript).await?;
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

/// Examines the broker, chooses the settings, and writes them.
async fn configure(
    machine: &Machine,
    flags: Layer,
    section: &SectionArgs,
    yes: bool,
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
    must_be_first(&trial).await?;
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
        let why_not = match examined.why_no_tiebreaker() {
            _ if !is_undecided => Some("you have turned it off"),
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
async fn must_be_first(layer: &Layer) -> Result<(), Failure> {
    if layer.broker_count() == 0 {
        return Ok(());
    }
    let client = membership::connect(layer).await?;
    client.clone().close().await;
    let survey = client.survey().await;
    let others = Vec::from_iter(survey.with_other_key());
    let offline = survey
        .awaited_by(layer.id.as_deref().unwrap_or_default())
        .join(", ");
    match others.first() {
        None if offline.is_empty() => Ok(()),
        None => Err(Failure::new(
            Exit::Negative,
            format!(
                "this broker remembers a cluster called {}, whose data may still be on {offline}: switch that on, and run `mqraft invite` there and `mqraft join` here. For a separate cluster, add --cluster NAME. Only if all its machines were wiped, clear the broker's retained message, as with `mosquitto_pub -h BROKER -r -n -t {}`, and run this again",
                layer.cluster(),
                for_shell(&survey.leader_topic())
            ),
        )),
        Some(node) => Err(Failure::new(
            Exit::Negative,
            format!(
                "this broker already has a cluster called {}, with the node {node}: to add this machine, run `mqraft invite` there and `mqraft join` here. For a separate cluster, add --cluster NAME",
                layer.cluster()
            ),
        )),
    }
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
