//! Lets a signal end a program that hangs.
//!
//! A package handles signals in its language, to hand over the lead first. Such a handler never runs in a program that
//! hangs, which the signal would have ended without the package. So a thread sees each signal too, and ends the process
//! if the handler does not run. Nothing is handed over then: the program may still be at its work.
//!
//! A consumer gets time to finish its message first, even if that blocks the event loop. Work under a claim gets as long as
//! its watchdog allows, except from Ctrl-C.

use std::collections::BTreeSet;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use raft_over_mqtt::__private::{FINISH_TIMEOUT, on_process_ending};
use signal_hook::consts::SIGINT;
use signal_hook::iterator::{Handle, Signals};
use signal_hook::{flag, low_level};

use crate::lock;
use crate::messaging::DELIVERIES;

/// How long the handler may take to begin.
const PATIENCE: Duration = Duration::from_secs(1);

/// A bit for each signal whose handler has run, and for each that the program handles itself.
static HANDLED: AtomicU64 = AtomicU64::new(0);
static OWNED: AtomicU64 = AtomicU64::new(0);

/// How many pieces of work run under a claim.
static WORKING: AtomicI64 = AtomicI64::new(0);

/// Work that a signal waits for, until this is dropped.
pub(crate) struct Working(u32);

impl Working {
    pub(crate) fn new() -> Working {
        WORKING.fetch_add(1, Ordering::SeqCst);
        Working(std::process::id())
    }
}

impl Drop for Working {
    fn drop(&mut self) {
        if self.0 == std::process::id() {
            WORKING.fetch_sub(1, Ordering::SeqCst);
        }
    }
}

/// Set in a process that was forked off, until it guards a signal itself.
static IS_FORKED: OnceLock<Arc<AtomicBool>> = OnceLock::new();

static GUARD: Mutex<Guard> = Mutex::new(Guard {
    thread: None,
    signals: BTreeSet::new(),
});

struct Guard {
    /// The process that the thread runs in, and the way to it.
    thread: Option<(u32, Handle)>,
    signals: BTreeSet<i32>,
}

fn bit(signal: i32) -> u64 {
    1 << signal.rem_euclid(64)
}

/// Guards a signal whose handler the package has just installed. That handler goes on being called; one that replaces
/// it ends the guard.
///
/// # Errors
/// When the system gives no thread, or it is no signal that can be handled.
pub fn guard(signal: i32) -> io::Result<()> {
    let (mut guard, here) = (lock(&GUARD), std::process::id());
    let thread = match guard.thread.clone() {
        Some((process, thread)) if process == here => thread,
        _ => start()?,
    };
    thread.add_signal(signal)?;
    guard.thread = Some((here, thread));
    let is_forked = IS_FORKED.get_or_init(Arc::default);
    is_forked.store(false, Ordering::SeqCst);
    if guard.signals.insert(signal) {
        flag::register_conditional_default(signal, Arc::clone(is_forked))?;
    }
    Ok(())
}

/// The package's handler runs for this signal.
pub fn handled(signal: i32) {
    HANDLED.fetch_or(bit(signal), Ordering::SeqCst);
}

/// Whether the program has a handler of its own for this signal, which then is the program's to act on.
pub fn set_owned(signal: i32, is_owned: bool) {
    match is_owned {
        true => OWNED.fetch_or(bit(signal), Ordering::SeqCst),
        false => OWNED.fetch_and(!bit(signal), Ordering::SeqCst),
    };
}

/// This process was forked off, and has neither the thread nor the nodes: the signals end it at once.
pub fn forked() {
    WORKING.store(0, Ordering::SeqCst);
    if let Some(is_forked) = IS_FORKED.get() {
        is_forked.store(true, Ordering::SeqCst);
    }
}

fn start() -> io::Result<Handle> {
    let mut signals = Signals::new::<_, i32>([])?;
    let handle = signals.handle();
    let thread = std::thread::Builder::new().name("raft-signals".to_owned());
    thread.spawn(move || signals.forever().for_each(end_unless_handled))?;
    Ok(handle)
}

fn end_unless_handled(signal: i32) {
    let limit = Instant::now() + FINISH_TIMEOUT + PATIENCE;
    let is_working = || WORKING.load(Ordering::SeqCst) > 0;
    let may_go_on = || {
        let is_busy = is_working() || DELIVERIES.load(Ordering::SeqCst) > 0;
        is_busy && Instant::now() < limit || is_working() && signal != SIGINT
    };
    loop {
        let was_busy = may_go_on();
        std::thread::sleep(PATIENCE);
        let handled = HANDLED.fetch_and(!bit(signal), Ordering::SeqCst);
        if (handled | OWNED.load(Ordering::SeqCst)) & bit(signal) != 0 {
            return;
        }
        if !was_busy && !may_go_on() {
            break;
        }
        on_process_ending();
    }
    // The first process of a container does not end by a signal.
    if std::process::id() != 1 {
        let _ = low_level::emulate_default_handler(signal);
    }
    low_level::exit(128 + signal);
}
