//! The reasons for which a judge accepts what it would otherwise report.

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
}
