//! The native addon of the npm package.
//!
//! Each JavaScript thread gets an `Engine`, which passes request objects to the `bindings` crate.
//! All answers return through one callback, tagged with the request's number. The JavaScript in
//! `lib/` builds promises, events and classes on top of that.
//!
//! The addon never keeps the process alive. `lib/` does so while a node is running.

use std::sync::Arc;
use std::time::Duration;

use bindings::{Reply, Request, signals};
use napi::bindgen_prelude::{Function, Object, Unknown};
use napi::threadsafe_function::ThreadsafeFunctionCallMode;
use napi::{Env, Error};
use napi_derive::napi;

/// How long the end of a thread may wait for its nodes to hand over the lead.
const PATIENCE: Duration = Duration::from_secs(3);

/// An engine of one thread of JavaScript.
#[napi]
pub struct Engine {
    engine: Arc<bindings::Engine>,
}

#[napi]
impl Engine {
    /// An engine that calls `told({ number, failure, answer })` with what came of each request.
    ///
    /// # Errors
    /// When the system gives no threads.
    #[napi(constructor)]
    pub fn new(
        env: Env,
        told: Function<'_, Unknown<'static>, Unknown<'static>>,
    ) -> napi::Result<Engine> {
        let told = told
            .build_threadsafe_function::<Reply>()
            .weak::<true>()
            .build_callback(|context| context.env.to_js_value(&context.value))?;
        bindings::Language::JavaScript.select();
        let engine = bindings::Engine::new(str::to_owned, move |outcome| {
            // Without a JavaScript thread there is no receiver.
            let _ = told.call(outcome, ThreadsafeFunctionCallMode::NonBlocking);
        });
        let engine = Arc::new(engine.map_err(|error| Error::from_reason(error.to_string()))?);
        // A worker that is terminated runs no more JavaScript, and its nodes would live on.
        let ending = Arc::clone(&engine);
        env.add_env_cleanup_hook(ending, |engine| engine.shut_down(PATIENCE))?;
        Ok(Engine { engine })
    }

    /// Begins a request and returns its number.
    ///
    /// # Errors
    /// When it is none, with what is wrong with it.
    #[napi]
    pub fn ask(&self, env: Env, request: Object<'_>) -> napi::Result<f64> {
        let request: Request = env.from_js_value(request)?;
        Ok(self.engine.ask(request) as f64)
    }

    /// Gives a request up; false: its answer is on its way.
    #[napi]
    pub fn cancel(&self, number: f64) -> bool {
        self.engine.cancel(number as u64)
    }

    /// How a node is at this moment; null once it is stopped.
    ///
    /// # Errors
    /// When JavaScript has no memory left.
    #[napi]
    pub fn look(&self, env: Env, node: f64) -> napi::Result<Unknown<'static>> {
        env.to_js_value(&self.engine.look(node as u64))
    }

    /// Whether a node is the only leader at this moment.
    #[napi]
    pub fn is_leader(&self, node: f64) -> bool {
        self.engine.is_leader(node as u64)
    }

    /// Whether a claim is held, as far as one knows.
    #[napi]
    pub fn is_held(&self, claim: f64) -> bool {
        self.engine.is_held(claim as u64)
    }

    /// The work under a claim has failed.
    #[napi]
    pub fn crashed(&self, claim: f64) {
        self.engine.crashed(claim as u64);
    }

    /// Forgets a watch or a claim that is no longer used.
    #[napi]
    pub fn close(&self, handle: f64) {
        self.engine.close(handle as u64);
    }

    /// A sign of life of the program.
    #[napi]
    pub fn beat(&self) {
        self.engine.beat();
    }

    /// Stops all nodes, and waits until they have handed over the lead.
    #[napi]
    pub fn shut_down(&self) {
        self.engine.shut_down(PATIENCE);
    }
}

/// A new cluster key, to be given to every node.
///
/// # Errors
/// When the system gives no random bytes.
#[napi]
pub fn generate_key() -> napi::Result<String> {
    bindings::generate_key().map_err(|failure| Error::from_reason(failure.message))
}

/// Judges one run of a program's work. Returns `repeat`, `return` or `fail`, and then any warning to log.
#[napi]
pub fn judge_work(was_interrupted: bool, error: Option<String>) -> Vec<String> {
    let (ending, warning) = bindings::judge_work(was_interrupted, error.as_deref());
    std::iter::once(ending.to_owned()).chain(warning).collect()
}

/// How long a running handler may take to finish, in milliseconds.
#[napi]
pub fn finish_timeout() -> f64 {
    bindings::FINISH_TIMEOUT.as_secs_f64() * 1000.0
}

/// The directory in `folder` for the node of this name.
#[napi]
pub fn dir_named(folder: String, name: String) -> String {
    bindings::dir_named(folder.as_ref(), &name)
        .display()
        .to_string()
}

/// Has this signal end the process if [`signal_handled`] is not called for it soon.
///
/// # Errors
/// When the system gives no thread.
#[napi]
pub fn guard_signal(signal: i32) -> napi::Result<()> {
    signals::guard(signal).map_err(|error| Error::from_reason(error.to_string()))
}

/// The package's listener runs for this signal.
#[napi]
pub fn signal_handled(signal: i32) {
    signals::handled(signal);
}

/// Whether the program listens for this signal itself.
#[napi]
pub fn set_signal_owned(signal: i32, is_owned: bool) {
    signals::set_owned(signal, is_owned);
}
