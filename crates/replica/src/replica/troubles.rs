//! The list of a node's troubles, and the events for those that begin or end.
//!
//! Each part of the node only says what is wrong now. None remembers what it has reported.

use std::mem::discriminant;

use raft::Time;

use crate::context::Phase;
use crate::duplicates::wiped;
use crate::interface::Event;
use crate::missing_writes;
use crate::pair::Pair;
use crate::replica::Replica;
use crate::trouble::Trouble;
use crate::work::Availability;

impl Replica {
    /// The present troubles, most serious first.
    pub fn troubles(&self) -> Vec<Trouble> {
        let mut troubles = self.logged_troubles();
        troubles.retain(|it| !matches!(it, Trouble::PassedOver(_)));
        // These have log lines of their own: one for each failure, each lost disk and each connection attempt.
        troubles.extend(match self.availability() {
            Availability::BackingOff => Some(Trouble::WorkFailedLately),
            Availability::PartlyFailed => Some(Trouble::WorkPartlyFailed),
            Availability::Stalled | Availability::Unresponsive => Some(Trouble::WorkStalled),
            _ => None,
        });
        troubles.extend(wiped(&self.cx));
        troubles.extend(self.announcer.lost_brokers(&self.cx, self.is_in_pair()));
        // Every rollout passes through this state, so it is not logged.
        troubles.extend(self.backing.census().and_then(|it| it.lack_of_spares()));
        if let Some(cut_off) = self.ask_pair(Pair::cut_off_trouble) {
            // Their remedies need a broker.
            troubles.retain(|it| !matches!(it, Trouble::Alone { .. } | Trouble::NoPermit { .. }));
            troubles.push(cut_off);
        }
        troubles
    }

    /// The troubles whose start and end are events. This allocates nothing while there are none.
    fn logged_troubles(&self) -> Vec<Trouble> {
        let for_library = |outage: Trouble| match self.cx.mode.is_elect()
            && outage.is_outage()
            && self.situation().cluster_has_keys()
        {
            true => Trouble::KeysAtStake(Box::new(outage)),
            false => outage,
        };
        let outage = self.voter_monitor.outage_since();
        (self.old_releases.trouble().into_iter())
            .chain(outage.map(|since| for_library(self.describe_outage(since))))
            .chain(missing_writes::trouble(&self.cx))
            .chain(self.backing.census().and_then(|it| it.trouble()))
            .chain((self.cx.lobby.standing_trouble().cloned()).or_else(|| self.unrouted_prefix()))
            .chain(self.duplicates.same_id_trouble())
            .chain(
                self.split_brain
                    .troubles(&self.situation())
                    .into_iter()
                    .flatten(),
            )
            .chain(self.duplicates.same_name_trouble(&self.cx))
            .chain(self.steering.cancelled_work(&self.cx))
            .chain(self.steering.lasting_lack_of_work(&self.cx))
            .chain(self.announcer.consumer_troubles(&self.cx, self.work()))
            .chain(self.server.trouble())
            .chain(self.disk.troubles())
            .chain(self.config_problem.clone().map(Trouble::Config))
            .chain(self.pair_troubles().into_iter().flatten())
            .collect()
    }

    /// Emits an event for each trouble that has ended, begun or changed in this step.
    pub(crate) fn report_troubles(&mut self) {
        self.announcer
            .search_missing_consumers(&self.cx, self.steering.work());
        let present = self.logged_troubles();
        if present == self.reported_troubles || self.cx.phase == Phase::Stopped {
            return;
        }
        let before = std::mem::replace(&mut self.reported_troubles, present.clone());
        for old in &before {
            // The next leader refuses the keys too, and reports that itself.
            let is_passed_on = matches!(old, Trouble::MissingWrites { .. })
                && missing_writes::refusing(&self.cx.store).is_some();
            if !is_passed_on && !present.iter().any(|new| continues(old, new)) {
                self.cx.event(Event::TroubleEnded(old.clone()));
            }
        }
        for new in present {
            if !before.iter().any(|old| covers(old, &new)) {
                self.cx.event(Event::Trouble(new));
            }
        }
    }

    /// The trouble of a missing majority, unless that may be back in a moment.
    pub(crate) fn no_quorum(&self) -> Option<Trouble> {
        let since = self
            .voter_monitor
            .no_quorum_since(&self.cx, self.is_fencing())?;
        Some(self.describe_outage(since))
    }

    pub(super) fn offline_voters(&self) -> Vec<String> {
        let mut voters = self.cx.voters();
        voters.retain(|key, name| !self.cx.reaches(*key, name));
        voters.into_values().collect()
    }

    fn describe_outage(&self, since: Time) -> Trouble {
        let (voters, missing) = (self.cx.voters(), self.offline_voters());
        let since = self.cx.unix_seconds(since);
        self.ask_pair(|pair, node| pair.undecided(node, &missing, since))
            .unwrap_or(Trouble::NoQuorum {
                voters: voters.len(),
                missing,
                since,
            })
    }
}

/// Whether `old` has not ended while `new` is present.
fn continues(old: &Trouble, new: &Trouble) -> bool {
    match (old, new) {
        (Trouble::Filling { percent: old }, Trouble::Filling { percent: new }) => new >= old,
        _ => discriminant(old) == discriminant(new) || old.is_outage() && new.is_outage(),
    }
}

/// Whether `new` is no news after `old`. An outage is reported once, however its details change.
fn covers(old: &Trouble, new: &Trouble) -> bool {
    match (old, new) {
        (Trouble::Filling { percent: old }, Trouble::Filling { percent: new }) => new <= old,
        _ => old == new || old.is_outage() && new.is_outage(),
    }
}
