//! The status of the nodes' tiebreakers, and an operator's word that one node of a pair is to go on alone.

use replica::{ClientInput, NodeStatus, PairStatus};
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
    pub fn pair_status(&self, node: &str) -> Option<PairStatus> {
        self.contact.borrow().nodes.get(node)?.pair.clone()
    }

    /// Lets the node that reported `seen` continue without its peer, and returns once it leads. Use this when the
    /// tiebreaker cannot decide ([`PairStatus::awaits_operator`]).
    ///
    /// The node then needs no broker, also after a restart, until it hears from its peer again
    /// ([`PairStatus::is_vouched`]). Without a broker, the client must run on the node's machine.
    ///
    /// **Writes that only the peer has are lost. If the peer is still running, services may run twice.**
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
        while Instant::now() < deadline {
            self.order(Order::Say(vec![order.clone()]))?;
            let left = deadline.saturating_duration_since(Instant::now());
            let Some(status) = self.status_of(&seen.node, left).await? else {
                break;
            };
            let has_skipped = status.term >= seen.term + replica::LEAST_TERM_RAISE;
            let pair = self.pair_status(&seen.node);
            let (awaits, is_vouched) =
                pair.map_or((false, false), |it| (it.awaits_operator, it.is_vouched));
            let is_same = (status.process(), status.term) == (seen.process(), seen.term);
            // A node that was still working keeps its term.
            if (has_skipped || is_vouched) && status.role == "leader" && !awaits {
                return Ok(());
            }
            if !(has_skipped || (is_same && awaits)) {
                return Err(Error::Refused(format!(
                    "{} does not wait for an operator, or no longer as it did: nothing was changed. Look at `mqraft status` again",
                    seen.node
                )));
            }
            tokio::time::sleep(ASK_AGAIN).await;
        }
        Err(Error::Unknown(self.timeout.limit()))
    }
}
