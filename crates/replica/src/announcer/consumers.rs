//! The leader's report on all consumers: its own, those that other nodes offer, and those that have a session.

use std::collections::BTreeSet;
use std::time::Duration;

use protocol::state::KeyRange;
use protocol::state::reserved::CONSUMERS;
use protocol::wire::{ConsumerStatus, Problem};
use raft::Time;

use crate::announcer::Announcer;
use crate::context::Context;
use crate::trouble::Trouble;
use crate::work::{ConsumerProgress, MAX_LAG, Step, WorkSummary};

/// How often the leader looks for missing consumers. It logs those that it misses twice in a row.
const SEARCH_INTERVAL: Duration = Duration::from_secs(5);

/// How many consumers a status lists, so that it fits into a frame. Those with a problem come first.
const MAX_LISTED: usize = 128;

/// How long a handler may answer "not now" before that counts as a problem.
const LONG_WAIT: Duration = Duration::from_secs(10);

/// How much of the cause of a wait a status has, for the same reason as [`MAX_LISTED`].
const MAX_CAUSE_BYTES: usize = 160;

/// The remedy for a broker that keeps no messages for a disconnected client.
pub const KEEP_SESSIONS: &str = "let it keep persistent sessions (Mosquitto 2.0.12 to 2.0.22: remove `per_listener_settings true`)";

/// The results of the searches for missing consumers.
#[derive(Default)]
pub(super) struct MissingConsumers {
    next_search: Time,
    last: BTreeSet<String>,
    lasting: Vec<String>,
}

impl Announcer {
    /// Returns the status of each consumer, or nothing unless this node leads.
    pub(crate) fn consumers(&self, cx: &Context, work: &WorkSummary) -> Vec<ConsumerStatus> {
        if !cx.leads() {
            return Vec::new();
        }
        let mut names = missing_consumers(cx, work);
        names.extend(work.consumers.keys().cloned());
        let mut all = Vec::from_iter(names.iter().map(|name| consumer(cx, work, name)));
        all.sort_by_key(|it| it.problem.is_none());
        all.truncate(MAX_LISTED);
        all
    }

    pub(crate) fn search_missing_consumers(&mut self, cx: &Context, work: &WorkSummary) {
        if !cx.leads() {
            self.missing = MissingConsumers::default();
        } else if cx.now >= self.missing.next_search {
            let last = missing_consumers(cx, work);
            self.missing = MissingConsumers {
                next_search: cx.now + SEARCH_INTERVAL,
                lasting: last.intersection(&self.missing.last).cloned().collect(),
                last,
            };
        }
    }

    /// The problems that a consumer cannot log itself, because it is missing or stuck.
    pub(crate) fn consumer_troubles<'a>(
        &'a self,
        cx: &'a Context,
        work: &'a WorkSummary,
    ) -> impl Iterator<Item = Trouble> {
        let stuck = work
            .consumers
            .iter()
            .filter(|(_, (it, _))| work.is_stuck(it.step, cx.now));
        let missing = self
            .missing
            .lasting
            .iter()
            .filter(|it| !work.consumers.contains_key(*it));
        let names = stuck.map(|(name, _)| name).chain(missing);
        names.filter_map(|name| consumer(cx, work, name).problem.map(Trouble::Consumer))
    }
}

fn missing_consumers(cx: &Context, work: &WorkSummary) -> BTreeSet<String> {
    let range = KeyRange::Prefix(CONSUMERS.into());
    let recorded = cx
        .store
        .pairs_of(&range)
        .filter_map(|(key, _)| str::from_utf8(&key[CONSUMERS.len()..]).ok());
    let offers = cx
        .presence
        .active()
        .filter_map(|node| cx.presence.offers(&node.name));
    recorded
        .chain(offers.flat_map(|it| it.consumers()))
        .filter(|name| crate::Name::new(name).is_ok() && !work.consumers.contains_key(*name))
        .map(str::to_owned)
        .collect()
}

fn consumer(cx: &Context, work: &WorkSummary, name: &str) -> ConsumerStatus {
    let own = work.consumers.get(name);
    let (progress, has_failed) = own.cloned().unwrap_or_default();
    let (state, problem) = judge_consumer(cx, work, own);
    let mut status = ConsumerStatus::default();
    (status.name, status.state) = (name.to_owned(), state.to_owned());
    status.node = (own.is_some() && !has_failed).then(|| cx.endpoint.name.to_string());
    (status.handled, status.lost) = (progress.handled, progress.lost);
    status.idle_ms = progress
        .handled_at
        .map(|at| cx.now.since(at).as_millis() as u64);
    (status.dead_letters, status.expired) = (progress.dead_letters, progress.expired);
    status.caveat = progress.caveat.map(str::to_owned);
    if matches!(state, "running" | "waiting" | "stuck") {
        status.listening_ms = Some(cx.now.since(progress.listening_since).as_millis() as u64);
        let is_slow = matches!(progress.step, Step::Handling(at) if cx.now.since(at) >= MAX_LAG);
        status.is_caught_up = progress.is_caught_up && state == "running" && !is_slow;
    }
    let mut suffix = String::new();
    if let Some((since, cause)) = progress.wait.filter(|_| state == "waiting") {
        let cause =
            cause[..cause.floor_char_boundary(MAX_CAUSE_BYTES)].replace(char::is_control, " ");
        // A shorter wait is no problem, so the problem is another one.
        if cx.now.since(since) >= LONG_WAIT {
            suffix = format!(" ({cause})");
        }
        status.wait_ms = Some(cx.now.since(since).as_millis() as u64);
        status.wait_cause = Some(cause);
    }
    status.problem = problem
        .map(|(text, remedy)| Problem::new(format!("the consumer {name} {text}{suffix}"), remedy));
    status
}

/// Returns a consumer's state, and its most serious problem with the remedy.
fn judge_consumer(
    cx: &Context,
    work: &WorkSummary,
    own: Option<&(ConsumerProgress, bool)>,
) -> (&'static str, Option<(&'static str, &'static str)>) {
    let waited = own.and_then(|(it, _)| Some(cx.now.since(it.wait.as_ref()?.0)));
    let active = waited.map_or("running", |_| "waiting");
    let (state, text, remedy) = match own {
        None => (
            "missing",
            "runs nowhere, since the leader does not have it",
            "start it on every node, and give different programs different cluster names. If you no longer need it or its messages, call `remove_consumer`",
        ),
        Some((_, true)) => (
            "failed",
            "has failed on the leader",
            "look for the cause in the program's log, and start it again",
        ),
        Some((it, _)) if it.step == Step::Connecting => (
            "connecting",
            "is not connected to its session",
            "if that lasts, the leader's log says why",
        ),
        Some((it, _)) if it.step == Step::Unreachable => (
            "unreachable",
            "cannot reach its session",
            "look for the cause in the logs of the leader and the broker",
        ),
        Some((it, _)) if work.is_stuck(it.step, cx.now) => (
            "stuck",
            "has been stuck in one message for longer than the stall timeout",
            "see whether the handler waits or keeps failing; the consumer's `timeout` ends a wait, and a longer `stall_timeout` allows it",
        ),
        Some(_) if waited >= Some(LONG_WAIT) => (
            active,
            "has been waiting for over ten seconds, since its handler cannot take messages now",
            "repair what the handler waits for. Messages are kept until the nodes' buffers and the broker's queue are full",
        ),
        Some((it, _)) if it.is_broker_unfit => (
            active,
            "loses messages in every failover, since the broker queues none while it is disconnected",
            KEEP_SESSIONS,
        ),
        Some((it, _)) if cx.now < it.loss_shown_until && it.lost == 0 => (
            active,
            "may have lost messages in the last ten minutes, or had them twice, since the broker has lost data",
            "let the broker save its sessions (Mosquitto: persistence true and a persistence_location), stop it in an orderly way, and let all nodes use the same end of a bridge",
        ),
        Some((it, _)) if cx.now < it.loss_shown_until => (
            active,
            "has lost messages in the last ten minutes, or they have expired at the broker",
            "the leaders' logs name the cause. For messages without an expiry, it is usually a full queue (Mosquitto: raise max_queued_messages)",
        ),
        Some((it, _)) if cx.now < it.doubted_until => (
            active,
            "may have counted messages twice in the last ten minutes",
            "the leader's log names the cause, such as filters that overlap with MQTT 3.1.1, or a restart of Mosquitto with its SQLite plugin",
        ),
        Some((it, _)) if it.is_inexact => (
            active,
            "cannot count exactly, since it cannot recognise repeated messages on this broker",
            "the broker has to keep its packet ids and to retain messages, as Mosquitto does with retain_available true, and the nodes have to read and write PREFIX/CLUSTER/consumers/+",
        ),
        Some(_) => return (active, None),
    };
    (state, Some((text, remedy)))
}
