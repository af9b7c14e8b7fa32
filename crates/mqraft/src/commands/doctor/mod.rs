//! Implements `mqraft doctor`, which checks whether a broker is suitable for a cluster.
//!
//! The checks themselves are in [`doctor`]. `words.rs` turns each finding into a
//! message and a remedy, and `mosquitto.rs` generates a Mosquitto configuration that passes them.
//! `service/` compares the settings with the limits of hosted brokers.

mod args;
mod mosquitto;
mod node;
mod sections;
mod service;
mod tiebreaker;
mod verdict;
mod words;

use std::time::Duration;

use daemon::exit::{Exit, Failure};
use daemon::settings::{Connection, Layer, Reader, Span, places};
use doctor::{Doctor, Finding, Report, Severity};
use host::interrupt::interrupted;
use raft_over_mqtt::Mqtt;
use serde_json::{Value, json};

use crate::context::Context;
use crate::output::{self, Format};
use args::BrokerKind;
pub(crate) use args::DoctorArgs;
use node::ELECTION_TIMEOUT;
use words::Words;

/// How long the examination of one broker may take, unless said otherwise.
const TIMEOUT: Duration = Duration::from_secs(15);

/// [`TIMEOUT`] with `--thorough`.
const THOROUGH_TIMEOUT: Duration = Duration::from_mins(1);

/// [`TIMEOUT`] for `setup` and `join`, which need all results also on a slow link.
const SETUP_TIMEOUT: Duration = Duration::from_mins(2);

impl DoctorArgs {
    pub(crate) async fn run(mut self, context: &Context) -> Result<(), Failure> {
        let format = context.format;
        let flags = std::mem::take(&mut self.node.flags).layer();
        match (self.print_acl, self.service) {
            (Some(BrokerKind::Mosquitto), _) => {
                mosquitto::print(context.settings(flags, Reader::Other)?, self, format)
            }
            (None, Some(name)) => {
                service::run(context.settings(flags, Reader::Other)?, name, format)
            }
            (None, None) => examine(context.settings(flags, Reader::Client)?, &self, format).await,
        }
    }
}

async fn examine(mut layer: Layer, args: &DoctorArgs, format: Format) -> Result<(), Failure> {
    let id = layer.id.clone().map_or_else(places::node_name, Ok)?;
    if layer.is_broker_tiebreaker() && layer.broker_count() > 1 {
        return Err(Failure::usage(
            "--tiebreaker broker trusts one broker, and several are given: use one broker, --fence, or a witness",
        ));
    }
    // The examination stands for the node, and takes care not to end its session.
    layer.is_own_client_id = true;
    let Connection {
        mqtt,
        prefix,
        cluster,
        keys,
        ..
    } = Connection::resolve(&layer)?;
    let mqtt = mqtt.only_brokers().ok_or_else(|| {
        Failure::usage("there is no broker to examine, only direct:// addresses: `mqraft status` shows the direct paths")
    })?;
    let words = Words::new(&prefix, &cluster, &id);
    let timeout = if args.thorough {
        THOROUGH_TIMEOUT
    } else {
        TIMEOUT
    };
    let mut reports = Vec::new();
    // An interrupted examination still removes its retained messages.
    let interrupted = interrupted()?;
    let mut stop = std::pin::pin!(async {
        let _ = interrupted.await;
    });
    for broker in mqtt.split() {
        let doctor = Doctor::new(broker, &prefix, &cluster, &id, keys.clone());
        let report = describe(doctor, &layer, timeout)
            .thorough(args.thorough)
            .force_login(args.force_login)
            .examine_until(stop.as_mut())
            .await?;
        if format == Format::Text {
            output::line(&words.report(&report))?;
        }
        let stopped = |finding: &Finding| matches!(finding, Finding::Interrupted);
        let ends = report.findings.iter().any(stopped);
        reports.push(report);
        if ends {
            break;
        }
    }
    if format == Format::Json {
        let brokers: Vec<Value> = reports.iter().map(|report| words.json(report)).collect();
        output::line(&json!({ "id": id, "brokers": brokers }).to_string())?;
    }
    verdict(&reports)
}

/// The URL of each broker of a node that is being set up, and a doctor for it.
pub(super) fn for_each_broker(layer: &Layer) -> Result<Vec<(String, Doctor)>, Failure> {
    let layer = Layer {
        is_own_client_id: true,
        ..layer.clone()
    };
    let Connection { mqtt, keys, .. } = Connection::resolve(&layer)?;
    let id = layer.id.as_deref().unwrap_or_default();
    let brokers = mqtt.only_brokers().into_iter().flat_map(Mqtt::split);
    let doctors = brokers.map(|broker| {
        let url = broker.url();
        let doctor = Doctor::new(broker, layer.prefix(), layer.cluster(), id, keys.clone());
        (url, describe(doctor, &layer, SETUP_TIMEOUT))
    });
    Ok(doctors.collect())
}

/// A finding and its remedy in one line.
pub(super) fn in_words(layer: &Layer, report: &Report, finding: &Finding) -> String {
    let id = layer.id.as_deref().unwrap_or_default();
    let said = Words::new(layer.prefix(), layer.cluster(), id).say(finding, &report.broker);
    match said.remedy {
        Some(remedy) => format!("{}; {remedy}", said.finding),
        None => said.finding,
    }
}

/// Gives the doctor the node's settings that decide how it uses the broker, and its default timeout.
fn describe(doctor: Doctor, layer: &Layer, timeout: Duration) -> Doctor {
    let doctor = match &layer.data_dir {
        Some(dir) => doctor.data_dir(dir),
        None => doctor,
    };
    let time = |span: Option<Span>| span.map(|span| span.0);
    let doctor = match (layer.election_timeout(), layer.heartbeat_interval()) {
        (None, None) => doctor,
        (timeout, heartbeat) => doctor.timing(timeout.unwrap_or(ELECTION_TIMEOUT), heartbeat),
    };
    let doctor = match time(layer.timeout) {
        Some(timeout) => doctor.timeout(timeout),
        None => doctor.timeout_or_longer(timeout),
    };
    doctor
        .one_session(layer.one_session == Some(true))
        .voters(layer.voters())
        .auto(layer.is_auto())
        .requests(layer.requests == Some(true))
        .mirror(layer.mirror.is_some())
        .tiebreaker(layer.is_broker_tiebreaker())
}

/// The exit code: 0 where nothing stands in a node's way, 1 where something does, 3 where no
/// broker let us in, 4 where it was not found out.
fn verdict(reports: &[Report]) -> Result<(), Failure> {
    let unreached =
        |report: &Report| matches!(report.findings.as_slice(), [Finding::NotConnected(_)]);
    if reports.iter().all(unreached) {
        return Err(Failure::new(
            Exit::Broker,
            "no broker accepted a connection",
        ));
    }
    match reports.iter().map(Report::severity).max() {
        Some(Severity::Fault) => Err(Failure::negative()),
        _ if reports.iter().all(Report::is_complete) => Ok(()),
        _ => Err(Failure::new(Exit::NoAnswer, "not examined to the end")),
    }
}
