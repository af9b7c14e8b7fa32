//! The one place where the watchdog sleeps: until a deadline, an order, or the end of a child.

use std::io::{self, Read};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use raft_over_mqtt::__private::nap;
use raft_over_mqtt::coordination::Time;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, timerfd_create, timerfd_settime,
};
use signal_hook::consts::{SIGABRT, SIGCHLD, SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2};

/// How often to look at children that no descriptor stands for: on kernels before Linux 5.3.
const LOOK_INTERVAL: Duration = Duration::from_millis(20);

/// Signals that only wake the watchdog. A service manager or a shutdown sends them to every process,
/// and the program would die with its watchdog, without any grace. They are caught and not ignored,
/// because a program inherits what is ignored. SIGABRT is what systemd sends when `WatchdogSec=` is over.
const CAUGHT: [i32; 8] = [
    SIGABRT, SIGCHLD, SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2,
];

pub(super) struct Alarm {
    timer: OwnedFd,
    /// Gets a byte for each signal.
    signals: UnixStream,
}

impl Alarm {
    pub(super) fn new() -> io::Result<Alarm> {
        let (signals, handlers) = UnixStream::pair()?;
        signals.set_nonblocking(true)?;
        for signal in CAUGHT {
            signal_hook::low_level::pipe::register(signal, handlers.try_clone()?)?;
        }
        let flags = TimerfdFlags::CLOEXEC | TimerfdFlags::NONBLOCK;
        let timer = timerfd_create(TimerfdClockId::Boottime, flags)?;
        Ok(Alarm { timer, signals })
    }

    /// Sleeps until something may have changed. `children` are pidfds, `None` where no command runs.
    pub(super) fn wait(
        &self,
        deadline: Option<Time>,
        control: Option<BorrowedFd<'_>>,
        children: Option<&[OwnedFd]>,
    ) {
        self.set_timer(deadline);
        let mut fds: Vec<PollFd<'_>> = [self.timer.as_fd(), self.signals.as_fd()]
            .into_iter()
            .chain(control)
            .chain(children.unwrap_or_default().iter().map(AsFd::as_fd))
            .map(|fd| PollFd::from_borrowed_fd(fd, PollFlags::IN))
            .collect();
        let must_look = children.is_some_and(<[_]>::is_empty);
        let timeout = must_look.then(|| timespec(LOOK_INTERVAL));
        // Interrupted or not, the caller looks again.
        let _ = poll(&mut fds, timeout.as_ref());
        let _ = (&self.signals).read(&mut [0; 256]);
    }

    /// The timer runs on the clock that counts suspend, so that it fires at once afterwards; as NTP may
    /// slew that one, the time is looked at before it has passed.
    fn set_timer(&self, deadline: Option<Time>) {
        let left = deadline.map(|at| {
            nap(at.since(raft_over_mqtt::coordination::now())).max(Duration::from_micros(1))
        });
        let spec = Itimerspec {
            it_interval: timespec(Duration::ZERO),
            // Zero disarms the timer.
            it_value: timespec(left.unwrap_or_default()),
        };
        timerfd_settime(&self.timer, TimerfdTimerFlags::empty(), &spec)
            .expect("a time that the timer takes");
    }
}

fn timespec(span: Duration) -> Timespec {
    Timespec {
        tv_sec: i64::try_from(span.as_secs()).unwrap_or(i64::MAX),
        tv_nsec: span.subsec_nanos().into(),
    }
}
