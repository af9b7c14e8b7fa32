//! Founding without a list of voters: `--auto`.
//!
//! Of the empty nodes that hear each other the one with the smallest name founds the cluster alone,
//! after it has listened for [`LISTEN`]; the others join it without a vote, and get one as
//! `steering/growth.rs` has it. Where a broker was not there for it before, it listens for [`LISTEN_LONG`]: the
//! broker may have just started, and the nodes of a cluster be about to connect again. No node founds while
//! there are signs of a cluster that may come back:
//!
//! - the broker or a disk shows a cluster that is stopped (`evidence.rs`);
//! - frames of a formed cluster are heard, or frames under another cluster key;
//! - the broker does not take what this node says, so that no other node would answer.
//!
//! A cluster without a leader and without keys of users is not joined but waited for. If half of its voters are back
//! with empty disks it can never decide again: then a new one is founded, and its remaining nodes join that.
//!
//! Two nodes that do not hear each other may both found. Each cluster is sound by itself, and when they
//! meet only one makes claims (`split_brain/handshake.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use litemap::LiteMap;
use protocol::channel::link::Link;
use protocol::map_of;
use protocol::name::Name;
use protocol::wire::{Formation, Hello, Holds};
use raft::{Index, NodeKey, Time};

use crate::formation::evidence::Awaits;
use crate::formation::{Heard, LISTEN, Lobby, SILENT, Step};
use crate::trouble::Trouble;

/// How long it listens after a connection was refused or lost: longer than the pause between two attempts of
/// any node to connect (5 s at most), and what a hello and its answer take after that.
const LISTEN_LONG: Duration = Duration::from_secs(8);

/// How long frames that were heard count as a sign: longer than any node takes between two of them while
/// it looks for its cluster.
const SIGN: Duration = Duration::from_secs(10);

/// How long a node that may found anew waits for a cluster that may be restarting, or reconnecting to the broker.
const WAIT_FOR_STOPPED: Duration = Duration::from_secs(5);

/// What a node that may found has heard of clusters that are there, or were.
#[derive(Default)]
pub(super) struct Signs {
    /// Since when it has listened for other nodes without a break.
    listens_since: Option<Time>,
    /// A connection with a broker was refused or lost.
    was_cut_off: bool,
    formed_at: Option<Time>,
    other_key_at: Option<Time>,
    /// The brokers that do not let this node say that it is there, and the topic.
    forbidden: LiteMap<Link, String>,
    only_joins: bool,
    /// A cluster that is stopped holds it up only for a while.
    refounds: bool,
    /// This process has already waited for the stopped cluster, as one of its nodes.
    has_given_up: bool,
    /// It has also made sure that no other cluster can lead, so it neither listens again nor lets another node found.
    has_listened: bool,
    awaited: Option<Awaited>,
    /// The record of the cluster that this node has decided to found, while the disk takes it.
    founds: Option<Formation>,
}

impl Signs {
    pub(super) fn new(only_joins: bool) -> Signs {
        Signs {
            only_joins,
            ..Signs::default()
        }
    }

    fn is_cluster_lost(&self) -> bool {
        self.awaited.as_ref().is_some_and(Awaited::is_lost)
    }
}

/// The voters of a cluster that is there, without a leader and without keys of users.
struct Awaited {
    voters: BTreeMap<NodeKey, String>,
    /// How far the log has come that names them: nodes that are behind name earlier voters.
    committed: Option<Index>,
    /// Those of them whose names were heard under another key.
    replaced: BTreeSet<NodeKey>,
    heard_at: Time,
}

impl Awaited {
    fn note(&mut self, name: &Name, key: NodeKey) {
        let voters = self.voters.iter();
        let former = voters.filter(|(former, voter)| *voter == name.as_str() && **former != key);
        self.replaced.extend(former.map(|(former, _)| *former));
    }

    fn is_lost(&self) -> bool {
        2 * self.replaced.len() >= self.voters.len()
    }
}

impl Lobby {
    /// With `refounds` it founds also beside a cluster that is stopped: `split_brain/refound.rs`.
    pub(crate) fn refounding(mut self, refounds: bool) -> Lobby {
        if let Some(signs) = &mut self.auto {
            signs.refounds = refounds;
        }
        self
    }

    pub(crate) fn set_cluster_given_up(&mut self) {
        if let Some(signs) = &mut self.auto {
            signs.has_given_up = true;
        }
    }

    pub(crate) fn set_has_listened(&mut self, has_listened: bool) {
        if let Some(signs) = &mut self.auto {
            signs.has_listened = has_listened && signs.has_given_up;
        }
    }

    /// How long a formed cluster counts as there after it was heard. Its nodes answer each hello, so where they may
    /// give it up, a few hellos without an answer show that they have.
    fn sign_time(&self) -> Duration {
        match self.auto.as_ref().is_some_and(|signs| signs.refounds) {
            true => self.listening_time(SILENT),
            false => SIGN,
        }
    }

    /// Whether it would found a cluster if nothing spoke against that.
    pub(crate) fn may_found(&self) -> bool {
        let signs = self.auto.as_ref();
        signs.is_some_and(|signs| !signs.only_joins || signs.is_cluster_lost())
    }

    /// Takes note of a hello. Whether it is of a cluster that this node waits for instead of joining it.
    pub(super) fn waits_for_voters(
        &mut self,
        from: &Name,
        key: NodeKey,
        hello: &Hello,
        now: Time,
    ) -> bool {
        let Some(signs) = self.auto.as_mut().filter(|_| self.holds == Holds::Nothing) else {
            return false;
        };
        let was_lost = signs.is_cluster_lost();
        let report = hello.report.as_deref();
        let report = report
            .filter(|report| !report.awaited.is_empty() && !report.awaited.contains_key(&self.key));
        if let Some(report) = report {
            let committed = report.committed.map(|mark| mark.position.index);
            match &mut signs.awaited {
                Some(known) if known.voters == report.awaited => {
                    (known.heard_at, known.committed) = (now, known.committed.max(committed));
                }
                // Of two that are equally far, the one that names fewer knows that the others do not matter.
                Some(known)
                    if (known.committed, report.awaited.len())
                        >= (committed, known.voters.len()) => {}
                _ => {
                    signs.awaited = Some(Awaited {
                        voters: report.awaited.clone(),
                        committed,
                        replaced: BTreeSet::new(),
                        heard_at: now,
                    });
                }
            }
        }
        if let Some(awaited) = &mut signs.awaited {
            awaited.note(&self.me, self.key);
            awaited.note(from, key);
        }
        if signs.is_cluster_lost() && !was_lost {
            // Another of its nodes may hold keys, and another empty node have a smaller name.
            signs.listens_since = None;
        }
        report.is_some()
    }

    /// Whether the node was started to found or join a cluster by itself.
    pub(crate) fn is_auto(&self) -> bool {
        self.auto.is_some()
    }

    /// The node was out of reach of every broker: what was said meanwhile was not heard.
    pub(crate) fn listen_anew(&mut self) {
        if let Some(signs) = &mut self.auto {
            signs.listens_since = None;
        }
    }

    /// A broker refused a connection, or lost it.
    pub(crate) fn on_cut_off(&mut self, link: Link) {
        if let Some(signs) = &mut self.auto {
            signs.was_cut_off = true;
            // The next session may have another certificate.
            signs.forbidden.remove(&link);
        }
    }

    /// A broker took no message on this topic, where the node says that it is there.
    pub(crate) fn on_forbidden(&mut self, link: Link, topic: String) {
        if let Some(signs) = &mut self.auto {
            signs.forbidden.insert(link, topic);
        }
    }

    /// A broker took that message. If it refused it before, other nodes can answer only from now on.
    pub(crate) fn on_allowed(&mut self, link: Link) {
        if let Some(signs) = &mut self.auto
            && signs.forbidden.remove(&link).is_some()
        {
            signs.listens_since = None;
        }
    }

    /// A frame of a formed cluster under our key.
    pub(crate) fn on_formed_frame(&mut self, now: Time) {
        if let Some(signs) = &mut self.auto {
            signs.formed_at = Some(now);
        }
    }

    /// A frame on our topics under another key.
    pub(crate) fn on_other_key(&mut self, now: Time) {
        if let Some(signs) = &mut self.auto {
            signs.other_key_at = Some(now);
        }
    }

    /// Founds the cluster, if that is for this node to do and nothing speaks against it.
    pub(super) fn advance_auto(&mut self, now: Time) -> Option<Step> {
        self.forget_silent(now);
        match self.holds.clone() {
            Holds::Nothing => {}
            // Promised before it was started so: the others count on it.
            Holds::Accepted(record) => return self.form(record),
            Holds::Formed(_) => return None,
        }
        let sign_time = self.sign_time();
        let signs = self.auto.as_mut()?;
        signs
            .awaited
            .take_if(|awaited| now.since(awaited.heard_at) >= sign_time);
        let since = *signs.listens_since.get_or_insert(now);
        let may_be_stopped = self.evidence.has_hint() && !signs.has_given_up;
        let listens = match signs.refounds {
            true if signs.was_cut_off || may_be_stopped => WAIT_FOR_STOPPED,
            false if signs.was_cut_off => LISTEN_LONG,
            _ => LISTEN,
        };
        let has_listened = signs.has_listened;
        if !has_listened && now < since + self.listening_time(listens) {
            return None;
        }
        if let Some(trouble) = self.obstacle(now).or_else(|| self.shared_key()) {
            // A cluster that is heard is not stopped: its answer is under way.
            if matches!(
                trouble,
                Trouble::Stopped { .. } | Trouble::KeysOffline { .. } | Trouble::KeysOnDisk { .. }
            ) && !self.awaits_voters()
                && self.is_formed_nearby(now)
            {
                return None;
            }
            return self.trouble(trouble);
        }
        self.last_trouble = None;
        if self.lacks_replicas {
            return None;
        }
        if self.witness || !self.may_found() {
            return None;
        }
        // Only a broadcast reaches a cluster that has no leader, and so sends nothing by itself. The round trip
        // of this node's status, for which the first one waits, may take a quarter of the time.
        let has_asked = now >= self.crowd.silent_until + self.listening_time(LISTEN) * 3 / 4;
        if !has_listened && (!has_asked || self.is_formed_nearby(now) || self.is_for_another()) {
            return None;
        }
        let voters = map_of([(self.key, self.me.to_string())]);
        let record = Formation::auto(voters, self.settings);
        self.auto.as_mut()?.founds = Some(record.clone());
        Some(Step::Save(Holds::Formed(record)))
    }

    /// The other nodes that were heard, and that may found a cluster too.
    pub(crate) fn rivals(&self) -> Vec<Name> {
        let heard = self
            .heard
            .iter()
            .filter(|(_, heard)| heard.hello.auto && !heard.hello.witness);
        heard.map(|(name, _)| name.clone()).collect()
    }

    /// What others are told of the disk. A decision to found is told at once: a slow disk takes longer than they listen.
    pub(super) fn told_holds(&self) -> Holds {
        match self.auto.as_ref().and_then(|signs| signs.founds.clone()) {
            Some(record) if self.holds == Holds::Nothing => Holds::Accepted(record),
            _ => self.holds.clone(),
        }
    }

    /// What an operator has to see to before a cluster may be founded.
    fn obstacle(&self, now: Time) -> Option<Trouble> {
        let signs = self.auto.as_ref()?;
        if let Some(topic) = signs.forbidden.values().next().cloned() {
            return Some(Trouble::Forbidden { topic });
        }
        if signs.other_key_at.is_some_and(|at| now.since(at) < SIGN) {
            return Some(Trouble::OtherKey);
        }
        let listed = self.heard.iter().find(|(_, heard)| {
            let Hello { voters, expect, .. } = &heard.hello;
            !voters.is_empty() || expect.is_some()
        });
        if let Some((other, _)) = listed {
            let other = other.clone();
            return Some(Trouble::Listed { other });
        }
        let is_empty = |node: &Name| {
            *node == self.me
                || self
                    .heard
                    .get(node)
                    .is_some_and(|it| it.hello.holds == Holds::Nothing)
        };
        let [keys, any_cluster] = [Awaits::Keys, Awaits::AnyCluster]
            .map(|awaits| self.evidence.obstacle(awaits, is_empty));
        let reported = self.heard.values().find(|it| !it.hello.keys_on.is_empty());
        let reported = reported.filter(|_| !self.evidence.is_given_up());
        let reported = reported.map(|it| Trouble::KeysOffline {
            nodes: it.hello.keys_on.clone(),
        });
        let [keys, any_cluster] = [keys, any_cluster].map(|it| it.or_else(|| reported.clone()));
        match &signs.awaited {
            // The nodes that are heard have no keys, which shows nothing about those that are off.
            Some(awaited) if keys.is_none() && !signs.has_listened => {
                let mut voters: Vec<String> = awaited.voters.values().cloned().collect();
                voters.sort();
                (!awaited.is_lost()).then_some(Trouble::Leaderless { voters })
            }
            _ if signs.refounds => keys,
            _ => any_cluster,
        }
    }

    /// Whether this node has long waited for another empty node, which may know of keys that this one has not heard of.
    pub(crate) fn awaits_founder(&self, now: Time) -> bool {
        let since = self.auto.as_ref().and_then(|signs| signs.listens_since);
        since.is_some_and(|since| now >= since + self.listening_time(LISTEN_LONG))
            && self.holds == Holds::Nothing
            && self.is_for_another()
            && !self.is_formed_nearby(now)
    }

    pub(super) fn awaits_voters(&self) -> bool {
        self.auto
            .as_ref()
            .is_some_and(|signs| signs.awaited.is_some())
    }

    /// Whether a formed cluster speaks that has not answered yet.
    fn is_formed_nearby(&self, now: Time) -> bool {
        let signs = self.auto.as_ref().filter(|signs| !signs.is_cluster_lost());
        let heard = signs.and_then(|signs| signs.formed_at);
        heard.is_some_and(|at| now.since(at) < self.sign_time())
    }

    /// Whether a node is there that has decided to found, or may found and has a smaller name.
    fn is_for_another(&self) -> bool {
        self.heard.iter().any(|(name, Heard { hello, .. })| {
            let is_first = *name < self.me || hello.holds != Holds::Nothing;
            is_first && hello.auto && !hello.witness
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::formation::Plan;
    use raft::Settings;

    fn named(who: &str) -> Name {
        Name::new(who).expect("a name")
    }

    fn lobby(me: &str) -> Lobby {
        let key = NodeKey(u128::from(me.as_bytes()[0]));
        Lobby::new(
            named(me),
            key,
            Plan::Auto,
            Settings::default(),
            false,
            Holds::Nothing,
        )
    }

    fn at(ms: u64) -> Time {
        Time(ms * 1_000)
    }

    fn hint(leader: &str) -> Option<crate::LeaderRecord> {
        crate::LeaderRecord::parse(format!(r#"{{"v":1,"leader":"{leader}"}}"#).as_bytes())
    }

    /// The trouble at `ms`, or whether it founds.
    fn advance(lobby: &mut Lobby, ms: u64) -> Result<bool, Trouble> {
        match lobby.on_time(at(ms)) {
            None => Ok(false),
            Some(Step::Save(Holds::Formed(record))) => {
                assert!(record.is_auto());
                assert_eq!(record.voters.len(), 1);
                Ok(true)
            }
            Some(Step::Save(_)) => panic!("an acceptance is of no use to a single voter"),
            Some(Step::Trouble(trouble)) => Err(trouble),
        }
    }

    #[test]
    fn a_node_listens_for_a_second_before_it_founds() {
        let mut a = lobby("a");
        assert_eq!(advance(&mut a, 100), Ok(false));
        assert_eq!(advance(&mut a, 900), Ok(false));
        a.listen_anew();
        assert_eq!(
            advance(&mut a, 1_100),
            Ok(false),
            "it was cut off meanwhile"
        );
        assert_eq!(advance(&mut a, 2_100), Ok(true));
    }

    #[test]
    fn an_unanswered_challenge_delays_the_founding() {
        let mut a = lobby("a");
        a.set_pace(Duration::ZERO, true);
        assert_eq!(advance(&mut a, 100), Ok(false));
        assert_eq!(advance(&mut a, 6_000), Ok(false));
        assert_eq!(advance(&mut a, 6_100), Ok(true));
    }

    /// As where the broker starts together with the nodes: a cluster may need some seconds to be back.
    #[test]
    fn a_node_that_was_refused_listens_for_longer() {
        let mut a = lobby("a");
        a.on_cut_off(Link::FIRST);
        assert_eq!(advance(&mut a, 100), Ok(false));
        assert_eq!(advance(&mut a, 8_000), Ok(false));
        assert_eq!(advance(&mut a, 8_100), Ok(true));
    }

    #[test]
    fn the_smallest_name_that_is_heard_founds() {
        let (a, mut b) = (lobby("a"), lobby("b"));
        assert_eq!(advance(&mut b, 0), Ok(false));
        b.on_hello(&named("c"), NodeKey(7), lobby("c").hello(true), at(900));
        b.on_hello(&named("a"), a.key, a.hello(true), at(900));
        assert_eq!(advance(&mut b, 1_500), Ok(false), "a is there");
        assert_eq!(advance(&mut b, 2_900), Ok(true), "a has gone silent");
    }

    #[test]
    fn a_node_whose_slow_disk_takes_its_record_is_left_to_found() {
        let (mut a, mut b) = (lobby("a"), lobby("b"));
        assert_eq!(advance(&mut b, 0), Ok(false));
        assert_eq!(advance(&mut b, 1_000), Ok(true));
        assert_eq!(advance(&mut a, 1_100), Ok(false));
        a.on_hello(&named("b"), b.key, b.hello(true), at(1_500));
        assert_eq!(advance(&mut a, 2_100), Ok(false));
    }

    #[test]
    fn frames_under_another_key_hold_it_up_for_ten_seconds() {
        let mut a = lobby("a");
        advance(&mut a, 0).expect("no trouble");
        a.on_other_key(at(500));
        assert_eq!(advance(&mut a, 1_000), Err(Trouble::OtherKey));
        assert_eq!(advance(&mut a, 10_000), Ok(false), "said once");
        assert_eq!(advance(&mut a, 10_500), Ok(true));
    }

    /// As with the certificate of another node: whichever cluster is there does not hear this one.
    #[test]
    fn a_node_that_may_not_speak_founds_nothing() {
        let mut a = lobby("a");
        advance(&mut a, 0).expect("no trouble");
        let topic = "raft/plant/nodes/a/status".to_owned();
        a.on_forbidden(Link::FIRST, topic.clone());
        let trouble = Trouble::Forbidden { topic };
        assert_eq!(advance(&mut a, 2_000), Err(trouble));
        assert_eq!(advance(&mut a, 20_000), Ok(false), "said once");
        let other = Link::new(1).expect("a second broker");
        a.on_cut_off(other);
        a.on_allowed(other);
        assert_eq!(advance(&mut a, 29_000), Ok(false), "the first forbids it");
        a.on_cut_off(Link::FIRST);
        assert_eq!(advance(&mut a, 30_000), Ok(true));
    }

    /// A leader that the broker remembers has a data directory somewhere, unless it was this very node
    /// and no other node was ever there.
    #[test]
    fn a_retained_leader_holds_it_up_until_it_is_cleared() {
        let topic = || "raft/plant/leader".to_owned();
        for (leader, has_company, founds) in
            [("b", false, false), ("a", true, false), ("a", false, true)]
        {
            let mut a = lobby("a");
            advance(&mut a, 0).expect("no trouble");
            a.evidence.on_hint(&topic(), hint(leader));
            if has_company {
                a.evidence.on_status(&named("b"), true);
            }
            let stopped = Trouble::Stopped {
                leader: leader.to_owned(),
                topic: topic(),
            };
            let expected = if founds { Ok(true) } else { Err(stopped) };
            assert_eq!(advance(&mut a, 1_000), expected, "{leader} {has_company}");
            a.evidence.on_hint(&topic(), None);
            assert_eq!(advance(&mut a, 2_000), Ok(true));
        }
    }

    /// Both nodes of a cluster have lost their disks: which of them starts first makes no difference.
    #[test]
    fn a_node_that_begins_anew_is_no_company_any_more() {
        let mut a = lobby("a");
        advance(&mut a, 0).expect("no trouble");
        a.evidence.on_hint("raft/plant/leader", hint("a"));
        a.evidence.on_status(&named("b"), true);
        assert!(matches!(
            advance(&mut a, 1_000),
            Err(Trouble::Stopped { .. })
        ));
        a.evidence.on_status(&named("b"), false);
        assert_eq!(advance(&mut a, 2_000), Ok(true));
    }
}
