//! What an operator has to look at, each with what mends it.

use raft_over_mqtt::Status;
use serde_json::{Value, json};

use super::nodes::Nodes;

/// From which share of its limit on the state is said to be nearly full.
const NEARLY_FULL: f64 = 0.9;

/// How well the cluster is, in a word and a sentence.
pub(super) fn verdict(nodes: &Nodes, has_problems: bool) -> (&'static str, String) {
    let (voters, online) = (nodes.voters.len(), nodes.voters_online());
    let quorum = voters / 2 + 1;
    let count = format!("{online} of {voters} voters online");
    match &nodes.leader {
        _ if !nodes.is_connected => ("down", "no broker is reachable from here".to_owned()),
        _ if nodes.own.is_none() && nodes.statuses.is_empty() => {
            ("down", "no node answers".to_owned())
        }
        _ if voters == 0 => ("down", "the cluster is not formed yet".to_owned()),
        _ if online < quorum => (
            "down",
            format!("no quorum, {count}: writes are unavailable"),
        ),
        None if nodes.is_electing => ("degraded", format!("the leader is changing, {count}")),
        None => (
            "down",
            format!("no leader, {count}: writes are unavailable"),
        ),
        Some(_) if online == quorum && online < voters => (
            "degraded",
            format!("{count}: if another fails, writes stop"),
        ),
        Some(_) if online < voters || has_problems => ("degraded", count),
        Some(_) => ("ok", count),
    }
}

/// `own`: the status of this process's node; `full`: how full the state is, where that is known; `doctor`: the
/// command that examines the brokers.
pub(super) fn problems(
    nodes: &Nodes,
    own: Option<&Status>,
    full: Option<f64>,
    doctor: &str,
) -> Vec<Value> {
    if !nodes.is_connected {
        // Whatever was known of the others may have changed.
        return vec![json!({
            "text": "no broker is reachable from here",
            "remedy": "check that it runs; the doctor says what is wrong, given the login and the cluster key of this process",
            "command": doctor,
        })];
    }
    if let Some(cause) = &nodes.silence {
        return vec![json!({ "text": "no node answers", "remedy": cause })];
    }
    let told = told(nodes, own).into_iter().map(|(text, names)| {
        // What to do about it stands behind the colon.
        let (what, remedy) = text.split_once(": ").unwrap_or((&text, ""));
        json!({ "text": format!("{}: {what}", names.join(", ")), "remedy": remedy })
    });
    let offline = nodes.voters.iter().filter(|voter| !nodes.is_online(voter));
    let offline = offline.map(|voter| {
        let text = format!("voter {voter} is offline");
        match nodes.leader {
            _ if nodes.stopped.contains(voter) => json!({
                "text": format!("voter {voter} was stopped"),
                "remedy": "its vote is missing until it is started again",
            }),
            Some(_) => json!({
                "text": text,
                "remedy": "start it again; if it is lost for good, give its vote to another node",
                "command": format!("mqraft member replace {voter} NEW"),
            }),
            // Without a leader no member can be changed.
            None => json!({ "text": text, "remedy": "start it again" }),
        }
    });
    let full = full.filter(|share| *share >= NEARLY_FULL).map(|share| {
        json!({
            "text": format!("the state is {:.0} % full", share * 100.0),
            "remedy": "delete keys that are no longer needed",
            "command": "mqraft delete --all PREFIX",
        })
    });
    told.chain(offline).chain(full).collect()
}

/// What nodes report, each with the names of those that do.
fn told(nodes: &Nodes, own: Option<&Status>) -> Vec<(String, Vec<String>)> {
    let own = own.and_then(|status| Some((nodes.own.clone()?, status.trouble.clone()?)));
    let others = nodes.statuses.iter();
    let others = others.filter(|(name, _)| nodes.own.as_ref() != Some(name));
    let others = others.filter_map(|(name, status)| Some((name.clone(), status.trouble.clone()?)));
    let mut told: Vec<(String, Vec<String>)> = Vec::new();
    for (name, text) in own.into_iter().chain(others) {
        match told.iter_mut().find(|(other, _)| *other == text) {
            Some((_, names)) => names.push(name),
            None => told.push((text, vec![name])),
        }
    }
    told
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(online: &[&str], leader: Option<&str>) -> Nodes {
        let mut nodes = Nodes {
            voters: ["a", "b", "c"].map(str::to_owned).into(),
            own: Some("a".to_owned()),
            is_connected: true,
            leader: leader.map(str::to_owned),
            ..Nodes::default()
        };
        nodes.seen = online.iter().map(|name| (*name).to_owned()).collect();
        nodes
    }

    #[test]
    fn a_remedy_is_one_that_can_work() {
        let degraded = nodes(&["b"], Some("a"));
        let found = problems(&degraded, None, None, "");
        assert_eq!(found[0]["command"], "mqraft member replace c NEW");
        assert_eq!(verdict(&degraded, true).0, "degraded");
        // Without a majority no vote can be moved.
        let down = nodes(&[], None);
        let found = problems(&down, None, None, "");
        assert_eq!(found.len(), 2);
        assert!(
            found.iter().all(|problem| problem["command"].is_null()),
            "{found:?}"
        );
        assert_eq!(verdict(&down, true).0, "down");
        let electing = Nodes {
            is_electing: true,
            stopped: ["c".to_owned()].into(),
            ..nodes(&["b"], None)
        };
        assert_eq!(verdict(&electing, true).0, "degraded");
        assert_eq!(
            problems(&electing, None, None, "")[0]["text"],
            "voter c was stopped"
        );
        // Without a broker nothing is said of the others.
        let cut_off = Nodes {
            is_connected: false,
            ..nodes(&[], None)
        };
        assert_eq!(problems(&cut_off, None, None, "").len(), 1);
        let rows = cut_off.rows();
        assert_eq!(
            (&rows["a"]["online"], &rows["b"]["online"]),
            (&true.into(), &Value::Null)
        );
    }
}
