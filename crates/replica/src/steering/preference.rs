//! Ranks nodes by whether their programs can do the leader's work.
//!
//! A node whose work has failed, or that has stepped down, publishes a reserved metric in place of its own, which older
//! nodes understand too. A node without work keeps its metric, and ranks behind the others only while one of them has
//! work, because its program may never have any.
//!
//! A node that *lacks work*, because another offers all of its work and more, publishes a reserved metric too. Each node
//! judges only itself, so all nodes rank by the same numbers, and the lead cannot bounce between two of them.
//!
//! Any of these nodes hands over at once if it leads (`hand_over.rs`). None refuses to lead, since its vote may be
//! needed and no other node may be better off.

use std::time::Duration;

use protocol::name::{Metric, Name};
use protocol::wire::Problem;
use raft::Time;

use crate::context::Context;
use crate::presence::{ActiveNode, Interest, OBSERVER, Offers};
use crate::steering::Steering;
use crate::trouble::Trouble;
use crate::work::{Availability, WorkSummary};

/// How long a leader has to start the work that another node offers, before it hands over.
const START_GRACE: Duration = Duration::from_secs(3);

/// How long the best node may lack work before it warns. Its program may still be starting its consumers.
const LACK_WARNING: Duration = Duration::from_secs(20);

/// The inputs from which a node's rank follows.
pub(super) struct Preference {
    pub(super) metric: Metric,
    availability: Availability,
    interest: Interest,
    /// See [`Config::has_leader_work`](crate::Config::has_leader_work).
    has_leader_work: bool,
    /// Whether idle nodes rank behind those with work.
    pub(super) prefers_workers: bool,
    /// Another node that can work, as of the last search.
    worker: Option<Name>,
    work: WorkSummary,
    /// The offers of `work`, as the status has them.
    published_offers: String,
    /// A node that offers more than this one, and since when there is one.
    outdone_by: Option<(Name, Time)>,
    lacks_work: bool,
    has_led: bool,
    is_outdated: bool,
    /// When the availability or `prefers_workers` last changed.
    pub(super) since: Time,
}

impl Preference {
    pub(super) fn new(metric: Metric, has_leader_work: bool) -> Preference {
        Preference {
            metric,
            has_leader_work,
            availability: Availability::Ready,
            interest: Interest::Unknown,
            prefers_workers: false,
            worker: None,
            work: WorkSummary::default(),
            published_offers: String::new(),
            outdone_by: None,
            lacks_work: false,
            has_led: false,
            is_outdated: false,
            since: Time(0),
        }
    }

    fn rank(&self, metric: Metric, interest: Interest) -> Metric {
        match self.prefers_workers && interest == Interest::Idle {
            true => metric.max(Metric::IDLE),
            false => metric,
        }
    }
}

fn can_work(metric: Metric, interest: Interest) -> bool {
    interest == Interest::Working && metric < Metric::FAILED
}

impl Steering {
    pub(crate) fn set_work(&mut self, work: WorkSummary) {
        if work.offers != self.work().offers {
            self.preference.published_offers = work.offers.to_field();
            self.preference.is_outdated = true;
        }
        self.preference.work = work;
    }

    pub(crate) fn set_interest(&mut self, cx: &mut Context, interest: Interest) {
        (self.preference.interest, self.preference.is_outdated) = (interest, true);
        cx.outdated.rank = true;
    }

    pub(crate) fn set_preference(
        &mut self,
        cx: &mut Context,
        metric: Metric,
        availability: Availability,
    ) {
        if availability != self.preference.availability {
            (self.preference.since, self.preference.is_outdated) = (cx.now, true);
        }
        (self.preference.metric, self.preference.availability) = (metric, availability);
        cx.metric = match availability {
            Availability::Unresponsive | Availability::Failed | Availability::Stalled => {
                Metric::FAILED
            }
            _ if self.preference.lacks_work => Metric::IDLE,
            Availability::Ready => metric,
            Availability::SteppedDown | Availability::BackingOff | Availability::PartlyFailed => {
                Metric::STEPPED_DOWN
            }
        };
        cx.outdated.rank = true;
    }

    /// The metric by which another node is ranked.
    pub(super) fn rank_of(&self, cx: &Context, node: &ActiveNode) -> Metric {
        self.preference
            .rank(node.metric, cx.presence.interest(&node.name))
    }

    /// The metric by which this node is ranked.
    pub(super) fn own_rank(&self, cx: &Context) -> Metric {
        self.preference.rank(cx.metric, self.interest())
    }

    /// Whether this node hands over to a better one without any wait.
    pub(super) fn has_stepped_down(&self, cx: &Context) -> bool {
        self.availability() != Availability::Ready || self.own_rank(cx) != self.preference.metric
    }

    /// Decides whether idle nodes rank behind the others, and whether this node lacks work.
    pub(crate) fn update_workers(&mut self, cx: &mut Context) {
        self.preference.has_led |= cx.leads();
        let has_changed = std::mem::take(&mut self.preference.is_outdated);
        if has_changed || has_news_of_nodes(cx) || self.is_last_match_gone(cx) {
            self.find_worker(cx);
            self.find_better_offers(cx, has_changed);
        }
        // Followers do not watch a node without a vote, so it may have died together with the broker.
        if let Some((name, _)) = &self.preference.outdone_by {
            cx.presence.verify(name, cx.now);
        }
        let preference = &self.preference;
        let is_due = |since| preference.lacks_work || !cx.leads() || cx.now >= since + START_GRACE;
        let lacks_work = preference.prefers_workers
            && preference
                .outdone_by
                .as_ref()
                .is_some_and(|it| is_due(it.1));
        if lacks_work != preference.lacks_work {
            (self.preference.lacks_work, self.preference.since) = (lacks_work, cx.now);
            self.set_preference(cx, self.preference.metric, self.availability());
        }
    }

    /// Whether `outdone_by` or `worker` names a node that is offline. Unwatched nodes depart without a presence event.
    fn is_last_match_gone(&self, cx: &Context) -> bool {
        let better = self.preference.outdone_by.iter().map(|(name, _)| name);
        let mut matches = better.chain(&self.preference.worker);
        matches.any(|name| cx.presence.get(name).is_none())
    }

    fn find_better_offers(&mut self, cx: &Context, have_own_changed: bool) {
        let (last, since) = self.preference.outdone_by.take().unzip();
        let better = find_node(cx, last.as_ref(), have_own_changed, |node| {
            let offers = cx.presence.offers(&node.name);
            // The nodes of `mqraft` ask whether they lead, but that alone is no work.
            let is_more = |it: &Offers| match self.preference.has_leader_work
                || self.interest() == Interest::Working
            {
                true => it.exceeds(&self.work().offers),
                false => it.consumers().next().is_some(),
            };
            node.metric < Metric::FAILED && offers.is_some_and(is_more)
        });
        self.preference.outdone_by = better.map(|name| (name, since.unwrap_or(cx.now)));
    }

    fn find_worker(&mut self, cx: &mut Context) {
        self.preference.worker = find_node(cx, self.preference.worker.as_ref(), false, |node| {
            can_work(node.metric, cx.presence.interest(&node.name))
        });
        let has_worker = can_work(cx.metric, self.interest()) || self.preference.worker.is_some();
        let prefers_workers = has_worker && self.interest() != Interest::Unknown;
        if std::mem::replace(&mut self.preference.prefers_workers, prefers_workers)
            != prefers_workers
        {
            self.preference.since = cx.now;
            cx.outdated.rank = true;
        }
    }

    /// The trouble of a leader that keeps another node from working.
    pub(crate) fn cancelled_work(&self, cx: &Context) -> Option<Trouble> {
        if self.interest() != Interest::Cancelled || !cx.leads() || self.has_stepped_down(cx) {
            return None;
        }
        Some(Trouble::WorkCancelled {
            waiting: self.preference.worker.clone()?,
        })
    }

    /// Whether the program would work if this node led, as far as it has said.
    pub(crate) fn can_work(&self, cx: &Context) -> Option<bool> {
        let has_said = matches!(self.interest(), Interest::Working | Interest::Idle);
        has_said.then(|| can_work(cx.metric, self.interest()))
    }

    /// Says why this node does not lead, if its program has set a better metric than the leader's.
    pub(crate) fn passed_over(&self, cx: &Context) -> Option<Problem> {
        let leader = cx.presence.get(cx.leader()?.as_str());
        let leader = leader.filter(|it| self.metric() < it.metric && !cx.leads() && !cx.witness)?;
        self.metric().is_set().then_some(())?;
        let (why, remedy) = match self.availability() {
            Availability::SteppedDown => (
                "it has stepped down, or its work has ended",
                "wait, or start its work again",
            ),
            Availability::Ready
                if self.own_rank(cx) != self.metric() && !self.preference.lacks_work =>
            {
                (
                    "its program has not asked for the lead",
                    "call `try_lead` or `consume` there",
                )
            }
            Availability::Ready if self.preference.lacks_work => (
                "it lacks a consumer, a filter or other work that another node has",
                "start the same work on all nodes, and call `consume` beside `try_lead`, not inside it",
            ),
            Availability::Ready if !cx.is_voter(cx.endpoint.key) => {
                ("it has no vote", "wait, or see `mqraft member list`")
            }
            Availability::Ready => (
                "the lead moves only to a metric that is clearly better for a while",
                "wait, or run `mqraft transfer`",
            ),
            // The verdict names a failure.
            _ => return None,
        };
        let (name, leader) = (&cx.endpoint.name, &leader.name);
        let summary = format!("{name} has a better metric than the leader {leader}, but {why}");
        Some(Problem::new(summary, remedy))
    }

    /// The trouble of a node that would lead, but has lacked work ever since its start. In a rollout that adds a
    /// consumer, the old nodes have had all work before.
    pub(crate) fn lasting_lack_of_work(&self, cx: &Context) -> Option<Trouble> {
        let it = &self.preference;
        let lasts = it.lacks_work && !it.has_led && cx.now >= it.since + LACK_WARNING;
        let is_due =
            lasts && it.interest == Interest::Working && it.availability == Availability::Ready;
        is_due
            .then(|| self.passed_over(cx))?
            .map(Trouble::PassedOver)
    }

    pub(crate) fn metric(&self) -> Metric {
        self.preference.metric
    }

    pub(crate) fn availability(&self) -> Availability {
        self.preference.availability
    }

    pub(crate) fn interest(&self) -> Interest {
        self.preference.interest
    }

    pub(crate) fn work(&self) -> &WorkSummary {
        &self.preference.work
    }

    /// The work that this node offers, as its status spells it.
    pub(crate) fn offers(&self) -> &str {
        &self.preference.published_offers
    }
}

/// Whether a node that could lead has arrived, changed or departed in this step.
fn has_news_of_nodes(cx: &Context) -> bool {
    cx.presence
        .pending_events()
        .iter()
        .any(|event| event.node().role != OBSERVER)
}

/// Whether another node has announced that it is shutting down.
pub(super) fn is_shutting_down(cx: &Context, name: &str) -> bool {
    cx.presence
        .get(name)
        .is_some_and(|node| cx.presence.interest(&node.name) == Interest::Stopping)
}

/// Searches the nodes that have changed. It searches all others only if asked to, or if the `last` match is gone.
fn find_node(
    cx: &Context,
    last: Option<&Name>,
    searches_all: bool,
    matches: impl Fn(&ActiveNode) -> bool,
) -> Option<Name> {
    let all = (searches_all || last.is_some()).then(|| cx.presence.active());
    let changed = cx
        .presence
        .pending_events()
        .iter()
        .map(|event| &event.node().name);
    let likely = last
        .into_iter()
        .chain(changed)
        .filter_map(|name| cx.presence.get(name.as_str()));
    likely
        .chain(all.into_iter().flatten())
        .find(|node| matches(node))
        .map(|node| node.name.clone())
}
