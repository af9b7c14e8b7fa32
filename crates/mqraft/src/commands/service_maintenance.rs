//! `mqraft service restart`, `pause` and `resume`.

use daemon::exit::{Exit, Failure};
use daemon::settings::Span;
use raft_over_mqtt::service::{Maintenance, Outcome};
use serde_json::json;

use super::service_order::{Giving, line, too_late};
use crate::context::Context;
use crate::output::{self, printable};

pub(super) async fn maintain(
    context: &Context,
    name: &str,
    order: Maintenance,
    giving: Giving,
) -> Result<(), Failure> {
    let (connection, wait) = giving.into_parts();
    let mut given = context.kv(connection).await?.maintain(name, order).await?;
    if let Some(Span(limit)) = wait {
        let Ok(settled) = tokio::time::timeout(limit, given.settled()).await else {
            return Err(too_late(limit, given.report().into_iter().map(line)));
        };
        settled?;
    }
    let report = given.report();
    if let Some(failed) = report.filter(|it| it.outcome == Outcome::Failed) {
        return Err(Failure::new(Exit::Negative, line(failed)));
    }
    let stored = || printable(&format!("the order for service {name:?} is stored"));
    let services: Vec<_> = report.iter().map(|it| &it.service).collect();
    output::answer(
        context.format,
        || report.map_or_else(stored, line),
        || json!({ "ordered": true, "services": services }),
    )
}
