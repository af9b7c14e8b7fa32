//! The mode of `RaftNode::elect`, and the settings that it starts from.

use protocol::wire::Tiebreaker;

use crate::formation::Plan;
use crate::interface::{Config, HandOver};

/// Whether a node keeps its cluster, or only needs some cluster to have a leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mode {
    /// A cluster without a majority waits for it, or for an operator.
    #[default]
    Standard,
    /// For programs that may lose their names and disks at any start. It needs [`Plan::Auto`], and changes these rules:
    ///
    /// | subject | rule | where |
    /// |---|---|---|
    /// | lost majority | A cluster without keys is replaced. | `split_brain/refound.rs`, `split_brain/mod.rs` |
    /// | founding | An empty node waits only for a cluster that has keys. | `formation/auto.rs`, `context/mod.rs` |
    /// | lease | It needs recent contact with the broker, and silence of other clusters. | `split_brain/contact.rs`, `split_brain/mod.rs`, `replica/split_brain.rs`, `pair/lone.rs`, `pair/situation.rs` |
    /// | length of the lease | It always grows for stalls, but not beyond what every member waits out. | `lease_policy/stalls.rs`, `lease_policy/failover.rs` |
    /// | elections | The timeout covers the lease, and a leader rides out an outage of the broker. | `context/mod.rs` |
    /// | `replicas` | Every node answers the polls for backing. | `backing/polls.rs` |
    /// | fencing tokens | They continue above those of earlier clusters. | `replica/announce.rs`, `replica/status.rs`, `replica/identity/founding.rs` |
    /// | votes | They follow the running nodes quickly, and a forgotten learner joins again. | `steering/growth.rs`, `steering/autopilot.rs`, `steering/metric_votes.rs` |
    /// | take-over | The program or an operator can order one with any number of voters, and the losers rejoin. | `replica/take_over.rs`, `replica/split_brain.rs`, `split_brain/rejoin.rs` |
    /// | lost keys | They are not waited for if they have ended with their processes. | `replica/take_over.rs`, `replica/inputs.rs`, `survivors/holders.rs` |
    /// | two clusters | One with keys keeps its precedence while it is offline, and requests for keys wait until the clusters have merged. | `split_brain/handshake.rs`, `split_brain/retire.rs`, `replica/requests.rs` |
    /// | problems | Their remedies name the library's calls. | `replica/troubles.rs` |
    Elect,
}

impl Mode {
    /// Whether this is [`Mode::Elect`].
    pub fn is_elect(self) -> bool {
        self == Mode::Elect
    }
}

/// Values for the fields of [`Config`] with the same names.
pub struct Preset {
    /// What lets one of two voters continue.
    pub tiebreaker: Tiebreaker,
    /// When the lead follows a better metric.
    pub hand_over: HandOver,
    /// Whether a large advantage skips the hold time.
    pub follows_clear_changes: bool,
}

impl Preset {
    /// The defaults of `RaftNode::elect`.
    pub const ELECT: Preset = Preset {
        tiebreaker: Tiebreaker::Broker,
        hand_over: HandOver::EAGER,
        follows_clear_changes: true,
    };
}

impl Config {
    /// Applies [`Mode::Elect`] and [`Preset::ELECT`].
    pub fn electing(self) -> Config {
        let Preset {
            tiebreaker,
            hand_over,
            follows_clear_changes,
        } = Preset::ELECT;
        Config {
            mode: Mode::Elect,
            plan: Plan::Auto,
            scales_down: true,
            tiebreaker: Some(tiebreaker),
            hand_over: Some(hand_over),
            follows_clear_changes,
            ..self
        }
    }
}
