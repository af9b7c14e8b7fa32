//! Erases the types of futures and closures, to keep builds small.
//!
//! tokio compiles about 200 functions for each type of task, and a debug build describes the whole state of that
//! task again in each object file that has one of them. Boxed tasks with the same output share all of that.

use std::any::Any;
use std::pin::Pin;

use tokio::task::JoinError;

/// A future that is compiled with the crate that boxes it. The body of an `async fn` is compiled with each crate that
/// awaits it.
pub type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Boxes a future that is about to be spawned.
pub fn boxed<T>(future: impl Future<Output = T> + Send + 'static) -> Boxed<'static, T> {
    Box::pin(future)
}

/// Like [`mqtt::rt::spawn_blocking`], but all callers share one type of task.
///
/// The work starts at once, and continues if the returned future is dropped.
pub(crate) fn unblock<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = Result<T, JoinError>> {
    let work: Box<dyn FnOnce() -> Box<dyn Any + Send> + Send> = Box::new(|| Box::new(work()));
    let task = mqtt::rt::spawn_blocking(work);
    async { Ok(*task.await?.downcast().expect("the work returns a `T`")) }
}
