//! Topics below the common name of a certificate, as node-raft-over-mqtt 1.2.1 has them.
//!
//! A prefix has rules that make it fit every broker. A common name has none, and the broker's access list may allow
//! no other topics. So a node uses a placeholder for a name that breaks the rules, and its sessions translate it.

use mqtt::PrefixMap;
use raft::Time;
use replica::{Name, Topics};

use crate::legacy::Legacy;

/// The level after the common name.
pub(crate) const CLUSTER: &str = "raft";

/// The prefix that the node uses. Its sessions replace it in every topic.
const PLACEHOLDER: &str = "(common name)";

/// `None` for a name that is a valid prefix, and for one that no topic can hold, which the node's start refuses.
pub(crate) fn prefix_map(name: &str) -> Option<PrefixMap> {
    let fits_a_topic = !name.contains(|c: char| matches!(c, '+' | '#') || c.is_control());
    (fits_a_topic && !is_prefix(name)).then(|| PrefixMap {
        local: PLACEHOLDER.to_owned(),
        remote: name.to_owned(),
    })
}

fn is_prefix(name: &str) -> bool {
    Name::new(CLUSTER).is_ok_and(|any| {
        Topics::new(name, &any).is_ok() && Legacy::new(name, name, any, 0, Time::default()).is_ok()
    })
}
