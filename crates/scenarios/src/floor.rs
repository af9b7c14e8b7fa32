//! The downtime that safety requires after one event, in milliseconds.
//!
//! The rule has five parts:
//!
//! 1. **Work that nothing has hit goes on.** A standby's fate and a reset connection require no downtime, because the
//!    leader still holds its lease. But a consumer with keys commits each call, for which the leader of two nodes needs
//!    its standby. It cannot tell a silent one from a slow one, and may wait for it as long as for a silent leader.
//! 2. **A successor waits for the lease.** It cannot tell a dead leader from one that is cut off and still working. The
//!    wait ends sooner if the leader returns with its disk, because it knows that its earlier process has ended.
//! 3. **Nodes that know nothing of the past wait for the longest lease,** since any node may hold one. This applies to
//!    the first start, to empty disks, and to nodes whose next heartbeat cannot pass the broker within that lease. A new
//!    process of `replicas` knows nothing of the promises that its predecessor has made.
//! 4. **Nodes that need a majority wait until it is back.** `replicas` needs one, and so do stored keys on three or
//!    more nodes.
//! 5. **Silence proves nothing until the keep-alive has run out.** Silent standbys may be behind a cut bridge, where
//!    they elect a leader, so only their wills let the last node go on. A silent connection may only have stalled.
//!
//! A process also has to connect, and to find its name free, before it can do anything. And if the leader has the best
//! metric, its successor hands the lead back, which can follow the failover without any work in between.

use crate::plan::{Consumer, Event, Filters, Plan, Target};
use crate::run::RESTART_DELAY;

/// The longest lease of nodes with default settings.
const LONGEST_DEFAULT_LEASE: u64 = 5_120;

/// The round trips in which a new process connects, and finds its name free.
const START_ROUND_TRIPS: u64 = 7;

/// The round trips from then on until a heartbeat is confirmed: a handshake, a pre-vote, a vote and the first entry.
const ELECTION_ROUND_TRIPS: u64 = 9;

/// The round trips from the last heartbeat before a silence until a probe has confirmed the first after it.
const RESUME_ROUND_TRIPS: u64 = 6;

/// The round trips that a site may take for a change of its leader.
const HAND_OVER_ROUND_TRIPS: u64 = 10;

/// The longest pause between two attempts to connect.
const RECONNECT_PAUSE: u64 = 1_000;

/// How long `ephemeral` nodes with keys wait for nodes that were killed, according to the manual.
const EPHEMERAL_WAIT: u64 = 60_000;

/// Returns the failover times that the nodes of the plan have at some time.
fn failover_times(plan: &Plan) -> impl Iterator<Item = Option<u64>> {
    let rolled = plan.events().filter_map(|event| match event {
        Event::Rollout { failover, .. } => Some(failover),
        _ => None,
    });
    rolled.chain([plan.options.failover])
}

/// Returns the longest lease that a node with this failover time can hold.
fn longest_lease_with(failover: Option<u64>) -> u64 {
    LONGEST_DEFAULT_LEASE.max(failover.unwrap_or(0) * 6 / 10)
}

/// Returns the longest lease that any node of the plan can hold.
pub(crate) fn longest_lease(plan: &Plan) -> u64 {
    let leases = failover_times(plan).map(longest_lease_with);
    leases.fold(0, u64::max)
}

/// Returns the longest MQTT keep-alive of the plan's nodes.
pub(crate) fn keep_alive(plan: &Plan) -> u64 {
    let times = failover_times(plan).flatten();
    times.map(|it| (it / 2).max(5_000)).fold(3_000, u64::max)
}

/// Returns the floor for an event that hits a healthy site whose leader has this lease. `plan` is [`Plan::at_step`].
///
/// Returns `None` for failures of the handler, whose pauses serve other ends than safety.
pub(crate) fn floor(plan: &Plan, event: Event, lease: u64) -> Option<u64> {
    let wait = wait_for_safety(plan, event, lease)?;
    // A leader that outwaits its lease for silent standbys steps down, and any node may win the next election.
    let is_silence = matches!(event, Event::Silence { .. } | Event::Stall { .. });
    let loses_lead = match event.target() {
        Some(Target::Standbys) => is_silence && wait > 0,
        target => target == Some(Target::Leader),
    };
    let hands_back = plan.options.metrics && plan.round_trips.len() > 1 && loses_lead;
    let hand_back = u64::from(hands_back) * HAND_OVER_ROUND_TRIPS * plan.longest_round_trip();
    Some(wait + hand_back + session_time(plan))
}

/// Returns how long a consumer takes to connect and subscribe. It must not begin before its node leads, because the broker
/// would close its predecessor's connection. It reads retained messages only after it has subscribed, or it could miss one.
pub(crate) fn session_time(plan: &Plan) -> u64 {
    // New filters are read and committed before they are subscribed, and replace the old ones in a further packet.
    let change =
        |it: Consumer| 4 * u64::from(it.filters == Filters::Widening && plan.has_rollout());
    let round_trips = plan
        .consumer()
        .map_or(0, |it| 3 + u64::from(it.retained) + change(it));
    round_trips * plan.longest_round_trip()
}

/// Returns the floor for a pause that follows the return of machines.
///
/// After a majority was down, the cluster may be new. A consumer then reads the copy of its attempts from the broker, and
/// stores the record again.
pub(crate) fn floor_after_return(plan: &Plan, event: Event) -> u64 {
    let has_attempts = plan.consumer().is_some_and(|it| it.attempts.is_some());
    let may_be_new = matches!(event.target(), Some(Target::All | Target::Standbys));
    session_time(plan) + u64::from(has_attempts && may_be_new) * 3 * plan.longest_round_trip()
}

fn wait_for_safety(plan: &Plan, event: Event, lease: u64) -> Option<u64> {
    let (nodes, longest) = (plan.round_trips.len(), longest_lease(plan));
    let has_memory = !plan.options.ephemeral && !plan.options.replicas;
    let start = START_ROUND_TRIPS * plan.longest_round_trip();
    let (target, away, remembers) = match event {
        Event::Poison { .. } | Event::Outage { .. } | Event::BridgeCut { .. } => return None,
        Event::Return
        | Event::LoseDisk { .. }
        | Event::Restore { .. }
        | Event::Copy { .. }
        | Event::PowerCutInWrite { .. }
        | Event::BrokerRestored { .. } => unreachable!("a storage fault has only the loose bound"),
        Event::Reset { .. } | Event::Backlog { .. } | Event::Backup => return Some(0),
        Event::Rollout { surges, .. } if surges || nodes > 1 => return Some(0),
        Event::Rollout { new_names, .. } => {
            (Target::All, RESTART_DELAY + start, has_memory && !new_names)
        }
        Event::Crash { target, down } => (target, down + start, has_memory),
        Event::PowerCut { target, down } | Event::Replace { target, down } => {
            (target, down + start, false)
        }
        Event::Silence { target } => (target, keep_alive(plan), true),
        Event::Stall { target, time } => (target, time, true),
        Event::BrokerAway { time, .. } => (Target::All, time, true),
    };
    let (hit, hits_leader) = (
        target.count(nodes),
        matches!(target, Target::Leader | Target::All),
    );
    let is_network = matches!(
        event,
        Event::Stall { .. } | Event::Silence { .. } | Event::BrokerAway { .. }
    );
    // Work under a lease outlasts the start of an outage, less the age of its last heartbeat. A consumer needs the broker.
    let heartbeat = match plan.options.failover {
        Some(_) => lease * 2 / 5,
        None => 400,
    };
    let bridged = match plan.consumer() {
        None if is_network || !hits_leader => lease.saturating_sub(heartbeat),
        _ => 0,
    };
    let needs_majority = plan.options.replicas || plan.has_keys() && nodes >= 3;
    if hit == nodes || needs_majority && 2 * hit >= nodes {
        // A node that has lost its connection finds out that the outage is over only at its next attempt.
        let reconnects = matches!(event, Event::BrokerAway { .. }) || away > keep_alive(plan);
        let away = away + u64::from(is_network && reconnects) * RECONNECT_PAUSE.min(away);
        let gap = heartbeat + away + ELECTION_ROUND_TRIPS * plan.longest_round_trip();
        let knows_past = remembers && failover_times(plan).all(|it| gap <= longest_lease_with(it));
        // That wait begins when the leader's lease has ended.
        let keys = if plan.has_keys() && plan.options.ephemeral && !remembers {
            let lease_left = u64::from(!hits_leader && plan.consumer().is_some()) * lease;
            EPHEMERAL_WAIT + bridged.max(lease_left)
        } else {
            0
        };
        // A broker without the session drops each reading until the consumer has subscribed, so only the next shows it at work.
        let unseen = match event {
            Event::BrokerAway {
                keeps_data: false, ..
            } if plan.consumer().is_some() => plan.reading_interval(),
            _ => 0,
        };
        let wait = if knows_past { 0 } else { longest };
        return Some((away + wait).saturating_sub(bridged) + keys + unseen);
    }
    let is_silent = is_network || matches!(event, Event::PowerCut { .. });
    let blocks_commits = is_silent && nodes == 2 && plan.has_keys() && plan.consumer().is_some();
    // A distant leader is back before its standbys have missed it, but too late to keep its right to lead.
    let gap = heartbeat + away + RESUME_ROUND_TRIPS * plan.longest_round_trip();
    let is_too_late = matches!(event, Event::Silence { .. }) && away < lease && gap > longest;
    Some(match (hits_leader, remembers) {
        (true, _) if is_too_late => away + longest,
        (false, _) if blocks_commits => lease.min(away),
        (false, _) if is_silent && nodes >= 3 && 2 * hit >= nodes => {
            away.min(keep_alive(plan) * 3 / 2).saturating_sub(bridged)
        }
        (false, _) => 0,
        (true, true) => lease.min(away),
        (true, false) => lease,
    })
}

/// Returns what a site may take beyond its floor: a second, ten round trips, and the wait that it has set for a batch.
pub(crate) fn allowance(plan: &Plan) -> u64 {
    let batch_wait = plan.consumer().map_or(0, |it| it.batch_wait);
    1_000 + HAND_OVER_ROUND_TRIPS * plan.longest_round_trip() + batch_wait
}

/// Returns how long work may take to resume after overlapping events have ended.
///
/// Each event can cost the longest lease twice: once to notice it, and once to wait the lease out.
pub(crate) fn loose_bound(plan: &Plan) -> u64 {
    let keys = if plan.has_keys() && plan.options.ephemeral {
        EPHEMERAL_WAIT
    } else {
        0
    };
    plan.steps.len() as u64 * (2 * longest_lease(plan) + allowance(plan)) + keys
}
