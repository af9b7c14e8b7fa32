//! Keeps the node running while a handler blocks the only worker of its runtime, as on a machine with one CPU.
//!
//! The node would otherwise lose its lease during each such call, so that no node could ever acknowledge the message.

use std::future::poll_fn;
use std::pin::Pin;
use std::thread;

use mqtt::rt;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::block_in_place;

/// Returns whether the calling task runs on the only worker of a multi-threaded runtime.
pub(super) async fn is_on_only_worker() -> bool {
    let runtime = Handle::current();
    if runtime.runtime_flavor() != RuntimeFlavor::MultiThread || runtime.metrics().num_workers() > 1
    {
        return false;
    }
    // A future in `block_on` has a thread of its own. If that is in a `LocalSet`, `block_in_place` would panic.
    let before = thread::current().id();
    let worker = rt::spawn(async { thread::current().id() }).await;
    worker.is_ok_and(|it| it == before || it == thread::current().id())
}

/// Runs a future. If it `may_block`, another thread takes over the worker's tasks during each poll.
pub(super) async fn run<T>(mut future: Pin<Box<impl Future<Output = T>>>, may_block: bool) -> T {
    poll_fn(|cx| match may_block {
        true => block_in_place(|| future.as_mut().poll(cx)),
        false => future.as_mut().poll(cx),
    })
    .await
}
