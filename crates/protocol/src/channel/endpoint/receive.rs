//! What an endpoint receives: it opens frames, refuses what is not fresh or not for it, and admits processes
//! that prove that they live.

use bytes::Bytes;
use raft::{NodeKey, Time};

use super::send::is_gathered;
use super::{Announced, Endpoint};
use crate::channel::frame::{Destination, FrameError, Header, OLDEST, Opener};
use crate::channel::keys::{ClusterId, Incarnation};
use crate::channel::parts::ANY_PACKET;
use crate::channel::peers::{Echo, Envelope, Received};
use crate::channel::refused::Refused;
use crate::name::{CLIENT_PREFIX, Name};
use crate::topic::Topic;
use crate::wire::{Body, Handshake, Holds, Part, Value, from_slice, several};

/// How many topics are remembered as they were read. Beyond it all are forgotten: a sender that publishes
/// under ever new names costs time, not memory.
const MAX_PARSED: usize = 1_024;

/// How many announcements of addresses may wait to be taken. Further ones are dropped, and repeated by their senders.
const MAX_ANNOUNCED: usize = 256;

/// How many echoes are withheld. Further challenges are dropped, and repeated by their senders.
const MAX_WITHHELD: usize = 1_024;

/// A frame that is authentic and fresh.
#[derive(Debug)]
pub struct Incoming {
    /// The sender's name.
    pub from: Name,
    /// The sender's permanent identity.
    pub key: NodeKey,
    /// The sender's process.
    pub incarnation: Incarnation,
    /// Whether the frame came through the lobby, and not the cluster.
    pub lobby: bool,
    /// The decoded message.
    pub body: Body,
}

/// What one frame brings.
#[derive(Debug, Default)]
pub struct Delivery {
    /// What was kept of its sender until this frame admitted it.
    pub(crate) kept: Vec<Incoming>,
    /// What the frame itself says.
    pub(crate) incoming: Option<Incoming>,
}

impl From<Incoming> for Delivery {
    fn from(incoming: Incoming) -> Delivery {
        Delivery {
            kept: Vec::new(),
            incoming: Some(incoming),
        }
    }
}

impl IntoIterator for Delivery {
    type Item = Incoming;
    type IntoIter = std::iter::Chain<std::vec::IntoIter<Incoming>, std::option::IntoIter<Incoming>>;

    fn into_iter(self) -> Self::IntoIter {
        self.kept.into_iter().chain(self.incoming)
    }
}

fn asks_for_votes(body: &Body) -> bool {
    use raft::message::Body::{RequestPreVote, RequestVote};
    matches!(body, Body::Consensus(it, _) if matches!(it.body, RequestPreVote(_) | RequestVote(_)))
}

impl Endpoint {
    /// The processes admitted since the last call.
    pub fn take_admitted(&mut self) -> Vec<(Name, NodeKey, Incarnation)> {
        std::mem::take(&mut self.admitted)
    }

    /// Takes the addresses that peers have announced since the last call.
    pub fn take_announced(&mut self) -> Vec<Announced> {
        std::mem::take(&mut self.announced)
    }

    /// Echoes only the challenges of clients until [`Endpoint::release_echoes`], so that no peer admits this process.
    ///
    /// A peer that admits a process stops listening to any other with the same node id.
    pub fn withhold_echoes(&mut self) {
        self.withheld.get_or_insert_default();
    }

    /// Sends the echoes that were withheld, and all later ones at once.
    pub fn release_echoes(&mut self) {
        for (name, challenge) in self.withheld.take().unwrap_or_default().into_values() {
            let answer = self.handshake(None, Some(challenge));
            self.send_in_lobby(&name, &answer);
        }
    }

    /// Reads a topic; `None` for any that is none of ours.
    pub fn parse(&mut self, topic: &str) -> Option<Topic> {
        if let Some(parsed) = self.parsed.get(topic) {
            return Some(parsed.clone());
        }
        let parsed = self.topics.parse(topic)?;
        if self.parsed.len() >= MAX_PARSED {
            self.parsed.clear();
        }
        self.parsed.insert(topic.into(), parsed.clone());
        Some(parsed)
    }

    /// Opens one received frame: what it says, and what was kept of its sender until now.
    pub fn receive(
        &mut self,
        topic: &Topic,
        payload: &Bytes,
        now: Time,
    ) -> Result<Delivery, Refused> {
        let (from, to) = match topic {
            Topic::Broadcast { from } => (from, Destination::All),
            Topic::Unicast { to, from } if *to == self.name => (from, Destination::One(to)),
            Topic::Unicast { .. } | Topic::Roll { .. } | Topic::Status { .. } => {
                return Err(Refused::Topic);
            }
        };
        let header = Header::parse(payload)?;
        let lobby = self.is_lobby(header.cluster)?;
        let ours = (header.node_key, header.incarnation) == (self.key, self.incarnation);
        if ours && *from == self.name {
            return self.own(payload, &header, lobby, to);
        }
        let to_all = matches!(to, Destination::All);
        if self.deaf_to_lobby && lobby && to_all {
            return Ok(Delivery::default());
        }
        let envelope = Envelope {
            header: &header,
            from,
            to,
        };
        match self.peers.receive(&self.ring, envelope, payload, now)? {
            Received::Replayed => Err(Refused::Replayed),
            Received::Fresh(bytes) => {
                // Read where they stand. Those whose frame came in parts are put together first, below.
                if let Some(bodies) = several(&bytes) {
                    return self.each_of(from, &header, lobby, bodies.into_iter());
                }
                let mut incoming = self.incoming(from, &header, lobby, &bytes)?;
                if let Body::Part(part) = incoming.body {
                    match self.put_together(from, &header, lobby, part)? {
                        Some(whole) => incoming = whole,
                        None => return Ok(Delivery::default()),
                    }
                }
                if let Body::Several(bodies) = &incoming.body {
                    let bodies = bodies.iter().map(|Value(body)| &body[..]);
                    return self.each_of(from, &header, lobby, bodies);
                }
                if to_all && self.is_for_others(&incoming.body) {
                    return Ok(Delivery::default());
                }
                self.hear_takes(&incoming);
                Ok(self.admit_or_deliver(incoming, &header, to, now))
            }
            Received::Kept(bytes) => {
                let incoming = self.incoming(from, &header, lobby, &bytes)?;
                let is_ignored = self.ignores_candidates && asks_for_votes(&incoming.body);
                if to_all && (is_ignored || self.is_for_others(&incoming.body)) {
                    return Ok(Delivery::default());
                }
                let delivery = self.admit_or_deliver(incoming, &header, to, now);
                if !self.peers.is_admitted(header.node_key, header.incarnation) {
                    let speaks_for_itself =
                        |i: &Incoming| matches!(i.body, Body::Probe | Body::Occupied(_));
                    let incoming = delivery.incoming.filter(speaks_for_itself);
                    // One of two processes with the same name is about to stop, and should not be admitted first.
                    if incoming.is_none() {
                        self.challenge(header.node_key, from, now);
                    }
                    let kept = Vec::new();
                    return Ok(Delivery { kept, incoming });
                }
                Ok(delivery)
            }
        }
    }

    /// Opens a roll call, or the answer to one. Their challenge makes them fresh, so they do not admit their
    /// sender, and nothing is kept of it. `None` for our own.
    pub fn receive_call(
        &self,
        topic: &Topic,
        payload: &Bytes,
    ) -> Result<Option<Incoming>, Refused> {
        let (from, to) = match topic {
            Topic::Roll { to: None, from } => (from, Destination::All),
            Topic::Roll { to: Some(to), from } if *to == self.name => (from, Destination::One(to)),
            _ => return Err(Refused::Topic),
        };
        let header = Header::parse(payload)?;
        if (header.node_key, header.incarnation) == (self.key, self.incarnation) {
            return Ok(None);
        }
        if !self.is_lobby(header.cluster)? {
            return Err(Refused::Misplaced);
        }
        let (_, bytes) = Opener::find(&self.ring, &header, from, to, payload)?;
        let incoming = self.incoming(from, &header, true, &bytes)?;
        Ok(Some(incoming))
    }

    /// Whether a frame claims to be a broadcast of another process in this endpoint's cluster.
    pub fn is_cluster_broadcast(&self, topic: &Topic, payload: &Bytes) -> bool {
        let is_of_peer = |header: Header| {
            Some(header.cluster) == self.cluster_id() && header.incarnation != self.incarnation
        };
        matches!(topic, Topic::Broadcast { .. }) && Header::parse(payload).is_ok_and(is_of_peer)
    }

    /// The sender of a frame of another cluster, if it holds our key. It may be long gone.
    pub fn foreign_sender(&self, topic: &Topic, payload: &Bytes) -> Option<(Name, NodeKey)> {
        let (from, _) = frame_ends(topic)?;
        let header = Header::parse(payload).ok()?;
        self.check_key(topic, payload).ok()?;
        // The broker may return the frame of `broadcast_as_stranger`.
        (header.incarnation != self.incarnation).then(|| (from.clone(), header.node_key))
    }

    /// Whether a frame was sealed under our key, of whatever cluster it is.
    pub fn check_key(&self, topic: &Topic, payload: &Bytes) -> Result<(), FrameError> {
        if let Some((from, to)) = frame_ends(topic) {
            let header = Header::parse(payload)?;
            Opener::find(&self.ring, &header, from, to, payload)?;
        }
        Ok(())
    }

    fn is_for_others(&self, body: &Body) -> bool {
        let Body::Hello(hello) = body else {
            return false;
        };
        self.observes || (self.defers_hellos && hello.holds == Holds::Nothing)
    }

    fn is_lobby(&self, cluster: ClusterId) -> Result<bool, FrameError> {
        match &self.formed {
            _ if cluster == self.lobby.0 => Ok(true),
            Some((formed, _)) if cluster == *formed => Ok(false),
            _ => Err(FrameError::ForeignCluster),
        }
    }

    fn incoming(
        &self,
        from: &Name,
        header: &Header,
        lobby: bool,
        bytes: &[u8],
    ) -> Result<Incoming, Refused> {
        let body: Body = from_slice(bytes).map_err(|_| Refused::Body)?;
        let (key, incarnation) = (header.node_key, header.incarnation);
        Ok(Incoming {
            from: from.clone(),
            key,
            incarnation,
            lobby,
            body,
        })
    }

    /// Several bodies of one frame. One that cannot be read is skipped.
    fn each_of<'b>(
        &self,
        from: &Name,
        header: &Header,
        lobby: bool,
        bodies: impl Iterator<Item = &'b [u8]>,
    ) -> Result<Delivery, Refused> {
        let read = |body| self.incoming(from, header, lobby, body).ok();
        let read = bodies.filter_map(read);
        let kept: Vec<Incoming> = read.filter(|one| is_gathered(&one.body)).collect();
        match kept.is_empty() {
            true => Err(Refused::Body),
            false => Ok(Delivery {
                kept,
                incoming: None,
            }),
        }
    }

    /// Takes a part of a body. What opens a conversation is small, and is not taken in parts.
    fn put_together(
        &mut self,
        from: &Name,
        header: &Header,
        lobby: bool,
        part: Part,
    ) -> Result<Option<Incoming>, Refused> {
        let whole = self.assembly.take(header, part);
        let Some(bytes) = whole.map_err(|_| Refused::Body)? else {
            return Ok(None);
        };
        let incoming = self.incoming(from, header, lobby, &bytes)?;
        match incoming.body {
            Body::Part(_) | Body::Handshake(_) | Body::Probe | Body::Occupied(_) => {
                Err(Refused::Misplaced)
            }
            _ => Ok(Some(incoming)),
        }
    }

    /// An admitted process may say at any time what reaches it.
    fn hear_takes(&mut self, incoming: &Incoming) {
        if let Body::Handshake(Handshake {
            takes: Some(takes), ..
        }) = incoming.body
        {
            self.peers.on_takes(incoming.key, takes);
            self.heard_takes = true;
        }
    }

    /// The broker brings back what we publish ourselves; only the probe is of use.
    fn own(
        &self,
        payload: &Bytes,
        header: &Header,
        lobby: bool,
        to: Destination<'_>,
    ) -> Result<Delivery, Refused> {
        if !lobby || !matches!(to, Destination::One(_)) {
            return Ok(Delivery::default());
        }
        let (_, bytes) = Opener::find(&self.ring, header, &self.name, to, payload)?;
        let incoming = self.incoming(&self.name, header, lobby, &bytes)?;
        let is_probe = incoming.body == Body::Probe;
        let incoming = is_probe.then_some(incoming);
        Ok(Delivery {
            kept: Vec::new(),
            incoming,
        })
    }

    fn admit_or_deliver(
        &mut self,
        incoming: Incoming,
        header: &Header,
        to: Destination<'_>,
        now: Time,
    ) -> Delivery {
        let Body::Handshake(handshake) = incoming.body else {
            return incoming.into();
        };
        let mut kept = Vec::new();
        if handshake.leaving && self.peers.is_admitted(header.node_key, header.incarnation) {
            self.peers.on_leaving(header.node_key);
        }
        if let Some(echo) = handshake.echo {
            let echo = Echo {
                echo,
                speaks: handshake.speaks.unwrap_or(OLDEST),
                takes: handshake.takes.unwrap_or(ANY_PACKET as u32),
                lease_ms: handshake.lease_ms,
                tiebreaker: handshake.tiebreaker,
                told: self.takes as u32,
            };
            kept = self.admit(header, &incoming.from, echo, now);
        }
        if let (Some(challenge), Destination::One(_)) = (handshake.challenge, to) {
            self.echo(header, &incoming.from, challenge, now);
        }
        self.hear_addresses(incoming.from, header, handshake);
        Delivery {
            kept,
            incoming: None,
        }
    }

    /// Answers a challenge, and challenges its sender in turn unless that is admitted.
    fn echo(&mut self, header: &Header, from: &Name, challenge: u64, now: Time) {
        if let Some(withheld) = &mut self.withheld
            && !from.as_str().starts_with(CLIENT_PREFIX)
        {
            if withheld.len() < MAX_WITHHELD {
                withheld.insert(header.node_key, (from.clone(), challenge));
            }
            return;
        }
        let admitted = self.peers.is_admitted(header.node_key, header.incarnation);
        let own = match admitted {
            true => None,
            false => self.peers.challenge(&self.nonces, header.node_key, now),
        };
        let answer = self.handshake(own, Some(challenge));
        self.send_in_lobby(from, &answer);
    }

    /// Only an admitted process is believed: any other frame may be played back. An echo without addresses says that
    /// its sender has none.
    fn hear_addresses(&mut self, node: Name, header: &Header, handshake: Handshake) {
        let (key, addresses) = (header.node_key, handshake.addresses);
        let tells = addresses.is_some() || handshake.echo.is_some();
        if !(tells && self.addresses.is_some() && self.peers.is_admitted(key, header.incarnation)) {
            return;
        }
        let own = Announced {
            node,
            key,
            addresses,
            is_hearsay: false,
        };
        let others = handshake
            .neighbours
            .into_iter()
            .flatten()
            .filter_map(|other| {
                Some(Announced {
                    node: Name::new(&other.node).ok()?,
                    key: other.key,
                    addresses: Some(other.addresses),
                    is_hearsay: true,
                })
            });
        let room = MAX_ANNOUNCED - self.announced.len();
        self.announced
            .extend([own].into_iter().chain(others).take(room));
    }

    /// Admits the sender if its echo fits, and takes what was kept of it.
    fn admit(&mut self, header: &Header, from: &Name, echo: Echo, now: Time) -> Vec<Incoming> {
        let before = self.peers.incarnation(header.node_key);
        let kept = self.peers.admit(&self.nonces, header, from, echo, now);
        if self.peers.incarnation(header.node_key) != before {
            let process = (from.clone(), header.node_key, header.incarnation);
            self.admitted.push(process);
        }
        let mut delivered = Vec::new();
        for (header, payload) in kept {
            for to in [Destination::All, Destination::One(&self.name.clone())] {
                let envelope = Envelope {
                    header: &header,
                    from,
                    to,
                };
                let received = self.peers.receive(&self.ring, envelope, &payload, now);
                if let Ok(Received::Fresh(bytes)) = received
                    && let Ok(lobby) = self.is_lobby(header.cluster)
                    && let Ok(incoming) = self.incoming(from, &header, lobby, &bytes)
                    && !matches!(
                        incoming.body,
                        Body::Handshake(_)
                            | Body::Probe
                            | Body::Occupied(_)
                            | Body::Request(_)
                            | Body::Part(_)
                            | Body::Several(_)
                    )
                {
                    delivered.push(incoming);
                }
            }
        }
        delivered
    }

    fn challenge(&mut self, key: NodeKey, name: &Name, now: Time) {
        if let Some(challenge) = self.peers.challenge(&self.nonces, key, now) {
            let handshake = self.handshake(Some(challenge), None);
            self.send_in_lobby(name, &handshake);
        }
    }
}

/// Sender and receiver of what goes on `rpc/`.
fn frame_ends(topic: &Topic) -> Option<(&Name, Destination<'_>)> {
    match topic {
        Topic::Broadcast { from } => Some((from, Destination::All)),
        Topic::Unicast { to, from } => Some((from, Destination::One(to))),
        Topic::Roll { .. } | Topic::Status { .. } => None,
    }
}
