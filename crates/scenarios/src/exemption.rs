//! The reasons for which a judge accepts what it would otherwise report, and how often each may apply.

use serde::{Deserialize, Serialize};

/// A reason to accept a violation. It counts as used only in a run that would have had a finding without it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Exemption {
    /// A call of `take_over` has accepted the loss of writes.
    TakeOver,
    /// Half of the voters were `ephemeral` processes that have ended.
    Ephemeral,
    /// A node has started on an empty or restored disk, with no copy or sign of the lost writes within reach.
    NoCopyOrSign,
    /// The broker has returned empty or with an old file, so the messages that it held are lost or repeated.
    BrokerLostData,
    /// The consumer has warned that the broker does not mark its repeats.
    UnmarkedRepeats,
    /// A lost message that matches two filters takes two packet ids, and the consumer sees only the gap in those.
    LostCopies,
    /// A full queue has dropped the mark of a starting node too, and the consumer sees only the gap in the packet ids.
    LostMarks,
    /// A fault may have held an expired message up on its way, which the consumer cannot know.
    ExpiredInTransit,
    /// Crashes and broken links can use up the attempts of a handler that says "not now".
    AttemptsUsedByFaults,
    /// Another fault may have ended the cluster before a probe saw its count of dead letters.
    LetterOnlyInLog,
    /// The nodes wait for an operator, because the disks of half the voters are gone.
    WaitsForKeys,
    /// The pauses after a failure of the handler are not timed.
    FailingHandler,
    /// Without disks and retained messages, no count of attempts outlasts a crash of all nodes.
    AttemptsForgotten,
    /// A fault may have kept the old one of two nodes from saying farewell.
    LostFarewell,
    /// A new cluster has met an old one of which it could not know, and an operator has to choose.
    TwoClusters,
    /// Nodes rightly warn of a broker that retains no messages.
    NothingRetained,
    /// Nodes rightly warn while a rollout gives them different options.
    UnequalOptions,
    /// An `ephemeral` node rightly warns when it stops with the only copy of the keys.
    OnlyCopyEnds,
    /// A new node with a shorter failover time could not learn of the lease of a leader that is cut off.
    UnknownLease,
    /// A replica rightly warns that it lacks a majority, while the others are stopped one by one.
    ReplicasStopped,
    /// A fault has ended the lease during a step that cannot be cancelled. The step runs on for one stall timeout at most.
    StepOutlastsLease,
    /// A stalled link has delivered a message that its leader had written to the socket in time.
    SentInTime,
    /// The broker did not keep a message, and no node that has heard it may have lasted until the leader went on.
    NotHeard,
}

impl Exemption {
    /// Returns the highest share of all seeds that may need this exemption, in percent.
    ///
    /// Raise a limit only together with a change of the draws or of the product's promises.
    pub(crate) fn limit(self) -> f64 {
        match self {
            Exemption::TakeOver => 4.0,
            Exemption::Ephemeral => 7.0,
            Exemption::NoCopyOrSign => 8.0,
            Exemption::BrokerLostData => 12.0,
            Exemption::UnmarkedRepeats => 1.0,
            Exemption::LostCopies => 1.0,
            Exemption::LostMarks => 1.0,
            Exemption::ExpiredInTransit => 1.0,
            Exemption::AttemptsUsedByFaults => 2.0,
            Exemption::LetterOnlyInLog => 1.0,
            Exemption::WaitsForKeys => 15.0,
            Exemption::FailingHandler => 8.0,
            Exemption::AttemptsForgotten => 1.0,
            Exemption::LostFarewell => 1.0,
            Exemption::TwoClusters => 2.0,
            Exemption::NothingRetained => 8.0,
            Exemption::UnequalOptions => 8.0,
            Exemption::OnlyCopyEnds => 1.0,
            Exemption::UnknownLease => 0.5,
            Exemption::ReplicasStopped => 0.5,
            Exemption::StepOutlastsLease => 2.0,
            Exemption::SentInTime => 1.0,
            Exemption::NotHeard => 12.0,
        }
    }
}
