//! A tokio runtime on a thread of its own, for `blocking` and `testing`.

use std::io;
use std::sync::mpsc;
use std::thread::{self, JoinHandle};

use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

/// A running runtime. Dropping it cancels all of its tasks and waits for the thread.
#[derive(Debug)]
pub(crate) struct Background {
    handle: Handle,
    running: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

impl Background {
    pub(crate) fn start(thread_name: String) -> io::Result<Background> {
        let (stop, stopped) = oneshot::channel();
        let (report, built) = mpsc::channel();
        let run = move || match Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => {
                let _ = report.send(Ok(runtime.handle().clone()));
                let _ = runtime.block_on(stopped);
            }
            Err(error) => drop(report.send(Err(error))),
        };
        let thread = thread::Builder::new().name(thread_name).spawn(run)?;
        Ok(Background {
            handle: built.recv().map_err(io::Error::other)??,
            running: Some((stop, thread)),
        })
    }

    pub(crate) fn handle(&self) -> &Handle {
        &self.handle
    }

    /// Whether the caller runs on the runtime's thread, where waiting for one of its tasks would deadlock.
    pub(crate) fn is_current_thread(&self) -> bool {
        let current = thread::current().id();
        let running = self.running.as_ref();
        running.is_some_and(|(_, thread)| thread.thread().id() == current)
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        let can_join = !self.is_current_thread();
        if let Some((stop, thread)) = self.running.take() {
            drop(stop);
            if can_join {
                let _ = thread.join();
            }
        }
    }
}
