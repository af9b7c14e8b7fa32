//! Leadership for work that cannot be cancelled, and therefore has to check it.

use std::fmt;
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use raft::LeadershipToken;
use tokio::sync::oneshot;

use crate::blocking::driver::Driver;
use crate::blocking::kv::Kv;
use crate::blocking::messaging::Messaging;
use crate::error::{Error, Result};
use crate::mutex::lock;
use crate::node::leadership;
use crate::node::worker::{Polling, Worker};
use crate::watchdog::Running;

/// The right to act as the only leader, which [`RaftNode::try_lead`](super::RaftNode::try_lead) passes to its work.
pub struct Leadership<'a> {
    /// Times the work since its last check, and notices a panic. Dropped first, so that a failure is known before the
    /// leadership is released.
    busy: Mutex<Option<Polling<'a>>>,
    /// Dropped before the leadership, so that a hand-over waits for the callbacks.
    stoppers: Mutex<Vec<Stopper>>,
    _running: Running,
    leadership: Arc<leadership::Leadership>,
    driver: &'a Driver,
}

impl Leadership<'_> {
    /// Returns the fencing token, which is higher than that of every earlier leader.
    pub fn token(&self) -> LeadershipToken {
        self.leadership.token()
    }

    /// Returns the cluster's keys. Writes are [refused once this leadership is over](crate::Leadership::kv).
    pub fn kv(&self) -> Kv {
        Kv(self.leadership.kv(), Arc::clone(&self.driver.runtime))
    }

    /// Returns an MQTT client that [publishes only during this leadership](crate::Leadership::messaging).
    pub fn messaging(&self) -> Messaging {
        Messaging(
            self.leadership.messaging(),
            Arc::clone(&self.driver.runtime),
        )
    }

    /// Returns whether this node is still the only leader. Once it is false, the work must return.
    pub fn is_held(&self) -> bool {
        !self.remaining().is_zero()
    }

    /// Returns how long the leadership lasts if it is not renewed, or zero if it is lost.
    ///
    /// A step that takes less time finishes before another leader starts.
    pub fn remaining(&self) -> Duration {
        let is_timed = lock(&self.stoppers).is_empty();
        *lock(&self.busy) = Some(Polling::begin(&self.driver.node).timed(is_timed));
        let remaining = self.leadership.remaining();
        if remaining.is_zero() {
            self.leadership.tell_to_stop();
        }
        // Once the work has been told of a loss, its return must not count as finishing, even if the lease is renewed.
        match self.leadership.was_told_to_stop() {
            true => Duration::ZERO,
            false => remaining,
        }
    }

    /// Sleeps for `time`, but wakes as soon as the leadership is lost. Returns [`is_held`](Self::is_held).
    ///
    /// The time does not count towards the stall timeout.
    pub fn sleep(&self, time: Duration) -> bool {
        if self.is_held() {
            *lock(&self.busy) = None;
            let lost = self.driver.runtime.block_for(time, self.leadership.lost());
            if lost.is_some() {
                self.leadership.tell_to_stop();
            }
        }
        self.is_held()
    }

    /// Calls `stop` on another thread when the work must stop, or at the latest when it has returned.
    ///
    /// Use this to end a call that blocks, such as the loop of another MQTT client. The work then need not check
    /// [`is_held`](Self::is_held), and the stall timeout no longer applies to it.
    ///
    /// ```no_run
    /// # fn example(node: raft_over_mqtt::blocking::RaftNode) -> std::io::Result<()> {
    /// node.try_lead(|leadership| {
    ///     let mut meter = std::net::TcpStream::connect("meter:502")?;
    ///     let socket = meter.try_clone()?;
    ///     leadership.on_stop(move || drop(socket.shutdown(std::net::Shutdown::Both)))?;
    ///     std::io::copy(&mut meter, &mut std::io::stdout()).map(drop)
    /// })
    /// # }
    /// ```
    ///
    /// # Errors
    /// Fails if the thread cannot be created.
    #[inline]
    pub fn on_stop(&self, stop: impl FnOnce() + Send + 'static) -> Result<()> {
        let leadership = Arc::clone(&self.leadership);
        let (runtime, (working, returned)) = (Arc::clone(&self.driver.runtime), oneshot::channel());
        let thread = std::thread::Builder::new().spawn(move || {
            runtime.block_on(async {
                tokio::select! {
                    () = leadership.lost() => leadership.tell_to_stop(),
                    _ = returned => {}
                }
            });
            stop();
        });
        let thread = thread.map_err(Error::Thread)?;
        lock(&self.stoppers).push(Stopper(Some((working, thread))));
        self.remaining();
        Ok(())
    }
}

/// The thread of one callback. Dropping this runs the callback, and waits for it.
struct Stopper(Option<(oneshot::Sender<()>, JoinHandle<()>)>);

impl Drop for Stopper {
    fn drop(&mut self) {
        if let Some((working, thread)) = self.0.take() {
            drop(working);
            // The panic hook has reported a panic of the callback.
            let _ = thread.join();
        }
    }
}

impl fmt::Debug for Leadership<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Leadership")
            .field("token", &self.token())
            .finish_non_exhaustive()
    }
}

pub(super) fn lead<T>(
    driver: &Driver,
    worker: &Worker,
    mut work: impl FnMut(&Leadership<'_>) -> T,
    is_failure: fn(&T) -> bool,
) -> Result<T> {
    let node = &driver.node;
    loop {
        let leadership = Arc::new(driver.runtime.block_on(node.leadership())?);
        let leadership = Leadership {
            busy: Mutex::new(Some(Polling::begin(node))),
            stoppers: Mutex::default(),
            _running: leadership.running(),
            leadership,
            driver,
        };
        let entered = leadership.leadership.enter();
        let done = work(&leadership);
        drop(entered);
        let has_failed = is_failure(&done);
        if let Some(done) = worker.conclude(done, !leadership.is_held(), has_failed) {
            return Ok(done);
        }
    }
}
