//! Handles an operator's requests to change the members or the settings, and notices this node's own removal.
//!
//! A request names nodes. This file resolves the names to ids, and turns Raft's result into an answer.

use std::collections::BTreeSet;

use litemap::LiteMap;
use protocol::wire::{Answer, Change, LeaseChoice, MemberOperation};
use raft::{
    ChangeError, ChangeId, ChangeRefusal, ClientId, MemberChange, NodeKey, Refusal, RequestNumber,
};

use crate::context::{Context, Phase, Requester, WITNESS};
use crate::interface::{StopReason, TransferReason};
use crate::presence::{ActiveNode, OBSERVER, Standing};
use crate::roll_call::RollCall;
use crate::steering::{Action, Facts, Steering};

/// How many finished changes are remembered, to recognise their retries.
const MAX_ANSWERED: usize = 64;

/// Changes that are under way, and whether this node is a member.
#[derive(Default)]
pub(super) struct Membership {
    last_change: ChangeId,
    /// The request for each change, and the members that lose their vote by it.
    changes: LiteMap<ChangeId, (Requester, BTreeSet<NodeKey>)>,
    /// Changes that were made, by client and request: a retry is not a second change.
    answered: std::collections::VecDeque<(ClientId, RequestNumber)>,
    /// The node has been a member while this process ran, or was when it began.
    was_member: bool,
    /// Whether this node had a vote in the last committed configuration that included it.
    pub(super) was_voter: bool,
}

impl Steering {
    /// Proposes an operator's change of members or settings, or answers at once.
    pub(crate) fn on_change(
        &mut self,
        cx: &Context,
        facts: Facts,
        roll_call: &RollCall,
        requester: Requester,
        change: &Change,
        lease: Option<LeaseChoice>,
    ) -> Option<Action> {
        let request = (requester.client, requester.number);
        let mut under_way = self.membership.changes.values();
        if under_way.any(|(other, _)| (other.client, other.number) == request) {
            return None; // A retry waits for the first attempt.
        }
        let resolved = if self.membership.answered.contains(&request) {
            Err(cx.members_answer())
        } else {
            self.resolve(cx, facts, roll_call, change)
        };
        let members = match resolved {
            Ok(members) => members,
            Err(answer) => return Some(Action::Reply(requester, answer)),
        };
        let raft = cx.raft.as_ref();
        let settings = raft.and_then(|raft| change.settings_after(raft.settings(), lease));
        self.membership.last_change = self.membership.last_change.next();
        let id = self.membership.last_change;
        let leaves = |change: &MemberChange| match change {
            MemberChange::Demote(key) | MemberChange::Remove(key) => Some(*key),
            _ => None,
        };
        let leave: BTreeSet<NodeKey> = members.iter().filter_map(leaves).collect();
        self.note_stopping(cx, &requester, &leave);
        self.membership.changes.insert(id, (requester, leave));
        Some(Action::Consensus(raft::Input::Reconfigure {
            id,
            members,
            settings,
        }))
    }

    /// Resolves names to ids, and leaves out the steps that are already done.
    fn resolve(
        &self,
        cx: &Context,
        facts: Facts,
        roll_call: &RollCall,
        change: &Change,
    ) -> Result<Vec<MemberChange>, Answer> {
        let Some(raft) = &cx.raft else {
            return Err(Answer::NotYet("the cluster is not formed".to_owned()));
        };
        let configuration = raft.configuration();
        let mut steps = Vec::new();
        for operation in &change.members {
            match operation {
                MemberOperation::Add { who, witness } => {
                    let Some((key, name)) = online_node(cx, facts, roll_call, who)? else {
                        let why = format!(
                            "{who} is not there: run `mqraft join` on that machine, or start it with the cluster's name and key, and without --voters"
                        );
                        return Err(Answer::NotYet(why));
                    };
                    if configuration.is_member(key) && configuration.is_witness(key) != *witness {
                        let is = if *witness { "no witness" } else { "a witness" };
                        return Err(Answer::Refused(format!(
                            "{name} is a member already, and {is}: remove it and add it anew, with an empty data directory"
                        )));
                    }
                    if !configuration.is_member(key) {
                        let witness = *witness;
                        if is_started_as_witness(cx, key) != witness {
                            return Err(Answer::Refused(match witness {
                                true => format!(
                                    "{name} was not started as a witness: start it with `mqraft witness`"
                                ),
                                false => format!(
                                    "{name} was started as a witness: add it as one, or start it with `mqraft node`"
                                ),
                            }));
                        }
                        steps.extend(self.learner_to_displace(cx, key).map(MemberChange::Remove));
                        steps.push(MemberChange::AddLearner { key, name, witness });
                    }
                }
                MemberOperation::Promote(who) => {
                    let key =
                        find_member(cx, who, |key| configuration.learners.contains_key(&key))?;
                    match key {
                        Some(key) => steps.push(MemberChange::Promote(key)),
                        None if find_member(cx, who, |_| true)?.is_some() => {}
                        None => {
                            return Err(Answer::Refused(format!(
                                "there is no member {who}: add it first"
                            )));
                        }
                    }
                }
                MemberOperation::Demote(who) => {
                    let key = find_member(cx, who, |key| configuration.voters.contains_key(&key))?;
                    match key {
                        Some(key) => steps.push(MemberChange::Demote(key)),
                        None if find_member(cx, who, |_| true)?.is_some() => {}
                        None => return Err(Answer::Refused(format!("there is no member {who}"))),
                    }
                }
                MemberOperation::Remove(who) => {
                    if let Some(key) = find_member(cx, who, |_| true)? {
                        steps.push(MemberChange::Remove(key));
                    }
                }
            }
        }
        Ok(steps)
    }

    pub(crate) fn on_change_done(&mut self, cx: &mut Context, id: ChangeId) {
        let Some((requester, _)) = self.membership.changes.remove(&id) else {
            return;
        };
        if self.membership.answered.len() >= MAX_ANSWERED {
            self.membership.answered.pop_front();
        }
        self.membership
            .answered
            .push_back((requester.client, requester.number));
        cx.reply(&requester, cx.members_answer());
        cx.outdated.rank = true;
    }

    pub(crate) fn on_change_refused(
        &mut self,
        cx: &Context,
        id: ChangeId,
        refusal: ChangeRefusal,
    ) -> Vec<Action> {
        let Some((requester, mut leave)) = self.membership.changes.remove(&id) else {
            return Vec::new();
        };
        let mut actions = Vec::new();
        leave.extend(self.predecessor_that_stops(cx));
        let successor = self.best_successor_but(cx, &leave);
        let not_yet = |why: &str| Answer::NotYet(why.to_owned());
        let answer = match refusal {
            ChangeRefusal::NotLeader { leader } => cx.refusal(Refusal::NotLeader { leader }),
            // The next leader may complete or undo it, so this node cannot answer.
            ChangeRefusal::Deposed => return actions,
            ChangeRefusal::TooEarly => not_yet("the leader has just been elected"),
            ChangeRefusal::InProgress if !self.transfers.is_idle() => {
                not_yet("leadership is being transferred")
            }
            ChangeRefusal::InProgress => not_yet("another change is under way"),
            ChangeRefusal::NoQuorum => {
                not_yet("no majority of the voters, as they are or as they would be, is heard")
            }
            ChangeRefusal::NotCaughtUp(key) => {
                let name = cx.display_name(key);
                let follower = cx.raft.as_ref().and_then(|raft| raft.follower(key));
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
                    actions.extend(self.hand_over(to, TransferReason::Removal));
                    not_yet("the leader itself is to go and hands over first")
                }
            },
            ChangeRefusal::Invalid(error) => Answer::Refused(explain(cx, error)),
        };
        actions.push(Action::Reply(requester, answer));
        actions
    }

    /// Raft has started. A node that is a member by its log may have been removed since.
    pub(crate) fn on_started(&mut self, cx: &Context) {
        let me = cx.endpoint.key;
        let raft = cx.raft.as_ref();
        self.membership.was_member = raft.is_some_and(|raft| raft.configuration().is_member(me));
    }

    /// Returns a reason to stop if this node was removed, or was started as the wrong kind of member.
    ///
    /// A removed node waits until the removal is on its disk. Otherwise it would learn of it again after each restart,
    /// and stop again.
    pub(crate) fn check_membership(&mut self, cx: &mut Context) -> Option<StopReason> {
        let raft = cx.raft.as_ref()?;
        let me = cx.endpoint.key;
        let newest = raft.configuration();
        if newest.is_member(me) && newest.is_witness(me) != cx.witness {
            return Some(match cx.witness {
                true => StopReason::NoWitness,
                false => StopReason::Witness,
            });
        }
        // After a restart, a removed node replays the entries of its membership. Only the end of the log counts.
        let is_member = newest.is_member(me);
        let is_settled = raft.commit_index() >= raft.configuration_index();
        if is_member && is_settled {
            self.membership.was_member = true;
            self.membership.was_voter = newest.is_voter(me);
            return None;
        }
        let committed = raft.committed_configuration();
        let is_gone = committed.is_some_and(|committed| !committed.is_member(me));
        let is_here = committed.is_some_and(|committed| committed.is_member(me));
        let is_durable = raft.persisted_index() >= raft.configuration_index();
        // A node that catches up goes through old memberships and removals: only the last one is news.
        let is_news = !raft.is_behind();
        let removed = self.membership.was_member && !is_member && is_gone && is_durable && is_news;
        // An uncommitted entry that adds this node may be undone, which is no removal.
        self.membership.was_member |= is_member && is_here;
        if removed && self.was_displaced(cx, newest) {
            self.membership.was_member = false;
        } else if removed && cx.phase == Phase::Running {
            cx.outdated.rank = true;
            return Some(StopReason::Removed);
        }
        None
    }
}

/// Whether `who` means the node of this name and key.
fn refers_to(who: &str, name: &str, key: NodeKey) -> bool {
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

/// The one member that `who` names, among those for which `is_meant` holds.
fn find_member(
    cx: &Context,
    who: &str,
    is_meant: impl Fn(NodeKey) -> bool,
) -> Result<Option<NodeKey>, Answer> {
    let Some(raft) = &cx.raft else {
        return Ok(None);
    };
    let configuration = raft.configuration();
    let fits = |key: &NodeKey| {
        is_meant(*key)
            && configuration
                .name(*key)
                .is_some_and(|name| refers_to(who, name, *key))
    };
    let found: Vec<NodeKey> = configuration.all_members().filter(fits).collect();
    match found.as_slice() {
        [] => Ok(None),
        [key] => Ok(Some(*key)),
        several => {
            let name = who.split('#').next().unwrap_or(who);
            let all: Vec<String> = several.iter().map(|key| format!("{name}#{key}")).collect();
            Err(Answer::Refused(format!(
                "{who} is ambiguous: say {}",
                all.join(" or ")
            )))
        }
    }
}

/// The member that `who` names, preferring a voter. A node that has lost its disk shares its name with its former id.
pub(super) fn find_voter_or_member(cx: &Context, who: &str) -> Result<Option<NodeKey>, Answer> {
    let votes = |key| cx.is_voter(key);
    match find_member(cx, who, votes)? {
        Some(key) => Ok(Some(key)),
        None => find_member(cx, who, |_| true),
    }
}

fn is_started_as_witness(cx: &Context, key: NodeKey) -> bool {
    let node = cx.presence.active().find(|node| node.key == key);
    node.is_some_and(|node| node.role == WITNESS)
}

fn explain(cx: &Context, error: ChangeError) -> String {
    match error {
        ChangeError::Joint => "another change is under way".to_owned(),
        ChangeError::Twice(key) => format!("{} is named twice", cx.display_name(key)),
        ChangeError::Member(key) => {
            format!("{} is a member already", cx.display_name(key))
        }
        ChangeError::NotAMember(key) => format!("{} is no member", cx.display_name(key)),
        ChangeError::NotALearner(key) => format!("{} is no learner", cx.display_name(key)),
        ChangeError::NotAVoter(key) => format!("{} has no vote", cx.display_name(key)),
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

/// The online node that `who` names, whether or not it is a member.
fn online_node(
    cx: &Context,
    facts: Facts,
    roll_call: &RollCall,
    who: &str,
) -> Result<Option<(NodeKey, String)>, Answer> {
    let has_proved_alive = |node: &ActiveNode| match cx.presence.standing(&node.name) {
        Standing::There(proved, _) => proved.key == node.key,
        Standing::Doubtful | Standing::Gone => false,
    };
    let nodes = roll_call.active_nodes(cx, facts.can_work, cx.term());
    let found: Vec<&ActiveNode> = nodes
        .iter()
        .filter(|node| refers_to(who, node.name.as_str(), node.key))
        // An observer without a disk holds no log.
        .filter(|node| node.role != OBSERVER)
        // The agreed list may be that of a restored snapshot, or of a former leader.
        .filter(|node| cx.is_member(node.key) || has_proved_alive(node))
        .collect();
    match found.as_slice() {
        [] => Ok(None),
        [node] => Ok(Some((node.key, node.name.to_string()))),
        _ => Err(Answer::Refused(format!("{who} is ambiguous"))),
    }
}
