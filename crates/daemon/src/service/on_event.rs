//! `--on-event`: a command for each event of the service on this machine.
//!
//! The commands run one after the other in a task of their own, below the helper that checks use, so the supervisor never
//! waits for one and none outlasts this process. An event reaches its command only in variables.

use std::time::Duration;

use raft_over_mqtt::__private::short_line;
use raft_over_mqtt::service::ServiceEvent;
use serde_json::json;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use super::check::{Environment, Shell};
use super::settings::Settings;

/// After this time a command is killed. So long, too, may a process stay that it leaves, such as one that delivers mail.
const LIMIT: Duration = Duration::from_secs(30);

/// How long the last commands are waited for when this process ends.
const AT_END: Duration = Duration::from_secs(2);

/// How many events wait for their command. Further ones are only logged.
const MAX_WAITING: usize = 32;

/// How much of a command's failure is logged, in characters.
const LOGGED: usize = 200;

pub(super) struct OnEvent {
    events: mpsc::Sender<ServiceEvent>,
    task: JoinHandle<()>,
}

impl OnEvent {
    /// `None` without `--on-event`.
    pub(super) fn start(settings: &Settings) -> Option<OnEvent> {
        let line = settings.on_event.clone()?;
        let (name, environment) = (settings.name.clone(), settings.environment());
        let (events, mut waiting) = mpsc::channel(MAX_WAITING);
        let task = tokio::spawn(async move {
            while let Some(event) = waiting.recv().await {
                let environment = [environment.clone(), variables(&name, &event)].concat();
                run(Shell::of_hook(line.clone(), environment), &event).await;
            }
        });
        Some(OnEvent { events, task })
    }

    pub(super) fn tell(&self, event: ServiceEvent) {
        if let Err(refused) = self.events.try_send(event) {
            let text = refused.into_inner().text;
            tracing::warn!(
                "--on-event is {MAX_WAITING} events behind, and is not run for this one: {text}"
            );
        }
    }

    pub(super) async fn finish(self) {
        drop(self.events);
        if tokio::time::timeout(AT_END, self.task).await.is_err() {
            tracing::warn!("--on-event is still at work, and ends with mqraft");
        }
    }
}

async fn run(mut shell: Shell, event: &ServiceEvent) {
    match shell.run_once(LIMIT).await {
        Ok(false) => {}
        Ok(true) => drop(tokio::spawn(async move {
            tokio::time::sleep(LIMIT).await;
            drop(shell);
        })),
        Err(why) => tracing::warn!(
            "--on-event failed for the event {}: {}",
            event.kind,
            short_line(&why, LOGGED)
        ),
    }
}

fn variables(service: &str, event: &ServiceEvent) -> Environment {
    let down = event
        .down_in_words()
        .map(|down| format!(" ({down} of downtime)"));
    let name = short_line(service, LOGGED);
    let text = format!("service {name} {}{}", event.text, down.unwrap_or_default());
    vec![
        ("MQRAFT_EVENT", event.kind.to_string()),
        ("MQRAFT_EVENT_TEXT", short_line(&text, usize::MAX)),
        ("MQRAFT_EVENT_JSON", json!(event).to_string()),
    ]
}
