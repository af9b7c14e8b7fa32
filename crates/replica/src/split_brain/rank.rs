//! Which of two clusters goes on. Both leaders rank by the same facts, but at different moments, so they may disagree
//! for a while: `handshake.rs` is safe all the same.

use std::cmp::Ordering;

use protocol::wire::{Formation, Hello, KeysReport, Report};
use raft::{NodeKey, Term};

use super::keys;

/// The term of a cluster's first leader, unless that has followed the clock.
const FIRST_TERM: Term = Term(2);

/// The place of our cluster beside another one, and why.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Rank {
    /// `Greater`: ours goes on. `Less`: the other one does. `Equal`: neither.
    order: Ordering,
    rule: Rule,
}

/// The rules, in the order in which they are tried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rule {
    /// Of two histories of a pair, one of which may lack writes, the one with the newer user keys.
    Keys,
    /// Of two histories of a pair, the one with the higher floor of tokens has taken over. Else the one that was a pair
    /// less often is an old image. Else an operator has yet to choose.
    Operator,
    /// A cluster without a leader makes no other one yield.
    Leaderless,
    Recovered,
    /// Intact nodes do not follow an old image, and it often knows fewer members than they do.
    Followers,
    /// Of two clusters of `elect` without keys, one may work at once, and the other would have to wait.
    MayWork,
    KnowsFounder,
    MustStay,
    Seniority,
    /// The smaller name of a founder. Two histories have one founder, so there it is the smaller node id of a leader.
    FounderName,
}

impl Rank {
    pub(super) const FIRST_BY_NAME: Rank = Rank {
        order: Ordering::Greater,
        rule: Rule::FounderName,
    };

    pub(super) fn is_first(self) -> bool {
        self.order.is_gt()
    }

    /// For two histories of a pair: whether ours is chosen, neither, or the other.
    pub(super) fn by_operator(self) -> Option<Ordering> {
        matches!(self.rule, Rule::Keys | Rule::Operator).then_some(self.order)
    }

    /// The same, if the user keys have decided.
    pub(super) fn by_keys(self) -> Option<Ordering> {
        (self.rule == Rule::Keys).then_some(self.order)
    }
}

/// The facts by which a cluster is ranked. Each side learns the other's from its hello.
#[derive(Clone, Default)]
pub(super) struct Credentials {
    pub(super) is_led: bool,
    pub(super) keys: Option<KeysReport>,
    pub(super) pair_token_floor: Option<u64>,
    pub(super) pairings: Option<u64>,
    pub(super) is_recovered_from_other: bool,
    /// The other cluster's founder is a member of this one that came back with an empty disk.
    pub(super) knows_founder: bool,
    /// The cluster was told its voters, or holds keys of users.
    pub(super) must_stay: bool,
    pub(super) may_work: Option<bool>,
    pub(super) members: u32,
    pub(super) active_members: u32,
    pub(super) term: Term,
    pub(super) has_first_leader: bool,
    pub(super) founder: Option<(String, NodeKey)>,
    pub(super) leader: Option<NodeKey>,
}

impl Credentials {
    /// The side of the cluster whose node `speaker` has sent this hello.
    pub(super) fn of_hello(
        ours: &Formation,
        theirs: &Formation,
        speaker: NodeKey,
        hello: &Hello,
        report: &Report,
    ) -> Credentials {
        let is_free_of_keys = hello
            .standing
            .is_some_and(|standing| standing.is_free_of_keys);
        Credentials {
            is_led: report.is_led,
            keys: report.keys,
            pair_token_floor: report.token_floor,
            pairings: report.pairings,
            is_recovered_from_other: theirs.is_recovered_from(ours),
            knows_founder: report.knows_founder,
            must_stay: !(theirs.is_auto() && is_free_of_keys),
            may_work: report.may_work,
            members: report.members,
            active_members: report.active_members,
            term: report.term,
            has_first_leader: report.has_first_leader,
            founder: theirs.founder(),
            leader: Some(speaker),
        }
    }

    /// Nothing for a cluster that still has its first leader: it has never come back from its disks.
    fn seniority(&self) -> u32 {
        match self.term > FIRST_TERM && !self.has_first_leader {
            true => self.members,
            false => 0,
        }
    }
}

/// The order of two histories by [`Rule::Operator`], if that applies.
fn order_in_pair(ours: &Credentials, theirs: &Credentials) -> Option<Ordering> {
    let by_floor = ours.pair_token_floor?.cmp(&theirs.pair_token_floor?);
    // Both nodes of a split pair hold all that was written before the second vote was given.
    let age = |of: &Credentials| Some((of.pairings?, of.members > 1));
    let by_age = age(ours)
        .zip(age(theirs))
        .map(|(ours, theirs)| ours.cmp(&theirs));
    let order = by_floor.then(by_age.unwrap_or(Ordering::Equal));
    // A history that has nothing to lose needs no operator: it can end by itself.
    (order.is_ne() || (ours.must_stay && theirs.must_stay)).then_some(order)
}

/// Ranks our cluster by the first rule that tells it from the other. `is_fork`: they are two histories of one cluster.
pub(super) fn rank(ours: &Credentials, theirs: &Credentials, is_fork: bool) -> Rank {
    if let (Some(ours), Some(theirs)) = (ours.keys, theirs.keys)
        && let Some(order) = keys::order(ours, theirs)
    {
        let rule = Rule::Keys;
        return Rank { order, rule };
    }
    if is_fork && let Some(order) = order_in_pair(ours, theirs) {
        let rule = Rule::Operator;
        return Rank { order, rule };
    }
    let only_if = |applies: bool, order: Ordering| if applies { order } else { Ordering::Equal };
    let followers = |of: &Credentials| (of.active_members, of.members);
    let by_name = match is_fork {
        true => theirs.leader.cmp(&ours.leader),
        false => theirs.founder.cmp(&ours.founder),
    };
    let by_work = match (ours.may_work, theirs.may_work) {
        _ if is_fork || ours.must_stay || theirs.must_stay => Ordering::Equal,
        (Some(ours), Some(theirs)) => ours.cmp(&theirs),
        _ => Ordering::Equal,
    };
    let rules = [
        (Rule::Leaderless, only_if(!theirs.is_led, Ordering::Greater)),
        (
            Rule::Recovered,
            ours.is_recovered_from_other
                .cmp(&theirs.is_recovered_from_other),
        ),
        (
            Rule::Followers,
            only_if(is_fork, followers(ours).cmp(&followers(theirs))),
        ),
        (Rule::MayWork, by_work),
        (
            Rule::KnowsFounder,
            ours.knows_founder.cmp(&theirs.knows_founder),
        ),
        (Rule::MustStay, ours.must_stay.cmp(&theirs.must_stay)),
        (Rule::Seniority, ours.seniority().cmp(&theirs.seniority())),
    ];
    let decisive = rules.into_iter().find(|(_, order)| order.is_ne());
    let (rule, order) = decisive.unwrap_or((Rule::FounderName, by_name));
    Rank { order, rule }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster(founder: u128) -> Credentials {
        Credentials {
            is_led: true,
            members: 3,
            pair_token_floor: Some(0),
            pairings: Some(0),
            founder: Some((format!("n{founder}"), NodeKey(founder))),
            leader: Some(NodeKey(founder)),
            ..Credentials::default()
        }
    }

    /// The losing side gains one advantage after the other, and wins by it.
    #[test]
    fn each_rule_overrides_all_later_ones() {
        type Gain = fn(&mut Credentials);
        let gains: [(Rule, Gain); 8] = [
            (Rule::FounderName, |_| ()),
            (Rule::Seniority, |of| of.term = Term(3)),
            (Rule::MustStay, |of| of.must_stay = true),
            (Rule::KnowsFounder, |of| of.knows_founder = true),
            (Rule::Followers, |of| of.active_members = 2),
            (Rule::Recovered, |of| of.is_recovered_from_other = true),
            (Rule::Operator, |of| of.pairings = Some(1)),
            (Rule::Operator, |of| of.pair_token_floor = Some(1)),
        ];
        let (mut one, mut other) = (cluster(1), cluster(2));
        for (rule, gain) in gains {
            gain(&mut one);
            let expected = [Ordering::Greater, Ordering::Less].map(|order| Rank { order, rule });
            assert_eq!(
                [rank(&one, &other, true), rank(&other, &one, true)],
                expected
            );
            std::mem::swap(&mut one, &mut other);
        }
    }

    #[test]
    fn clusters_with_keys_are_ranked_by_their_kind() {
        let [ours, mut theirs] = [1, 2].map(|founder| Credentials {
            must_stay: true,
            ..cluster(founder)
        });
        assert_eq!(
            rank(&ours, &theirs, true).by_operator(),
            Some(Ordering::Equal)
        );
        assert_eq!(rank(&ours, &theirs, false), Rank::FIRST_BY_NAME);
        theirs.is_led = false;
        let Rank { order, rule } = rank(&ours, &theirs, false);
        assert_eq!((order, rule), (Ordering::Greater, Rule::Leaderless));
    }
}
