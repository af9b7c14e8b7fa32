//! The flags and messages that the commands share which give an order for services.

use std::time::Duration;

use clap::Args;
use daemon::exit::{Exit, Failure};
use daemon::settings::{ConnectionArgs, Span};
use raft_over_mqtt::service::{OrderReport, Outcome, ServiceState};

use crate::output::printable;
use crate::status::service_table;

/// The flags of a command that gives an order.
#[derive(Args)]
pub(crate) struct Giving {
    /// How long to wait for the order to be carried out. If the time runs out, the exit code is 5, and the order
    /// stays in force.
    #[arg(long, value_name = "TIME", default_value = "5m")]
    wait: Span,
    /// Ends as soon as the cluster has stored the order.
    #[arg(long, conflicts_with = "wait")]
    no_wait: bool,
    #[command(flatten)]
    connection: ConnectionArgs,
}

impl Giving {
    /// The connection, and how long to wait; `None` with `--no-wait`.
    pub(super) fn into_parts(self) -> (ConnectionArgs, Option<Span>) {
        (self.connection, (!self.no_wait).then_some(self.wait))
    }
}

/// The failure of an order that takes longer than `--wait`.
pub(super) fn too_late(limit: Duration, lines: impl Iterator<Item = String>) -> Failure {
    let lead_in = format!("the order stands, but was not carried out within {limit:?}");
    Failure::new(
        Exit::OutcomeUnknown,
        joined([lead_in].into_iter().chain(lines), "; "),
    )
}

pub(super) fn joined(parts: impl Iterator<Item = String>, separator: &str) -> String {
    parts.collect::<Vec<_>>().join(separator)
}

/// The outcome of an order for one service.
pub(super) fn line(report: &OrderReport) -> String {
    let OrderReport { service, text, .. } = report;
    let needs_operator = matches!(service.state, ServiceState::Blocked | ServiceState::Down)
        || report.outcome == Outcome::Failed && service.files_behind.is_some();
    let remedy = match needs_operator && report.outcome != Outcome::Pending {
        true => format!(" ({})", service.remedy(service_table::now_ms())),
        false => String::new(),
    };
    printable(&format!("service {:?} {text}{remedy}", service.name))
}
