//! When the next copy is taken, and when the stored one becomes too old.
//!
//! A copy has to last until the next one is stored. Each costs traffic and a write on every node, so the next is taken
//! as late as the time that the recent ones took allows.

use std::time::Duration;

use raft::Time;

/// The time that is left for storing however quick that has been, if the age allows it.
const LEAST_MARGIN: Duration = Duration::from_secs(1);

/// The schedule of one holder's copies.
#[derive(Clone, Copy, Debug)]
pub struct Pace {
    age: Duration,
    due: Time,
    /// The time that is left for storing.
    margin: Duration,
}

impl Pace {
    /// The stored copy is current now, and may become `age` old.
    pub fn new(age: Duration, now: Time) -> Pace {
        Pace {
            age,
            due: now + age,
            margin: age * 3 / 5,
        }
    }

    /// When the stored copy becomes too old.
    pub fn due(&self) -> Time {
        self.due
    }

    /// A try that was begun then has ended. Returns when to begin the next.
    pub fn tried(&mut self, begun: Time, now: Time, is_stored: bool) -> Time {
        let mut margin = self.age;
        if is_stored {
            self.due = begun + self.age;
            margin = (2 * now.since(begun)).max(self.margin * 3 / 4);
        }
        self.margin = margin
            .max(LEAST_MARGIN)
            .clamp(self.age / 5, self.age * 3 / 5);
        let next = begun + (self.age - self.margin);
        // A failure gets one more try in time.
        let last_chance = Time(self.due.0.saturating_sub((Time(0) + self.age / 10).0));
        if now < last_chance {
            next.min(last_chance)
        } else {
            next
        }
    }
}

#[test]
fn quick_copies_are_taken_late_and_slow_or_failed_ones_early() {
    let at = |ms| Time(0) + Duration::from_millis(ms);
    let mut pace = Pace::new(Duration::from_secs(5), at(0));
    let quick = [(); 5].map(|()| pace.tried(at(0), at(20), true));
    assert_eq!((quick[0], quick[4]), (at(2_750), at(4_000)));
    assert_eq!(pace.tried(at(4_000), at(4_020), false), at(4_500));
    assert_eq!(pace.tried(at(4_500), at(4_520), false), at(6_500));
    assert_eq!(pace.due(), at(5_000));
    assert_eq!(pace.tried(at(6_500), at(8_000), true), at(8_500));
    assert_eq!(pace.due(), at(11_500));
}
