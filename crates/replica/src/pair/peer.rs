//! Which member is the peer. Four questions need different answers:
//!
//! | function | asks | a learner counts | beside a third member without a vote |
//! |---|---|---|---|
//! | [`tiebreak_peer`] | With whom is an epoch agreed? | if this node votes alone and they share a tiebreaker | applies |
//! | [`rivals`] | Who may take over by time? | always, and there may be several | applies |
//! | [`needed_peer`] | Whose lost disk lets this node go on? | never | applies only while that member is online, since it may hold the log |
//! | [`missing_peer`] | Whom may an operator declare off? | never | applies, also during a change to or from three voters |

use raft::{Configuration, NodeKey};

/// The other voter, or beside a sole voter the learner that is to vote. `rank` orders the learners, and is `None` for
/// one that cannot be the peer.
pub(super) fn tiebreak_peer<R: Ord>(
    configuration: &Configuration,
    me: NodeKey,
    rank: impl Fn(NodeKey) -> Option<R>,
) -> Option<NodeKey> {
    let mut others = configuration.all_voters().filter(|key| *key != me);
    let peer = match (others.next(), others.next()) {
        (Some(voter), None) => voter,
        (Some(_), Some(_)) => return None,
        (None, _) => {
            let learners = configuration.learners.keys();
            let (_, best) = learners.filter_map(|key| Some((rank(*key)?, *key))).max()?;
            best
        }
    };
    (configuration.is_member(me) && !configuration.is_witness(peer)).then_some(peer)
}

/// The members that may take over from `me`. There are none beside a third voter or a witness with a vote.
pub(super) fn rivals(
    configuration: &Configuration,
    me: NodeKey,
) -> impl Iterator<Item = (NodeKey, &str)> {
    let is_pair = configuration.is_member(me)
        && configuration.all_voters().count() <= 2
        && !configuration
            .all_voters()
            .any(|key| configuration.is_witness(key));
    let members = configuration.all_members().filter(move |_| is_pair);
    members
        .filter(|key| !configuration.is_witness(*key))
        .filter_map(|key| Some((key, configuration.name(key)?)))
        .filter(move |(_, member)| Some(*member) != configuration.name(me))
}

/// The only other voter, without which `me` cannot lead, if `is_heard` holds for the members on all other machines.
pub(crate) fn needed_peer(
    configuration: &Configuration,
    me: NodeKey,
    is_heard: impl Fn(NodeKey, &str) -> bool,
) -> Option<(NodeKey, &str)> {
    let key = configuration.all_voters().find(|key| *key != me)?;
    let names = [configuration.name(me)?, configuration.name(key)?];
    let is_accounted_for = |member| {
        let name = configuration.name(member);
        name.is_some_and(|it| {
            names.contains(&it) || !configuration.is_voter(member) && is_heard(member, it)
        })
    };
    let is_pair = configuration.is_member(me) && configuration.all_members().all(is_accounted_for);
    is_pair.then_some((key, names[1]))
}

/// The only one of the `missing` voters, if the cluster has at most two before or after the present change.
pub(super) fn missing_peer<'a>(
    configuration: &Configuration,
    me: NodeKey,
    missing: &'a [String],
) -> Option<&'a String> {
    let halves = [configuration.voters.len(), configuration.outgoing.len()];
    let is_pair = halves.iter().any(|voters| (1..=2).contains(voters));
    match missing {
        [peer] if is_pair && configuration.is_member(me) => Some(peer),
        _ => None,
    }
}

/// Whether `me` is the only voter.
pub(crate) fn votes_alone(configuration: &Configuration, me: NodeKey) -> bool {
    configuration.all_voters().eq([me])
}
