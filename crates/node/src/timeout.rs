//! How long a process that asks a cluster waits.

use std::time::Duration;

use mqtt::DisconnectReason;
use tokio::time::Instant;

/// How many round trips to the broker a command gets. It takes ten to connect, to be admitted and to have a write
/// committed by nodes that are as far away; the rest is for TLS and jitter.
const COMMAND_ROUND_TRIPS: u32 = 20;

/// A shorter round trip may be a busy moment of this machine.
const SLOW_LINK: Duration = Duration::from_millis(200);

/// The timeout of a [`Client`](crate::Client). A plain [`Duration`] converts to [`Timeout::each`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timeout {
    limit: Duration,
    deadline: Option<Instant>,
    follows_link: bool,
}

impl Timeout {
    /// Allows `limit` for connecting, and again for each request.
    pub fn each(limit: Duration) -> Timeout {
        Timeout {
            limit,
            deadline: None,
            follows_link: false,
        }
    }

    /// Allows `limit` in total, counted from now, for connecting and getting the first answer.
    pub fn overall(limit: Duration) -> Timeout {
        // So late that it cannot be told is never.
        let deadline = Instant::now().checked_add(limit);
        Timeout {
            limit,
            deadline,
            follows_link: false,
        }
    }

    /// Makes the limit a minimum, which grows with the measured round trip on a slow link.
    #[must_use]
    pub fn or_longer(self) -> Timeout {
        Timeout {
            follows_link: true,
            ..self
        }
    }

    /// Returns whether [`or_longer`](Self::or_longer) was called.
    #[doc(hidden)]
    pub fn follows_link(self) -> bool {
        self.follows_link
    }

    /// The limit for a client whose broker has this round trip. A fixed one stays.
    pub(crate) fn fitted_to(self, round_trip: Duration) -> Timeout {
        if !self.follows_link || round_trip < SLOW_LINK {
            return self;
        }
        let needed = round_trip.saturating_mul(COMMAND_ROUND_TRIPS);
        let more = needed.saturating_sub(self.limit);
        Timeout {
            limit: self.limit + more,
            deadline: self.deadline.map(|at| at.checked_add(more).unwrap_or(at)),
            ..self
        }
    }

    /// Returns the configured limit.
    #[doc(hidden)]
    pub fn limit(self) -> Duration {
        self.limit
    }

    /// Returns the time available to a request that starts now.
    #[doc(hidden)]
    pub fn left(self) -> Duration {
        let left = |deadline: Instant| deadline.saturating_duration_since(Instant::now());
        self.deadline.map_or(self.limit, left)
    }

    /// Why there is no session with a broker that gave no other reason.
    #[doc(hidden)]
    pub fn no_session(self) -> DisconnectReason {
        DisconnectReason::ConnectTimeout {
            timeout: self.limit,
            doing: "connecting",
        }
    }

    pub(crate) fn is_overall(self) -> bool {
        self.deadline.is_some()
    }
}

/// So long from now; so late that it cannot be told is never, or at least in a hundred years.
pub(crate) fn deadline_in(span: Duration) -> Instant {
    const LONGEST: Duration = Duration::from_secs(100 * 365 * 24 * 3_600);
    Instant::now() + span.min(LONGEST)
}

impl From<Duration> for Timeout {
    fn from(limit: Duration) -> Timeout {
        Timeout::each(limit)
    }
}
