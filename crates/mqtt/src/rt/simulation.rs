//! Machines, a network and a clock on one thread, for tests that pause tokio's clock.

use std::cell::RefCell;
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use tokio::io::DuplexStream;
use tokio::task::{AbortHandle, JoinHandle};
use tokio::time::Instant;

/// An attempt to connect to a simulated port.
pub type Connecting = Pin<Box<dyn Future<Output = io::Result<DuplexStream>> + Send>>;

type Listener = Arc<dyn Fn() -> Connecting + Send + Sync>;

/// Simulated ports are numbered from here, below the ports that systems hand out.
const FIRST_PORT: u16 = 10_000;

thread_local! {
    static SIMULATION: RefCell<Weak<Simulation>> = const { RefCell::new(Weak::new()) };
}

tokio::task_local! {
    static PROCESS: Process;
}

/// Replaces the system for all nodes and MQTT clients on one thread, as long as it exists.
pub struct Simulation {
    started: Instant,
    rng: Mutex<fastrand::Rng>,
    listeners: Mutex<Vec<Listener>>,
}

impl Simulation {
    /// Returns this thread's simulation, and starts one if there is none.
    pub fn enter(seed: u64) -> Arc<Simulation> {
        Simulation::current().unwrap_or_else(|| {
            let simulation = Arc::new(Simulation {
                started: Instant::now(),
                rng: Mutex::new(fastrand::Rng::with_seed(seed)),
                listeners: Mutex::default(),
            });
            SIMULATION.set(Arc::downgrade(&simulation));
            simulation
        })
    }

    /// Returns this thread's simulation.
    pub fn current() -> Option<Arc<Simulation>> {
        SIMULATION.try_with(|it| it.borrow().upgrade()).ok()?
    }

    /// Returns how much virtual time has passed since the start.
    pub fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }

    /// Returns a generator whose seed follows from the simulation's.
    pub fn rng(&self) -> fastrand::Rng {
        lock(&self.rng).fork()
    }

    /// Opens a simulated port on which `accept` answers each connection attempt, and returns its number.
    ///
    /// # Panics
    ///
    /// Panics if no port is left.
    pub fn listen(&self, accept: impl Fn() -> Connecting + Send + Sync + 'static) -> u16 {
        let mut listeners = lock(&self.listeners);
        let port = u16::try_from(usize::from(FIRST_PORT) + listeners.len());
        listeners.push(Arc::new(accept));
        port.expect("a simulation has a port left")
    }

    /// Connects to a simulated port. No real socket can be reached, because the paused clock would not wait for it.
    pub(crate) async fn connect(&self, port: u16) -> io::Result<DuplexStream> {
        let index = port.checked_sub(FIRST_PORT).map(usize::from);
        let listener = index.and_then(|index| lock(&self.listeners).get(index).cloned());
        let refused = || {
            let why = "only the broker of the TestCluster can be reached while the clock is paused";
            io::Error::new(io::ErrorKind::ConnectionRefused, why)
        };
        listener.ok_or_else(refused)?().await
    }
}

/// A group of tasks that are killed together, like those of a real process.
#[derive(Clone)]
pub struct Process(Arc<ProcessState>);

struct ProcessState {
    boot_id: u64,
    tasks: Mutex<Tasks>,
    is_disk_stalled: AtomicBool,
    /// Tasks must not see the real clock while they outlive the test's cluster.
    _simulation: Arc<Simulation>,
}

#[derive(Default)]
struct Tasks {
    handles: Vec<AbortHandle>,
    is_killed: bool,
}

impl Process {
    /// Creates a process without tasks. Processes with the same `boot_id` run in the same boot of one machine.
    pub fn new(simulation: Arc<Simulation>, boot_id: u64) -> Process {
        Process(Arc::new(ProcessState {
            boot_id,
            tasks: Mutex::default(),
            is_disk_stalled: AtomicBool::new(false),
            _simulation: simulation,
        }))
    }

    /// Returns the process of the calling task.
    pub fn current() -> Option<Process> {
        PROCESS.try_with(Process::clone).ok()
    }

    /// Returns the id of the machine's boot.
    pub fn boot_id(&self) -> u64 {
        self.0.boot_id
    }

    /// Makes [`is_disk_stalled`](super::is_disk_stalled) true for the rest of this process.
    pub fn stall_disk(&self) {
        self.0.is_disk_stalled.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_disk_stalled(&self) -> bool {
        self.0.is_disk_stalled.load(Ordering::Relaxed)
    }

    /// Spawns a task in this process. It never runs if the process has been killed.
    pub fn spawn<F>(&self, future: F) -> JoinHandle<F::Output>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        // Erasing the type keeps tokio's task code from being compiled twice for each caller.
        let future: Pin<Box<dyn Future<Output = F::Output> + Send>> = Box::pin(future);
        let task = tokio::spawn(PROCESS.scope(self.clone(), future));
        self.adopt(task.abort_handle());
        task
    }

    fn adopt(&self, task: AbortHandle) {
        let mut tasks = lock(&self.0.tasks);
        if tasks.is_killed {
            task.abort();
        }
        tasks.handles.retain(|it| !it.is_finished());
        tasks.handles.push(task);
    }

    /// Ends all tasks. None of them is polled again, but the runtime drops them later.
    pub fn kill(&self) {
        let mut tasks = lock(&self.0.tasks);
        tasks.is_killed = true;
        tasks.handles.iter().for_each(AbortHandle::abort);
    }

    /// Waits until the tasks of a killed process have been dropped, and have released their files.
    pub async fn wait(&self) {
        while !(lock(&self.0.tasks).handles.iter()).all(AbortHandle::is_finished) {
            tokio::task::yield_now().await;
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
