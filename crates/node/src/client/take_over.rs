//! The waits that an operator can end, and the order to continue without the missing nodes.

use replica::{AtStake, ClientInput, NodeStatus, PairStatus};
use tokio::time::Instant;

use super::Client;
use super::task::Order;
use crate::brokers::setup::checked;
use crate::error::{Error, Result};
use crate::timeout::deadline_in;

/// The pause before a node that has not taken over yet is told again.
const ASK_AGAIN: std::time::Duration = std::time::Duration::from_millis(100);

impl Client {
    /// Returns the tiebreaker status that `node` last reported to [`Client::statuses`] or [`Client::status_of`], or
    /// `None` if it has no tiebreaker.
    #[doc(hidden)]
    pub fn pair_status(&self, node: &str) -> Option<PairStatus> {
        self.contact.borrow().nodes.get(node)?.pair.clone()
    }

    /// Returns what a take-over would give up, if `node` has last reported that it waits for one. A pair can also wait
    /// with nothing at stake, which [`PairStatus::awaits_operator`] shows.
    #[doc(hidden)]
    pub fn at_stake(&self, node: &str) -> Option<AtStake> {
        let contact = self.contact.borrow();
        contact.nodes.get(node)?.report.as_ref()?.at_stake.clone()
    }

    /// Lets the node that reported `seen` continue without the nodes that it waits for, and returns once the cluster
    /// serves keys again. Use this when the tiebreaker cannot decide ([`PairStatus::awaits_operator`]), or to accept the
    /// loss that [`Client::at_stake`] returns.
    ///
    /// If the tiebreaker could not decide, the node then needs no broker, also after a restart, until it hears from its
    /// peer again ([`PairStatus::is_vouched`]). Without a broker, the client must run on the node's machine.
    ///
    /// **Writes that only the missing nodes have are lost. If they are still running, services may run twice.**
    ///
    /// # Errors
    /// [`Error::Refused`] if the node is not waiting for an operator or has restarted since, and [`Error::Unknown`] if
    /// it did not answer in time.
    pub async fn take_over(&self, seen: &NodeStatus) -> Result<()> {
        let node = checked("node id", &seen.node)?;
        let order = ClientInput::TakeOver {
            node,
            process: seen.process(),
            term: raft::Term(seen.term),
        };
        let deadline = deadline_in(self.time_left());
        let mut is_ordered = false;
        while Instant::now() < deadline {
            let left = deadline.saturating_duration_since(Instant::now());
            let Some(status) = self.status_of(&seen.node, left).await? else {
                break;
            };
            let pair = self.pair_status(&seen.node);
            let (is_undecided, is_vouched) =
                pair.map_or((false, false), |it| (it.awaits_operator, it.is_vouched));
            let awaits = is_undecided || self.at_stake(&seen.node).is_some();
            if (is_ordered || is_vouched) && status.leader.is_some() && !awaits {
                return Ok(());
            }
            let is_same = (status.process(), status.term) == (seen.process(), seen.term);
            if !(is_ordered || (is_same && awaits)) {
                return Err(Error::Refused(format!(
                    "{} does not wait for an operator, or no longer as it did: nothing was changed. Look at `mqraft status` again",
                    seen.node
                )));
            }
            self.order(Order::Say(vec![order.clone()]))?;
            is_ordered = true;
            tokio::time::sleep(ASK_AGAIN).await;
        }
        Err(Error::Unknown(self.timeout.limit()))
    }
}
