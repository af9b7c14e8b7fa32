//! Lets this node continue as the only voter: on an order, when the other copies have ended, or for the pair.

use bytes::Bytes;
use protocol::channel::endpoint::Publish;
use protocol::name::Name;
use protocol::state::missing_writes::MissingWrites;
use protocol::wire::{AtStake, Body, TakeOver, Write};
use raft::{LogPosition, Raft};

use crate::context::Phase;
use crate::interface::{Effect, Event, Storage};
use crate::missing_writes;
use crate::pair::{Loss, PairEvent};
use crate::replica::Replica;
use crate::survivors::{Choice, awaited_by_newcomer};
use crate::trouble::Trouble;

impl Replica {
    /// Carries out [`Input::TakeOver`](crate::Input::TakeOver). It does nothing unless the node waits for others.
    pub(super) fn order_take_over(&mut self) {
        self.accept_missing_writes();
        let may_elect = self.cx.mode.is_elect() && self.cx.reaches_broker();
        if may_elect {
            self.backing.give_up_silent_nodes();
            self.split_brain.forget_superior();
            if self.awaits_keys() {
                // Other nodes wait for the same hint.
                let cleared = Publish::retained(self.cx.endpoint.topics.leader(), Bytes::new());
                self.cx.effects.push(Effect::Publish(cleared));
                self.cx.lobby.evidence.clear();
                return;
            }
        }
        let outage = self.no_quorum();
        if outage.is_some() && may_elect {
            if !self.is_best_survivor(true) {
                return;
            }
            if let Some(Trouble::NoQuorum { missing, .. }) = &outage
                && !self.situation().is_free_of_keys()
            {
                return self.take_over_for_pair(PairEvent::GoesAlone {
                    peer: missing.join(", "),
                    by: None,
                });
            }
        }
        self.with_pair(|pair, node, _| pair.on_order(node, outage.as_ref()));
    }

    /// Carries out an order from another process, unless it is late.
    pub(super) fn on_take_over(&mut self, order: TakeOver) {
        if order.incarnation == self.cx.endpoint.incarnation.0 && order.term == self.cx.term() {
            self.order_take_over();
        }
    }

    /// Has the leader serve user keys again, although they may lack writes.
    fn accept_missing_writes(&mut self) {
        if missing_writes::refusing(&self.cx.store).is_none() {
            return;
        }
        if self.cx.leads() {
            return self.key_guard.delete(&mut self.cx);
        }
        let leader = self.cx.raft.as_ref().and_then(Raft::leader);
        let process = leader.and_then(|key| self.cx.endpoint.peers.incarnation(key));
        if let Some((name, process)) = self.cx.leader().zip(process) {
            let (incarnation, term) = (process.0, self.cx.term());
            let order = Body::TakeOver(TakeOver { incarnation, term });
            self.cx.endpoint.send_in_lobby(&name, &order);
        }
    }

    /// The data that an order to take over would give up now, apart from the cases that the status of a pair shows.
    pub(super) fn at_stake(&self) -> Option<AtStake> {
        if let Some(record) = missing_writes::refusing(&self.cx.store).filter(|_| self.cx.is_led())
        {
            return Some(AtStake::WritesOf(record.nodes));
        }
        if !(self.cx.mode.is_elect() && self.cx.reaches_broker()) {
            return None;
        }
        if self.awaits_keys() {
            return Some(AtStake::AllKeys);
        }
        let superior = self.split_brain.superior();
        match superior.filter(|_| !self.split_brain.has_foreign_nodes()) {
            Some(leader) => Some(AtStake::WritesOf(vec![leader.to_string()])),
            None if self.situation().cluster_has_keys() => self
                .no_quorum()
                .map(|_| AtStake::WritesOf(self.offline_voters())),
            None => None,
        }
    }

    /// Whether this node has no keys, and waits for the nodes that have them.
    pub(super) fn awaits_keys(&self) -> bool {
        let node = self.situation();
        matches!(
            self.cx.lobby.standing_trouble(),
            Some(
                Trouble::KeysOffline { .. }
                    | Trouble::KeysOnDisk { .. }
                    | Trouble::Leaderless { .. }
            )
        ) || self.cx.lobby.awaits_founder(self.cx.now)
            || self.no_quorum().is_some()
                && node.is_free_of_keys()
                && node.cluster_has_keys()
                && !node
                    .evidence
                    .peers_with_keys()
                    .any(|peer| self.cx.presence.get(peer).is_some())
    }

    /// The end of this node's log, if it has keys and no leader.
    pub(super) fn log_end_as_survivor(&self) -> Option<LogPosition> {
        let raft = self.cx.raft.as_ref()?;
        let could = !self.cx.is_led() && !self.cx.witness && !self.situation().is_free_of_keys();
        could.then(|| raft.last())
    }

    /// Asks the online nodes where their logs end. Returns whether all have answered, except for `ignored`.
    fn ask_for_logs(&mut self, ignored: Option<&Name>) -> bool {
        let mut unanswered = self.survivors.unanswered(&self.cx, self.backing.census());
        unanswered.retain(|name, _| Some(name) != ignored);
        for (name, key) in &unanswered {
            self.send_hello(name, *key, true);
        }
        unanswered.is_empty()
    }

    /// Returns whether this node should take over. Otherwise it asks the nodes that have not answered or, if `forwards`
    /// is set, passes the order to the node with the newest log.
    fn is_best_survivor(&mut self, forwards: bool) -> bool {
        let choice = match self.ask_for_logs(None) {
            true => {
                let counts = |key| !self.split_brain.has_older_keys(key);
                self.survivors
                    .choose(&self.cx, self.log_end_as_survivor(), counts)
            }
            false => Choice::Nobody,
        };
        if let (Choice::Other(name, order), true) = (&choice, forwards) {
            self.cx
                .endpoint
                .send_in_lobby(name, &Body::TakeOver(*order));
        }
        choice == Choice::ThisNode
    }

    /// Stops waiting for keys whose ephemeral directories have ended with their processes.
    pub(super) fn give_up_lost_keys(&mut self) {
        let is_newcomer = awaited_by_newcomer(&self.cx).is_some();
        // The cluster that this one has yielded to may have ended since.
        let superior = self.split_brain.superior().cloned();
        let superior = superior.filter(|_| !self.split_brain.has_foreign_nodes());
        let waits = (is_newcomer
            || superior.is_some()
            || self.voter_monitor.has_lost_quorum() && self.situation().cluster_has_keys())
            && self.cx.mode.is_elect()
            && self.cx.phase == Phase::Running
            && self.cx.reaches_broker()
            && !self.steering.is_leaving();
        if !self.survivors.is_check_due(&self.cx, waits) {
            return;
        }
        if let Some(leader) = superior {
            if self
                .survivors
                .has_cluster_ended(&self.cx, self.backing.census(), &leader)
            {
                self.split_brain.forget_superior();
                self.cx.event(Event::HoldersEnded { keeps_keys: true });
            }
            return;
        }
        // A node with the keys is online, and knows better who else has them.
        if !is_newcomer && !self.awaits_keys() && self.log_end_as_survivor().is_none() {
            return;
        }
        if !self
            .survivors
            .have_holders_ended(&self.cx, self.backing.census())
        {
            return;
        }
        // Reviving this cluster beside another one with keys would leave a conflict for the operator.
        if self.split_brain.hears_other_keys() {
            if !is_newcomer && self.cx.storage == Storage::Ephemeral {
                self.with_split_brain(|split, node, _| split.join_other_keys(node));
            }
            return;
        }
        if !is_newcomer && !self.is_best_survivor(false) {
            return;
        }
        if self.awaits_keys() {
            self.cx.event(Event::HoldersEnded { keeps_keys: false });
            return self.order_take_over();
        }
        self.take_over(
            Event::HoldersEnded { keeps_keys: true },
            Some(MissingWrites::delete()),
        );
    }

    /// Takes over from a peer that is back without its data, unless this node is unable to work or hears a newer log.
    pub(super) fn outlast(&mut self, peer: &Name, loss: Loss) {
        let is_able = !self.steering.is_leaving() && !self.disk.is_hung() && !self.is_fencing();
        if !is_able || !self.ask_for_logs(Some(peer)) {
            return;
        }
        let peer_key = self.cx.presence.get(peer).map(|it| it.key);
        let counts = |key| Some(key) != peer_key && !self.split_brain.has_older_keys(key);
        let own_end = self.cx.raft.as_ref().map(Raft::last).unwrap_or_default();
        if self.survivors.hears_newer(own_end, counts) {
            return;
        }
        let write = match self.survivors.is_ephemeral(&self.cx, peer.as_str()) {
            Some(true) => Some(MissingWrites::delete()),
            _ => (self.key_guard.before_lost_disk(&self.situation(), peer)).map(|it| it.store()),
        };
        let peer = peer.to_string();
        self.take_over(Event::Pair(PairEvent::Outlasts { peer, loss }), write);
    }

    /// Takes over after a silence, or on an order. An order accepts the loss of the other nodes' writes.
    pub(super) fn take_over_for_pair(&mut self, event: PairEvent) {
        let write = match event {
            PairEvent::TakesOver { .. } => {
                let record = self.key_guard.before_silent_peer(&self.situation());
                record.map(|it| it.store())
            }
            _ => Some(MissingWrites::delete()),
        };
        self.take_over(Event::Pair(event), write);
    }

    /// Continues as the only voter, above all terms and tokens that the others can have reached, and reports `event`.
    /// `write` stores or deletes the record of missing writes.
    fn take_over(&mut self, event: Event, write: Option<Write>) {
        let floor = self.with_split_brain(|split, node, _| split.on_take_over(node));
        self.skipped_tokens = floor;
        self.with_pair(|pair, node, _| pair.on_take_over(node, floor));
        // The last node of `elect` that has the keys need not be a member.
        let is_survivor = self.log_end_as_survivor().is_some() && self.cx.reaches_broker();
        // The floor and the record rank this history, so no crash may separate them from the take-over.
        let writes = std::iter::once(Write::raise_tokens_after_fork(floor)).chain(write);
        let input = raft::Input::TakeOver {
            above: self.split_brain.take_over_term(&self.situation()),
            name: is_survivor.then(|| self.cx.endpoint.name.to_string()),
            commands: writes.map(|it| self.cx.own_command(it)).collect(),
        };
        self.go_alone(input, event);
    }

    /// Makes Raft drop the other votes, and reports `event` if it did.
    pub(super) fn go_alone(&mut self, input: raft::Input, event: Event) {
        if self.change_configuration(input) {
            self.split_brain.on_gone_alone();
            self.voter_monitor.on_voters_changed();
            self.cx.event(event);
            self.cx.event(Event::StatusChanged);
        }
    }
}
