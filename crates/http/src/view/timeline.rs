//! Where leadership went, and why: newest first.
//!
//! A node has logged it, with its reasons. A client has to see for itself, from when it began to look.

use std::collections::VecDeque;
use std::time::SystemTime;

use raft_over_mqtt::__private::LogLine;
use serde_json::{Value, json};

/// How many entries are shown: as many lines as a node keeps of its log.
const MAX_ENTRIES: usize = 256;

/// How long before a change of leader its cause is looked for, in milliseconds.
const CAUSE_WITHIN: u64 = 60_000;

/// A leader that is stopped hands over first, and ends within this time.
const STOP_WITHIN: u64 = 5_000;

/// The reason of a voter that has left in good order.
pub(super) const STOPPED: &str = "stopped";

#[derive(Clone, Debug)]
struct Entry {
    /// Milliseconds since 1970.
    at: u64,
    level: &'static str,
    kind: String,
    text: String,
    term: Option<u64>,
    leader: Option<String>,
    peer: Option<String>,
    reason: Option<String>,
    /// Why another leads.
    cause: Option<String>,
}

#[derive(Debug, Default)]
pub(super) struct Timeline {
    /// The node whose log it shows.
    own: Option<String>,
    entries: VecDeque<Entry>,
    leader: Option<String>,
    term: Option<u64>,
    /// The leader before, and since when the present one leads.
    former: Option<String>,
    led_since: Option<u64>,
}

impl Timeline {
    pub(super) fn of(own: Option<String>) -> Timeline {
        Timeline {
            own,
            ..Timeline::default()
        }
    }

    /// The start of the present leadership, in milliseconds since 1970.
    pub(super) fn led_since(&self) -> Option<u64> {
        self.led_since
    }

    /// A line of the node's log.
    pub(super) fn on_line(&mut self, line: LogLine) {
        self.add(Entry {
            at: millis(line.at),
            level: line.level,
            kind: line.kind,
            text: line.message,
            term: line.term,
            leader: line.leader,
            peer: line.peer,
            reason: line.reason,
            cause: None,
        });
    }

    /// A client sees another leader.
    pub(super) fn on_leader(&mut self, leader: &str, term: u64) {
        self.see(
            "info",
            "leader",
            format!("{leader} is leader, term {term}"),
            |entry| {
                entry.term = Some(term);
                entry.leader = Some(leader.to_owned());
            },
        );
    }

    /// A client sees that there is no leader.
    pub(super) fn on_no_leader(&mut self) {
        let text = "no leader: writes are unavailable".to_owned();
        self.see("warn", "no", text, |_| {});
    }

    /// A client loses its brokers, or reaches one again.
    pub(super) fn on_broker(&mut self, is_connected: bool) {
        let (level, text) = match is_connected {
            true => ("info", "a broker is reachable again"),
            false => ("warn", "no broker is reachable from here"),
        };
        self.see(level, "problem", text.to_owned(), |_| {});
    }

    /// A client sees a voter come or go.
    pub(super) fn on_voter(&mut self, name: &str, is_online: bool, was_stopped: bool) {
        let (level, state, reason) = match (is_online, was_stopped) {
            (true, _) => ("info", "is online", None),
            (false, true) => ("info", "was stopped", Some(STOPPED.to_owned())),
            (false, false) => ("warn", "is offline", None),
        };
        self.see(level, "voter", format!("voter {name} {state}"), |entry| {
            entry.peer = Some(name.to_owned());
            entry.reason = reason;
        });
    }

    fn see(
        &mut self,
        level: &'static str,
        kind: &str,
        text: String,
        more: impl FnOnce(&mut Entry),
    ) {
        let mut entry = Entry {
            at: millis(SystemTime::now()),
            level,
            kind: kind.to_owned(),
            text,
            term: None,
            leader: None,
            peer: None,
            reason: None,
            cause: None,
        };
        more(&mut entry);
        self.add(entry);
    }

    fn add(&mut self, mut entry: Entry) {
        let is_new = (&entry.leader, entry.term) != (&self.leader, self.term);
        if entry.kind == "leader" && entry.leader.is_some() && is_new {
            self.term = entry.term;
            self.former = std::mem::replace(&mut self.leader, entry.leader.clone());
            // Of the first leader that is seen it is known only if this node has just become it.
            let is_news = self.former.is_some() || entry.leader == self.own;
            self.led_since = is_news.then_some(entry.at);
            entry.cause = self.cause(entry.at);
        }
        if entry.reason.as_deref() == Some(STOPPED)
            && let Some(former) = self.former.as_ref().filter(|_| entry.peer == self.former)
            && let Some(change) = self.entries.iter_mut().rev().find(|it| {
                it.kind == "leader" && (&it.leader, it.term) == (&self.leader, self.term)
            })
            && change.at + STOP_WITHIN >= entry.at
        {
            change.cause.get_or_insert(format!("{former} was stopped"));
        }
        self.entries.push_front(entry);
        self.entries.truncate(MAX_ENTRIES);
    }

    /// Why the former leader leads no more, as far as the entries since it began tell.
    fn cause(&self, now: u64) -> Option<String> {
        let former = self.former.as_deref()?;
        let recent = self.entries.iter().take_while(|entry| {
            entry.at + CAUSE_WITHIN >= now && (entry.kind != "leader" || entry.leader.is_none())
        });
        let told = |entry: &Entry| match (entry.kind.as_str(), entry.peer.as_deref()) {
            ("transfer", Some(_)) if entry.level == "info" => {
                let why = entry.reason.as_ref()?;
                Some(format!("{former} transferred leadership: {why}"))
            }
            ("voter", Some(peer)) if peer == former => {
                match entry.reason.as_deref() == Some(STOPPED) {
                    true => Some(format!("{former} was stopped")),
                    false if entry.level == "warn" => Some(format!("{former} went offline")),
                    false => None,
                }
            }
            ("stalled", _) if self.own.as_deref() == Some(former) => {
                Some(format!("{former} stood still"))
            }
            _ => None,
        };
        // Only the former leader knows of a transfer. A guess would make one look like a failure.
        let again = self.leader.as_deref() == Some(former);
        let cause = { recent }.find_map(told);
        cause.or_else(|| again.then(|| "it was elected again".to_owned()))
    }

    pub(super) fn json(&self) -> Value {
        let entry = |entry: &Entry| {
            json!({
                "at": entry.at,
                "level": entry.level,
                "kind": entry.kind,
                "text": entry.text,
                "term": entry.term,
                "leader": entry.leader,
                "cause": entry.cause,
            })
        };
        self.entries.iter().map(entry).collect()
    }
}

fn millis(at: SystemTime) -> u64 {
    let since = at
        .duration_since(SystemTime::UNIX_EPOCH)
        .unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cause(timeline: &Timeline) -> Option<&str> {
        timeline.entries.front()?.cause.as_deref()
    }

    #[test]
    fn another_leader_has_a_cause() {
        let mut timeline = Timeline::default();
        timeline.on_leader("a", 2);
        assert_eq!(cause(&timeline), None);
        timeline.on_voter("a", false, false);
        timeline.on_leader("b", 3);
        assert_eq!(cause(&timeline), Some("a went offline"));
        timeline.on_leader("c", 4);
        assert_eq!(cause(&timeline), None, "it may have been a transfer");
        timeline.on_voter("b", false, true);
        assert_eq!(timeline.entries[0].level, "info");
        assert_eq!(timeline.entries[1].cause.as_deref(), Some("b was stopped"));
        timeline.on_leader("c", 5);
        assert_eq!(cause(&timeline), Some("it was elected again"));
    }

    /// A follower that was paused says nothing of the leader that was replaced meanwhile.
    #[test]
    fn only_the_node_itself_stood_still() {
        for (own, expected) in [("a", Some("a stood still")), ("b", None)] {
            let mut timeline = Timeline::of(Some(own.to_owned()));
            timeline.on_leader("a", 2);
            let text = "this process stood still for 3 s".to_owned();
            timeline.see("warn", "stalled", text, |_| {});
            timeline.on_leader("c", 3);
            assert_eq!(cause(&timeline), expected);
        }
    }
}
