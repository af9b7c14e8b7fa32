//! The leases under which a node may act as the only leader.

use raft::Lease;
use tokio::sync::watch;

use crate::clock;
use crate::kv::fence::WriteFence;

/// The node's right to act as the only leader. At most one of the first two is set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Leases {
    pub(crate) leading: Option<Lease>,
    /// During a hand-over or shutdown: running work may finish, but none may begin.
    pub(crate) finishing: Option<Lease>,
    /// The lease that keeps a successor from starting, even once all work has been told to stop.
    pub(crate) exclusive: Option<Lease>,
}

/// The time in which a leadership may publish. It includes a hand-over, which waits for the work.
pub(crate) struct Tenure {
    pub(crate) leases: watch::Sender<Leases>,
    pub(crate) fence: WriteFence,
}

impl Tenure {
    fn lease(&self) -> Option<Lease> {
        let lease = self.leases.borrow().exclusive?;
        (lease.epoch == self.fence.epoch && !self.fence.is_closed() && clock::now() < lease.until)
            .then_some(lease)
    }

    pub(crate) fn lasts(&self) -> bool {
        self.lease().is_some()
    }

    pub(crate) async fn ended(&self) {
        let mut leases = self.leases.subscribe();
        while let Some(lease) = self.lease() {
            tokio::select! {
                () = clock::sleep_until(lease.until) => {}
                _ = leases.changed() => {}
            }
        }
    }
}
