//! The agreed list of nodes that are online: the leader confirms what nodes claim, and commits arrivals and
//! departures as keys of the state, so that every node sees the same list at the same revision.
//!
//! ```text
//! birth ──► presence ── proved? ──► ledger ── Write::Own ──► log ──► _/node/<name> on every node
//!             ▲   │ not yet
//!             │   └─► RollCall { challenge, window } ──► one node, or all by one word
//!             └────── RollAnswer { echo, birth } ◄── each at a random moment of the window
//! ```
//!
//! - The leader writes only nodes that have proved that they live: by a handshake, by any fresh frame, or by
//!   an answer with the challenge of a question to them. A birth that a broker kept proves nothing.
//! - A new leader takes over the agreed list, and asks the nodes that it has no proof of. So does a leader
//!   that was cut off, when the broker restarted for example. Nodes stay listed until they have been asked in
//!   vain; so an election or a restart removes no node that lives.
//! - One word asks all where most are in doubt. The window in which they answer grows with their
//!   number, so that it is 1,000 answers a second at most.
//! - The end of a session that was heard of is written at once. If it was not the end, the node reads
//!   it on its own status topic, and says that it is there.
//! - A metric is written at most once in [`METRIC_INTERVAL`], and [`METRICS`] of them in one entry.
//!
//! The challenge makes the pair of frames fresh without a handshake: so they have a topic of their
//! own, and nothing is kept of the senders.
//!
//! The leader asks all nodes; so do a witness, and a voter as long as nothing is agreed. The others ask only
//! the voters: one of them is the next candidate, and observers fetch from them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use protocol::channel::endpoint::{Endpoint, Incoming};
use protocol::channel::link::Link;
use protocol::channel::refused::Refused;
use protocol::name::{Metric, Name};
use protocol::state::{Action, KeyRange};
use protocol::tags::Tags;
use protocol::topic::Topic;
use protocol::wire::{Body, RollAnswer, RollCall as Call, Write};
use raft::{NodeKey, Raft, RequestNumber, Role, Term, Time};

use crate::context::{Phase, VOTER_ROLES};
use crate::interface::Event;
use crate::presence::agreed::{Agreed, AgreedNode, AgreedRole};
use crate::presence::window::{MAX_WINDOW, draw_in};
use crate::presence::{ActiveNode, Asks, PresenceEvent, Standing, Status};
use crate::replica::Replica;
use crate::replica::members::metric_updates::MetricUpdates;

/// How many records one entry writes, and how many bytes of them.
const BATCH: usize = 256;
const BATCH_BYTES: usize = 48 << 10;

/// How often an entry is written: what comes meanwhile goes into the next.
const GAP: Duration = Duration::from_millis(100);

/// The same while a site starts: each entry costs every node a sync.
const RUSH_GAP: Duration = Duration::from_secs(1);

/// How often the metric of one node is written.
const METRIC_INTERVAL: Duration = Duration::from_secs(10);

/// How many records one entry writes whose metric alone has changed.
const METRICS: usize = 16;

/// How many answers wait for their moment.
const MAX_ANSWERS: usize = 4;

/// How long after a connection retained births may take to arrive.
const KEPT_BIRTHS: Duration = Duration::from_secs(1);

/// How long nodes that a new leader has not heard of have to answer it.
const OPEN_CALL: Duration = Duration::from_secs(5);

/// Up to so many nodes, those without a vote also answer a question to all.
const FEW: usize = 64;

/// The agreed list of nodes, and the roll calls that keep it right.
#[derive(Default)]
pub(crate) struct RollCall {
    pub(crate) agreed: Agreed,
    /// While this node leads, and has applied an entry of its own term.
    ledger: Option<Ledger>,
    /// This node watches all others, and asks them whether they live.
    watches_all: bool,
    /// When to answer, to which node, and with which challenge.
    answers: Vec<(Time, Name, u64)>,
    /// The latest questions: each comes by every broker that both use, and is answered once.
    called: VecDeque<(Name, u64)>,
    /// When to take over the voters whose births no broker brought.
    unheard_at: Option<Time>,
    /// A broker has brought a status that it had kept, since we were last cut off.
    kept_births: bool,
}

/// The records that a leader is about to write.
#[derive(Default)]
struct Ledger {
    term: Term,
    configuration: raft::Index,
    metric: Metric,
    tags: Tags,
    /// The nodes whose record may have to change.
    dirty: BTreeSet<Name>,
    /// Under way into the log, by which command.
    pending: Vec<(Name, Option<Bytes>)>,
    proposed: RequestNumber,
    /// Nothing is written before.
    next_at: Time,
    /// When each node's metric was last written.
    metric_at: BTreeMap<Name, Time>,
    /// The nodes whose metric is to be written, and from when on.
    metric_updates: MetricUpdates,
}

/// The other nodes that a node watches, and asks whether they live.
#[derive(Clone, Copy)]
pub(crate) struct Watching<'a> {
    all: bool,
    raft: Option<&'a Raft>,
}

impl Watching<'_> {
    pub(crate) fn watches(self, node: &ActiveNode) -> bool {
        let configuration = self.raft.map(Raft::configuration);
        self.all
            || configuration.is_some_and(|configuration| configuration.is_voter(node.key))
            || VOTER_ROLES.contains(&node.role.as_str())
    }
}

impl Replica {
    /// The nodes that are online, as agreed, by this node's copy of the state. Empty at a witness,
    /// which has none, and as long as a member runs a build that knows nothing of it.
    pub fn agreed(&self) -> &Agreed {
        &self.roll_call.agreed
    }

    pub(crate) fn watching(&self) -> Watching<'_> {
        Watching {
            all: self.roll_call.watches_all,
            raft: self.cx.raft.as_ref(),
        }
    }

    /// The leader and a witness watch all nodes; so does a voter as long as nothing is agreed, and every node of a
    /// small cluster that has no majority to agree on anything.
    fn is_to_watch_all(&self) -> bool {
        let nobody = || self.cx.is_voter(self.cx.endpoint.key) && self.roll_call.agreed.is_empty();
        self.cx.role() == Some(Role::Leader)
            || self.cx.witness
            || nobody()
            || self.is_agreed_list_stuck()
    }

    fn is_agreed_list_stuck(&self) -> bool {
        self.quorum.is_lost && self.roll_call.agreed.len() <= FEW
    }

    /// Counts the agreed nodes as online until those without a proof have been asked in vain.
    fn adopt_agreed(&mut self) {
        for node in self.roll_call.agreed.nodes() {
            if node.name != self.cx.endpoint.name {
                self.cx.presence.adopt(node, self.cx.now);
            }
        }
    }

    /// Whether this node answers a question to all: ten thousand answers are too many.
    fn answers_all(&self) -> bool {
        !self.observes() || self.roll_call.agreed.len() <= FEW
    }

    fn observes(&self) -> bool {
        match self.cx.raft {
            None => self.cx.lobby.observes(),
            Some(_) => !self.cx.is_voter(self.cx.endpoint.key),
        }
    }

    /// Whether it is a learner without a leader. Perhaps no voter is left that could tell a node with an empty
    /// disk of this cluster, and that node would found another one beside the state that is held here. Where another
    /// cluster is there already, such as the one that was recovered from this, a new node belongs to that.
    fn is_left_alone(&self) -> bool {
        let is_member = self.cx.is_member(self.cx.endpoint.key) || self.cx.lobby.is_auto();
        is_member && !self.cx.is_led() && !self.split_brain.has_foreign_nodes()
    }

    /// We were cut off from one broker of several.
    pub(crate) fn doubt_link(&mut self, link: Link) {
        let watching = watching(self.roll_call.watches_all, &self.cx.raft);
        self.cx
            .presence
            .on_link_lost(link, |node| watching.watches(node), self.cx.now);
    }

    /// A first session is up.
    pub(crate) fn expect_kept_births(&mut self) {
        self.roll_call.kept_births = false;
        self.cx.presence.rush.on_connected(self.cx.now);
        self.roll_call.unheard_at = Some(self.cx.now + KEPT_BIRTHS);
    }

    /// A broker brought a status that it had kept.
    pub(crate) fn on_kept_birth(&mut self) {
        self.roll_call.kept_births = true;
    }

    /// Takes over the agreed records of voters that this node has not heard of, and asks them: some brokers
    /// retain nothing, or do not bring it to a subscription with a wildcard. By their metrics the next
    /// candidate is chosen.
    fn take_over_unheard(&mut self) {
        if self.unheard_deadline().is_none_or(|at| self.cx.now < at) {
            return;
        }
        self.roll_call.unheard_at = None;
        let raft = self.cx.raft.as_ref();
        for node in self.roll_call.agreed.nodes() {
            let votes = raft.is_some_and(|raft| raft.configuration().is_voter(node.key));
            if votes && node.name != self.cx.endpoint.name && !self.cx.presence.tracks(&node.name) {
                self.cx.presence.adopt(node, self.cx.now);
                self.cx.outdated.rank = true;
            }
        }
    }

    fn unheard_deadline(&self) -> Option<Time> {
        let known = self.cx.phase == Phase::Running && !self.roll_call.agreed.is_empty();
        self.roll_call.unheard_at.filter(|_| known)
    }

    /// We were cut off.
    pub(crate) fn doubt_everyone(&mut self) {
        let watching = watching(self.roll_call.watches_all, &self.cx.raft);
        self.cx
            .presence
            .on_reconnected(|node| watching.watches(node), self.cx.now);
    }

    // Asking and answering.

    /// Asks the nodes that are due, and sends the answers that are due.
    pub(crate) fn call_the_roll(&mut self) {
        self.take_over_unheard();
        if self.next_question().is_some_and(|at| at <= self.cx.now) {
            let challenge = self.cx.endpoint.nonces.draw();
            let asks = self.cx.presence.due(challenge, self.cx.now);
            self.ask_roll(challenge, asks);
        }
        let (due, later) = std::mem::take(&mut self.roll_call.answers)
            .into_iter()
            .partition(|(at, ..)| *at <= self.cx.now);
        self.roll_call.answers = later;
        let due: Vec<(Time, Name, u64)> = due;
        for (_, to, echo) in due {
            let birth = self.birth();
            let present = Body::RollAnswer(RollAnswer { echo, birth });
            self.cx.endpoint.call(Some(&to), &present);
        }
    }

    /// Questions wait for the end of a rush, unless an election may need the answers. Most nodes prove that they are
    /// alive as they join, and so does the leader.
    fn next_question(&self) -> Option<Time> {
        let (due, rush) = (self.cx.presence.deadline()?, &self.cx.presence.rush);
        Some(match self.cx.role() {
            None if self.cx.lobby.stands_by(self.cx.now) => return None,
            None => due.max(rush.answered_at),
            Some(Role::Learner) => due.max(rush.ends_at),
            Some(Role::Leader) => due.max(rush.ends_at).max(rush.greeted_at),
            Some(_) => due,
        })
    }

    fn ask_roll(&mut self, challenge: u64, asks: Asks) {
        let call = |window: Duration| {
            Body::RollCall(Call {
                challenge,
                window_ms: window.as_millis() as u32,
            })
        };
        if let Some(window) = asks.everyone {
            let window = window.min(MAX_WINDOW);
            return self.cx.endpoint.call(None, &call(window));
        }
        for (name, asked) in asks.names {
            // An older build knows nothing of roll calls, but says how it is.
            if asked % 2 == 0 {
                self.cx.endpoint.call(Some(&name), &call(Duration::ZERO));
            }
            if asked % 2 == 1 || self.is_called_by_status(&name) {
                self.cx.endpoint.send_in_lobby(&name, &Body::StatusRequest);
            }
        }
    }

    /// Whether a node is also asked for its status, which admits it: consensus needs that of voters.
    fn is_called_by_status(&self, name: &Name) -> bool {
        let node = self.cx.presence.get(name);
        node.is_none_or(|node| self.cx.is_or_claims_to_be_voter(node) || self.cx.is_voter(node.key))
    }

    pub(crate) fn on_roll(&mut self, topic: &Topic, payload: &Bytes) -> Result<(), Refused> {
        if self.cx.endpoint.speaks() < 2 {
            return Ok(()); // It knows nothing of this, and is asked otherwise.
        }
        let Some(Incoming {
            from,
            key,
            incarnation,
            body,
            ..
        }) = self.cx.endpoint.receive_call(topic, payload)?
        else {
            return Ok(());
        };
        match body {
            Body::RollCall(call) => self.on_call(from, call),
            Body::RollAnswer(present) => {
                let Endpoint { topics, ring, .. } = &self.cx.endpoint;
                let claim = Status::parse(ring, topics.root(), &from, &present.birth)?;
                if claim.process() != (key, incarnation) {
                    return Err(Refused::Misplaced);
                }
                // A late answer is no offence.
                self.cx.presence.on_answer(claim, present.echo, self.cx.now);
                self.cx.outdated.rank |= self.cx.is_voter(key);
            }
            _ => return Err(Refused::Misplaced),
        }
        Ok(())
    }

    fn on_call(&mut self, from: Name, call: Call) {
        let running = self.cx.phase == Phase::Running && !self.cx.live.is_empty();
        if !running || self.roll_call.answers.len() >= MAX_ANSWERS {
            return;
        }
        let question = (from.clone(), call.challenge);
        if self.roll_call.called.contains(&question) {
            return;
        }
        if self.roll_call.called.len() == MAX_ANSWERS {
            self.roll_call.called.pop_front();
        }
        self.roll_call.called.push_back(question);
        let at = self.cx.now + draw_in(&mut self.cx.endpoint.nonces, call.window_ms);
        self.roll_call.answers.push((at, from, call.challenge));
    }

    pub(crate) fn roll_call_deadline(&self) -> Option<Time> {
        let answers = self.roll_call.answers.iter().map(|(at, ..)| *at).min();
        [answers, self.next_question(), self.unheard_deadline()]
            .into_iter()
            .flatten()
            .min()
    }

    // Agreeing.

    /// Begins, goes on with or ends the ledger, and proposes what is to be written.
    pub(crate) fn keep_ledger(&mut self) {
        let all = self.is_to_watch_all();
        if std::mem::replace(&mut self.roll_call.watches_all, all) != all {
            let (watching, now) = (watching(all, &self.cx.raft), self.cx.now);
            self.cx.presence.watch(|node| watching.watches(node), now);
            if self.is_agreed_list_stuck() {
                self.adopt_agreed();
            }
        }
        self.cx.endpoint.observes = self.observes() && !self.is_left_alone();
        self.cx.endpoint.deaf_to_lobby = !self.answers_all();
        let term = self.cx.term();
        let leads = self.cx.role() == Some(Role::Leader) && self.cx.consensus.applied_term == term;
        if !leads || self.cx.phase != Phase::Running {
            self.roll_call.ledger = None;
            self.cx.presence.take_touched();
            return;
        }
        if self.roll_call.ledger.as_ref().map(|ledger| ledger.term) != Some(term) {
            self.begin_ledger(term);
        }
        self.note_changes();
        if !self.can_work() || self.cx.is_mixed() {
            return;
        }
        let batch = self.next_batch();
        if !batch.is_empty() {
            let actions = batch.into_iter().map(|(name, record)| {
                let key = AgreedNode::state_key(&name);
                match record {
                    Some(value) => Action::put(key, value),
                    None => Action::Delete(KeyRange::Key(key)),
                }
            });
            let number = self.cx.propose_own(Write::Own(actions.collect()));
            if let Some(ledger) = &mut self.roll_call.ledger {
                ledger.proposed = number;
            }
        }
    }

    /// Takes over what was agreed: it counts until those that we have no proof of are asked in vain.
    fn begin_ledger(&mut self, term: Term) {
        self.follow_agreed();
        self.adopt_agreed();
        self.cx.outdated.rank = true;
        if !self.roll_call.kept_births {
            self.call_unknown();
        }
        self.roll_call.ledger = Some(Ledger {
            term,
            ..Ledger::default()
        });
    }

    /// Asks all nodes whether they are online: this one may have missed those that came when no node led.
    fn call_unknown(&mut self) {
        let challenge = self.cx.endpoint.nonces.draw();
        self.cx
            .presence
            .open_call(challenge, self.cx.now + 2 * OPEN_CALL);
        let window_ms = OPEN_CALL.as_millis() as u32;
        let call = Body::RollCall(Call {
            challenge,
            window_ms,
        });
        self.cx.endpoint.call(None, &call);
    }

    /// Notes the nodes whose record may have to change.
    fn note_changes(&mut self) {
        let configuration = self.cx.raft.as_ref().map(Raft::configuration_index);
        let configuration = configuration.unwrap_or_default();
        let RollCall { agreed, ledger, .. } = &mut self.roll_call;
        let Some(ledger) = ledger else { return };
        ledger.dirty.append(&mut self.cx.presence.take_touched());
        // Also right after it begins: no entry has index 0.
        if std::mem::replace(&mut ledger.configuration, configuration) != configuration {
            let agreed = agreed.nodes().map(|node| &node.name);
            let names = agreed.chain(self.cx.presence.names());
            ledger.dirty.extend(names.cloned());
            ledger.dirty.insert(self.cx.endpoint.name.clone());
        }
        if std::mem::replace(&mut ledger.metric, self.cx.metric) != self.cx.metric {
            ledger.dirty.insert(self.cx.endpoint.name.clone());
        }
        if ledger.tags != self.cx.tags {
            ledger.tags = self.cx.tags.clone();
            ledger.dirty.insert(self.cx.endpoint.name.clone());
        }
        let written = |(name, record): &(Name, Option<Bytes>)| {
            agreed.get(name).map(AgreedNode::to_json) == *record
        };
        // All of an entry is written, or nothing.
        if ledger.pending.first().is_some_and(written) {
            ledger.pending.clear();
        }
    }

    /// The records to write now; they are under way from then on.
    fn next_batch(&mut self) -> Vec<(Name, Option<Bytes>)> {
        let Some(mut ledger) = self.roll_call.ledger.take() else {
            return Vec::new();
        };
        let mut batch = Vec::new();
        if ledger.pending.is_empty() && self.cx.now >= ledger.next_at {
            batch = self.batch(&mut ledger);
        }
        if !batch.is_empty() {
            ledger.pending.clone_from(&batch);
            let is_busy = self.cx.presence.rush.causes_load(self.cx.now);
            ledger.next_at = self.cx.now + if is_busy { RUSH_GAP } else { GAP };
        }
        self.roll_call.ledger = Some(ledger);
        batch
    }

    fn batch(&self, ledger: &mut Ledger) -> Vec<(Name, Option<Bytes>)> {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        let mut take = |name: Name, record: Option<Bytes>| {
            bytes += name.as_str().len() + record.as_ref().map_or(0, Bytes::len);
            batch.push((name, record));
            batch.len() < BATCH && bytes < BATCH_BYTES
        };
        let mut more = true;
        while more && let Some(name) = ledger.dirty.pop_first() {
            let before = self.roll_call.agreed.get(&name);
            match (self.present_record(&name), before) {
                (None, _) => {}
                (Some(after), before) if after.as_ref() == before => {}
                (Some(Some(after)), Some(before)) if after.differs_by_metric(before) => {
                    let last = ledger.metric_at.get(&name);
                    let at = last.map_or(self.cx.now, |at| *at + METRIC_INTERVAL);
                    ledger.metric_updates.add(at.max(self.cx.now), name);
                }
                (Some(after), _) => {
                    if after.is_none() {
                        ledger.metric_at.remove(&name);
                    }
                    more = take(name, after.as_ref().map(AgreedNode::to_json));
                }
            }
        }
        let mut metrics = 0;
        while more
            && metrics < METRICS
            && let Some(name) = ledger.metric_updates.take_due(self.cx.now)
        {
            if let Some(Some(after)) = self.present_record(&name)
                && self.roll_call.agreed.get(&name) != Some(&after)
            {
                metrics += 1;
                ledger.metric_at.insert(name.clone(), self.cx.now);
                more = take(name, Some(after.to_json()));
            }
        }
        batch
    }

    /// The right record of a node; `None` while that is in doubt, `Some(None)` if there
    /// should be none.
    fn present_record(&self, name: &Name) -> Option<Option<AgreedNode>> {
        if *name == self.cx.endpoint.name {
            let Endpoint {
                key, incarnation, ..
            } = self.cx.endpoint;
            return Some(Some(AgreedNode {
                name: name.clone(),
                key,
                incarnation,
                role: self.agreed_role(key),
                metric: self.cx.metric,
                tags: self.cx.tags.clone(),
            }));
        }
        match self.cx.presence.standing(name) {
            Standing::There(node, incarnation) => Some(Some(AgreedNode {
                name: name.clone(),
                key: node.key,
                incarnation,
                role: self.agreed_role(node.key),
                metric: node.metric,
                tags: node.tags.clone(),
            })),
            Standing::Doubtful => None,
            Standing::Gone => Some(None),
        }
    }

    fn agreed_role(&self, key: NodeKey) -> AgreedRole {
        let Some(raft) = &self.cx.raft else {
            return AgreedRole::Observer;
        };
        let configuration = raft.configuration();
        match key {
            key if configuration.is_witness(key) => AgreedRole::Witness,
            key if configuration.is_voter(key) => AgreedRole::Voter,
            key if configuration.is_member(key) => AgreedRole::Learner,
            _ => AgreedRole::Observer,
        }
    }

    /// A batch of records did not get into the log: it is worked out anew.
    pub(crate) fn on_record_refused(&mut self, number: RequestNumber) {
        if let Some(ledger) = &mut self.roll_call.ledger
            && ledger.proposed == number
        {
            let names = ledger.pending.drain(..).map(|(name, _)| name);
            ledger.dirty.extend(names);
            ledger.next_at = self.cx.now + GAP;
        }
    }

    pub(crate) fn ledger_deadline(&self) -> Option<Time> {
        let ledger = self.roll_call.ledger.as_ref()?;
        if !ledger.pending.is_empty() || !self.can_work() || self.cx.may_be_mixed {
            return None;
        }
        let now = (!ledger.dirty.is_empty()).then_some(ledger.next_at);
        let swing = ledger.metric_updates.next_at();
        let swing = swing.map(|at| at.max(ledger.next_at));
        [now, swing].into_iter().flatten().min()
    }

    // Following.

    /// Follows the state, and reports changes of nodes that this one does not watch itself.
    pub(crate) fn follow_agreed(&mut self) {
        if self.cx.witness {
            return;
        }
        self.roll_call.agreed.follow(&self.cx.store);
        let changes = self.roll_call.agreed.take_changes();
        if changes.is_empty() {
            return;
        }
        for (name, before) in changes {
            let after = self.roll_call.agreed.get(&name);
            let Some(node) = after.or(before.as_ref()).map(|node| self.listed(node)) else {
                continue;
            };
            if let Some(after) = after {
                self.cx
                    .presence
                    .forget_end(after, self.roll_call.ledger.is_some());
            }
            if name == self.cx.endpoint.name || self.watching().watches(&node) {
                continue;
            }
            if let (Some(before), None) = (&before, after) {
                self.cx.presence.agreed_gone(before);
            }
            let event = match (before.is_some(), after.is_some()) {
                (false, _) => PresenceEvent::Arrived(node),
                (true, true) => PresenceEvent::Changed(node),
                (true, false) => PresenceEvent::Departed(node),
            };
            self.cx.event(Event::Presence(event));
        }
        self.cx.event(Event::Agreed);
    }

    /// An agreed node as the list of nodes shows it: by its own last status, if we have that.
    fn listed(&self, agreed: &AgreedNode) -> ActiveNode {
        let seen = self.cx.presence.get(&agreed.name);
        match seen.filter(|seen| seen.key == agreed.key) {
            Some(seen) => seen.clone(),
            None => agreed.as_active(),
        }
    }

    /// All other nodes that are online: agreed nodes that are not known to be gone, and nodes that this one
    /// watches and sees itself.
    pub(crate) fn others_there(&self) -> Vec<ActiveNode> {
        let watching = self.watching();
        let agreed = self.roll_call.agreed.nodes();
        let agreed = agreed.filter(|node| node.name != self.cx.endpoint.name);
        let agreed = agreed.filter(|node| !self.cx.presence.reports_gone(node));
        let agreed = agreed.map(|node| self.listed(node));
        // Before anything is agreed there is only what each says itself.
        let unknown = self.roll_call.agreed.is_empty();
        let seen = self.cx.presence.active().filter(|node| {
            let counts = unknown || watching.watches(node);
            counts && self.roll_call.agreed.get(&node.name).is_none()
        });
        agreed.chain(seen.cloned()).collect()
    }
}

fn watching(all: bool, raft: &Option<Raft>) -> Watching<'_> {
    let raft = raft.as_ref();
    Watching { all, raft }
}
