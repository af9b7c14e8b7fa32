//! Asking a cluster how it is.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;
use std::time::Duration;

use raft_over_mqtt::{
    AgreedMembers, AgreedNode, AgreedRole, Client, Error, NodeStatus, Remote, Timeout,
};
use serde_json::{Value, json};

use crate::cli::Format;
use crate::exit::{Exit, Failure};
use crate::health::{self, Answers, Condition};
use crate::output;
use crate::settings::Connection;

/// How long to wait for nodes that may not be there, once the others have answered.
const STATUS_WAIT: Duration = Duration::from_millis(500);

/// How long to wait for the first answer. Over a mobile network a client that nodes do not know yet may need most of it.
const FIRST_WAIT: Duration = Duration::from_secs(3);

/// How often `leader --watch` looks.
const WATCH_INTERVAL: Duration = Duration::from_millis(250);

/// How many commit times a command takes to connect, to be admitted and to have its answer.
const COMMAND_COMMITS: u32 = 5;

/// A shorter commit time may be a busy moment of this machine.
const SLOW_COMMIT: Duration = Duration::from_millis(400);

/// The commit time that this command measured when it connected.
static COMMIT_TIME: OnceLock<Duration> = OnceLock::new();

pub(crate) async fn connect(connection: Connection) -> Result<Remote, Failure> {
    let Connection {
        mqtt,
        prefix,
        cluster,
        keys,
        timeout,
    } = connection;
    let remote = Remote::connect(mqtt, &prefix, &cluster, keys, timeout).await?;
    COMMIT_TIME.get_or_init(|| remote.commit_time());
    Ok(remote)
}

/// An error of a request, with what the cluster said of itself meanwhile.
pub(crate) fn explain(remote: &Remote, error: Error) -> Failure {
    let mut failure = Failure::from(error);
    if failure.exit == Exit::NoAnswer
        && let Some(waits) = remote.not_formed().iter().next()
    {
        failure.message = health::not_formed(Some(waits));
    }
    failure.with_disconnect(remote.last_disconnect())
}

/// A failure for want of an answer, in the words of a node that misses a majority, if one does.
pub(crate) async fn for_want_of_a_quorum(connection: Connection, mut failure: Failure) -> Failure {
    if let Some(advice) = too_short(connection.timeout) {
        failure.message += &advice;
        return failure;
    }
    // The command's own time is over: nodes that are there answer within a moment.
    let moment = Timeout::overall(2 * STATUS_WAIT);
    let connection = Connection {
        timeout: match connection.timeout.follows_link() {
            true => moment.or_longer(),
            false => moment,
        },
        ..connection
    };
    let statuses = statuses(connection).await.unwrap_or_default();
    let troubles = statuses.into_iter().filter_map(|status| status.trouble);
    if let Some(trouble) = { troubles }.find(|trouble| trouble.starts_with("no quorum")) {
        failure.message = trouble;
    }
    failure
}

/// Names a timeout that the user has set too short for the link.
fn too_short(timeout: Timeout) -> Option<String> {
    let commit_time = COMMIT_TIME.get().filter(|time| **time >= SLOW_COMMIT)?;
    let (set, least) = (timeout.limit(), COMMAND_COMMITS * *commit_time);
    let (round_trip, enough) = (commit_time.as_millis() / 2, (2 * least).as_secs() + 1);
    let advice = format!(
        "; --timeout {set:?} is too short for a round trip of {round_trip} ms to the broker, {enough}s would do"
    );
    (!timeout.follows_link() && set < least).then_some(advice)
}

/// Shows all nodes and the verdict. With `check` the exit code has the verdict too.
pub(crate) async fn status(
    connection: Connection,
    check: bool,
    format: Format,
) -> Result<(), Failure> {
    let client = client(connection).await?;
    let timeout = client.timeout();
    let statuses = ask_all(&client, timeout).await?;
    let leader = leader_of(&statuses).map(|(leader, _)| leader);
    // Only the cluster's state tells learners from observers.
    let asks = format == Format::Text && statuses.iter().any(|status| status.role == "learner");
    let agreed = match asks {
        true => agreed(&client, timeout).await,
        false => None,
    };
    let not_formed = client.not_formed();
    client.close().await;
    let answers = Answers {
        statuses: &statuses,
        leader: leader.as_deref(),
        not_formed: &not_formed,
    };
    let verdict = answers.verdict();
    output::answer(
        format,
        || health::page(&answers, agreed.as_ref()),
        || {
            json!({
                "verdict": verdict.condition.as_str(),
                "reason": verdict.reason,
                "leader": leader,
                "nodes": statuses.iter().map(status_json).collect::<Vec<_>>(),
            })
        },
    )?;
    match verdict.condition {
        Condition::Degraded | Condition::Down if check => Err(Failure::negative()),
        _ => Ok(()),
    }
}

pub(crate) async fn leader(connection: Connection, format: Format) -> Result<(), Failure> {
    let statuses = statuses(connection).await?;
    output::line(&leader_line(&statuses, format))?;
    match leader_of(&statuses) {
        Some(_) => Ok(()),
        None => Err(Failure::negative()),
    }
}

/// Prints the leader, and each new one, until interrupted.
pub(crate) async fn watch_leader(connection: Connection, format: Format) -> Result<(), Failure> {
    let client = client(connection).await?;
    let mut newest = 0;
    let mut shown = None;
    loop {
        let statuses = client.statuses_after_first(FIRST_WAIT, STATUS_WAIT).await?;
        if let Some(line) = newest_leader_line(&statuses, &mut newest, format)
            && shown.as_ref() != Some(&line)
        {
            output::line(&line)?;
            shown = Some(line);
        }
        client.leader_changed(WATCH_INTERVAL).await?;
    }
}

/// [`leader_line`]; `None` if the leader that nodes name is of an older term than `newest`, the last one shown: a
/// leader that was cut off may still believe in itself.
fn newest_leader_line(statuses: &[NodeStatus], newest: &mut u64, format: Format) -> Option<String> {
    if let Some((_, term)) = leader_of(statuses) {
        if term < *newest {
            return None;
        }
        *newest = term;
    }
    Some(leader_line(statuses, format))
}

pub(crate) async fn members(connection: Connection, format: Format) -> Result<(), Failure> {
    let client = client(connection).await?;
    let timeout = client.timeout();
    let statuses = ask_all(&client, timeout).await?;
    let members = members_of(&statuses);
    // Without a leader no node tells what is agreed; the nodes that answered are shown all the same.
    let agreed = agreed(&client, timeout).await;
    client.close().await;
    let text = || {
        let head = ["node", "role", "online"].map(str::to_owned).to_vec();
        let row = |member: &Member| {
            let role = role_of(member, agreed.as_ref());
            let online = if member.present { "yes" } else { "no" };
            vec![member.node.clone(), role.to_owned(), online.to_owned()]
        };
        let rows = std::iter::once(head).chain(members.iter().map(row));
        let mut text = output::table(&rows.collect::<Vec<_>>());
        if let Some(agreed) = &agreed {
            text += &format!("\n\nagreed at revision {}\n", agreed.revision);
            let head = ["node", "role", "metric", "tags"]
                .map(str::to_owned)
                .to_vec();
            let rows = std::iter::once(head).chain(agreed.nodes.iter().map(agreed_row));
            text += &output::table(&rows.collect::<Vec<_>>());
        }
        with_problems(text, &statuses)
    };
    let json = || {
        let member = |m: &Member| json!({ "node": m.node, "voter": m.voter, "present": m.present });
        let agreed = agreed.as_ref().map(|agreed| {
            let nodes: Vec<Value> = agreed.nodes.iter().map(agreed_json).collect();
            json!({ "revision": agreed.revision, "nodes": nodes })
        });
        json!({ "members": members.iter().map(member).collect::<Vec<_>>(), "agreed": agreed })
    };
    output::answer(format, text, json)?;
    Ok(())
}

/// How long `nodes` and `status` wait for what is agreed, once nodes have answered.
const AGREED_WAIT: Duration = Duration::from_secs(1);

async fn agreed(client: &Client, timeout: Timeout) -> Option<AgreedMembers> {
    let wait = client.status_wait(AGREED_WAIT).min(timeout.left());
    let kv = client.kv().with_timeout(wait);
    let agreed = AgreedMembers::watch(&kv).await.ok();
    agreed.map(|(members, _)| members)
}

/// A client of the cluster, with the time that the connection's settings give it.
pub(crate) async fn client(connection: Connection) -> Result<Client, Failure> {
    let client = connection.client(connection.timeout).await?;
    COMMIT_TIME.get_or_init(|| client.kv().commit_time());
    Ok(client)
}

fn agreed_row(node: &AgreedNode) -> Vec<String> {
    let tags: Vec<String> = node.tags.iter().map(|(k, v)| format!("{k}={v}")).collect();
    vec![
        node.name.to_string(),
        node.role.as_str().to_owned(),
        health::shown_metric(node.metric.is_set().then(|| node.metric.value())),
        tags.join(" "),
    ]
}

fn agreed_json(node: &AgreedNode) -> Value {
    let tags: BTreeMap<&str, &str> = node.tags.iter().collect();
    json!({
        "node": node.name.as_str(),
        "role": node.role.as_str(),
        "metric": node.metric.value(),
        "has_metric": node.metric.is_set(),
        "tags": tags,
    })
}

/// Prints the nodes that the cluster has agreed on, and every change, until interrupted.
pub(crate) async fn watch_members(connection: Connection, format: Format) -> Result<(), Failure> {
    let kv = client(connection).await?.kv();
    loop {
        let (members, mut changes) = AgreedMembers::watch(&kv).await?;
        for node in &members.nodes {
            tell_change(
                members.revision,
                "is there",
                node.name.as_str(),
                Some(node),
                format,
            )?;
        }
        loop {
            let change = match changes.next().await {
                Ok(change) => change,
                // More has changed than is kept: all of it is told anew.
                Err(Error::Compacted { .. }) => break,
                Err(error) => return Err(error.into()),
            };
            let what = match (&change.node, change.arrived) {
                (None, _) => "departed",
                (Some(_), true) => "arrived",
                (Some(_), false) => "changed",
            };
            let node = change.node.as_ref();
            tell_change(change.revision, what, change.name.as_str(), node, format)?;
        }
    }
}

fn tell_change(
    revision: u64,
    what: &str,
    name: &str,
    node: Option<&AgreedNode>,
    format: Format,
) -> Result<(), Failure> {
    let text = || {
        let mut line = format!("{revision} {name} {what}");
        for word in node
            .into_iter()
            .flat_map(|node| agreed_row(node).split_off(1))
        {
            if !word.is_empty() {
                line = line + " " + &word;
            }
        }
        line
    };
    let json = || {
        let mut event = node.map_or_else(|| json!({ "node": name }), agreed_json);
        event["revision"] = revision.into();
        event["event"] = what.into();
        event
    };
    output::answer(format, text, json)
}

fn role_of(member: &Member, agreed: Option<&AgreedMembers>) -> &'static str {
    let named = |node: &&AgreedNode| node.name.as_str() == member.node;
    let node = agreed.and_then(|agreed| agreed.nodes.iter().find(named));
    match (node.map(|node| node.role), member.voter) {
        (Some(AgreedRole::Witness), _) => "witness",
        (_, true) => "voter",
        (Some(AgreedRole::Learner), false) => "learner",
        (_, false) => "observer",
    }
}

struct Member {
    node: String,
    voter: bool,
    present: bool,
}

/// The voters, and the other nodes that answered. A voter that lost its disk is another node under the
/// old name: it stands there as an observer, and beside it the voter, which is gone.
fn members_of(statuses: &[NodeStatus]) -> Vec<Member> {
    // The node whose log has come furthest knows the newest configuration.
    let newest = statuses.iter().max_by_key(|status| status.applied_index);
    let voters: BTreeSet<&String> = newest.iter().flat_map(|status| &status.voters).collect();
    let votes = |status: &NodeStatus| voters.contains(&status.node) && health::can_vote(status);
    let present: BTreeSet<(&String, bool)> = statuses
        .iter()
        .map(|status| (&status.node, votes(status)))
        .collect();
    let voting = voters.iter().map(|voter| (*voter, true)).collect();
    let member = |(node, voter): &(&String, bool)| Member {
        node: (*node).clone(),
        voter: *voter,
        present: present.contains(&(*node, *voter)),
    };
    present.union(&voting).map(member).collect()
}

pub(crate) async fn statuses(connection: Connection) -> Result<Vec<NodeStatus>, Failure> {
    let client = client(connection).await?;
    let statuses = ask_all(&client, client.timeout()).await;
    client.close().await;
    statuses
}

/// The statuses of all nodes that are there, of which there is one at least.
async fn ask_all(client: &Client, timeout: Timeout) -> Result<Vec<NodeStatus>, Failure> {
    let left = timeout.left();
    let (first, wait) = (FIRST_WAIT.min(left), STATUS_WAIT.min(left));
    let statuses = client.statuses_after_first(first, wait).await?;
    if statuses.is_empty() {
        return Err(Failure::new(
            Exit::NoAnswer,
            "no node answered: check that nodes run, that --cluster, --prefix and the key are theirs, and that the broker's access list lets this user ask them",
        ));
    }
    match timeout.follows_link() && lacks_voters(&statuses) {
        true => with_far_voters(client, statuses).await,
        false => Ok(statuses),
    }
}

/// Whether nodes name a leader that has not answered, or a leader has, and a minority of its voters has not.
fn lacks_voters(statuses: &[NodeStatus]) -> bool {
    let has_answered = |node: &&String| statuses.iter().any(|status| status.node == **node);
    statuses.iter().any(|status| {
        let answered = status.voters.iter().filter(has_answered).count();
        let lacks_a_minority = answered < status.voters.len() && 2 * answered > status.voters.len();
        let lacks_leader = status.leader.iter().any(|leader| !has_answered(&leader));
        (status.is_leader && lacks_a_minority) || lacks_leader
    })
}

/// Asks once more if the cluster's lease shows that some voter is on a slow link.
async fn with_far_voters(
    client: &Client,
    near: Vec<NodeStatus>,
) -> Result<Vec<NodeStatus>, Failure> {
    // Followers name a leader only while they hear it, so one that has not answered is far away.
    let has_leader = near.iter().any(|status| status.role == "leader");
    let wait = if has_leader {
        STATUS_WAIT
    } else {
        client.timeout().left()
    };
    let members = client.kv().with_timeout_or_longer(wait).members().await;
    let round_trip = members.map_or(Duration::ZERO, |members| members.settings.round_trip());
    if round_trip.is_zero() {
        return Ok(near);
    }
    let all = client.statuses(client.status_wait(STATUS_WAIT)).await?;
    Ok(if all.len() > near.len() { all } else { near })
}

/// The leader that the newest term's nodes name, and that term.
fn leader_of(statuses: &[NodeStatus]) -> Option<(String, u64)> {
    let named = statuses
        .iter()
        .filter_map(|status| Some((status.leader.clone()?, status.term)));
    named.max_by_key(|(_, term)| *term)
}

fn leader_line(statuses: &[NodeStatus], format: Format) -> String {
    let leader = leader_of(statuses);
    let name = leader.as_ref().map(|(name, _)| name);
    let exclusive = statuses
        .iter()
        .any(|status| status.is_leader && Some(&status.node) == name);
    match format {
        Format::Text => name.cloned().unwrap_or_else(|| "none".to_owned()),
        Format::Json => {
            let term = leader.as_ref().map(|(_, term)| term);
            json!({ "leader": name, "term": term, "is_leader": exclusive }).to_string()
        }
    }
}

/// A table, and below it the problems that nodes report.
fn with_problems(table: String, statuses: &[NodeStatus]) -> String {
    [vec![table], health::problems(statuses)]
        .concat()
        .join("\n")
}

fn status_json(status: &NodeStatus) -> Value {
    // They come in the order of their keys.
    let voters: BTreeSet<&String> = status.voters.iter().collect();
    json!({
        "node": status.node,
        "role": status.role,
        "term": status.term,
        "leader": status.leader,
        "metric": status.metric_if_set().unwrap_or_default(),
        "has_metric": status.metric_if_set().is_some(),
        "last_index": status.last_index,
        "commit_index": status.commit_index,
        "applied_index": status.applied_index,
        "applied_digest": status.applied_digest,
        "revision": status.revision,
        "voters": voters,
        "is_leader": status.is_leader,
        "version": status.version,
        "trouble": status.trouble,
    })
}

#[cfg(test)]
mod tests {
    use raft_over_mqtt::NodeKey;

    use super::*;

    fn status(node: &str, term: u64, leader: Option<&str>) -> NodeStatus {
        NodeStatus {
            node: node.to_owned(),
            key: NodeKey::from_bytes([0; 16]),
            role: "follower".to_owned(),
            term,
            leader: leader.map(str::to_owned),
            metric: 0.0,
            last_index: 0,
            commit_index: 0,
            applied_index: 0,
            applied_digest: 0,
            revision: 0,
            voters: Vec::new(),
            is_leader: false,
            version: String::new(),
            incarnation: [0; 16],
            trouble: None,
            keys: None,
        }
    }

    #[test]
    fn a_watcher_takes_the_word_of_any_node_but_no_older_leader() {
        let mut newest = 0;
        let mut line =
            |statuses: &[NodeStatus]| newest_leader_line(statuses, &mut newest, Format::Text);
        // The leader's own answer may be late.
        assert_eq!(line(&[status("b", 2, Some("a"))]).as_deref(), Some("a"));
        assert_eq!(line(&[status("b", 3, None)]).as_deref(), Some("none"));
        assert_eq!(line(&[status("b", 3, Some("c"))]).as_deref(), Some("c"));
        assert_eq!(line(&[status("a", 2, Some("a"))]), None);
        assert_eq!(line(&[]).as_deref(), Some("none"));
    }
}
