//! `mqraft member`.

use clap::Subcommand;
use daemon::exit::{Exit, Failure};
use daemon::settings::ConnectionArgs;
use raft_over_mqtt::Client;
use raft_over_mqtt::admin::{Change, Member, MemberOperation, Members};
use serde_json::{Value, json};

use crate::context::Context;
use crate::output;

/// Lists and changes the members: the nodes that belong to the cluster, online or not.
///
/// If two members share a name, add `#` and the start of the node id that `member list` shows:
/// gw-3#b03e.
#[derive(Subcommand)]
pub(crate) enum MemberCommand {
    /// Lists the members as the leader knows them.
    List {
        #[command(flatten)]
        connection: ConnectionArgs,
    },
    /// Adds a running node, started without --voters, as a voter, once it is up to date.
    Add {
        /// The node.
        node: String,
        /// Adds it as a learner: a member that holds the state and has no vote.
        #[arg(long)]
        learner: bool,
        /// Adds it as a witness; it must run as `mqraft witness`.
        #[arg(long)]
        witness: bool,
        #[command(flatten)]
        connection: ConnectionArgs,
    },
    /// Makes a learner a voter.
    Promote {
        /// The node.
        node: String,
        #[command(flatten)]
        connection: ConnectionArgs,
    },
    /// Makes a voter a learner; a cluster formed with `--auto` gives it a vote again.
    Demote {
        /// The node.
        node: String,
        #[command(flatten)]
        connection: ConnectionArgs,
    },
    /// Removes a member, also from its services; its process stops. A leader transfers leadership first.
    Remove {
        /// The node.
        node: String,
        #[command(flatten)]
        connection: ConnectionArgs,
    },
    /// Replaces a member by another node in one change.
    Replace {
        /// The member to replace.
        node: String,
        /// The new member [default: the node of the same name that lost its disk]
        by: Option<String>,
        #[command(flatten)]
        connection: ConnectionArgs,
    },
}

impl MemberCommand {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        let connect = async |flags| context.client(flags).await.map(Client::with_one_deadline);
        let members = match self {
            MemberCommand::List { connection } => {
                connect(connection).await?.admin().members().await?
            }
            MemberCommand::Add {
                node,
                learner,
                witness,
                connection,
            } => {
                let (client, who) = (connect(connection).await?, node.clone());
                let added = change(&client, vec![MemberOperation::Add { who, witness }]).await?;
                match learner {
                    true => added,
                    false => change(&client, vec![MemberOperation::Promote(node)]).await?,
                }
            }
            MemberCommand::Promote { node, connection } => {
                change(
                    &connect(connection).await?,
                    vec![MemberOperation::Promote(node)],
                )
                .await?
            }
            MemberCommand::Demote { node, connection } => {
                change(
                    &connect(connection).await?,
                    vec![MemberOperation::Demote(node)],
                )
                .await?
            }
            MemberCommand::Remove { node, connection } => {
                let client = connect(connection).await?;
                let member = expect_member(&client.admin().members().await?, &node)?.clone();
                let node = full_name(&member);
                let members = change(&client, vec![MemberOperation::Remove(node.clone())]).await?;
                if member.heard && context.format == output::Format::Text {
                    daemon::log::raw_line(&format!(
                        "warning: {} was running, and may join again if it is restarted, as systemd does by itself. To stop it for good, run `mqraft leave` there",
                        member.name
                    ));
                }
                retire(&client, &node, &members).await?;
                members
            }
            MemberCommand::Replace {
                node,
                by,
                connection,
            } => replace(&connect(connection).await?, node, by).await?,
        };
        output::answer(
            context.format,
            || table(&members),
            || members_json(&members),
        )
    }
}

/// Brings the new member up to date, then promotes it and removes the old member in one change.
async fn replace(client: &Client, node: String, by: Option<String>) -> Result<Members, Failure> {
    let members = client.admin().members().await?;
    let old = expect_member(&members, &node)?;
    let old = full_name(old);
    let witness = members
        .members
        .iter()
        .any(|member| full_name(member) == old && member.witness);
    // By default the node that lost its disk: same name, new node id.
    let name = by.unwrap_or_else(|| node.split('#').next().unwrap_or(&node).to_owned());
    let who = name.clone();
    let added = change(client, vec![MemberOperation::Add { who, witness }]).await?;
    let new = added.members.iter().filter(|member| !member.voter);
    let new = new
        .filter(|member| member.name == name || is_called(&name, member))
        .map(full_name)
        // In a pair the old member has lost its vote to the tiebreaker.
        .find(|new| *new != old);
    let Some(new) = new else {
        let mut named = added
            .members
            .iter()
            .filter(|member| is_called(&name, member));
        if let (Some(member), None) = (named.next(), named.next())
            && full_name(member) == old
        {
            return Err(refused(match member.heard {
                true => format!("{name} has its vote and is online: there is nothing to replace"),
                false => format!(
                    "{name} has a vote and is offline, and no other node of that name is online: start it, with an \
                     empty data directory if its own is lost, and try again"
                ),
            }));
        }
        return Err(refused(format!(
            "{name} has a vote already: there is nothing to replace; `mqraft member remove {old}` removes the old member"
        )));
    };
    let promote = MemberOperation::Promote(new);
    let mut operations = vec![MemberOperation::Remove(old.clone())];
    // A single voter can transfer leadership only to a node that already votes.
    if added.members.iter().filter(|member| member.voter).count() == 1 {
        change(client, vec![promote]).await?;
    } else {
        operations.insert(0, promote);
    }
    let members = change(client, operations).await?;
    retire(client, &old, &members).await?;
    Ok(members)
}

/// Takes a former member out of its services, unless a member of the same name remains.
pub(super) async fn retire(
    client: &Client,
    full_name: &str,
    members: &Members,
) -> Result<(), Failure> {
    let name = full_name
        .rsplit_once('#')
        .map_or(full_name, |(name, _)| name);
    if members
        .members
        .iter()
        .any(|it| it.name == name && !it.leaving)
    {
        return Ok(());
    }
    let retired = client.kv().retire_machine(name).await;
    retired.map(drop).map_err(|error| {
        let why = format!(
            "{name} is no member any more, but services may still list it ({error}): run `mqraft service remove NAME --machine {name}` for each"
        );
        Failure::new(Exit::OutcomeUnknown, why)
    })
}

pub(super) async fn change(
    client: &Client,
    members: Vec<MemberOperation>,
) -> Result<Members, Failure> {
    let settings = None;
    Ok(client.admin().change(Change { members, settings }).await?)
}

fn expect_member<'a>(members: &'a Members, who: &str) -> Result<&'a Member, Failure> {
    let found: Vec<&Member> = members
        .members
        .iter()
        .filter(|member| is_called(who, member))
        .collect();
    match found.as_slice() {
        [] => Err(refused(format!("there is no member {who}"))),
        [member] => Ok(member),
        several => {
            // If exactly one of the members with this name is offline, it is the one meant.
            let gone: Vec<&&Member> = several.iter().filter(|member| !member.heard).collect();
            match gone.as_slice() {
                [member] => Ok(member),
                _ => {
                    let all = several.iter().map(|m| full_name(m));
                    let all: Vec<String> = all.collect();
                    Err(refused(format!(
                        "{who} is ambiguous: write {}",
                        all.join(" or ")
                    )))
                }
            }
        }
    }
}

fn is_called(who: &str, member: &Member) -> bool {
    match who.split_once('#') {
        None => member.name == who,
        Some((name, digits)) => {
            (name.is_empty() || member.name == name)
                && !digits.is_empty()
                && format!("{:032x}", member.key.0).starts_with(digits)
        }
    }
}

/// The name and node id, as in `gw-3#b03e41c7`.
pub(super) fn full_name(member: &Member) -> String {
    format!("{}#{}", member.name, short_id(member))
}

/// The first digits of the node id.
fn short_id(member: &Member) -> String {
    format!("{:032x}", member.key.0)[..8].to_owned()
}

fn refused(message: String) -> Failure {
    Failure::new(Exit::Negative, message)
}

fn table(members: &Members) -> String {
    let head = ["node", "id", "role", "status", "log"].map(str::to_owned);
    let row = |member: &Member| {
        let role = match (member.voter, member.witness) {
            (true, true) => "witness",
            (true, false) => "voter",
            (false, true) => "learner (witness)",
            (false, false) => "learner",
        };
        let status = match (member.leaving, member.heard, member.caught_up) {
            (true, ..) => "leaving",
            (_, false, _) => "unreachable",
            (_, _, false) => "catching up",
            _ if member.name == members.leader => "leader",
            _ => "ok",
        };
        vec![
            member.name.clone(),
            short_id(member),
            role.to_owned(),
            status.to_owned(),
            member.match_index.to_string(),
        ]
    };
    let rows = std::iter::once(head.to_vec()).chain(members.members.iter().map(row));
    output::table(&rows.collect::<Vec<_>>())
}

fn members_json(members: &Members) -> Value {
    let member = |member: &Member| {
        json!({
            "node": member.name,
            "key": short_id(member),
            "voter": member.voter,
            "witness": member.witness,
            "leaving": member.leaving,
            "heard": member.heard,
            "caught_up": member.caught_up,
            "match_index": member.match_index,
        })
    };
    json!({
        "leader": members.leader,
        "index": members.index,
        "members": members.members.iter().map(member).collect::<Vec<_>>(),
    })
}
