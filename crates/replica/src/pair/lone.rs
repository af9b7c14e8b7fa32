//! A node that works while its peer is away: without a broker, across its own restarts, and on an operator's word.
//!
//! A node normally stops working when it has no session. The only voter of a pair goes on while one of these holds:
//!
//! | reason | why the peer does not work meanwhile |
//! |---|---|
//! | With `--take-over-after`, it has a permit. | The peer waits for longer than the permit lasts (`silence.rs`). |
//! | Without it, it was the exclusive leader when its last session ended. | The peer has no vote, and never takes over by itself. |
//! | An operator has declared the peer off. | The operator keeps it off until it can reach this node. |
//! | The peer has shut down with the broker. | It has waived its take-over (`waiver.rs`). |
//! | It is the only member. | There is no peer. |
//!
//! The first two do not hold with `refound` in a cluster without keys, which a peer that returns would replace.
//!
//! A node that has never had a session since its start does not count as exclusive. It may be an old image of the disk,
//! and only the broker would show that. An only member accepts that risk, because it would otherwise be worse off than a
//! machine without mqraft.

use std::time::Duration;

use protocol::channel::keys::Incarnation;
use protocol::channel::link::Link;
use protocol::name::Name;
use raft::Time;

use super::{Action, Pair, Situation};

/// How long a starting node waits for a session before it runs without one, so that an operator can reach it.
pub(super) const START_WAIT: Duration = Duration::from_secs(5);

/// The same for a node that still has the permit of its previous process.
pub(super) const RESUME_WAIT: Duration = Duration::from_secs(1);

impl Pair {
    /// When a node that has no session yet runs without one.
    pub(crate) fn starts_at(&self) -> Time {
        self.starts_at
    }

    /// Whether this node keeps working when it has no session.
    pub(crate) fn may_work_offline(&self) -> bool {
        self.may_work_offline
    }

    pub(super) fn is_vouched(&self) -> bool {
        self.notebook.notes.is_vouched
    }

    /// Whether a restart could give this node the right to work that it has given up for its peer.
    pub(crate) fn may_resume(&self, now: Time) -> bool {
        let timed = self.timed.as_ref();
        timed.is_some_and(|timed| {
            let mut versions = self.notebook.versions();
            versions.any(|notes| notes.is_vouched || timed.is_usable(notes.permit, now))
        })
    }

    /// A process with the cluster key has sent a fresh frame under this name.
    pub(crate) fn on_fresh_frame(
        &mut self,
        node: &Situation<'_>,
        from: &Name,
        process: Incarnation,
    ) {
        let notes = &mut self.notebook.notes;
        if node.is_rival(from) && notes.waived_by != Some(process.0) {
            notes.waived_by = None;
            notes.is_vouched = false;
            notes.is_outdated = false;
            notes.was_shut_down &= self.is_system_stopping;
        }
    }

    /// Whether [`Pair::on_fresh_frame`] could change anything.
    pub(crate) fn awaits_peer(&self) -> bool {
        let notes = &self.notebook.notes;
        notes.is_vouched || notes.was_shut_down || notes.is_outdated || notes.waived_by.is_some()
    }

    /// This voter is about to stop, because its machine shuts down.
    pub(crate) fn on_system_stopping(&mut self) {
        self.is_system_stopping = true;
        self.notebook.notes.was_shut_down = self.timed.is_some();
    }

    pub(crate) fn on_notes_written(&mut self, node: &Situation<'_>, has_succeeded: bool) {
        self.notebook.on_written(has_succeeded, node.now);
        if self.announces_waiver() {
            self.ask_rivals(node);
        }
    }

    /// When an only member that has never had a peer starts without a broker. Its disk may be an image from before the
    /// peer joined, so a slow network gets the take-over time to reveal that.
    pub(super) fn founder_starts_at(&self, node: &Situation<'_>) -> Option<Time> {
        let timed = self.timed.as_ref().filter(|_| node.is_only_member())?;
        Some(self.starts_at + timed.after())
    }

    /// Decides whether this node works without a session, and stores the notes if they have changed.
    pub(crate) fn keep_lone(&mut self, node: &Situation<'_>) {
        if node.raft.is_none() {
            return;
        }
        let (votes_alone, has_rival) = (node.votes_alone(), node.rivals().next().is_some());
        self.update_waiver(node);
        // A peer that was removed never returns.
        let is_needless = !has_rival && node.reaches_broker;
        self.notebook.notes.is_vouched &= votes_alone && !is_needless;
        self.defer_to_foreign_leader(node);
        self.has_had_peer |= has_rival;
        let notes = &mut self.notebook.notes;
        notes.is_last_member = node.is_only_member() && (notes.is_last_member || self.has_had_peer);
        let is_confirmed = || !node.is_cut_off && node.is_exclusive();
        let has_reason = match &self.timed {
            _ if self.is_vouched() => true,
            _ if node.split_brain.has_foreign_nodes() => false,
            _ if node.mode.is_elect() && node.store.is_free_of_user_keys() => false,
            _ if node.is_cut_off && self.may_work_offline => true,
            _ if self.notebook.notes.is_last_member => true,
            _ if let Some(at) = self.founder_starts_at(node) => node.now >= at || is_confirmed(),
            Some(_) => has_rival,
            None => has_rival && is_confirmed(),
        };
        self.may_work_offline = has_reason
            && votes_alone
            && !node.is_silent
            && self.is_permitted_for(Duration::ZERO, node.now);
        if let Some(timed) = &mut self.timed {
            timed.take_notes(node, &mut self.notebook.notes);
        }
        if self.notes_deadline(node).is_some_and(|at| node.now >= at) {
            let file = self.notebook.begin_write();
            self.act(Action::SaveNotes(file));
        }
    }

    /// When to write the notes. A restart must not find the right to work before a take-over has raised the tokens.
    pub(super) fn notes_deadline(&self, node: &Situation<'_>) -> Option<Time> {
        let grants = self.is_vouched() || self.notebook.notes.permit.is_some();
        let is_early = grants && node.store.token_floor() < self.skipped_tokens;
        self.notebook
            .deadline()
            .filter(|_| node.raft.is_some() && !is_early)
    }

    /// Sets the addresses at which the next session with the broker finds it.
    pub(crate) fn set_broker_addresses(&mut self, link: Link, addresses: Vec<String>) {
        if let Some(timed) = self.timed.as_mut().filter(|_| link == Link::FIRST) {
            timed.place.set_addresses(addresses);
        }
    }
}
