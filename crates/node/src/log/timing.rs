//! The log's messages about the lease, and about settings that are too short for the link.

use std::time::Duration;

use replica::{LeaseReason, Limit, TooShort};

pub(super) fn lease_changed(lease: Duration, reason: &LeaseReason) -> String {
    let effect = "The work now outlasts short stalls, but a failover takes that long. The option --failover, equal on all nodes, limits that time";
    let why = match reason {
        LeaseReason::RoundTrip(time) => {
            format!(
                ": a round trip between voters takes {} ms",
                time.as_millis()
            )
        }
        LeaseReason::Failover(None) => ", as the voters' --failover asks".to_owned(),
        LeaseReason::Failover(Some(voter)) => format!(
            ", since {voter} has a shorter --failover than other voters, or none: give all the same"
        ),
        LeaseReason::DistantBroker(time) => {
            format!(
                ": a round trip to the broker takes {} ms. {effect}",
                time.as_millis()
            )
        }
        LeaseReason::Stall(Some(time)) => {
            format!(
                ": the leader was alive but had no contact for {} ms. {effect}",
                time.as_millis()
            )
        }
        LeaseReason::Stall(None) => format!(": the link has stalled lately. {effect}"),
        LeaseReason::Steady => ": the link has not stalled lately".to_owned(),
    };
    format!("changing the lease to {lease:?}{why}")
}

pub(super) fn lease_lapsed(stall: Duration, failover: Option<Duration>) -> String {
    let remedy = match failover {
        Some(time) => format!("set --failover {time:?} on all nodes"),
        None => "leave out --election-timeout, and run `mqraft settings --lease auto`".to_owned(),
    };
    format!(
        "the lease is too short for this link: the leader was alive but had no contact for {} ms, so its work was \
         interrupted. To outlast such stalls, {remedy}",
        stall.as_millis()
    )
}

pub(super) fn shorter_failover(node: &str) -> String {
    format!(
        "{node} has a shorter failover time than this node, or none. If it starts while this node is cut off from the \
         broker, both can lead at once. Set the same --failover on all nodes"
    )
}

pub(super) fn longer_lease(lease: Duration) -> String {
    format!(
        "another node has or had a longer failover time than this one, with a lease of up to {} ms. After it has connected, \
         this node listens for that long before it leads. Unless this is a rollout, set the same --failover on all nodes",
        lease.as_millis()
    )
}

pub(super) fn too_short(short: &TooShort) -> String {
    let TooShort {
        limit,
        set,
        needed,
        measured,
    } = short;
    let round_trip = measured.longest_round_trip.as_millis();
    match limit {
        Limit::ElectionTimeout => format!(
            "--election-timeout {set:?} is too short: a round trip between voters takes {round_trip} ms and a sync \
                 of the disk {} ms. Use --election-timeout {needed:?}, or leave it out to have it follow them",
            measured.sync.as_millis()
        ),
        Limit::Failover => format!(
            "--failover {set:?} is too short: a round trip between voters takes {round_trip} ms and a sync of the \
                 disk {} ms, so a failover takes longer. Use --failover {needed:?} on all machines",
            measured.sync.as_millis()
        ),
        Limit::Lease => format!(
            "the lease of {set:?} is too short: a round trip between voters takes {round_trip} ms, so is_leader \
                 does not last. Use `mqraft settings --lease {needed:?}`"
        ),
    }
}
