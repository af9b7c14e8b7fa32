//! Tracks the callers that wait for a request, so that a dropped call is never sent again.

use std::collections::{BTreeMap, BTreeSet};

use raft::LeaseEpoch;
use replica::{Done, Operation, RequestError, Token, Write};
use tokio::sync::oneshot;

use crate::tenure::WriteFence;

type Outcome = Result<Done, RequestError>;

/// The callers of a node or client.
#[derive(Default)]
pub(crate) struct Callers(BTreeMap<Token, Caller>);

struct Caller {
    answer: oneshot::Sender<Outcome>,
    is_cancellable: bool,
    fence: Option<WriteFence>,
}

impl Callers {
    pub(crate) fn add(
        &mut self,
        token: Token,
        operation: &Operation,
        fence: Option<WriteFence>,
        answer: oneshot::Sender<Outcome>,
    ) {
        let is_cancellable = is_cancellable(operation);
        self.0.insert(
            token,
            Caller {
                answer,
                is_cancellable,
                fence,
            },
        );
    }

    /// Returns the requests to cancel at the start of the next step, if there are any.
    pub(crate) fn gone(&self) -> Option<BTreeSet<Token>> {
        let gone = self
            .0
            .iter()
            .filter(|(_, it)| it.is_cancellable && it.answer.is_closed());
        let tokens: BTreeSet<Token> = gone.map(|(token, _)| *token).collect();
        (!tokens.is_empty()).then_some(tokens)
    }

    /// Passes on a result. A write that has failed without its lease ends the leadership first, so that the error does
    /// not count as a failure of the work.
    pub(crate) fn answer(
        &mut self,
        token: Token,
        result: Outcome,
        held_epoch: impl FnOnce() -> Option<LeaseEpoch>,
    ) {
        let Some(Caller { answer, fence, .. }) = self.0.remove(&token) else {
            return;
        };
        if let Some(fence) = fence.filter(|it| result.is_err() && held_epoch() != Some(it.epoch)) {
            fence.close();
        }
        let _ = answer.send(result);
    }
}

/// Whether a request ends with its caller. Those that renew or revoke a lease do not: they concern only that lease, and
/// a service that exits relies on its node to finish releasing its claim.
pub(crate) fn is_cancellable(operation: &Operation) -> bool {
    !matches!(
        operation,
        Operation::KeepAlive(_) | Operation::Write(Write::Revoke(_))
    )
}
