//! Which process speaks, and whether it is *now*: admission of other processes and the replay window.
//!
//! A seal proves which node wrote a frame, not when. A broker could keep frames and play them back to a
//! node that has restarted, so a sender's incarnation is admitted only once it has echoed an
//! unpredictable challenge of ours, made after we started. What it sent before that echo stays
//! refused, but for a few frames kept meanwhile; from then on a sliding window takes each sequence
//! number once.
//!
//! ```text
//! a (new)                               b
//!   │ ───── any frame ───────────────────►│  authentic, not yet admitted: kept, not obeyed
//!   │ ◄──── Handshake { challenge 17 } ───│
//!   │ ───── Handshake { echo 17, challenge 42 } ►│  a is admitted; what was kept is taken
//!   │ ◄──── Handshake { echo 42 } ────────│  b is admitted
//! ```
//!
//! A newly admitted incarnation ends the one before it: two processes that share a data directory
//! do not take turns. When they hear of each other one of them stops (`replica/src/duplicates.rs`), and
//! with the end of its session, or after a silence, the other may prove itself again.
//!
//! A kept frame may be an old one of the same process: nothing shows its age. Consensus and
//! formation bear that, as they bear a slow network; requests do not (a session may have been
//! forgotten meanwhile) and are not taken from among the kept.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use raft::{NodeKey, Time};

use crate::channel::frame::{Destination, FrameError, Header, Opener};
use crate::channel::keys::{ClusterId, Incarnation, KeyRing, Nonces};
use crate::channel::parts::LEAST_PACKET;
use crate::channel::window::Window;
use crate::name::Name;
use crate::wire::Answer;

/// How many other processes are known at once. Beyond it, those that were silent longest go
/// and have to be admitted again.
pub const MAX_PEERS: usize = 16_384;

/// How many are forgotten at once, since finding them means looking at all.
const MAX_GONE: usize = 1_024;

/// How many frames of a process are kept until it is admitted.
const MAX_KEPT: usize = 8;

/// The largest frame that is kept.
const MAX_KEPT_BYTES: usize = 16 << 10;

/// How many bytes are kept of all processes together.
pub const MAX_KEPT_TOTAL: usize = 8 << 20;

/// How many ended processes of a peer are remembered.
const MAX_ENDED: usize = 8;

/// How long an admitted process may be silent before one that it has displaced is challenged again. Its will may never come.
const DISPLACED_FOR: Duration = Duration::from_secs(10);

/// How often one peer is challenged.
const CHALLENGE_INTERVAL: Duration = Duration::from_millis(100);

/// The same while the broker is busy. Each further challenge would add an echo to the queue of a node that all challenge.
const BUSY_CHALLENGE_INTERVAL: Duration = Duration::from_secs(4);

/// How long after its last frame a process counts as speaking: two hellos.
const SPEAKS_FOR: Duration = Duration::from_secs(1);

/// How long a challenge stays the same; its echo is taken for up to twice as long.
const CHALLENGE_STRETCH: Duration = Duration::from_secs(10);

/// After how many frames a process is told again of a limit on the packets that reach us: the last word
/// of it may have been lost.
const TELL_AGAIN: u32 = 64;

/// After how long a process that has left, or was never admitted, is forgotten. Not sooner: until then the
/// echo that admitted it would do so again, and with it every frame that followed.
const FORGET_AFTER: Duration = CHALLENGE_STRETCH.saturating_mul(2);

/// After how long without a frame only what refuses the old ones is kept of a process.
const REST_AFTER: Duration = Duration::from_mins(1);

/// How often silent processes are looked for.
const LOOK_INTERVAL: Duration = Duration::from_secs(5);

/// The peers that this process has heard of, by node key.
#[derive(Default)]
pub struct Peers {
    peers: BTreeMap<NodeKey, Peer>,
    /// The node that was last admitted under a name.
    by_name: BTreeMap<Name, NodeKey>,
    /// The size of all frames that are kept.
    kept_bytes: usize,
    /// When silent processes are looked for next.
    look_at: Time,
    /// Answers may be in a long queue at the broker.
    pub is_busy: bool,
}

/// One other node.
struct Peer {
    name: Name,
    heard_at: Time,
    admitted: Option<Process>,
    candidate: Option<Box<Candidate>>,
    challenged_at: Option<Time>,
    /// Processes that were admitted once, the latest last.
    ended: VecDeque<Incarnation>,
}

/// One process whose frames are taken.
struct Process {
    incarnation: Incarnation,
    /// The newest frame version that it speaks, as it said when it was admitted.
    speaks: u8,
    /// The largest packet that reaches it.
    takes: u32,
    /// The lease that follows from its failover time.
    lease_ms: Option<u32>,
    tiebreaker: Option<u8>,
    /// What it was told last of the packets that reach us, and how many frames ago.
    told: (u32, u32),
    /// It said that it ends.
    is_leaving: bool,
    window: Window,
    openers: Openers,
}

/// A process that has yet to prove that it lives.
struct Candidate {
    incarnation: Incarnation,
    kept: VecDeque<(Header, Bytes)>,
    is_challenged: bool,
    openers: Openers,
}

/// The openers of one process: lobby and cluster, at most one for each.
#[derive(Default)]
struct Openers(Vec<(ClusterId, Opener)>);

/// What a process says to be admitted.
#[derive(Clone, Copy)]
pub(crate) struct Echo {
    pub(crate) echo: u64,
    /// The newest frame version that it speaks.
    pub(crate) speaks: u8,
    /// The largest packet that reaches it.
    pub(crate) takes: u32,
    /// The lease that follows from its failover time.
    pub(crate) lease_ms: Option<u32>,
    /// The number of its tiebreaker.
    pub(crate) tiebreaker: Option<u8>,
    /// The largest that reaches us, as we said to it.
    pub(crate) told: u32,
}

/// What came of an authentic frame.
pub(crate) enum Received {
    /// Fresh: to be obeyed.
    Fresh(Bytes),
    /// Kept until its sender is admitted; the body is shown for handshakes alone.
    Kept(Bytes),
    /// Seen before, or too old to tell.
    Replayed,
}

/// A frame's sender as the header has it, and its place in the topic.
#[derive(Clone, Copy)]
pub(crate) struct Envelope<'a> {
    pub(crate) header: &'a Header,
    pub(crate) from: &'a Name,
    pub(crate) to: Destination<'a>,
}

impl Peers {
    /// Checks a frame's seal and freshness.
    pub(crate) fn receive(
        &mut self,
        ring: &KeyRing,
        envelope: Envelope<'_>,
        payload: &Bytes,
        now: Time,
    ) -> Result<Received, FrameError> {
        let Envelope { header, from, to } = envelope;
        if let Some(peer) = self.peers.get_mut(&header.node_key)
            && let Some(process) = peer.process(header.incarnation)
        {
            // With several brokers each frame comes more than once: no need to open what would be refused.
            if !process.window.takes(header.sequence) {
                return Ok(Received::Replayed);
            }
            let body = process.openers.open(ring, header, from, to, payload)?;
            process.window.admit(header.sequence);
            peer.heard_at = now;
            return Ok(Received::Fresh(body));
        }
        if let Some(peer) = self.peers.get_mut(&header.node_key)
            && peer.ended.contains(&header.incarnation)
        {
            if now.since(peer.heard_at) < DISPLACED_FOR {
                return Ok(Received::Replayed);
            }
            peer.ended.retain(|it| *it != header.incarnation);
        }
        // Nothing is remembered of a sender that does not hold the key.
        let mut openers = Openers::default();
        let body = openers.open(ring, header, from, to, payload)?;
        self.make_room(header.node_key, now);
        let peer = self
            .peers
            .entry(header.node_key)
            .or_insert_with(|| Peer::new(from, now));
        peer.heard_at = now;
        let before = peer.kept_bytes();
        peer.keep(header, payload, openers, MAX_KEPT_TOTAL - self.kept_bytes);
        self.kept_bytes = self.kept_bytes - before + peer.kept_bytes();
        Ok(Received::Kept(body))
    }

    fn make_room(&mut self, key: NodeKey, now: Time) {
        if self.peers.len() < MAX_PEERS || self.peers.contains_key(&key) {
            return;
        }
        let heard = self.peers.iter().map(|(key, peer)| (peer.heard_at, *key));
        let mut silent: Vec<(Time, NodeKey)> = heard.collect();
        silent.select_nth_unstable(MAX_GONE);
        silent.truncate(MAX_GONE);
        silent.sort_unstable();
        for (n, (heard_at, key)) in silent.into_iter().enumerate() {
            // One has to go. The others stay as long as their echoes are good.
            if n == 0 || now.since(heard_at) >= FORGET_AFTER {
                self.forget(key);
            }
        }
    }

    fn forget(&mut self, key: NodeKey) {
        let Some(peer) = self.peers.remove(&key) else {
            return;
        };
        self.kept_bytes -= peer.kept_bytes();
        forget(&mut self.by_name, &peer.name, key);
    }

    /// Forgets processes that have left or were never admitted, and keeps less of silent ones. True if an
    /// admitted process was forgotten.
    pub fn on_time(&mut self, now: Time) -> bool {
        if now < self.look_at {
            return false;
        }
        self.look_at = now + LOOK_INTERVAL;
        let is_over = |peer: &Peer| {
            let stays = peer.admitted.as_ref().is_some_and(|it| !it.is_leaving);
            !stays && now.since(peer.heard_at) >= FORGET_AFTER
        };
        let over = self.peers.iter().filter(|(_, peer)| is_over(peer));
        let over: Vec<NodeKey> = over.map(|(key, _)| *key).collect();
        let admitted = over.iter().any(|key| self.incarnation(*key).is_some());
        over.into_iter().for_each(|key| self.forget(key));
        for peer in self.peers.values_mut() {
            if now.since(peer.heard_at) >= REST_AFTER {
                self.kept_bytes -= peer.kept_bytes();
                peer.rest();
            }
        }
        admitted
    }

    /// An admitted process says that it ends. What it sent before may still arrive.
    pub(crate) fn on_leaving(&mut self, key: NodeKey) {
        let peer = self.peers.get_mut(&key);
        if let Some(process) = peer.and_then(|peer| peer.admitted.as_mut()) {
            process.is_leaving = true;
        }
    }

    /// The challenge to send to a process that is not admitted, unless one went out just now.
    pub(crate) fn challenge(&mut self, nonces: &Nonces, key: NodeKey, now: Time) -> Option<u64> {
        let peer = self.peers.get_mut(&key)?;
        // A process that has restarted did not get its predecessor's challenge.
        let is_asked = peer.candidate.as_ref().is_some_and(|it| it.is_challenged);
        let interval = match self.is_busy && is_asked {
            true => BUSY_CHALLENGE_INTERVAL,
            false => CHALLENGE_INTERVAL,
        };
        if peer
            .challenged_at
            .is_some_and(|at| now.since(at) < interval)
        {
            return None;
        }
        peer.challenged_at = Some(now);
        if let Some(candidate) = &mut peer.candidate {
            candidate.is_challenged = true;
        }
        Some(nonces.challenge(key, peer.admitted(), stretch(now)))
    }

    /// Admits the process that echoed its challenge, and gives back what was kept of it.
    /// Empty where the echo does not fit.
    pub(crate) fn admit(
        &mut self,
        nonces: &Nonces,
        header: &Header,
        from: &Name,
        echo: Echo,
        now: Time,
    ) -> Vec<(Header, Bytes)> {
        let Echo {
            echo,
            speaks,
            takes,
            lease_ms,
            tiebreaker,
            told,
        } = echo;
        let key = header.node_key;
        let stretches = [stretch(now), stretch(now).saturating_sub(1)];
        // An echo that comes late, from a process that has died since, must not end the one that
        // followed it: a process that was challenged before its successor was admitted is challenged again.
        let admitted = self.incarnation(key);
        let fits = stretches
            .map(|stretch| nonces.challenge(key, admitted, stretch))
            .contains(&echo);
        let Some(peer) = self.peers.get_mut(&key).filter(|_| fits) else {
            return Vec::new();
        };
        let bytes = peer.kept_bytes();
        let is_it = |candidate: &mut Box<Candidate>| candidate.incarnation == header.incarnation;
        let Some(candidate) = peer.candidate.take_if(is_it) else {
            return Vec::new();
        };
        self.kept_bytes -= bytes;
        let Candidate {
            incarnation,
            kept,
            openers,
            ..
        } = *candidate;
        let window = Window::opened_by(header.sequence, kept.iter().map(|(kept, _)| kept.sequence));
        let process = Process {
            incarnation,
            speaks,
            takes: takes.max(LEAST_PACKET),
            lease_ms,
            tiebreaker,
            told: (told, 0),
            is_leaving: false,
            window,
            openers,
        };
        forget(&mut self.by_name, &peer.name, key);
        peer.name = from.clone();
        self.by_name.insert(from.clone(), key);
        if let Some(ended) = peer.admitted.replace(process) {
            peer.end(ended.incarnation);
        }
        kept.into()
    }

    /// The keys have changed: what was derived from them is derived again where it is needed, so that
    /// a key that is accepted no more opens nothing.
    pub(crate) fn forget_openers(&mut self) {
        for peer in self.peers.values_mut() {
            let admitted = peer.admitted.iter_mut().map(|process| &mut process.openers);
            let candidate = peer
                .candidate
                .iter_mut()
                .map(|process| &mut process.openers);
            admitted
                .chain(candidate)
                .for_each(|openers| openers.0.clear());
        }
    }

    /// The session of a process is said to have ended. If the process was admitted, those that it had
    /// displaced may prove themselves again: one of them may still run.
    pub fn on_end(&mut self, key: NodeKey, incarnation: Incarnation) {
        let peer = self.peers.get_mut(&key);
        if let Some(peer) = peer.filter(|peer| peer.admitted() == Some(incarnation)) {
            peer.ended.clear();
        }
    }

    /// Whether a process that was heard just now has yet to answer its challenge.
    pub fn is_admitting(&self, now: Time) -> bool {
        let speaks = |peer: &Peer| now.since(peer.heard_at) < SPEAKS_FOR;
        let mut peers = self.peers.values();
        peers.any(|peer| peer.candidate.is_some() && speaks(peer))
    }

    /// Whether no other process is known.
    pub fn is_empty(&self) -> bool {
        self.peers.is_empty()
    }

    /// Whether this very process is admitted.
    pub fn is_admitted(&self, key: NodeKey, incarnation: Incarnation) -> bool {
        self.incarnation(key) == Some(incarnation)
    }

    /// The admitted process of `key`.
    pub fn incarnation(&self, key: NodeKey) -> Option<Incarnation> {
        self.peers.get(&key)?.admitted()
    }

    /// The newest frame version that the admitted process of `key` speaks.
    pub fn speaks(&self, key: NodeKey) -> Option<u8> {
        let process = self.peers.get(&key)?.admitted.as_ref()?;
        Some(process.speaks)
    }

    /// Whether a process with this name is admitted.
    pub fn has_admitted(&self, name: &Name) -> bool {
        self.by_name.contains_key(name)
    }

    /// The largest packet that reaches the admitted process of `key`.
    pub fn takes(&self, key: NodeKey) -> Option<u32> {
        let process = self.peers.get(&key)?.admitted.as_ref()?;
        Some(process.takes)
    }

    /// The same for the process that was last admitted under this name.
    pub(crate) fn takes_as(&self, name: &Name) -> Option<u32> {
        self.takes(*self.by_name.get(name)?)
    }

    /// The lease that the admitted process of `key` asks for; nothing inside where it has no failover time.
    pub fn lease_ms(&self, key: NodeKey) -> Option<Option<u32>> {
        Some(self.peers.get(&key)?.admitted.as_ref()?.lease_ms)
    }

    /// The number of the tiebreaker that the admitted process of `key` has; nothing inside where it has none.
    pub fn tiebreaker(&self, key: NodeKey) -> Option<Option<u8>> {
        Some(self.peers.get(&key)?.admitted.as_ref()?.tiebreaker)
    }

    /// An admitted process says what reaches it.
    pub(crate) fn on_takes(&mut self, key: NodeKey, takes: u32) {
        let peer = self.peers.get_mut(&key);
        if let Some(process) = peer.and_then(|peer| peer.admitted.as_mut()) {
            process.takes = takes.max(LEAST_PACKET);
        }
    }

    /// Whether `name`, which gets a frame now, is to be told that packets of `takes` bytes reach us:
    /// it has heard something else, or may not have heard it. `is_least`: larger ones do not.
    pub(crate) fn is_to_be_told(&mut self, name: &Name, takes: u32, is_least: bool) -> bool {
        let peer = self
            .by_name
            .get(name)
            .and_then(|key| self.peers.get_mut(key));
        let Some(process) = peer.and_then(|peer| peer.admitted.as_mut()) else {
            return false;
        };
        let (told, ago) = process.told;
        let tell = told != takes || is_least && ago >= TELL_AGAIN;
        process.told = match tell {
            true => (takes, 0),
            false => (told, ago.saturating_add(1)),
        };
        tell
    }

    /// How many processes are known, and the bytes kept of them.
    pub fn sizes(&self) -> (usize, usize) {
        (self.peers.len(), self.kept_bytes)
    }

    /// Whether another process of this name, heard lately, may be doing what this one has denied. Any answer but that
    /// it does not lead is the leader's.
    pub fn has_namesake(&self, answer: &Answer, name: &Name, key: NodeKey) -> bool {
        let mut peers = self.peers.iter();
        matches!(answer, Answer::NotLeader(_))
            && peers.any(|(other, peer)| *other != key && peer.name == *name)
    }

    /// The name under which `key` was last admitted, or first heard.
    pub fn name(&self, key: NodeKey) -> Option<&Name> {
        self.peers.get(&key).map(|peer| &peer.name)
    }
}

fn forget(by_name: &mut BTreeMap<Name, NodeKey>, name: &Name, key: NodeKey) {
    if by_name.get(name) == Some(&key) {
        by_name.remove(name);
    }
}

impl Peer {
    fn new(name: &Name, now: Time) -> Peer {
        let name = name.clone();
        Peer {
            name,
            heard_at: now,
            admitted: None,
            candidate: None,
            challenged_at: None,
            ended: VecDeque::new(),
        }
    }

    fn admitted(&self) -> Option<Incarnation> {
        self.admitted.as_ref().map(|process| process.incarnation)
    }

    fn end(&mut self, incarnation: Incarnation) {
        if self.ended.len() == MAX_ENDED {
            self.ended.pop_front();
        }
        self.ended.push_back(incarnation);
    }

    /// Keeps only what tells the next frame from old ones; windows and keys are made anew with it.
    fn rest(&mut self) {
        self.candidate = None;
        if let Some(process) = &mut self.admitted {
            process.window.rest();
            process.openers = Openers::default();
        }
    }

    fn kept_bytes(&self) -> usize {
        let kept = self.candidate.iter().flat_map(|candidate| &candidate.kept);
        kept.map(|(_, payload)| payload.len()).sum()
    }

    fn process(&mut self, incarnation: Incarnation) -> Option<&mut Process> {
        self.admitted
            .as_mut()
            .filter(|process| process.incarnation == incarnation)
    }

    /// Keeps a frame of a process that is not admitted, where there is room for it.
    fn keep(&mut self, header: &Header, payload: &Bytes, openers: Openers, room: usize) {
        let other = |candidate: &mut Box<Candidate>| candidate.incarnation != header.incarnation;
        self.candidate.take_if(other);
        let candidate = self.candidate.get_or_insert_with(|| {
            Box::new(Candidate {
                incarnation: header.incarnation,
                kept: VecDeque::new(),
                is_challenged: false,
                openers,
            })
        });
        let kept = &mut candidate.kept;
        let twice = kept
            .iter()
            .any(|(kept, _)| kept.sequence == header.sequence);
        if twice || payload.len() > MAX_KEPT_BYTES.min(room) {
            return;
        }
        if kept.len() == MAX_KEPT {
            kept.pop_front();
        }
        kept.push_back((*header, payload.clone()));
    }
}

fn stretch(now: Time) -> u64 {
    now.0 / CHALLENGE_STRETCH.as_micros() as u64
}

impl Openers {
    fn open(
        &mut self,
        ring: &KeyRing,
        header: &Header,
        from: &Name,
        to: Destination<'_>,
        payload: &Bytes,
    ) -> Result<Bytes, FrameError> {
        let of_cluster = |(cluster, _): &(ClusterId, Opener)| *cluster == header.cluster;
        let known = self.0.iter().position(of_cluster);
        if let Some(opener) = known.map(|at| &self.0[at].1)
            && opener.fits(header)
        {
            match opener.open(header, from, to, payload) {
                // It may have gone over to the other key of the ring, which by chance has the same id.
                Err(FrameError::BadTag) if ring.find(header.key_id).nth(1).is_some() => {}
                result => return result,
            }
        }
        let (opener, body) = Opener::find(ring, header, from, to, payload)?;
        match known {
            Some(at) => self.0[at].1 = opener,
            None => {
                self.0.reserve_exact(1);
                self.0.push((header.cluster, opener));
            }
        }
        Ok(body)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One search makes room for many, but not at the cost of those that were heard lately.
    #[test]
    fn those_that_were_silent_longest_go_together() {
        let name = Name::new("a").unwrap();
        let left = |silent: usize| {
            let mut peers = Peers::default();
            let now = Time(0) + FORGET_AFTER;
            for n in 0..MAX_PEERS {
                let heard_at = if n < silent { Time(0) } else { now };
                let peer = Peer::new(&name, heard_at);
                peers.peers.insert(NodeKey(n as u128), peer);
            }
            peers.make_room(NodeKey(u128::MAX), now);
            let first = *peers.peers.keys().next().expect("some stay");
            (peers.sizes().0, first)
        };
        let after = |gone: usize| (MAX_PEERS - gone, NodeKey(gone as u128));
        assert_eq!(left(MAX_PEERS), after(MAX_GONE));
        assert_eq!(left(10), after(10));
        assert_eq!(left(0), after(1));
    }
}
