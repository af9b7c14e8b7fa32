//! Why a client has never got an answer: a wrong cluster name, prefix or cluster key.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use raft_over_mqtt::Client;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// For how long requests share the result of one survey, which takes an MQTT session.
const SHARED_FOR: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(crate) struct Silence {
    was_answered: AtomicBool,
    /// When the last survey ended, and the cause that it found.
    last: Mutex<Option<(Instant, Option<String>)>>,
}

impl Silence {
    /// The client's settings are right. It may hold claims now, and a survey could end its session.
    pub(crate) fn on_answer(&self) {
        self.was_answered.store(true, Ordering::Relaxed);
    }

    /// The cause and the remedy.
    pub(crate) async fn cause(&self, client: &Client) -> Option<String> {
        if self.was_answered.load(Ordering::Relaxed) {
            return None;
        }
        let mut last = self.last.lock().await;
        if last
            .as_ref()
            .is_none_or(|(at, _)| at.elapsed() > SHARED_FOR)
        {
            let cause = client.survey().await.cause();
            *last = Some((Instant::now(), cause));
        }
        last.as_ref()?
            .1
            .as_deref()
            .map(raft_over_mqtt::__private::in_own_terms)
    }
}
