//! The holder's watch over its standbys: which one is lost, and which one is back.

use std::collections::BTreeMap;
use std::time::Duration;

use raft::Time;
use status::{EventKind, ServiceEvent, ServiceView};

/// How long a change must last to be an event. A machine seems offline between two sessions.
const STEADY: Duration = Duration::from_secs(3);

/// How long a machine that has just joined, or has just given the service up, may take to get ready without an event.
const ARRIVING: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, Default)]
pub(super) struct StandbyWatch {
    /// The holder before, whose old record may still say that it is ready.
    predecessor: Option<String>,
    machines: BTreeMap<String, Watched>,
}

#[derive(Clone, Copy, Debug)]
struct Watched {
    is_ready: bool,
    since: Time,
    /// Whether it counts as ready; `None` while it arrives.
    counts_as_ready: Option<bool>,
}

impl StandbyWatch {
    pub(super) fn after(predecessor: Option<String>) -> StandbyWatch {
        StandbyWatch {
            predecessor,
            machines: BTreeMap::new(),
        }
    }

    /// Returns the events, and when to call again.
    pub(super) fn step(
        &mut self,
        view: &ServiceView,
        holder: &str,
        now: Time,
    ) -> (Vec<ServiceEvent>, Option<Time>) {
        let before = std::mem::take(&mut self.machines);
        let (mut events, mut dues) = (Vec::new(), Vec::new());
        for standby in view.standbys() {
            let (machine, is_ready) = (&standby.machine, standby.is_ready());
            if machine == holder || self.machines.contains_key(machine) {
                continue;
            }
            let known = before.get(machine).copied();
            let mut watched = Watched {
                is_ready,
                since: known
                    .filter(|it| it.is_ready == is_ready)
                    .map_or(now, |it| it.since),
                counts_as_ready: known.and_then(|it| it.counts_as_ready),
            };
            let due = match watched.counts_as_ready {
                Some(counted) if counted == is_ready => None,
                None if !is_ready => Some(watched.since + ARRIVING),
                None if self.predecessor.as_ref() != Some(machine) => Some(now),
                _ => Some(watched.since + STEADY),
            };
            match due {
                Some(at) if now < at => dues.push(at),
                Some(_) if watched.counts_as_ready.replace(is_ready).is_some() => {
                    events.push(match is_ready {
                        true => ServiceEvent::new(EventKind::StandbyBack, machine, None),
                        false => ServiceEvent::new(
                            EventKind::StandbyLost,
                            machine,
                            Some(standby.in_words()),
                        ),
                    })
                }
                _ => {}
            }
            self.machines.insert(machine.clone(), watched);
        }
        (events, dues.into_iter().min())
    }
}
