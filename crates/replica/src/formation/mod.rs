//! Creates a new cluster from nodes with empty disks.
//!
//! This is the only step that needs all voters online. A node with an empty disk neither votes nor
//! campaigns. It broadcasts hellos until it has heard from every configured voter, all of them are
//! empty, and all report the same node keys (the random ids of their data directories). They then
//! agree on a *record* that lists those keys:
//!
//! ```text
//! Nothing ──all voters hear the same keys──► Accepted(record) ──all voters accepted──► Formed
//!    └──────────── a formed cluster answers: join it, without a vote ───────────────────►┘
//! ```
//!
//! A node persists its acceptance before announcing it, and only ever accepts one record. Every
//! node in a record must accept it, so of two records that share a node, at most one can form a
//! cluster, whatever is wiped, restarted or delayed. The drawback is that if a voter loses its disk
//! after accepting and before the cluster is formed, the others wait for it for ever. They report
//! this and must be wiped too, which loses no data.
//!
//! With `--expect N`, the nodes choose the voters themselves and then follow the same steps
//! (`expect.rs`). With `--auto`, one node creates the cluster and the others join it (`auto.rs`).
//! `crowd.rs` decides when hellos are sent, and to which nodes.

mod auto;
pub(crate) mod crowd;
pub(crate) mod evidence;
mod expect;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use protocol::map_of;
use protocol::name::Name;
use protocol::wire::{Formation, Hello, Holds, name};
use raft::{NodeKey, Raft, Settings, Time};

use crate::trouble::Trouble;
use auto::Signs;
use expect::Choice;

/// How often an unformed node says hello if nothing changes.
const HELLO_INTERVAL: Duration = Duration::from_millis(500);

/// How long a node that would form a cluster alone listens before it does: two hellos.
const LISTEN: Duration = HELLO_INTERVAL.saturating_mul(2);

/// How many link times it listens at least: a hello, the challenge and its echo take one and a half, the other node may
/// have begun later, and the link was measured only once.
const LISTEN_LINK_TIMES: u32 = 4;

/// How much longer it listens while a process that it hears has not answered its challenge. That one's link may be much
/// slower than this node's.
const LISTEN_FOR_ANSWER: Duration = Duration::from_secs(5);

/// A node that says nothing for so long does not count: four hellos.
const SILENT: Duration = HELLO_INTERVAL.saturating_mul(4);

/// How soon news may follow a hello.
const HELLO_GAP: Duration = Duration::from_millis(20);

/// How many other names are remembered in the lobby.
const MAX_HEARD: usize = 1_024;

/// One node's view of the formation.
pub(crate) struct Lobby {
    me: Name,
    key: NodeKey,
    voters: Vec<Name>,
    /// Instead of a list: with how many of those that say the same the cluster is formed.
    expect: Option<u32>,
    /// Instead of both: what it has heard of other clusters.
    auto: Option<Signs>,
    settings: Settings,
    /// This node would be a witness.
    witness: bool,
    holds: Holds,
    heard: BTreeMap<Name, Heard>,
    /// Which voters we would choose, and since when.
    choice: Choice,
    crowd: crowd::Crowd,
    hello_at: Time,
    last_hello: Option<Time>,
    /// A single voter listens since then whether its cluster is there already.
    listens_since: Option<Time>,
    last_trouble: Option<Trouble>,
    pub(crate) evidence: evidence::Evidence,
    /// Too few replicas answer to back the leader of a new cluster.
    pub(crate) lacks_replicas: bool,
    /// How long a message to another node and its answer take.
    link_time: Duration,
    /// A process was heard that is not admitted yet, so what it says is unknown.
    is_admitting: bool,
}

struct Heard {
    key: NodeKey,
    hello: Hello,
    at: Time,
    /// Under this key it has named the same nodes since.
    since: Time,
}

/// With which nodes a node would form the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Plan {
    /// With these; an observer where it is not among them.
    Voters(Vec<Name>),
    /// With so many of the empty nodes that say the same number.
    Expect(u32),
    /// Alone, if no cluster is there and no node with a smaller name; else it joins.
    Auto,
    /// With none: it joins as with [`Plan::Auto`]. It founds a cluster only in the place of one that it hears, and that
    /// has lost its voters and holds no keys.
    Join,
}

impl Plan {
    /// Whether the node asks for a vote by itself.
    pub fn is_auto(&self) -> bool {
        matches!(self, Plan::Auto | Plan::Join)
    }
}

/// What formation asks for.
#[derive(Debug, PartialEq)]
pub(crate) enum Step {
    /// Make this durable, then call [`Lobby::saved`].
    Save(Holds),
    /// An operator has to look.
    Trouble(Trouble),
}

/// The voters by the log, or by the formation record while the log has none.
pub(crate) fn voters(
    raft: Option<&Raft>,
    formation: Option<&Formation>,
) -> BTreeMap<NodeKey, String> {
    let configuration = raft.map(Raft::configuration);
    let voters = configuration.into_iter().flat_map(|configuration| {
        let name = |key| Some((key, configuration.name(key)?.to_owned()));
        configuration.all_voters().filter_map(name)
    });
    let voters = map_of(voters);
    match formation {
        Some(formation) if voters.is_empty() => formation.voters.clone(),
        _ => voters,
    }
}

impl Lobby {
    pub(crate) fn new(
        me: Name,
        key: NodeKey,
        plan: Plan,
        settings: Settings,
        witness: bool,
        holds: Holds,
    ) -> Lobby {
        let auto = plan.is_auto().then(|| Signs::new(plan == Plan::Join));
        let (mut voters, expect) = match plan {
            Plan::Voters(voters) => (voters, None),
            Plan::Expect(expect) => (Vec::new(), Some(expect)),
            Plan::Auto | Plan::Join => (Vec::new(), None),
        };
        voters.sort();
        voters.dedup();
        Lobby {
            me,
            key,
            voters,
            expect,
            auto,
            settings,
            witness,
            holds,
            heard: BTreeMap::new(),
            choice: Choice::default(),
            crowd: crowd::Crowd::default(),
            hello_at: Time(0),
            last_hello: None,
            listens_since: None,
            last_trouble: None,
            evidence: evidence::Evidence::default(),
            lacks_replicas: false,
            link_time: Duration::ZERO,
            is_admitting: false,
        }
    }

    pub(crate) fn set_pace(&mut self, link_time: Duration, is_admitting: bool) {
        (self.link_time, self.is_admitting) = (link_time, is_admitting);
    }

    /// How long to listen before forming a cluster alone, where `least` is enough on a fast link.
    fn listening_time(&self, least: Duration) -> Duration {
        let time = least.max(LISTEN_LINK_TIMES * self.link_time);
        match self.is_admitting {
            true => time + LISTEN_FOR_ANSWER,
            false => time,
        }
    }

    fn forget_silent(&mut self, now: Time) {
        let silent = SILENT.max(2 * self.link_time);
        self.heard.retain(|_, heard| now.since(heard.at) < silent);
    }

    pub(crate) fn formation(&self) -> Option<&Formation> {
        match &self.holds {
            Holds::Formed(formation) => Some(formation),
            Holds::Nothing | Holds::Accepted(_) => None,
        }
    }

    /// The voters that this node waits for before the cluster can be formed.
    pub(crate) fn missing(&self) -> Vec<Name> {
        let absent = |name: &&Name| **name != self.me && !self.heard.contains_key(*name);
        self.voters.iter().filter(absent).cloned().collect()
    }

    /// What this node says of itself.
    pub(crate) fn hello(&self, question: bool) -> Hello {
        Hello {
            question,
            holds: self.told_holds(),
            voters: self.voters.iter().map(Name::to_string).collect(),
            settings: self.settings,
            heard: match self.expect {
                Some(_) => self.choice.nodes.clone(),
                None => self.empty_voters(),
            },
            expect: self.expect,
            witness: self.witness,
            auto: self.may_found(),
            standing: None,
            report: None,
            keys_on: (self.evidence).holders_to_announce(self.holds == Holds::Nothing),
        }
    }

    /// The keys of the voters that would be witnesses.
    fn witnesses(&self) -> BTreeSet<NodeKey> {
        let voters = self
            .heard
            .iter()
            .filter(|(name, _)| self.voters.contains(name));
        let witnesses = voters.filter(|(_, heard)| heard.hello.witness);
        let others = witnesses.map(|(_, heard)| heard.key);
        others.chain(self.witness.then_some(self.key)).collect()
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        self.formation().is_none().then_some(self.hello_at)
    }

    fn news(&mut self, now: Time) {
        let soonest = self.last_hello.map_or(now, |at| at + HELLO_GAP);
        self.hello_at = self.hello_at.min(soonest.max(now));
    }

    /// The keys of the voters that are empty or have accepted, ourselves among them.
    fn empty_voters(&self) -> BTreeMap<String, NodeKey> {
        let key_of = |name: &Name| match *name == self.me {
            true => Some(self.key),
            false => self.heard.get(name).map(|heard| heard.key),
        };
        let voters = self.voters.iter();
        map_of(voters.filter_map(|name| Some((name.to_string(), key_of(name)?))))
    }

    /// Takes another node's hello, which is known to be fresh.
    pub(crate) fn on_hello(
        &mut self,
        from: &Name,
        key: NodeKey,
        hello: Hello,
        now: Time,
    ) -> Option<Step> {
        let is_yielding = hello
            .report
            .as_ref()
            .is_some_and(|report| report.is_yielding);
        if (is_yielding && self.holds == Holds::Nothing)
            || self.waits_for_voters(from, key, &hello, now)
        {
            return None;
        }
        if let Holds::Formed(formation) = &hello.holds {
            // A record without voters cannot have been formed by any node.
            return self
                .meet(from, formation)
                .filter(|_| !formation.voters.is_empty());
        }
        if self.formation().is_some() {
            return None;
        }
        self.defer_to_founder(from, &hello, now);
        if !self.concerns(from, &hello) {
            self.settled_with(from);
            return None;
        }
        if self.heard.len() >= MAX_HEARD && !self.heard.contains_key(from) {
            return None;
        }
        let before = self.empty_voters();
        self.hear(from, key, hello, now);
        if before != self.empty_voters() {
            self.news(now);
        }
        match self.expect {
            Some(expect) => self.advance_expecting(expect, now),
            None => self.advance(from),
        }
    }

    /// Whether what an unformed node says bears on our own formation.
    fn concerns(&self, from: &Name, hello: &Hello) -> bool {
        match self.expect {
            Some(_) => hello.expect.is_some() || !hello.voters.is_empty(),
            None if self.is_auto() => {
                hello.auto || hello.expect.is_some() || !hello.voters.is_empty()
            }
            // A node that would choose its voters concerns all voters that were given a list.
            None => self.voters.contains(from) || (self.is_voter() && hello.expect.is_some()),
        }
    }

    /// Whether it was given a list of voters, and is none of them.
    pub(crate) fn observes(&self) -> bool {
        self.expect.is_none() && !self.is_auto() && !self.is_voter()
    }

    fn is_voter(&self) -> bool {
        self.voters.contains(&self.me)
    }

    fn hear(&mut self, from: &Name, key: NodeKey, hello: Hello, now: Time) {
        let before = self.heard.get(from);
        let same = before.filter(|h| h.key == key && h.hello.heard == hello.heard);
        let since = same.map_or(now, |before| before.since);
        let heard = Heard {
            key,
            hello,
            at: now,
            since,
        };
        self.heard.insert(from.clone(), heard);
    }

    /// A node of a formed cluster answered.
    fn meet(&mut self, from: &Name, formation: &Formation) -> Option<Step> {
        let knows_us = formation.voters.contains_key(&self.key);
        match &self.holds {
            // Nodes of another cluster are dealt with in `split_brain/`.
            Holds::Formed(_) => None,
            Holds::Nothing if knows_us => self.trouble(Trouble::OldDisk),
            // Where the records share a voter, it has accepted theirs, so ours can never be formed.
            Holds::Accepted(ours) if ours.is_disjoint(formation) => {
                self.trouble(Trouble::OtherCluster {
                    other: from.clone(),
                })
            }
            Holds::Nothing | Holds::Accepted(_) => {
                Some(Step::Save(Holds::Formed(formation.clone())))
            }
        }
    }

    /// Whether the voters have come so far that this node may go on.
    fn advance(&mut self, from: &Name) -> Option<Step> {
        if !self.is_voter() {
            return None;
        }
        match self.holds.clone() {
            Holds::Nothing => self.accept(from),
            Holds::Accepted(record) => self.form(record),
            Holds::Formed(_) => None,
        }
    }

    fn accept(&mut self, from: &Name) -> Option<Step> {
        if let Some(trouble) = self.disagreement(from).or_else(|| self.shared_key()) {
            return self.trouble(trouble);
        }
        self.settled_with(from);
        let keys = self.empty_voters();
        let all = keys.len() == self.voters.len();
        let others = || self.voters.iter().filter(|name| **name != self.me);
        let agreed =
            others().all(|name| self.heard.get(name).is_some_and(|h| h.hello.heard == keys));
        if !all || !agreed {
            return None;
        }
        let voters = map_of(keys.into_iter().map(|(name, key)| (key, name)));
        let record = Formation {
            voters,
            settings: self.settings,
            origin: None,
            witnesses: self.witnesses(),
        };
        if record.witnesses.len() == record.voters.len() {
            return self.trouble(Trouble::NobodyLeads);
        }
        let contradicts = others().find(|name| match &self.heard[*name].hello.holds {
            Holds::Accepted(theirs) => *theirs != record,
            Holds::Nothing | Holds::Formed(_) => false,
        });
        if let Some(other) = contradicts.cloned()
            && let Holds::Accepted(theirs) = &self.heard[&other].hello.holds
            && theirs.voters == record.voters
            && theirs.witnesses != record.witnesses
        {
            return self.trouble(Trouble::Witness { other });
        }
        contradicts
            .is_none()
            .then_some(Step::Save(Holds::Accepted(record)))
    }

    fn form(&mut self, record: Formation) -> Option<Step> {
        // Those of the record count, whatever this node was started with since.
        let others = record.voters.iter().filter(|(key, _)| **key != self.key);
        let mut all = true;
        for (key, voter) in others {
            let heard = name(voter).and_then(|voter| Some((self.heard.get(&voter)?, voter)));
            if let Some((heard, other)) = heard {
                if heard.key != *key {
                    return self.trouble(Trouble::LostVoter { other });
                }
                all &= heard.hello.holds == Holds::Accepted(record.clone());
            } else {
                all = false;
            }
        }
        all.then_some(Step::Save(Holds::Formed(record)))
    }

    /// Two voters with one key: they would count as one, and each would count for both.
    fn shared_key(&self) -> Option<Trouble> {
        let mut names = map_of([(self.key, &self.me)]);
        let others = self.heard.iter().filter(|(name, _)| **name != self.me);
        for (other, heard) in others {
            if let Some(one) = names.insert(heard.key, other).cloned() {
                let other = other.clone();
                return Some(Trouble::SharedKey { one, other });
            }
        }
        None
    }

    fn disagreement(&self, from: &Name) -> Option<Trouble> {
        let hello = &self.heard.get(from)?.hello;
        if hello.expect.is_some() {
            let other = from.clone();
            return Some(Trouble::Mixed { other });
        }
        let ours: Vec<String> = self.voters.iter().map(Name::to_string).collect();
        if hello.voters != ours {
            let (theirs, ours) = (hello.voters.join(","), ours.join(","));
            return Some(Trouble::Voters {
                other: from.clone(),
                theirs,
                ours,
            });
        }
        (hello.settings != self.settings).then(|| Trouble::Settings {
            other: from.clone(),
            theirs: hello.settings.lease_ms,
            ours: self.settings.lease_ms,
        })
    }

    /// What stands in the way of the formation, as it was last told.
    pub(crate) fn standing_trouble(&self) -> Option<&Trouble> {
        self.last_trouble.as_ref()
    }

    /// It was started differently, and is no longer.
    fn settled_with(&mut self, from: &Name) {
        self.last_trouble.take_if(|trouble| match trouble {
            Trouble::Voters { other, .. }
            | Trouble::Settings { other, .. }
            | Trouble::Mixed { other }
            | Trouble::Expect { other, .. } => other == from,
            _ => false,
        });
    }

    /// Sets the standing trouble, and returns it as a step if it is new.
    fn trouble(&mut self, trouble: Trouble) -> Option<Step> {
        if self.last_trouble.as_ref() == Some(&trouble) {
            return None;
        }
        self.last_trouble = Some(trouble.clone());
        Some(Step::Trouble(trouble))
    }

    /// What was to be saved is on disk: say so, and see whether more follows.
    pub(crate) fn saved(&mut self, holds: Holds, now: Time) -> Option<Step> {
        self.holds = holds;
        self.last_trouble = None;
        self.news(now);
        if let Some(expect) = self.expect {
            return self.advance_expecting(expect, now);
        }
        let next = self
            .voters
            .iter()
            .find(|name| self.heard.contains_key(*name))
            .cloned();
        match next {
            Some(name) => self.advance(&name),
            // A cluster of one voter waits for no other.
            None => self.alone(now),
        }
    }

    /// The steps of a cluster with a single voter. Its cluster may have grown since it was formed,
    /// and this be its founder without a disk: so it listens first whether another node answers.
    pub(crate) fn alone(&mut self, now: Time) -> Option<Step> {
        if self.voters != [self.me.clone()] {
            return None;
        }
        if self.witness {
            return self.trouble(Trouble::NobodyLeads);
        }
        let voters = map_of([(self.key, self.me.to_string())]);
        let record = Formation::new(voters, self.settings);
        match &self.holds {
            Holds::Nothing => {
                let since = *self.listens_since.get_or_insert(now);
                (now >= since + self.listening_time(LISTEN))
                    .then_some(Step::Save(Holds::Accepted(record)))
            }
            Holds::Accepted(accepted) if *accepted == record => {
                Some(Step::Save(Holds::Formed(record)))
            }
            // Promised to others before the list was cut: they count as well.
            Holds::Accepted(_) | Holds::Formed(_) => None,
        }
    }
}
