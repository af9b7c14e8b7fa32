//! Manages the cluster's membership and replicated settings.
//!
//! This file handles an operator's requests. It resolves node names to ids, proposes the change to
//! Raft, and turns the result into an answer.
//!
//! The leader also makes changes by itself. `growth.rs` assigns votes under `--auto`,
//! `autopilot.rs` replaces silent voters, and `roll_call.rs` maintains the list of online nodes.
//! `versions.rs` holds back operations that an older member would not understand.

pub(super) mod autopilot;
pub(super) mod growth;

pub(super) mod metric_votes;

use std::collections::{BTreeMap, BTreeSet};

use protocol::wire::{Answer, Change, LeaseChoice, MemberOperation};
use raft::{
    ChangeError, ChangeId, ChangeRefusal, ClientId, MemberChange, NodeKey, Refusal, RequestNumber,
};

use crate::context::{Phase, Requester, WITNESS};
use crate::interface::{StopReason, TransferReason};
use crate::presence::{ActiveNode, OBSERVER, Standing};
use crate::replica::Replica;

/// How many changes are remembered as answered.
const MAX_ANSWERED: usize = 64;

/// Changes that are under way, and whether this node is a member.
#[derive(Default)]
pub(super) struct Membership {
    last_change: ChangeId,
    /// The request for each change, and the members that lose their vote by it.
    changes: BTreeMap<ChangeId, (Requester, BTreeSet<NodeKey>)>,
    /// Changes that were made, by client and request: a retry is not a second change.
    answered: std::collections::VecDeque<(ClientId, RequestNumber)>,
    /// The node has been a member while this process ran, or was when it began.
    was_member: bool,
    /// It had a vote in the last committed configuration that it was a member of.
    was_voter: bool,
}

impl Replica {
    pub(super) fn on_change(
        &mut self,
        requester: Requester,
        change: &Change,
        lease: Option<LeaseChoice>,
    ) {
        let same = |other: &Requester| {
            (other.client, other.number) == (requester.client, requester.number)
        };
        if self
            .membership
            .changes
            .values()
            .any(|(other, _)| same(other))
        {
            return; // A retry of what is under way.
        }
        if self
            .membership
            .answered
            .contains(&(requester.client, requester.number))
        {
            return self.cx.reply(&requester, self.cx.members_answer());
        }
        if let Some(why) = self.cx.older_build() {
            return self.cx.reply(&requester, Answer::NotYet(why));
        }
        match self.resolve(change) {
            Err(why) => self.cx.reply(&requester, Answer::Refused(why)),
            Ok(Err(why)) => self.cx.reply(&requester, Answer::NotYet(why)),
            Ok(Ok(members)) => {
                let raft = self.cx.raft.as_ref();
                let settings = raft.and_then(|raft| change.settings_after(raft.settings(), lease));
                self.membership.last_change = self.membership.last_change.next();
                let id = self.membership.last_change;
                let leaves = |change: &MemberChange| match change {
                    MemberChange::Demote(key) | MemberChange::Remove(key) => Some(*key),
                    _ => None,
                };
                let leave: BTreeSet<NodeKey> = members.iter().filter_map(leaves).collect();
                self.note_farewell(&requester, &leave);
                self.membership.changes.insert(id, (requester, leave));
                self.consensus(raft::Input::Reconfigure {
                    id,
                    members,
                    settings,
                });
            }
        }
    }

    /// The steps by key, without those that are done already. The inner error may pass by itself.
    fn resolve(&self, change: &Change) -> Result<Result<Vec<MemberChange>, String>, String> {
        let Some(raft) = &self.cx.raft else {
            return Ok(Err("the cluster is not formed".to_owned()));
        };
        let configuration = raft.configuration();
        let mut steps = Vec::new();
        for operation in &change.members {
            match operation {
                MemberOperation::Add { who, witness } => {
                    let Some((key, name)) = self.present(who)? else {
                        let why = format!(
                            "{who} is not there: run `mqraft join` on that machine, or start it with the cluster's name and key, and without --voters"
                        );
                        return Ok(Err(why));
                    };
                    if configuration.is_member(key) && configuration.is_witness(key) != *witness {
                        let is = if *witness { "no witness" } else { "a witness" };
                        return Err(format!(
                            "{name} is a member already, and {is}: remove it and add it anew, with an empty data directory"
                        ));
                    }
                    if !configuration.is_member(key) {
                        if let Some(why) = self.cx.older_build_of(key) {
                            return Ok(Err(why));
                        }
                        let witness = *witness;
                        if self.is_started_as_witness(key) != witness {
                            return Err(match witness {
                                true => format!(
                                    "{name} was not started as a witness: start it with `mqraft witness`"
                                ),
                                false => format!(
                                    "{name} was started as a witness: add it as one, or start it with `mqraft node`"
                                ),
                            });
                        }
                        steps.extend(self.learner_to_displace(key).map(MemberChange::Remove));
                        steps.push(MemberChange::AddLearner { key, name, witness });
                    }
                }
                MemberOperation::Promote(who) => {
                    let key = self.member(who, |key| configuration.learners.contains_key(&key))?;
                    match key {
                        Some(key) => steps.push(MemberChange::Promote(key)),
                        None if self.member(who, |_| true)?.is_some() => {}
                        None => return Err(format!("there is no member {who}: add it first")),
                    }
                }
                MemberOperation::Demote(who) => {
                    let key = self.member(who, |key| configuration.voters.contains_key(&key))?;
                    match key {
                        Some(key) => steps.push(MemberChange::Demote(key)),
                        None if self.member(who, |_| true)?.is_some() => {}
                        None => return Err(format!("there is no member {who}")),
                    }
                }
                MemberOperation::Remove(who) => {
                    if let Some(key) = self.member(who, |_| true)? {
                        steps.push(MemberChange::Remove(key));
                    }
                }
            }
        }
        Ok(Ok(steps))
    }

    /// The one member that `who` names, among those for which `is_meant` holds.
    fn member(
        &self,
        who: &str,
        is_meant: impl Fn(NodeKey) -> bool,
    ) -> Result<Option<NodeKey>, String> {
        let Some(raft) = &self.cx.raft else {
            return Ok(None);
        };
        let configuration = raft.configuration();
        let fits = |key: &NodeKey| {
            is_meant(*key)
                && configuration
                    .name(*key)
                    .is_some_and(|name| is_called(who, name, *key))
        };
        let found: Vec<NodeKey> = configuration.all_members().filter(fits).collect();
        match found.as_slice() {
            [] => Ok(None),
            [key] => Ok(Some(*key)),
            several => {
                let name = who.split('#').next().unwrap_or(who);
                let all: Vec<String> = several.iter().map(|key| format!("{name}#{key}")).collect();
                Err(format!("{who} is ambiguous: say {}", all.join(" or ")))
            }
        }
    }

    /// The member that `who` names, a voter if there is one: where a node that lost its disk learns beside
    /// its former self, both have this name, and only one of them votes.
    pub(super) fn voter_or_member(&self, who: &str) -> Result<Option<NodeKey>, String> {
        let votes = |key| self.cx.is_voter(key);
        match self.member(who, votes)? {
            Some(key) => Ok(Some(key)),
            None => self.member(who, |_| true),
        }
    }

    /// A node that is there, whether or not it is a member.
    fn present(&self, who: &str) -> Result<Option<(NodeKey, String)>, String> {
        let has_proved_alive = |node: &ActiveNode| match self.cx.presence.standing(&node.name) {
            Standing::There(proved, _) => proved.key == node.key,
            Standing::Doubtful | Standing::Gone => false,
        };
        let nodes = self.active_nodes();
        let found: Vec<&ActiveNode> = nodes
            .iter()
            .filter(|node| is_called(who, node.name.as_str(), node.key))
            // An observer without a disk holds no log.
            .filter(|node| node.role != OBSERVER)
            // The agreed list may be that of a restored snapshot, or of a former leader.
            .filter(|node| self.cx.is_member(node.key) || has_proved_alive(node))
            .collect();
        match found.as_slice() {
            [] => Ok(None),
            [node] => Ok(Some((node.key, node.name.to_string()))),
            _ => Err(format!("{who} is ambiguous")),
        }
    }

    fn is_started_as_witness(&self, key: NodeKey) -> bool {
        let node = self.cx.presence.active().find(|node| node.key == key);
        node.is_some_and(|node| node.role == WITNESS)
    }

    pub(super) fn on_change_done(&mut self, id: ChangeId) {
        let Some((requester, _)) = self.membership.changes.remove(&id) else {
            return;
        };
        if self.membership.answered.len() >= MAX_ANSWERED {
            self.membership.answered.pop_front();
        }
        self.membership
            .answered
            .push_back((requester.client, requester.number));
        self.cx.reply(&requester, self.cx.members_answer());
        self.cx.outdated.rank = true;
    }

    pub(super) fn on_change_refused(&mut self, id: ChangeId, refusal: ChangeRefusal) {
        let Some((requester, mut leave)) = self.membership.changes.remove(&id) else {
            return;
        };
        leave.extend(self.predecessor_that_stops());
        let successor = self.best_successor_but(&leave);
        let not_yet = |why: &str| Answer::NotYet(why.to_owned());
        let answer = match refusal {
            ChangeRefusal::NotLeader { leader } => self.cx.refusal(Refusal::NotLeader { leader }),
            // The next leader may complete it, or undo it: this node cannot know, and does not answer.
            ChangeRefusal::Deposed => return,
            ChangeRefusal::TooEarly => not_yet("the leader has just been elected"),
            ChangeRefusal::InProgress if !self.transfers.is_idle() => {
                not_yet("leadership is being transferred")
            }
            ChangeRefusal::InProgress => not_yet("another change is under way"),
            ChangeRefusal::NoQuorum => {
                not_yet("no majority of the voters, as they are or as they would be, is heard")
            }
            ChangeRefusal::NotCaughtUp(key) => {
                let name = self.cx.display_name(key);
                let follower = self.cx.raft.as_ref().and_then(|raft| raft.follower(key));
                Answer::NotYet(match follower.is_some_and(|follower| follower.is_heard) {
                    true => format!("{name} is still being brought up to date"),
                    false => format!("{name} does not answer"),
                })
            }
            ChangeRefusal::Leader => match successor {
                None => not_yet(
                    "the leader itself is to go, and no other voter is there that could lead",
                ),
                Some(to) => {
                    self.hand_over(to, TransferReason::Removal);
                    not_yet("the leader itself is to go and hands over first")
                }
            },
            ChangeRefusal::Invalid(error) => Answer::Refused(self.explain(error)),
        };
        self.cx.reply(&requester, answer);
    }

    fn explain(&self, error: ChangeError) -> String {
        match error {
            ChangeError::Joint => "another change is under way".to_owned(),
            ChangeError::Twice(key) => format!("{} is named twice", self.cx.display_name(key)),
            ChangeError::Member(key) => {
                format!("{} is a member already", self.cx.display_name(key))
            }
            ChangeError::NotAMember(key) => format!("{} is no member", self.cx.display_name(key)),
            ChangeError::NotALearner(key) => format!("{} is no learner", self.cx.display_name(key)),
            ChangeError::NotAVoter(key) => format!("{} has no vote", self.cx.display_name(key)),
            ChangeError::NoVoters => "no voter would be left that can lead".to_owned(),
            ChangeError::TooMany => format!(
                "a cluster has at most {} voters and {} learners; a node that only reads can stay an observer",
                raft::Configuration::MAX_VOTERS,
                raft::Configuration::MAX_LEARNERS
            ),
            ChangeError::Settings => {
                "a lease lasts 10 ms to 10 min, and clocks drift less than 100,000 ppm".to_owned()
            }
        }
    }

    /// A node that begins with a log in which it is a member may have been removed since.
    pub(super) fn begin_membership(&mut self) {
        let me = self.cx.endpoint.key;
        let raft = self.cx.raft.as_ref();
        self.membership.was_member = raft.is_some_and(|raft| raft.configuration().is_member(me));
    }

    /// A member that the committed configuration no longer has stops, once its disk has that too: it may come
    /// back, without a vote as any node may, and would else learn and stop once more. That is the last of a
    /// step: what a leader that removed itself says to the others goes out before.
    pub(super) fn check_membership(&mut self) {
        let Some(raft) = &self.cx.raft else { return };
        let me = self.cx.endpoint.key;
        let newest = raft.configuration();
        if newest.is_member(me) && newest.is_witness(me) != self.cx.witness {
            return self.stop(match self.cx.witness {
                true => StopReason::NoWitness,
                false => StopReason::Witness,
            });
        }
        // A node that starts again after it was removed goes through the entries of its membership once more:
        // what counts is whether it is a member by the end of its log.
        let is_member = newest.is_member(me);
        let is_settled = raft.commit_index() >= raft.configuration_index();
        if is_member && is_settled {
            self.membership.was_member = true;
            self.membership.was_voter = newest.is_voter(me);
            return;
        }
        let committed = raft.committed_configuration();
        let is_gone = committed.is_some_and(|committed| !committed.is_member(me));
        let is_here = committed.is_some_and(|committed| committed.is_member(me));
        let is_durable = raft.persisted_index() >= raft.configuration_index();
        // A node that catches up goes through old memberships and removals: only the last one is news.
        let is_news = !raft.is_behind();
        let removed = self.membership.was_member && !is_member && is_gone && is_durable && is_news;
        // An entry that makes it a member and is not committed may be undone: that is no removal.
        self.membership.was_member |= is_member && is_here;
        if removed && self.was_displaced(newest) {
            self.membership.was_member = false;
        } else if removed && self.cx.phase == Phase::Running {
            self.cx.outdated.rank = true;
            self.stop(StopReason::Removed);
        }
    }
}

/// Whether `who` means the node of this name and key.
fn is_called(who: &str, name: &str, key: NodeKey) -> bool {
    match who.split_once('#') {
        None => who == name,
        Some((called, digits)) => {
            let hex = format!("{:032x}", key.0);
            (called.is_empty() || called == name)
                && !digits.is_empty()
                && (hex.starts_with(digits) || key.to_string() == digits)
        }
    }
}
