//! Implements `mqraft doctor --service NAME`, which checks settings against a hosted broker's
//! limits.
//!
//! It makes no connection. `needs.rs` derives the cluster's requirements from its settings,
//! `limits.rs` lists the limits that providers publish, and `check.rs` compares the two.

mod check;
mod limits;
mod needs;

use std::fmt::Write as _;

use daemon::exit::Failure;
use daemon::settings::Layer;
use doctor::Severity;
use serde_json::{Value, json};

use super::args::ServiceName;
use super::verdict::{Source, Verdict, severity};
use crate::output::{self, Format};
use check::check;
use limits::{READ, Service};
use needs::Needs;

fn service(name: ServiceName) -> &'static Service {
    match name {
        ServiceName::AwsIot => &limits::AWS_IOT,
        ServiceName::AzureEventGrid => &limits::AZURE_EVENT_GRID,
        ServiceName::HivemqCloud => &limits::HIVEMQ_CLOUD,
        ServiceName::EmqxServerless => &limits::EMQX_SERVERLESS,
        ServiceName::EmqxDedicated => &limits::EMQX_DEDICATED,
    }
}

/// Checks the settings against the service's limits: exit code 1 if something has to change.
pub(super) fn run(layer: Layer, name: ServiceName, format: Format) -> Result<(), Failure> {
    let is_tiebreaker = layer.is_broker_tiebreaker();
    let (service, needs) = (service(name), Needs::of(layer)?);
    let mut verdicts = check(service, &needs);
    if is_tiebreaker {
        verdicts.push(super::tiebreaker::clustered(service.name).rated(Severity::Fault));
    }
    output::answer(
        format,
        || text(service, &needs, &verdicts),
        || document(service, &needs, &verdicts),
    )?;
    Failure::unless(verdicts.iter().all(|said| said.severity < Severity::Fault))
}

fn text(service: &Service, needs: &Needs, verdicts: &[Verdict]) -> String {
    let (name, nodes, root) = (service.name, needs.nodes, &needs.root);
    let mut text = format!(
        "{name} for {nodes} nodes of {root}, by the limits published until {READ}; no connection was made\n"
    );
    let mut sources: Vec<&Source> = Vec::new();
    for said in verdicts {
        let mut footnotes = String::new();
        for source in &said.sources {
            let known = sources.iter().position(|known| known == source);
            let at = known.unwrap_or_else(|| {
                sources.push(source);
                sources.len() - 1
            });
            let _ = write!(footnotes, " [{}]", at + 1);
        }
        let _ = writeln!(text, "{}", said.text(&footnotes));
    }
    let faults = verdicts
        .iter()
        .filter(|said| said.severity == Severity::Fault);
    text += match faults.count() {
        0 => "these settings fit\n",
        _ => "these settings do not fit\n",
    };
    for (at, Source { title, url }) in sources.iter().enumerate() {
        let _ = writeln!(text, "[{}] {title}\n    {url}", at + 1);
    }
    text.truncate(text.trim_end().len());
    text
}

fn document(service: &Service, needs: &Needs, verdicts: &[Verdict]) -> Value {
    let findings = verdicts.iter().map(|said| {
        let source = |source: &&Source| json!({ "title": source.title, "url": source.url });
        let mut object = said.json();
        object["sources"] = said.sources.iter().map(source).collect();
        object
    });
    let worst = verdicts.iter().map(|said| said.severity).max();
    json!({
        "service": service.name,
        "nodes": needs.nodes,
        "severity": severity(worst.unwrap_or(Severity::Fine)),
        "findings": findings.collect::<Vec<Value>>(),
    })
}
