//! The one clock of a node. On Linux, macOS and Windows it is monotonic, counts the time that the machine sleeps, and is
//! never slewed by NTP.

use std::pin::Pin;
use std::time::{Duration, SystemTime};

use raft::Time;
#[cfg(all(unix, not(target_vendor = "apple")))]
use rustix::time::{ClockId, clock_gettime};
use tokio::time::{Instant, Sleep};

/// Reads the clock on which leases are measured: microseconds since boot, including time in suspend.
///
/// On Windows, readings of different processes cannot be compared.
pub fn now() -> Time {
    /// A simulated machine has been up for a day.
    const UPTIME: Time = Time(86_400_000_000);
    simulated().map_or_else(system_now, |elapsed| UPTIME + elapsed)
}

/// Reads the wall clock, which can jump.
pub(crate) fn wall() -> SystemTime {
    /// Every simulation starts on 2027-01-01, so that runs repeat.
    const START: Duration = Duration::from_secs(1_798_761_600);
    let at = |elapsed| SystemTime::UNIX_EPOCH + START + elapsed;
    simulated().map_or_else(SystemTime::now, at)
}

/// Returns the wall clock's time since 1970, or `None` if it shows an earlier date.
pub fn since_epoch() -> Option<Duration> {
    wall().duration_since(SystemTime::UNIX_EPOCH).ok()
}

/// Returns the virtual time that has passed, if this thread runs a simulation.
fn simulated() -> Option<Duration> {
    #[cfg(feature = "testing")]
    return mqtt::rt::Simulation::current().map(|it| it.elapsed());
    #[cfg(not(feature = "testing"))]
    None
}

/// Only Linux has separate clocks for the time awake and the time in suspend.
static CLOCK: replica::SteadyClock = replica::SteadyClock::new();

/// Returns [`now`], and how much of it the machine has spent in suspend, or zero if that is unknown.
pub(crate) fn now_and_suspended() -> (Time, Duration) {
    let suspended = || simulated().map_or_else(|| CLOCK.suspended(), |_| Duration::ZERO);
    loop {
        let (before, now) = (suspended(), now());
        if suspended() == before {
            return (now, before);
        }
    }
}

#[cfg(any(target_os = "linux", target_os = "android"))]
fn system_now() -> Time {
    CLOCK.read(replica::SystemClocks {
        raw: nanos(ClockId::MonotonicRaw),
        // In this order: `SystemClocks` says why.
        boottime: nanos(ClockId::Boottime),
        monotonic: nanos(ClockId::Monotonic),
    })
}

/// `CLOCK_MONOTONIC_RAW` is `mach_continuous_time` here (Apple's Libc, `gen/clock_gettime.c`). `Instant` stops during
/// sleep, and `CLOCK_MONOTONIC` is the wall time minus the boot time, so NTP slews it.
#[cfg(target_vendor = "apple")]
fn system_now() -> Time {
    let clock = nix::time::ClockId::from_raw(nix::libc::CLOCK_MONOTONIC_RAW);
    let since_boot = clock.now().expect("macOS has this clock since 10.12");
    Time(0) + Duration::from(since_boot)
}

/// On this system the clock may be slewed, and may stop during suspend. `docs/cli.md` states the resulting limits.
#[cfg(all(
    unix,
    not(any(target_os = "linux", target_os = "android", target_vendor = "apple"))
))]
fn system_now() -> Time {
    Time(nanos(ClockId::Monotonic).max(0).unsigned_abs() / 1_000)
}

/// `Instant` reads `QueryPerformanceCounter`, which counts time in standby and hibernation, and is never slewed.
#[cfg(windows)]
fn system_now() -> Time {
    /// Keeps zero in the past, as on a clock that starts at boot.
    const FIRST_READING: Time = Time(86_400_000_000);
    static STARTED: std::sync::LazyLock<std::time::Instant> =
        std::sync::LazyLock::new(std::time::Instant::now);
    FIRST_READING + STARTED.elapsed()
}

#[cfg(all(unix, not(target_vendor = "apple")))]
fn nanos(clock: ClockId) -> i64 {
    let time = clock_gettime(clock);
    time.tv_sec
        .saturating_mul(1_000_000_000)
        .saturating_add(time.tv_nsec)
}

/// The longest timer of the system that ends before the time `left` has passed. Timers run on a
/// clock that may be slewed by up to a tenth, and stop in suspend: so it takes several, each
/// shorter.
pub fn nap(left: Duration) -> Duration {
    const EXACT: Duration = Duration::from_millis(1);
    const LONGEST: Duration = Duration::from_secs(1);
    match left <= EXACT {
        true => left,
        false => (left / 10 * 8).clamp(EXACT, LONGEST),
    }
}

/// Waits until [`now`] reaches `at`, even if the system's timers are being slewed.
pub async fn sleep_until(at: Time) {
    loop {
        let left = at.since(now());
        if left.is_zero() {
            return;
        }
        tokio::time::sleep(nap(left)).await;
    }
}

/// Waits for the next thing that is due, if anything is. May return a little early.
pub async fn wait_until(at: Option<Time>) {
    match at {
        Some(at) => tokio::time::sleep(at.since(now())).await,
        None => std::future::pending().await,
    }
}

/// [`wait_until`] for a busy loop. It stays registered between waits, because tokio wakes its own driver with a system
/// call whenever a new timer is the earliest.
#[derive(Default)]
pub(crate) struct Timer(Option<Pin<Box<Sleep>>>);

impl Timer {
    pub(crate) async fn wait_until(&mut self, at: Option<Time>) {
        let deadline = at.and_then(|at| Instant::now().checked_add(at.since(now())));
        let Some(deadline) = deadline else {
            return std::future::pending().await;
        };
        let new = || Box::pin(tokio::time::sleep_until(deadline));
        let sleep = self.0.get_or_insert_with(new);
        sleep.as_mut().reset(deadline);
        sleep.await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn goes_on_at_the_pace_of_the_system() {
        let (started, before) = (std::time::Instant::now(), now());
        while now().since(before) < Duration::from_millis(20) {
            assert!(
                started.elapsed() < Duration::from_secs(10),
                "it stands still"
            );
        }
        let (passed, elapsed) = (now().since(before), started.elapsed());
        // The system's clock may be slewed by up to a tenth.
        assert!(passed <= elapsed * 12 / 10, "{passed:?} of {elapsed:?}");
    }

    /// On a timer whose clock is slowed down by a tenth, which is the most that Linux does, no nap but
    /// the last, short one ends late.
    #[test]
    fn naps_allow_for_a_slewed_timer() {
        let mut left = Duration::from_secs(10);
        let mut naps = 0;
        while left > Duration::from_millis(1) {
            let slept = nap(left) * 10 / 9;
            assert!(slept <= left, "{slept:?} of {left:?}");
            left -= slept;
            naps += 1;
        }
        assert!(naps < 25, "{naps}");
    }
}
