//! Reports the result of a call.

use tokio::sync::oneshot;

use super::CallError;
use crate::repeats::IsCurrent;

pub(super) type Done = Result<(), CallError>;

/// Receives the result of one call. Dropping it reports [`CallError::Closed`].
pub struct Caller(Option<Receiver>, pub(super) Option<IsCurrent>);

enum Receiver {
    Callback(Box<dyn FnOnce(Done) + Send>),
    Future(oneshot::Sender<Done>),
}

impl Caller {
    /// Passes the result to a callback.
    pub fn new(tell: impl FnOnce(Done) + Send + 'static) -> Caller {
        Caller(Some(Receiver::Callback(Box::new(tell))), None)
    }

    /// Passes the result to a future. Dropping that cancels a publish which has not been sent.
    pub fn with_future() -> (Caller, impl Future<Output = Done>) {
        let (sender, done) = oneshot::channel();
        let done = async { done.await.unwrap_or(Err(CallError::Closed)) };
        (Caller(Some(Receiver::Future(sender)), None), done)
    }

    /// Sends the publish only while `condition` holds. Otherwise it is dropped, and counts as unanswered.
    #[must_use]
    pub fn only_if(mut self, condition: impl Fn() -> bool + Send + Sync + 'static) -> Caller {
        self.1 = Some(std::sync::Arc::new(condition));
        self
    }

    pub(super) fn is_cancelled(&self) -> bool {
        matches!(&self.0, Some(Receiver::Future(sender)) if sender.is_closed())
    }

    pub(super) fn tell(mut self, done: Done) {
        self.report(done);
    }

    fn report(&mut self, done: Done) {
        match self.0.take() {
            Some(Receiver::Callback(tell)) => tell(done),
            Some(Receiver::Future(sender)) => drop(sender.send(done)),
            None => {}
        }
    }
}

impl Drop for Caller {
    fn drop(&mut self) {
        self.report(Err(CallError::Closed));
    }
}
