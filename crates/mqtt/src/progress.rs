//! Decides when a connection pings its broker, and when it gives up on a silent one.

use std::time::Duration;

use tokio::time::Instant;

use crate::options::Options;

/// After this time without an answer to a ping, the broker counts as silent.
const SILENCE: Duration = Duration::from_secs(5);

/// The least time for an answer while the broker is known to be busy.
pub(crate) const BUSY_ANSWER: Duration = Duration::from_secs(15);

/// The least time for an answer on a connection that is in doubt, and the same in round trips.
const HURRIED_ANSWER: Duration = Duration::from_secs(1);
const HURRIED_ROUND_TRIPS: u32 = 4;

/// When the broker last sent something, and when this session last did.
pub(crate) struct ProgressClock {
    progress_timeout: Duration,
    ping_timeout: Duration,
    pub(crate) is_patient: bool,
    /// `None` if the broker wants no keep-alive.
    pub(crate) keep_alive: Option<Duration>,
    pub(crate) heard: Instant,
    spoke: Instant,
    /// The last PINGREQ since `heard`.
    probed: Option<Instant>,
    /// The first PINGREQ since `heard`, including those for the keep-alive.
    pinged: Option<Instant>,
    /// A shorter time for the answer to the probe.
    hurry: Option<Duration>,
}

pub(crate) enum Progress {
    Fine,
    Probe,
    Stalled(Duration),
}

impl ProgressClock {
    pub(crate) fn new(options: &Options) -> Self {
        let now = Instant::now();
        Self {
            progress_timeout: options.effective_progress_timeout(),
            ping_timeout: options.ping_timeout.unwrap_or(Duration::MAX),
            keep_alive: Some(Duration::from_secs(u64::from(options.keep_alive_secs()))),
            is_patient: false,
            heard: now,
            spoke: now,
            probed: None,
            pinged: None,
            hurry: None,
        }
    }

    pub(crate) fn heard(&mut self) {
        self.heard = Instant::now();
        (self.probed, self.pinged, self.hurry) = (None, None, None);
    }

    /// The connection is probably dead. The caller sends a ping, whose answer gets only a few round trips.
    pub(crate) fn doubt(&mut self, round_trip: Duration) {
        if self.hurry.is_none() {
            self.probed = Some(Instant::now());
            self.hurry = Some(HURRIED_ANSWER.max(HURRIED_ROUND_TRIPS * round_trip));
        }
    }

    pub(crate) fn on_ping(&mut self) {
        self.pinged.get_or_insert_with(Instant::now);
    }

    pub(crate) fn is_silent(&self) -> bool {
        self.pinged.is_some_and(|at| at.elapsed() >= SILENCE)
    }

    pub(crate) fn spoke(&mut self) {
        self.spoke = Instant::now();
    }

    /// Half the progress timeout to wait, half for the answer.
    fn patience(&self) -> Duration {
        self.progress_timeout / 2
    }

    fn answer_time(&self) -> Duration {
        let usual = self.patience().min(self.hurry.unwrap_or(self.ping_timeout));
        if self.is_patient {
            usual.max(BUSY_ANSWER)
        } else {
            usual
        }
    }

    /// `blocked`: the session does not read, so it cannot tell whether the broker is silent.
    pub(crate) fn check(&mut self, blocked: bool) -> Progress {
        let now = Instant::now();
        if !blocked {
            match self.probed {
                Some(probed) if now >= probed + self.answer_time() => {
                    return Progress::Stalled(now - self.heard);
                }
                None if now >= self.heard + self.patience() => {
                    self.probed = Some(now);
                    return Progress::Probe;
                }
                _ => {}
            }
        }
        if self.keep_alive_due().is_some_and(|due| now >= due) {
            self.spoke = now;
            return Progress::Probe;
        }
        Progress::Fine
    }

    /// Never later than the next thing due; may be earlier, since hearing from the broker moves
    /// it and does not touch the timer.
    pub(crate) fn next_check(&self, blocked: bool) -> Instant {
        let progress = match self.probed {
            Some(probed) => probed + self.answer_time(),
            None if blocked => Instant::now() + self.patience(),
            None => self.heard + self.patience(),
        };
        self.keep_alive_due()
            .map_or(progress, |due| due.min(progress))
    }

    /// Early enough for a late timer and a slow network: the broker waits for 1.5 times the keep-alive.
    fn keep_alive_due(&self) -> Option<Instant> {
        self.keep_alive
            .map(|keep_alive| self.spoke + keep_alive / 2)
    }
}
