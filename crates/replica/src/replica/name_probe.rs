//! Whether a node's name is free. A starting node sends a probe, a node that has the name answers, and of two
//! that start at once one stays. The probe that comes back also measures the round trip to the broker.

use super::*;

/// How often a node that may lead measures the round trip, unless so many election timeouts are longer:
/// those are long where messages are to be rare.
const MEASURE_INTERVAL: Duration = Duration::from_secs(10);
const MEASURE_TIMEOUTS: u32 = 30;

/// How many probes are awaited at once, and for how long. The oldest is given up first.
const MAX_PROBES: usize = 4;
const LONGEST_ROUND_TRIP: Duration = Duration::from_secs(10);

impl Replica {
    pub(super) fn on_probe(&mut self, from: &Name, incarnation: Incarnation) {
        if *from != self.endpoint.name {
            return;
        }
        let ours = self.endpoint.incarnation;
        if incarnation == ours {
            self.on_own_probe();
            return;
        }
        // Of two that start at once the lower incarnation stays.
        let yields = self.yields_until.is_some_and(|until| self.now < until);
        let here_first = self.phase == Phase::Running && !yields;
        if here_first || ours < incarnation {
            let occupied = Occupied {
                incarnation: incarnation.0,
            };
            let me = self.endpoint.name.clone();
            self.endpoint.send_in_lobby(&me, &Body::Occupied(occupied));
        }
    }

    /// Asks any other process of this name to answer, and measures the round trip to the broker.
    pub(super) fn probe(&mut self) {
        let me = self.endpoint.name.clone();
        self.endpoint.send_in_lobby(&me, &Body::Probe);
        if self.probes.len() == MAX_PROBES {
            self.probes.pop_front();
        }
        let frame = self.endpoint.last_out().cloned().unwrap_or_default();
        self.probes.push_back((frame, self.now));
        self.probe_at =
            self.now + MEASURE_INTERVAL.max(MEASURE_TIMEOUTS * self.options.election_timeout);
    }

    /// Ranks are to be further apart than it takes to hear of each other, as it is now.
    pub(super) fn measure(&mut self) {
        if self.measures() && self.now >= self.probe_at {
            self.probe();
        }
    }

    /// The quickest broker may be gone: what was measured says nothing of those that are left, and what
    /// is under way may never come back.
    pub(super) fn measure_anew(&mut self) {
        self.probes.clear();
        self.probe_at = self.now;
    }

    /// Consensus doubts its last measurement. A node that has stopped sends nothing, so that measurement stands.
    pub(super) fn measure_now(&mut self) {
        match self.phase {
            Phase::Stopped => self.consensus(raft::Input::RoundTrip(self.pace.broker)),
            _ if self.live.is_empty() => {}
            _ => self.probe(),
        }
    }

    pub(super) fn probe_deadline(&self) -> Option<Time> {
        self.measures().then_some(self.probe_at)
    }

    fn measures(&self) -> bool {
        let running = self.phase == Phase::Running && !self.live.is_empty();
        // A member without a vote has to notice only that a slow link has become fast again.
        let is_slow = 6 * self.pace.broker > self.options.election_timeout;
        let is_member = |raft: &Raft| raft.configuration().is_member(self.endpoint.key);
        let is_slow_member = is_slow && self.raft.as_ref().is_some_and(is_member);
        running && (self.is_voter(self.endpoint.key) || is_slow_member)
    }

    /// If this frame is one of our probes, it has made a round trip to the quickest broker. The first copy tells; a
    /// broker may bring it back as often as it likes.
    pub(super) fn time_probe(&mut self, frame: &Bytes) {
        let Some(place) = self.probes.iter().position(|(probe, _)| probe == frame) else {
            return;
        };
        let took = self.now.since(self.probes[place].1);
        self.probes.drain(..=place);
        if took < LONGEST_ROUND_TRIP {
            self.pace.broker = took;
            self.round_trip = Some(took);
            self.announce_round_trip();
        }
    }

    /// What the round trip is at least while the first probe is under way. Bounded, since a broker may not return it.
    pub(super) fn unanswered_probe(&self) -> Duration {
        let first = self.probes.front().filter(|_| self.pace.broker.is_zero());
        first.map_or(Duration::ZERO, |(_, at)| {
            self.now.since(*at).min(PROBE_GIVEN_UP)
        })
    }

    /// Our own probe came back, so any other process of this name has it as well.
    pub(super) fn on_own_probe(&mut self) {
        if let Phase::Probing { since, until } = self.phase
            && until == since + PROBE_GIVEN_UP
        {
            let round_trip = self.now.since(since);
            let until = self.now + PROBE_TIME.max(3 * round_trip);
            self.phase = Phase::Probing { since, until };
        }
    }

    /// Tells consensus what was measured last.
    pub(super) fn announce_round_trip(&mut self) {
        if self.raft.is_some()
            && let Some(round_trip) = self.round_trip.take()
        {
            self.consensus(raft::Input::RoundTrip(round_trip));
        }
    }

    pub(super) fn on_occupied(&mut self, from: &Name, occupied: Occupied) {
        let meant =
            *from == self.endpoint.name && occupied.incarnation == self.endpoint.incarnation.0;
        let starting = matches!(self.phase, Phase::Probing { .. });
        let reconnected = self.reprobing.is_some_and(|until| self.now < until);
        if meant && (starting || reconnected) {
            self.stop(StopReason::NameTaken(from.clone()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(seed: u8) -> Replica {
        let name = |text| Name::new(text).expect("a name");
        let voters = vec![name("a"), name("b")];
        let config = Config::new(name("a"), NodeKey(seed.into()), name("plant"), voters);
        let node = Replica::new(config, None, Durable::default(), [seed; 32], Time(0));
        node.expect("a good prefix")
    }

    fn connect(node: &mut Replica, place: usize, now: Time) -> Vec<Publish> {
        let link = Link::new(place).expect("few brokers");
        let session = Session { link, epoch: 1 };
        said(node.step([Input::Connected(session)], now))
    }

    fn hear(node: &mut Replica, publishes: &[Publish], now: Time) -> Vec<Publish> {
        let inputs = publishes.iter().map(|publish| Input::Received {
            over: Link::FIRST,
            topic: publish.topic.clone(),
            payload: publish.payload.clone(),
            retained: false,
        });
        said(node.step(inputs.collect::<Vec<_>>(), now))
    }

    /// What goes to the name that both nodes have.
    fn said(effects: Vec<Effect>) -> Vec<Publish> {
        let publishes = effects.into_iter().filter_map(|effect| match effect {
            Effect::Publish(publish) => Some(publish),
            _ => None,
        });
        publishes.filter(|p| p.topic.ends_with("rpc/a/a")).collect()
    }

    /// A node that reconnects to one of several brokers keeps its name: a process that starts under it stops.
    #[test]
    fn who_was_in_reach_all_the_time_was_here_first() {
        for (here, comes) in [(7, 8), (8, 7)] {
            let (mut here, mut comes) = (node(here), node(comes));
            connect(&mut here, 0, Time(0));
            here.step([Input::Tick], Time(0) + PROBE_GIVEN_UP);
            let now = Time(0) + 2 * PROBE_GIVEN_UP;
            connect(&mut here, 1, now);
            let asks = connect(&mut comes, 0, now);
            let answers = hear(&mut here, &asks, now);
            hear(&mut comes, &answers, now);
            assert!(comes.phase == Phase::Stopped, "the name is taken");
            assert!(here.phase == Phase::Running);
        }
    }
}
