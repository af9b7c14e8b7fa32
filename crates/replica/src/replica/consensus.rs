//! Forming the cluster, and carrying out what consensus asks for from then on.

use protocol::state::store::Store;
use protocol::wire::{Body, Formation, Hello, Holds, command, to_vec};
use raft::{Durable, HardState, NodeKey, Payload, Persist, PersistSeq, Raft, RequestNumber, Role};

use crate::formation::Step;
use crate::interface::{Effect, Event, Part, StopReason};
use crate::replica::{Phase, Replica};

/// A node that is kept at an older frame version than this has no checksums, like the releases of that version.
const CHECKSUM_VERSION: u8 = 3;

/// This node's bookkeeping around consensus.
#[derive(Default)]
pub(super) struct ConsensusState {
    /// The contents of the disk, until consensus starts.
    durable: Option<Durable>,
    /// The formation record that is being written.
    saving: Option<Holds>,
    last_leader: Option<NodeKey>,
    /// The term of the last entry that was applied.
    pub(super) applied_term: raft::Term,
    /// When this node last became leader.
    pub(super) leads_since: raft::Time,
    /// Whether consensus has seen this step's time.
    pub(super) ticked: bool,
    /// The commands that are proposed at the end of this step.
    pub(super) proposals: Vec<raft::Command>,
    /// The number of the newest command of our own as leader.
    pub(super) last_own: RequestNumber,
}

impl ConsensusState {
    pub(super) fn new(durable: Durable) -> ConsensusState {
        ConsensusState {
            durable: Some(durable),
            ..ConsensusState::default()
        }
    }

    /// The contents of the disk, until consensus starts.
    pub(super) fn unstarted(&self) -> Option<&Durable> {
        self.durable.as_ref()
    }
}

impl Replica {
    /// The name is free: the node takes part from now on.
    pub(super) fn run(&mut self) {
        self.phase = Phase::Running;
        self.measure_distance();
        if let Some(formation) = self.lobby.formation().cloned() {
            self.start_consensus(&formation);
        } else {
            self.await_own_status();
            let step = self.lobby.alone(self.now);
            self.form(step);
        }
    }

    pub(super) fn form(&mut self, step: Option<Step>) {
        match step {
            // The lobby keeps its trouble, which is reported at the end of the step.
            None | Some(Step::Trouble(_)) => {}
            Some(Step::Save(_)) if self.consensus.saving.is_some() => {}
            Some(Step::Save(holds)) => {
                let record = to_vec(&holds).into();
                self.consensus.saving = Some(holds);
                self.effects.push(Effect::SaveFormation(record));
            }
        }
    }

    pub(super) fn on_formation_saved(&mut self) {
        let Some(holds) = self.consensus.saving.take() else {
            return;
        };
        let step = self.lobby.saved(holds, self.now);
        self.form(step);
        if let Some(formation) = self.lobby.formation().cloned() {
            // The others may be waiting for our word, if it counts.
            if formation.voters.contains_key(&self.endpoint.key) {
                let rivals = self.lobby.rivals();
                self.with_split_brain(|split, node, _| split.note_rivals(node, rivals));
                // Without a report it would be taken for an older build, which yields to no other cluster.
                let hello = Hello {
                    report: Some(Box::default()),
                    ..self.lobby.hello(true)
                };
                self.endpoint.broadcast_in_lobby(&Body::Hello(hello));
            }
            if self.phase == Phase::Running {
                self.start_consensus(&formation);
            }
        }
    }

    pub(super) fn start_consensus(&mut self, formation: &Formation) {
        let Some(mut durable) = self.consensus.durable.take() else {
            return;
        };
        self.endpoint.join(formation);
        self.delay_new_role();
        self.on_leader_known(false);
        let (key, now) = (self.endpoint.key, self.now);
        let voter = formation.voters.contains_key(&key);
        let empty = durable.entries.is_empty() && durable.snapshot.is_none();
        self.duplicates.started_empty = empty;
        if voter && empty {
            let hard_state =
                HardState::new(self.split_brain.founding_term(&self.situation()), None);
            durable = Durable::of_log(hard_state, vec![formation.first_entry()]);
            self.effects.push(Effect::Persist(Persist {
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
        let seed = self.endpoint.nonces.draw();
        let raft = Raft::new(key, self.options, seed, durable, now);
        self.raft = Some(match self.endpoint.speaks() >= CHECKSUM_VERSION {
            true => raft.with_checksums(Store::digest_of),
            false => raft,
        });
        self.save_after(saved);
        self.begin_membership();
        self.outdated.rank = true;
        let (part, is_restart) = (self.part(), !empty);
        // The log may know of later members than the formation; one that joins has yet to hear of them.
        let mut voters: Vec<String> = match part == Part::Voter || is_restart {
            true => self.voters().into_values().collect(),
            false => Vec::new(),
        };
        voters.sort();
        self.event(Event::Joined {
            voters,
            part,
            is_restart,
        });
        self.update_rank();
        self.announce_sessions();
        self.announce_round_trip();
    }

    // From then on.

    pub(super) fn on_persisted(&mut self, seq: PersistSeq) {
        if seq > PersistSeq(0) {
            self.disk.on_persisted(seq, self.now);
            self.consensus(raft::Input::Persisted(seq));
        }
    }

    /// Steps consensus and carries out what it asks for.
    pub(super) fn consensus(&mut self, input: raft::Input) {
        let Some(raft) = &mut self.raft else { return };
        self.consensus.ticked = true;
        for effect in raft.step(input, self.now) {
            self.carry_out(effect);
        }
    }

    pub(super) fn carry_out(&mut self, effect: raft::Effect) {
        match effect {
            raft::Effect::Persist(persist) => {
                self.flush_publishes();
                if let Some(saved) = persist.snapshot.as_ref().filter(|_| self.witness) {
                    let meta = saved.snapshot.meta.clone();
                    self.on_snapshot_kept(&meta, saved.snapshot.data.len());
                }
                self.disk.on_asked(persist.seq, self.now);
                self.effects.push(Effect::Persist(persist));
            }
            // A node that shares its key with another process sends nothing in consensus.
            raft::Effect::Broadcast(_) | raft::Effect::Send { .. } if self.is_silent() => {}
            raft::Effect::Broadcast(_) | raft::Effect::Send { .. } if self.stands_back() => {}
            raft::Effect::Broadcast(message) => {
                if self.leads() && !self.live.is_empty() {
                    self.split_brain.on_heartbeat(self.now);
                }
                self.endpoint.broadcast(&Body::Consensus(message, None));
            }
            raft::Effect::Send { to, message } => {
                if matches!(&message.body, raft::message::Body::TimeoutNow(it) if it.released.is_some())
                {
                    self.release_backing();
                }
                // A node without a log knows the voters that it fetches from only by their statuses.
                let by_status =
                    || Some(self.presence.active().find(|it| it.key == to)?.name.clone());
                if let Some(name) = self.name_of(to).or_else(by_status) {
                    self.endpoint
                        .send(&name, &Body::Consensus(message, Some(to)));
                }
            }
            raft::Effect::Apply(entries) => {
                let configures = |e: &raft::Entry| matches!(e.payload, Payload::Configuration(..));
                self.outdated.versions |= entries.iter().any(configures);
                entries.iter().for_each(|entry| self.apply(entry));
            }
            raft::Effect::Restore(snapshot) => {
                self.restore(&snapshot);
            }
            raft::Effect::ReadReady { id, .. } => self.answer_read(id),
            raft::Effect::ReadRefused { id, refusal } => self.refuse_read(id, refusal),
            raft::Effect::ProposalRefused {
                client,
                request,
                refusal,
            } => {
                self.room.release(client, request);
                if client == command::OWN {
                    self.on_record_refused(request);
                    return self.lease_clock.on_expiry_refused(request, self.now);
                }
                if self.tasks.owns(client) {
                    return self.task_refused(request, refusal);
                }
                let answer = self.refusal(refusal);
                self.answer_write(client, request, answer);
            }
            raft::Effect::ChangeDone { id } => self.on_change_done(id),
            raft::Effect::ChangeRefused { id, refusal } => self.on_change_refused(id, refusal),
            raft::Effect::TransferRefused { to, refusal } => self.on_transfer_refused(to, refusal),
            raft::Effect::MeasureRoundTrip => self.measure_now(),
            raft::Effect::StatusChanged => self.on_status_changed(),
            raft::Effect::Rejected { from, reason } => {
                if let raft::Rejection::Diverged { .. } = reason {
                    self.split_brain.on_diverged(from);
                }
                let from = self
                    .name_of(from)
                    .map_or_else(|| from.to_string(), |n| n.to_string());
                self.event(Event::Rejected { from, reason });
            }
        }
    }

    pub(super) fn apply(&mut self, entry: &raft::Entry) {
        self.compaction.bytes_since_snapshot += entry.size();
        if self.witness || self.split_brain.is_retiring() {
            return;
        }
        let applied = self.store.apply(entry);
        self.watches.note_changes(&self.store);
        if let Payload::Command(command) = &entry.payload {
            self.room.release(command.client, command.request);
        }
        self.consensus.applied_term = entry.term;
        if self.leads() && self.is_current() {
            let answer = applied.as_ref().map(|applied| &applied.answer);
            self.lease_clock
                .on_applied(&self.store, entry.term, answer, self.now);
        }
        if let Payload::Command(command) = &entry.payload
            && command.client == command::OWN
        {
            self.lease_clock.on_own_applied(command.request);
            self.with_split_brain(|split, node, _| split.notice_retirement(node));
        }
        if let Some(applied) = applied {
            self.answer_write(applied.client, applied.request, applied.answer);
        }
    }

    pub(super) fn restore(&mut self, snapshot: &raft::Snapshot) {
        if self.witness {
            return; // The bytes are for others.
        }
        let last = snapshot.meta.last.index;
        match Store::restore(&snapshot.data) {
            Ok(store) if store.applied() != last => {
                let applied = store.applied();
                let mismatch = format!("it is of index {applied} and claims to be of {last}");
                self.stop(StopReason::Snapshot(mismatch));
            }
            Ok(store) => {
                self.store = store.bounded(self.store.bounds());
                self.compaction.bytes_since_snapshot = 0;
                self.save_after(snapshot.data.len());
                self.with_split_brain(|split, node, _| split.notice_retirement(node));
            }
            Err(error) => self.stop(StopReason::Snapshot(error.to_string())),
        }
    }

    pub(super) fn on_status_changed(&mut self) {
        let leader = self.raft.as_ref().and_then(Raft::leader);
        if leader != self.consensus.last_leader {
            self.consensus.last_leader = leader;
            self.on_leader_known(leader.is_some());
            self.presence.on_leader_changed(leader.is_some(), self.now);
            self.requests.on_new_leader(self.now);
        }
        if self.role() == Some(Role::Leader) {
            self.begin_leadership();
        } else {
            self.board.hint.published = None;
            self.board.hint.doubtful_until = None;
            self.serving.clear();
            self.room.forget();
            self.tasks_lose_the_lead();
            self.lease_clock = Default::default();
        }
        self.on_leader_changed();
        self.outdated.versions = true;
        self.event(Event::StatusChanged);
    }
}
