//! The program that waits for the result of a call of a session.

use crate::failure::Failure;

pub(crate) type Done = Result<(), Failure>;

/// Is told exactly once: if it is dropped before, that the session was closed.
pub(crate) struct Caller(Option<Box<dyn FnOnce(Done) + Send>>);

impl Caller {
    pub(crate) fn new(tell: impl FnOnce(Done) + Send + 'static) -> Caller {
        Caller(Some(Box::new(tell)))
    }

    pub(crate) fn tell(mut self, done: Done) {
        if let Some(tell) = self.0.take() {
            tell(done);
        }
    }
}

impl Drop for Caller {
    fn drop(&mut self) {
        if let Some(tell) = self.0.take() {
            tell(Err(Failure::closed("the session")));
        }
    }
}
