//! Looks at nodes and disks after each step, and tells the judge of their cluster the facts.

use std::collections::BTreeSet;
use std::time::Duration;

use raft::{
    ClientId, Configuration, Entry, Index, LogPosition, NodeKey, Payload, Persist, Raft,
    SaveSnapshot, Term, Time,
};
use replica::{Effect, Holds, Name, Replica};

use super::claims::{Claim, Promise, Won};
use super::conduct::Stood;
use super::log::{Logs, Mirror};
use super::members::Proposal;
use super::members::is_quorum;
use super::{At, Fact, Judge, Progress, Rival, Seen, holds};
use crate::disk::Disk;
use crate::event::Micros;
use crate::node::Host;
use crate::world::World;

/// What is to be said of a leader and its log, where `through` was committed before.
fn elected(raft: &Raft, log: &Mirror, through: Index, now: (Time, Micros)) -> Fact {
    let (term, index) = (raft.term(), raft.first_index());
    // A sole voter may commit and compact entries of its own term in the step in which it is elected.
    let mut start = index;
    while log.term_at(start) == Some(term) {
        start = start.previous();
    }
    let base = log.term_at(start);
    let base = base.map(|term| LogPosition { index: start, term });
    let through = through.max(start);
    let tail = raft.entries(through.max(index + 1));
    let tail = base.into_iter().chain(tail.iter().map(Entry::position));
    let earlier: Vec<LogPosition> = tail.filter(|p| p.term < term).collect();
    Fact::Leads {
        key: raft.me(),
        term,
        held: earlier.iter().find(|p| p.index == through).copied(),
        last: earlier.last().copied().unwrap_or_default(),
        configuration: log.configuration().1,
        won: Won::by(raft.me(), log, raft.known_committed(), now),
    }
}

/// The terms of the no-ops that these effects write to the log.
fn stored_no_ops(effects: &[Effect]) -> impl Iterator<Item = Term> {
    let entries = effects.iter().flat_map(|effect| match effect {
        Effect::Persist(persist) => persist.entries.as_slice(),
        _ => &[],
    });
    entries
        .filter(|entry| matches!(entry.payload, Payload::Noop))
        .map(|entry| entry.term)
}

impl World {
    /// The judge of a world that has one cluster.
    pub(crate) fn judge(&self) -> &Judge {
        &self.judges[0]
    }

    /// Whether the judges of single clusters apply: Raft promises nothing once a disk has gone back, or after a take-over.
    pub(crate) fn is_judged(&self) -> bool {
        !self.sites.plant.is_image_restored && !self.sites.take_overs.has_happened
    }

    /// Looks at a node after a step.
    pub(crate) fn observe(&mut self, host: usize, effects: &[Effect]) {
        self.note_cluster(host);
        if !self.is_judged() {
            return self.check_commits_are_the_leaders(host);
        }
        let h = &mut self.hosts[host];
        let Some(replica) = h.process.as_ref().and_then(|process| process.replica()) else {
            return;
        };
        let Some(raft) = replica.raft() else {
            return;
        };
        let at = At::new(self.now, host, &h.name);
        let local = h.clock.read(self.now);
        let (judge, seen) = (&mut self.judges[h.cluster], &mut h.seen);
        let stored = h.disk.durable.hard_state;
        if stored != seen.stored {
            seen.stored = stored;
            let (key, hard_state) = (h.disk.key, stored);
            judge.learn(at, Fact::Stored { key, hard_state });
        }
        let known = judge.commits();
        let mut restored = false;
        for effect in effects {
            if let Effect::Persist(Persist {
                snapshot: Some(save),
                ..
            }) = effect
            {
                restored = true;
                let (term, last) = (raft.term(), save.snapshot.meta.last);
                judge.learn(at, Fact::Compacted { term, last });
            }
            if let Effect::Persist(Persist {
                hard_state: Some(state),
                entries,
                ..
            }) = effect
                && state.voted_for == Some(raft.me())
                && entries.is_empty()
                && raft.role() != raft::Role::Learner
            {
                let stood = Stood {
                    term: state.term,
                    from: seen.progress.term,
                    last: seen.log.last(),
                    now: local,
                    timeout: raft.election_timeout(),
                    skips_terms: self.plan.profile.has_sites()
                        && state.term > seen.progress.term.next(),
                };
                let key = raft.me();
                if judge.conduct.is_told(key) && raft.rank() > 0 {
                    judge.later_ranks += 1;
                }
                judge.learn(at, Fact::Stands { key, stood });
            }
        }
        let delta = raft.rank_delay();
        if std::mem::replace(&mut seen.delta, delta) != delta {
            judge.deltas += 1;
        }
        let was = std::mem::replace(
            &mut seen.progress,
            Progress {
                life: h.life,
                term: raft.term(),
                commit: raft.commit_index(),
                applied: replica.store().applied(),
                revision: replica.store().revision(),
            },
        );
        let progress = seen.progress;
        let leads = raft.leads();
        let led = std::mem::replace(&mut seen.leads, leads) && was.term == progress.term;
        if leads && !led {
            judge.elections += 1;
            seen.unsent = None;
            let record = h.disk.formation.as_deref();
            let Some(Holds::Formed(formation)) = record.and_then(holds) else {
                panic!("a leader without a formed cluster on its disk");
            };
            judge.learn(at, Fact::Formed(formation));
            seen.leading.begins(local);
            let through = judge.logs.committed_before(raft.term());
            let fact = elected(raft, &seen.log, through, (local, self.now));
            judge.learn(at, fact);
        }
        // The winner of a term is the first to store its no-op, even if it leads no longer after this step.
        for term in stored_no_ops(effects) {
            if !judge.claims.knows_winner(term) {
                let won = Won::by(
                    raft.me(),
                    &seen.log,
                    raft.known_committed(),
                    (local, self.now),
                );
                judge.learn(at, Fact::WonAndLeft { term, won });
            }
        }
        seen.pace.sees(raft.leader(), local);
        if led && leads {
            judge.learn(
                at,
                Fact::LeadsOn {
                    unheard: seen
                        .leading
                        .unheard(raft.configuration(), h.disk.key, local),
                    timeout: raft.quorum_timeout(),
                },
            );
        }
        for session in seen.ends.drain(..) {
            // A node that takes a backlog in one step may pass through several terms.
            for term in (was.term.min(progress.term).0..=progress.term.0).map(Term) {
                let key = raft.me();
                judge.learn(at, Fact::HearsEnd { key, term, session });
            }
        }
        if progress != was {
            judge.learn(at, Fact::Progress(progress));
        }
        let mut reconfigured = false;
        if progress.commit > was.commit {
            let from = was.commit.max(raft.first_index()) + 1;
            let entries = raft.entries_through(from, progress.commit);
            let term = progress.term;
            let sets = |entry: &Entry| matches!(entry.payload, Payload::Configuration(..));
            reconfigured = entries.iter().any(sets);
            judge.learn(at, Fact::Committed { term, entries });
        }
        if progress.commit > Index(0) && (was.commit == Index(0) || restored || reconfigured) {
            let configuration = raft.committed_configuration().cloned().unwrap_or_default();
            let commit = progress.commit;
            let fact = Fact::Configured {
                commit,
                configuration,
            };
            judge.learn(at, fact);
        }
        if progress.applied != was.applied || progress.life != was.life {
            let fact = Fact::Applied {
                index: progress.applied,
                digest: replica.store().digest(),
                revision: progress.revision,
            };
            judge.learn(at, fact);
        }
        let commits = judge.commits();
        if commits > known {
            self.commits_newly(host, Index(commits));
        }
        if self.state_is_behind(commits) {
            let entries = self.judge().committed(self.state_next());
            self.state_learns(host, entries);
        }
        if progress.applied != was.applied {
            self.check_revision(host, progress.applied, progress.revision);
        }
    }

    fn commits_newly(&mut self, host: usize, newest: Index) {
        let cluster = self.hosts[host].cluster;
        let term = self.judges[cluster].logs.term_of_commit(newest);
        self.trace.mix(newest.0 ^ term.0 << 32);
        let index = newest;
        let holders = self.holders(cluster, index, term);
        let rivals = self.rivals(cluster, index, term);
        let h = &self.hosts[host];
        // The first node to know of a commit leads, and counts by the newest configuration in its log. In the
        // same step it may have set the next one after that.
        let raft = h.replica().and_then(Replica::raft).expect("it commits");
        let mut counting = h.seen.log.possible(index);
        let counted = counting.find(|configuration| is_quorum(configuration, &holders));
        let configuration = counted.unwrap_or_else(|| raft.configuration()).clone();
        let at = At::new(self.now, host, &h.name);
        let last = LogPosition { index, term };
        let fact = Fact::OnDisks {
            last,
            holders,
            configuration,
            rivals,
        };
        self.judges[h.cluster].learn(at, fact);
    }

    /// Every voter without an entry, and those that would vote for it, as the disks are.
    fn rivals(&self, cluster: usize, index: Index, term: Term) -> Vec<Rival> {
        // A copied directory whose node has stopped as a twin is not started again.
        let is_stopped_copy = |host| self.is_copy(host) && self.hosts[host].stopped.is_some();
        let hosts = self.hosts.iter().enumerate();
        let hosts = hosts.filter(|(host, h)| h.cluster == cluster && !is_stopped_copy(*host));
        let disks: Vec<&Disk> = hosts.map(|(_, h)| &h.disk).collect();
        let without = disks.iter().filter(|disk| !disk.holds(index, term));
        let rivals = without.filter_map(|rival| {
            let configuration = rival.configuration()?;
            let rank = rival.rank();
            let supporters = disks.iter().filter(|disk| disk.rank() <= rank);
            configuration.is_voter(rival.key).then(|| Rival {
                key: rival.key,
                configuration: configuration.clone(),
                supporters: supporters.map(|disk| disk.key).collect(),
            })
        });
        rivals.collect()
    }

    /// Whose disks hold an entry, or did when they were wiped.
    fn holders(&self, cluster: usize, index: Index, term: Term) -> BTreeSet<NodeKey> {
        let disks = self
            .disks_of(cluster)
            .chain(&self.judges[cluster].graveyard);
        let holders = disks.filter(|disk| disk.holds(index, term));
        holders.map(|disk| disk.key).collect()
    }

    pub(crate) fn disks_of(&self, cluster: usize) -> impl Iterator<Item = &Disk> {
        let hosts = self.hosts.iter().filter(move |h| h.cluster == cluster);
        hosts.map(|h| &h.disk)
    }

    /// What a log takes fits what all other logs took.
    pub(crate) fn check_entries(&mut self, host: usize, persist: &Persist) {
        if !self.is_judged() {
            return;
        }
        let h = &mut self.hosts[host];
        if let Some(SaveSnapshot { snapshot, .. }) = &persist.snapshot {
            self.judges[h.cluster].snapshots += 1;
            h.seen.log.install(&snapshot.meta);
        }
        if persist.entries.is_empty() {
            return;
        }
        let proposals = h.proposals(&persist.entries, &self.judges[h.cluster].logs, self.now);
        let (before, cut) = h.seen.log.take(&persist.entries);
        let (raft, last) = (h.replica().and_then(Replica::raft), h.seen.log.last());
        let follows = raft.is_some_and(|raft| raft.role() == raft::Role::Follower);
        if raft.is_some_and(|raft| raft.role() == raft::Role::Candidate && raft.term() == last.term)
        {
            h.seen.unsent = Some(last);
        }
        // Each founder writes the entry of term 1 by itself.
        h.seen.pace.has_followed |= follows && last.term > Term(1);
        let at = At::new(self.now, host, &h.name);
        let entries = persist.entries.clone();
        let fact = Fact::Took {
            entries,
            before,
            cut,
        };
        self.judges[h.cluster].learn(at, fact);
        for proposal in proposals {
            self.judges[h.cluster].learn(at, Fact::Proposes(proposal));
        }
    }

    /// A node starts.
    pub(crate) fn observe_start(&mut self, host: usize) {
        self.forget_unsent_entry(host);
        let h = &mut self.hosts[host];
        h.seen = Seen::of(&h.disk.durable);
    }

    /// If a host's last process died as it went on alone, and the disk lacks that entry, its term may be used again.
    pub(crate) fn forget_unsent_entry(&mut self, host: usize) {
        let unsent = self.hosts[host].seen.unsent.take();
        let (h, unsent) = (&self.hosts[host], unsent.filter(|_| self.is_judged()));
        if let Some(entry) = unsent.filter(|entry| !h.disk.holds(entry.index, entry.term)) {
            let at = At::new(self.now, host, &h.name);
            self.judges[h.cluster].learn(at, Fact::Vanished(entry));
        }
    }

    /// Takes note of when a node may call itself the only leader.
    pub(crate) fn observe_claim(&mut self, host: usize) {
        self.judge_election(host);
        if !self.is_judged() {
            return;
        }
        let h = &mut self.hosts[host];
        let lease = h.replica().and_then(Replica::lease);
        // A lease may outlast the last session, but only the step in which that ends may still change it.
        // A sole voter with a tiebreaker needs none, and the judge of programs holds it to its permit.
        let raft = h.replica().and_then(Replica::raft);
        let is_lone = self.plan.profile.tiebreaker().is_some()
            && raft.is_some_and(|raft| raft.configuration().all_voters().eq([raft.me()]));
        let connected = h.seen.leading.is_connected() || h.seen.has_just_lost_a_session || is_lone;
        let changed = lease != h.seen.lease;
        if let Some(raft::Lease { epoch, from, until }) = lease
            && changed
        {
            let at = At::new(self.now, host, &h.name);
            let commit = h.seen.progress.commit;
            let key = h.disk.key;
            let possible = h.seen.log.possible(h.seen.known_commit());
            let leases = possible.map(|c| c.settings.lease());
            let fact = Fact::Claims(Promise {
                key,
                epoch,
                from,
                span: (h.clock.true_time(from), h.clock.true_time(until)),
                ahead: until.since(h.clock.read(self.now)),
                lease: leases.min().unwrap_or_default(),
                committed: self.judges[h.cluster].logs.epoch_at(commit),
                connected,
                votes: h.seen.log.configuration().1.voters.contains_key(&key),
            });
            self.judges[h.cluster].learn(at, fact);
        }
        if !changed {
            return;
        }
        h.seen.lease = lease;
        self.claim_again(host);
    }

    /// The lease or the clock it is told on has changed.
    pub(crate) fn claim_again(&mut self, host: usize) {
        let h = &self.hosts[host];
        let true_time = |at: Time| h.clock.true_time(at);
        let claim = h.seen.lease.map(|lease| Claim {
            epoch: lease.epoch,
            from: true_time(lease.from),
            until: true_time(lease.until),
        });
        let at = At::new(self.now, host, &h.name);
        self.judges[h.cluster].claim(at, claim);
    }

    /// A process is gone, and its claim with it.
    pub(crate) fn claim_ends(&mut self, host: usize) {
        self.judge_election(host);
        if !self.is_judged() {
            return;
        }
        let at = At::new(self.now, host, &self.hosts[host].name);
        self.judges[self.hosts[host].cluster].claim_ends(at);
    }

    /// All has healed and agreed: every write that was acknowledged before is there, everywhere.
    pub(crate) fn check_acknowledged(&self, before: Micros) {
        let replicas = self.hosts.iter().filter_map(|host| host.replica());
        let stores: Vec<(&Name, &replica::Store)> =
            replicas.map(|r| (r.name(), r.store())).collect();
        self.history.check_stores(&stores, before);
    }

    /// The run is over: what is judged as a whole.
    pub(crate) fn check_end(&mut self) {
        for host in 0..self.hosts.len() {
            self.claim_ends(host);
        }
        self.history.foreign = self.state.foreign();
        self.history.skipped = self.skipped_revisions();
        if !self.uses_state() {
            // Which request made which revision is not known: leaders write the records of nodes.
            let committed = self.judge().committed(Index(1)).into_iter();
            let own = committed.filter(|entry| match &entry.payload {
                Payload::Command(command) => command.client == ClientId(0),
                _ => false,
            });
            self.history.own = own.count() as u64;
        }
        self.history.check();
        #[cfg(feature = "porcupine")]
        {
            self.judges[0].searched = crate::linearizability::check(&self.history.calls);
        }
    }
}

impl Host {
    /// What of these entries, which a log is about to take, are configurations that its node puts
    /// there as a leader.
    fn proposals(&self, entries: &[Entry], logs: &Logs, now: Micros) -> Vec<Proposal> {
        let raft = self.replica().and_then(Replica::raft);
        let Some(raft) = raft.filter(|raft| raft.leads()) else {
            return Vec::new();
        };
        let (term, commit) = (raft.term(), self.seen.progress.commit);
        let own = entries.iter().filter(|entry| entry.term == term);
        let mut before = self.seen.log.configuration();
        let mut proposals = Vec::new();
        for entry in own {
            let Payload::Configuration(next, _) = &entry.payload else {
                continue;
            };
            let local = self.clock.read(now);
            let last = std::mem::replace(&mut before, (entry.index, Configuration::clone(next)));
            // Whether it was allowed to shows in what is committed and claimed afterwards.
            let has_tiebreaker = self.replica().and_then(Replica::tiebreaker).is_some();
            let is_alone = !next.is_joint() && next.voters.keys().eq([&self.disk.key]);
            if has_tiebreaker && is_alone && last.1.all_voters().count() == 2 {
                continue;
            }
            // The timeout follows the lease, so it has shrunk since the leader decided to shorten that.
            let old_lease = last.1.settings.lease();
            let timeout = match next.settings.lease() < old_lease {
                true => raft.campaign_timeout().max(old_lease),
                false => raft.campaign_timeout(),
            };
            proposals.push(Proposal {
                term,
                commit,
                committed: logs.term_of_commit(commit),
                before: last,
                next: Configuration::clone(next),
                unheard: self.seen.leading.unheard(next, self.disk.key, local),
                timeout,
            });
        }
        proposals
    }
}

impl World {
    /// A node hands the lead over for the sake of another's metric.
    pub(crate) fn observe_hand_over(&mut self, host: usize) {
        if !self.is_judged() {
            return;
        }
        let h = &self.hosts[host];
        let at = At::new(self.now, host, &h.name);
        let (led, tenures) = h.seen.pace.so_far(h.clock.read(self.now));
        let tenure = tenures * Duration::from_micros(self.plan.profile.tenure);
        self.judges[h.cluster].learn(at, Fact::HandsOver { led, tenure });
    }
}
