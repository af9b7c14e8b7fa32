//! Which sessions of a process were heard of, and over which of our own links.

use litemap::LiteMap;
use protocol::channel::keys::Incarnation;
use protocol::channel::link::{Link, LinkSession};
use raft::{NodeKey, Time};

use crate::presence::status::Claim;

/// A process that has gone.
pub(super) struct EndedProcess {
    pub(super) process: (NodeKey, Incarnation),
    /// The last session on each of its links that was heard of.
    pub(super) epochs: LiteMap<Link, u64>,
    /// When its farewell arrived, if it was stopped and did not fail.
    pub(super) stopped_at: Option<Time>,
}

impl EndedProcess {
    /// Whether this birth is of a session that may be over: a slow broker, a bridge or a broker that was
    /// down brings births of any of its sessions, and also of those that this node has not heard of.
    pub(super) fn covers(&self, birth: &Claim) -> bool {
        let LinkSession { link, epoch } = birth.session;
        let last = self.epochs.get(&link);
        self.process == birth.process() && last.is_none_or(|last| epoch <= *last)
    }
}

/// What a process said of itself.
pub(super) struct Announcement {
    pub(super) claim: Claim,
    /// Its sessions that were heard of, by its own links.
    pub(super) sessions: LiteMap<Link, SeenSession>,
}

/// One session of a node, as we hear of it.
pub(super) struct SeenSession {
    pub(super) epoch: u64,
    /// Our own links that would bring its end. None: it has ended, or we have lost them.
    pub(super) over: LiteMap<Link, ()>,
}

impl Announcement {
    pub(super) fn of(claim: Claim) -> Announcement {
        Announcement {
            claim,
            sessions: LiteMap::new(),
        }
    }

    /// A birth of this session came over this link of ours.
    pub(super) fn hear(&mut self, LinkSession { link, epoch }: LinkSession, over: Link) {
        let heard = self.sessions.entry(link).or_insert(SeenSession {
            epoch,
            over: LiteMap::new(),
        });
        if heard.epoch < epoch {
            heard.epoch = epoch;
            heard.over.clear();
        }
        if heard.epoch == epoch {
            heard.over.insert(over, ());
        }
    }

    /// Whether no session as late as this one was heard of.
    pub(super) fn is_new(&self, LinkSession { link, epoch }: LinkSession) -> bool {
        let heard = self.sessions.get(&link);
        heard.is_none_or(|heard| heard.epoch < epoch)
    }

    /// Whether a later session than this one was heard of.
    pub(super) fn is_later_than(&self, LinkSession { link, epoch }: LinkSession) -> bool {
        let heard = self.sessions.get(&link);
        heard.is_some_and(|heard| epoch < heard.epoch)
    }

    /// This session has ended. False if it was not known to be there.
    pub(super) fn end(&mut self, session: LinkSession) -> bool {
        let heard = self.sessions.get_mut(&session.link);
        heard.is_some_and(|heard| !std::mem::take(&mut heard.over).is_empty())
    }

    /// Whether any session is there whose end we would hear of.
    pub(super) fn is_heard(&self) -> bool {
        self.sessions.values().any(|heard| !heard.over.is_empty())
    }

    /// Whether this is the end of the last of its sessions that we hear of.
    pub(super) fn ends_with(&mut self, end: &Claim) -> bool {
        end.is_of_process(&self.claim) && self.end(end.session) && !self.is_heard()
    }

    /// We no longer hear over this link, or over any.
    pub(super) fn lose(&mut self, link: Option<Link>) {
        for (_, heard) in &mut self.sessions {
            heard
                .over
                .retain(|over, ()| link.is_some_and(|link| link != *over));
        }
    }
}
