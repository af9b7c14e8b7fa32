//! What can be seen of a node: by its operator at any time, and by all MQTT clients in its retained status.

use raft::LeadershipToken;

use super::*;

/// A wall clock that moved by more than this against ours was set.
const CLOCK_STEP: Duration = Duration::from_secs(2);

/// The roles of voters, as a status spells them.
pub(super) const SOURCES: [&str; 5] = ["follower", "pre-candidate", "candidate", "leader", WITNESS];

/// The role of a node that was started as a witness, whatever it is to consensus.
pub(super) const WITNESS: &str = "witness";

impl Replica {
    /// The node's name.
    pub fn name(&self) -> &Name {
        &self.endpoint.name
    }

    /// What the node is in consensus; `None` while its cluster is not formed.
    pub fn role(&self) -> Option<Role> {
        self.raft.as_ref().map(Raft::role)
    }

    /// Whether its role is [`Role::Leader`].
    pub(super) fn leads(&self) -> bool {
        self.raft.as_ref().is_some_and(Raft::leads)
    }

    /// Whether these are the cluster keys that the node has.
    pub fn has_keys(&self, ring: &KeyRing) -> bool {
        self.endpoint.ring.is_same(ring)
    }

    /// Whether the node was started as a witness: it holds the log for others and no state.
    pub fn is_witness(&self) -> bool {
        self.witness
    }

    /// The newest term that the node has taken part in.
    pub fn term(&self) -> Term {
        self.raft.as_ref().map(Raft::term).unwrap_or_default()
    }

    /// The leader, as far as this node knows.
    pub fn leader(&self) -> Option<Name> {
        let raft = self.raft.as_ref()?;
        self.name_of(raft.leader()?)
    }

    /// Whether [`Replica::leader`] names a node.
    pub(super) fn is_led(&self) -> bool {
        let leader = self.raft.as_ref().and_then(Raft::leader);
        leader.is_some_and(|key| self.has_name(key))
    }

    /// The time in which this node is the only leader for certain.
    ///
    /// `None` also while a node of another cluster of our name is there, or another process under
    /// our key.
    pub fn lease(&self) -> Option<Lease> {
        // A node that has stopped hears no more that its session ended.
        let claims = self.phase == Phase::Running && !self.is_barred();
        let raft = self.raft.as_ref().filter(|_| claims);
        raft.and_then(Raft::lease)
    }

    /// The node's metric.
    pub fn metric(&self) -> Metric {
        self.metric
    }

    /// The leader's metric, as it last said.
    pub fn leader_metric(&self) -> Option<Metric> {
        let leader = self.leader()?;
        if leader == self.endpoint.name {
            return Some(self.metric);
        }
        self.presence.get(&leader).map(|node| node.metric)
    }

    /// The replicated state as it stands here; may be behind the leader's.
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// All nodes that are online, this one among them, by name.
    pub fn active_nodes(&self) -> Vec<ActiveNode> {
        let mut nodes = self.others_there();
        if self.phase == Phase::Running && !self.live.is_empty() {
            let condition = self.condition();
            nodes.push(ActiveNode {
                name: self.endpoint.name.clone(),
                key: self.endpoint.key,
                role: condition.role.to_owned(),
                term: condition.term,
                metric: self.metric,
                tags: self.tags.clone(),
            });
        }
        nodes.sort_by(|a, b| a.name.cmp(&b.name));
        nodes
    }

    /// The voters that this node still waits for to form its cluster.
    pub fn missing_voters(&self) -> Vec<Name> {
        match self.lobby.formation() {
            Some(_) => Vec::new(),
            None => self.lobby.missing(),
        }
    }

    /// Whether the node knows the cluster that it belongs to, from its disk or since.
    pub fn is_formed(&self) -> bool {
        self.lobby.formation().is_some()
    }

    /// Consensus, for inspection by tests and the simulator.
    pub fn raft(&self) -> Option<&Raft> {
        self.raft.as_ref()
    }

    /// The process.
    pub fn incarnation(&self) -> Incarnation {
        self.endpoint.incarnation
    }

    #[cfg(test)]
    pub(crate) fn peers(&self) -> &crate::channel::peers::Peers {
        &self.endpoint.peers
    }

    /// How the node is.
    pub fn status(&self) -> NodeStatus {
        let raft = self.raft.as_ref();
        let voters = raft.map(|raft| raft.configuration().voters.values().cloned().collect());
        NodeStatus {
            node: self.endpoint.name.to_string(),
            key: self.endpoint.key,
            role: self.role_for_operators().to_owned(),
            term: self.term().0,
            leader: self.leader().map(|name| name.to_string()),
            metric: self.metric.sent(),
            last_index: raft.map_or(0, |raft| raft.last_index().0),
            commit_index: raft.map_or(0, |raft| raft.commit_index().0),
            applied_index: self.store.applied().0,
            applied_digest: self.store.digest(),
            revision: self.store.revision(),
            voters: voters.unwrap_or_default(),
            is_leader: self.is_leader_at(self.now),
            version: self.version.clone(),
            incarnation: self.endpoint.incarnation.0,
            keys: Some(self.endpoint.ring.ids()).filter(|ids| !ids.is_empty()),
            trouble: self.trouble(),
        }
    }

    /// A status lists voters by name. So a witness that lost its disk is called a learner until it has its vote again,
    /// or it would be counted as the voter of its name. A node whose disk hangs cannot vote either.
    fn role_for_operators(&self) -> &'static str {
        if self.disk.trouble().is_some() && !self.leads() {
            return "stalled";
        }
        match self.witness && !self.is_voter(self.endpoint.key) && self.is_missed() {
            true => "learner",
            false => self.condition().role,
        }
    }

    /// What an operator has to look at, in words, as long as it lasts.
    fn trouble(&self) -> Option<String> {
        let forming = self.lobby.standing_trouble().map(Trouble::to_string);
        let met = self
            .conflict_troubles()
            .into_iter()
            .map(|met| met.to_string());
        let quorum = self.no_quorum().map(|trouble| trouble.to_string());
        let filling = self.filling().map(|trouble| trouble.to_string());
        let disk = self.disk_trouble.iter().cloned().chain(self.disk.trouble());
        let disk = disk.map(|trouble| trouble.to_string());
        let troubles = quorum.into_iter().chain(forming).chain(met).chain(filling);
        let troubles = troubles.chain(disk);
        let troubles = troubles.chain(self.lost_brokers());
        let troubles: Vec<String> = troubles.collect();
        (!troubles.is_empty()).then(|| troubles.join("; also, "))
    }

    /// Tells an operator what is wrong with the disk, and once that it has ended.
    pub(super) fn on_disk(&mut self, trouble: Option<Trouble>) {
        if self.disk_trouble == trouble {
            return;
        }
        let before = std::mem::replace(&mut self.disk_trouble, trouble.clone());
        match (before, trouble) {
            (_, Some(trouble)) => self.event(Event::Trouble(trouble)),
            (Some(before), None) => self.event(Event::TroubleEnded(before)),
            (None, None) => {}
        }
    }

    /// As long as one is left nothing else shows that the others are not there.
    fn lost_brokers(&self) -> Option<String> {
        let reached: Vec<usize> = self.live.iter().map(|up| up.link.place()).collect();
        let all = self.brokers.len();
        let brokers = self.brokers.iter().enumerate();
        let lost = brokers.filter(|(place, _)| !reached.contains(place));
        let mut lost: Vec<&str> = lost.map(|(_, broker)| broker.as_str()).collect();
        // Nodes may list them in different orders, and a status shows equal words once.
        lost.sort_unstable();
        (!reached.is_empty() && !lost.is_empty()).then(|| {
            let (count, lost) = (all - lost.len(), lost.join(" and "));
            format!("connected to {count} of {all} brokers, not to {lost}")
        })
    }

    pub(super) fn is_leader_at(&self, now: Time) -> bool {
        self.lease()
            .is_some_and(|lease| lease.from <= now && now < lease.until)
    }

    // The retained status.

    pub(super) fn condition(&self) -> Condition {
        let role = match self.role() {
            None => "starting",
            Some(_) if self.witness => WITNESS,
            Some(Role::Learner) => "learner",
            Some(Role::Follower) => "follower",
            Some(Role::PreCandidate) => "pre-candidate",
            Some(Role::Candidate) => "candidate",
            Some(Role::Leader) => "leader",
        };
        Condition {
            role,
            term: self.term().0,
            metric: self.metric,
            tags: self.tags.clone(),
        }
    }

    /// The birth of this process's session, as it is now.
    pub(super) fn birth(&self) -> Bytes {
        self.birth_in(self.live.any())
    }

    fn birth_in(&self, session: Session) -> Bytes {
        let Endpoint { ring, .. } = &self.endpoint;
        let speaker = self.endpoint.speaker(session);
        Status::online(ring, speaker, self.statuses, &self.condition())
    }

    pub(super) fn status_is_due(&self) -> bool {
        let running = self.phase == Phase::Running && !self.live.is_empty();
        running && (self.status_wrong || self.unborn() || self.status_is_old())
    }

    /// A session is up whose birth has yet to be published.
    fn unborn(&self) -> bool {
        self.live.iter().any(|session| !self.born.contains(session))
    }

    fn status_is_old(&self) -> bool {
        let Some(published) = &self.published else {
            return true;
        };
        let mut condition = self.condition();
        // Every node hears every status: an election must not make a thousand observers speak at once.
        if !self.is_voter(self.endpoint.key) {
            condition.term = published.term;
        }
        *published != condition
    }

    /// Another MQTT client replaced our status: put it back, less often each time it happens again.
    pub(super) fn put_status_back(&mut self) {
        let quiet = self.now.since(self.status_at) > 2 * MAX_STATUS_GAP;
        self.status_gap = if quiet {
            STATUS_GAP
        } else {
            (2 * self.status_gap).min(MAX_STATUS_GAP)
        };
        self.status_wrong = true;
    }

    pub(super) fn publish_status(&mut self) {
        if !self.status_is_due() || self.now < self.status_at {
            return;
        }
        let gap = if self.status_wrong {
            self.status_gap
        } else {
            STATUS_GAP
        };
        self.status_at = self.now + gap;
        let everywhere = std::mem::take(&mut self.status_wrong) || self.status_is_old();
        if everywhere {
            self.statuses += 1;
            self.published = Some(self.condition());
        }
        let due = |session: &Session| everywhere || !self.born.contains(*session);
        let due: Vec<Session> = self.live.iter().filter(due).collect();
        for session in due {
            self.born.open(session);
            let payload = self.birth_in(session);
            let Endpoint { name, topics, .. } = &self.endpoint;
            let publish = Publish {
                topic: topics.status(name),
                payload,
                retain: true,
            };
            self.effects
                .push(Effect::PublishOver(session.link, publish));
        }
    }

    // The retained hint at the leader.

    /// Tells the node what the wall clock showed at `at`, since the Unix epoch. It rests nothing on
    /// it: MQTT clients are told by it since when a leader leads. Where it was set meanwhile, as on a
    /// machine that begins in 1970, they are told again.
    pub fn set_wall_clock(&mut self, shown: Duration, at: Time) {
        let shown = i128::try_from(shown.as_micros()).unwrap_or(i128::MAX);
        let zero = shown.saturating_sub(at.0.into());
        let before = self.wall_clock.replace(zero);
        let was_set = before.is_none_or(|before| before.abs_diff(zero) > CLOCK_STEP.as_micros());
        if was_set && self.led_since.0 == self.term() {
            self.led_since.1 = self.seconds(self.tasks.leads_since);
            self.hint = None;
        }
    }

    /// What the wall clock showed then, in seconds since the Unix epoch.
    pub(super) fn seconds(&self, at: Time) -> Option<u64> {
        let micros = self.wall_clock? + i128::from(at.0);
        u64::try_from(micros / 1_000_000).ok()
    }

    pub(super) fn begin_leadership(&mut self) {
        let term = self.term();
        if self.led_since.0 == term {
            return;
        }
        self.tasks.leads_since = self.now;
        self.led_since = (term, self.seconds(self.now));
    }

    /// Names the leader to MQTT clients: a hint, which no node reads but one that may found a cluster
    /// (`--auto`). A changed metric goes with the status, and so no more often.
    pub(super) fn publish_leader(&mut self) {
        let leads = self.role() == Some(Role::Leader);
        if !leads || self.phase != Phase::Running || self.live.is_empty() || self.yields() {
            return;
        }
        if let Some(until) = self.doubtful_until {
            if self.lease().is_none_or(|lease| lease.until <= until) {
                return;
            }
            self.doubtful_until = None;
        }
        let told = self.published.as_ref().map(|condition| condition.metric);
        let hint = Hint {
            term: self.term(),
            metric: told.unwrap_or(self.metric),
            token: self.lease().map(|lease| lease.epoch.token()),
        };
        if self.hint.as_ref() == Some(&hint) {
            return;
        }
        let json = serde_json::json!({
            "v": 1,
            "leader": self.endpoint.name.as_str(),
            "term": hint.term.0,
            "metric": hint.metric.value(),
            "since": self.led_since.1,
            "token": hint.token.map(|token| token.0),
        });
        self.hint = Some(hint);
        let payload = json.to_string().into_bytes().into();
        let topic = self.endpoint.topics.leader();
        self.effects.push(Effect::Publish(Publish {
            topic,
            payload,
            retain: true,
        }));
    }
}

/// What the retained hint says of a leader.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Hint {
    term: Term,
    metric: Metric,
    token: Option<LeadershipToken>,
}
