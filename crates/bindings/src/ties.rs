//! Ties the writes and publishes of work to the claims under which it runs.

use futures_util::future::select_all;
use tokio::sync::watch;

use crate::claim::Claim;
use crate::failure::Failure;
use crate::handles::{Handle, Handles};
use crate::lock;
use crate::request::{Fence, Operation, Request};

/// The ends of the locks and elections that a request is tied to.
pub(crate) struct Ties {
    ends: Vec<watch::Receiver<bool>>,
    is_publish: bool,
}

impl Ties {
    /// Gives a write or publish the fence of the leader's work that has made it, and returns its other ties.
    pub(crate) fn of(request: &mut Request, handles: &Handles) -> Ties {
        use Operation::{Add, Delete, Publish, Put, Swap, Transact};
        let is_publish = matches!(request.operation, Publish(_));
        let is_write = matches!(
            request.operation,
            Put { .. } | Delete { .. } | Swap { .. } | Add { .. } | Transact { .. }
        );
        let mut ends = Vec::new();
        let work = request.work.as_ref().filter(|_| is_write || is_publish);
        for &on in work.iter().flat_map(|it| &it.ties) {
            let end = match handles.get(on) {
                Some(Handle::Claim(claim)) => lock(&claim).as_ref().and_then(Claim::lease_end),
                _ => None,
            };
            match end {
                Some(end) => ends.push(end),
                None => drop(request.fence.get_or_insert(Fence { on, delivery: None })),
            }
        }
        Ties { ends, is_publish }
    }

    /// Awaits the request, but drops it when one of those leases ends. It is then not sent, or not sent again.
    pub(crate) async fn limit<T>(
        self,
        request: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        if self.ends.is_empty() {
            return request.await;
        }
        let is_refused = self.is_publish || self.ends.iter().any(|it| *it.borrow());
        let ends = self.ends.into_iter().map(|mut end| {
            Box::pin(async move {
                if end.wait_for(|it| *it).await.is_err() {
                    // The claim was released, which is no loss.
                    std::future::pending().await
                }
            })
        });
        tokio::select! {
            biased;
            _ = select_all(ends) => Err(match is_refused {
                true => Failure::new("LEASE_ENDED", "the write or publish was refused, because the lock or election of its work has ended"),
                false => Failure::new("UNKNOWN", "the lock or election of the work has ended during this write, which may have been made"),
            }),
            done = request => done,
        }
    }
}
