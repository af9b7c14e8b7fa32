//! The signals that `run` and `lock` get, and whether a terminal has sent them.

use std::collections::VecDeque;
use std::io;
use std::time::Duration;

use raft_over_mqtt::coordination::Time;
use rustix::process::Signal;
use signal_hook::iterator::backend::SignalDelivery;
use signal_hook::iterator::exfiltrator::WithRawSiginfo;
use tokio::net::UnixStream;
use tokio::sync::oneshot;

use crate::interrupt::{ignores_hang_up, watch_stdin};

/// Signals that a terminal sends to its whole foreground group.
const OF_TERMINALS: [Signal; 3] = [Signal::INT, Signal::QUIT, Signal::WINCH];

/// Where the parent process ignores SIGCHLD, so does this one, and the kernel reaps its children unasked:
/// a handler makes the default hold again in all that this process starts.
const OTHERS: [Signal; 5] = [
    Signal::TERM,
    Signal::HUP,
    Signal::USR1,
    Signal::USR2,
    Signal::CHILD,
];

/// Within this time, the same signal to end counts once: `timeout` signals its child and then its group,
/// and a second signal would kill the program without its grace.
const REPEAT_WINDOW: Duration = Duration::from_millis(100);

/// The signal as the rules name it.
pub fn to_rules(signal: Signal) -> service::Signal {
    service::Signal(signal.as_raw())
}

/// The signal that the rules name.
pub fn from_rules(signal: service::Signal) -> Signal {
    Signal::from_named_raw(signal.0).expect("the rules name SIGTERM, or a signal that has arrived")
}

/// A signal that this process has received.
#[derive(Clone, Copy, Debug)]
pub struct Arrival {
    /// The signal.
    pub signal: Signal,
    /// Every process of mqraft's group has got the signal too.
    pub from_terminal: bool,
}

/// The stream of signals that this process receives.
pub struct Signals {
    delivery: SignalDelivery<UnixStream, WithRawSiginfo>,
    arrived: VecDeque<Arrival>,
    repeats: Repeats,
    stdin_closed: Option<oneshot::Receiver<()>>,
}

impl Signals {
    /// With `until_stdin_closes`, the end of stdin counts as SIGTERM.
    pub fn listen(until_stdin_closes: bool, is_child_of_node: bool) -> io::Result<Signals> {
        // Asked now, because a handler changes the answer.
        ignores_hang_up();
        let (read, write) = UnixStream::pair()?;
        let numbers = OF_TERMINALS.into_iter().chain(OTHERS).map(Signal::as_raw);
        Ok(Signals {
            delivery: SignalDelivery::with_pipe(read, write.into_std()?, WithRawSiginfo, numbers)?,
            // A child that this process has inherited may have ended before there was a handler.
            arrived: VecDeque::from([Arrival::plain(Signal::CHILD)]),
            repeats: Repeats {
                only_first: is_child_of_node,
                last_counted: None,
            },
            stdin_closed: until_stdin_closes.then(watch_stdin),
        })
    }

    /// From now on SIGTSTP arrives here, and does not stop this process.
    pub fn catch_ctrl_z(&self) -> io::Result<()> {
        self.delivery.handle().add_signal(Signal::TSTP.as_raw())
    }

    /// The next signal. Safe to cancel.
    pub async fn next(&mut self) -> io::Result<Arrival> {
        loop {
            let pending = self.delivery.pending();
            let arrivals = pending.filter_map(|info| Arrival::new(info.si_signo, info.si_code));
            let now = raft_over_mqtt::coordination::now();
            self.arrived
                .extend(arrivals.filter(|arrival| self.repeats.counts(arrival.signal, now)));
            if let Some(arrival) = self.arrived.pop_front() {
                return Ok(arrival);
            }
            let wake_ups = self.delivery.get_read();
            tokio::select! {
                readable = wake_ups.readable() => {
                    readable?;
                    // Only a read that finds nothing makes tokio wait again.
                    let _ = wake_ups.try_read(&mut [0; 64]);
                }
                () = closed(&mut self.stdin_closed) => return Ok(Arrival::plain(Signal::TERM)),
            }
        }
    }
}

impl Arrival {
    /// `si_code` is positive where the kernel has sent the signal, and not a process.
    fn new(number: i32, si_code: i32) -> Option<Arrival> {
        let signal = Signal::from_named_raw(number)?;
        Some(Arrival {
            signal,
            from_terminal: si_code > 0 && OF_TERMINALS.contains(&signal),
        })
    }

    fn plain(signal: Signal) -> Arrival {
        Arrival {
            signal,
            from_terminal: false,
        }
    }
}

/// Tells a second signal to end from the first one sent twice.
#[derive(Default)]
struct Repeats {
    /// The child of a node hears from the node and from the service manager, at any distance in time.
    only_first: bool,
    last_counted: Option<(Signal, Time)>,
}

impl Repeats {
    fn counts(&mut self, signal: Signal, now: Time) -> bool {
        let is_repeat = self.last_counted.is_some_and(|(last, at)| {
            last == signal && (self.only_first || now.since(at) < REPEAT_WINDOW)
        });
        if to_rules(signal).ends_us() && !is_repeat {
            self.last_counted = Some((signal, now));
        }
        !is_repeat
    }
}

/// Returns once, when stdin has ended.
async fn closed(stdin: &mut Option<oneshot::Receiver<()>>) {
    match stdin {
        Some(closed) => drop(closed.await),
        None => std::future::pending().await,
    }
    *stdin = None;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_quick_repeat_of_a_signal_to_end_is_dropped() {
        let mut repeats = Repeats::default();
        for (ms, signal, counts) in [
            (0, Signal::TERM, true),
            (1, Signal::CHILD, true),
            (2, Signal::CHILD, true),
            (99, Signal::TERM, false),
            (100, Signal::TERM, true),
            (101, Signal::INT, true),
        ] {
            assert_eq!(repeats.counts(signal, Time(ms * 1_000)), counts, "{ms}");
        }
    }
}
