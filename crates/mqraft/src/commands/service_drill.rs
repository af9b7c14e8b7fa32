//! `mqraft service drill`.

use std::io::{self, IsTerminal};

use clap::Args;
use daemon::exit::{Exit, Failure};
use daemon::settings::Span;
use raft_over_mqtt::service::{DrillState, DrillStatus, GivenDrill};
use serde_json::json;

use super::question::ask;
use super::service_order::{Giving, too_late};
use crate::context::Context;
use crate::output::{self, Format, printable};

/// Moves a service to each standby and back, waits for its health, and reports the times.
#[derive(Args)]
pub(crate) struct DrillArgs {
    /// The service.
    name: String,
    /// Does not ask first on a terminal.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    giving: Giving,
}

impl DrillArgs {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let (name, format) = (&self.name, context.format);
        if !self.yes && io::stdin().is_terminal() {
            let question = format!(
                "A drill interrupts service {name:?} once for each standby, and once for the way back. Type yes to begin"
            );
            if !ask(&question)?.eq_ignore_ascii_case("yes") {
                return Err(Failure::new(Exit::Negative, "nothing was changed"));
            }
        }
        let (connection, wait) = self.giving.into_parts();
        let mut given = context.kv(connection).await?.drill(name).await?;
        let Some(Span(limit)) = wait else {
            let text = || printable(&format!("the drill of service {name:?} has begun"));
            return output::answer(format, text, || json!({ "ordered": true }));
        };
        let Ok(ended) = tokio::time::timeout(limit, follow(&mut given, name, format)).await else {
            let hint = "the drill goes on, and `mqraft status` shows it".to_owned();
            return Err(too_late(limit, [hint].into_iter()));
        };
        let drill = ended?;
        let verdict = printable(&format!("the drill of service {name:?} {}", drill.text));
        let has_passed = drill.state == DrillState::Passed;
        if has_passed || format == Format::Json {
            output::answer(
                format,
                || verdict.clone(),
                || json!({ "ordered": true, "drill": drill }),
            )?;
        }
        match has_passed {
            true => Ok(()),
            false => Err(Failure::new(Exit::Negative, verdict)),
        }
    }
}

/// Prints each result as it comes, and returns the drill at its end.
async fn follow(
    given: &mut GivenDrill,
    name: &str,
    format: Format,
) -> Result<DrillStatus, Failure> {
    let mut printed = 0;
    loop {
        let drill = given.next().await?;
        let skipped = drill.skipped.iter().map(|why| format!("not tried: {why}"));
        let legs = drill
            .legs
            .iter()
            .map(|leg| format!("service {name:?} {}", leg.in_words()));
        for line in skipped
            .chain(legs)
            .skip(printed)
            .filter(|_| format == Format::Text)
        {
            output::line(&printable(&line))?;
        }
        printed = drill.skipped.len() + drill.legs.len();
        if drill.state != DrillState::Running {
            return Ok(drill);
        }
    }
}
