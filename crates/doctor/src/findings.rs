//! The findings about a broker, and their severity.

use std::time::Duration;

use mqtt::DisconnectReason;
use raft_over_mqtt::__private::BrokerKind;

use super::{Severity, Timeouts};

/// The result of an examination of one broker.
#[derive(Debug)]
pub struct Report {
    /// The broker's URL, without a password.
    pub broker: String,
    /// The findings, in the order in which they were made.
    pub findings: Vec<Finding>,
}

impl Report {
    /// Returns the highest severity among the findings.
    pub fn severity(&self) -> Severity {
        let all = self.findings.iter().map(Finding::severity);
        all.max().unwrap_or(Severity::Fine)
    }

    /// Returns whether all checks ran.
    pub fn is_complete(&self) -> bool {
        let cut_short = |f: &Finding| {
            matches!(
                f,
                Finding::NoTime(_) | Finding::Interrupted | Finding::NotLoggedIn
            )
        };
        !self.findings.iter().any(cut_short)
    }
}

/// The result of one check.
#[derive(Debug)]
#[non_exhaustive]
pub enum Finding {
    /// The connection succeeded.
    Connected {
        /// `"5"` or `"3.1.1"`.
        version: &'static str,
        /// The time until the broker accepted the connection.
        took: Duration,
    },
    /// The broker ignored an MQTT 5 CONNECT for this long, but accepted 3.1.1. Each new process has this delay unless
    /// the version is set.
    SilentToVersion5(Duration),
    /// The connection failed, or was lost during the test.
    NotConnected(DisconnectReason),
    /// The test was skipped, because logging in might have disconnected a running node with the same user.
    NotLoggedIn,
    /// A finding about the broker's suitability as the tiebreaker of a pair.
    Tiebreaker(AsTiebreaker),
    /// The broker allows only one session per user: a second login disconnects the first.
    OneSession,
    /// The broker's packet limit is below a node's largest packet. Nodes adapt to it.
    PacketLimit {
        /// The limit, in bytes.
        max: usize,
        /// Whether the broker announced the limit. If not, it disconnects a client that exceeds it.
        announced: bool,
    },
    /// A running process already uses this node's name. It may be the node that is being checked.
    NameTaken,
    /// Messages from other nodes of the cluster were received.
    Heard(Vec<String>),
    /// The result of testing a topic that a node needs.
    Topic {
        /// The topic or filter.
        topic: String,
        /// The purpose of the topic.
        purpose: Purpose,
        /// The outcome of a message on the topic.
        outcome: Outcome,
    },
    /// The status topics do not work, so a node without a list of voters cannot find the others.
    NoStatusForAuto,
    /// The broker disconnects a client that publishes on this topic, which every node must do.
    EndsSessions(String),
    /// Whether the broker stores and clears retained messages.
    Retain {
        /// Whether a later subscription received the retained message.
        kept: bool,
        /// Whether an empty message cleared it. `None` if that was not tried, because a running node's status is on the
        /// topic.
        cleared: Option<bool>,
    },
    /// Retained messages reach only subscriptions without wildcards.
    RetainedWithoutWildcards,
    /// The time from an unclean disconnect until the Last Will arrived, or `None` if it did not.
    Will(Option<Duration>),
    /// The broker refused a connection with a node's Last Will.
    WillRefused(DisconnectReason),
    /// The time from a client falling silent until its Last Will arrived. Measured only with
    /// [`Doctor::thorough`](super::Doctor::thorough).
    SilentWill {
        /// The keep-alive that the client asked for.
        keep_alive: Duration,
        /// The delay, or `None` if the Last Will did not arrive in time.
        after: Option<Duration>,
    },
    /// The round trip to the broker.
    RoundTrip(RoundTrip),
    /// The round trip for a client that uses delayed TCP acknowledgements, which this library avoids on Linux.
    Nagle {
        /// The median round trip of the second of two consecutive messages.
        second_of_two: Duration,
        /// The median round trip with this library's socket options.
        ours: Duration,
    },
    /// The largest frame that came back.
    Payload {
        /// Its size in bytes, or 0 if no frame came back.
        largest: usize,
        /// The size of the largest frame that a node sends.
        needed: usize,
        /// The round trip of the largest frame.
        took: Duration,
    },
    /// A burst of frames at QoS 0.
    Burst {
        /// The number of messages that were sent.
        sent: usize,
        /// The size of each message, in bytes.
        size: usize,
        /// The number of messages that came back.
        arrived: usize,
    },
    /// The node's timeouts, compared with this broker's speed.
    Timeouts(Timeouts),
    /// Whether the broker queues messages for a disconnected client with a persistent session, as consumers need.
    KeepsMessages(bool),
    /// The broker's packet ids do not identify a session's messages, so a consumer can count neither exactly nor its losses.
    ReusesPacketIds,
    /// With MQTT 3.1.1, the broker sends a message once for each filter that matches it.
    SendsCopies,
    /// The test timed out, so this check and all later ones were skipped.
    NoTime(&'static str),
    /// The examination was stopped before its end.
    Interrupted,
}

/// The purpose of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Purpose {
    /// Frames to this node.
    Own,
    /// Frames to every node.
    Broadcast,
    /// Frames to one other voter.
    Peer,
    /// Liveness checks of this node, and its answers.
    OwnRoll,
    /// Liveness checks of all nodes.
    Roll,
    /// This node's status and Last Will.
    Status,
    /// The leader's name.
    Leader,
    /// JSON requests from MQTT clients.
    Requests,
    /// Answers to JSON requests.
    Answers,
    /// Mirrored keys.
    Mirror,
    /// The retained topics of services.
    Services,
}

impl Purpose {
    /// Returns whether the topic carries presence. A cluster with a list of voters can elect and write without it.
    pub fn is_for_presence(self) -> bool {
        matches!(self, Purpose::Status | Purpose::Roll | Purpose::OwnRoll)
    }

    /// Whether the topic serves other MQTT clients, so that the cluster itself works without it.
    pub fn is_for_other_clients(self) -> bool {
        use Purpose::{Answers, Leader, Mirror, Requests, Services};
        matches!(self, Leader | Requests | Answers | Mirror | Services)
    }
}

/// The outcome of a message on a topic, or of a subscription.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Outcome {
    /// The message came back. For a topic on which a node only publishes, the broker accepted it.
    Works,
    /// The broker denied permission to publish.
    PublishRefused(String),
    /// The broker temporarily rejected the message, because of a quota or its load.
    Throttled(String),
    /// The broker denied permission to subscribe.
    SubscribeRefused,
    /// An MQTT 5 broker accepted the message but did not deliver it, so reading is forbidden.
    NotReadable,
    /// The message did not come back. MQTT 3.1.1 does not tell whether writing or reading is
    /// forbidden.
    Lost,
    /// The node only publishes or only subscribes to this topic, and the permission cannot be tested.
    NotTold,
    /// The topic was not tested, because running nodes would log the test message.
    Untried,
}

/// The round trip to the broker, measured with small frames.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RoundTrip {
    /// The number of messages that came back.
    pub samples: usize,
    /// The number of messages that were lost.
    pub lost: usize,
    /// The median.
    pub p50: Duration,
    /// The 99th percentile.
    pub p99: Duration,
    /// The longest round trip.
    pub max: Duration,
}

impl RoundTrip {
    /// The result when all of so many messages were lost.
    pub(super) fn lost(lost: usize) -> RoundTrip {
        RoundTrip {
            samples: 0,
            lost,
            p50: Duration::ZERO,
            p99: Duration::ZERO,
            max: Duration::ZERO,
        }
    }
}

/// A will this late costs what it is there to save.
const LATE_WILL: Duration = Duration::from_millis(500);

/// The delay of Nagle's algorithm lies well above this. The time to reach the broker is subtracted first.
const NAGLE: Duration = Duration::from_millis(20);

/// A large frame that takes this long is held up.
const HELD_UP_FOR: Duration = Duration::from_millis(200);

/// A finding about a broker as the tiebreaker of a pair.
#[derive(Debug)]
#[non_exhaustive]
pub enum AsTiebreaker {
    /// Whether each new subscription got the flag that was written last.
    Flags {
        /// The topic of this node's flag.
        topic: String,
        /// Whether every subscription received the latest flag.
        work: bool,
    },
    /// The broker is known to be a cluster.
    Clustered(String),
    /// The broker is a single process, of this product and version.
    OneProcess(String),
    /// The broker does not say what it is, or its access list hides `$SYS`. So its bridges are unknown too.
    Unknown,
    /// The broker has this number of bridges.
    Bridged(usize),
    /// The broker runs on this machine, and fails with it.
    Local,
    /// The broker kept the order that a pair relies on for this number of rounds.
    InOrder(usize),
    /// The broker did not keep that order.
    OutOfOrder(Disorder),
    /// The order could not be tested, since test messages were not retained or did not come back.
    OrderUnknown,
    /// The broker, of this product, lists one running node. It may belong to a cluster whose other nodes are down.
    OneNodeRunning(String),
}

/// How a broker has broken the order of one session's requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Disorder {
    /// A message overtook an earlier one on its topic.
    Delivered,
    /// A retained message replaced a later one.
    Stored,
    /// A subscription got its retained message before an earlier subscription did.
    Answered,
}

impl From<BrokerKind> for AsTiebreaker {
    fn from(kind: BrokerKind) -> AsTiebreaker {
        match kind {
            BrokerKind::OneProcess(product) => AsTiebreaker::OneProcess(product),
            BrokerKind::OneNodeRunning(product) => AsTiebreaker::OneNodeRunning(product),
            BrokerKind::Clustered(product) => AsTiebreaker::Clustered(product),
            BrokerKind::Bridged(count) => AsTiebreaker::Bridged(count),
            BrokerKind::Unknown => AsTiebreaker::Unknown,
        }
    }
}

impl AsTiebreaker {
    fn severity(&self) -> Severity {
        match self {
            AsTiebreaker::Flags { work: true, .. } | AsTiebreaker::OneProcess(_) => Severity::Fine,
            AsTiebreaker::InOrder(_) => Severity::Fine,
            AsTiebreaker::Flags { .. } | AsTiebreaker::Clustered(_) => Severity::Fault,
            AsTiebreaker::OutOfOrder(_) => Severity::Fault,
            AsTiebreaker::OrderUnknown | AsTiebreaker::OneNodeRunning(_) => Severity::Warning,
            AsTiebreaker::Unknown | AsTiebreaker::Bridged(_) | AsTiebreaker::Local => {
                Severity::Warning
            }
        }
    }
}

impl Finding {
    /// Returns how serious the finding is.
    pub fn severity(&self) -> Severity {
        use Severity::{Advice, Fault, Fine, Warning};
        match self {
            Finding::Connected { version: "5", .. } => Fine,
            Finding::Connected { .. } | Finding::NameTaken => Advice,
            Finding::RetainedWithoutWildcards | Finding::OneSession => Advice,
            Finding::PacketLimit { .. } | Finding::ReusesPacketIds | Finding::SendsCopies => Advice,
            Finding::SilentToVersion5(_) => Warning,
            Finding::NoTime(_) | Finding::Interrupted | Finding::NotLoggedIn => Warning,
            Finding::NotConnected(_) | Finding::WillRefused(_) | Finding::NoStatusForAuto => Fault,
            Finding::EndsSessions(_) => Fault,
            Finding::Heard(_) | Finding::KeepsMessages(true) => Fine,
            Finding::KeepsMessages(false) => Warning,
            Finding::Tiebreaker(finding) => finding.severity(),
            Finding::Topic {
                outcome, purpose, ..
            } => match outcome {
                Outcome::Works | Outcome::Untried => Fine,
                Outcome::NotTold => Advice,
                Outcome::Throttled(_) if *purpose != Purpose::Own => Warning,
                // A node's session needs its subscriptions; those of requests and the mirror are apart from them.
                Outcome::SubscribeRefused
                    if *purpose == Purpose::Leader || purpose.is_for_presence() =>
                {
                    Fault
                }
                _ if purpose.is_for_other_clients() || purpose.is_for_presence() => Warning,
                _ => Fault,
            },
            // Retained messages and wills are hints: without them a cluster is slower, and others see less.
            Finding::Retain { kept: false, .. } => Warning,
            Finding::Retain { cleared, .. } => match cleared {
                Some(false) => Warning,
                _ => Fine,
            },
            Finding::Will(None) => Warning,
            Finding::Will(Some(after)) if *after > LATE_WILL => Warning,
            Finding::Will(_) => Fine,
            Finding::SilentWill { after: None, .. } => Warning,
            Finding::SilentWill { .. } => Fine,
            Finding::RoundTrip(trip) if trip.samples == 0 => Fault,
            Finding::RoundTrip(trip) if trip.lost > 0 => Warning,
            Finding::RoundTrip(_) => Fine,
            Finding::Nagle { .. } if self.is_slowed_by_nagle() => Advice,
            Finding::Nagle { .. } => Fine,
            Finding::Payload {
                largest, needed, ..
            } if largest < needed => Fault,
            Finding::Payload { took, .. } if *took > HELD_UP_FOR => Warning,
            Finding::Payload { .. } => Fine,
            Finding::Burst { sent, arrived, .. } if arrived < sent => Warning,
            Finding::Burst { .. } => Fine,
            Finding::Timeouts(timeouts) => timeouts.severity(),
        }
    }

    /// Whether the broker waits for a client's acknowledgement before it sends the next small packet.
    pub fn is_slowed_by_nagle(&self) -> bool {
        matches!(self, Finding::Nagle { second_of_two, ours } if *second_of_two > *ours + NAGLE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_is_a_fault_where_the_cluster_stops_without_it() {
        use Purpose::*;
        let of = |purpose, outcome| {
            Finding::Topic {
                topic: String::new(),
                purpose,
                outcome,
            }
            .severity()
        };
        let (needed, presence) = ([Own, Broadcast, Peer], [Status, Roll, OwnRoll]);
        let extras = [Leader, Requests, Answers, Mirror, Services];
        for purpose in [&needed[..], &presence, &extras].concat() {
            let refused = of(purpose, Outcome::PublishRefused(String::new()));
            assert_eq!(
                refused == Severity::Fault,
                needed.contains(&purpose),
                "{purpose:?}"
            );
            let throttled = of(purpose, Outcome::Throttled(String::new()));
            assert_eq!(throttled == Severity::Fault, purpose == Own, "{purpose:?}");
        }
        for purpose in [Own, Broadcast, Status, Roll, OwnRoll, Leader] {
            assert_eq!(of(purpose, Outcome::SubscribeRefused), Severity::Fault);
        }
    }

    /// Three nodes went on without each of these: it is no fault.
    #[test]
    fn what_a_cluster_can_do_without_is_no_fault() {
        let keep_alive = Duration::from_secs(5);
        let missing = [
            Finding::Retain {
                kept: false,
                cleared: None,
            },
            Finding::Will(None),
            Finding::SilentWill {
                keep_alive,
                after: None,
            },
        ];
        for finding in missing {
            assert_eq!(finding.severity(), Severity::Warning, "{finding:?}");
        }
    }
}
