//! The services on the dashboard, and what they add to its verdict.

use raft_over_mqtt::ServiceStatus;
use serde_json::{Value, json};

/// How many services the verdict names.
const MAX_NAMED: usize = 3;

#[derive(Debug, Default)]
pub(super) struct Services {
    /// As last heard of.
    pub(super) list: Vec<ServiceStatus>,
    /// Whether the list was read since the page was opened.
    pub(super) is_current: bool,
}

impl Services {
    /// The services, those with a fault first.
    pub(super) fn json(&self) -> Value {
        let mut list: Vec<_> = self.list.iter().collect();
        list.sort_by_key(|service| !service.state.is_fault());
        let tile = |service: &ServiceStatus| {
            let mut tile = json!(service);
            tile["fault"] = service.state.is_fault().into();
            tile["works"] = service.state.works().into();
            tile["history_revision"] = service.history_revision.into();
            tile
        };
        list.into_iter().map(tile).collect()
    }

    /// The cluster's verdict, with the services in it. `is_known`: a majority vouches for the list.
    pub(super) fn verdict(
        &self,
        (level, text): (&'static str, String),
        is_known: bool,
    ) -> (&'static str, String) {
        if self.list.is_empty() || level == "down" {
            return (level, text);
        }
        if !is_known {
            return ("unknown", format!("the services are unknown; {text}"));
        }
        let faults = self.list.iter().filter(|it| it.state.is_fault());
        let faults = faults.map(|it| format!("service {} is {}", it.name, it.state));
        // The tile has the cause.
        let risk = |it: &ServiceStatus| {
            Some(format!(
                "service {} {}",
                it.name,
                it.problems.first()?.split(": ").next()?
            ))
        };
        let risks = self.list.iter().filter_map(risk);
        match (named(faults.collect()), named(risks.collect())) {
            (Some(faults), _) => ("down", format!("{faults}; {text}")),
            (None, Some(risks)) => ("degraded", format!("{risks}; {text}")),
            (None, None) => (level, text),
        }
    }
}

fn named(mut findings: Vec<String>) -> Option<String> {
    let more = findings.len().saturating_sub(MAX_NAMED);
    if more > 0 {
        findings.truncate(MAX_NAMED);
        findings.push(format!("and {more} more"));
    }
    (!findings.is_empty()).then(|| findings.join(", "))
}
