//! When an address is announced and probed, and for how long another device counts as having it: pure.
//!
//! RFC 5227 probes for seconds before it takes an address. That would delay every takeover, so the first probe leaves
//! with the first announcement. Probes also go on, since Linux takes an address without telling anyone. In a conflict the
//! address is kept, as 2.4 (c) allows, but not defended: the other device may be the router.

use std::time::Duration;

use raft_over_mqtt::coordination::Time;

use super::frames::Mac;

/// For so long after a change, announcements are repeated: a frame may be lost, or a switch's port still blocked.
const BURST: Duration = Duration::from_secs(5);
const BURST_INTERVAL: Duration = Duration::from_millis(200);

/// How often the address is announced after that, for neighbours that were cut off.
const REMINDER: Duration = Duration::from_mins(1);

/// The least time between two probes: usually, and during a burst or a conflict.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
const QUICK_PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// A conflict is over after so many probes without an answer: `PROBE_NUM` of RFC 5227.
const UNANSWERED: u32 = 3;

#[derive(Default)]
pub(super) struct Schedule {
    /// `None`: a burst begins with the next step.
    burst_until: Option<Time>,
    announced: Option<Time>,
    probed: Option<Time>,
    conflict: Option<Conflict>,
}

struct Conflict {
    device: Mac,
    unanswered: u32,
}

/// The frames to send now.
pub(super) struct Due {
    pub(super) announcement: bool,
    pub(super) probe: bool,
}

impl Schedule {
    /// Neighbours or switches may no longer know where the address is.
    pub(super) fn begin_burst(&mut self) {
        (self.burst_until, self.announced) = (None, None);
    }

    /// Another device has the address. Of several, the first is named for as long as it answers.
    pub(super) fn claimed_by(&mut self, device: Mac) {
        let is_other = |it: &Conflict| it.device != device && it.unanswered < UNANSWERED;
        if !self.conflict.as_ref().is_some_and(is_other) {
            self.conflict = Some(Conflict {
                device,
                unanswered: 0,
            });
        }
    }

    pub(super) fn other_device(&self) -> Option<Mac> {
        self.conflict.as_ref().map(|conflict| conflict.device)
    }

    pub(super) fn step(&mut self, now: Time) -> Due {
        let is_quick = self.is_in_burst(now) || self.conflict.is_some();
        let interval = if is_quick {
            QUICK_PROBE_INTERVAL
        } else {
            PROBE_INTERVAL
        };
        let probe = take_turn(&mut self.probed, interval, now);
        if probe && let Some(conflict) = &mut self.conflict {
            conflict.unanswered += 1;
            if conflict.unanswered > UNANSWERED {
                self.conflict = None;
                self.begin_burst();
            }
        }
        let interval = match self.is_in_burst(now) {
            _ if self.conflict.is_some() => Duration::MAX,
            true => BURST_INTERVAL,
            false => REMINDER,
        };
        Due {
            announcement: take_turn(&mut self.announced, interval, now),
            probe,
        }
    }

    /// How soon after a step at `now` the next is needed.
    pub(super) fn pause(&self, now: Time) -> Duration {
        let awaits_answer = self.probed.is_some_and(|at| now.since(at) < BURST_INTERVAL);
        let is_quick = self.conflict.is_some() || self.burst_until.is_some_and(|end| now < end);
        match is_quick {
            _ if awaits_answer => BURST_INTERVAL,
            true => QUICK_PROBE_INTERVAL - BURST_INTERVAL,
            false => PROBE_INTERVAL,
        }
    }

    fn is_in_burst(&mut self, now: Time) -> bool {
        now < *self.burst_until.get_or_insert(now + BURST)
    }
}

fn take_turn(last: &mut Option<Time>, interval: Duration, now: Time) -> bool {
    let is_due = last.is_none_or(|last| now.since(last) >= interval);
    if is_due {
        *last = Some(now);
    }
    is_due
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    /// The seconds with an announcement, while these devices answer each probe.
    fn announcements(schedule: &mut Schedule, seconds: Range<u64>, devices: &[Mac]) -> Vec<u64> {
        let announces = |second: &u64| {
            let due = schedule.step(Time(0) + Duration::from_secs(*second));
            for device in devices.iter().filter(|_| due.probe) {
                schedule.claimed_by(*device);
            }
            due.announcement
        };
        seconds.filter(announces).collect()
    }

    #[test]
    fn each_change_begins_a_burst_and_reminders_follow() {
        let mut schedule = Schedule::default();
        assert_eq!(
            announcements(&mut schedule, 0..70, &[]),
            [0, 1, 2, 3, 4, 64]
        );
        schedule.begin_burst();
        assert_eq!(
            announcements(&mut schedule, 70..99, &[]),
            [70, 71, 72, 73, 74]
        );
    }

    #[test]
    fn announcements_rest_until_the_last_other_device_has_gone() {
        let (mut schedule, first, second) = (Schedule::default(), [1; 6], [2; 6]);
        assert_eq!(announcements(&mut schedule, 0..70, &[first, second]), [0]);
        assert_eq!(schedule.other_device(), Some(first));
        assert!(announcements(&mut schedule, 70..80, &[second]).is_empty());
        assert_eq!(schedule.other_device(), Some(second));
        assert_eq!(
            announcements(&mut schedule, 80..99, &[]),
            [83, 84, 85, 86, 87]
        );
        assert_eq!(schedule.other_device(), None);
    }
}
