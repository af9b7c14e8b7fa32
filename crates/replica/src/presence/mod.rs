//! Tracks which nodes are online.
//!
//! Each node publishes a retained "online" status (its *birth*) and registers an MQTT Last Will
//! that replaces it. Both are only hints. A birth outlives its node if the broker dies at the same
//! time, and the will of an old session can arrive after the birth of a new one. These rules make
//! up for that:
//!
//! - Every status names its process and session (`incarnation`, `epoch`), and is signed with the
//!   cluster key for this prefix and cluster. A status with a bad signature is counted and ignored.
//! - An "offline" status ends only the session that it names.
//! - A signature proves who wrote a status, but not when. We challenge a node that has not proved
//!   that it is alive (see `channel/peers.rs`), and every node after we reconnect. While we wait, a
//!   newly published birth counts as online and a retained one does not. After three unanswered
//!   challenges, the node is offline until it answers a later one.
//! - The birth of another process replaces an online one only once the new process has proved that
//!   it is alive, or the old one has ended. If the birth has long been unproved by then, it is
//!   treated as a replay and the node is offline.
//!
//! The leader challenges all nodes (`roll_call`). Most other nodes challenge
//! only those that claim to be voters, and take the rest from the replicated list (`agreed.rs`).

pub(crate) mod agreed;
mod node;
pub(crate) mod observer;
pub(crate) mod offers;
pub(crate) mod rush;
pub(crate) mod session_plan;
mod sessions;
mod status;
#[cfg(any(test, feature = "client"))]
pub(crate) mod survey;
pub(crate) mod window;

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use litemap::LiteMap;
use protocol::channel::keys::Incarnation;
use protocol::channel::link::Link;
use protocol::name::Name;
use raft::{NodeKey, SessionId, Time};

use crate::presence::agreed::AgreedNode;

pub use node::{ActiveNode, Interest, PresenceRole};
pub(crate) use offers::Offers;
use sessions::{Announcement, EndedProcess, SeenSession};
use status::STOPPED;
pub(crate) use status::{Claim, Condition, OBSERVER, Status};

/// How many nodes are tracked.
pub const MAX_NODES: usize = 65_536;

/// How often a suspected node is asked before it counts as gone.
const CHECKS: u32 = 3;

/// How long it has to answer.
const CHECK_INTERVAL: Duration = Duration::from_millis(1_000);

/// The same after a reconnect of ours: when the broker restarted all nodes connect anew, and pause up
/// to 5 s between two attempts.
const RECONNECT_INTERVAL: Duration = Duration::from_millis(2_000);

/// The longest time between two questions to a node that is gone: it may only have been out of reach.
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// A node is forgotten after so many questions.
const MAX_CHECKS: u32 = 24;

/// The shortest time between two searches for nodes to ask.
const CHECK_GAP: Duration = Duration::from_millis(50);

/// How many are asked at once, one by one.
const ASKED_AT_ONCE: usize = 256;

/// If there are more to ask than this, and more than half of all, all are asked by one message.
const ROLL_CALL: usize = 64;

/// How many nodes a second are to answer such a question: each waits for a moment of its own.
const ANSWERS_A_SECOND: u32 = 1_000;

/// The arrival, change or departure of a node.
#[derive(Clone, Debug, PartialEq)]
pub enum PresenceEvent {
    /// A node came online.
    Arrived(ActiveNode),
    /// A node's role, metric or tags changed.
    Changed(ActiveNode),
    /// A node went offline.
    Departed(ActiveNode),
}

impl PresenceEvent {
    /// Returns the node that the event is about.
    pub fn node(&self) -> &ActiveNode {
        match self {
            PresenceEvent::Arrived(node)
            | PresenceEvent::Changed(node)
            | PresenceEvent::Departed(node) => node,
        }
    }
}

/// All other nodes that claim to be online.
#[derive(Default)]
pub(crate) struct Presence {
    nodes: BTreeMap<Name, Tracked>,
    events: Vec<PresenceEvent>,
    /// Which nodes to ask, and when.
    checks: BTreeSet<(Time, Name)>,
    /// They are looked at no sooner than this.
    look_at: Time,
    /// Whose standing has changed since a leader last looked.
    touched: BTreeSet<Name>,
    /// The last sessions of nodes that have gone, until another is born under their name.
    ended: BTreeMap<Name, EndedProcess>,
    /// All nodes, tracked or not, were asked with this challenge, and may answer until then.
    open_call: Option<(u64, Time)>,
    /// How long a question and its answer take.
    link_time: Duration,
    pub(crate) rush: rush::Rush,
}

struct Tracked {
    said: Announcement,
    /// Counted as there.
    active: bool,
    /// It has proved that it lives since we were last cut off.
    proved: bool,
    /// This process has proved it at some time.
    was_proved: bool,
    check: Option<Check>,
    /// Another process was born, unproved, while this one is there.
    successor: Option<Announcement>,
    /// When the birth of `successor` came first.
    challenged_at: Time,
}

impl Tracked {
    fn of(claim: Claim) -> Tracked {
        Tracked {
            said: Announcement::of(claim),
            active: false,
            proved: false,
            was_proved: false,
            check: None,
            successor: None,
            challenged_at: Time(0),
        }
    }
}

impl Tracked {
    /// Another process claims this one's place.
    fn challenge(&mut self, claim: Claim, over: Link, now: Time) {
        let session = claim.session;
        let is_same = |successor: &Announcement| successor.claim.is_of_process(&claim);
        let successor = match self.successor.take().filter(is_same) {
            Some(successor) if successor.claim.is_newer_than(&claim) => successor,
            Some(successor) => Announcement { claim, ..successor },
            None => {
                self.challenged_at = now;
                Announcement::of(claim)
            }
        };
        self.successor.insert(successor).hear(session, over);
    }

    /// We no longer hear over this link, or over any.
    fn lose(&mut self, link: Option<Link>) {
        self.said.lose(link);
        if let Some(successor) = &mut self.successor {
            successor.lose(link);
        }
    }

    /// It did not answer.
    fn is_dead(&self) -> bool {
        let asked = self.check.as_ref().map_or(0, |check| check.asked);
        !self.active && asked > CHECKS
    }
}

struct Check {
    asked: u32,
    at: Time,
    interval: Duration,
    /// What an answer echoes: of the last question, and of the one before it.
    challenges: [Option<u64>; 2],
}

/// Which nodes are asked now.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Asks {
    /// These, one by one, and how often each was asked before.
    pub(crate) names: Vec<(Name, u32)>,
    /// All nodes instead, each to answer within this time.
    pub(crate) everyone: Option<Duration>,
}

/// What a leader knows of a node.
#[derive(Debug)]
pub(crate) enum Standing<'a> {
    /// It has proved that it lives.
    There(&'a ActiveNode, Incarnation),
    /// It is being asked, or was born and is yet to be asked.
    Doubtful,
    /// Its session ended, it did not answer, or no node has this name.
    Gone,
}

/// What a status means to the node that reads it.
#[derive(Debug, PartialEq)]
pub(crate) enum Meaning {
    /// Nothing beyond presence.
    Noted,
    /// This session ended, or so its will says.
    SessionEnded(SessionId),
}

/// What the reader of a claim knows beside it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Read {
    /// Which of our own links brought it.
    pub(crate) over: Link,
    /// The broker had kept it.
    pub(crate) retained: bool,
    /// Its process is known to live.
    pub(crate) proved: bool,
    /// It is for us to ask whether it lives.
    pub(crate) watched: bool,
}

impl Presence {
    /// A node that is asked gets at least this long for its answer.
    pub(crate) fn set_link_time(&mut self, link_time: Duration) {
        self.link_time = link_time;
    }

    /// All other nodes that are online, by name.
    pub(crate) fn active(&self) -> impl Iterator<Item = &ActiveNode> + Clone {
        self.nodes
            .values()
            .filter(|tracked| tracked.active)
            .map(|tracked| &tracked.said.claim.node)
    }

    pub(crate) fn get<N>(&self, name: &N) -> Option<&ActiveNode>
    where
        N: Ord + ?Sized,
        Name: Borrow<N>,
    {
        self.nodes
            .get(name)
            .filter(|tracked| tracked.active)
            .map(|tracked| &tracked.said.claim.node)
    }

    pub(crate) fn interest(&self, name: &Name) -> Interest {
        self.nodes
            .get(name)
            .map_or(Interest::Unknown, |it| it.said.claim.interest)
    }

    pub(crate) fn offers(&self, name: &Name) -> Option<&Offers> {
        self.nodes.get(name).map(|it| &it.said.claim.offers)
    }

    /// What is known of a node, for the leader, which writes it to the state.
    pub(crate) fn standing(&self, name: &Name) -> Standing<'_> {
        match self.nodes.get(name).filter(|tracked| tracked.active) {
            None => Standing::Gone,
            Some(tracked) if tracked.proved => {
                Standing::There(&tracked.said.claim.node, tracked.said.claim.incarnation)
            }
            Some(_) => Standing::Doubtful,
        }
    }

    /// Whether we have heard this process end, or it did not answer.
    pub(crate) fn reports_gone(&self, agreed: &AgreedNode) -> bool {
        let process = (agreed.key, agreed.incarnation);
        self.has_ended(&agreed.name, process)
            || self
                .nodes
                .get(&agreed.name)
                .is_some_and(|tracked| tracked.is_dead() && tracked.said.claim.process() == process)
    }

    fn has_ended(&self, name: &Name, process: (NodeKey, Incarnation)) -> bool {
        let end = self.ended.get(name);
        end.is_some_and(|end| end.process == process)
    }

    /// Whether this node is gone because it was stopped, rather than by a failure.
    pub(crate) fn was_stopped(&self, name: &str, key: NodeKey) -> bool {
        self.stopped_at(name, key).is_some()
    }

    /// When this node learned that another one was stopped.
    pub(crate) fn stopped_at(&self, name: &str, key: NodeKey) -> Option<Time> {
        let ended = self.ended.get(name)?;
        ended.stopped_at.filter(|_| ended.process.0 == key)
    }

    /// Whether this process has seen any status of a node with this name.
    pub(crate) fn knows(&self, name: &Name) -> bool {
        self.nodes.contains_key(name) || self.ended.contains_key(name)
    }

    /// The names of all tracked nodes.
    pub(crate) fn names(&self) -> impl Iterator<Item = &Name> {
        self.nodes.keys()
    }

    /// The events that have not been taken yet.
    pub(crate) fn pending_events(&self) -> &[PresenceEvent] {
        &self.events
    }

    pub(crate) fn take_events(&mut self) -> Vec<PresenceEvent> {
        std::mem::take(&mut self.events)
    }

    /// Whose standing has changed since the last call.
    pub(crate) fn take_touched(&mut self) -> BTreeSet<Name> {
        std::mem::take(&mut self.touched)
    }

    /// Takes a claim that arrived from the topic of another node.
    pub(crate) fn on_claim(&mut self, claim: Claim, read: Read, now: Time) -> Meaning {
        if claim.online {
            self.on_birth(claim, read, now);
            return Meaning::Noted;
        }
        let session = claim.session.id(claim.incarnation);
        self.on_end(&claim, now);
        Meaning::SessionEnded(session)
    }

    fn on_birth(&mut self, claim: Claim, read: Read, now: Time) {
        let name = claim.node.name.clone();
        let has_room = self.nodes.len() < MAX_NODES;
        let Read {
            over,
            mut retained,
            mut proved,
            watched,
        } = read;
        let session = claim.session;
        let known = self.nodes.get(&name).map(|it| &it.said);
        let is_new = known.is_none_or(|it| !it.claim.is_of_process(&claim) || it.is_new(session));
        // An observer is not subscribed to the statuses, so it adds little to the broker's load.
        if (is_new || retained) && claim.node.role != OBSERVER {
            self.rush.on_birth(&name, now);
        }
        if self.ended.get(&name).is_some_and(|end| end.covers(&claim)) {
            // It is late, or played back, or puts a false end right: a node that lives answers.
            (retained, proved) = (true, false);
        } else {
            self.ended.remove(&name);
        }
        match self.nodes.get_mut(&name) {
            Some(known) if known.said.claim.is_newer_than(&claim) => {
                // Its news are old, but that session was not known to be there.
                known.said.hear(session, over);
                return;
            }
            Some(known) if known.active && !known.said.claim.is_of_process(&claim) => {
                if !proved && watched {
                    known.challenge(claim, over, now);
                    return self.ask(&name, now);
                }
                self.replace(&name, claim);
            }
            Some(known) => {
                // A new session of a process that has proved itself before: as fresh as a frame.
                let same = known.said.claim.is_of_process(&claim) && known.was_proved;
                proved |= same && known.said.is_new(session);
                // As good as a frame: another session, which would have told its end, stands for it.
                retained &= !(same && known.proved && known.said.is_heard());
                self.replace(&name, claim);
            }
            None if has_room => {
                self.nodes.insert(name.clone(), Tracked::of(claim));
            }
            None => return,
        }
        if let Some(known) = self.nodes.get_mut(&name) {
            known.said.hear(session, over);
        }
        match (retained, proved) {
            // A node that has proved itself before may have died with the broker that kept this birth.
            (true, _) if watched => self.ask(&name, now),
            (true, _) => {}
            (false, true) => self.confirm(&name),
            (false, false) => self.arrive(&name, watched, now),
        }
    }

    /// Takes a newer claim of a known node.
    fn replace(&mut self, name: &Name, claim: Claim) {
        let Some(known) = self.nodes.get_mut(name) else {
            return;
        };
        let old = &known.said.claim;
        let changed = known.active
            && (old.node != claim.node
                || old.interest != claim.interest
                || old.offers != claim.offers);
        if known.said.claim.is_of_process(&claim) {
            known.said.claim = claim;
        } else {
            known.proved = false;
            known.was_proved = false;
            known.said = Announcement::of(claim);
        }
        self.replaced(name, changed);
    }

    /// Another process has taken a known node's place.
    fn succeed(&mut self, name: &Name, successor: Announcement) {
        let sessions = successor.sessions;
        self.replace(name, successor.claim);
        if let Some(known) = self.nodes.get_mut(name) {
            known.said.sessions = sessions;
        }
    }

    fn replaced(&mut self, name: &Name, changed: bool) {
        let Some(known) = self.nodes.get(name) else {
            return;
        };
        if changed {
            let node = known.said.claim.node.clone();
            self.events.push(PresenceEvent::Changed(node));
        }
        self.touched.insert(name.clone());
    }

    /// A session ended: its node is gone, unless a newer session has been born.
    fn on_end(&mut self, end: &Claim, now: Time) {
        let name = &end.node.name;
        let Some(known) = self.nodes.get_mut(name) else {
            return self.note_end(end, &LiteMap::new(), now);
        };
        known
            .successor
            .take_if(|successor| successor.ends_with(end));
        if !end.is_of_process(&known.said.claim) || known.said.is_later_than(end.session) {
            return;
        }
        let heard = known.said.end(end.session);
        if known.said.is_heard() {
            // It may live on in another session. If it ended with a broker that could not say so, it
            // will not answer.
            return self.ask(name, now + CHECK_INTERVAL);
        }
        if !heard && !end.ends(&known.said.claim) {
            return self.ask(name, now);
        }
        match known.successor.take() {
            // Which session it is in now was never heard: perhaps a later one.
            None if known.said.claim.is_adopted() => self.ask(name, now),
            None => {
                let sessions = std::mem::take(&mut known.said.sessions);
                self.remove(name);
                self.note_end(end, &sessions, now);
            }
            Some(successor) => {
                // A process that lives proves it as it joins.
                let is_silent = known.challenged_at + CHECKS * CHECK_INTERVAL <= now;
                if is_silent && std::mem::take(&mut known.active) {
                    let node = known.said.claim.node.clone();
                    self.events.push(PresenceEvent::Departed(node));
                }
                let sessions = std::mem::take(&mut known.said.sessions);
                self.succeed(name, successor);
                self.ask(name, now);
                // Whatever becomes of the successor: this process has ended.
                self.note_end(end, &sessions, now);
            }
        }
    }

    /// A process has ended with this session, having had those.
    fn note_end(&mut self, end: &Claim, sessions: &LiteMap<Link, SeenSession>, now: Time) {
        let name = &end.node.name;
        if self.ended.len() >= MAX_NODES && !self.ended.contains_key(name) {
            return;
        }
        let process = end.process();
        let is_same = |before: &EndedProcess| before.process == process;
        let before = self.ended.remove(name).filter(is_same);
        let mut ended = before.unwrap_or(EndedProcess {
            process,
            epochs: LiteMap::new(),
            stopped_at: None,
        });
        ended.stopped_at = ended
            .stopped_at
            .or((end.node.role == STOPPED).then_some(now));
        let heard = sessions.iter().map(|(link, heard)| (*link, heard.epoch));
        for (link, epoch) in heard.chain([(end.session.link, end.session.epoch)]) {
            let last = ended.epochs.entry(link).or_insert(epoch);
            *last = epoch.max(*last);
        }
        self.ended.insert(name.clone(), ended);
    }

    /// The cluster has agreed anew that this node is online, so the leader may know of a later session.
    ///
    /// The record may also have been on its way when the session ended. That is certain if the process has stopped, or if
    /// this node leads and so wrote the record itself.
    pub(crate) fn forget_end(&mut self, agreed: &AgreedNode, leads: bool) {
        let is_outdated = self.has_ended(&agreed.name, (agreed.key, agreed.incarnation))
            && (leads || self.was_stopped(agreed.name.as_str(), agreed.key));
        if !is_outdated {
            self.ended.remove(&agreed.name);
        }
    }

    /// The cluster has agreed that this process is gone, and it is not for us to ask. Should it be
    /// later, its kept birth counts for nothing until it answers.
    pub(crate) fn agreed_gone(&mut self, agreed: &AgreedNode) {
        let process = (agreed.key, agreed.incarnation);
        if let Some(tracked) = self.nodes.get_mut(&agreed.name)
            && tracked.said.claim.process() == process
        {
            (tracked.active, tracked.proved) = (false, false);
        }
    }

    /// A node was born just now; that it lives is still to be proved, unless it is known.
    fn arrive(&mut self, name: &Name, watched: bool, now: Time) {
        let Some(tracked) = self.nodes.get_mut(name) else {
            return;
        };
        let was_there = self::arrived(tracked, &mut self.events);
        self.touched.insert(name.clone());
        if !was_there && watched {
            // A node proves itself as it joins; one that only says that it is there waits to be asked.
            let at = match tracked.said.claim.node.role == OBSERVER {
                true => now,
                false => now + CHECK_INTERVAL,
            };
            self.ask(name, at);
        }
    }

    /// Something was said of a node that is not to be believed: if it is there, it can answer.
    pub(crate) fn suspect(&mut self, name: &Name, now: Time) {
        if self.nodes.get(name).is_some_and(|tracked| tracked.active) {
            self.ask(name, now);
        }
    }

    /// Challenges a node that counts as online, unless it has already proved that it is.
    pub(crate) fn verify(&mut self, name: &Name, now: Time) {
        if self.nodes.get(name).is_some_and(|tracked| !tracked.proved) {
            self.suspect(name, now);
        }
    }

    /// Asks a node to prove that it lives, from `at` on, unless it is being asked.
    fn ask(&mut self, name: &Name, at: Time) {
        let asked = self.nodes.get(name).is_some_and(|t| t.check.is_some());
        if !asked {
            self.check(name, Some(Check::from(at, CHECK_INTERVAL)));
        }
    }

    fn check(&mut self, name: &Name, check: Option<Check>) {
        let Some(tracked) = self.nodes.get_mut(name) else {
            return;
        };
        let at = check.as_ref().map(|check| check.at);
        if let Some(before) = std::mem::replace(&mut tracked.check, check) {
            self.checks.remove(&(before.at, name.clone()));
        }
        if let Some(at) = at {
            self.checks.insert((at, name.clone()));
        }
    }

    fn confirm(&mut self, name: &Name) {
        self.check(name, None);
        self.ended.remove(name);
        let Some(tracked) = self.nodes.get_mut(name) else {
            return;
        };
        let was_there = arrived(tracked, &mut self.events);
        tracked.was_proved = true;
        if !std::mem::replace(&mut tracked.proved, true) || !was_there {
            self.touched.insert(name.clone());
        }
    }

    fn remove(&mut self, name: &Name) {
        self.check(name, None);
        let Some(tracked) = self.nodes.remove(name) else {
            return;
        };
        self.touched.insert(name.clone());
        if tracked.active {
            self.events
                .push(PresenceEvent::Departed(tracked.said.claim.node));
        }
    }

    /// The process of that name has proved that it lives.
    pub(crate) fn on_admitted(&mut self, name: &Name, key: NodeKey, incarnation: Incarnation) {
        let proved = |claim: &Claim| claim.process() == (key, incarnation);
        let Some(tracked) = self.nodes.get_mut(name) else {
            return;
        };
        if let Some(successor) = tracked
            .successor
            .take_if(|successor| proved(&successor.claim))
        {
            self.succeed(name, successor);
            self.confirm(name);
        } else if proved(&tracked.said.claim) {
            self.confirm(name);
        }
    }

    /// Something fresh was heard of this process: no need to ask it.
    pub(crate) fn on_heard(&mut self, name: &Name, key: NodeKey, incarnation: Incarnation) {
        let tracked = self.nodes.get(name);
        let in_doubt = tracked.is_some_and(|tracked| {
            (tracked.check.is_some() || !tracked.proved)
                && tracked.said.claim.process() == (key, incarnation)
        });
        if in_doubt {
            self.confirm(name);
        }
    }

    /// Whether anything was heard of a node of this name, and is kept.
    pub(crate) fn tracks(&self, name: &Name) -> bool {
        self.nodes.contains_key(name)
    }

    /// Whether a node with this name and another id has announced itself.
    pub(crate) fn tracks_other_than(&self, name: &Name, key: NodeKey) -> bool {
        (self.nodes.get(name)).is_some_and(|it| it.said.claim.node.key != key)
    }

    /// All nodes are asked with this challenge, tracked or not.
    pub(crate) fn open_call(&mut self, challenge: u64, until: Time) {
        self.open_call = Some((challenge, until));
    }

    /// A process answered a roll call with its birth. False if this node did not ask with that challenge.
    pub(crate) fn on_answer(&mut self, claim: Claim, echo: u64, now: Time) -> bool {
        let name = claim.node.name.clone();
        // A farewell can overtake the last answer.
        if self.has_ended(&name, claim.process()) && self.was_stopped(name.as_str(), claim.node.key)
        {
            return true;
        }
        self.open_call = self.open_call.take_if(|(_, until)| now < *until);
        let answers_all = self
            .open_call
            .is_some_and(|(challenge, _)| challenge == echo);
        if answers_all && claim.online && !self.tracks(&name) && self.nodes.len() < MAX_NODES {
            self.nodes.insert(name.clone(), Tracked::of(claim));
            self.confirm(&name);
            return true;
        }
        let tracked = self.nodes.get_mut(&name);
        let check = tracked.as_ref().and_then(|tracked| tracked.check.as_ref());
        let fits = check.is_some_and(|check| check.challenges.contains(&Some(echo)));
        let Some(tracked) = tracked.filter(|_| fits && claim.online) else {
            return false;
        };
        let is_successor = |successor: &mut Announcement| successor.claim.is_of_process(&claim);
        if let Some(successor) = tracked.successor.take_if(is_successor) {
            self.succeed(&name, successor);
        }
        let tracked = &self.nodes[&name];
        if !tracked.said.claim.is_newer_than(&claim) {
            self.replace(&name, claim);
        }
        self.confirm(&name);
        true
    }

    /// This node was cut off and missed ends of sessions: after a while it asks the nodes that it watches.
    pub(crate) fn on_reconnected(&mut self, watched: impl Fn(&ActiveNode) -> bool, now: Time) {
        let at = now + CHECK_INTERVAL;
        self.checks.clear();
        for (name, tracked) in &mut self.nodes {
            tracked.proved = false;
            tracked.lose(None);
            let asks = watched(&tracked.said.claim.node);
            tracked.check = asks.then(|| Check::from(at, RECONNECT_INTERVAL));
            if asks {
                self.checks.insert((at, name.clone()));
            }
        }
    }

    /// This node is cut off from one of several brokers: after a while it asks the nodes that it watches and
    /// heard by that broker alone.
    pub(crate) fn on_link_lost(
        &mut self,
        link: Link,
        watched: impl Fn(&ActiveNode) -> bool,
        now: Time,
    ) {
        let lost = |tracked: &mut Tracked| {
            let was_heard = tracked.said.is_heard();
            tracked.lose(Some(link));
            was_heard && !tracked.said.is_heard() && watched(&tracked.said.claim.node)
        };
        let nodes = self.nodes.iter_mut();
        let lost = nodes.filter_map(|(name, tracked)| lost(tracked).then(|| name.clone()));
        for name in lost.collect::<Vec<Name>>() {
            self.ask(&name, now + CHECK_INTERVAL);
        }
    }

    /// Other nodes than before are for this one to watch.
    pub(crate) fn watch(&mut self, watched: impl Fn(&ActiveNode) -> bool, now: Time) {
        let names: Vec<Name> = self.nodes.keys().cloned().collect();
        for name in names {
            let tracked = &self.nodes[&name];
            match watched(&tracked.said.claim.node) {
                true if !tracked.proved || tracked.successor.is_some() => self.ask(&name, now),
                true => {}
                false => self.check(&name, None),
            }
        }
    }

    /// The cluster has agreed that this node is there. It counts until we have asked it in vain, or
    /// have heard that it ended.
    pub(crate) fn adopt(&mut self, agreed: &AgreedNode, now: Time) {
        let claim = Claim::adopted(agreed);
        let name = &agreed.name;
        let has_room = self.nodes.len() < MAX_NODES;
        if self.has_ended(name, claim.process()) {
            return;
        }
        match self.nodes.get_mut(name) {
            Some(known) if known.active => return,
            Some(known) if known.said.claim.is_of_process(&claim) => {
                if known.is_dead() {
                    return;
                }
            }
            Some(known) => {
                known.successor = Some(std::mem::replace(&mut known.said, Announcement::of(claim)));
                known.challenged_at = now;
            }
            None if has_room => {
                self.nodes.insert(name.clone(), Tracked::of(claim));
            }
            None => return,
        }
        if let Some(tracked) = self.nodes.get_mut(name) {
            arrived(tracked, &mut self.events);
            self.check(name, Some(Check::from(now, CHECK_INTERVAL)));
        }
    }

    /// Which nodes to ask now, for `challenge` as an answer; nodes that did not answer are given up.
    pub(crate) fn due(&mut self, challenge: u64, now: Time) -> Asks {
        let mut asks = Asks::default();
        if now < self.look_at {
            return asks;
        }
        let due = self.checks.iter().take_while(|(at, _)| *at <= now);
        let due: Vec<Name> = due.map(|(_, name)| name.clone()).collect();
        if due.is_empty() {
            return asks;
        }
        // Looking costs more the more there are: not for each of them alone.
        self.look_at = now + CHECK_GAP;
        if due.len() > ROLL_CALL && 2 * due.len() > self.nodes.len() {
            let all = u32::try_from(self.nodes.len()).unwrap_or(u32::MAX);
            asks.everyone = Some(Duration::from_secs(all.into()) / ANSWERS_A_SECOND);
        }
        let window = asks.everyone.unwrap_or_default();
        let at_once = match asks.everyone {
            Some(_) => due.len(),
            None => ASKED_AT_ONCE,
        };
        for name in due.into_iter().take(at_once) {
            if let Some(asked) = self.ask_again(&name, challenge, window, now)
                && asks.everyone.is_none()
            {
                asks.names.push((name, asked));
            }
        }
        asks
    }

    /// How often a node was asked before, if it is asked once more.
    fn ask_again(
        &mut self,
        name: &Name,
        challenge: u64,
        window: Duration,
        now: Time,
    ) -> Option<u32> {
        let tracked = self.nodes.get_mut(name)?;
        let mut check = tracked.check.take()?;
        self.checks.remove(&(check.at, name.clone()));
        if check.asked == CHECKS && std::mem::take(&mut tracked.active) {
            let node = tracked.said.claim.node.clone();
            self.events.push(PresenceEvent::Departed(node));
            self.touched.insert(name.clone());
            // The successor may be slow to prove that it lives: it is asked anew.
            tracked.proved = false;
            if let Some(successor) = tracked.successor.take() {
                let given_up = std::mem::replace(&mut tracked.said, successor);
                tracked.was_proved = false;
                check.asked = 0;
                // The cluster may still have it that this process is there.
                self.note_end(&given_up.claim, &given_up.sessions, now);
            }
        }
        let asked = check.asked;
        if asked >= MAX_CHECKS {
            // Without a leader the agreed list still has it, and would bring it back.
            let forgotten = self.nodes.get(name).map(|known| known.said.claim.clone())?;
            self.remove(name);
            self.note_end(&forgotten, &LiteMap::new(), now);
            return None;
        }
        let doublings = asked.saturating_sub(CHECKS).min(8);
        let interval = check.interval.max(self.link_time);
        let wait = interval.saturating_mul(1 << doublings);
        check.asked += 1;
        check.at = (now + wait.min(MAX_CHECK_INTERVAL) + window).max(self.rush.answered_at);
        check.challenges = [Some(challenge), check.challenges[0]];
        self.check(name, Some(check));
        Some(asked)
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        self.checks.first().map(|(at, _)| (*at).max(self.look_at))
    }
}

impl Check {
    fn from(at: Time, interval: Duration) -> Check {
        Check {
            asked: 0,
            at,
            interval,
            challenges: [None, None],
        }
    }
}

/// Counts a node as there; whether it was before.
fn arrived(tracked: &mut Tracked, events: &mut Vec<PresenceEvent>) -> bool {
    let was_there = std::mem::replace(&mut tracked.active, true);
    if !was_there {
        events.push(PresenceEvent::Arrived(tracked.said.claim.node.clone()));
    }
    was_there
}

#[cfg(test)]
mod tests;
