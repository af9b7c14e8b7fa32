//! How large a packet may be that goes to the broker.
//!
//! Three say so: our own options, the broker in CONNACK (MQTT 5, §3.2.2.3.6), and a broker that says
//! nothing and hangs up where a packet is too large. For the third, a PINGREQ follows each packet that
//! is larger than all before it in the session. Its answer proves that the broker has read the packet;
//! a connection that the broker closes before the answer is taken for its verdict on the packet.
//!
//! A broker that is stopped hangs up as well. So a limit that was just learned is forgotten, once, if
//! the next attempt finds no broker; and any is put to a trial after [`TRIAL_AFTER`], with packets of up
//! to twice the size. If they are answered, larger ones follow. If not, the limit stays until the broker
//! has been away: each trial may cost a session.

use std::time::Duration;

use tokio::time::Instant;

use crate::reason::DisconnectReason;

/// No limit that was learned is smaller, and no packet of this size or less is blamed.
const LEAST: usize = 4 * 1024;

/// The first guess after a packet of more than twice this. Brokers and their sample configurations are
/// not known to take less, so that the guess should cost no second session.
const FIRST_GUESS: usize = 16 * 1024;

/// How long a limit stands that was learned.
const TRIAL_AFTER: Duration = Duration::from_mins(10);

/// What sets the limit on packets to the broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LimitSource {
    /// [`crate::Options::max_packet`].
    Options,
    /// The broker, in CONNACK.
    Announced,
    /// The broker closed the connection when a packet of `size` bytes came.
    Learned {
        /// The size of that packet.
        size: usize,
    },
}

/// The limit of one broker, from session to session.
#[derive(Clone, Debug)]
pub(crate) struct PacketLimit {
    own: usize,
    announced: Option<usize>,
    learned: Option<Learned>,
    /// A learned limit was forgotten once, since its broker was gone. One that dies of large packets is
    /// gone each time.
    forgave: bool,
    /// No session has been up since the last limit was learned.
    fresh: bool,
    /// The largest packet that the broker has read in this session.
    proven: usize,
    /// The largest that it has yet to answer for, and by which of our PINGREQs it will.
    unproven: Option<(usize, u64)>,
    pings: u64,
    answers: u64,
}

#[derive(Clone, Copy, Debug)]
struct Learned {
    /// What the broker takes, as far as is known.
    safe: usize,
    /// The packet that it was learned from.
    size: usize,
    trial: Trial,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Trial {
    At(Instant),
    Running,
    Failed,
}

impl Learned {
    fn max(&self) -> usize {
        match self.trial {
            Trial::Running => self.safe.saturating_mul(2),
            Trial::At(_) | Trial::Failed => self.safe,
        }
    }
}

impl PacketLimit {
    pub(crate) fn new(own: usize) -> Self {
        Self {
            own,
            announced: None,
            learned: None,
            forgave: false,
            fresh: false,
            proven: 0,
            unproven: None,
            pings: 0,
            answers: 0,
        }
    }

    /// The limit and what sets it.
    pub(crate) fn current(&self) -> (usize, LimitSource) {
        let announced = self.announced.map(|max| (max, LimitSource::Announced));
        let learned = self
            .learned
            .map(|learned| (learned.max(), LimitSource::Learned { size: learned.size }));
        let others = [announced, learned].into_iter().flatten();
        others.fold((self.own, LimitSource::Options), |least, other| {
            if other.0 < least.0 { other } else { least }
        })
    }

    pub(crate) fn max(&self) -> usize {
        self.current().0
    }

    /// A session begins, with what the broker announced for it.
    pub(crate) fn on_connected(&mut self, announced: Option<usize>) {
        self.announced = announced;
        self.fresh = false;
        self.proven = 0;
        self.unproven = None;
        self.pings = 0;
        self.answers = 0;
    }

    /// A packet goes out. True if a PINGREQ is to follow it.
    pub(crate) fn on_sent(&mut self, size: usize) -> bool {
        let largest = self.unproven.map_or(self.proven, |(size, _)| size);
        let is_largest = size > largest.max(LEAST);
        if is_largest {
            self.unproven = Some((size, self.pings + 1));
        }
        is_largest
    }

    pub(crate) fn on_ping(&mut self) {
        self.pings += 1;
    }

    pub(crate) fn on_ping_answered(&mut self) {
        self.answers += 1;
        let answers = self.answers;
        let Some((size, _)) = self.unproven.take_if(|(_, ping)| *ping <= answers) else {
            return;
        };
        self.proven = size;
        // What was blamed passes, or soon may.
        if let Some(learned) = &mut self.learned {
            learned.safe = learned.safe.max(size);
        }
        self.learned.take_if(|learned| size >= learned.size);
    }

    /// Puts a limit that was learned to a trial once its time has come. True if that is now.
    pub(crate) fn try_more(&mut self, now: Instant) -> bool {
        let is_due = |learned: &&mut Learned| matches!(learned.trial, Trial::At(at) if at <= now);
        match self.learned.as_mut().filter(is_due) {
            Some(learned) => {
                learned.trial = Trial::Running;
                true
            }
            None => false,
        }
    }

    /// A session that was up has ended: perhaps for a packet.
    pub(crate) fn on_lost(&mut self, reason: &DisconnectReason, now: Instant) {
        let told = matches!(reason, DisconnectReason::PacketTooLarge { .. });
        let hung_up = told || matches!(reason, DisconnectReason::ClosedByBroker { detail: None });
        let Some((size, _)) = self.unproven.take().filter(|_| hung_up) else {
            return;
        };
        let before = self.learned.filter(|learned| size > learned.safe);
        let (safe, trial) = match before {
            Some(learned) => (learned.safe, Trial::Failed),
            None if told => ((size / 2).min(FIRST_GUESS), Trial::Failed),
            None => ((size / 2).min(FIRST_GUESS), Trial::At(now + TRIAL_AFTER)),
        };
        self.fresh = true;
        self.learned = Some(Learned {
            safe: safe.max(self.proven).max(LEAST),
            size,
            trial,
        });
    }

    /// No broker is there. It may come back with another limit.
    pub(crate) fn on_unreachable(&mut self, now: Instant) {
        if self.fresh && !self.forgave {
            self.learned = None;
            self.forgave = true;
        } else if let Some(learned) = &mut self.learned
            && learned.trial == Trial::Failed
        {
            learned.trial = Trial::At(now + TRIAL_AFTER);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: usize = 256 * 1024;

    /// A broker that takes so much and hangs up beyond it.
    struct Broker(usize);

    impl Broker {
        /// Sends packets as large as may be, but no larger than `wanted`; how many sessions that costs.
        fn take(&self, limit: &mut PacketLimit, wanted: usize, now: Instant) -> usize {
            for lost in 0..20 {
                limit.on_connected(None);
                let mut sent = 0;
                while limit.max().min(wanted) > sent {
                    sent = limit.max().min(wanted);
                    if limit.on_sent(sent) {
                        limit.on_ping();
                    }
                    if sent > self.0 {
                        break;
                    }
                    limit.on_ping_answered();
                }
                if sent <= self.0 {
                    return lost;
                }
                let reason = DisconnectReason::ClosedByBroker { detail: None };
                limit.on_lost(&reason, now);
            }
            panic!("it never learns: {limit:?}");
        }
    }

    #[test]
    fn a_silent_limit_is_learned_by_few_sessions() {
        let now = Instant::now();
        for (takes, costs) in [(OWN, 0), (20_480, 1), (16_384, 1), (10_000, 2), (5_000, 3)] {
            let mut limit = PacketLimit::new(OWN);
            let broker = Broker(takes);
            assert_eq!(broker.take(&mut limit, 70_000, now), costs, "{takes}");
            assert_eq!(broker.take(&mut limit, 70_000, now), 0, "kept: {takes}");
        }
    }

    /// A right limit costs one more session, a wrong one ends.
    #[test]
    fn what_was_learned_is_put_to_one_trial() {
        let start = Instant::now();
        for (takes, costs, afterwards) in [(20_480, 1, 16_384), (OWN, 0, OWN)] {
            let mut limit = PacketLimit::new(OWN);
            Broker(20_480).take(&mut limit, 70_000, start);
            assert!(!limit.try_more(start + TRIAL_AFTER / 2));
            let later = start + TRIAL_AFTER;
            assert!(limit.try_more(later));
            assert_eq!(Broker(takes).take(&mut limit, 70_000, later), costs);
            assert_eq!(limit.max(), afterwards);
            assert!(!limit.try_more(later + 10 * TRIAL_AFTER));
        }
    }

    /// A broker that was restarted while a large packet was under way has no limit for it.
    #[test]
    fn a_broker_that_is_gone_is_forgiven_once() {
        let now = Instant::now();
        let mut limit = PacketLimit::new(OWN);
        for max in [OWN, 16_384] {
            limit.on_connected(None);
            assert!(limit.on_sent(70_000));
            let reason = DisconnectReason::ClosedByBroker { detail: None };
            limit.on_lost(&reason, now);
            assert_eq!(limit.max(), 16_384);
            limit.on_unreachable(now);
            assert_eq!(limit.max(), max);
        }
    }

    /// Only a packet that was larger than all that the broker has answered for is blamed.
    #[test]
    fn what_was_answered_is_not_blamed() {
        let mut limit = PacketLimit::new(OWN);
        limit.on_connected(Some(100_000));
        assert_eq!(limit.current(), (100_000, LimitSource::Announced));
        assert!(!limit.on_sent(LEAST));
        assert!(limit.on_sent(70_000));
        limit.on_ping();
        limit.on_ping_answered();
        assert!(!limit.on_sent(70_000));
        let reason = DisconnectReason::ClosedByBroker { detail: None };
        limit.on_lost(&reason, Instant::now());
        assert_eq!(limit.current(), (100_000, LimitSource::Announced));
    }
}
