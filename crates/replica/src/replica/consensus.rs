//! Forms the cluster, steps Raft and carries out its effects.

use protocol::state::store::Store;
use protocol::wire::{Body, Formation, Hello, command, to_vec};
use raft::{Durable, HardState, LeaseSource, Payload, Persist, PersistSeq, Raft, Role};

use super::split_brain::situation;
use crate::context::{Context, Phase};
use crate::formation::Step;
use crate::interface::{Effect, Event, Part, StopReason};
use crate::pair::Pair;
use crate::replica::Replica;

impl Replica {
    /// Enters the running phase, once the node's name is known to be free.
    pub(super) fn run(&mut self) {
        self.cx.phase = Phase::Running;
        self.cx.endpoint.release_echoes();
        self.measure_distance();
        if let Some(formation) = self.cx.lobby.formation().cloned() {
            self.start_consensus(&formation);
        } else {
            self.await_own_status();
            let step = self.cx.lobby.alone(self.cx.now);
            self.form(step);
        }
    }

    pub(super) fn form(&mut self, step: Option<Step>) {
        match step {
            // The lobby keeps its trouble, which is reported at the end of the step.
            None | Some(Step::Trouble(_)) => {}
            Some(Step::Save(_)) if self.cx.consensus.saving.is_some() => {}
            Some(Step::Save(holds)) => {
                let record = to_vec(&holds).into();
                self.cx.consensus.saving = Some(holds);
                self.cx.effects.push(Effect::SaveFormation(record));
            }
        }
    }

    pub(super) fn on_formation_saved(&mut self) {
        let Some(holds) = self.cx.consensus.saving.take() else {
            return;
        };
        let step = self.cx.lobby.saved(holds, self.cx.now);
        self.form(step);
        if let Some(formation) = self.cx.lobby.formation().cloned() {
            // The other nodes may be waiting for this voter's confirmation.
            if formation.voters.contains_key(&self.cx.endpoint.key) {
                let rivals = self.cx.lobby.rivals();
                self.with_split_brain(|split, node, _| split.note_rivals(node, rivals));
                // Without a report, 0.6.0 would mistake this node for an older release, which yields to no other cluster.
                let hello = Hello {
                    report: Some(Box::default()),
                    ..self.cx.lobby.hello(true)
                };
                self.cx.endpoint.broadcast_in_lobby(&Body::Hello(hello));
            }
            if self.cx.phase == Phase::Running {
                self.start_consensus(&formation);
            }
        }
    }

    pub(super) fn start_consensus(&mut self, formation: &Formation) {
        let Some(mut durable) = self.cx.consensus.durable.take() else {
            return;
        };
        self.cx.endpoint.join(formation);
        self.announcer.delay_new_role(&mut self.cx);
        self.duplicates.on_leader_known(&self.cx, false);
        let (key, now) = (self.cx.endpoint.key, self.cx.now);
        let voter = formation.voters.contains_key(&key);
        let empty = durable.entries.is_empty() && durable.snapshot.is_none();
        self.cx.consensus.started_empty = empty;
        if voter && empty {
            let hard_state =
                HardState::new(self.split_brain.founding_term(&self.situation()), None);
            durable = Durable::of_log(hard_state, vec![formation.first_entry()]);
            self.cx.effects.push(Effect::Persist(Persist {
                seq: PersistSeq(0),
                hard_state: Some(hard_state),
                snapshot: None,
                entries: durable.entries.clone(),
            }));
        }
        let saved = durable.snapshot.as_ref().map_or(0, |held| held.data.len());
        if let Some(snapshot) = &durable.snapshot {
            self.restore(&snapshot.clone());
        }
        let seed = self.cx.endpoint.nonces.draw();
        let mut raft = Raft::new(key, self.cx.options, seed, durable, now);
        // A new cluster of `elect` has had no leader, and `contact.rs` excludes those of other clusters.
        let is_founder = self.cx.mode.is_elect() && formation.is_auto() && voter && empty;
        if let Some(epoch) = self.ended_epoch.or(is_founder.then(|| raft.lease_epoch())) {
            raft = raft.with_released(epoch);
        }
        self.cx.raft = Some(raft.with_checksums(Store::digest_of));
        let agreed = self.cx.raft.as_ref().map(Raft::settings);
        if let Some(agreed) = agreed.filter(|it| it.lease_source() == LeaseSource::Failover) {
            self.await_longer_lease(agreed.settings.lease());
        }
        self.follow_clock();
        self.disk.schedule_snapshot(&self.cx, saved);
        self.steering.on_started(&self.cx);
        self.cx.outdated.rank = true;
        let (part, is_restart) = (self.cx.part(), !empty);
        // The log may list newer members than the formation record. A node that is only joining does not know them yet.
        let mut voters: Vec<String> = match part == Part::Voter || is_restart {
            true => self.cx.voters().into_values().collect(),
            false => Vec::new(),
        };
        voters.sort();
        self.cx.event(Event::Joined {
            voters,
            part,
            is_restart,
        });
        self.update_rank();
        self.announce_sessions();
        self.announce_round_trip();
    }

    // After the cluster has formed.

    pub(super) fn on_persisted(&mut self, seq: PersistSeq) {
        if seq > PersistSeq(0) {
            self.disk.on_persisted(seq, self.cx.now);
            self.consensus(raft::Input::Persisted(seq));
        }
    }

    /// Steps consensus and carries out what it asks for.
    pub(super) fn consensus(&mut self, input: raft::Input) {
        let Some(raft) = &mut self.cx.raft else {
            return;
        };
        self.cx.consensus.ticked = true;
        for effect in raft.step(input, self.cx.now) {
            self.carry_out(effect);
        }
    }

    pub(super) fn carry_out(&mut self, effect: raft::Effect) {
        match effect {
            raft::Effect::Persist(persist) => {
                self.cx.flush_publishes();
                if let Some(saved) = persist.snapshot.as_ref().filter(|_| self.cx.witness) {
                    let meta = saved.snapshot.meta.clone();
                    self.disk
                        .on_witness_snapshot(&self.cx, &meta, saved.snapshot.data.len());
                }
                self.disk.on_write_requested(persist.seq, self.cx.now);
                self.cx.effects.push(Effect::Persist(persist));
            }
            // A node that shares its id with another process sends no Raft messages.
            raft::Effect::Broadcast(_) | raft::Effect::Send { .. }
                if self.duplicates.is_silent() => {}
            raft::Effect::Broadcast(_) | raft::Effect::Send { .. } if self.stands_back() => {}
            raft::Effect::Broadcast(message) => {
                if self.cx.leads() && !self.cx.live.is_empty() {
                    self.split_brain.on_heartbeat(self.cx.now);
                }
                self.cx.endpoint.broadcast(&Body::Consensus(message, None));
            }
            raft::Effect::Send { to, mut message } => {
                if let raft::message::Body::Acknowledge(it) = &mut message.body
                    && it.released.is_some()
                {
                    let right = self.resumption().right;
                    it.vouches = right.is_some_and(|(_, until)| self.cx.now < until);
                }
                if matches!(&message.body, raft::message::Body::TimeoutNow(it) if it.released.is_some())
                {
                    self.backing.release(&mut self.cx);
                }
                // A node without a log knows the voters that it fetches from only by their statuses.
                let by_status = || {
                    Some(
                        self.cx
                            .presence
                            .active()
                            .find(|it| it.key == to)?
                            .name
                            .clone(),
                    )
                };
                if let Some(name) = self.cx.name_of(to).or_else(by_status) {
                    self.cx
                        .endpoint
                        .send(&name, &Body::Consensus(message, Some(to)));
                }
            }
            raft::Effect::Apply(entries) => {
                let configures = |e: &raft::Entry| matches!(e.payload, Payload::Configuration(..));
                self.cx.outdated.limits |= entries.iter().any(configures);
                entries.iter().for_each(|entry| self.apply(entry));
            }
            raft::Effect::Restore(snapshot) => {
                self.restore(&snapshot);
            }
            raft::Effect::ReadReady { id, .. } => self.answer_reads(id),
            raft::Effect::ReadRefused { id, refusal } => {
                self.server.refuse_read(&mut self.cx, id, refusal)
            }
            raft::Effect::ProposalRefused {
                client,
                request,
                refusal,
            } => {
                if client == command::OWN {
                    self.roll_call.on_write_refused(&self.cx, request);
                }
                self.server
                    .on_proposal_refused(&mut self.cx, client, request, refusal);
            }
            raft::Effect::ChangeDone { id } => self.steering.on_change_done(&mut self.cx, id),
            raft::Effect::ChangeRefused { id, refusal } => {
                self.with_steering(|steering, cx, _, _| {
                    steering.on_change_refused(cx, id, refusal)
                });
            }
            raft::Effect::TransferRefused { to, refusal } => {
                self.steering.on_transfer_refused(&mut self.cx, to, refusal)
            }
            raft::Effect::MeasureRoundTrip => self.measure_now(),
            raft::Effect::StatusChanged => self.on_status_changed(),
            raft::Effect::Rejected { from, reason } => {
                if let raft::Rejection::Diverged { .. } = reason {
                    self.split_brain.on_diverged(from);
                }
                let from = self
                    .cx
                    .name_of(from)
                    .map_or_else(|| from.to_string(), |n| n.to_string());
                self.cx.event(Event::Rejected { from, reason });
            }
        }
    }

    pub(super) fn apply(&mut self, entry: &raft::Entry) {
        self.disk.on_applied(entry);
        if self.cx.witness || self.split_brain.is_retiring() {
            return;
        }
        let applied = self.cx.store.apply(entry);
        self.cx.consensus.applied_term = entry.term;
        self.cx.note_lease_tags();
        self.server
            .on_applied(&self.cx, entry, applied.as_ref().map(|it| &it.answer));
        if let Payload::Command(command) = &entry.payload
            && command.client == command::OWN
        {
            self.with_split_brain(|split, node, _| split.notice_retirement(node));
        }
        if let Some(applied) = applied {
            self.server.answer_write(
                &mut self.cx,
                applied.client,
                applied.request,
                applied.answer,
            );
        }
    }

    pub(super) fn restore(&mut self, snapshot: &raft::Snapshot) {
        if self.cx.witness {
            return; // A witness keeps snapshots only for other nodes.
        }
        let last = snapshot.meta.last.index;
        match Store::restore(&snapshot.data) {
            Ok(store) if store.applied() != last => {
                let applied = store.applied();
                let mismatch = format!("it is of index {applied} and claims to be of {last}");
                self.stop(StopReason::Snapshot(mismatch));
            }
            Ok(store) => {
                self.cx.store = store.bounded(self.cx.store.bounds());
                self.cx.note_lease_tags();
                self.disk.on_restored(&self.cx, snapshot.data.len());
                self.with_split_brain(|split, node, _| split.notice_retirement(node));
            }
            Err(error) => self.stop(StopReason::Snapshot(error.to_string())),
        }
    }

    pub(super) fn on_status_changed(&mut self) {
        let leader = self.cx.raft.as_ref().and_then(Raft::leader);
        if leader != self.cx.consensus.last_leader {
            if self.cx.consensus.last_leader == Some(self.cx.endpoint.key) {
                self.cx.event(Event::Relinquish);
            }
            self.cx.consensus.last_leader = leader;
            self.duplicates.on_leader_known(&self.cx, leader.is_some());
            self.cx
                .presence
                .on_leader_changed(leader.is_some(), self.cx.now);
            self.cx.requests.on_new_leader(self.cx.now);
        }
        if self.cx.role() == Some(Role::Leader) {
            self.announcer.on_leading(&mut self.cx);
            self.check_for_missing_writes();
        } else {
            self.announcer.on_lead_lost();
            self.server.on_lead_lost(&mut self.cx);
        }
        self.steering.on_leader_changed(&mut self.cx);
        self.cx.outdated.limits = true;
        self.cx.event(Event::StatusChanged);
    }

    /// Steps Raft, and returns whether that has appended a configuration.
    pub(super) fn change_configuration(&mut self, input: raft::Input) -> bool {
        let index = |cx: &Context| cx.raft.as_ref().map(Raft::configuration_index);
        let before = index(&self.cx);
        self.consensus(input);
        index(&self.cx) != before
    }

    /// Has the leader record that its log lacks committed entries, if it does.
    pub(super) fn check_for_missing_writes(&mut self) {
        let storage = self.cx.storage;
        if let Some(record) = self.key_guard.on_leading(&situation!(self), storage) {
            self.cx.propose_own(record);
        }
    }
}
