//! `mqraft join`.

use std::io::{self, IsTerminal};
use std::path::Path;

use clap::Args;
use daemon::exit::{Exit, Failure};
use daemon::settings::{self, Layer, places};
use doctor::Finding;
use raft_over_mqtt::error::DisconnectReason::{ConnectTimeout, Unreachable};

use super::broker::{self, Examined};
use super::invitation::{Invitation, Login, Tiebreaker};
use super::machine::{Machine, must_have_free_port};
use super::transcript::Transcript;
use super::{SharedArgs, membership, recommended};
use crate::commands::init;
use crate::commands::init::files::Files;
use crate::commands::init::section::SectionArgs;
use crate::commands::init::service::Copied;
use crate::context::Context;
use crate::status::statuses::ask_all;

const NO_NODE: &str = "no node of the cluster is running: this one will wait for them";

/// A folder that is never created. A clone is checked against it, so that its old files play no part.
const UNUSED: &str = ".unused";

/// Adds this machine to a cluster, or replaces a dead one: reads an invitation from the terminal or stdin, writes the
/// settings, starts the node, and waits until it votes.
#[derive(Args)]
pub(crate) struct Join {
    /// Joins as a witness: a third voter for two nodes, which serves no keys.
    #[arg(long)]
    witness: bool,
    #[command(flatten)]
    shared: SharedArgs,
}

impl Join {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        let SharedArgs {
            dir,
            flags,
            section,
            yes,
            install,
        } = self.shared;
        let mut transcript = Transcript::new(context.format);
        let flags = super::with_login(flags.layer(), &mut transcript)?;
        let installs = dir.is_none() && super::install::offer(install, !yes, &mut transcript)?;
        let mut machine = Machine::find(dir, self.witness, installs)?;
        let original = machine.original(&flags);
        let existing = if original.is_some() {
            transcript
                .say("this disk is a clone: joining sets its configuration and data aside")?;
            machine.treat_as_new(self.witness);
            None
        } else {
            machine.existing(&flags, &section)?
        };
        let invitation = read_invitation()?;
        let (layer, has_one_session) = match existing {
            Some(layer) => {
                must_be_member(&machine, &layer, &invitation)?;
                machine.keep(&layer, &mut transcript)?;
                let has_one_session = layer.one_session == Some(true);
                (layer, has_one_session)
            }
            None => {
                let examined = configure(
                    &machine,
                    flags,
                    &section,
                    &invitation,
                    original.as_ref(),
                    &mut transcript,
                )
                .await?;
                let has_one_session = examined.has(|it| matches!(it, Finding::OneSession));
                (settings::read_file(&machine.config)?, has_one_session)
            }
        };
        machine.start(&layer, &mut transcript)?;
        let mut document = machine.json(&layer);
        if machine.starts(&layer) && has_one_session {
            transcript.say("the broker allows each user one session, so this command cannot watch the node: run `mqraft status` as another user of the broker")?;
        } else if machine.starts(&layer) {
            transcript.say("waiting for the cluster to accept this machine")?;
            let joined = membership::await_vote(&machine, &layer).await?;
            joined
                .lines(&layer, machine.is_witness())
                .into_iter()
                .try_for_each(|line| transcript.say(line))?;
            joined.add_to(&mut document);
        }
        transcript.finish(document)
    }
}

fn read_invitation() -> Result<Invitation, Failure> {
    let stdin = io::stdin();
    if stdin.is_terminal() {
        eprintln!(
            "Paste the invitation from BEGIN to END, and press Enter.\n`mqraft invite` prints it on a machine of the cluster."
        );
    }
    let invitation = Invitation::read(stdin.lock());
    // The shell would run whatever was pasted after the invitation.
    #[cfg(target_os = "linux")]
    let _ = rustix::termios::tcflush(&stdin, rustix::termios::QueueSelector::IFlush);
    invitation
}

fn must_be_member(
    machine: &Machine,
    layer: &Layer,
    invitation: &Invitation,
) -> Result<(), Failure> {
    match Invitation::of(layer)?.is_same_cluster(invitation) {
        true => Ok(()),
        false => Err(Failure::new(
            Exit::Disk,
            format!(
                "{} is for another cluster, or has another cluster key. If only the key has changed, copy cluster.key from the inviting machine, and restart the node. To give this machine's data up, run `{} --force`, and then this again",
                machine.config.display(),
                machine.in_dir("leave")
            ),
        )),
    }
}

/// Checks that this machine can join, and writes its settings. A clone of `original` is reset in between.
async fn configure(
    machine: &Machine,
    mut flags: Layer,
    section: &SectionArgs,
    invitation: &Invitation,
    original: Option<&Layer>,
    transcript: &mut Transcript,
) -> Result<Examined, Failure> {
    let has_own_broker = flags.broker.is_some();
    if let Some(original) = original {
        flags.data_dir = flags.data_dir.or(original.data_dir.clone());
        if flags.id.is_none() && original.id == Some(places::host_name()) {
            return Err(Failure::new(
                Exit::Stopped,
                "this clone has the name of its original, and would replace it: give it another host name, or add --id NAME",
            ));
        }
    }
    let mut layer = merge(flags, invitation, machine.is_witness())?;
    if layer.has_loopback_broker() && !has_own_broker {
        transcript.say("warning: the invitation names the broker by a loopback address, which leads to this machine: if the broker runs on the inviting machine, add --broker with that machine's address")?;
    }
    let unplanned = layer.clone();
    let mut files = plan(machine, invitation, &mut layer, original.is_some())?;
    let is_same_login = invitation.login.is_some() && Login::of(&layer) == invitation.login;
    let mut trial = Layer {
        // The verdict will show whether the tiebreaker works.
        tiebreaker: None,
        ..files.preview(layer.clone())
    };
    if is_same_login {
        // Without a data directory, the doctor assumes that a node runs as this user, and spares its session.
        trial.data_dir = None;
    }
    let examined = Examined::of(&trial, transcript).await?;
    let fit = examined.must_be_fit(&trial, transcript);
    fit.map_err(|failure| with_login_hint(failure, &examined, &layer, invitation))?;
    if examined.has(|it| matches!(it, Finding::NameTaken)) {
        return Err(name_taken(&layer));
    }
    must_find_cluster(
        machine,
        &trial,
        layer.data_dir.as_deref().filter(|_| original.is_none()),
        machine.starts(&layer),
        transcript,
    )
    .await?;
    // A warning needs a clear margin, since this is one short measurement.
    let needed = recommended::failover(examined.election_timeout());
    if let Some(time) = layer.failover.filter(|time| 2 * time.0 < needed.0) {
        transcript.say(format!(
            "warning: this machine's link is too slow for a failover within {time}: set `failover = \"{needed}\"` on all machines"
        ))?;
    }
    if let Some(original) = original {
        files.check(&layer, section)?;
        machine.stop().await?;
        must_have_free_port(&layer)?;
        layer = unplanned;
        super::leave::reset(machine, original, &layer, transcript)?;
        files = plan(machine, invitation, &mut layer, false)?;
    }
    if machine.starts(&layer) {
        layer.proxy = broker::proxy_for_unit(&trial).await;
    }
    machine.write(&files, &layer, section, transcript)?;
    Ok(examined)
}

/// Plans the files, including the invitation's authority. A clone's plan only serves for the checks.
fn plan(
    machine: &Machine,
    invitation: &Invitation,
    layer: &mut Layer,
    is_clone: bool,
) -> Result<Files, Failure> {
    let unused = machine.dir.join(UNUSED);
    let (mut files, dir) = match is_clone {
        true => (Files::plan(&unused, layer, false, |_| false)?, &unused),
        false => (machine.plan(layer)?, &machine.dir),
    };
    if let (None, Some(pem)) = (&layer.ca, invitation.authority()?) {
        files.copies.push(Copied::of_authority(pem, dir, layer)?);
    }
    Ok(files)
}

/// The invitation's settings, with this machine's flags over them.
fn merge(flags: Layer, invitation: &Invitation, is_witness: bool) -> Result<Layer, Failure> {
    let shared = invitation.settings()?.tidied();
    let has_choice = flags.fence.is_some() || flags.tiebreaker.is_some();
    if invitation.tiebreaker == Some(Tiebreaker::Fence) && !has_choice && !is_witness {
        return Err(Failure::usage(
            "the cluster uses a fence command, and an invitation holds no command: add --fence with the one that switches the other machine off, or --tiebreaker none on a third machine",
        ));
    }
    let mut layer = flags.over(Layer {
        take_over_after: None,
        ..shared.clone()
    });
    if layer.is_broker_tiebreaker() || layer.fence.is_some() {
        layer.take_over_after = layer.take_over_after.or(shared.take_over_after);
    }
    init::with_defaults(layer)
}

/// Adds the remedy if the broker has refused this machine, and its login may be the cause.
fn with_login_hint(
    mut failure: Failure,
    examined: &Examined,
    layer: &Layer,
    invitation: &Invitation,
) -> Failure {
    let is_unreached = examined.has(|it| {
        matches!(
            it,
            Finding::NotConnected(Unreachable { .. } | ConnectTimeout { .. })
        )
    });
    let own = Login::of(layer);
    failure.message += &match (&invitation.login, &own) {
        _ if is_unreached => String::new(),
        (Some(Login::Certificate), None | Some(Login::User(_))) => {
            "\nThe inviting machine logs in with a certificate, and an invitation holds no login: add this machine's own with --cert FILE --key FILE".to_owned()
        }
        (Some(Login::User(_)), None) => {
            "\nThe inviting machine logs in with a user name, and an invitation holds no login: add this machine's own with --username NAME --password-file FILE".to_owned()
        }
        (Some(Login::User(theirs)), Some(Login::User(ours))) if theirs != ours => {
            "\nThis machine has a login of its own: check its --password-file, and that the broker gives it the same rights as the inviting machine".to_owned()
        }
        _ => String::new(),
    };
    failure
}

pub(super) fn name_taken(layer: &Layer) -> Failure {
    let id = layer.id.as_deref().unwrap_or_default();
    Failure::new(
        Exit::Stopped,
        format!(
            "a running machine of the cluster is called {id} too: give this one another host name, or add --id NAME. To replace that machine, switch it off first"
        ),
    )
}

/// Fails if the cluster has another key, if the data directory holds another cluster, or if no node answers although
/// this one is about to wait for its vote.
async fn must_find_cluster(
    machine: &Machine,
    layer: &Layer,
    data_dir: Option<&Path>,
    starts: bool,
    transcript: &mut Transcript,
) -> Result<(), Failure> {
    let client = match membership::connect(layer).await {
        // With only `direct://` addresses, there is nothing to connect to until a node runs.
        Err(_) if !starts && layer.broker_count() == 0 => return transcript.say(NO_NODE),
        connected => connected?,
    };
    let answers = ask_all(&client).await;
    let is_forming = !client.not_formed().is_empty();
    client.clone().close().await;
    let foreign = data_dir.filter(|dir| client.is_foreign_data_dir(dir));
    let mut failure = match answers {
        Ok(nodes) if nodes.iter().any(|it| Some(&it.node) == layer.id.as_ref()) => {
            return Err(name_taken(layer));
        }
        Err(failure) if !is_forming => failure,
        _ => {
            return foreign.map_or(Ok(()), |dir| {
                Err(old_data(
                    machine,
                    dir,
                    "another cluster, which could displace this one",
                ))
            });
        }
    };
    let survey = client.survey().await;
    if let Some(node) = survey.with_other_key().first() {
        return Err(Failure::new(
            Exit::Negative,
            format!(
                "{node} has another cluster key than the invitation: run `mqraft invite` there for a current one"
            ),
        ));
    }
    if let Some(cause) = survey.cause() {
        failure.explain(&cause);
    }
    match foreign {
        _ if starts => Err(failure),
        Some(dir) => Err(old_data(
            machine,
            dir,
            "a cluster, and no node is running that could confirm it to be this one",
        )),
        None => transcript.say(NO_NODE),
    }
}

pub(super) fn old_data(machine: &Machine, dir: &Path, what: &str) -> Failure {
    let (command, dir) = (machine.reset_command(dir), dir.display());
    Failure::new(
        Exit::Disk,
        format!(
            "the data directory {dir} holds {what}. To continue without that data, set it aside with `{command}`, and run this again"
        ),
    )
}
