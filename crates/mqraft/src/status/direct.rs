//! The direct paths between nodes, for `mqraft status`.

use std::collections::BTreeSet;

use raft_over_mqtt::{Client, NodeStatus};

/// The line that names them, with its end; nothing for a cluster in which no node may have any.
pub(crate) fn line(client: &Client, statuses: &[NodeStatus]) -> String {
    let (mut paths, mut is_in_use) = (BTreeSet::new(), false);
    for NodeStatus { node, .. } in statuses {
        let Some(peers) = client.direct_peers(node) else {
            continue;
        };
        is_in_use = true;
        let path = |peer: &String| format!("{} to {}", node.min(peer), node.max(peer));
        paths.extend(peers.iter().map(path));
    }
    let paths = match (is_in_use, paths.is_empty()) {
        (false, _) => return String::new(),
        (true, true) => "none".to_owned(),
        (true, false) => Vec::from_iter(paths).join(", "),
    };
    crate::output::printable(&format!("direct paths: {paths}")) + "\n\n"
}
