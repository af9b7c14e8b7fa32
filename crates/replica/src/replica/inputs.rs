//! Routes each input, and each message from the broker, to the part of the node that handles it.

use bytes::Bytes;
use protocol::channel::endpoint::{Endpoint, Incoming};
use protocol::channel::frame::FrameError;
use protocol::channel::link::{Link, LinkSession};
use protocol::channel::refused::Refused;
use protocol::name::Name;
use protocol::state::Watched;
use protocol::topic::Topic;
use protocol::wire::{Body, NodeFacts, RequestError, Stale, StaleRead};

use crate::backing::Process;
use crate::context::{Origin, Phase};
use crate::interface::{Effect, Event, Input, LeaderTask, TaskEnd};
use crate::pair::Pair;
use crate::presence::{Interest, Meaning, PresenceRole, Read, Status};
use crate::replica::Replica;
use crate::replica::identity::name_probe::PROBE_GIVEN_UP;

impl Replica {
    pub(super) fn take(&mut self, input: Input) {
        if self.cx.phase == Phase::Stopped {
            return self.refuse_when_stopped(input);
        }
        match input {
            Input::BrokerFound {
                link,
                addresses,
                is_local,
            } => {
                self.announcer.set_broker_local(link, is_local);
                if let Some(pair) = &mut self.pair {
                    pair.set_broker_addresses(link, addresses);
                }
            }
            Input::BrokerFailed(link, cause) => self.announcer.set_broker_refusal(link, cause),
            Input::DirectAddresses(addresses) => self.cx.set_direct_addresses(addresses),
            Input::DirectPeers(peers) => self.cx.direct.peers = Some(peers),
            Input::DirectNeighbours(nodes) => self.cx.set_direct_neighbours(nodes.into_iter()),
            Input::Connected(session) => self.on_connected(session),
            Input::Disconnected(link) => self.on_disconnected(link),
            Input::PacketLimit(bytes) => {
                self.cx.endpoint.set_takes(bytes);
                self.cx.outdated.limits = true;
            }
            Input::Forbidden(link, topic) => self.on_forbidden(link, topic),
            Input::Received {
                over,
                topic,
                payload,
                retained,
            } => {
                if let Err(reason) = self.on_received(over, &topic, &payload, retained) {
                    self.cx.event(Event::Refused { topic, reason });
                }
            }
            Input::Persisted(seq) => self.on_persisted(seq),
            Input::FormationSaved => self.on_formation_saved(),
            Input::Fenced(is_off) => self.with_pair(|pair, node, _| pair.on_fenced(node, is_off)),
            Input::PairNotesSaved(is_durable) => {
                self.with_pair(|pair, node, _| pair.on_notes_written(node, is_durable));
            }
            Input::Disk(trouble) => self.disk.set_warning(trouble),
            Input::ConfigProblem(problem) => self.config_problem = problem,
            Input::Request {
                token,
                operation,
                timeout,
                fence,
            } => {
                let submitted =
                    self.cx
                        .requests
                        .submit_fenced(token, operation, fence, timeout, self.cx.now);
                if let Err(error) = submitted {
                    self.cx.effects.push(Effect::Done {
                        token,
                        result: Err(error),
                    });
                }
            }
            Input::Cancel(tokens) => self.cx.requests.cancel(&tokens, self.cx.now),
            Input::Task(task) => self.begin_task(task),
            Input::Watch { token, range, from } => {
                self.server.watches(&mut self.cx).watch(token, range, from)
            }
            Input::Unwatch(token) => self.server.watches(&mut self.cx).unwatch(token),
            Input::SetAside(file) => self.set_aside = file,
            Input::Poll => self.announcer.start_poll(&self.cx),
            Input::TakeOver => self.order_take_over(),
            Input::SetTags(tags) => self.cx.tags = tags,
            Input::SeveralBrokers => self.backing.on_several_brokers(),
            Input::SetMetric(metric) => {
                self.steering
                    .set_preference(&mut self.cx, metric, self.steering.availability())
            }
            Input::SetAvailability(availability) => {
                self.steering
                    .set_preference(&mut self.cx, self.steering.metric(), availability);
            }
            Input::SetInterest(interest) => {
                self.steering.set_interest(&mut self.cx, interest);
                if interest == Interest::Stopping {
                    // The successor has to know before it gets the lead.
                    self.announcer.skip_status_gap(self.cx.now);
                }
                self.lease_policy.set_interest(interest);
            }
            Input::SetWork(work) => self.steering.set_work(work),
            Input::Relinquished => {
                if !self.cx.leads() {
                    self.backing.release(&mut self.cx);
                }
                self.consensus(raft::Input::Relinquished);
            }
            Input::SystemStopping => self.on_system_stopping(),
            Input::Leave => self.leave(),
            Input::SetKeys(ring) => {
                self.cx.endpoint.set_ring(ring);
                self.on_pair_session(false);
                self.announcer.on_keys_changed();
            }
            Input::Shutdown => self.shut_down(),
            Input::Tick => {}
        }
    }

    fn refuse_when_stopped(&mut self, input: Input) {
        match input {
            Input::Request { token, .. } => self.cx.effects.push(Effect::Done {
                token,
                result: Err(RequestError::TimedOut),
            }),
            Input::Task(LeaderTask { token, .. }) => self.cx.effects.push(Effect::TaskDone {
                token,
                end: TaskEnd::NotLeader,
            }),
            Input::Watch { token, .. } => self.cx.effects.push(Effect::Watched {
                token,
                watched: Watched::Unavailable,
            }),
            _ => {}
        }
    }

    fn on_connected(&mut self, session: LinkSession) {
        let (was_cut_off, had_broker) = (self.cx.live.is_empty(), self.cx.reaches_broker());
        self.cx.live.open(session);
        if self.cx.is_broker(session.link) {
            self.on_pair_session(!had_broker);
        }
        self.with_pair(|pair, node, _| pair.on_connected(node, session));
        if was_cut_off {
            self.roll_call.on_connected(&mut self.cx);
            self.cx.lobby.listen_anew();
            self.split_brain.on_reconnected(self.cx.now);
            self.lease_policy.on_reconnected();
        }
        self.cx.endpoint.has_several |= session.link != Link::FIRST;
        self.announcer.on_connected(&self.cx, was_cut_off);
        self.probe();
        self.cx.announce_addresses();
        if self.cx.phase == Phase::Running {
            self.await_namesakes(was_cut_off);
            if was_cut_off {
                self.steering.on_reconnected(self.cx.now);
                self.voter_monitor.on_reconnected(self.cx.now);
                self.roll_call.on_reconnected(&mut self.cx);
                self.await_own_status();
            }
            self.announce_sessions();
        } else if was_cut_off {
            let until = self.cx.now + PROBE_GIVEN_UP;
            self.cx.phase = Phase::Probing {
                since: self.cx.now,
                until,
            };
        }
    }

    fn on_disconnected(&mut self, link: Link) {
        self.announcer.on_disconnected(link);
        self.cx.lobby.on_cut_off(link);
        let lease = self.lease_after_disconnect();
        if !self.cx.live.close(link) {
            return;
        }
        self.lease_at_cut_off = lease;
        if self.cx.is_broker(link) {
            self.key_guard.on_disconnected();
            self.on_pair_session(false);
        }
        if !self.cx.live.is_empty() {
            self.roll_call.on_link_lost(&mut self.cx, link);
            self.measure_anew();
        } else if self.cx.phase != Phase::Running {
            self.cx.phase = Phase::Waiting;
        }
        self.announce_sessions();
    }

    pub(super) fn announce_sessions(&mut self) {
        let sessions = match self.cx.live.is_empty() && self.can_work() {
            // Consensus does nothing without a session. No real one has the epoch 0.
            true => raft::Sessions::of(LinkSession::default().id(self.cx.endpoint.incarnation)),
            false => self.cx.live.ids(self.cx.endpoint.incarnation),
        };
        self.consensus(raft::Input::Sessions(sessions));
    }

    fn on_received(
        &mut self,
        over: Link,
        topic: &str,
        payload: &Bytes,
        retained: bool,
    ) -> Result<(), Refused> {
        if topic.strip_prefix(self.cx.endpoint.topics.root()) == Some("/leader") {
            self.on_leader_record(topic, payload, retained);
            return Ok(());
        }
        if let Some(node) = self.cx.endpoint.topics.flag_of(topic) {
            if over.is_direct() {
                return Err(Refused::Topic);
            }
            if !retained {
                self.announcer
                    .on_flag(node == self.cx.endpoint.name, self.cx.now);
            }
            self.on_flag(&node, payload, retained);
            return Ok(());
        }
        let topic = self.cx.endpoint.parse(topic).ok_or(Refused::Topic)?;
        if let Topic::Status { node } = &topic {
            return self.on_status(over, node, payload, retained);
        }
        if let Topic::Roll { .. } = &topic {
            return self.roll_call.on_message(&mut self.cx, &topic, payload);
        }
        if payload.is_empty() && matches!(&topic, Topic::Unicast { to, from } if to == from) {
            return Ok(()); // A node that starts under our name tests whether the broker carries it.
        }
        self.time_probe(payload, over);
        self.with_pair(|pair, node, _| pair.on_frame(node, over, &topic, payload));
        self.cx.limit_handshakes(&topic);
        let received = self.cx.endpoint.receive(&topic, payload, self.cx.now);
        if matches!(received, Ok(_) | Err(Refused::Replayed)) {
            self.announcer.on_frame(over, &topic, self.cx.now);
            self.note_meeting(over, &topic);
        }
        if let (Ok(_), Topic::Broadcast { from }) = (&received, &topic)
            && !self.cx.is_formed()
            && !self.cx.endpoint.peers.has_admitted(from)
        {
            self.cx.lobby.await_handshake(from, self.cx.now);
        }
        self.note_signs(&topic, payload, received.as_ref().err());
        if let Err(Refused::Frame(FrameError::ForeignCluster)) = &received {
            self.note_foreign_broadcast(&topic, payload);
            // Before it has joined, a node cannot tell its own cluster from another.
            if !self.cx.endpoint.has_joined() {
                self.cx.endpoint.check_key(&topic, payload)?;
                if let Topic::Broadcast { from } = &topic {
                    self.cx.lobby.defer_to_cluster(from, self.cx.now);
                }
                return Ok(());
            }
            self.on_foreign_frame(&topic, payload);
        }
        if let Err(Refused::Replayed) = &received
            && self.cx.endpoint.has_several
        {
            return Ok(()); // Another broker has already delivered this frame.
        }
        // A frame of a process that is not admitted yet cannot be read, and may be a heartbeat too.
        let mut may_be_heartbeat =
            self.cx.mode.is_elect() && self.cx.endpoint.is_cluster_broadcast(&topic, payload);
        // A copy of this node's directory leads without this node's vote, as another cluster does.
        if may_be_heartbeat
            && matches!(&topic, Topic::Broadcast { from } if *from == self.cx.endpoint.name)
        {
            self.note_foreign_broadcast(&topic, payload);
        }
        for incoming in received? {
            may_be_heartbeat &= matches!(
                &incoming.body,
                Body::Consensus(it, _) if matches!(it.body, raft::message::Body::Append(_))
            );
            let is_client =
                || !self.cx.is_member(incoming.key) && !self.cx.presence.tracks(&incoming.from);
            // A roll call also sends status requests, to single nodes. Those need no test of the paths.
            if incoming.body == Body::StatusRequest
                && (matches!(topic, Topic::Broadcast { .. }) || is_client())
            {
                self.test_paths();
            }
            self.on_incoming(incoming)?;
        }
        if may_be_heartbeat {
            self.split_brain.on_other_leader(self.cx.now);
        }
        for (name, key, incarnation) in self.cx.endpoint.take_admitted() {
            if let Some(lease) = self.lease_policy.longer_lease_of(&self.cx, key) {
                self.await_longer_lease(lease);
            }
            if key == self.cx.endpoint.key {
                self.duplicates
                    .on_duplicate_lives(&mut self.cx, &name, incarnation);
            }
            // The leader has dropped the requests that arrived before the handshake, so send them again.
            if self.cx.leader().as_ref() == Some(&name) {
                self.cx.requests.on_new_leader(self.cx.now);
            }
            self.cx.presence.on_admitted(&name, key, incarnation);
            self.old_releases.on_admitted(&mut self.cx, &name, key);
            let node = self.cx.presence.get(&name);
            self.cx.outdated.sources |=
                node.is_some_and(|node| self.cx.is_or_claims_to_be_voter(node));
            self.cx.outdated.rank |= self.cx.is_voter(key);
            self.cx.outdated.limits = true;
        }
        Ok(())
    }

    fn on_status(
        &mut self,
        over: Link,
        node: &Name,
        payload: &[u8],
        retained: bool,
    ) -> Result<(), Refused> {
        let ours = *node == self.cx.endpoint.name;
        if payload.is_empty() {
            // An MQTT client has removed a retained status. If it was this node's, publish it again.
            if ours {
                self.announcer.restore_status(&self.cx);
            }
            self.backing.on_status(node, false);
            return Ok(());
        }
        let Endpoint { topics, ring, .. } = &self.cx.endpoint;
        let parsed = Status::parse(ring, topics.root(), node, payload);
        let is_foreign = matches!(parsed, Err(Refused::Tag));
        let foreign_role = is_foreign
            .then(|| Status::role_if_online(payload))
            .flatten();
        if is_foreign {
            self.note_member(node, foreign_role.as_deref(), retained);
        }
        // Garbage does not show that a node with another key has gone.
        if is_foreign || parsed.is_ok() {
            self.announcer.note_other_key(&self.cx, node, foreign_role);
        }
        let claim = match parsed {
            Ok(claim) => claim,
            Err(refused) => {
                // Any other message in our status's place hides us from nodes that come later.
                if ours {
                    self.announcer.restore_status(&self.cx);
                } else if self.was_tagged_before(node, payload) {
                    self.cx.presence.suspect(node, self.cx.now);
                }
                return Err(refused);
            }
        };
        let (key, incarnation) = claim.process();
        if !claim.is_online() {
            self.cx.endpoint.peers.on_end(key, incarnation);
        }
        self.with_split_brain(|split, node, _| split.on_status(node, &claim));
        if !ours {
            self.other_program.on_status(&claim);
            self.backing.on_status(node, claim.has_several_brokers);
        }
        self.note_member(
            node,
            claim.is_online().then_some(claim.node.role.as_str()),
            retained,
        );
        if self.cx.mode.is_elect() {
            self.survivors.on_status(&claim, self.cx.now);
        }
        if over == Link::FIRST {
            let (session, is_online) = (claim.session().id(incarnation), claim.is_online());
            self.with_pair(|pair, at, _| pair.on_status(at, node, session, is_online, retained));
        }
        if retained {
            self.roll_call.on_retained_status();
        }
        let of_voter = self.cx.is_voter(claim.node.key);
        if ours {
            if retained && !claim.is_online() && key == self.cx.endpoint.key {
                self.key_guard.on_process_seen(incarnation);
            }
            // A retained status needs no repair, because this node replaces it anyway. Bridged brokers may also forward
            // the status of one of its sessions to another.
            let is_live = self.cx.endpoint.incarnation == incarnation
                && self.cx.live.contains(claim.session());
            if !(claim.is_online() && (is_live || retained)) {
                self.announcer.restore_status(&self.cx);
            } else if is_live {
                self.cx.lobby.on_allowed(claim.session().link);
                self.cx.lobby.on_own_status(self.cx.now);
            }
            self.cx.outdated.rank |= of_voter;
            return Ok(());
        }
        let is_starting = claim.node.role() == PresenceRole::Starting;
        self.cx.lobby.on_status(node, is_starting, self.cx.now);
        let read = Read {
            over,
            retained,
            proved: self.cx.endpoint.peers.is_admitted(key, incarnation),
            watched: self.roll_call.watches(&self.cx, &claim.node),
        };
        let meaning = self.cx.presence.on_claim(claim, read, self.cx.now);
        self.cx.outdated.rank |= of_voter;
        match meaning {
            Meaning::SessionEnded(session) if !retained => {
                // A node that has left no longer ranks ahead of this one.
                self.update_rank();
                self.consensus(raft::Input::LeaderGone { session });
            }
            Meaning::Noted | Meaning::SessionEnded(_) => {}
        }
        Ok(())
    }

    /// Whether a status is signed with the previous cluster key, as a will from before the change is. Such a status is
    /// not trusted, since the key may have leaked, but it is a reason to check its node.
    fn was_tagged_before(&self, node: &Name, payload: &[u8]) -> bool {
        let Endpoint {
            topics, retired, ..
        } = &self.cx.endpoint;
        !retired.is_insecure() && Status::parse(retired, topics.root(), node, payload).is_ok()
    }

    fn on_incoming(&mut self, incoming: Incoming) -> Result<(), Refused> {
        let Incoming {
            from,
            key,
            incarnation,
            lobby,
            body,
        } = incoming;
        if self.cx.endpoint.peers.is_admitted(key, incarnation) {
            self.cx.presence.on_heard(&from, key, incarnation);
            self.old_releases.on_message(&mut self.cx, key, &body);
            self.duplicates
                .on_message(&mut self.cx, &from, key, incarnation);
            if self.pair.as_ref().is_some_and(Pair::awaits_peer) {
                self.with_pair(|pair, node, _| pair.on_fresh_frame(node, &from, incarnation));
            }
        }
        let process = |name| Process {
            name,
            key,
            incarnation,
        };
        match (body, lobby) {
            (Body::Probe, true) => self.on_probe(&from, incarnation),
            (Body::Occupied(occupied), true) => {
                self.on_occupied(&from, (key, incarnation), occupied)
            }
            (Body::StatusRequest, _) => self.answer_status_request(&from, lobby),
            (Body::StaleRead(read), _) => self.answer_stale_read(&from, read, lobby),
            (Body::Status(status, pair, direct_peers, report, consumers, prospects), _) => {
                if status.is_leader && !lobby {
                    self.split_brain.on_exclusive_leader(key, self.cx.now);
                }
                let facts = NodeFacts {
                    status,
                    pair,
                    direct_peers,
                    report: report.map(|report| *report),
                };
                let (consumers, prospects) =
                    (consumers.unwrap_or_default(), prospects.unwrap_or_default());
                self.announcer
                    .on_polled(&self.cx, from, facts, consumers, *prospects);
            }
            (Body::Stale(_), _) => {}
            _ if self.cx.phase != Phase::Running => {}
            (Body::Duplicate(duplicate), true) if key == self.cx.endpoint.key => {
                if let Some(reason) =
                    self.duplicates
                        .on_duplicate(&mut self.cx, &from, incarnation, duplicate)
                {
                    self.stop(reason);
                }
            }
            (Body::Hello(hello), true) => self.on_hello(&from, (key, incarnation), hello),
            (Body::Consensus(_, Some(to)), false) if to != self.cx.endpoint.key => {}
            (Body::Consensus(..), false) if self.duplicates.is_silent() => {}
            (Body::Consensus(message, _), false) => {
                if let raft::message::Body::TimeoutNow(_) = message.body {
                    self.steering.on_lead_offered(key);
                }
                if let Some(pair) = &mut self.pair {
                    pair.on_heard(key, self.cx.now);
                }
                self.on_consensus(&from, (key, incarnation), message);
            }
            (Body::Pairing(pairing), false) => {
                self.with_pair(|pair, node, nonces| pair.on_pairing(node, key, pairing, nonces));
            }
            (Body::BackingPoll(poll), true) => {
                let term = self.backing.on_poll(&mut self.cx, &process(from), poll);
                self.skip_term(term);
            }
            (Body::BackingReply(reply), true) => {
                let term = self.backing.on_reply(&mut self.cx, &process(from), &reply);
                self.skip_term(term);
            }
            (Body::BackingRelease(through), true) => {
                self.backing.on_release(incarnation, through, self.cx.now);
            }
            (Body::TakeOver(order), true) => self.on_take_over(order),
            (Body::Request(request), false) => self.serve(request, Origin::Remote(from)),
            (Body::Reply(reply), false) => {
                let has_namesake = self
                    .cx
                    .endpoint
                    .peers
                    .has_namesake(&reply.answer, &from, key);
                self.cx
                    .requests
                    .answered_by(reply.number, &from, key, has_namesake);
                self.cx.on_reply(reply);
            }
            (Body::Watch(request), false) => {
                self.server.watches(&mut self.cx).on_watch(&from, request)
            }
            (Body::SaveRequest(request), false) => {
                if let Some(input) = self.disk.on_save_request(&mut self.cx, &from, request) {
                    self.consensus(input);
                    self.disk.answer_save_request(&mut self.cx, &from, request);
                }
            }
            (Body::ChunkRequest(request), false) => {
                self.disk.on_chunk_request(&mut self.cx, &from, request)
            }
            _ => return Err(Refused::Misplaced),
        }
        Ok(())
    }

    fn answer_status_request(&mut self, from: &Name, lobby: bool) {
        let NodeFacts {
            mut status,
            pair,
            direct_peers,
            report,
        } = self.facts();
        // Clients follow whichever leader is named, so name none if another cluster has precedence.
        status
            .leader
            .take_if(|_| self.split_brain.senior().is_some());
        let consumers = Some(self.consumers()).filter(|it| !it.is_empty());
        let prospects = Some(Box::new(self.prospects())).filter(|it| *it != Box::default());
        let answer = Body::Status(
            status,
            pair,
            direct_peers,
            report.map(Box::new),
            consumers,
            prospects,
        );
        self.answer_where_asked(from, lobby, &answer);
    }

    /// Answers from the local state. A node that has applied nothing stays silent, since it would report existing keys
    /// as missing.
    fn answer_stale_read(&mut self, from: &Name, read: StaleRead, lobby: bool) {
        if self.cx.raft.is_none() || self.cx.store.applied() == raft::Index(0) {
            return;
        }
        let reading = self.cx.store.get(&read.key);
        let key = read.key;
        self.answer_where_asked(from, lobby, &Body::Stale(Stale { key, reading }));
    }

    fn answer_where_asked(&mut self, from: &Name, lobby: bool, answer: &Body) {
        match lobby {
            true => self.cx.endpoint.send_in_lobby(from, answer),
            false => self.cx.endpoint.send(from, answer),
        }
    }
}
