//! The native extension of the Python package.
//!
//! Each event loop gets an `Engine`, which passes request dictionaries to the `bindings` crate. The
//! code in `python/` builds coroutines and classes on top of that.
//!
//! Answers are queued, and a socket wakes the event loop to collect them. Rust threads never call
//! into Python, because that would crash an interpreter that is shutting down.

mod sys;

use std::collections::VecDeque;
use std::io::{Read, Write};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bindings::{Reply, Request, signals};
use pyo3::exceptions::{PyOSError, PyRuntimeError, PyValueError};
use pyo3::prelude::*;
use pythonize::{depythonize, pythonize};

/// How long the end of a program may wait for its nodes to hand over the lead.
const PATIENCE: Duration = Duration::from_secs(3);

/// An option or a function as Python spells it.
fn spelling(name: &str) -> String {
    let letters = name.chars().flat_map(|letter| {
        let gap = letter.is_ascii_uppercase().then_some('_');
        gap.into_iter().chain([letter.to_ascii_lowercase()])
    });
    letters.collect::<String>().replace(": true", "=True")
}

/// Answers that Python has not taken.
type Answers = Arc<Mutex<VecDeque<Reply>>>;

/// An engine of one event loop.
#[pyclass(frozen)]
struct Engine {
    engine: Arc<bindings::Engine>,
    answers: Answers,
    wakes: sys::Socket,
    process: u32,
}

impl Drop for Engine {
    fn drop(&mut self) {
        if self.process != std::process::id() {
            // A process that was forked off has none of the threads that this belongs to, and must leave it alone.
            std::mem::forget(Arc::clone(&self.engine));
        }
    }
}

#[pymethods]
impl Engine {
    #[new]
    fn new() -> PyResult<Engine> {
        let (wakes, wake) = sys::socket_pair()?;
        wakes.set_nonblocking(true)?;
        wake.set_nonblocking(true)?;
        let answers = Answers::default();
        let told = Arc::clone(&answers);
        bindings::Language::Python.select();
        let engine = bindings::Engine::new(spelling, move |outcome| {
            lock(&told).push_back(outcome);
            // If it is full, Python is awake already.
            let _ = (&wake).write(&[1]);
        })?;
        Ok(Engine {
            engine: Arc::new(engine),
            answers,
            wakes,
            process: std::process::id(),
        })
    }

    /// What becomes readable when there are answers.
    fn fileno(&self) -> sys::RawSocket {
        sys::raw(&self.wakes)
    }

    /// Begins a request and returns its number.
    fn ask(&self, request: &Bound<'_, PyAny>) -> PyResult<u64> {
        self.check()?;
        let request: Request =
            depythonize(request).map_err(|error| PyValueError::new_err(error.to_string()))?;
        Ok(self.engine.ask(request))
    }

    /// The answers that have come.
    fn take<'py>(&self, py: Python<'py>) -> PyResult<Vec<Bound<'py, PyAny>>> {
        self.check()?;
        let mut bytes = [0; 256];
        while matches!((&self.wakes).read(&mut bytes), Ok(read) if read == bytes.len()) {}
        let answers = std::mem::take(&mut *lock(&self.answers));
        let answers = answers.iter().map(|told| Ok(pythonize(py, told)?));
        answers.collect()
    }

    /// Gives a request up; false: its answer is on its way.
    fn cancel(&self, number: u64) -> PyResult<bool> {
        self.check()?;
        Ok(self.engine.cancel(number))
    }

    /// How a node is at this moment; None once it is stopped.
    fn look<'py>(&self, py: Python<'py>, node: u64) -> PyResult<Bound<'py, PyAny>> {
        self.check()?;
        Ok(pythonize(py, &self.engine.look(node))?)
    }

    /// Whether a node is the only leader at this moment.
    fn is_leader(&self, node: u64) -> PyResult<bool> {
        self.check()?;
        Ok(self.engine.is_leader(node))
    }

    /// Whether a claim is held, as far as one knows.
    fn is_held(&self, claim: u64) -> PyResult<bool> {
        self.check()?;
        Ok(self.engine.is_held(claim))
    }

    /// The work under a claim has failed. The failure of a process that was forked off does not count.
    fn crashed(&self, claim: u64) {
        if self.process == std::process::id() {
            self.engine.crashed(claim);
        }
    }

    /// Forgets a watch or a claim that is no longer used.
    fn close(&self, handle: u64) -> PyResult<()> {
        self.check()?;
        self.engine.close(handle);
        Ok(())
    }

    /// A sign of life of the program.
    fn beat(&self) {
        self.engine.beat();
    }

    /// Stops all nodes, and waits until they have handed over the lead.
    fn shut_down(&self, py: Python<'_>) {
        if self.process == std::process::id() {
            py.detach(|| self.engine.shut_down(PATIENCE));
        }
    }
}

impl Engine {
    fn check(&self) -> PyResult<()> {
        match self.process == std::process::id() {
            true => Ok(()),
            false => Err(PyRuntimeError::new_err(
                "this node or client belongs to the process that this one was forked from: start another one here",
            )),
        }
    }
}

/// A new cluster key, the same for every node and client of a cluster.
#[pyfunction]
fn generate_key() -> PyResult<String> {
    bindings::generate_key().map_err(|failure| PyOSError::new_err(failure.message))
}

/// Judges one run of a program's work. Returns `repeat`, `return` or `fail`, and the warning to log.
#[pyfunction]
fn judge_work(was_interrupted: bool, error: Option<String>) -> (&'static str, Option<String>) {
    bindings::judge_work(was_interrupted, error.as_deref())
}

/// Has this signal end the process if `signal_handled` is not called for it soon.
#[pyfunction]
fn guard_signal(signal: i32) -> PyResult<()> {
    Ok(signals::guard(signal)?)
}

/// The package's handler is ending the process, so this signal needs no guard any more.
#[pyfunction]
fn signal_handled(signal: i32) {
    signals::set_owned(signal, true);
}

/// This process was forked off: guarded signals end it at once. Returns the parent's sockets, for it to close.
#[pyfunction]
fn forked() -> Vec<usize> {
    signals::forked();
    bindings::take_inherited_sockets()
}

/// The native part of `raft_over_mqtt`.
#[pymodule(name = "_native")]
fn native(module: &Bound<'_, PyModule>) -> PyResult<()> {
    module.add_class::<Engine>()?;
    module.add("FINISH_TIMEOUT", bindings::FINISH_TIMEOUT.as_secs_f64())?;
    module.add_function(wrap_pyfunction!(judge_work, module)?)?;
    module.add_function(wrap_pyfunction!(guard_signal, module)?)?;
    module.add_function(wrap_pyfunction!(signal_handled, module)?)?;
    module.add_function(wrap_pyfunction!(forked, module)?)?;
    module.add_function(wrap_pyfunction!(generate_key, module)?)
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
