//! When the results of checks make a program unhealthy or a machine unfit.
//!
//! A [`Tally`] counts the results of one check. A [`Pulse`] follows what a program says of itself through
//! `sd_notify`. Each has a [`Finding`], and [`Finding::of_all`] makes one of several.

use std::time::Duration;

use raft::Time;
use status::short_line;

/// The default of [`CheckRules::failures`].
const FAILURES: u32 = 3;

/// The default of [`CheckRules::start`], as systemd's `TimeoutStartSec=`.
const START: Duration = Duration::from_secs(90);

/// The shortest default interval and timeout.
const SHORTEST: Duration = Duration::from_millis(100);

/// Until its first success a check is repeated at least this often.
const START_INTERVAL: Duration = Duration::from_secs(1);

/// A timeout that follows the check is so many times as long as the check has lately taken.
const TIMEOUT_FACTOR: u32 = 3;

/// It grows to this at most, which is also what a check gets in its start period.
const SLOWEST: Duration = Duration::from_secs(10);

/// A timer that is so late shows that the whole machine was held up.
const STALL: Duration = Duration::from_millis(100);

/// The length of a reason, in characters.
const MAX_REASON: usize = 200;

/// How a check is repeated, and when its failures count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CheckRules {
    /// From the beginning of one attempt to that of the next.
    pub interval: Duration,
    /// How long an attempt may take.
    pub timeout: Duration,
    /// The timeout grows for a check that passes slowly.
    pub timeout_follows: bool,
    /// How many failures in a row make the check fail.
    pub failures: u32,
    /// For so long after the start failures do not count, unless the check has passed.
    pub start: Duration,
}

impl CheckRules {
    /// The defaults, with which a hang is found within 0.95 of the failover time.
    pub fn for_failover(failover: Duration) -> CheckRules {
        CheckRules {
            interval: (failover / 5).max(SHORTEST),
            timeout: (failover / 4).max(SHORTEST),
            timeout_follows: true,
            failures: FAILURES,
            start: START,
        }
    }

    /// How long a program may be silent that has to report once an interval.
    pub fn silence(&self) -> Duration {
        self.interval.saturating_mul(self.failures)
    }
}

/// What one check, or several, say at present.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Finding {
    /// It has neither passed nor failed yet.
    Pending,
    /// It has passed, and has not failed too often since.
    Passing,
    /// It has failed too often, for this reason.
    Failing(String),
}

impl Finding {
    /// The first that fails; otherwise passing if there is any and all pass.
    pub fn of_all<'a>(findings: impl IntoIterator<Item = &'a Finding>) -> Finding {
        let worst = findings.into_iter().min_by_key(|finding| match finding {
            Finding::Failing(_) => 0,
            Finding::Pending => 1,
            Finding::Passing => 2,
        });
        worst.cloned().unwrap_or(Finding::Pending)
    }

    /// A failure. The reason may be any program's output: it becomes one short line that is safe to show.
    pub fn failing(reason: &str) -> Finding {
        Finding::Failing(short_line(reason, MAX_REASON))
    }
}

/// A change in the findings of a service's checks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Every check of the program passes.
    Healthy,
    /// A check of the program has failed too often, for this reason.
    Unhealthy(String),
    /// Every requirement is met.
    Fit,
    /// A requirement is not met, for this reason.
    Unfit(String),
}

/// The results of one check since the program was started.
#[derive(Clone, Debug)]
pub struct Tally {
    rules: CheckRules,
    /// The end of the start period, until the check passes.
    starts_until: Option<Time>,
    /// Failures in a row that count.
    failures: u32,
    /// A decaying maximum of how long the check took when it passed.
    slowest: Option<Duration>,
    is_requirement: bool,
    /// How many successes in a row end a failure.
    needed_successes: u32,
    /// Successes in a row.
    successes: u32,
    finding: Finding,
}

impl Tally {
    /// The start period begins `now`.
    pub fn new(rules: CheckRules, now: Time) -> Tally {
        Tally {
            rules,
            starts_until: Some(now + rules.start),
            failures: 0,
            slowest: None,
            is_requirement: false,
            needed_successes: 1,
            successes: 0,
            finding: Finding::Pending,
        }
    }

    /// For a check that begins `now`, of a program that has run since `started`. The rest of the start period counts, and
    /// at least the time that a slow check needs to show how long it takes.
    pub fn resumed(rules: CheckRules, started: Time, now: Time) -> Tally {
        Tally {
            starts_until: Some((started + rules.start).max(now + rules.start.min(SLOWEST))),
            ..Tally::new(rules, now)
        }
    }

    /// For a requirement, which is not met until it has passed: its first failure says why.
    pub fn of_requirement(rules: CheckRules) -> Tally {
        Tally {
            starts_until: None,
            failures: rules.failures.saturating_sub(1),
            is_requirement: true,
            ..Tally::new(rules, Time(0))
        }
    }

    /// Once the check is failing, it passes again only after so many successes in a row.
    #[must_use]
    pub fn with_successes(self, needed_successes: u32) -> Tally {
        Tally {
            needed_successes,
            ..self
        }
    }

    /// What the results come to.
    pub fn finding(&self) -> &Finding {
        &self.finding
    }

    /// How many failures in a row have counted.
    pub fn failures(&self) -> u32 {
        self.failures
    }

    /// How long an attempt that begins `now` may take.
    pub fn timeout(&self, now: Time) -> Duration {
        let unmeasured = match self.is_requirement {
            true => SLOWEST,
            false => self.starts_until.unwrap_or(now).since(now),
        };
        let measured = self.slowest.map(|took| took.saturating_mul(TIMEOUT_FACTOR));
        let measured = measured.unwrap_or(unmeasured).min(SLOWEST);
        let whole_ms = Duration::new(measured.as_secs(), measured.subsec_millis() * 1_000_000);
        match self.rules.timeout_follows {
            true => self.rules.timeout.max(whole_ms),
            false => self.rules.timeout,
        }
    }

    /// From the beginning of the last attempt to that of the next.
    pub fn interval(&self) -> Duration {
        match self.starts_until {
            Some(_) => self.rules.interval.min(START_INTERVAL),
            None => self.rules.interval,
        }
    }

    /// An attempt has passed, and `took` so long.
    pub fn passed(&mut self, took: Duration) {
        let before = self.slowest.unwrap_or_default();
        self.slowest = Some(took.max(before / 4 * 3));
        self.starts_until = None;
        self.failures = 0;
        self.successes = self.successes.saturating_add(1);
        if self.successes >= self.needed_successes || !matches!(self.finding, Finding::Failing(_)) {
            self.finding = Finding::Passing;
        }
    }

    /// An attempt has failed.
    pub fn failed(&mut self, why: &str, now: Time) {
        self.successes = 0;
        self.starts_until.take_if(|until| now >= *until);
        if self.starts_until.is_some() {
            return;
        }
        self.failures = self.failures.saturating_add(1);
        // The first reason stays: output with a time in it would otherwise be news at each attempt.
        if self.failures >= self.rules.failures && !matches!(self.finding, Finding::Failing(_)) {
            self.finding = Finding::failing(why);
        }
    }

    /// The check could not be made, through no fault of the program: the broker is away. The program has to
    /// connect again as well, so it gets a new start period.
    pub fn excused(&mut self, now: Time) {
        self.starts_until = Some(now + self.rules.start);
        self.failures = 0;
    }
}

/// What a program has said through `sd_notify` since it was started.
#[derive(Clone, Debug)]
pub struct Pulse {
    /// `WATCHDOG_USEC`.
    limit: Option<Duration>,
    /// The program must report; otherwise only once it has shown that it does.
    is_required: bool,
    /// When it has been silent for too long.
    deadline: Option<Time>,
    /// The deadline was put off once because the machine was held up.
    is_put_off: bool,
    finding: Option<Finding>,
}

impl Pulse {
    /// For a program that need not say anything. `limit` holds from its first `WATCHDOG=1` on.
    pub fn optional(limit: Option<Duration>) -> Pulse {
        Pulse {
            limit,
            is_required: false,
            deadline: None,
            is_put_off: false,
            finding: None,
        }
    }

    /// For a program that must report within the start period, which begins `now`, and then keep doing so.
    pub fn required(rules: CheckRules, now: Time) -> Pulse {
        Pulse {
            is_required: true,
            deadline: Some(now + rules.start.max(rules.silence())),
            finding: Some(Finding::Pending),
            ..Pulse::optional(Some(rules.silence()))
        }
    }

    /// `None` for a program that need not say anything, and has not.
    pub fn finding(&self) -> Option<&Finding> {
        self.finding.as_ref()
    }

    /// When to call [`Pulse::tick`].
    pub fn deadline(&self) -> Option<Time> {
        self.deadline
    }

    /// Takes in one datagram. Lines that say nothing about health are ignored.
    pub fn heard(&mut self, message: &str, now: Time) {
        let micros = |text: &str| text.parse().ok().map(Duration::from_micros);
        for line in message.lines() {
            // A failure stays: the program is ended for it.
            if matches!(self.finding, Some(Finding::Failing(_))) {
                return;
            }
            match line.split_once('=') {
                Some(("READY", "1")) if !self.is_required && self.deadline.is_none() => {
                    self.finding = Some(Finding::Passing);
                }
                Some(("READY" | "WATCHDOG", "1")) => {
                    self.finding = Some(Finding::Passing);
                    self.expect_next(now);
                }
                Some(("WATCHDOG", "trigger")) => self.fail("the program sent WATCHDOG=trigger"),
                Some(("WATCHDOG_USEC", text)) => {
                    let Some(limit) = micros(text) else { continue };
                    self.limit = Some(limit).filter(|limit| !limit.is_zero());
                    if self.finding != Some(Finding::Pending) {
                        self.expect_next(now);
                    }
                }
                Some(("EXTEND_TIMEOUT_USEC", text)) => {
                    let asked = now + micros(text).unwrap_or_default();
                    self.deadline = self.deadline.map(|deadline| deadline.max(asked));
                }
                _ => {}
            }
        }
    }

    /// Time has passed, and all that the program has sent was heard.
    pub fn tick(&mut self, now: Time) {
        let Some(deadline) = self.deadline.filter(|deadline| now >= *deadline) else {
            return;
        };
        let limit = self.limit.unwrap_or_default();
        if now.since(deadline) >= STALL && !std::mem::replace(&mut self.is_put_off, true) {
            // What has held up this process may have held up the program.
            self.deadline = Some(now + limit / 2);
        } else if self.finding == Some(Finding::Pending) {
            self.fail("the program sent no READY=1 or WATCHDOG=1 in its start period");
        } else {
            self.fail(&format!("the program sent no WATCHDOG=1 for {limit:?}"));
        }
    }

    fn expect_next(&mut self, now: Time) {
        self.deadline = self.limit.map(|limit| now + limit);
        self.is_put_off = false;
    }

    fn fail(&mut self, why: &str) {
        self.deadline = None;
        self.finding = Some(Finding::failing(why));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    fn at(milliseconds: u64) -> Time {
        Time(milliseconds * 1_000)
    }

    fn rules() -> CheckRules {
        CheckRules::for_failover(ms(2_000))
    }

    fn fails(pulse: &Pulse) -> bool {
        matches!(pulse.finding(), Some(Finding::Failing(_)))
    }

    #[test]
    fn a_requirement_that_has_failed_needs_its_successes_in_a_row() {
        let rules = CheckRules::for_failover(Duration::from_secs(5));
        let mut tally = Tally::of_requirement(rules).with_successes(3);
        let mut is_met = |result| {
            match result {
                '+' => tally.passed(Duration::ZERO),
                _ => tally.failed("no", Time(0)),
            }
            if *tally.finding() == Finding::Passing {
                'y'
            } else {
                'n'
            }
        };
        let found: String = "+--+---++-+++".chars().map(&mut is_met).collect();
        assert_eq!(found, "yyyyyynnnnnny");
    }

    #[test]
    fn only_failures_in_a_row_count_and_one_success_ends_them() {
        let mut tally = Tally::new(rules(), at(0));
        for _ in 0..3 {
            tally.passed(ms(1));
            tally.failed("no", at(1));
            tally.failed("no", at(2));
            assert_eq!(tally.finding(), &Finding::Passing);
        }
        tally.failed("third", at(3));
        tally.failed("fourth", at(4));
        assert_eq!(tally.finding(), &Finding::failing("third"));
        tally.passed(ms(1));
        assert_eq!(tally.finding(), &Finding::Passing);
    }

    #[test]
    fn failures_count_only_after_the_start_period() {
        let mut tally = Tally::new(rules(), at(1_000));
        for second in 1..=92 {
            tally.failed("not yet", at(second * 1_000));
            assert_eq!(tally.finding(), &Finding::Pending, "{second}");
        }
        tally.failed("never", at(93_000));
        assert_eq!(tally.finding(), &Finding::failing("never"));
    }

    #[test]
    fn a_starting_program_is_asked_each_second_however_long_the_interval() {
        let mut tally = Tally::new(CheckRules::for_failover(ms(120_000)), at(0));
        assert_eq!(tally.interval(), ms(1_000));
        tally.passed(ms(1));
        assert_eq!(tally.interval(), ms(24_000));
    }

    #[test]
    fn a_hang_is_found_within_the_failover_time() {
        for failover in [1_000, 2_000, 15_000, 120_000] {
            let mut tally = Tally::new(CheckRules::for_failover(ms(failover)), at(0));
            tally.passed(ms(20));
            let mut now = at(0) + tally.interval();
            while tally.finding() == &Finding::Passing {
                now = now + tally.timeout(now).max(tally.interval());
                tally.failed("no answer", now);
            }
            assert!(now < at(failover), "{now:?} of {failover}");
        }
    }

    #[test]
    fn a_default_timeout_follows_a_slow_check_and_one_that_was_set_does_not() {
        let mut tally = Tally::new(rules(), at(0));
        assert_eq!(tally.timeout(at(0)), SLOWEST);
        assert_eq!(tally.timeout(at(88_000)), ms(2_000));
        assert_eq!(tally.timeout(at(90_000)), ms(500));
        assert_eq!(Tally::of_requirement(rules()).timeout(at(90_000)), SLOWEST);
        tally.passed(ms(700));
        assert_eq!(tally.timeout(at(0)), ms(2_100));
        tally.passed(ms(9_000));
        assert_eq!(tally.timeout(at(0)), SLOWEST);
        (0..20).for_each(|_| tally.passed(ms(5)));
        assert_eq!(tally.timeout(at(0)), ms(500));
        let set = CheckRules {
            timeout_follows: false,
            ..rules()
        };
        assert_eq!(Tally::new(set, at(0)).timeout(at(0)), ms(500));
    }

    #[test]
    fn a_requirement_fails_at_once_until_it_has_passed() {
        let mut tally = Tally::of_requirement(rules());
        assert_eq!(tally.finding(), &Finding::Pending);
        tally.failed("no adapter", at(0));
        assert_eq!(tally.finding(), &Finding::failing("no adapter"));
        tally.passed(ms(1));
        tally.failed("no adapter", at(1));
        tally.failed("no adapter", at(2));
        assert_eq!(tally.finding(), &Finding::Passing);
    }

    #[test]
    fn after_an_outage_of_the_broker_the_program_has_a_start_period() {
        let mut tally = Tally::new(rules(), at(0));
        tally.passed(ms(1));
        tally.failed("silent", at(1_000));
        tally.excused(at(2_000));
        (3..=93).for_each(|second| tally.failed("silent", at(second * 1_000)));
        assert_eq!(tally.finding(), &Finding::Passing);
        tally.failed("silent", at(94_000));
        assert_eq!(tally.finding(), &Finding::failing("silent"));
    }

    #[test]
    fn all_checks_must_pass_and_one_failure_is_enough() {
        use Finding::{Passing, Pending};
        let [first, second] = ["first", "second"].map(Finding::failing);
        assert_eq!(Finding::of_all([]), Pending);
        assert_eq!(Finding::of_all([&Passing, &Passing]), Passing);
        assert_eq!(Finding::of_all([&Passing, &Pending]), Pending);
        assert_eq!(Finding::of_all([&Pending, &first, &second]), first);
    }

    #[test]
    fn a_reason_is_one_short_line() {
        let text = "\x1b[1;31mno\x1b[0m\r\n\tport\0\u{202e} \x1b]0;é\x07";
        assert_eq!(short_line(text, 20), "no port ]0;é");
        assert_eq!(short_line("äöüß", 4), "äöüß");
        assert_eq!(short_line("äöüß!", 4), "äöü…");
    }

    #[test]
    fn an_inherited_watchdog_holds_only_once_the_program_uses_it() {
        let mut pulse = Pulse::optional(Some(ms(3_000)));
        pulse.heard("STATUS=loading\nREADY=0\nWATCHDOG_USEC=soon", at(0));
        assert_eq!((pulse.finding(), pulse.deadline()), (None, None));
        pulse.heard("READY=1\n", at(0));
        assert_eq!(pulse.finding(), Some(&Finding::Passing));
        assert_eq!(pulse.deadline(), None);
        pulse.heard("WATCHDOG=1", at(10_000));
        pulse.tick(at(12_999));
        assert!(!fails(&pulse));
        pulse.tick(at(13_000));
        assert!(fails(&pulse));
    }

    #[test]
    fn a_program_sets_extends_and_ends_its_own_watchdog() {
        let mut pulse = Pulse::optional(None);
        pulse.heard("WATCHDOG=1", at(0));
        assert_eq!(pulse.deadline(), None);
        pulse.heard("WATCHDOG_USEC=500000", at(100));
        assert_eq!(pulse.deadline(), Some(at(600)));
        pulse.heard("EXTEND_TIMEOUT_USEC=2000000", at(200));
        assert_eq!(pulse.deadline(), Some(at(2_200)));
        pulse.heard(&format!("WATCHDOG_USEC={}", u64::MAX), at(300));
        assert!(pulse.deadline() > Some(at(1 << 40)));
        pulse.heard("WATCHDOG_USEC=0", at(400));
        assert_eq!(pulse.deadline(), None);
        pulse.heard("WATCHDOG=trigger\nWATCHDOG=1", at(500));
        assert!(fails(&pulse));
    }

    #[test]
    fn a_required_report_must_come_in_the_start_period_and_then_keep_coming() {
        let mut pulse = Pulse::required(rules(), at(0));
        let mut silent = pulse.clone();
        silent.tick(at(90_000));
        assert!(fails(&silent));
        pulse.heard("READY=1", at(30_000));
        assert_eq!(pulse.deadline(), Some(at(31_200)));
    }

    #[test]
    fn a_machine_that_was_held_up_excuses_the_program_once() {
        let mut pulse = Pulse::optional(Some(ms(1_000)));
        pulse.heard("WATCHDOG=1", at(0));
        pulse.tick(at(5_000));
        assert_eq!(pulse.deadline(), Some(at(5_500)));
        pulse.tick(at(9_000));
        assert!(fails(&pulse));
    }
}
