//! Recognises brokers that are known to be clustered or bridged. No client can prove that a broker is neither.

use mqtt::Incoming;

use crate::doctor::AsTiebreaker;

/// Where Mosquitto retains its version and the state of each bridge, and EMQX the names of its nodes.
const VERSION: &str = "$SYS/broker/version";
const BRIDGES: &str = "$SYS/broker/connection/+/state";
pub(crate) const EMQX_NODES: &str = "$SYS/brokers";

/// The topics for [`identify`]. Mosquitto withholds them silently unless its access list allows them.
pub(crate) const SYSTEM_TOPICS: [&str; 3] = [VERSION, BRIDGES, EMQX_NODES];

/// Returns the kind of broker, and then its bridges if it has any.
pub(crate) fn identify(kept: &[Incoming]) -> Vec<AsTiebreaker> {
    let said = |topic: &str| {
        let message = kept.iter().find(|message| message.topic == topic)?;
        Some(String::from_utf8_lossy(&message.payload).into_owned())
    };
    let short = |text: &str| service::short_line(text, 80);
    let mut findings = vec![match (said(VERSION), said(EMQX_NODES)) {
        (_, Some(nodes)) if nodes.contains(',') => {
            AsTiebreaker::Clustered(format!("EMQX with the nodes {}", short(&nodes)))
        }
        (Some(version), _) if version.starts_with("mosquitto") => {
            AsTiebreaker::OneProcess(short(&version))
        }
        (_, Some(_)) => AsTiebreaker::OneNodeRunning("EMQX".to_owned()),
        _ => AsTiebreaker::Unknown,
    }];
    let bridges = kept.iter().filter(|kept| kept.topic.ends_with("/state"));
    let bridges = bridges.count();
    findings.extend((bridges > 0).then_some(AsTiebreaker::Bridged(bridges)));
    findings
}
