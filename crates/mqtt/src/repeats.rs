//! Retained messages that one session sends again until the broker has taken them.
//!
//! A retained message is a state: where it is lost, the one before it goes on standing. Brokers that limit the rate
//! refuse a message (MQTT 5) or leave it without an answer (3.1.1). Only the newest message of each topic is kept
//! here, so a copy never follows a newer one; and all is dropped with the session.
//!
//! The sender says for how long a message is repeated, since only it knows whether another node may have published to
//! that topic since.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::answer::Answer;
use crate::codec::Publish;
use crate::progress::BUSY_ANSWER;

/// The first two pauses after a refusal, which together outlast a limit of one a second. Later ones are doubled.
const PAUSE: Duration = Duration::from_millis(550);
const LONGEST_PAUSE: Duration = Duration::from_secs(30);

/// An answer is waited for so many pauses, and so many round trips.
const PATIENCE: u32 = 4;

/// The pause in a session that is about to end.
const LAST_PAUSE: Duration = Duration::from_millis(100);

/// How many topics are kept. Messages on further ones are sent once.
const MAX_TOPICS: usize = 4_096;

/// Asked before each copy: whether the sender may still speak on the topic.
pub(crate) type IsCurrent = Arc<dyn Fn() -> bool + Send + Sync>;

/// The number of a message, which its copies share.
pub(crate) type Serial = u64;

#[derive(Default)]
pub(crate) struct Repeats {
    newest: BTreeMap<Arc<str>, Kept>,
    last_serial: Serial,
    round_trip: Duration,
    /// The broker is known to be busy, so a copy would only add to its load.
    pub(crate) is_patient: bool,
    is_ending: bool,
}

struct Kept {
    serial: Serial,
    publish: Publish,
    is_current: IsCurrent,
    first_sent: Instant,
    /// When it was last sent, refused or passed over.
    since: Instant,
    tries: u32,
    refusal: Option<Answer>,
}

impl Kept {
    fn due(&self, round_trip: Duration, is_ending: bool) -> Instant {
        let doubled = PAUSE * (1 << self.tries.saturating_sub(1).min(8));
        let pause = match (is_ending, &self.refusal) {
            (true, _) => LAST_PAUSE,
            (false, Some(_)) => doubled,
            (false, None) => PATIENCE * doubled,
        };
        let answer_takes = match self.refusal {
            Some(_) => Duration::ZERO,
            None => PATIENCE * round_trip,
        };
        self.since + pause.min(LONGEST_PAUSE) + answer_takes
    }

    /// The message with what is left of its life, if anything is.
    fn copy(&self, now: Instant) -> Option<Publish> {
        let mut copy = self.publish.clone();
        if let Some(life) = &mut copy.properties.expiry_seconds {
            let age = u32::try_from((now - self.first_sent).as_secs()).ok()?;
            *life = life.checked_sub(age).filter(|left| *left > 0)?;
        }
        Some(copy)
    }
}

impl Repeats {
    /// A retained message goes out for the first time, and replaces what is kept of its topic. It is kept itself if it
    /// comes with `is_current`.
    pub(crate) fn on_sent(
        &mut self,
        publish: &Publish,
        is_current: Option<IsCurrent>,
        now: Instant,
    ) -> Option<Serial> {
        self.newest.remove(&publish.topic);
        let is_current = is_current.filter(|_| self.newest.len() < MAX_TOPICS)?;
        self.last_serial += 1;
        let kept = Kept {
            serial: self.last_serial,
            publish: publish.clone(),
            is_current,
            first_sent: now,
            since: now,
            tries: 0,
            refusal: None,
        };
        self.newest.insert(Arc::clone(&publish.topic), kept);
        Some(self.last_serial)
    }

    /// The broker has answered a message or a copy of it.
    pub(crate) fn on_answer(
        &mut self,
        topic: &str,
        serial: Serial,
        refusal: Option<&Answer>,
        now: Instant,
    ) {
        let newest = self.newest.get_mut(topic);
        let Some(kept) = newest.filter(|kept| kept.serial == serial) else {
            return;
        };
        match refusal.filter(|refusal| !refusal.blames_content()) {
            Some(refusal) => (kept.refusal, kept.since) = (Some(refusal.clone()), now),
            None => drop(self.newest.remove(topic)),
        }
    }

    pub(crate) fn set_round_trip(&mut self, round_trip: Duration) {
        self.round_trip = round_trip;
    }

    /// The session is about to end: what has a chance is tried often, the rest is given up.
    pub(crate) fn hurry(&mut self) {
        self.is_ending = true;
        self.newest.retain(|_, kept| {
            !kept.refusal.as_ref().is_some_and(Answer::is_forbidden) && (kept.is_current)()
        });
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.newest.is_empty()
    }

    fn expected_round_trip(&self) -> Duration {
        match self.is_patient && !self.is_ending {
            true => self.round_trip.max(BUSY_ANSWER / PATIENCE),
            false => self.round_trip,
        }
    }

    pub(crate) fn next_due(&self) -> Option<Instant> {
        let due = |kept: &Kept| kept.due(self.expected_round_trip(), self.is_ending);
        self.newest.values().map(due).min()
    }

    /// The next copy that is to go out now.
    pub(crate) fn take_due(&mut self, now: Instant) -> Option<(Publish, Serial)> {
        loop {
            let (round_trip, is_ending) = (self.expected_round_trip(), self.is_ending);
            let mut all = self.newest.values_mut();
            let kept = all.find(|kept| kept.due(round_trip, is_ending) <= now)?;
            (kept.since, kept.tries) = (now, kept.tries.saturating_add(1));
            let Some(copy) = kept.copy(now) else {
                let topic = Arc::clone(&kept.publish.topic);
                self.newest.remove(&topic);
                continue;
            };
            if (kept.is_current)() {
                kept.refusal = None;
                return Some((copy, kept.serial));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;
    use crate::codec::Properties;
    use crate::options::Qos;

    const HOUR: Duration = Duration::from_hours(1);

    fn message(payload: &'static str) -> Publish {
        Publish {
            topic: "leader".into(),
            payload: payload.into(),
            qos: Qos::AtLeastOnce,
            retain: true,
            properties: Properties::default(),
        }
    }

    fn always() -> Option<IsCurrent> {
        Some(Arc::new(|| true))
    }

    fn refuse(repeats: &mut Repeats, serial: Option<Serial>, code: u8, now: Instant) {
        let serial = serial.expect("it is kept");
        repeats.on_answer("leader", serial, Some(&Answer::v5(code)), now);
    }

    #[test]
    fn only_the_newest_message_of_a_topic_is_sent_again() {
        let (mut repeats, now) = (Repeats::default(), Instant::now());
        let old = repeats.on_sent(&message("old"), always(), now);
        let new = repeats.on_sent(&message("new"), always(), now);
        repeats.on_answer("leader", old.unwrap(), None, now);
        refuse(&mut repeats, new, 0x97, now);
        assert!(repeats.take_due(now).is_none(), "not at once");
        let (copy, serial) = repeats.take_due(now + PAUSE).expect("a copy");
        assert_eq!((&copy.payload[..], Some(serial)), (&b"new"[..], new));
        // One that is not to be repeated is newer all the same.
        assert_eq!(repeats.on_sent(&message("last"), None, now), None);
        refuse(&mut repeats, new, 0x97, now);
        assert!(repeats.is_empty());
    }

    #[test]
    fn pauses_grow_and_have_a_bound() {
        let (mut repeats, start) = (Repeats::default(), Instant::now());
        let serial = repeats.on_sent(&message("a"), always(), start);
        let (mut now, mut pauses) = (start, Vec::new());
        for _ in 0..40 {
            refuse(&mut repeats, serial, 0x87, now);
            let due = repeats.next_due().expect("it is kept");
            assert!(repeats.take_due(due).is_some());
            pauses.push((due - now).as_millis());
            now = due;
        }
        assert_eq!(pauses[..4], [550, 550, 1_100, 2_200]);
        assert_eq!(pauses[39], 30_000);
    }

    #[test]
    fn what_can_never_be_taken_or_has_expired_is_given_up() {
        let (mut repeats, now) = (Repeats::default(), Instant::now());
        for code in [0x90, 0x95, 0x99, 0x9A] {
            let serial = repeats.on_sent(&message("a"), always(), now);
            refuse(&mut repeats, serial, code, now);
            assert!(repeats.is_empty(), "{code:#x}");
        }
        let mut mortal = message("a");
        mortal.properties.expiry_seconds = Some(90);
        repeats.on_sent(&mortal, always(), now);
        let (copy, _) = repeats.take_due(now + HOUR / 60).expect("a copy");
        assert_eq!(copy.properties.expiry_seconds, Some(30));
        assert!(repeats.take_due(now + HOUR).is_none() && repeats.is_empty());
    }

    #[test]
    fn no_copy_goes_out_while_its_sender_may_not_speak() {
        let (mut repeats, now) = (Repeats::default(), Instant::now());
        let leads = Arc::new(AtomicBool::new(false));
        let asked = Arc::clone(&leads);
        let is_current: IsCurrent = Arc::new(move || asked.load(Ordering::Relaxed));
        repeats.on_sent(&message("a"), Some(is_current), now);
        assert!(repeats.take_due(now + HOUR).is_none());
        leads.store(true, Ordering::Relaxed);
        assert!(repeats.take_due(now + 2 * HOUR).is_some());
        leads.store(false, Ordering::Relaxed);
        repeats.hurry();
        assert!(repeats.is_empty(), "nor does the end wait for it");
    }
}
