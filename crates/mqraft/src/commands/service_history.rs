//! `mqraft service history`, and the lines of `mqraft events` about services.

use clap::Args;
use daemon::exit::Failure;
use daemon::settings::ConnectionArgs;
use raft_over_mqtt::__private::utc;
use raft_over_mqtt::service::ServiceEvent;
use serde_json::json;

use crate::context::Context;
use crate::output::{self, Format, printable};

/// Shows the last hundred starts, moves and failures of a service, each with its cause and downtime, and a failure
/// with the last lines of the program's stderr.
#[derive(Args)]
pub(crate) struct HistoryArgs {
    /// The service.
    name: String,
    #[command(flatten)]
    connection: ConnectionArgs,
}

impl HistoryArgs {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let history = context
            .kv(self.connection)
            .await?
            .history(&self.name)
            .await?;
        let text = || {
            if history.is_empty() {
                return printable(&format!("service {:?} has no events yet", self.name));
            }
            let mut rows = vec![["time", "downtime", "event"].map(str::to_owned).to_vec()];
            rows.extend(history.iter().map(row));
            let table = output::table(&rows);
            let mut lines = table.lines().map(str::to_owned);
            let mut page = Vec::from_iter(lines.next());
            for (row, event) in lines.zip(&history) {
                page.push(row);
                page.extend(
                    event
                        .output
                        .iter()
                        .map(|line| format!("    | {}", printable(line))),
                );
            }
            page.join("\n")
        };
        output::answer(context.format, text, || json!({ "history": history }))
    }
}

fn row(event: &ServiceEvent) -> Vec<String> {
    let down = event.down_in_words().unwrap_or_else(|| "-".to_owned());
    vec![utc(event.at_ms / 1_000), down, in_words(event)]
}

fn in_words(event: &ServiceEvent) -> String {
    printable(&match event.count {
        0 | 1 => event.text.clone(),
        count => format!(
            "{} ({count} times, last at {})",
            event.text,
            utc(event.last_ms / 1_000)
        ),
    })
}

/// Prints one line for an event.
pub(super) fn print_event(
    service: &str,
    event: &ServiceEvent,
    format: Format,
) -> Result<(), Failure> {
    let text = || {
        let down = event
            .down_in_words()
            .map(|down| format!("\t{down} of downtime"));
        format!(
            "service\t{}\t{}{}",
            printable(service),
            in_words(event),
            down.unwrap_or_default()
        )
    };
    let json = || {
        let mut json = json!(event);
        (json["event"], json["service"]) = ("service".into(), service.into());
        json
    };
    output::answer(format, text, json)
}
