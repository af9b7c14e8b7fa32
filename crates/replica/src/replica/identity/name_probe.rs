//! Checks that a node's name is free.
//!
//! A starting node sends a probe to its own name, and any node that already has the name answers. If two start at once,
//! only one stays. The broker also returns the probe to its sender, which measures the round trip.
//!
//! Until its name is found free, a process echoes no challenge. If it were admitted, it would displace a running node
//! with the same id at that node's peers, and silence it (`duplicates.rs`), at each start by a supervisor.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use protocol::channel::keys::Incarnation;
use protocol::channel::link::Link;
use protocol::name::Name;
use protocol::wire::{Body, Occupied};
use raft::{Durable, Index, NodeKey, Raft, Time};

use crate::context::Phase;
use crate::interface::StopReason;
use crate::replica::Replica;
use crate::trouble::Trouble;

/// The minimum time that a starting node waits for an answer from another node with its name.
const PROBE_TIME: Duration = Duration::from_millis(100);

/// How long a starting node waits if not even its own probe comes back.
pub(crate) const PROBE_GIVEN_UP: Duration = Duration::from_secs(2);

/// How often a node that may lead measures the round trip. The interval is at least [`MEASURE_TIMEOUTS`] election
/// timeouts, because users set long timeouts to keep traffic low.
const MEASURE_INTERVAL: Duration = Duration::from_secs(10);
const MEASURE_TIMEOUTS: u32 = 30;

/// The longest interval while a slow link lengthens the timeouts, so that they shrink soon after it has recovered.
const SLOW_LINK_INTERVAL: Duration = Duration::from_mins(1);

/// How many probes are awaited at once, and for how long. The oldest is given up first. A sole voter of `elect` sends
/// one after each heartbeat.
const MAX_PROBES: usize = 32;
const LONGEST_ROUND_TRIP: Duration = Duration::from_secs(10);

/// This node's probes for other processes of its name.
#[derive(Default)]
pub(crate) struct NameProbe {
    /// The probes that are under way, oldest first.
    probes: VecDeque<Probe>,
    /// When to measure the round trip again.
    probe_at: Time,
    /// When the last probe was sent.
    probed_at: Time,
    /// The last measurement, until it has been passed to Raft.
    round_trip: Option<Duration>,
    /// Until when another process of our name may answer the probe of a new session.
    reprobing: Option<Time>,
    /// Set after a time without any broker. Until then, a process that probes for this name may have had it first.
    yields_until: Option<Time>,
    /// When the oldest probe was sent that no other has come back after.
    unheard_since: Option<Time>,
}

struct Probe {
    frame: Bytes,
    sent_at: Time,
    /// The last heartbeat that was sent before this probe.
    heartbeat: Option<Time>,
}

impl NameProbe {
    pub(crate) fn new(now: Time) -> NameProbe {
        NameProbe {
            probe_at: now,
            ..NameProbe::default()
        }
    }

    pub(crate) fn is_under_way(&self) -> bool {
        !self.probes.is_empty()
    }

    /// Stops waiting for answers whose time is over.
    pub(crate) fn on_time(&mut self, now: Time) {
        self.reprobing.take_if(|until| now >= *until);
    }
}

impl Replica {
    pub(crate) fn on_probe(&mut self, from: &Name, incarnation: Incarnation) {
        if *from != self.cx.endpoint.name {
            return;
        }
        let ours = self.cx.endpoint.incarnation;
        if incarnation == ours {
            self.on_own_probe();
            return;
        }
        // If two processes start at once, the lower incarnation stays.
        let yields = self
            .name_probe
            .yields_until
            .is_some_and(|until| self.cx.now < until);
        let here_first = self.cx.phase == Phase::Running && !yields;
        if here_first || ours < incarnation {
            let occupied = Occupied {
                incarnation: incarnation.0,
                idle_at: self.idle_at(),
                outgrown_at: None,
            };
            let me = self.cx.endpoint.name.clone();
            self.cx
                .endpoint
                .send_in_lobby(&me, &Body::Occupied(occupied));
        } else if self.cx.phase != Phase::Running && !self.name_probe.is_under_way() {
            // The other process may have subscribed only after our probe had passed the broker. Its answer may come after
            // this node has begun to run, and both would stop if this one had claimed the name by then.
            self.probe();
            self.await_namesakes(true);
        }
    }

    /// Asks any other process of this name to answer, and measures the round trip to the broker.
    pub(crate) fn probe(&mut self) {
        let me = self.cx.endpoint.name.clone();
        self.cx.endpoint.send_in_lobby(&me, &Body::Probe);
        if self.name_probe.probes.len() == MAX_PROBES {
            self.name_probe.probes.pop_front();
        }
        let frame = self.cx.endpoint.last_out().cloned().unwrap_or_default();
        self.name_probe.probes.push_back(Probe {
            frame,
            sent_at: self.cx.now,
            heartbeat: self.split_brain.unconfirmed_heartbeat(),
        });
        self.name_probe.unheard_since.get_or_insert(self.cx.now);
        self.name_probe.probed_at = self.cx.now;
        self.name_probe.probe_at =
            self.cx.now + MEASURE_INTERVAL.max(MEASURE_TIMEOUTS * self.cx.options.election_timeout);
    }

    /// A running node has a new session: another process may have taken its name meanwhile.
    pub(crate) fn await_namesakes(&mut self, yields: bool) {
        self.name_probe.reprobing = Some(self.cx.now + PROBE_GIVEN_UP.max(3 * self.cx.link_time()));
        if yields {
            self.name_probe.yields_until = self.name_probe.reprobing;
        }
    }

    /// Sends a probe if one is due. Raft needs a current round trip to keep the campaigns of different ranks apart.
    pub(crate) fn measure(&mut self) {
        if self.probe_deadline().is_some_and(|at| self.cx.now >= at) {
            self.probe();
            // An earlier announcement may have been lost.
            self.cx.announce_addresses();
        }
    }

    /// Repeats a probe that took long, unless another is under way.
    pub(crate) fn measure_distance(&mut self) {
        let may_probe = self.cx.phase == Phase::Running && self.name_probe.probes.is_empty();
        if may_probe && self.lease_policy.needs_round_trip() {
            self.probe();
        }
    }

    /// Measures again after a broker was lost. It may have been the fastest one, so the last result no longer applies,
    /// and pending probes may never return.
    pub(crate) fn measure_anew(&mut self) {
        self.name_probe.probes.clear();
        self.name_probe.probe_at = self.cx.now;
    }

    /// Consensus doubts its last measurement. A node that has stopped sends nothing, so that measurement stands.
    pub(crate) fn measure_now(&mut self) {
        match self.cx.phase {
            Phase::Stopped => self.consensus(raft::Input::RoundTrip(self.cx.broker_round_trip)),
            _ if self.cx.live.is_empty() => {}
            _ => self.probe(),
        }
    }

    pub(crate) fn probe_deadline(&self) -> Option<Time> {
        if self.cx.phase != Phase::Running || self.cx.live.is_empty() {
            return None;
        }
        let NameProbe {
            probe_at,
            probed_at,
            ..
        } = self.name_probe;
        let timeout = self.cx.options.election_timeout;
        let is_slow = |raft: &Raft| 3 * raft.measured().longest_round_trip > timeout;
        match self.cx.raft.as_ref().is_some_and(is_slow) {
            true => Some(probe_at.min(probed_at + SLOW_LINK_INTERVAL)),
            // A node without a vote only has to notice that a slow link has recovered.
            false => self.cx.is_voter(self.cx.endpoint.key).then_some(probe_at),
        }
    }

    /// Records the round trip if this frame is one of this node's probes. Only the first copy counts, which comes from
    /// the fastest broker. A broker may deliver any number of copies.
    ///
    /// A direct path counts only while no broker is connected, because the tiebreaker and some nodes may be as far away
    /// as the broker.
    pub(crate) fn time_probe(&mut self, frame: &Bytes, over: Link) {
        if over.is_direct() && self.cx.live.has_broker() {
            return;
        }
        let Some(place) = self
            .name_probe
            .probes
            .iter()
            .position(|probe| probe.frame == frame)
        else {
            return;
        };
        let Probe {
            sent_at, heartbeat, ..
        } = self.name_probe.probes[place];
        let took = self.cx.now.since(sent_at);
        self.split_brain.on_echo(sent_at, heartbeat);
        if let Some(lost) = self.name_probe.probes.range(..place).next_back() {
            self.split_brain.on_probe_lost(lost.sent_at, self.cx.now);
        }
        self.name_probe.probes.drain(..=place);
        if took < LONGEST_ROUND_TRIP {
            self.cx.broker_round_trip = took;
            self.name_probe.round_trip = Some(took);
            self.announce_round_trip();
            let is_loaded = self.cx.presence.rush.causes_load(self.cx.now);
            self.lease_policy
                .on_round_trip(took, is_loaded, self.cx.now);
            if !is_loaded {
                self.measure_distance();
            }
            if self.cx.is_broker(over) {
                self.with_pair(|pair, node, _| pair.on_broker_answered(node));
            }
        }
    }

    /// Returns a lower bound on the round trip while the first probe is pending. The value is capped, since a broker
    /// may never return the probe.
    pub(crate) fn unanswered_probe(&self) -> Duration {
        let first = self
            .name_probe
            .probes
            .front()
            .filter(|_| self.cx.broker_round_trip.is_zero());
        first.map_or(Duration::ZERO, |probe| {
            self.cx.now.since(probe.sent_at).min(PROBE_GIVEN_UP)
        })
    }

    /// The trouble of a broker that drops a prefix with `$` without saying so.
    pub(crate) fn unrouted_prefix(&self) -> Option<Trouble> {
        let (since, root) = (
            self.name_probe.unheard_since?,
            self.cx.endpoint.topics.root(),
        );
        let is_unrouted = root.starts_with('$')
            && self.cx.broker_round_trip.is_zero()
            && self.cx.reaches_broker()
            && self.cx.now.since(since) >= LONGEST_ROUND_TRIP;
        is_unrouted.then(|| Trouble::Forbidden {
            topic: format!("{root}/#"),
        })
    }

    /// Our own probe came back, so any other process of this name has it as well.
    pub(super) fn on_own_probe(&mut self) {
        self.name_probe.unheard_since = None;
        if let Phase::Probing { since, until } = self.cx.phase
            && until == since + PROBE_GIVEN_UP
        {
            // A running node stops waiting at `until`, so any time beyond that was a pause of this process.
            let round_trip = self.cx.now.since(since).min(PROBE_GIVEN_UP);
            let mut until = self.cx.now + PROBE_TIME.max(3 * round_trip);
            // This process had the name a moment ago, so it goes on as after a reconnect.
            if self.duplicates.has_predecessor() {
                self.await_namesakes(false);
                until = self.cx.now;
            }
            self.cx.phase = Phase::Probing { since, until };
        }
    }

    /// Passes the last measured round trip to Raft.
    pub(crate) fn announce_round_trip(&mut self) {
        if self.cx.raft.is_some()
            && let Some(round_trip) = self.name_probe.round_trip.take()
        {
            self.consensus(raft::Input::RoundTrip(round_trip));
        }
    }

    /// Returns the last log index if this process has never known a leader. Stopping such a process interrupts no work.
    fn idle_at(&self) -> Option<Index> {
        let last = match (&self.cx.raft, self.cx.consensus.durable.as_ref()) {
            (Some(raft), _) => raft.last_index(),
            (None, durable) => last_index(durable?),
        };
        (!self.duplicates.has_known_leader()).then_some(last)
    }

    /// Resolves a conflict between two processes with one node id, if one has an outdated copy of the other's log and
    /// has never known a leader. That one stops. Returns whether the message was handled in this way.
    fn outgrows_copy(&mut self, copy: Incarnation, occupied: Occupied) -> bool {
        if let Some(committed) = occupied.outgrown_at {
            if self.idle_at().is_some_and(|last| last < committed) {
                self.stop(StopReason::Twin(self.cx.endpoint.name.clone()));
            }
            return true;
        }
        let committed = self
            .cx
            .consensus
            .durable
            .as_ref()
            .map(|durable| durable.hard_state.committed);
        let outgrown_at =
            committed.filter(|ours| occupied.idle_at.is_some_and(|last| last < *ours));
        if outgrown_at.is_some() {
            let answer = Body::Occupied(Occupied {
                incarnation: copy.0,
                idle_at: None,
                outgrown_at,
            });
            let me = self.cx.endpoint.name.clone();
            self.cx.endpoint.send_in_lobby(&me, &answer);
        }
        outgrown_at.is_some()
    }

    pub(crate) fn on_occupied(
        &mut self,
        from: &Name,
        (key, sender): (NodeKey, Incarnation),
        occupied: Occupied,
    ) {
        let meant = *from == self.cx.endpoint.name
            && occupied.incarnation == self.cx.endpoint.incarnation.0;
        if meant && key == self.cx.endpoint.key && self.outgrows_copy(sender, occupied) {
            return;
        }
        let starting = matches!(self.cx.phase, Phase::Probing { .. });
        let reconnected = self
            .name_probe
            .reprobing
            .is_some_and(|until| self.cx.now < until);
        if meant && (starting || reconnected) {
            self.stop(StopReason::NameTaken(from.clone()));
        }
    }
}

fn last_index(durable: &Durable) -> Index {
    let saved = durable
        .snapshot
        .as_ref()
        .map(|snapshot| snapshot.meta.last.index);
    let logged = durable.entries.last().map(|entry| entry.index);
    logged.max(saved).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use protocol::channel::endpoint::Publish;
    use protocol::channel::link::LinkSession;
    use protocol::wire::{Formation, Holds, to_vec};
    use raft::{Entry, HardState, Payload, Term};

    use super::*;
    use crate::tests::idle_at;
    use crate::{Config, Effect, Input};

    fn node(seed: u8) -> Replica {
        let name = |text| Name::new(text).expect("a name");
        let voters = vec![name("a"), name("b")];
        let config = Config::new(name("a"), NodeKey(seed.into()), name("plant"), voters);
        let node = Replica::new(config, None, Durable::default(), [seed; 32], Time(0));
        node.expect("a good prefix")
    }

    fn connect(node: &mut Replica, place: usize, now: Time) -> Vec<Publish> {
        let link = Link::new(place).expect("few brokers");
        let session = LinkSession { link, epoch: 1 };
        said(node.step([Input::Connected(session)], idle_at(now)))
    }

    fn hear(node: &mut Replica, publishes: &[Publish], now: Time) -> Vec<Publish> {
        let inputs = publishes
            .iter()
            .map(|publish| Input::received(publish.topic.clone(), publish.payload.clone()));
        said(node.step(inputs.collect::<Vec<_>>(), idle_at(now)))
    }

    /// Returns the messages that are addressed to the name which both nodes share.
    fn said(effects: Vec<Effect>) -> Vec<Publish> {
        let publishes = effects.into_iter().filter_map(|effect| match effect {
            Effect::Publish(publish) => Some(publish),
            _ => None,
        });
        publishes.filter(|p| p.topic.ends_with("rpc/a/a")).collect()
    }

    /// A node of two voters whose log is committed up to this index.
    fn copy(seed: u8, committed: u64) -> Replica {
        let name = |text| Name::new(text).expect("a name");
        let voters = [(NodeKey(1), "a".to_owned()), (NodeKey(2), "b".to_owned())];
        let formation = Formation::new(voters.into(), raft::Settings::default());
        let later = (2..=committed).map(|index| Entry::new(Index(index), Term(2), Payload::Noop));
        let entries = [formation.first_entry()].into_iter().chain(later).collect();
        let mut durable = Durable::of_log(HardState::new(Term(2), None), entries);
        durable.hard_state.committed = Index(committed);
        let config = Config::new(name("a"), NodeKey(1), name("plant"), Vec::new());
        let record = to_vec(&Holds::Formed(formation));
        Replica::new(config, Some(&record), durable, [seed; 32], Time(0)).expect("a record")
    }

    #[test]
    fn an_old_copy_that_waits_for_a_leader_stops_for_its_original() {
        for (first, second, has_led, stays) in [
            (3, 9, false, false),
            (9, 3, false, true),
            (3, 3, false, true),
            (3, 9, true, true),
        ] {
            let (mut here, mut comes) = (copy(7, first), copy(8, second));
            connect(&mut here, 0, Time(0));
            here.step([Input::Tick], idle_at(Time(0) + PROBE_GIVEN_UP));
            here.duplicates.on_leader_known(&here.cx, has_led);
            let now = Time(0) + 2 * PROBE_GIVEN_UP;
            let asks = connect(&mut comes, 0, now);
            let answers = hear(&mut here, &asks, now);
            let objections = hear(&mut comes, &answers, now);
            hear(&mut here, &objections, now);
            let have_stopped = [here, comes].map(|node| node.cx.phase == Phase::Stopped);
            assert_eq!(have_stopped, [!stays, stays], "{first} {second} {has_led}");
        }
    }

    #[test]
    fn one_of_two_stops_although_the_later_has_missed_the_first_probe() {
        for (first, later) in [(7, 8), (8, 7)] {
            let (mut first, mut later) = (node(first), node(later));
            let missed = connect(&mut first, 0, Time(0));
            hear(&mut first, &missed, Time(0));
            let mut frames = connect(&mut later, 0, Time(0));
            for _ in 0..3 {
                let answers = hear(&mut first, &frames, Time(0));
                frames = hear(&mut later, &answers, Time(0));
            }
            let stopped = [first, later].map(|node| node.cx.phase == Phase::Stopped);
            assert_ne!(stopped[0], stopped[1]);
        }
    }

    #[test]
    fn one_of_two_stays_although_the_answer_to_a_second_probe_is_late() {
        for (first, later) in [(7, 8), (8, 7)] {
            let (mut first, mut later) = (node(first), node(later));
            let missed = connect(&mut first, 0, Time(0));
            hear(&mut first, &missed, Time(0));
            let probe = connect(&mut later, 0, Time(0));
            let answers = hear(&mut first, &probe, Time(0));
            let late = hear(&mut later, &answers, Time(0));
            let now = Time(0) + 2 * PROBE_TIME;
            first.step([Input::Tick], idle_at(now));
            let answers = hear(&mut first, &probe, now);
            hear(&mut later, &answers, now);
            hear(&mut first, &late, now);
            let stopped = [first, later].map(|node| node.cx.phase == Phase::Stopped);
            assert_ne!(stopped[0], stopped[1]);
        }
    }

    #[test]
    fn a_pause_during_the_first_probe_does_not_count_as_a_slow_link() {
        let mut paused = node(7);
        let probes = connect(&mut paused, 0, Time(0));
        let resumed = Time(0) + Duration::from_mins(1);
        hear(&mut paused, &probes, resumed);
        assert!(matches!(paused.cx.phase, Phase::Probing { .. }));
        paused.step([Input::Tick], idle_at(resumed + 3 * PROBE_GIVEN_UP));
        assert!(paused.cx.phase == Phase::Running);
    }

    /// A node that reconnects to one of several brokers keeps its name: a process that starts under it stops.
    #[test]
    fn who_was_in_reach_all_the_time_was_here_first() {
        for (here, comes) in [(7, 8), (8, 7)] {
            let (mut here, mut comes) = (node(here), node(comes));
            connect(&mut here, 0, Time(0));
            here.step([Input::Tick], idle_at(Time(0) + PROBE_GIVEN_UP));
            let now = Time(0) + 2 * PROBE_GIVEN_UP;
            connect(&mut here, 1, now);
            let asks = connect(&mut comes, 0, now);
            let answers = hear(&mut here, &asks, now);
            hear(&mut comes, &answers, now);
            assert!(comes.cx.phase == Phase::Stopped, "the name is taken");
            assert!(here.cx.phase == Phase::Running);
        }
    }
}
