//! A cluster that holds no keys and has lost its majority is given up, and the nodes that are left found a new one.
//!
//! This is for programs that only want a leader, and that may lose a name or a disk at any start
//! ([`Mode::Elect`](crate::Mode::Elect)). A node leaves as in `retire.rs`, and `formation/auto.rs` has it
//! found without waiting for the old cluster. If that comes back, the two meet as any two clusters do
//! (`handshake.rs`): one of them leads, and the other ends.
//!
//! A voter counts as alive from its first answer or new status in this node's MQTT session until its will. A retained status proves
//! nothing, since a broker that loses power keeps the statuses and publishes no wills. No will crosses a bridge that is
//! cut either, so the smaller side stays without a leader for as long as its sessions last.
//!
//! With `replicas`, a voter is alive while it answers polls, and only a majority of the replicas gives a cluster up.

use std::collections::BTreeMap;
use std::time::Duration;

use protocol::name::Name;
use protocol::state::token_clock::WallClock;
use protocol::state::tokens::Told;
use raft::{NodeKey, Raft, Term, Time};

use super::situation::Situation;
use super::{Action, SplitBrain};
use crate::presence::{Claim, MAX_NODES, Standing};

/// How long the other voters have to answer after this node has lost its session. They try to connect every second.
const RECONNECT_TIME: Duration = Duration::from_secs(5);

/// How long a majority has to restart, if the new cluster would have to wait for the longest lease.
const RESTART_TIME: Duration = Duration::from_millis(1_880);

/// How long a majority has to restart otherwise, and how long wills may precede the end of a broker that shuts down.
const SHORT_WAIT: Duration = Duration::from_secs(1);

/// These times on a slow link or disk, in commits.
const WAIT_COMMITS: u32 = 10;
const SHORT_WAIT_COMMITS: u32 = 7;

/// How often a node looks whether its claims have run out, once these times are over.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// How long a majority has to come back if another cluster already has a leader.
const BESIDE_A_LEADER: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(super) struct Refounding {
    pub(super) is_on: bool,
    /// The births of this session that no will has ended.
    births: BTreeMap<Name, Birth>,
    /// When this node's first session began, and its newest one if there were several.
    started_at: Option<Time>,
    reconnected_at: Option<Time>,
    /// The last contact with a leader, or as leader with a quorum.
    contact_at: Time,
    majority_lost_at: Option<Time>,
    /// The last term in which this node, as leader, has looked at the terms of all others.
    led_in: Option<Term>,
    /// When to give the cluster up if its majority stays lost.
    due: Option<Time>,
}

struct Birth {
    claim: Claim,
    has_answered: bool,
    /// Its status has changed in this session. A node that gets a vote after its arrival is never asked for an answer.
    is_renewed: bool,
    /// Whether this voter has answered, or has a renewed status that still counts as online.
    is_alive: bool,
    /// The voter was asked for its keys since the majority was lost.
    is_asked: bool,
}

impl Refounding {
    pub(super) fn new(is_on: bool) -> Refounding {
        Refounding {
            is_on,
            ..Refounding::default()
        }
    }

    /// A session begins after a time without any, in which wills may have been missed.
    pub(super) fn on_reconnected(&mut self, now: Time) {
        self.births.clear();
        match self.started_at {
            None => self.started_at = Some(now),
            Some(_) => self.reconnected_at = Some(now),
        }
    }

    /// Takes the status of another node, whose tag verified.
    pub(super) fn on_claim(&mut self, claim: &Claim) {
        let name = &claim.node.name;
        let known = self.births.get(name);
        if !claim.is_online() {
            if known.is_some_and(|birth| claim.ends(&birth.claim)) {
                self.births.remove(name);
            }
        } else if self.is_on && (known.is_some() || self.births.len() < MAX_NODES) {
            let same = known.filter(|birth| birth.claim.process() == claim.process());
            let birth = Birth {
                has_answered: same.is_some_and(|birth| birth.has_answered),
                is_renewed: same
                    .is_some_and(|birth| birth.is_renewed || claim.is_newer_than(&birth.claim)),
                is_alive: same.is_some_and(|birth| birth.is_alive),
                is_asked: false,
                claim: claim.clone(),
            };
            self.births.insert(name.clone(), birth);
        }
    }

    pub(super) fn is_majority_lost(&self) -> bool {
        self.majority_lost_at.is_some()
    }

    fn is_alive(&self, key: NodeKey, name: &str) -> bool {
        let birth = self.births.get(name);
        birth.is_some_and(|birth| birth.is_alive && birth.claim.node.key == key)
    }
}

impl SplitBrain {
    /// The highest revision and term that this node knows of: in its log, on the broker, or from another node's status.
    pub(crate) fn highest_known(&self, node: &Situation<'_>) -> Told {
        let mut known = self.handshake.told;
        known.note(node.highest_token(), node.term());
        for other in node.presence.active() {
            known.note(0, Term(other.term));
        }
        known
    }

    /// The term after which a new cluster starts, so that its fencing tokens exceed those of every cluster before it.
    /// Starting there saves the election that would raise the term later.
    pub(crate) fn founding_term(&self, node: &Situation<'_>) -> Term {
        let is_auto = node.formation.is_some_and(|ours| ours.is_auto());
        let known = match node.mode.is_elect() && is_auto {
            true => {
                let by_clock = node.clock.map(WallClock::term).unwrap_or_default();
                self.highest_known(node).term.max(by_clock)
            }
            false => Term(0),
        };
        known.max(Term(1))
    }

    /// Leaves a cluster that has been without its majority for long enough.
    pub(crate) fn consider_refounding(&mut self, node: &Situation<'_>) {
        if !node.mode.is_elect() || self.is_retiring() {
            return;
        }
        self.record_signs_of_life(node);
        if node.leads() {
            // A node that joins may remember a higher term than the founder could find.
            let is_new = self.refounding.led_in.replace(node.term()) != Some(node.term());
            let all = is_new.then(|| node.presence.active()).into_iter().flatten();
            let changed = node
                .presence
                .pending_events()
                .iter()
                .filter_map(|it| node.presence.get(&it.node().name));
            let terms = all.chain(changed).map(|other| Term(other.term));
            if let Some(term) = terms.max().filter(|term| *term > node.term()) {
                self.on_told(0, term);
            }
        }
        if self.is_obsolete(node) {
            return self.retire_now(node, node.name.clone());
        }
        let may_refound = self.may_refound(node);
        // A leader works until its lease ends, and that time counts towards the wait.
        if !may_refound || node.leads() {
            let lost_at = self.refounding.majority_lost_at.unwrap_or(node.now);
            self.refounding.majority_lost_at = may_refound.then_some(lost_at);
            self.refounding.due = None;
            return self.withdraw_notice();
        }
        self.ask_voters_for_keys();
        let lost_at = *self.refounding.majority_lost_at.get_or_insert(node.now);
        let due = self.refounding_time(node, lost_at);
        if node.now < due {
            self.refounding.due = Some(due);
            return;
        }
        self.refounding.due = Some(node.now + POLL_INTERVAL);
        if self.have_claims_run_out(node) && self.give_notice(node) {
            self.retire_now(node, node.name.clone());
        }
    }

    pub(super) fn refounding_deadline(&self, node: &Situation<'_>) -> Option<Time> {
        // Raft forgets a silent leader only after this part has had its turn, and a node without a vote has no other timer.
        let is_news = || node.mode.is_elect() && !node.is_led && self.may_refound(node);
        let due = self
            .refounding
            .due
            .or_else(|| is_news().then_some(node.now));
        due.filter(|_| !self.is_retiring())
    }

    /// Whether this node has started with a cluster without keys, which one with keys has replaced meanwhile.
    fn is_obsolete(&self, node: &Situation<'_>) -> bool {
        let has_just_started =
            node.is_running && !node.is_led && self.refounding.contact_at == Time(0);
        // A node that has only just joined would join the same cluster again.
        let has_log = node
            .raft
            .is_some_and(|raft| raft.last_index() > raft::Index(1));
        has_just_started
            && has_log
            && node.formation.is_some_and(|ours| ours.is_auto())
            && node
                .cluster_id
                .is_some_and(|id| node.evidence.shows_keys_outside(id))
            && !node.cluster_has_keys()
    }

    /// A voter that is left may hold keys that this node has missed. Its hello tells.
    fn ask_voters_for_keys(&mut self) {
        let is_new_loss = !self.refounding.is_majority_lost();
        for (name, birth) in &mut self.refounding.births {
            if birth.is_alive && (!std::mem::replace(&mut birth.is_asked, true) || is_new_loss) {
                self.actions
                    .push(Action::Ask(name.clone(), birth.claim.node.key));
            }
        }
    }

    fn record_signs_of_life(&mut self, node: &Situation<'_>) {
        if let Some(at) = node.raft.and_then(Raft::contact_at) {
            self.refounding.contact_at = self.refounding.contact_at.max(at);
        }
        for voter in node.voters().into_values() {
            let Some(birth) = self.refounding.births.get_mut(voter.as_str()) else {
                continue;
            };
            let standing = node.presence.standing(&birth.claim.node.name);
            if let Standing::There(other, process) = standing {
                birth.has_answered |= birth.claim.process() == (other.key, process);
            }
            birth.is_alive =
                birth.has_answered || birth.is_renewed && matches!(standing, Standing::Doubtful);
        }
    }

    /// The wait counts from the last contact, since the will of a frozen voter comes many seconds later.
    fn refounding_time(&self, node: &Situation<'_>, majority_lost_at: Time) -> Time {
        let new_lease = self.founding_wait();
        let configuration = node.raft.map(Raft::configuration);
        let old_lease = configuration.map_or(new_lease, |known| known.settings.lease());
        // A node whose new cluster can lead at once loses little if the majority comes back just after it has left.
        let (restart, after_wills) = match self.may_give_notice(node) {
            true => (
                node.time_limit(SHORT_WAIT, SHORT_WAIT_COMMITS),
                Duration::ZERO,
            ),
            false => (node.time_limit(RESTART_TIME, WAIT_COMMITS), SHORT_WAIT),
        };
        let Refounding {
            contact_at,
            started_at,
            reconnected_at,
            ..
        } = self.refounding;
        // Where heartbeats are rare, the voters may have run for seconds after the last one.
        let usual = raft::Options::default().heartbeat_interval;
        let interval = node.raft.map_or(usual, Raft::heartbeat_interval);
        let failed_at = majority_lost_at.min(contact_at + interval.saturating_sub(usual));
        let since = contact_at
            .max(failed_at)
            .max(started_at.unwrap_or_default());
        let since = since.max(node.presence.rush.answered_at);
        let restarted = since + restart;
        let reconnected = reconnected_at.map_or(restarted, |at| {
            at + node.time_limit(RECONNECT_TIME, WAIT_COMMITS)
        });
        let lease_ended = majority_lost_at + old_lease.saturating_sub(new_lease);
        // Where another cluster already has a leader, reviving this one would only interrupt it.
        let waited = match self.others.leaders().next() {
            Some(_) => majority_lost_at + node.time_limit(BESIDE_A_LEADER, WAIT_COMMITS),
            // A broker that shuts down publishes the wills just before it ends this node's session.
            None => restarted
                .max(reconnected)
                .max(majority_lost_at + after_wills),
        };
        waited.max(lease_ended)
    }

    fn may_refound(&self, node: &Situation<'_>) -> bool {
        let listens = node.is_running && node.is_connected;
        let is_auto = node.formation.is_some_and(|ours| ours.is_auto());
        listens
            && is_auto
            && (node.leads() || !node.is_led)
            && node.census.is_none_or(|census| census.has_majority())
            && !self.is_majority_alive(node)
            && !node.cluster_has_keys()
    }

    fn is_majority_alive(&self, node: &Situation<'_>) -> bool {
        let voters = node.voters();
        let is_alive = |key| match node.census {
            Some(census) => !census.is_silent(key),
            None => {
                key == node.key
                    || voters
                        .get(&key)
                        .is_some_and(|name| self.refounding.is_alive(key, name))
            }
        };
        let configuration = node.raft.map(|raft| raft.configuration());
        match configuration.filter(|known| known.all_voters().next().is_some()) {
            Some(configuration) => configuration.has_quorum(is_alive),
            // Nothing of the log has come yet: the founder is all that is known.
            None => voters.keys().copied().all(is_alive),
        }
    }
}
