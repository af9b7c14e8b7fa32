//! Answers requests on the leader, and serves watches on every node.
//!
//! A write is checked against the state's size limit (`capacity.rs`), appended to the log, and answered once it is
//! applied. A read waits until a quorum has confirmed the leader (`unconfirmed_reads.rs`). `lease_clock.rs` expires
//! leases, `tasks.rs` serves clients that know nothing of the cluster, and `watches` delivers changes.
//!
//! Whether other clusters and the pair's peer allow a request is decided before, in `replica/requests.rs`.
//!
//! `told_revision` is the highest revision that the broker or another node has reported. New fencing tokens must exceed it.

mod confirmed_reads;
mod gathering;
mod lease_clock;

mod capacity;
mod tasks;
mod tokens;
mod unconfirmed_reads;
mod watches;

pub use tasks::RecordLease;

use std::collections::BTreeMap;

use protocol::state::LeaseId;
use protocol::wire::{Answer, GatherHint, MAX_VALUE, Operation, Write, command};
use raft::{ClientId, Entry, Index, Payload, ReadId, Refusal, RequestNumber, Time};

use crate::context::{Context, Origin, Requester};
use crate::interface::Backlog;
use crate::trouble::Trouble;
use capacity::{Capacity, Fits};
use confirmed_reads::ConfirmedReads;
use lease_clock::LeaseClock;
use tasks::Tasks;
use tokens::Tokens;
use unconfirmed_reads::UnconfirmedReads;
use watches::{WatchServer, Watches};

/// The most requests that a leader has under way.
const MAX_WAITING: usize = 65_536;

/// The requests that this node has accepted and not yet answered.
#[derive(Default)]
pub(crate) struct Server {
    /// The writes that are under way, and where their answers go.
    waiting: BTreeMap<(ClientId, RequestNumber), Origin>,
    unconfirmed_reads: UnconfirmedReads,
    confirmed_reads: ConfirmedReads,
    /// The last confirmation that was asked of a quorum.
    last_read: ReadId,
    capacity: Capacity,
    lease_clock: LeaseClock,
    tasks: Tasks,
    tokens: Tokens,
    watches: Watches,
    /// When this leader last proposed a write that may store a user's key.
    key_proposed_at: Option<Time>,
}

/// The answer that waits until a quorum has confirmed the leader.
pub(crate) enum Read {
    /// The result of this operation, from the state as it is by then.
    Operation(Operation),
    /// The renewal of a lease.
    KeepAlive(LeaseId, Option<GatherHint>),
    /// The refusal of a write, because the state has reached this limit in bytes.
    Full(u64),
}

impl Server {
    /// Refuses a request that exceeds a limit.
    pub(crate) fn refusal(&self, operation: &Operation) -> Option<Answer> {
        if !operation.fits() {
            return Some(Answer::TooLarge(MAX_VALUE as u64));
        }
        let waiting =
            self.waiting.len() + self.unconfirmed_reads.len() + self.confirmed_reads.len();
        (waiting >= MAX_WAITING).then_some(Answer::Busy)
    }

    /// Proposes a write if it fits into the state. `settled` and `begun` are those of its request.
    pub(crate) fn write(
        &mut self,
        cx: &mut Context,
        told_revision: u64,
        requester: Requester,
        settled: Option<RequestNumber>,
        begun: Option<Index>,
        write: Write,
    ) {
        let (client, number) = (requester.client, requester.number);
        // A retry waits for the first attempt.
        if let Some(origin) = self.waiting.get_mut(&(client, number)) {
            *origin = requester.origin;
            return;
        }
        match self
            .capacity
            .fits(&cx.store, cx.is_current(), Some((client, number)), &write)
        {
            Fits::Yes(bytes) => {
                self.prepare_write(cx, told_revision, &write);
                self.waiting.insert((client, number), requester.origin);
                let tag = draw_lease_tag(cx, &write);
                let command = command::tagged_command(client, number, settled, begun, write, tag);
                self.propose_write(cx, command, bytes);
            }
            Fits::NotYet => cx.reply(&requester, Answer::Busy),
            Fits::No(limit) => self.read(requester, Read::Full(limit)),
        }
    }

    fn prepare_write(&mut self, cx: &mut Context, told_revision: u64, write: &Write) {
        self.prepare_token(cx, told_revision, write);
        if write.may_store_user_key() {
            self.key_proposed_at = Some(cx.now);
        }
    }

    /// The broker must learn of a first key before its write is acknowledged, so the leader's hint follows this time.
    pub(crate) fn key_proposed_at(&self) -> Option<Time> {
        self.key_proposed_at
    }

    /// Proposes a write that fits.
    fn propose_write(&mut self, cx: &mut Context, command: raft::Command, bytes: usize) {
        let write = (command.client, command.request);
        self.capacity.reserve(write, bytes);
        cx.consensus.proposals.push(command);
    }

    /// Queues a read until a quorum has confirmed this leader.
    pub(crate) fn read(&mut self, requester: Requester, read: Read) {
        self.unconfirmed_reads.push(requester, read);
    }

    pub(crate) fn answer_write(
        &mut self,
        cx: &mut Context,
        client: ClientId,
        number: RequestNumber,
        answer: Answer,
    ) {
        if self.tasks.owns(client) {
            return self.task_applied(cx, client, number, answer);
        }
        if let Some(origin) = self.waiting.remove(&(client, number)) {
            let requester = Requester {
                origin,
                client,
                number,
            };
            cx.reply(&requester, answer);
        }
    }

    pub(crate) fn refuse_read(&mut self, cx: &mut Context, id: ReadId, refusal: Refusal) {
        if self.task_confirmed(cx, id, false) {
            return;
        }
        for (requester, _) in self.unconfirmed_reads.take(id) {
            let answer = cx.refusal(refusal);
            cx.reply(&requester, answer);
        }
    }

    fn next_read(&mut self) -> ReadId {
        self.last_read = self.last_read.next();
        self.last_read
    }

    /// A quorum has confirmed this leader. Returns the reads that may now be answered.
    pub(crate) fn take_confirmed(
        &mut self,
        cx: &mut Context,
        id: ReadId,
    ) -> Vec<(Requester, Read)> {
        match self.task_confirmed(cx, id, true) {
            true => Vec::new(),
            false => self.unconfirmed_reads.take(id),
        }
    }

    /// Answers a confirmed read. A large answer to another process waits until the broker has room for it.
    pub(crate) fn answer_read(&mut self, cx: &mut Context, requester: Requester, read: Operation) {
        if read.has_large_answer() && requester.origin != Origin::Local {
            return self.confirmed_reads.push(requester, read);
        }
        let answer = self.answer_to(cx, &read);
        cx.reply(&requester, answer);
    }

    fn answer_to(&self, cx: &Context, read: &Operation) -> Answer {
        match read {
            Operation::Members => cx.members_answer(),
            Operation::Lease(lease) => self.lease_clock.status(*lease, &cx.store, cx.now),
            read => cx.store.read(read),
        }
    }

    /// The state has applied an entry, with this result.
    pub(crate) fn on_applied(&mut self, cx: &Context, entry: &Entry, answer: Option<&Answer>) {
        self.watches.note_changes(&cx.store);
        if cx.leads() && cx.is_current() {
            self.lease_clock
                .on_applied(&cx.store, entry.term, answer, cx.now);
        }
        if let Payload::Command(command) = &entry.payload {
            self.capacity.release(command.client, command.request);
            if command.client == command::OWN {
                self.lease_clock.on_own_applied(command.request);
            }
        }
    }

    pub(crate) fn on_proposal_refused(
        &mut self,
        cx: &mut Context,
        client: ClientId,
        request: RequestNumber,
        refusal: Refusal,
    ) {
        self.capacity.release(client, request);
        if client == command::OWN {
            self.lease_clock.on_expiry_refused(request, cx.now);
        } else if self.tasks.owns(client) {
            self.task_refused(cx, request, refusal);
        } else {
            let answer = cx.refusal(refusal);
            self.answer_write(cx, client, request, answer);
        }
    }

    /// Drops what only a leader can finish. The clients ask the next leader.
    pub(crate) fn on_lead_lost(&mut self, cx: &mut Context) {
        self.waiting.clear();
        self.confirmed_reads.clear();
        self.capacity.clear();
        self.abandon_tasks(cx);
        self.lease_clock = LeaseClock::default();
    }

    /// Answers the reads and watches that must see all that this step has applied.
    pub(crate) fn serve_applied_state(&mut self, cx: &mut Context, backlog: Backlog) {
        self.capacity.update_level(&cx.store);
        self.answer_confirmed_reads(cx, backlog);
        self.watches(cx).serve();
    }

    pub(crate) fn watches<'a>(&'a mut self, cx: &'a mut Context) -> WatchServer<'a> {
        WatchServer {
            has_state: cx.has_state(),
            watches: &mut self.watches,
            store: &cx.store,
            endpoint: &mut cx.endpoint,
            effects: &mut cx.effects,
            witness: cx.witness,
            now: cx.now,
        }
    }

    pub(crate) fn watch_count(&self) -> usize {
        self.watches.len()
    }

    /// The trouble of a state that is nearly full.
    pub(crate) fn trouble(&self) -> Option<Trouble> {
        self.capacity.filling()
    }

    pub(crate) fn deadline(&self, cx: &Context) -> Option<Time> {
        let watches = self.watches.deadline(&cx.store, cx.now);
        let deadlines = [
            self.lease_clock.deadline(),
            self.held_reads_deadline(cx),
            self.confirmed_reads_deadline(),
            watches.filter(|_| cx.has_state()),
            self.tasks_deadline(),
        ];
        deadlines.into_iter().flatten().min()
    }
}

/// Draws the random part of the lease's id, if this write is a grant and all nodes can apply it.
fn draw_lease_tag(cx: &mut Context, write: &Write) -> Option<u32> {
    let is_tagged = matches!(write, Write::Grant { .. }) && cx.may_tag_leases();
    is_tagged.then(|| cx.endpoint.nonces.draw() as u32)
}

#[cfg(test)]
mod tests {
    use protocol::state::bounds::Bounds;

    use super::*;
    use crate::Config;
    use crate::tests::context::{config, leader};

    #[test]
    fn proposed_writes_reserve_their_room_and_a_retry_takes_none() {
        let bounds = Bounds {
            state_bytes: 100_000,
            kept_bytes: 10_000,
            ..Bounds::default()
        };
        let (mut cx, mut server) = (leader(&Config { bounds, ..config() }), Server::default());
        let value = "x".repeat(bounds.user_bytes() * 2 / 3);
        let mut proposed_after = |number: u64| {
            let requester = Requester {
                origin: Origin::Local,
                client: ClientId(7),
                number: RequestNumber(number),
            };
            let put = Write::put(number.to_string(), value.clone());
            server.write(&mut cx, 0, requester, None, None, put);
            cx.consensus.proposals.len()
        };
        assert_eq!([1, 1, 2].map(&mut proposed_after), [1, 1, 1]);

        server.on_proposal_refused(&mut cx, ClientId(7), RequestNumber(1), Refusal::Busy);
        let second = Write::put("2", value);
        assert!(matches!(
            server.capacity.fits(&cx.store, true, None, &second),
            Fits::Yes(_)
        ));
    }
}
