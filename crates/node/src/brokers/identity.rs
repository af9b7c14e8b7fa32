//! Recognises brokers that are known to be clustered or bridged. No client can prove that a broker is neither.

use mqtt::Incoming;

/// A broker's description of itself in its `$SYS` topics.
#[derive(Debug)]
pub enum BrokerKind {
    /// A single process, of this product and version.
    OneProcess(String),
    /// This product lists one running node. It may belong to a cluster whose other nodes are down.
    OneNodeRunning(String),
    /// A cluster of this product.
    Clustered(String),
    /// The broker has this number of bridges.
    Bridged(usize),
    /// The broker does not describe itself, or its access list hides `$SYS`.
    Unknown,
}

/// The topics on which Mosquitto retains its version and the state of each bridge.
pub(super) const VERSION: &str = "$SYS/broker/version";
const BRIDGES: &str = "$SYS/broker/connection/+/state";

/// The topic on which EMQX retains the names of its nodes.
pub const EMQX_NODES: &str = "$SYS/brokers";

/// The topics for [`identify`]. Mosquitto withholds them silently unless its access list allows them.
pub const SYSTEM_TOPICS: [&str; 3] = [VERSION, BRIDGES, EMQX_NODES];

/// Returns the kind of broker, and then its bridges if it has any.
pub fn identify(kept: &[Incoming]) -> Vec<BrokerKind> {
    let said = |topic: &str| {
        let message = kept.iter().find(|message| message.topic == topic)?;
        Some(String::from_utf8_lossy(&message.payload).into_owned())
    };
    let short = |text: &str| status::short_line(text, 80);
    let mut findings = vec![match (said(VERSION), said(EMQX_NODES)) {
        (_, Some(nodes)) if nodes.contains(',') => {
            BrokerKind::Clustered(format!("EMQX with the nodes {}", short(&nodes)))
        }
        (Some(version), _) if version.starts_with("mosquitto") => {
            BrokerKind::OneProcess(short(&version))
        }
        (_, Some(_)) => BrokerKind::OneNodeRunning("EMQX".to_owned()),
        _ => BrokerKind::Unknown,
    }];
    let bridges = kept.iter().filter(|kept| kept.topic.ends_with("/state"));
    let bridges = bridges.count();
    findings.extend((bridges > 0).then_some(BrokerKind::Bridged(bridges)));
    findings
}
