//! A node's timing: what was set, what follows from the failover time, and the defaults.

use std::ops::RangeInclusive;
use std::time::Duration;

use replica::{Failover, FailoverError};

use crate::brokers::connection::Mqtt;
use crate::direct::setting::unless_off;
use crate::error::{Error, Result};
use crate::node::builder::NodeBuilder;

/// The bounds of [`NodeBuilder::election_timeout`].
const ELECTION_TIMEOUTS: RangeInclusive<Duration> =
    Duration::from_millis(50)..=Duration::from_secs(600);

/// The upper bound of [`NodeBuilder::take_over_after`].
const LONGEST_TAKE_OVER: Duration = Duration::from_secs(24 * 60 * 60);

/// The keep-alive of a node that may found anew, if no times were set. The others wait for its will when it freezes.
const REFOUNDING_KEEP_ALIVE: Duration = Duration::from_secs(3);

/// The longest pause between such a node's attempts to connect. After an outage, the others wait only 5 s for it.
const REFOUNDING_BACKOFF: Duration = Duration::from_secs(1);

/// The same for a node with a take-over time, which has to be back at the broker before its permit ends.
const TAKE_OVER_BACKOFF: Duration = Duration::from_millis(500);

/// The timing of a node, checked.
pub(super) struct Timing {
    pub(super) raft: raft::Options,
    /// The failover time, unless the election timeout was set.
    pub(super) followed: Option<Failover>,
    /// The brokers, with their keep-alive.
    pub(super) mqtt: Mqtt,
    failover: Option<Failover>,
}

impl Timing {
    pub(super) fn of(node: &NodeBuilder) -> Result<Timing> {
        let failover = node.failover.map(Failover::new).transpose()?;
        let listens = unless_off(node.direct.as_deref()).is_some();
        if let Some(short) = failover.filter(|it| it.needs_direct_path() && !listens) {
            return Err(FailoverError::TooShort(short.time()).into());
        }
        let followed = failover.filter(|_| node.follows_link);
        let election_timeout = node.election_timeout;
        if !ELECTION_TIMEOUTS.contains(&election_timeout) {
            return Err(Error::Timing(format!(
                "an election timeout lies between 50 ms and 10 min, not at {election_timeout:?}"
            )));
        }
        let usual = raft::Options {
            election_timeout,
            follows_link: node.follows_link,
            heartbeat_interval: raft::Options::heartbeat_interval(election_timeout),
            ..raft::Options::default()
        };
        let mut raft = followed.map_or(usual, Failover::options);
        if let Some(heartbeat_interval) = node.heartbeat_interval {
            let election_timeout = raft.election_timeout;
            if heartbeat_interval.is_zero() || heartbeat_interval > election_timeout / 2 {
                return Err(Error::Timing(format!(
                    "a heartbeat interval of {heartbeat_interval:?} does not fit an election timeout of {election_timeout:?}: it is above zero and at most half of it"
                )));
            }
            raft.heartbeat_interval = heartbeat_interval;
        }
        if let Some(after) = node.take_over_after {
            check_take_over(after, failover, raft.election_timeout)?;
        }
        let mut mqtt = failover.into_iter().fold(node.mqtt.clone(), Mqtt::failover);
        if node.take_over_after.is_some() {
            mqtt = mqtt.limit_backoff(TAKE_OVER_BACKOFF);
        }
        if node.mode.is_elect() {
            mqtt = mqtt.limit_backoff(REFOUNDING_BACKOFF);
            if failover.is_none() && node.follows_link {
                mqtt = mqtt.default_keep_alive(REFOUNDING_KEEP_ALIVE);
            }
        }
        Ok(Timing {
            raft,
            followed,
            mqtt,
            failover,
        })
    }

    /// The line for the log, if there is a failover time.
    pub(super) fn chosen(&self) -> Option<String> {
        let failover = self.failover?;
        let timeout = self.raft.election_timeout;
        let lease = self.followed.map_or(timeout, Failover::lease);
        let mut line = format!(
            "failover within {}: election timeout {}, heartbeat every {}, leader's lease {}, MQTT keep-alive {}",
            spelled(failover.time()),
            spelled(timeout),
            spelled(self.raft.heartbeat_interval),
            spelled(lease),
            spelled(self.mqtt.first().keep_alive),
        );
        if timeout > failover.time() * 3 / 10 {
            let most = spelled(failover.election_timeout());
            line += &format!(
                "; the election timeout that was set is too long for that: leave it out, or use {most}"
            );
        }
        Some(line)
    }
}

/// A claim and a leader's lease have to fit into half of the time.
fn check_take_over(after: Duration, failover: Option<Failover>, timeout: Duration) -> Result<()> {
    let least = (6 * timeout).max(failover.map_or(Duration::ZERO, |it| 2 * it.time()));
    if (least..=LONGEST_TAKE_OVER).contains(&after) {
        return Ok(());
    }
    Err(Error::Timing(format!(
        "--take-over-after {} does not fit: it is at least twice the failover time and six election timeouts, here {}, and at most 24h",
        spelled(after),
        spelled(least)
    )))
}

/// As a flag takes it: whole seconds from ten on.
fn spelled(time: Duration) -> String {
    match time.as_millis() {
        millis if millis >= 10_000 || millis % 1_000 == 0 => format!("{}s", (millis + 500) / 1_000),
        millis => format!("{millis}ms"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RaftNode;

    fn chosen(mqtt: Mqtt, set: impl Fn(NodeBuilder) -> NodeBuilder) -> Option<String> {
        Timing::of(&set(RaftNode::initialize(mqtt, "a")))
            .unwrap()
            .chosen()
    }

    #[test]
    fn a_node_that_may_found_anew_is_missed_early_and_reconnects_soon() {
        let (mqtt, secs) = (Mqtt::new("mqtt://127.0.0.1").unwrap(), Duration::from_secs);
        let times = |mqtt| {
            let timing = Timing::of(&RaftNode::elect(mqtt, "a").unwrap()).unwrap();
            let options = timing.mqtt.first();
            (options.keep_alive, options.backoff_max)
        };
        assert_eq!(times(mqtt.clone()), (secs(3), secs(1)));
        assert_eq!(times(mqtt.keep_alive(secs(9))), (secs(9), secs(1)));
    }

    #[test]
    fn a_failover_time_below_a_second_needs_a_direct_path() {
        let mqtt = Mqtt::new("mqtt://127.0.0.1").unwrap();
        let node = || RaftNode::initialize(mqtt.clone(), "a").failover(Duration::from_millis(500));
        let refusal = Timing::of(&node()).err().unwrap().to_string();
        assert!(refusal.ends_with("or 500ms with `direct`"), "{refusal}");
        assert!(Timing::of(&node().direct("off")).is_err());
        let timing = Timing::of(&node().direct("127.0.0.1:0")).unwrap();
        assert_eq!(timing.raft.election_timeout, Duration::from_millis(87));
    }

    #[test]
    fn what_is_set_wins_over_the_failover_time() {
        let (mqtt, secs) = (Mqtt::new("mqtt://127.0.0.1").unwrap(), Duration::from_secs);
        assert_eq!(chosen(mqtt.clone(), |node| node), None);
        assert_eq!(
            chosen(mqtt.clone(), |node| node.failover(secs(120))).unwrap(),
            "failover within 120s: election timeout 34s, heartbeat every 27s, leader's lease 67s, MQTT keep-alive 60s"
        );
        let set = |node: NodeBuilder| node.election_timeout(secs(5)).failover(secs(2));
        assert_eq!(
            chosen(mqtt.keep_alive(secs(9)), set).unwrap(),
            "failover within 2s: election timeout 5s, heartbeat every 2s, leader's lease 5s, MQTT keep-alive 9s; the \
             election timeout that was set is too long for that: leave it out, or use 437ms"
        );
    }
}
