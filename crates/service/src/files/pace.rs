//! When the next copy is taken, and when the stored one becomes too old.
//!
//! A copy has to last until the next one is stored. Each costs traffic and a write on every node, so the next is taken
//! as late as the time that the recent ones took allows.

use std::time::Duration;

use raft::Time;

/// The time that is left for storing however quick that has been, if the age allows it.
const LEAST_MARGIN: Duration = Duration::from_secs(1);

/// How long a holder that is late may read its directory to learn whether the copy lacks anything.
const READING_PATIENCE: Duration = Duration::from_secs(1);

/// After so many slow copies in a row the age counts as too short for the site.
const SLOW_COPIES: u32 = 3;

/// How far a try to store the directory has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// It is not yet known what the stored copy lacks.
    Reading,
    /// The changes need more than one further write.
    Sending,
    /// The write that completes the copy is on its way.
    Committing,
}

/// The schedule of one holder's copies.
#[derive(Clone, Copy, Debug)]
pub struct Pace {
    age: Duration,
    due: Time,
    /// The time that is left for storing.
    margin: Duration,
    /// How many copies in a row took more than half of the age.
    slow_copies: u32,
}

impl Pace {
    /// The stored copy is current now, and may become `age` old.
    pub fn new(age: Duration, now: Time) -> Pace {
        Pace {
            age,
            due: now + age,
            margin: age * 3 / 5,
            slow_copies: 0,
        }
    }

    /// When the stored copy becomes too old.
    pub fn due(&self) -> Time {
        self.due
    }

    /// When to record that the copy is behind, during a try that was begun then.
    ///
    /// The record is a write too, and would arrive after a copy that is being committed. It would then be false, and keep
    /// the service from moving until a further write has taken it back.
    pub fn behind_at(&self, begun: Time, stage: Stage) -> Time {
        match stage {
            Stage::Reading => self.due.max(begun + READING_PATIENCE.min(self.age)),
            Stage::Sending => self.due,
            Stage::Committing => begun + self.age,
        }
    }

    /// A warning while copies take so long that each is too old before the next is confirmed.
    pub fn warning(&self) -> Option<String> {
        (self.slow_copies >= SLOW_COPIES).then(|| format!("storing the files takes more than half of --sync-age {:?}, so a crash can lose more than that, or leave the service waiting: double it", self.age))
    }

    /// A try that was begun then has ended. Returns when to begin the next.
    pub fn tried(&mut self, begun: Time, now: Time, is_stored: bool) -> Time {
        let mut margin = self.age;
        if is_stored {
            self.due = begun + self.age;
            let is_slow = now.since(begun) > self.age / 2;
            self.slow_copies = if is_slow {
                self.slow_copies.saturating_add(1)
            } else {
                0
            };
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

#[test]
fn a_copy_is_behind_only_if_the_record_would_arrive_before_the_next_copy() {
    let at = |ms| Time(0) + Duration::from_millis(ms);
    let pace = Pace::new(Duration::from_secs(5), at(0));
    let stages = [Stage::Reading, Stage::Sending, Stage::Committing];
    assert_eq!(
        stages.map(|it| pace.behind_at(at(4_000), it)),
        [5_000, 5_000, 9_000].map(at)
    );
    // A loaded machine wakes up late.
    assert_eq!(
        stages.map(|it| pace.behind_at(at(5_200), it)),
        [6_200, 5_000, 10_200].map(at)
    );
}

#[test]
fn only_copies_that_stay_slow_bring_a_warning() {
    let mut pace = Pace::new(Duration::from_secs(5), Time(0));
    let warns = [3, 3, 3, 1].map(|took| {
        pace.tried(Time(0), Time(0) + Duration::from_secs(took), true);
        pace.warning().is_some()
    });
    assert_eq!(warns, [false, false, true, false]);
}
