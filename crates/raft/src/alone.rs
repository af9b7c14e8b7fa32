//! One of two voters goes on without the other, where a tiebreaker or an operator has allowed it (`spec/Pair.tla`).
//!
//! It appends a configuration in which it votes alone, with no joint one before it. That is safe only if the other voter
//! does not do the same, which consensus cannot tell: the caller answers for it.

use crate::configuration::Configuration;
use crate::earlier_leases::EarlierLeases;
use crate::effect::{ChangeRefusal, Effect};
use crate::entry::{Command, Entry, Payload};
use crate::id::{Index, NodeKey, Term, Time};
use crate::raft::{Raft, State};

impl Raft {
    /// The only other voter, if nothing can have been committed and no leader elected without this node.
    pub fn partner(&self) -> Option<NodeKey> {
        let configuration = self.configuration();
        // The leader may have lost a joint entry that it had sent already, and still vote alone.
        let has_voted = !configuration.is_joint() || configuration.outgoing.contains_key(&self.me);
        let votes = has_voted && configuration.voters.contains_key(&self.me);
        let mut others = configuration.all_voters().filter(|key| *key != self.me);
        let partner = others.next().filter(|_| others.next().is_none());
        partner.filter(|_| votes && !self.is_witness())
    }

    /// When a quorum last confirmed this leader, or this node last heard its leader. `None` while it knows no leader.
    pub fn contact_at(&self) -> Option<Time> {
        match &self.state {
            State::Leader(leadership) => Some(self.quorum_confirmed_at(leadership)),
            State::Follower | State::Candidate(_) => self.following.heard_at,
        }
    }

    /// A leader keeps its term and its lease. Any other node begins the next term: every leader so far had its vote.
    pub(crate) fn on_go_alone(&mut self, without: NodeKey) {
        if self.partner() != Some(without) {
            return;
        }
        match &mut self.state {
            // A transfer has withdrawn the claim, and may have released the lease.
            State::Leader(leadership) if leadership.transfer.is_none() => {
                if let Some(id) = leadership.change.take() {
                    let refusal = ChangeRefusal::Deposed;
                    self.emit(Effect::ChangeRefused { id, refusal });
                }
                self.append_as_leader(vec![self.sole_voter(self.configuration().clone())]);
            }
            _ => self.stand_alone(self.configuration().clone(), self.term()),
        }
    }

    /// Nothing is committed meanwhile: after a crash this node would not know that it has decided alone, and would let its
    /// peer go on without those entries.
    pub(crate) fn is_storing_sole_vote(&self) -> bool {
        self.configuration_index() > self.log.persisted()
            && self.configuration().all_voters().eq([self.me])
    }

    /// The last entry whose commit a client may have been told of. A sole voter commits a command by storing it, and
    /// may have crashed before it stored the commit index.
    pub fn possibly_acknowledged(&self) -> Index {
        let committed = self.known_committed();
        if !self.configuration().all_voters().eq([self.me]) || self.is_storing_sole_vote() {
            return committed;
        }
        let stored = self.log.range(committed + 1, self.log.persisted());
        let commands = stored.filter(|entry| matches!(entry.payload, Payload::Command(_)));
        commands.last().map_or(committed, |entry| entry.index)
    }

    /// Whether this leader's disk says that it votes alone, and only an older leader's lease keeps it from committing.
    pub fn waits_as_sole_voter(&self) -> bool {
        let State::Leader(leadership) = &self.state else {
            return false;
        };
        self.configuration().all_voters().eq([self.me])
            && !self.is_storing_sole_vote()
            && !self.sessions.is_empty()
            && self.must_let_leases_end(leadership)
    }

    /// The other voters may have led without this node, in terms up to `above`.
    pub(crate) fn on_take_over(
        &mut self,
        above: Term,
        name: Option<String>,
        commands: Vec<Command>,
    ) {
        let mut members = self.configuration().clone();
        if !members.is_member(self.me) {
            let Some(name) = name else { return };
            members.learners.insert(self.me, name);
        } else if self.is_witness() {
            return;
        }
        self.stand_alone(members, above.max(self.term()));
        for command in commands {
            let (index, term) = (self.log.last().index + 1, self.term());
            self.append_entries(vec![Entry::new(index, term, Payload::Command(command))]);
        }
        self.earlier_leases = EarlierLeases::at_take_over(self.now);
    }

    /// The vote and the configuration go to the disk together, and then the vote is a majority.
    fn stand_alone(&mut self, members: Configuration, after: Term) {
        self.become_follower_in(after);
        self.campaign(false, None);
        let index = self.log.last().index + 1;
        self.append_entries(vec![Entry::new(
            index,
            self.term(),
            self.sole_voter(members),
        )]);
    }

    /// The configuration in which this node votes, and all other members are learners.
    fn sole_voter(&self, mut next: Configuration) -> Payload {
        next.learners.append(&mut next.voters);
        next.learners.append(&mut next.outgoing);
        next.voters.extend(next.learners.remove_entry(&self.me));
        Payload::Configuration(Box::new(next), self.settings().recorded_source)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::configuration::{Members, Settings};
    use crate::effect::{Durable, Input};
    use crate::entry::HardState;
    use crate::id::{PersistSeq, SessionId};
    use crate::raft::Options;
    use crate::sessions::Sessions;

    const ME: NodeKey = NodeKey(1);
    const PEER: NodeKey = NodeKey(2);

    fn node(voters: &[u128], outgoing: &[u128]) -> Raft {
        let members = |keys: &[u128]| -> Members {
            keys.iter()
                .map(|key| (NodeKey(*key), format!("n{key}")))
                .collect()
        };
        let configuration = Configuration {
            outgoing: members(outgoing),
            ..Configuration::of(members(voters), Settings::default())
        };
        let voted = HardState::new(Term(5), Some(PEER));
        let durable = Durable::of_log(voted, vec![Entry::first(configuration)]);
        let mut raft = Raft::new(ME, Options::default(), 7, durable, Time(0));
        raft.step(Input::Sessions(Sessions::of(SessionId(1))), Time(0));
        raft
    }

    #[test]
    fn only_a_voter_that_every_quorum_needs_goes_on_alone() {
        let cases: [(&[u128], &[u128], bool); 8] = [
            (&[1, 2], &[], true),
            (&[1, 2], &[1], true),
            (&[1], &[1, 2], true),
            (&[1, 2], &[2], false),
            (&[2], &[1, 2], false),
            (&[2], &[], false),
            (&[1, 2, 3], &[], false),
            (&[1, 2, 3], &[1, 2], false),
        ];
        for (voters, outgoing, goes_alone) in cases {
            let mut raft = node(voters, outgoing);
            raft.step(Input::GoAlone(PEER), Time(0));
            let is_alone = raft.configuration().all_voters().eq([ME]);
            assert_eq!(is_alone, goes_alone, "{voters:?} after {outgoing:?}");
        }
    }

    #[test]
    fn a_follower_leads_the_next_term_once_that_is_on_its_disk() {
        let mut raft = node(&[1, 2], &[]);
        raft.step(Input::GoAlone(PEER), Time(0));
        assert_eq!((raft.leads(), raft.term()), (false, Term(6)));
        raft.step(Input::Persisted(PersistSeq(1)), Time(0));
        raft.step(Input::Persisted(PersistSeq(2)), Time(0));
        assert!(raft.configuration().learners.contains_key(&PEER));
        let lease = raft.lease().expect("it leads");
        assert_eq!(lease.from.since(Time(0)), Settings::default().lease_wait());
    }

    #[test]
    fn a_take_over_stores_its_configuration_and_its_command_in_one_write() {
        let command = Command::new(crate::ClientId(0), crate::RequestNumber(1), "floor".into());
        let take_over = Input::TakeOver {
            above: Term(100),
            name: None,
            commands: vec![command.clone()],
        };
        let effects = node(&[1, 2], &[]).step(take_over, Time(0));
        let first_write = effects.into_iter().find_map(|effect| match effect {
            Effect::Persist(write) => Some(write),
            _ => None,
        });
        let entries = first_write.expect("it writes").entries;
        assert!(matches!(entries[0].payload, Payload::Configuration(..)));
        assert_eq!(
            entries[1..],
            [Entry::new(Index(3), Term(101), Payload::Command(command))]
        );
    }

    #[test]
    fn the_source_of_the_lease_outlasts_a_received_snapshot_and_going_on_alone() {
        let mut raft = node(&[1, 2], &[]);
        let last = crate::LogPosition::new(Index(9), Term(5));
        let mut meta = crate::SnapshotMeta::new(last, raft.configuration().clone());
        meta.lease_source = Some(crate::LeaseSource::Operator);
        raft.log.install(&meta);
        assert!(
            matches!(raft.sole_voter(raft.configuration().clone()), Payload::Configuration(_, source) if source == meta.lease_source)
        );
    }
}
