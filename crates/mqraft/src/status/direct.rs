//! The direct paths between nodes, for `mqraft status`.

use std::collections::BTreeSet;

use raft_over_mqtt::Client;
use raft_over_mqtt::admin::NodeStatus;

/// The line that names them, with its end; nothing for a cluster in which no node may have any.
pub(crate) fn line(client: &Client, statuses: &[NodeStatus]) -> String {
    let (mut paths, mut without_setting) = (BTreeSet::new(), Vec::new());
    for NodeStatus { node, .. } in statuses {
        let Some(peers) = client.direct_peers(node) else {
            without_setting.push(node.as_str());
            continue;
        };
        let path = |peer: &String| format!("{} to {}", node.min(peer), node.max(peer));
        paths.extend(peers.iter().map(path));
    }
    if without_setting.len() == statuses.len() {
        return String::new();
    }
    let paths = match paths.is_empty() {
        true => format!("none{}", remedy(statuses, &without_setting)),
        false => Vec::from_iter(paths).join(", "),
    };
    crate::output::printable(&format!("direct paths: {paths}")) + "\n\n"
}

/// The cost and the remedy when no two of the nodes that are online are connected.
fn remedy(statuses: &[NodeStatus], without_setting: &[&str]) -> String {
    let remedy = match without_setting {
        [] if statuses.len() == 1 => "start the other machine".to_owned(),
        [] => "allow the port of --direct between the machines".to_owned(),
        names => format!("give {} the setting --direct too", names.join(" and ")),
    };
    format!(", so services may stop while the broker is away: {remedy}")
}
