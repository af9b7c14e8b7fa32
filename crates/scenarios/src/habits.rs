//! Work under `try_lead` as people write it before they have read the manual.

use std::sync::Arc;
use std::time::Duration;

use raft_over_mqtt::{RaftNode, Result};
use tokio::sync::{Mutex, mpsc};
use tokio::time::sleep;

use crate::history::Fact;
use crate::plan::Habit;
use crate::program::Surroundings;

const LONG_STEP: Duration = Duration::from_secs(20);
const PAUSE: Duration = Duration::from_millis(500);

/// The key and the topic to which the work writes its token.
const SETPOINT: &str = "setpoint";

/// Runs the work until the node is shut down.
pub(crate) async fn run(
    habit: Habit,
    node: RaftNode,
    name: String,
    around: Surroundings,
) -> Result<()> {
    match habit {
        Habit::LongSteps => long_steps(node, name, around).await,
        Habit::Returns => start_timer(node, name, around).await,
        Habit::PlainCalls => plain_calls(node, name, around).await,
    }
}

/// Tells the supervisor if the library ends the process.
struct Exit(Option<String>, Surroundings);

impl Drop for Exit {
    fn drop(&mut self) {
        if let Some(name) = self.0.take() {
            let _ = self.1.exits.send(name);
        }
    }
}

/// Nothing can block on virtual time, so a second future stands for the thread, and declares itself as blocking work does.
async fn long_steps(node: RaftNode, name: String, around: Surroundings) -> Result<()> {
    let mut exit = Exit(Some(name.clone()), around.clone());
    let (steps, mut queued) = mpsc::unbounded_channel();
    let (recorder, own_name) = (around.recorder.clone(), name.clone());
    let thread = async move {
        while let Some(_step) = queued.recv().await {
            sleep(LONG_STEP).await;
        }
    };
    let is_free = Arc::new(Mutex::new(()));
    let leading = node.try_lead(async move |leadership| {
        recorder.record_leader(&own_name, leadership.token().0);
        loop {
            let turn = is_free.clone().lock_owned().await;
            if leadership.is_stop_requested() {
                return Ok(());
            }
            let _ = steps.send((recorder.working(&own_name), leadership.running(), turn));
        }
    });
    let (result, ()) = tokio::join!(leading, thread);
    exit.0 = None;
    result
}

/// The timer never asks whether its node leads. SIGTERM ends it, as in Node.js.
async fn start_timer(node: RaftNode, name: String, around: Surroundings) -> Result<()> {
    let (start, mut started) = mpsc::unbounded_channel();
    let (mut terminated, own_name) = (around.terminated.subscribe(), name.clone());
    node.try_lead(async move |leadership| {
        around.recorder.record_leader(&name, leadership.token().0);
        let _ = start.send(around.recorder.working(&name));
        Result::Ok(())
    })
    .await?;
    let _timer = started.recv().await;
    while terminated.changed().await.is_ok() && *terminated.borrow() != own_name {}
    Ok(())
}

/// Writes and publishes through the node, and looks for values of former leaders after its own.
async fn plain_calls(node: RaftNode, name: String, around: Surroundings) -> Result<()> {
    let (own, recorder) = (node.clone(), around.recorder);
    let work = async move |leadership: &raft_over_mqtt::Leadership| {
        let (_working, token) = (recorder.working(&name), leadership.token().0);
        recorder.record_leader(&name, token);
        let check = |text: &str, is_message| {
            if text.parse().is_ok_and(|it: u64| it < token) {
                let node = name.clone();
                recorder.record(Fact::Overwritten { node, is_message });
            }
        };
        let text = token.to_string();
        let writing = async {
            loop {
                let is_written = own.put_str(SETPOINT, &text).await.is_ok();
                sleep(PAUSE).await;
                if let (true, Ok(Some(found))) = (is_written, own.get_str(SETPOINT).await) {
                    check(&found, false);
                }
            }
        };
        let publishing = async {
            loop {
                let _ = own.messaging().publish(SETPOINT, &text).await;
                sleep(PAUSE).await;
            }
        };
        let listening = async {
            let mut messages = own.messaging().subscribe(SETPOINT).await?;
            let mut has_seen_own = false;
            while let Some(message) = messages.next().await {
                has_seen_own |= message.text() == text;
                if has_seen_own {
                    check(&message.text(), true);
                }
            }
            Result::Ok(())
        };
        let (never, ..): (!, !, _) = tokio::join!(writing, publishing, listening);
        never
    };
    node.try_lead(work).await
}
