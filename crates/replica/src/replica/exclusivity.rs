//! Decides whether this node may act as the only leader.
//!
//! This is the library's main promise: the leases that [`Replica::lease`] and [`Replica::finishing_lease`] return on
//! different nodes do not overlap. Raft grants a lease, and every other rule can only shorten or withhold it.
//!
//! The first rule assumes that clock drift stays within the configured bound, and the rule for `elect` assumes one
//! broker process. Without `elect`, `replicas` or `--take-over-after`, another cluster is excluded only once it is
//! heard. The same is always true of a process with this node's id.
//!
//! | condition | fault that it excludes | code | model in `spec` |
//! |---|---|---|---|
//! | A quorum has confirmed the leader within the lease, and the leader has waited out all earlier leases. | Two leaders of one cluster. | `Raft::lease` | `Lease.tla` |
//! | The node has found its name free, and has not stopped. | Two processes with one name. | `identity/name_probe.rs` | none |
//! | It has no unresolved conflict with another process that has its node id. | A copied data directory. | `duplicates.rs` | none |
//! | Every other cluster that it hears has yielded, and no operator has to choose between them. Its term is above theirs, and above the one that the broker retains. | Clusters that were created apart, and a restored disk image. | `split_brain/handshake.rs` | `Meeting.tla`, `Images.tla` |
//! | With `elect`, it has listened for the longest lease, was handed the lead or has inherited the right to it, and a recent heartbeat has passed the broker. | A new cluster beside a leader that is cut off. | `split_brain/contact.rs` | `Contact.tla` |
//! | With `replicas`, a majority of the processes backs it. | A partitioned broker. | `backing` | `Backing.tla` |
//! | With `--take-over-after`, a sole voter has a permit that outlasts the lease. | A peer that has taken over. | `pair/silence.rs` | `TakeOver.tla` |
//! | Without a session, it keeps only the lease that it had when the session ended. | A sole voter that renews its lease while it is cut off. | this file | none |
//!
//! The only voter of a pair may keep working without a session. `pair/lone.rs` says when.

use std::time::Duration;

use raft::{Lease, LeaseEpoch, Term, Time};

use crate::context::Phase;
use crate::interface::Event;
use crate::replica::Replica;
use crate::split_brain::Situation;

impl Replica {
    /// Returns the interval in which this node is certain to be the only leader. A node that is cut off keeps its last
    /// lease until that ends, unless it has heard another cluster.
    ///
    /// Returns `None` on any other node, and also while another cluster uses this cluster's name or another process
    /// uses this node's id.
    pub fn lease(&self) -> Option<Lease> {
        let raft = self.cx.raft.as_ref()?;
        if self.can_work() {
            return self.restrict(raft.lease()?);
        }
        let is_current = |lease: &Lease| raft.leads() && lease.epoch.term == raft.term();
        let lease = self.lease_at_cut_off.filter(is_current)?;
        self.may_hold_lease(&self.situation()).then_some(lease)
    }

    /// The lease under which running work may finish during a hand-over, which withdraws [`Replica::lease`].
    pub fn finishing_lease(&self) -> Option<Lease> {
        let lease = self.cx.raft.as_ref()?.finishing_lease();
        self.restrict(lease.filter(|_| self.can_work())?)
    }

    /// The epoch whose fenced requests this node serves, as of its last step.
    pub fn held_epoch(&self) -> Option<LeaseEpoch> {
        let lease = self.lease().or_else(|| self.finishing_lease())?;
        (lease.from..lease.until)
            .contains(&self.cx.now)
            .then_some(lease.epoch)
    }

    /// Whether [`Replica::lease`] covers this time.
    pub(crate) fn is_leader_at(&self, now: Time) -> bool {
        self.lease()
            .is_some_and(|lease| (lease.from..lease.until).contains(&now))
    }

    /// Returns the lease that may run to its end if the last session ends now.
    pub(super) fn lease_after_disconnect(&self) -> Option<Lease> {
        // The leader of another cluster continues as soon as it sees this node's will.
        self.lease()
            .filter(|_| !self.split_brain.has_foreign_nodes())
    }

    /// Applies all rules outside Raft to a lease that Raft has granted.
    fn restrict(&self, granted: Lease) -> Option<Lease> {
        let node = self.situation();
        if !self.may_hold_lease(&node) {
            return None;
        }
        self.backing
            .limit(self.split_brain.limit_lease(&node, granted)?)
    }

    fn may_hold_lease(&self, node: &Situation<'_>) -> bool {
        self.cx.phase == Phase::Running && !self.split_brain.is_barred(node)
    }

    /// Asks the other processes of `replicas` for their backing, and answers them.
    pub(super) fn keep_backing(&mut self) {
        let term = self.backing.answer_delayed_poll(&mut self.cx);
        self.skip_term(term);
        let term = self.backing.update_census(&mut self.cx);
        self.skip_term(term);
        if self.backing.is_polling(&self.cx) {
            let is_barred = self.split_brain.is_barred(&self.situation());
            let term = self.backing.poll(&mut self.cx, is_barred);
            self.skip_term(term);
        }
    }

    /// Makes this node listen for as long as another one may hold a lease.
    pub(super) fn await_longer_lease(&mut self, lease: Duration) {
        if self.split_brain.on_longer_lease(lease) {
            let lease = self.split_brain.awaited_lease();
            self.cx.event(Event::LongerLease { lease });
        }
    }

    /// Withholds the lease until this node's term is above one that another leader may have used.
    pub(crate) fn skip_term(&mut self, term: Option<Term>) {
        if let Some(term) = term {
            self.split_brain.on_told(0, term);
        }
    }
}
