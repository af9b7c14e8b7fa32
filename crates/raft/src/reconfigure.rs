//! Other members and other settings.
//!
//! But for `alone.rs`, voters change by joint consensus (Raft §6): an entry with both sets of voters, and, once it
//! is committed, one with the new set. The leader of that moment appends the second, so that the end of
//! the first leader leaves no cluster joint.

use std::collections::BTreeSet;

use crate::configuration::MemberChange;
use crate::effect::{ChangeRefusal, Effect};
use crate::entry::Payload;
use crate::id::{ChangeId, NodeKey};
use crate::lease_source::AgreedSettings;
use crate::raft::{Raft, State};

impl Raft {
    pub(crate) fn on_reconfigure(
        &mut self,
        id: ChangeId,
        members: &[MemberChange],
        settings: Option<AgreedSettings>,
    ) {
        match self.reconfigure(id, members, settings) {
            Ok(()) => self.advance_configuration(),
            Err(refusal) => self.emit(Effect::ChangeRefused { id, refusal }),
        }
    }

    fn reconfigure(
        &mut self,
        id: ChangeId,
        members: &[MemberChange],
        settings: Option<AgreedSettings>,
    ) -> Result<(), ChangeRefusal> {
        let leader = self.leader();
        let State::Leader(leadership) = &self.state else {
            return Err(ChangeRefusal::NotLeader { leader });
        };
        let configuration = self.configuration();
        if self.sessions.is_empty() || configuration.is_witness(self.me) {
            return Err(ChangeRefusal::NotLeader { leader: None });
        }
        // What an older leader left may yet be undone; what is decided now must not rest on it.
        if self.commit_index < leadership.opened {
            return Err(ChangeRefusal::TooEarly);
        }
        let settled = self.commit_index >= self.log.configured_at() && !configuration.is_joint();
        if !settled || leadership.transfer.is_some() {
            return Err(ChangeRefusal::InProgress);
        }
        let mut next = configuration
            .change(members)
            .map_err(ChangeRefusal::Invalid)?;
        // A source is logged even if this log has it already: a member that ran an older build then has dropped it.
        let records_source = settings.is_some_and(|agreed| agreed.recorded_source.is_some());
        let agreed = settings.unwrap_or(self.settings());
        let settings = agreed.settings;
        if settings != next.settings {
            if !settings.are_valid() {
                let invalid = crate::configuration::ChangeError::Settings;
                return Err(ChangeRefusal::Invalid(invalid));
            }
            // An older leader's lease runs by the older settings, and a successor of this one
            // would no longer know them.
            if self.now < leadership.exclusive_from {
                return Err(ChangeRefusal::TooEarly);
            }
            next.settings = settings;
        }
        if !next.voters.contains_key(&self.me) {
            return Err(ChangeRefusal::Leader);
        }
        let added = next.voters.keys();
        let added = added.filter(|key| !configuration.voters.contains_key(key));
        let added: BTreeSet<NodeKey> = added.copied().collect();
        let is_ready = |key: &NodeKey| {
            let lately = self.answer_timeout(*key) * 3 / 4;
            self.is_caught_up(leadership, *key) && self.has_answered(leadership, *key, lately)
        };
        let late = added.iter().copied().find(|key| !is_ready(key));
        let is_live = self.is_live(leadership, &next);
        let changes = next != *configuration || records_source;
        let is_asked = added.is_subset(&leadership.to_vote);
        if let State::Leader(leadership) = &mut self.state {
            leadership.to_vote = added;
        }
        if let Some(late) = late {
            // The caller tries again, and a learner's last answer is often too old only because it was not asked.
            if !is_asked {
                self.broadcast_round();
            }
            return Err(ChangeRefusal::NotCaughtUp(late));
        }
        if !is_live {
            return Err(ChangeRefusal::NoQuorum);
        }
        if let State::Leader(leadership) = &mut self.state {
            leadership.change = Some(id);
        }
        if changes {
            let source = agreed.recorded_source;
            self.append_as_leader(vec![Payload::Configuration(Box::new(next), source)]);
            self.advance_commit();
        }
        Ok(())
    }

    /// Takes the next step once the configuration in force is committed, whichever leader set it.
    pub(crate) fn advance_configuration(&mut self) {
        let State::Leader(leadership) = &self.state else {
            return;
        };
        let committed = self.commit_index >= self.log.configured_at();
        if !committed || self.commit_index < leadership.opened {
            return;
        }
        let configuration = self.configuration();
        if configuration.is_joint() {
            let next = configuration.leave_joint();
            let source = self.settings().recorded_source;
            self.append_as_leader(vec![Payload::Configuration(Box::new(next), source)]);
            self.advance_commit();
            // What the old voters have not confirmed waits for them no longer.
            self.answer_reads();
            return self.advance_configuration();
        }
        let stays = configuration.voters.contains_key(&self.me);
        if let State::Leader(leadership) = &mut self.state
            && let Some(id) = leadership.change.take()
        {
            self.emit(Effect::ChangeDone { id });
        }
        if !stays {
            self.step_down_without_vote();
        }
    }

    /// This leader saw a change through that left it without a vote. The others learn that it is
    /// committed, and one of them need not wait for an election.
    fn step_down_without_vote(&mut self) {
        self.broadcast_round();
        if let State::Leader(leadership) = &self.state
            && let Some(to) = self.successor(leadership)
        {
            let clock = leadership.clock(to);
            self.ask_to_take_over(to, clock, None);
        }
        self.become_follower();
    }
}
