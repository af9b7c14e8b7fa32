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
    /// | lost majority | A cluster without keys is replaced. | `split_brain/refound.rs` |
    /// | founding | An empty node waits only for a cluster that has keys. | `formation/auto.rs` |
    /// | lease | It needs recent contact with the broker, and always grows for stalls. | `split_brain/contact.rs`, `pair/lone.rs`, `leadership/stalls.rs` |
    /// | fencing tokens | They continue above those of earlier clusters. | `status/hint.rs`, `status/board.rs`, `identity/founding.rs` |
    /// | votes | They follow the running nodes quickly. | `members/growth.rs`, `members/autopilot.rs` |
    /// | take-over | The program can order one with any number of voters, and the losers rejoin. | `survivors.rs`, `split_brain/rejoin.rs` |
    /// | lost keys | They are not waited for if they have ended with their processes. | `ephemeral.rs` |
    /// | two clusters | One with keys keeps its precedence while it is offline. | `split_brain/handshake.rs` |
    /// | problems | Their remedies name the library's calls. | `status/troubles.rs` |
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
