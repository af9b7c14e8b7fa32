//! When the peer counts as missing, and the inputs of the tiebreaker (`tiebreak.rs`) that follow from it.

use std::time::Duration;

use protocol::channel::keys::Nonces;
use protocol::name::Name;
use protocol::state::LeaseId;
use protocol::wire::{Pairing, Settled};
use raft::{NodeKey, Raft, Time};

use super::flag::Flag;
use super::peer::tiebreak_peer;
use super::tiebreak::{self, Owner};
use super::{Action, Pair, Situation, Tiebreaker};

/// How soon a question to the broker or the peer is repeated, on a fast link.
const RETRY: Duration = Duration::from_millis(250);

/// How many campaigns a peer has that is heard while no node leads, or that is to take the lead.
const CAMPAIGNS: u32 = 3;

/// How much later the machine with fewer services runs its fence command, so that a cut does not switch both off.
const FENCE_DELAY: Duration = Duration::from_secs(1);

/// A peer is fenced after an election timeout and as long again, but at most this: TCP's pauses between
/// retransmissions can double a drop of the network.
const FENCE_RECOVERY: Duration = Duration::from_secs(5);

/// How long a leader stays beyond that, so that its services outlast the fence command.
const FENCE_COMMAND: Duration = Duration::from_secs(10);

/// For how many election timeouts the leader of a pair stays without its peer, so that a short outage needs no election.
const LEADER_TIMEOUTS: u32 = 2;

/// How long the peer has to reconnect before it is fenced, when this node had no broker either, or its last fence
/// command has failed. Reconnects are up to 5 s apart.
pub(crate) const RECONNECT_GRACE: Duration = Duration::from_secs(10);

/// The times of the last contact with the peer, used to decide when it is missing.
#[derive(Default)]
pub(super) struct PeerContact {
    /// When consensus last worked with the peer.
    worked_at: Time,
    /// When this node last led, or knew a leader.
    led_at: Time,
    /// When the peer last said anything in consensus.
    heard_at: Time,
    /// The peer's session has ended since the last contact.
    is_gone: bool,
    /// No fence command runs before this.
    grace_until: Time,
}

impl Pair {
    /// Whether a fence command is about to decide.
    pub(crate) fn is_fencing(&self) -> bool {
        self.tiebreak.is_fencing()
    }

    pub(super) fn is_armed_against(&self, key: NodeKey) -> bool {
        self.is_peer(key) && self.tiebreak.is_armed()
    }

    pub(crate) fn is_ready_to_go_alone(&self, node: &Situation<'_>) -> bool {
        let partner = node.raft.and_then(Raft::partner);
        let has_only_direct_paths = !node.is_cut_off && !node.reaches_broker;
        !self.tiebreak.fails()
            && !has_only_direct_paths
            && self.is_permitted_for(Duration::ZERO, node.now)
            && partner.is_some_and(|partner| self.is_armed_against(partner))
    }

    /// Whether this leader keeps a lease alive without asking its peer. With a fence, the peer leads only by this node's
    /// vote or after switching it off, and then counts all leases anew. The epoch shows that no command which has
    /// switched off an earlier process can still give permission.
    pub(crate) fn renews_alone(&self, node: &Situation<'_>, lease: LeaseId) -> bool {
        // A new leader may not have applied the grant yet, so only a quorum can tell that there is no such lease.
        let Some(ttl_ms) = node.store.grant_of(lease).map(|grant| grant.ttl_ms) else {
            return false;
        };
        let Some(raft) = node.raft.filter(|raft| raft.leads()) else {
            return false;
        };
        let is_in_time = |at: Time| node.now < at + raft.quorum_timeout();
        self.kind() == Tiebreaker::Fence
            && raft.partner().is_some_and(|key| self.is_armed_against(key))
            && raft.contact_at().is_some_and(is_in_time)
            && self.is_permitted_for(Duration::from_millis(ttl_ms), node.now)
            && node.is_connected
            && !node.is_silent
    }

    // Inputs.

    /// A node has sent a message of consensus.
    pub(crate) fn on_heard(&mut self, key: NodeKey, now: Time) {
        if self.is_peer(key) {
            self.contact.heard_at = now;
        }
    }

    pub(crate) fn on_departed(&mut self, key: NodeKey) {
        self.contact.is_gone |= self.is_peer(key);
    }

    /// A session with a broker has begun or ended, or the cluster key has changed.
    pub(crate) fn on_session(&mut self, was_cut_off: bool, now: Time) {
        self.tiebreak.on_session();
        if was_cut_off {
            self.contact.grace_until = now + RECONNECT_GRACE;
        }
    }

    pub(crate) fn on_pairing(
        &mut self,
        node: &Situation<'_>,
        from: NodeKey,
        pairing: Pairing,
        nonces: &mut Nonces,
    ) {
        if !self.is_peer(from) {
            return;
        }
        // After an outage the peer may be heard before any election. It is not missing.
        if !self.tiebreak.has_epoch() {
            (self.contact.heard_at, self.contact.is_gone) = (node.now, false);
        }
        // It may have come over a direct path, and an epoch needs the broker.
        if node.reaches_broker {
            self.with_tiebreak(node, |pair, at| {
                pair.tiebreak.on_pairing(pairing, at, nonces);
            });
        }
    }

    pub(crate) fn on_flag(
        &mut self,
        node: &Situation<'_>,
        owner: &Name,
        flag: Option<Flag>,
        is_read: bool,
    ) {
        let owner = match &self.peer {
            Some((_, peer)) if peer == owner => Owner::Peer,
            _ if owner == node.name => Owner::Own,
            _ => return,
        };
        self.with_tiebreak(node, |pair, at| {
            pair.tiebreak.on_flag(owner, flag, is_read, at);
        });
    }

    /// Publishes this node's flag again, to test the broker's access list. Returns whether it did.
    pub(crate) fn show_flag(&mut self, node: &Situation<'_>) -> bool {
        let mut is_shown = false;
        self.with_tiebreak(node, |pair, _| is_shown = pair.tiebreak.show_flag());
        is_shown
    }

    pub(crate) fn on_fenced(&mut self, node: &Situation<'_>, is_off: bool) {
        self.with_tiebreak(node, |pair, at| pair.tiebreak.on_fenced(is_off, at));
    }

    /// A probe has come back from a broker. If that had hung, the peer's messages come now too.
    pub(crate) fn on_broker_answered(&mut self, node: &Situation<'_>) {
        if self.tiebreak.awaits_probe() {
            let mut fence_at = node.now + node.link_time().max(RETRY);
            if !self.fences_first(node) {
                fence_at = fence_at + node.time_limit(FENCE_DELAY, 2);
            }
            self.with_tiebreak(node, |pair, at| pair.tiebreak.on_probe(fence_at, at));
        }
    }

    /// Whether this machine runs more services than its peer, or as many and has the lower name.
    fn fences_first(&self, node: &Situation<'_>) -> bool {
        let running_on = |machine| (node.services.count)(node.store, machine);
        let peer = self.peer.as_ref();
        peer.is_some_and(|(_, peer)| (running_on(node.name), peer) > (running_on(peer), node.name))
    }

    // Each step.

    /// Works out who the peer is, and when consensus last worked with it.
    pub(crate) fn follow_peer(&mut self, node: &Situation<'_>) {
        let Some(raft) = node.raft else { return };
        let rank = |key| {
            let shares = self.shares_tiebreaker(node.peers, key);
            shares.then(|| (node.is_online(key), self.is_peer(key)))
        };
        let peer = tiebreak_peer(raft.configuration(), node.key, rank);
        let peer = peer.and_then(|key| Some((key, node.name_of(key)?)));
        self.act(Action::SetPatience(self.leader_patience(node, raft)));
        if self.peer != peer {
            self.peer = peer;
            self.tiebreak.leave_epoch();
        }
        let (contact, contact_at) = (&mut self.contact, raft.contact_at());
        if contact_at.is_some() {
            contact.led_at = node.now;
        }
        if let Some(at) = contact_at.filter(|at| *at > contact.worked_at) {
            (contact.worked_at, contact.is_gone) = (at, false);
            contact.grace_until = Time(0);
        }
    }

    /// How long a leader stays without its peer. No other node can be elected meanwhile.
    fn leader_patience(&self, node: &Situation<'_>, raft: &Raft) -> Duration {
        let shares = |key| self.shares_tiebreaker(node.peers, key);
        match self.kind() {
            _ if !raft.partner().is_some_and(shares) => Duration::ZERO,
            Tiebreaker::Broker => LEADER_TIMEOUTS * raft.election_timeout(),
            Tiebreaker::Fence => fence_patience(raft) + FENCE_COMMAND,
        }
    }

    pub(crate) fn advance_tiebreak(&mut self, node: &Situation<'_>, nonces: &mut Nonces) {
        self.with_tiebreak(node, |pair, at| {
            pair.tiebreak.cancel_needless_fence(at);
            if node.reaches_broker {
                pair.tiebreak.on_time(at, nonces);
            }
        });
    }

    pub(super) fn tiebreak_deadline(&self, node: &Situation<'_>) -> Option<Time> {
        let at = node.reaches_broker.then(|| self.tiebreak_situation(node));
        self.tiebreak.deadline(at.flatten()?)
    }

    /// Gives the tiebreaker an input while the node runs, and passes its actions on.
    pub(super) fn with_tiebreak(
        &mut self,
        node: &Situation<'_>,
        input: impl FnOnce(&mut Pair, tiebreak::Situation),
    ) {
        if let Some(at) = self.tiebreak_situation(node) {
            input(self, at);
            for action in self.tiebreak.take_actions() {
                self.act(Action::Tiebreak(action, self.peer.clone()));
            }
        }
    }

    fn tiebreak_situation(&self, node: &Situation<'_>) -> Option<tiebreak::Situation> {
        let raft = node.raft.filter(|_| node.is_running)?;
        let peer = self.peer.as_ref().map(|(key, _)| *key);
        let is_there = |(key, name): &(NodeKey, Name)| {
            self.shares_tiebreaker(node.peers, *key)
                && node.reaches(*key, name.as_str())
                && !node.split_brain.is_foreign(*key)
        };
        let settled = Settled {
            configured: raft.configuration_index(),
            committed: raft.commit_index(),
        };
        let may_agree = settled.committed >= settled.configured
            && self.peer.as_ref().is_some_and(is_there)
            && !self.is_dropping_waiver();
        let may_go_alone = peer.is_some() && raft.partner() == peer && node.could_go_alone();
        let patience = self.patience_with_peer(node, raft);
        let notice = match self.kind() {
            Tiebreaker::Broker => RETRY.min(patience.saturating_sub(raft.heartbeat_interval()) / 2),
            Tiebreaker::Fence => Duration::ZERO,
        };
        Some(tiebreak::Situation {
            now: node.now,
            settled: may_agree.then_some(settled),
            missing_at: may_go_alone.then(|| self.peer_missing_at(node, raft, patience)),
            patience: match self.kind() {
                Tiebreaker::Broker => self.standby.shorten(node, patience),
                Tiebreaker::Fence => patience,
            },
            notice,
            retry: RETRY.max(2 * node.link_time()),
            invites_first: Some(node.key) < peer,
        })
    }

    /// How long consensus may be without the peer.
    fn patience_with_peer(&self, node: &Situation<'_>, raft: &Raft) -> Duration {
        let is_electing = match raft.leads() {
            true => node.is_transferring,
            false => self.contact.heard_at > self.contact.led_at,
        };
        match self.kind() {
            Tiebreaker::Broker if self.contact.is_gone => Duration::ZERO,
            _ if is_electing => CAMPAIGNS * raft.campaign_timeout(),
            // Before its lease ends, so that a leader's claim has no gap. The active machine's vote matters more.
            Tiebreaker::Broker if raft.leads() && !self.standby.is_here() => raft.overdue_after(),
            Tiebreaker::Broker => raft.election_timeout(),
            Tiebreaker::Fence => fence_patience(raft),
        }
    }

    fn peer_missing_at(&self, node: &Situation<'_>, raft: &Raft, patience: Duration) -> Time {
        let mut missing_at = self.contact.worked_at + patience;
        if !raft.leads() {
            // The peer may be waiting for this disk. The moment recedes for as long as the disk hangs.
            missing_at = missing_at + 2 * node.disk_wait;
        }
        match self.kind() {
            Tiebreaker::Broker => missing_at.min(self.standby.holds_up_at().unwrap_or(missing_at)),
            // A machine that still speaks is not switched off.
            Tiebreaker::Fence => missing_at
                .max(self.contact.heard_at + fence_patience(raft))
                .max(self.contact.grace_until),
        }
    }
}

/// How long a peer is silent before it is fenced.
fn fence_patience(raft: &Raft) -> Duration {
    let timeout = raft.election_timeout();
    timeout + timeout.min(FENCE_RECOVERY)
}
