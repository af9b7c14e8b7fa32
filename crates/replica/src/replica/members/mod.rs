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
mod limits;
mod metric_updates;
pub(super) mod metric_votes;
pub(super) mod quorum;
pub(super) mod roll_call;
mod versions;
pub(super) mod voters;

use std::collections::{BTreeMap, BTreeSet};

use protocol::wire::{Answer, Change, LeaseChoice, Member, MemberOperation, Members};
use raft::{
    ChangeError, ChangeId, ChangeRefusal, ClientId, MemberChange, NodeKey, Refusal, RequestNumber,
};

use crate::interface::{StopReason, TransferReason};
use crate::presence::{ActiveNode, OBSERVER, Standing};
use crate::replica::serve::asked::Asked;
use crate::replica::status::WITNESS;
use crate::replica::{Phase, Replica};

/// How many changes are remembered as answered.
const MAX_ANSWERED: usize = 64;

/// Changes that are under way, and whether this node is a member.
#[derive(Default)]
pub(super) struct Membership {
    last_change: ChangeId,
    /// The request for each change, and the members that lose their vote by it.
    changes: BTreeMap<ChangeId, (Asked, BTreeSet<NodeKey>)>,
    /// Changes that were made, by client and request: a retry is not a second change.
    answered: std::collections::VecDeque<(ClientId, RequestNumber)>,
    /// The node has been a member while this process ran, or was when it began.
    was_member: bool,
    /// It had a vote in the last committed configuration that it was a member of.
    was_voter: bool,
    /// A member that is online may run an older build.
    pub(super) mixed: bool,
}

impl Membership {
    pub(super) fn new() -> Membership {
        Membership {
            mixed: true,
            ..Membership::default()
        }
    }
}

impl Replica {
    pub(super) fn on_change(&mut self, asked: Asked, change: &Change, lease: Option<LeaseChoice>) {
        let same = |other: &Asked| (other.client, other.number) == (asked.client, asked.number);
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
            .contains(&(asked.client, asked.number))
        {
            return self.reply(&asked, self.members_answer());
        }
        if let Some(why) = self.older_build() {
            return self.reply(&asked, Answer::NotYet(why));
        }
        match self.resolve(change) {
            Err(why) => self.reply(&asked, Answer::Refused(why)),
            Ok(Err(why)) => self.reply(&asked, Answer::NotYet(why)),
            Ok(Ok(members)) => {
                let raft = self.raft.as_ref();
                let settings = raft.and_then(|raft| change.settings_after(raft.settings(), lease));
                self.membership.last_change = self.membership.last_change.next();
                let id = self.membership.last_change;
                let leaves = |change: &MemberChange| match change {
                    MemberChange::Demote(key) | MemberChange::Remove(key) => Some(*key),
                    _ => None,
                };
                let leave: BTreeSet<NodeKey> = members.iter().filter_map(leaves).collect();
                self.note_farewell(&asked, &leave);
                self.membership.changes.insert(id, (asked, leave));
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
        let Some(raft) = &self.raft else {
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
                        if let Some(why) = self.older_build_of(key) {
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
        let Some(raft) = &self.raft else {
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
        let votes = |key| self.is_voter(key);
        match self.member(who, votes)? {
            Some(key) => Ok(Some(key)),
            None => self.member(who, |_| true),
        }
    }

    /// A node that is there, whether or not it is a member.
    fn present(&self, who: &str) -> Result<Option<(NodeKey, String)>, String> {
        let has_proved_alive = |node: &ActiveNode| match self.presence.standing(&node.name) {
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
            .filter(|node| self.is_member(node.key) || has_proved_alive(node))
            .collect();
        match found.as_slice() {
            [] => Ok(None),
            [node] => Ok(Some((node.key, node.name.to_string()))),
            _ => Err(format!("{who} is ambiguous")),
        }
    }

    fn is_started_as_witness(&self, key: NodeKey) -> bool {
        let node = self.presence.active().find(|node| node.key == key);
        node.is_some_and(|node| node.role == WITNESS)
    }

    pub(super) fn on_change_done(&mut self, id: ChangeId) {
        let Some((asked, _)) = self.membership.changes.remove(&id) else {
            return;
        };
        if self.membership.answered.len() >= MAX_ANSWERED {
            self.membership.answered.pop_front();
        }
        self.membership
            .answered
            .push_back((asked.client, asked.number));
        self.reply(&asked, self.members_answer());
        self.outdated.rank = true;
    }

    pub(super) fn on_change_refused(&mut self, id: ChangeId, refusal: ChangeRefusal) {
        let Some((asked, mut leave)) = self.membership.changes.remove(&id) else {
            return;
        };
        leave.extend(self.predecessor_that_stops());
        let successor = self.best_successor_but(&leave);
        let not_yet = |why: &str| Answer::NotYet(why.to_owned());
        let answer = match refusal {
            ChangeRefusal::NotLeader { leader } => self.refusal(Refusal::NotLeader { leader }),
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
                let name = self.called(key);
                let follower = self.raft.as_ref().and_then(|raft| raft.follower(key));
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
        self.reply(&asked, answer);
    }

    fn explain(&self, error: ChangeError) -> String {
        match error {
            ChangeError::Joint => "another change is under way".to_owned(),
            ChangeError::Twice(key) => format!("{} is named twice", self.called(key)),
            ChangeError::Member(key) => format!("{} is a member already", self.called(key)),
            ChangeError::NotAMember(key) => format!("{} is no member", self.called(key)),
            ChangeError::NotALearner(key) => format!("{} is no learner", self.called(key)),
            ChangeError::NotAVoter(key) => format!("{} has no vote", self.called(key)),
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

    pub(super) fn called(&self, key: NodeKey) -> String {
        self.name_of(key)
            .map_or_else(|| key.to_string(), |name| name.to_string())
    }

    pub(super) fn members_answer(&self) -> Answer {
        let raft = self.raft.as_ref();
        let source = raft.and_then(|raft| raft.settings().recorded_source);
        Answer::Members(self.members(), source)
    }

    /// The members of the cluster, as this node knows them.
    pub fn members(&self) -> Members {
        let Some(raft) = &self.raft else {
            return Members::default();
        };
        let configuration = raft.configuration();
        let member = |key: NodeKey| {
            let follower = raft.follower(key);
            let incoming = configuration.voters.contains_key(&key);
            let outgoing = configuration.outgoing.contains_key(&key);
            let name = configuration.name(key).unwrap_or_default();
            // One that was only just added, or under a leader that was, has had no time to answer.
            let is_new = follower.is_some_and(|follower| follower.match_index.0 == 0);
            let is_there = |node: &ActiveNode| node.key == key;
            let may_answer = is_new && self.presence.get(name).is_some_and(is_there);
            Member {
                name: name.to_owned(),
                key,
                voter: incoming || outgoing,
                witness: configuration.is_witness(key),
                leaving: outgoing && !incoming,
                heard: may_answer || follower.is_some_and(|follower| follower.is_heard),
                caught_up: follower.is_some_and(|follower| follower.is_caught_up),
                match_index: follower.map_or(0, |follower| follower.match_index.0),
            }
        };
        let mut members: Vec<Member> = configuration.all_members().map(member).collect();
        members.sort_by(|a, b| (&a.name, a.key).cmp(&(&b.name, b.key)));
        Members {
            members,
            settings: configuration.settings,
            index: raft.configuration_index().0,
            leader: self.leader().map_or(String::new(), |name| name.to_string()),
        }
    }

    /// A node that begins with a log in which it is a member may have been removed since.
    pub(super) fn begin_membership(&mut self) {
        let me = self.endpoint.key;
        let raft = self.raft.as_ref();
        self.membership.was_member = raft.is_some_and(|raft| raft.configuration().is_member(me));
    }

    /// A member that the committed configuration no longer has stops, once its disk has that too: it may come
    /// back, without a vote as any node may, and would else learn and stop once more. That is the last of a
    /// step: what a leader that removed itself says to the others goes out before.
    pub(super) fn check_membership(&mut self) {
        let Some(raft) = &self.raft else { return };
        let me = self.endpoint.key;
        let newest = raft.configuration();
        if newest.is_member(me) && newest.is_witness(me) != self.witness {
            return self.stop(match self.witness {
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
        } else if removed && self.phase == Phase::Running {
            self.outdated.rank = true;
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
