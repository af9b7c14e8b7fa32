//! `mqraft doctor --service NAME`: a cluster's settings against what an MQTT service publishes of its
//! limits. No connection is made.

mod check;
mod limits;
mod needs;

use std::fmt::Write as _;

use raft_over_mqtt::doctor::Severity;
use serde_json::{Map, Value, json};

use super::args::ServiceName;
use super::words::{line, severity};
use crate::exit::Failure;
use crate::output::{self, Format};
use crate::settings::Layer;

use check::{Verdict, check};
use limits::{READ, Service, Source};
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
    let (service, needs) = (service(name), Needs::of(layer)?);
    let verdicts = check(service, &needs);
    output::answer(
        format,
        || text(service, &needs, &verdicts),
        || document(service, &needs, &verdicts),
    )?;
    match verdicts.iter().any(|said| said.severity == Severity::Fault) {
        true => Err(Failure::negative()),
        false => Ok(()),
    }
}

fn text(service: &Service, needs: &Needs, verdicts: &[Verdict]) -> String {
    let (name, nodes, root) = (service.name, needs.nodes, &needs.root);
    let mut text = format!(
        "{name} for {nodes} nodes of {root}, by the limits published until {READ}; no connection was made\n"
    );
    let mut sources: Vec<&Source> = Vec::new();
    for said in verdicts {
        let mut finding = said.finding.clone();
        for source in &said.sources {
            let known = sources.iter().position(|known| known == source);
            let at = known.unwrap_or_else(|| {
                sources.push(source);
                sources.len() - 1
            });
            let _ = write!(finding, " [{}]", at + 1);
        }
        let _ = writeln!(text, "{}", line(said.severity, &finding));
        if let Some(remedy) = &said.remedy {
            let _ = writeln!(text, "{:10}-> {remedy}", "");
        }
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
        let sources = said.sources.iter();
        let sources: Vec<Value> = sources
            .map(|source| json!({ "title": source.title, "url": source.url }))
            .collect();
        let mut object = Map::new();
        object.insert("check".to_owned(), said.check.into());
        object.insert("severity".to_owned(), severity(said.severity).into());
        object.insert("finding".to_owned(), said.finding.clone().into());
        object.insert("remedy".to_owned(), said.remedy.clone().into());
        object.insert("sources".to_owned(), sources.into());
        if let Value::Object(data) = said.data.clone() {
            object.extend(data);
        }
        Value::Object(object)
    });
    let worst = verdicts.iter().map(|said| said.severity).max();
    json!({
        "service": service.name,
        "nodes": needs.nodes,
        "severity": severity(worst.unwrap_or(Severity::Fine)),
        "findings": findings.collect::<Vec<Value>>(),
    })
}
