//! What it means when the broker hangs up without a word, time and again, soon after it has let us in.
//!
//! Of two clients with one id each ends the other's session when it connects. MQTT 5 has a reason code for
//! it, 3.1.1 has none. Some brokers also hang up on a message that their access list forbids. Where each of
//! our sessions has an id of its own, that is the likelier cause; but a broker may take the user's name for
//! the id.
//!
//! The other client may also connect before the broker has answered our SUBSCRIBE. That looks like a forbidden
//! subscription, but a forbidden subscription ends every attempt, not one between sessions that came up.

use std::time::Duration;

use crate::reason::DisconnectReason;

/// How many such ends in a row are no accident.
const HANG_UPS: u32 = 3;

/// A session that lasts longer has outlived the other client's next attempt.
const SOON: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct Contest {
    hang_ups: u32,
    client_id: String,
    /// The last two sessions had the same id.
    has_one_id: bool,
    last: LastAttempt,
}

/// How far the last attempt came.
#[derive(Clone, Copy, Default)]
enum LastAttempt {
    /// The broker did not let it in, or there was none.
    #[default]
    Failed,
    /// The broker hung up in place of an answer to SUBSCRIBE.
    EndedAtSubscribe,
    /// The broker granted the subscriptions.
    Subscribed,
}

impl Contest {
    /// A session is to be opened with this id.
    pub(crate) fn on_connect(&mut self, client_id: &str) {
        self.has_one_id = self.client_id == client_id;
        client_id.clone_into(&mut self.client_id);
    }

    /// Why a session ended that had lasted so long.
    pub(crate) fn on_lost(
        &mut self,
        reason: DisconnectReason,
        lasted: Duration,
    ) -> DisconnectReason {
        self.last = LastAttempt::Subscribed;
        let is_bare = matches!(reason, DisconnectReason::ClosedByBroker { detail: None });
        self.hang_ups = match is_bare && lasted < SOON {
            true => self.hang_ups.saturating_add(1),
            false => 0,
        };
        match (self.hang_ups >= HANG_UPS, self.has_one_id) {
            (true, true) => DisconnectReason::Contested,
            (true, false) => DisconnectReason::HangsUp,
            (false, _) => reason,
        }
    }

    /// Why an attempt came to nothing.
    pub(crate) fn on_failed(&mut self, reason: DisconnectReason) -> DisconnectReason {
        if !reason.is_at_subscribe() {
            // The broker itself has trouble.
            self.hang_ups = 0;
            self.last = LastAttempt::Failed;
            return reason;
        }
        let reason = match self.last {
            LastAttempt::Subscribed => {
                let bare = DisconnectReason::ClosedByBroker { detail: None };
                self.on_lost(bare, Duration::ZERO)
            }
            // It may be the first of a row.
            LastAttempt::Failed => {
                self.hang_ups = 1;
                reason
            }
            LastAttempt::EndedAtSubscribe => {
                self.hang_ups = 0;
                reason
            }
        };
        self.last = LastAttempt::EndedAtSubscribe;
        reason
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Where no client id was set, the message names the access list first.
    #[test]
    fn where_each_session_has_its_own_id_the_access_list_comes_first() {
        for (ids, first) in [
            (["gw", "gw", "gw"], "client id"),
            (["gw-1", "gw-2", "gw-3"], "access list"),
        ] {
            let mut contest = Contest::default();
            let ends = ids.map(|id| {
                contest.on_connect(id);
                let reason = DisconnectReason::ClosedByBroker { detail: None };
                contest.on_lost(reason, Duration::ZERO)
            });
            assert!(!ends[1].is_contest() && ends[2].is_contest());
            let text = ends[2].to_string();
            let causes = ["client id", "access list"].map(|cause| text.find(cause));
            assert!(causes.iter().all(Option::is_some), "{text}");
            assert_eq!(
                causes.into_iter().min().flatten(),
                text.find(first),
                "{text}"
            );
            assert!(text.contains("mqraft doctor"), "{text}");
        }
    }

    #[test]
    fn hang_ups_in_a_row_are_another_clients_doing() {
        let mut contest = Contest::default();
        contest.on_connect("gw");
        contest.on_connect("gw");
        let mut lost = |lasted| {
            let reason = DisconnectReason::ClosedByBroker { detail: None };
            let reason = contest.on_lost(reason, Duration::from_secs(lasted));
            matches!(reason, DisconnectReason::Contested)
        };
        assert_eq!([0, 1, 0, 2].map(&mut lost), [false, false, true, true]);
        assert_eq!([60, 0, 0, 0].map(&mut lost), [false, false, false, true]);
        contest.on_failed(DisconnectReason::NotAuthorised);
        let told = DisconnectReason::TakenOver;
        let told = contest.on_lost(told, Duration::ZERO);
        assert!(matches!(told, DisconnectReason::TakenOver));
        assert_eq!(contest.hang_ups, 0);
    }
}
