//! A leader's endpoints for JSON requests.
//!
//! ```text
//!   broker 0 ── session ──▶ endpoint ─┐
//!   broker 1 ── session ──▶ endpoint ─┴▶ copies by another broker are dropped ──▶ tasks of the node
//! ```
//!
//! A process that leads, or believes so, opens one more session with each broker and serves the requests that
//! come in it by a `integration_rules::ApiServer`. Messages arrive in order. A cut link or a stopped broker delays them, and
//! the broker closes a session that is silent for one and a half keepalives; a process that was paused still reads
//! what had arrived. At times a process reconnects before its former session has ended. Until the new session is
//! up, the broker delivers each message in both.

use std::collections::{BTreeMap, VecDeque};

use integration_rules::{
    ApiEffect, ApiInput, ApiMessage, ApiServer, Arrival, Copies, WriteAccess, request_sender,
};
use raft::Role;
use replica::{Input, Link, TaskEnd, Token};

use crate::event::{Event, MS, Micros, SECOND};
use crate::outsiders::{Outside, ROOT};
use crate::world::World;

/// The wait before a delayed session is read again.
const AGAIN: Micros = 20 * MS;

/// The endpoints of one process.
#[derive(Default)]
pub(crate) struct JsonApi {
    /// By link; kept while the process leads, and until every request is answered.
    endpoints: BTreeMap<usize, Endpoint>,
    copies: Copies,
    /// As in the real driver, a process gives no token twice: a write can be applied long after its task has ended.
    last_token: u64,
}

/// Serves the requests that come by one broker.
struct Endpoint {
    server: ApiServer,
    /// The server's token of each task, by the token that the node knows.
    tasks: BTreeMap<Token, Token>,
    leads: bool,
    session: Option<Session>,
    /// Replaces `session` as soon as it is up.
    next: Option<Session>,
    wakes_at: Option<Micros>,
}

/// An MQTT session with a broker, for requests alone.
struct Session {
    open_from: Micros,
    queue: VecDeque<(Micros, ApiInput)>,
    /// Closed by the broker; what had arrived can still be read.
    closed: bool,
    read_at: Micros,
}

impl Endpoint {
    fn sessions(&mut self) -> impl Iterator<Item = &mut Session> {
        self.session.iter_mut().chain(&mut self.next)
    }
}

impl Session {
    fn is_up(&self, now: Micros) -> bool {
        self.queue.front().is_some_and(|(at, _)| *at <= now)
    }

    /// The broker delivers a message, after all earlier ones. False if the session is not open.
    fn deliver(
        &mut self,
        message: &ApiMessage,
        now: Micros,
        way: Micros,
        given_up: Micros,
    ) -> bool {
        self.closed |= now > self.read_at + given_up;
        if self.closed || self.open_from > now {
            return false;
        }
        let last = self.queue.back().map_or(0, |(at, _)| *at);
        let input = ApiInput::Received(message.clone());
        self.queue.push_back((last.max(now + way), input));
        true
    }
}

impl World {
    /// A broker delivers a message to every process that has subscribed.
    pub(crate) fn reaches_broker(&mut self, broker: usize, message: &ApiMessage) {
        let given_up = self.plan.profile.keep_alive * 3 / 2;
        let now = self.now;
        let mut heard_twice = false;
        for host in 0..self.hosts.len() {
            let way = self.outsiders.way();
            let h = &mut self.hosts[host];
            let life = h.life;
            let link = h.links.iter().position(|link| link.broker == broker);
            let Some(link) = link else { continue };
            let endpoint = h.json_api.endpoints.get_mut(&link);
            let mut heard = 0;
            for session in endpoint.into_iter().flat_map(Endpoint::sessions) {
                // Without correlation data a copy counts as another request, and would be done again.
                if heard > 0 && message.correlation.is_none() {
                    break;
                }
                if session.deliver(message, now, way, given_up) {
                    heard += 1;
                    let (at, _) = session.queue.back().expect("it was delivered");
                    let reach = Outside::Reach { host, life, link };
                    self.queue.push(*at, Event::Outside(reach));
                }
            }
            heard_twice |= heard > 1;
        }
        if heard_twice && self.outsiders.comes_again(message) {
            self.happened("request in two sessions");
        }
    }

    /// The role of a host may have changed.
    pub(crate) fn json_api_notices(&mut self, host: usize) {
        if self.plan.profile.outsiders_every > 0 {
            for link in 0..self.hosts[host].links.len() {
                self.wake_endpoint(host, link, MS);
            }
        }
    }

    fn wake_endpoint(&mut self, host: usize, link: usize, wait: Micros) {
        let life = self.hosts[host].life;
        let reach = Outside::Reach { host, life, link };
        self.queue.push(self.now + wait, Event::Outside(reach));
    }

    /// A process reads its sessions for requests. Returns the tasks for its node.
    pub(crate) fn serve_requests(&mut self, host: usize) -> Vec<Input> {
        let links = 0..self.hosts[host].links.len();
        links
            .flat_map(|link| self.serve_requests_at(host, link))
            .collect()
    }

    /// Reads the sessions with one broker.
    pub(crate) fn serve_requests_at(&mut self, host: usize, link: usize) -> Vec<Input> {
        let leads = self.role(host) == Some(Role::Leader);
        let mut endpoint = match self.hosts[host].json_api.endpoints.remove(&link) {
            Some(endpoint) => endpoint,
            None if leads => self.new_endpoint(host),
            None => return Vec::new(),
        };
        let mut inputs = Vec::new();
        if leads && !endpoint.leads {
            inputs.push(ApiInput::Leads);
        }
        endpoint.leads = leads;
        self.read_sessions(host, link, &mut endpoint, &mut inputs);
        if !leads && endpoint.server.is_idle() {
            return Vec::new();
        }
        if inputs.is_empty() {
            inputs.push(ApiInput::Tick);
        }
        let tasks = self.step_endpoint(host, link, &mut endpoint, inputs);
        self.hosts[host].json_api.endpoints.insert(link, endpoint);
        tasks
    }

    fn new_endpoint(&mut self, host: usize) -> Endpoint {
        let tag = self.outsiders.rng.next();
        let access = WriteAccess::below(["k"]);
        Endpoint {
            server: ApiServer::new(ROOT, &self.hosts[host].name, access, tag),
            tasks: BTreeMap::new(),
            leads: true,
            session: None,
            next: None,
            wakes_at: None,
        }
    }

    /// Opens a session, which is up after `slow` and two ways.
    fn connect_endpoint(&mut self, host: usize, link: usize, slow: Micros) -> Session {
        let (now, there) = (self.now, self.outsiders.way());
        let up_at = now + there + self.outsiders.way() + slow;
        let since = self.hosts[host].clock.read(now);
        self.wake_endpoint(host, link, up_at - now);
        Session {
            open_from: now + there,
            queue: VecDeque::from([(up_at, ApiInput::Connected { since })]),
            closed: false,
            read_at: now,
        }
    }

    fn read_sessions(
        &mut self,
        host: usize,
        link: usize,
        endpoint: &mut Endpoint,
        inputs: &mut Vec<ApiInput>,
    ) {
        let now = self.now;
        let own = &self.hosts[host].links[link];
        let broker = own.broker;
        let is_down = self.brokers.all[broker].is_down;
        let held_up = own.is_cut() || self.answers_at(broker).is_some();
        if held_up && !is_down || is_down && endpoint.session.is_none() {
            return self.wake_endpoint(host, link, AGAIN);
        }
        if endpoint.session.is_none() {
            endpoint.session = Some(self.connect_endpoint(host, link, 0));
            return;
        }
        endpoint
            .sessions()
            .for_each(|session| session.read_at = now);
        while let Some(session) = &mut endpoint.session {
            while let Some((_, input)) = session.queue.pop_front_if(|(at, _)| *at <= now) {
                if self.is_new_request(host, link, &input) {
                    inputs.push(input);
                }
            }
            // A reset loses what is under way.
            let is_reset = is_down || self.outsiders.rng.chance(0.002);
            let is_replaced = endpoint.next.as_ref().is_some_and(|next| next.is_up(now));
            if !session.closed && !is_reset && !is_replaced {
                break;
            }
            inputs.push(ApiInput::Disconnected);
            endpoint.session = endpoint.next.take().filter(|_| !is_down);
            if endpoint.session.is_none() {
                let wait = self.outsiders.rng.between(20 * MS, SECOND);
                return self.wake_endpoint(host, link, wait);
            }
        }
        if endpoint.next.is_none() && self.outsiders.rng.chance(0.01) {
            let slow = self.outsiders.rng.between(20 * MS, SECOND);
            endpoint.next = Some(self.connect_endpoint(host, link, slow));
        }
    }

    /// False for a copy of a request that came by another broker.
    fn is_new_request(&mut self, host: usize, link: usize, input: &ApiInput) -> bool {
        let ApiInput::Received(message) = input else {
            return true;
        };
        if request_sender(ROOT, &message.topic).is_none() {
            return true;
        }
        if self
            .outsiders
            .has_expired(message, (host, self.hosts[host].life, link), self.now)
        {
            return false;
        }
        let h = &mut self.hosts[host];
        let over = Link::new(link).expect("few brokers");
        let arrival = h
            .json_api
            .copies
            .take(message, over, h.clock.read(self.now));
        let is_copy = arrival == Arrival::Copy;
        if is_copy {
            self.happened("request by several brokers");
        }
        !is_copy
    }

    fn step_endpoint(
        &mut self,
        host: usize,
        link: usize,
        endpoint: &mut Endpoint,
        inputs: Vec<ApiInput>,
    ) -> Vec<Input> {
        let now = self.now;
        let h = &self.hosts[host];
        let (life, clock) = (h.life, h.clock);
        let (cut, broker) = (h.links[link].cut_up, h.links[link].broker);
        let effects = endpoint.server.step(inputs, clock.read(now));
        let mut tasks = Vec::new();
        for effect in effects {
            match effect {
                ApiEffect::Publish { reply, payload } if !cut => {
                    if !reply.topic.ends_with(":echo") {
                        let at = now + self.outsiders.way();
                        let answer = Outside::Answer { reply, payload };
                        self.queue.push(at, Event::Outside(answer));
                        continue;
                    }
                    let echo = ApiMessage {
                        topic: reply.topic.to_string(),
                        payload,
                        ..ApiMessage::default()
                    };
                    let at = now + self.outsiders.way();
                    self.publish_outside(echo, broker, at);
                }
                ApiEffect::Task(mut task) => {
                    if let Some(since) = clock.read_at(task.since) {
                        self.outsiders.check_age(&task.work, broker, since, now);
                    }
                    self.hosts[host].json_api.last_token += 1;
                    let token = Token(self.hosts[host].json_api.last_token);
                    endpoint.tasks.insert(token, task.token);
                    task.token = token;
                    tasks.push(Input::Task(task));
                }
                _ => {}
            }
        }
        let next = endpoint
            .server
            .next_deadline()
            .map(|at| clock.true_time(at));
        let wakes = endpoint.wakes_at.filter(|at| *at > now);
        if let Some(next) = next.map(|at| at.max(now + 1))
            && wakes.is_none_or(|at| next < at)
        {
            endpoint.wakes_at = Some(next);
            let reach = Outside::Reach { host, life, link };
            self.queue.push(next, Event::Outside(reach));
        }
        tasks
    }

    pub(crate) fn task_done(&mut self, host: usize, token: Token, end: TaskEnd) {
        let endpoints = &mut self.hosts[host].json_api.endpoints;
        let asked = endpoints
            .iter_mut()
            .find_map(|(link, endpoint)| Some((*link, endpoint.tasks.remove(&token)?)));
        let Some((link, token)) = asked else { return };
        let mut endpoint = endpoints.remove(&link).expect("just found");
        let done = vec![ApiInput::Done { token, end }];
        let tasks = self.step_endpoint(host, link, &mut endpoint, done);
        assert!(tasks.is_empty(), "an answer asks for nothing");
        self.hosts[host].json_api.endpoints.insert(link, endpoint);
    }
}
