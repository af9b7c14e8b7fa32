//! Observes one call of a handler: how much of its time is its own, and whether an error is the fault of its messages.
//!
//! A handler's error type is opaque, so the cause is noted here before the handler returns it.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::error::messaging::MessagingError;
use crate::error::{Error, ErrorKind};
use crate::mutex::lock;

/// The least time between two looks at a clock that stands.
const MIN_SLEEP: Duration = Duration::from_millis(10);

#[derive(Debug, Default)]
pub(crate) struct CallWatch(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The start of the call, moved forward by each pause. `None` if there is no timeout.
    started: Option<Instant>,
    /// When the running pause began, and how many guards hold it.
    pause: Option<(Instant, usize)>,
    excuse: Option<Excuse>,
}

/// Why an error of a call is no failure of its messages.
#[derive(Clone, Debug)]
pub(super) enum Excuse {
    NotNow(String),
    /// The call has exceeded a limit. That excuses only a batch that can be split.
    TooLarge,
}

/// Stops the clock of a call's timeout until it is dropped.
#[derive(Debug)]
pub(crate) struct Pause(Arc<CallWatch>);

impl CallWatch {
    pub(crate) fn pause(self: &Arc<Self>) -> Pause {
        lock(&self.0).pause.get_or_insert((Instant::now(), 0)).1 += 1;
        Pause(Arc::clone(self))
    }

    /// Notes an error that the handler is about to get from the library.
    pub(crate) fn note(&self, error: &Error) {
        let excuse = match (error, error.kind()) {
            (Error::Messaging(MessagingError::NotNow(it)), _) => Excuse::NotNow(it.0.clone()),
            (Error::Messaging(MessagingError::HandlerTimedOut(_)), _)
            | (_, ErrorKind::TooLarge) => Excuse::TooLarge,
            (_, ErrorKind::TimedOut | ErrorKind::Unknown | ErrorKind::Busy | ErrorKind::NotYet) => {
                Excuse::NotNow(format!("cannot use the cluster's keys: {error}"))
            }
            _ => return,
        };
        lock(&self.0).excuse = Some(excuse);
    }

    pub(super) fn take_excuse(&self) -> Option<Excuse> {
        lock(&self.0).excuse.take()
    }

    /// Runs the call, and fails if its own time exceeds the limit.
    pub(super) async fn within<E: From<Error>>(
        &self,
        limit: Option<Duration>,
        call: impl Future<Output = Result<(), E>>,
    ) -> Result<(), E> {
        let Some(limit) = limit else {
            return call.await;
        };
        lock(&self.0).started = Some(Instant::now());
        let expiry = async {
            while let Some(left) = self.time_left(limit) {
                sleep(left.max(MIN_SLEEP)).await;
            }
        };
        tokio::select! {
            biased;
            // A handler that blocks its thread can return late.
            result = call => if self.time_left(limit).is_some() {
                return result;
            },
            () = expiry => {}
        }
        let error = MessagingError::HandlerTimedOut(limit).into();
        self.note(&error);
        Err(error.into())
    }

    fn time_left(&self, limit: Duration) -> Option<Duration> {
        let state = lock(&self.0);
        let until = state.pause.map_or_else(Instant::now, |(since, _)| since);
        let left = limit.checked_sub(until - state.started?);
        left.filter(|it| !it.is_zero())
    }
}

impl Drop for Pause {
    fn drop(&mut self) {
        let state = &mut *lock(&self.0.0);
        state.pause.iter_mut().for_each(|(_, guards)| *guards -= 1);
        if let Some((since, _)) = state.pause.take_if(|(_, guards)| *guards == 0)
            && let Some(started) = &mut state.started
        {
            *started += since.max(*started).elapsed();
        }
    }
}
