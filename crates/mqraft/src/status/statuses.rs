//! Asks all nodes for their status.

use std::time::Duration;

use daemon::exit::Failure;
use raft_over_mqtt::__private::AgreedSettings;
use raft_over_mqtt::Client;
use raft_over_mqtt::admin::{ClusterFacts, ClusterLevel, NodeStatus};
use raft_over_mqtt::presence::{AgreedMembers, AgreedRole};
use raft_over_mqtt::service::Services;

use super::service_table::now_ms;

/// How long to wait for nodes that may not be there, once the others have answered.
pub(crate) const STATUS_WAIT: Duration = Duration::from_millis(500);

/// How long to wait for the first answer. Over a mobile network a client that nodes do not know yet may need most of it.
pub(crate) const FIRST_WAIT: Duration = Duration::from_secs(3);

/// How long `nodes` and `status` wait for the agreed list, and then for the nodes in it that have not answered.
const AGREED_WAIT: Duration = Duration::from_secs(1);

/// The statuses of all nodes that are online; an error if there is none.
pub(crate) async fn ask_all(client: &Client) -> Result<Vec<NodeStatus>, Failure> {
    let timeout = client.timeout();
    let left = timeout.left();
    let (first, wait) = (FIRST_WAIT.min(left), STATUS_WAIT.min(left));
    let statuses = client.statuses_after_first(first, wait).await?;
    if statuses.is_empty() {
        return Err(Failure::unanswered(
            "no node answered",
            "check that nodes run, that --cluster, --prefix and the cluster key match theirs, and that the broker's access list lets this user ask them",
        ));
    }
    if timeout.follows_link()
        && let Some(wait) = wait_for_far_voters(client, &statuses).await
    {
        let again = client.statuses(client.status_wait(wait)).await?;
        if again.len() >= statuses.len() {
            return Ok(again);
        }
    }
    Ok(statuses)
}

/// Returns how long to wait in a second round, if a voter that has not answered is likely to be far away, not offline.
async fn wait_for_far_voters(client: &Client, near: &[NodeStatus]) -> Option<Duration> {
    let has_answered = |node: &String| near.iter().any(|status| status.node == *node);
    let (kv, left) = (client.kv(), client.timeout().left());
    if let Some(leader) = near.iter().find(|status| status.is_leader) {
        let answered = leader.voters.iter().filter(|it| has_answered(it)).count();
        if answered == leader.voters.len() {
            return None;
        }
        // The leader's lease shows that a majority is online.
        if 2 * answered <= leader.voters.len() {
            return Some(FIRST_WAIT.min(left));
        }
        // A lease is extended for a voter on a slow link.
        let agreed = kv.with_timeout_or_longer(STATUS_WAIT).settings().await;
        return (!agreed.ok()?.round_trip().is_zero()).then_some(STATUS_WAIT);
    }
    // Followers name a leader only while they hear it. A read shows that it is online, and measures the link to it.
    leader_of(near).filter(|(leader, _)| !has_answered(leader))?;
    kv.with_timeout_or_longer(left).settings().await.ok()?;
    Some(STATUS_WAIT)
}

/// The leader that the newest term's nodes name, and that term.
pub(crate) fn leader_of(statuses: &[NodeStatus]) -> Option<(String, u64)> {
    let named = statuses
        .iter()
        .filter_map(|status| Some((status.leader.clone()?, status.term)));
    named.max_by_key(|(_, term)| *term)
}

/// Like [`ask_all`], but also waits for nodes without a vote that are farther away than the voters.
///
/// Also returns the agreed list of online nodes, if a leader has answered.
pub(crate) async fn ask_all_listed(
    client: &Client,
) -> Result<(Vec<NodeStatus>, Option<AgreedMembers>), Failure> {
    let mut statuses = ask_all(client).await?;
    if !statuses.iter().any(|status| status.role == "leader") {
        return Ok((statuses, None));
    }
    let wait = || client.status_wait(AGREED_WAIT).min(client.timeout().left());
    let Ok((agreed, _)) = AgreedMembers::watch(&client.kv().with_timeout(wait())).await else {
        return Ok((statuses, None));
    };
    let without_vote = agreed
        .nodes
        .iter()
        .filter(|it| it.role != AgreedRole::Voter);
    let mut missing: Vec<&str> = without_vote.map(|node| node.name.as_str()).collect();
    missing.retain(|name| statuses.iter().all(|status| status.node != *name));
    if !missing.is_empty() {
        let mut answers = client.statuses_until(&missing, wait()).await?;
        statuses.extend(missing.iter().filter_map(|name| answers.remove(*name)));
        statuses.sort_by(|one, other| one.node.cmp(&other.node));
    }
    Ok((statuses, Some(agreed)))
}

/// The cluster's settings; `None` without a leader.
pub(crate) async fn settings(client: &Client) -> Option<AgreedSettings> {
    let kv = client.kv().with_timeout(client.status_wait(AGREED_WAIT));
    kv.settings().await.ok()
}

/// The facts for the verdict, and the services, given the nodes that have just answered.
pub(crate) async fn facts(
    client: &Client,
    statuses: &[NodeStatus],
) -> Result<(ClusterFacts, Option<Services>), Failure> {
    let mut facts = client.cluster_facts(statuses);
    if facts.verdict(now_ms()).level == ClusterLevel::Down {
        return Ok((facts, None));
    }
    let listed = services(client, statuses).await;
    facts.services = listed.as_ref().map(Services::list);
    client.await_paths(&mut facts).await?;
    Ok((facts, listed))
}

/// The services; `None` if no majority vouches for them. Only a leader that has answered is asked.
pub(crate) async fn services(client: &Client, statuses: &[NodeStatus]) -> Option<Services> {
    let (leader, _) = leader_of(statuses)?;
    let leader = statuses.iter().find(|status| status.node == leader)?;
    // A leader with a lease has a majority, which may be much farther from the broker than this client is.
    let wait = match leader.is_leader {
        true => FIRST_WAIT.max(client.timeout().left()),
        false => client.status_wait(AGREED_WAIT),
    };
    let kv = client.kv().with_timeout(wait);
    kv.watch_services().await.ok()
}
