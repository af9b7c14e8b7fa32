//! The sessions of a process: one with each broker that it uses at once.
//!
//! Brokers know nothing of each other, and two processes may list them in different orders. So a
//! link is a process's own number for a broker; a session is named by its process, link and epoch.
//!
//! Brokers may be bridged. A message that a bridge brings back is recognised by its session.
//!
//! All direct connections with other nodes together are one more link, [`Link::DIRECT`].

use std::fmt;

use litemap::LiteMap;
use raft::{SessionId, Sessions};

use crate::channel::keys::Incarnation;
use crate::hash::sha256;

/// One of the brokers that a process uses, by its place in the process's own list: 0 for the first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Link(u8);

impl Link {
    /// The only broker, or the first of several.
    pub const FIRST: Link = Link(0);

    /// The direct connections with other nodes. They carry frames and statuses as a broker does, and retain nothing.
    /// The statuses of this link never pass a broker, where a node of an earlier release would refuse them.
    pub const DIRECT: Link = Link(Link::MAX as u8);

    /// How many links a process uses at most, the direct one included.
    pub const MAX: usize = Sessions::MAX;

    /// The broker at this place; `None` beyond [`Link::MAX`].
    pub fn new(place: usize) -> Option<Link> {
        let place = u8::try_from(place).ok()?;
        (usize::from(place) < Link::MAX).then_some(Link(place))
    }

    /// The link that a status names.
    pub fn in_status(place: u8) -> Option<Link> {
        Some(Link(place)).filter(|link| *link <= Link::DIRECT)
    }

    /// Whether this is [`Link::DIRECT`], and no broker.
    pub fn is_direct(self) -> bool {
        self == Link::DIRECT
    }

    /// Its place in the list. That of the direct link is behind all brokers.
    pub fn place(self) -> usize {
        self.0.into()
    }
}

impl fmt::Display for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Identifies one of a process's sessions: the link, and the number of the connection on it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LinkSession {
    /// With which broker.
    pub link: Link,
    /// Which of its sessions with it; later ones are greater.
    pub epoch: u64,
}

impl LinkSession {
    /// A session with the only broker, or the first of several.
    pub fn first(epoch: u64) -> LinkSession {
        LinkSession {
            link: Link::FIRST,
            epoch,
        }
    }

    /// The session of this process as wills and leaders name it.
    pub fn id(self, incarnation: Incarnation) -> SessionId {
        let LinkSession { link, epoch } = self;
        let mut bytes = incarnation.0.to_vec();
        bytes.extend(epoch.to_be_bytes());
        if link != Link::FIRST {
            bytes.push(link.0);
        }
        let digest = sha256(&bytes);
        SessionId(u64::from_be_bytes(
            digest[..8].try_into().expect("eight of 32 bytes"),
        ))
    }
}

/// As a status spells it: the epoch, and the link if it is not the first.
impl fmt::Display for LinkSession {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.link {
            Link::FIRST => self.epoch.fmt(f),
            link => write!(f, "{}/{link}", self.epoch),
        }
    }
}

/// The sessions of a process that are up.
#[derive(Debug, Default)]
pub struct Live(LiteMap<Link, u64>);

impl Live {
    /// A session came up, in place of any other with that broker.
    pub fn open(&mut self, session: LinkSession) {
        self.0.insert(session.link, session.epoch);
    }

    /// The session with that broker is gone. False if there was none.
    pub fn close(&mut self, link: Link) -> bool {
        self.0.remove(&link).is_some()
    }

    /// No broker is reachable, and no node directly.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether any session is with a broker.
    pub fn has_broker(&self) -> bool {
        self.0.keys().any(|link| !link.is_direct())
    }

    /// Whether this session is open.
    pub fn contains(&self, session: LinkSession) -> bool {
        self.0.get(&session.link) == Some(&session.epoch)
    }

    /// Iterates over the open sessions.
    pub fn iter(&self) -> impl Iterator<Item = LinkSession> + '_ {
        let session = |(link, epoch): (&Link, &u64)| LinkSession {
            link: *link,
            epoch: *epoch,
        };
        self.0.iter().map(session)
    }

    /// Any of them, that with a broker first; before the first, one that never was.
    pub fn any(&self) -> LinkSession {
        self.iter().next().unwrap_or_default()
    }

    /// Returns the ids by which peers know these sessions.
    pub fn ids(&self, incarnation: Incarnation) -> Sessions {
        self.iter().map(|session| session.id(incarnation)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_live_session_has_its_id() {
        let (mut live, incarnation) = (Live::default(), Incarnation([7; 16]));
        let link = Link::new(1).unwrap();
        let sessions = [LinkSession::first(1), LinkSession { link, epoch: 1 }];
        sessions.into_iter().for_each(|it| live.open(it));
        let ids = live.ids(incarnation);
        assert!(sessions.iter().all(|it| ids.contains(it.id(incarnation))));
    }
}
