//! The client's side of a request: sent to the leader, again if no answer comes, until a
//! deadline; then the outcome is unknown, and said to be.
//!
//! A write that found no room in the state is not in doubt for long. Where another copy of it may still be
//! done, it is *withdrawn*: what is sent from then on under its number changes nothing. The cluster carries
//! out one command for each number, so the answer tells which it was.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use litemap::LiteMap;
use protocol::name::Name;
use protocol::state::sessions::{MAX_ANSWERS, MAX_SESSION_BYTES, largest_answer};
use protocol::state::{LeaseId, RESERVED};
use protocol::wire::{Answer, Gatherings, Operation, Reply, Request, RequestError, Write};
use raft::{ClientId, Index, LeaseEpoch, NodeKey, RequestNumber, Time};

/// How long the first answer may take before the request is sent again.
const FIRST_RETRY: Duration = Duration::from_millis(250);

/// How long any answer may take. Where those before took long, the next has twice their time: what is asked
/// again meanwhile would only make them slower.
const LAST_RETRY: Duration = Duration::from_secs(5);

/// How soon to ask again where there was no leader, or the leader was busy.
const SOON: Duration = Duration::from_millis(30);

/// How often that is doubled while a read goes on being put off.
const MAX_PUT_OFF: u32 = 4;

/// And while the writes of a client do: less often, since only the oldest of them asks. The longer
/// one waits, the more it would lose to callers that came later.
const MAX_WRITES_PUT_OFF: u32 = 2;

/// How soon to ask again for what cannot be done yet.
const NOT_YET: Duration = Duration::from_millis(100);

/// How many requests may be under way, [`MAX_ANSWERS`] writes among them.
const MAX_PENDING: usize = 4 * MAX_ANSWERS;

/// The caller's own mark on a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Token(pub u64);

/// The requests of one client that have no answer yet.
///
/// Writes that a busy leader puts off stand in line: they are tried again in the order in which
/// they were asked for, one at a time and one more for each that was answered since, and later
/// writes stand behind them. If each asked for itself, the one that has waited longest would ask least often.
///
/// The cluster keeps the answers to all writes from the oldest unanswered one on, up to a size. A write is held back
/// while its answer might not fit: if later writes filled that room, an earlier one that was lost could not be done.
pub(crate) struct Requests {
    client: ClientId,
    /// The cluster has a session for this id, as far as its answers show.
    known: bool,
    /// No answer has shown one, but it may be there and full: writes say what is settled, which frees it.
    assumed: bool,
    /// How far the log had come before the first write under this id.
    begun: Option<Index>,
    /// How far the log is known to have come.
    latest: Option<Index>,
    next: RequestNumber,
    /// How many writes were submitted.
    writes: usize,
    /// The largest sizes of their answers, added up.
    answer_bytes: u64,
    pending: BTreeMap<RequestNumber, Pending>,
    line: Line,
    /// How long answers took of late.
    answered_in: Duration,
    /// What the answer to the last keep-alive told.
    gatherings: Option<Gatherings>,
}

/// When the writes that stand in line are tried again.
#[derive(Default)]
struct Line {
    next_try: Time,
    /// How many writes were answered since the last try.
    answered: usize,
    /// How often in a row none was.
    in_vain: u32,
}

impl Line {
    /// How many may be tried now.
    fn open(&self, now: Time) -> usize {
        match now >= self.next_try {
            true => 1 + self.answered,
            false => 0,
        }
    }

    /// Some were tried.
    fn tried(&mut self, now: Time) {
        self.in_vain = match std::mem::take(&mut self.answered) {
            0 => (self.in_vain + 1).min(MAX_WRITES_PUT_OFF),
            _ => 0,
        };
        self.next_try = now + SOON.saturating_mul(1 << self.in_vain);
    }
}

struct Pending {
    token: Token,
    /// Under which id it was sent; a retry must bear the same.
    client: ClientId,
    operation: Operation,
    /// If set, the request is only sent while this node holds the lease of that epoch.
    fence: Option<LeaseEpoch>,
    deadline: Time,
    send_at: Time,
    submitted_at: Time,
    /// When it was first sent, once it was.
    asked_at: Time,
    sent: u32,
    /// It was answered since it was last sent: it is not being done.
    is_answered: bool,
    /// How many of its copies were answered as not done: no copy is answered twice.
    denied: u32,
    /// How many of its copies took the session for granted, and were not told that there is none.
    assuming: u32,
    /// The nodes that have answered. If two processes share a name, what is sent to it reaches both.
    answerers: LiteMap<Name, NodeKey>,
    /// That was so: what one says of a copy the other may yet belie.
    is_shared: bool,
    /// How often in a row the leader was too busy for it, if it is no write.
    put_off: u32,
    /// A write that stands in line.
    in_line: bool,
    /// Why it was not done when it was last asked for: there is no room for it, or not yet.
    refused: Option<RequestError>,
    /// The state had no room for it, but holds so many bytes: it is withdrawn.
    withdrawn: Option<u64>,
    /// How many writes were submitted before it.
    writes_before: usize,
    /// Its part of [`Requests::answer_bytes`].
    answer_bytes: Range<u64>,
}

/// What is asked for in place of a write that is withdrawn: no key of the cluster is deleted so, and the
/// answer says that none was.
fn nothing() -> Operation {
    let key = RESERVED.into();
    Operation::Write(Write::Delete { key })
}

impl Requests {
    pub(crate) fn new(client: ClientId) -> Requests {
        Requests {
            client,
            known: false,
            assumed: false,
            begun: None,
            latest: None,
            next: RequestNumber(1),
            writes: 0,
            answer_bytes: 0,
            pending: BTreeMap::new(),
            line: Line::default(),
            answered_in: Duration::ZERO,
            gatherings: None,
        }
    }

    /// The log has come so far: a client must know such an index, perhaps an old one, before its first write.
    pub(crate) fn learn(&mut self, index: Index) {
        self.latest = self.latest.max(Some(index));
    }

    pub(crate) fn gatherings(&self) -> Option<Gatherings> {
        self.gatherings
    }

    /// Whether it knows of the log what it must to write.
    pub(crate) fn may_begin(&self) -> bool {
        self.latest.is_some()
    }

    /// Takes a request; [`Requests::due`] says when to send it.
    pub(crate) fn submit(
        &mut self,
        token: Token,
        operation: Operation,
        timeout: Duration,
        now: Time,
    ) -> Result<(), RequestError> {
        self.submit_fenced(token, operation, None, timeout, now)
    }

    /// Like [`Requests::submit`], for a request that [`Requests::end_fenced`] ends with its leadership.
    pub(crate) fn submit_fenced(
        &mut self,
        token: Token,
        operation: Operation,
        fence: Option<LeaseEpoch>,
        timeout: Duration,
        now: Time,
    ) -> Result<(), RequestError> {
        if !operation.fits() {
            return Err(RequestError::TooLarge);
        }
        let is_write = matches!(operation, Operation::Write(_));
        if self.pending.len() >= MAX_PENDING || is_write && self.kept_answers() >= MAX_ANSWERS {
            return Err(RequestError::Busy);
        }
        let number = self.next;
        self.next = number.next();
        let before = self.answer_bytes;
        if let Operation::Write(write) = &operation {
            self.answer_bytes += largest_answer(write) as u64;
        }
        let pending = Pending {
            token,
            client: self.client,
            operation,
            fence,
            deadline: now + timeout,
            send_at: now,
            submitted_at: now,
            asked_at: now,
            sent: 0,
            is_answered: false,
            denied: 0,
            assuming: 0,
            answerers: LiteMap::new(),
            is_shared: false,
            put_off: 0,
            in_line: false,
            refused: None,
            withdrawn: None,
            writes_before: self.writes,
            answer_bytes: before..self.answer_bytes,
        };
        self.writes += usize::from(is_write);
        self.pending.insert(number, pending);
        Ok(())
    }

    /// How many answers the cluster may keep for this client: those to all writes from the oldest on that waits.
    fn kept_answers(&self) -> usize {
        let oldest = self.pending.values().find(|pending| pending.is_write());
        oldest.map_or(0, |oldest| self.writes - oldest.writes_before)
    }

    /// All writes before this one are answered; of other requests the cluster keeps no answer.
    fn settled(&self) -> RequestNumber {
        let first = self.pending.iter().find(|(_, pending)| pending.is_write());
        first.map_or(self.next, |(number, _)| *number)
    }

    /// How many of [`Requests::answer_bytes`] belong to writes that are settled.
    fn settled_bytes(&self) -> u64 {
        let oldest = self.pending.values().find(|pending| pending.is_write());
        oldest.map_or(self.answer_bytes, |oldest| oldest.answer_bytes.start)
    }

    /// The requests to send now.
    pub(crate) fn due(&mut self, now: Time) -> Vec<Request> {
        let settled_bytes = self.settled_bytes();
        let assumes = self.assumed && !self.known;
        let (client, settled) = (self.client, (self.known || assumes).then(|| self.settled()));
        let begun = *self.begun.get_or_insert(self.latest.unwrap_or_default());
        let mut due = Vec::new();
        let open = self.line.open(now);
        let (mut tried, mut others_wait) = (0, false);
        for (number, pending) in &mut self.pending {
            if pending.is_held_back(settled_bytes) {
                continue;
            }
            if pending.is_write() && pending.sent == 0 && others_wait {
                pending.in_line = true;
            }
            if pending.in_line && tried == open {
                others_wait = true;
                continue;
            }
            if !pending.in_line && now < pending.send_at {
                continue;
            }
            tried += usize::from(std::mem::take(&mut pending.in_line));
            // Asked once more, with no time left for the answer, it would end unknown.
            if pending.was_not_done() && now + pending.first_retry() > pending.deadline {
                pending.send_at = pending.deadline;
                continue;
            }
            let patience = pending.first_retry().max(2 * self.answered_in);
            let wait = patience.saturating_mul(1 << pending.sent.min(2));
            pending.send_at = now + wait.min(LAST_RETRY);
            if pending.sent == 0 {
                pending.client = client;
                pending.asked_at = now;
            }
            pending.sent = pending.sent.saturating_add(1);
            pending.is_answered = false;
            pending.assuming += u32::from(assumes && pending.client == client);
            // Under an id that was given up there is a session, or there was.
            let (settled, begun) = match pending.client == client {
                true => (settled, Some(begun)),
                false => (Some(*number), None),
            };
            due.push(Request {
                client: pending.client,
                number: *number,
                settled,
                operation: match pending.withdrawn {
                    None => pending.operation.clone(),
                    Some(_) => nothing(),
                },
                begun,
            });
        }
        match (tried, others_wait) {
            (0, true) => {}
            // No write stands in line: what is answered makes room for none.
            (0, false) => self.line.answered = 0,
            _ => self.line.tried(now),
        }
        due
    }

    /// The leases whose keep-alives wait for an answer, and since when. One that the leader has put off is not among them.
    pub(crate) fn renewals(&self) -> impl Iterator<Item = (LeaseId, Time)> {
        let waiting = self.pending.values().filter(|it| it.refused.is_none());
        waiting.filter_map(|pending| match pending.operation {
            Operation::KeepAlive(lease) => Some((lease, pending.submitted_at)),
            _ => None,
        })
    }

    /// Whether a request has been sent more than once.
    pub(crate) fn was_sent_before(&self, number: RequestNumber) -> bool {
        self.pending
            .get(&number)
            .is_some_and(|pending| pending.sent > 1)
    }

    /// Another leader: whatever waits is sent to it at once.
    pub(crate) fn on_new_leader(&mut self, now: Time) {
        for pending in self.pending.values_mut() {
            pending.send_at = now;
            pending.put_off = 0;
            pending.in_line = false;
        }
        self.line = Line::default();
        self.answered_in = Duration::ZERO;
    }

    /// The process of this name and key answers a request. `has_namesake`: another process of this name was heard, which
    /// may do it without an answer.
    pub(crate) fn answered_by(
        &mut self,
        number: RequestNumber,
        name: &Name,
        key: NodeKey,
        has_namesake: bool,
    ) {
        let Some(pending) = self.pending.get_mut(&number) else {
            return;
        };
        let before = pending.answerers.insert(name.clone(), key);
        pending.is_shared |= has_namesake || before.is_some_and(|before| before != key);
    }

    /// Takes an answer. Refusals become errors, and other answers are passed on. `None` where the request is settled already or is to be sent again.
    pub(crate) fn on_reply(
        &mut self,
        reply: Reply,
        now: Time,
    ) -> Option<(Token, Result<Answer, RequestError>)> {
        let pending = self.pending.get(&reply.number)?;
        if reply.client != pending.client {
            return None;
        }
        if !reply.answer.is_for(&pending.operation) {
            return None;
        }
        if let (Operation::KeepAlive(_), Answer::Granted(_)) = (&pending.operation, &reply.answer) {
            self.gatherings = reply
                .gather
                .and_then(|hint| hint.for_request_at(pending.asked_at));
        }
        let was_logged = matches!(reply.answer, Answer::Written(_));
        let result = match reply.answer {
            Answer::Refused(why) => Err(RequestError::Refused(why)),
            Answer::NotYet(why) => {
                let pending = self.pending.get_mut(&reply.number)?;
                pending.refused = Some(RequestError::NotYet(why));
                pending.deny();
                pending.send_at = pending.send_at.min(now + NOT_YET);
                return None;
            }
            Answer::Written(written) => match pending.withdrawn {
                Some(limit) if !written.applied => Err(RequestError::Full(limit)),
                _ => Ok(Answer::Written(written)),
            },
            Answer::TooLarge(_) => Err(RequestError::TooLarge),
            Answer::NoSuchLease => Err(RequestError::NoSuchLease),
            Answer::Full(limit) => {
                let pending = self.pending.get_mut(&reply.number)?;
                pending.deny();
                // A copy that is still under way may find room.
                if pending.is_in_doubt() {
                    pending.withdrawn = Some(limit);
                    pending.send_at = pending.send_at.min(now + SOON);
                    return None;
                }
                Err(RequestError::Full(limit))
            }
            Answer::SessionExpired => return self.on_expired(&reply, None, now),
            Answer::SessionForgotten(at) => return self.on_expired(&reply, Some(at), now),
            Answer::NotLeader(_) => {
                let pending = self.pending.get_mut(&reply.number)?;
                pending.deny();
                pending.send_at = pending.send_at.min(now + SOON);
                return None;
            }
            Answer::Busy => {
                let pending = self.pending.get_mut(&reply.number)?;
                pending.refused = Some(RequestError::Busy);
                pending.deny();
                // A leader at its limit is not sent every waiting write, whole, every moment.
                if pending.is_write() {
                    pending.in_line = true;
                    self.line.next_try = self.line.next_try.max(now + SOON);
                    return None;
                }
                pending.send_at = now + SOON.saturating_mul(1 << pending.put_off.min(MAX_PUT_OFF));
                pending.put_off += 1;
                return None;
            }
            answer => Ok(answer),
        };
        let pending = self.pending.remove(&reply.number)?;
        self.answered_in = (self.answered_in + now.since(pending.asked_at)) / 2;
        self.line.answered += usize::from(pending.is_write());
        let is_kept = match &result {
            Ok(_) | Err(RequestError::NoSuchLease | RequestError::Refused(_)) => true,
            Err(RequestError::Full(_)) => was_logged,
            Err(_) => false,
        };
        if reply.client == self.client && pending.is_write() && is_kept {
            self.known = true;
        }
        Some((pending.token, result))
    }

    /// The cluster has forgotten our session. What was sent under it more than once stays unknown;
    /// what was sent once was refused by the only copy there is, and is sent again under another id.
    fn on_expired(
        &mut self,
        reply: &Reply,
        at: Option<Index>,
        now: Time,
    ) -> Option<(Token, Result<Answer, RequestError>)> {
        let pending = self.pending.get_mut(&reply.number)?;
        // There may never have been one: asked as by a new client, the cluster tells which it is.
        if pending.assuming > 0 && reply.client == self.client {
            pending.assuming -= 1;
            pending.deny();
            pending.send_at = now;
            self.assumed = false;
            return None;
        }
        if reply.client == self.client {
            self.client = self.client.next();
            self.known = false;
            self.assumed = false;
            self.latest = self.latest.max(at);
            self.begun = None;
        }
        let pending = self.pending.get_mut(&reply.number)?;
        if pending.sent == 1 && at.is_some() {
            (pending.sent, pending.denied) = (0, 0);
            pending.send_at = now;
            return None;
        }
        let pending = self.pending.remove(&reply.number)?;
        Some((pending.token, Err(RequestError::Unknown)))
    }

    /// Lets these requests expire now, so that they are not sent again.
    pub(crate) fn cancel(&mut self, tokens: &BTreeSet<Token>, now: Time) {
        for pending in self.pending.values_mut() {
            if tokens.contains(&pending.token) {
                pending.deadline = now;
            }
        }
    }

    pub(crate) fn has_fenced(&self) -> bool {
        self.pending.values().any(|it| it.fence.is_some())
    }

    /// Ends the fenced requests of all epochs but `held`.
    ///
    /// One that is already in the log may still commit, but only ahead of all entries of the next leader.
    pub(crate) fn end_fenced(&mut self, held: Option<LeaseEpoch>) -> Vec<(Token, RequestError)> {
        self.pending
            .extract_if(.., |_, it| it.fence.is_some() && it.fence != held)
            .map(|(_, pending)| match pending.is_in_doubt() {
                true => (pending.token, RequestError::Unknown),
                false => (pending.token, RequestError::NoSuchLease),
            })
            .collect()
    }

    /// Gives up what is past its deadline.
    pub(crate) fn expire(&mut self, now: Time) -> Vec<(Token, RequestError)> {
        let late = |_: &RequestNumber, pending: &mut Pending| now >= pending.deadline;
        let expired: Vec<_> = self.pending.extract_if(.., late).collect();
        // Writes whose answers were all lost may have filled a session. It stays full until it is told what is settled.
        let was_put_off = |(_, pending): &(_, Pending)| {
            pending.is_write() && pending.refused == Some(RequestError::Busy)
        };
        let may_be_full = self.answer_bytes > MAX_SESSION_BYTES as u64;
        self.assumed |= may_be_full && expired.iter().any(was_put_off);
        expired
            .into_iter()
            .map(|(_, pending)| (pending.token, pending.given_up()))
            .collect()
    }

    /// Gives up everything.
    pub(crate) fn abandon(&mut self) -> Vec<(Token, RequestError)> {
        let pending = std::mem::take(&mut self.pending);
        pending
            .into_values()
            .map(|pending| (pending.token, pending.given_up()))
            .collect()
    }

    /// When the first is given up, where none can be sent before.
    pub(crate) fn expiry(&self) -> Option<Time> {
        self.pending.values().map(|pending| pending.deadline).min()
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        let settled_bytes = self.settled_bytes();
        let send_at = |pending: &Pending| match pending.in_line {
            _ if pending.is_held_back(settled_bytes) => pending.deadline,
            true => self.line.next_try,
            false => pending.send_at,
        };
        let pending = self.pending.values();
        pending
            .map(|pending| send_at(pending).min(pending.deadline))
            .min()
    }

    /// The current client id.
    pub(crate) fn client(&self) -> ClientId {
        self.client
    }
}

impl Pending {
    /// How long the first answer may take. The renewal of a short claim has to be repeated before the claim ends.
    fn first_retry(&self) -> Duration {
        match self.operation {
            Operation::KeepAlive(_) => {
                (self.deadline.since(self.submitted_at) / 4).clamp(SOON, FIRST_RETRY)
            }
            _ => FIRST_RETRY,
        }
    }

    fn is_write(&self) -> bool {
        matches!(self.operation, Operation::Write(_))
    }

    /// Whether it is a write whose answer might not fit beside those before it.
    fn is_held_back(&self, settled_bytes: u64) -> bool {
        self.is_write() && self.answer_bytes.end > settled_bytes + MAX_SESSION_BYTES as u64
    }

    fn deny(&mut self) {
        self.is_answered = true;
        self.denied = self.denied.saturating_add(1);
    }

    /// Whether a copy that was not answered may be done, or may be done yet.
    fn is_in_doubt(&self) -> bool {
        self.is_shared || self.denied < self.sent
    }

    /// Whether the last answer was that it cannot be done now. What was asked for again since may be
    /// under way; of a write, any copy that was not answered, whatever another leader says.
    fn was_not_done(&self) -> bool {
        let in_doubt = self.is_write() && self.is_in_doubt();
        self.refused.is_some() && self.is_answered && !in_doubt
    }

    fn given_up(&self) -> RequestError {
        if let Some(refused) = self.refused.as_ref().filter(|_| self.was_not_done()) {
            return refused.clone();
        }
        match self.operation.is_read() || self.sent == 0 {
            true => RequestError::TimedOut,
            false => RequestError::Unknown,
        }
    }
}

#[cfg(test)]
mod tests;
