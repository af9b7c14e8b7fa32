//! Refuses a `mqraft run` without `--name` that would only stand by for another program.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::exit::Failure;
use crate::service::contact::Contact;
use crate::service::settings::Settings;

const INTERVAL: Duration = Duration::from_secs(1);

/// Waits until the service has a holder, and returns the refusal if that runs another program.
///
/// A holder with this machine's name may be an earlier process that has crashed, so it first gets `ttl` to expire.
pub(super) async fn refusal(
    contact: &Contact,
    settings: &Settings,
    ttl: Duration,
) -> Option<Failure> {
    let candidacy = settings
        .candidacy
        .as_ref()
        .filter(|_| settings.is_unnamed)?;
    let (own, begun) = (candidacy.definition.as_ref()?, Instant::now());
    loop {
        // The campaign itself reports a cluster that does not answer.
        if let Ok(view) = contact.kv().service_view(&settings.name).await
            && let Some(holder) = view.queue.first().map(|it| &it.record)
        {
            if own.has_same_program(holder.definition.as_ref()?) {
                return None;
            }
            if holder.machine != settings.node || begun.elapsed() > ttl + 2 * INTERVAL {
                return Some(Failure::usage(format!(
                    "this program would never run, because {:?} runs another one as the service \"default\". If they do different work, \
                     give each its own --name. If they are to replace each other, pass --name default to both",
                    holder.machine
                )));
            }
        }
        sleep(INTERVAL).await;
    }
}
