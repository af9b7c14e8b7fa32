//! The reasons why the first candidate in the queue does not start yet, each with its deadline.
//!
//! A wait only lets a preferable machine arrive and pass. The order itself is [`rank`], on which all versions agree.

use std::fmt;
use std::time::Duration;

use raft::Time;
use status::{CandidateRecord, DEFAULT_PRIORITY, ServiceView, rank};

use super::{Candidacy, Placement};

/// How long a candidate waits for a better machine that may be starting or rejoining.
pub(super) const SETTLE: Duration = Duration::from_secs(2);

/// The longest wait for a machine that restarts with new settings, whatever its record asks for.
const LONGEST_RETURN: Duration = Duration::from_mins(2);

/// The machine for which a candidate delays its start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Awaited {
    /// The last holder, which is restarting with new settings.
    Reconfigured,
    /// A better machine that may be starting too.
    Starting,
    /// The holder from before an outage.
    FormerHolder,
    /// A better standby that is between two entries in the queue.
    Rejoining,
}

impl fmt::Display for Awaited {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Awaited::Reconfigured => "the machine that is restarting it with new settings",
            Awaited::Starting => "a preferred machine that may be starting too",
            Awaited::FormerHolder => "the machine that ran it before the outage",
            Awaited::Rejoining => "a preferred standby that is rejoining the queue",
        })
    }
}

/// The timers of the waits.
#[derive(Clone, Debug, Default)]
pub(super) struct Waits {
    /// The wait that was pending at the last step.
    pub(super) pending: Option<Awaited>,
    /// The deadline of [`Awaited::Starting`].
    pub(super) settles_at: Time,
    /// The deadline of [`Awaited::FormerHolder`].
    pub(super) holder_due: Time,
    /// When the present entry first waited at the head of the queue. The other two deadlines count from then.
    pub(super) first_since: Option<Time>,
}

impl Placement {
    /// The machine for which this candidate, which is first in the queue, delayed its start at the last step.
    pub fn awaited(&self) -> Option<Awaited> {
        self.waits.pending
    }

    /// The first wait that is still pending, and its deadline. `own` is this candidate's record as the others see it.
    pub(super) fn pending_wait(
        &mut self,
        view: &ServiceView,
        own: &CandidateRecord,
        now: Time,
    ) -> Option<(Awaited, Time)> {
        use Awaited::{FormerHolder, Reconfigured, Rejoining, Starting};
        let mut waits = [Reconfigured, Starting, FormerHolder, Rejoining].into_iter();
        waits.find_map(|awaited| {
            let until = match awaited {
                Reconfigured => return_time(view).map(|time| self.first_since(now) + time),
                Starting => self.expects_better(view).then_some(self.waits.settles_at),
                FormerHolder => self.expects_holder(view).then_some(self.waits.holder_due),
                Rejoining => rejoining(view)
                    .any(|other| rank(view, other) > rank(view, own))
                    .then(|| self.first_since(now) + SETTLE),
            };
            Some((awaited, until.filter(|until| now < *until)?))
        })
    }

    fn first_since(&mut self, now: Time) -> Time {
        *self.waits.first_since.get_or_insert(now)
    }

    /// Whether the last holder has lost its claim without giving it up, and is not back yet.
    fn expects_holder(&self, view: &ServiceView) -> bool {
        let seen = self.holder.as_ref().map(|seen| &seen.record);
        seen.is_some_and(|seen| seen.leaving.is_none() && !view.has_arrived(&seen.machine))
    }

    /// Whether a machine that should come first may be about to join.
    fn expects_better(&self, view: &ServiceView) -> bool {
        let Candidacy {
            machine, priority, ..
        } = &self.candidacy;
        if self.kept_token.is_some() || self.lapsed_token.is_some() || view.is_returning(machine) {
            return false;
        }
        let keeper = view.start.as_ref().filter(|start| start.keeps_running);
        let mut others = view
            .machines
            .iter()
            .filter(|(name, _)| *name != machine)
            .peekable();
        let is_first_start = others.peek().is_none() && *priority != DEFAULT_PRIORITY;
        is_first_start
            || others.any(|(name, known)| {
                let is_better = view.is_target(name)
                    || self.files.is_some() && view.was_interrupted(name)
                    || keeper.is_some_and(|keeper| keeper.machine == *name)
                    || known.priority > *priority && !view.is_target(machine);
                is_better && !view.has_arrived(name) && !view.drained.contains(name)
            })
    }
}

/// How long to wait for a holder that has announced its return with new settings, and is not back yet.
fn return_time(view: &ServiceView) -> Option<Duration> {
    let start = view.start.as_ref()?;
    let is_away = !view.has_arrived(&start.machine) && !view.drained.contains(&start.machine);
    let millis = start.returns_ms.filter(|_| is_away)?;
    Some(Duration::from_millis(millis).min(LONGEST_RETURN))
}

/// The standbys that are between two entries in the queue. One may have stepped back by mistake, for an entry whose
/// record had not reached it yet.
fn rejoining(view: &ServiceView) -> impl Iterator<Item = &CandidateRecord> {
    let is_queued = |lease| view.queue.iter().any(|queued| queued.lease == lease);
    let outside = view
        .candidates
        .iter()
        .filter(move |(lease, _)| !is_queued(**lease));
    outside
        .map(|(_, record)| record)
        .filter(|record| record.health.is_none())
}
