//! Requests of any MQTT client, from the message that asks to the one that answers: docs/mqtt-api.md.
//!
//! A node that leads, or does not know yet that it was replaced, has a session in which requests come. What
//! is asked is read here and handed to the node as a [`LeaderTask`], also where it is only to be refused: so
//! nothing is answered by a leader that has been replaced (`replica/src/server/tasks.rs` says why, and why nothing is
//! done twice). What may be older than [`LIFETIME`] is not looked at (`age.rs`).

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use litemap::LiteMap;
use raft::Time;
use replica::{Cursor, KeyRange, LeaderTask, LeaseId, Name, TaskEnd, Token, Work, WriteId, digest};

use crate::age::Age;
use crate::json_api::{
    Answer, ApiError, ApiRequest, Call, MAX_CORRELATION, Question, WATCH_LASTS, WriteAccess,
    answer_topic, check_response_topic, request_sender,
};
use crate::rate_limit::{Admission, Senders};

/// How long after it has reached the broker a request may be begun, on a fast link.
pub const LIFETIME: Duration = Duration::from_secs(5);

/// The same on a slow link or disk, in commit times. It stays below the 30 s for which a copy of a request is known.
const LIFETIME_COMMITS: u32 = 5;
const LONGEST_LIFETIME: Duration = Duration::from_secs(25);

/// How many requests, watches not counted, are worked on at once.
const MAX_WORKING: usize = 64;

/// For how long the copies of a write that was refused are not done either: less than its sender is told
/// to wait.
const PUT_OFF: Duration = Duration::from_millis(900);

/// How many refusals wait for word that this node leads; beyond them nothing is said.
const MAX_REFUSING: usize = 256;

/// Answers requests that come in one session with a broker.
pub struct ApiServer {
    root: String,
    /// Where its echoes go. No sender can be called so, and older builds do not take it for a request.
    echoes: Arc<str>,
    access: WriteAccess,
    /// Whether copies of a request may come by other brokers.
    is_one_of_several: bool,
    senders: Senders,
    age: Age,
    lifetime: Duration,
    last_token: u64,
    working: LiteMap<Token, Asked>,
    /// Writes that were refused for now, and until when their copies are as well.
    put_off: VecDeque<(Time, WriteId)>,
    effects: Vec<ApiEffect>,
}

/// A message that may be a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ApiMessage {
    /// Its topic.
    pub topic: String,
    /// What it says.
    pub payload: Bytes,
    /// Why that is no text, where the caller knows.
    pub unreadable: Option<String>,
    /// Whether the broker had kept it from before.
    pub retained: bool,
    /// Where the answer is to go.
    pub response_topic: Option<String>,
    /// By which its sender knows the answer.
    pub correlation: Option<Bytes>,
    /// What it has in common with copies without these two: [`Arrival::New`](crate::Arrival::New).
    pub shared_name: Option<[u8; 32]>,
}

/// What happened.
#[derive(Clone, Debug)]
pub enum ApiInput {
    /// A session is up.
    Connected {
        /// When it was begun: before its CONNECT was sent.
        since: Time,
    },
    /// It has ended.
    Disconnected,
    /// A message came in it.
    Received(ApiMessage),
    /// The node leads again, or in another term.
    Leads,
    /// A task has come to an end.
    Done {
        /// Which.
        token: Token,
        /// What came of it.
        end: TaskEnd,
    },
    /// Time has passed.
    Tick,
}

/// What is to be done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ApiEffect {
    /// Publish this at QoS 1, not retained.
    Publish {
        /// Where, and with which correlation data.
        reply: ReplyTo,
        /// What.
        payload: Bytes,
    },
    /// Have the node do this, then say [`ApiInput::Done`].
    Task(LeaderTask),
    /// Tell of changes: this node led when it was asked to.
    Watch(ApiWatch),
    /// Call the library and publish its answer: this node led when it was asked to.
    Call(ApiCall),
    /// Revoke this lease, which holds no key any more.
    Revoke(LeaseId),
    /// A request was refused or ignored, for this reason.
    Refused(&'static str),
}

/// Where an answer goes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReplyTo {
    /// The topic.
    pub topic: Arc<str>,
    /// What the request had as correlation data.
    pub correlation: Option<Bytes>,
}

/// A request that the library answers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApiCall {
    /// The request's `id`.
    pub id: Option<String>,
    /// Where the answer goes.
    pub reply: ReplyTo,
    /// The operation.
    pub call: Call,
}

/// A watch that has been asked for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApiWatch {
    /// The client that asked.
    pub from: Name,
    /// What the request calls itself.
    pub id: Option<String>,
    /// Where the answers go.
    pub reply: ReplyTo,
    /// Of which keys.
    pub range: KeyRange,
    /// From where on.
    pub cursor: Cursor,
    /// For how long.
    pub lasts: Duration,
}

/// A request that the node works on.
struct Asked {
    from: Name,
    id: Option<String>,
    reply: ReplyTo,
    /// What is asked, where it can be read.
    question: Option<Question>,
    /// What to answer in place of doing it.
    refusal: Option<Answer>,
}

impl ApiMessage {
    /// Hashes the topic and the payload.
    pub(crate) fn content_hash(&self) -> [u8; 32] {
        digest(&[self.topic.as_bytes(), &self.payload])
    }

    /// Its properties. MQTT 3.1.1 has none, so a bridge that speaks it drops them.
    pub(crate) fn properties(&self) -> Option<[u8; 32]> {
        let properties = [
            self.response_topic.as_ref().map(String::as_bytes),
            self.correlation.as_deref(),
        ];
        let is_bare = properties == [None, None];
        (!is_bare).then(|| digest(&properties.map(Option::unwrap_or_default)))
    }
}

impl ApiServer {
    /// For the cluster with topics below `root`, at the node `me`. `tag` must be unpredictable.
    pub fn new(root: &str, me: &Name, access: WriteAccess, tag: u64) -> ApiServer {
        ApiServer {
            root: root.to_owned(),
            echoes: format!("{root}/req/{me}:echo").into(),
            access,
            is_one_of_several: false,
            senders: Senders::default(),
            age: Age::new(tag),
            lifetime: LIFETIME,
            last_token: 0,
            working: LiteMap::new(),
            put_off: VecDeque::new(),
            effects: Vec::new(),
        }
    }

    /// The same where the node has other brokers too: copies of a request may come by them.
    #[must_use]
    pub fn one_of_several(self) -> ApiServer {
        ApiServer {
            is_one_of_several: true,
            ..self
        }
    }

    /// Gives requests more time where a commit takes so long.
    pub fn set_commit_time(&mut self, commit_time: Duration) {
        self.lifetime = (LIFETIME_COMMITS * commit_time).clamp(LIFETIME, LONGEST_LIFETIME);
    }

    /// Takes what has happened by `now` and returns what is to be done, in order.
    pub fn step(
        &mut self,
        inputs: impl IntoIterator<Item = ApiInput>,
        now: Time,
    ) -> Vec<ApiEffect> {
        let echo = self.age.step(now);
        for input in inputs {
            match input {
                ApiInput::Connected { since } => self.age.on_connected(since, now),
                ApiInput::Disconnected => self.age.on_disconnected(),
                ApiInput::Received(message) => self.on_message(message, now),
                ApiInput::Leads => self.age.hurry(now),
                ApiInput::Done { token, end } => self.on_done(token, end),
                ApiInput::Tick => {}
            }
        }
        if let Some(payload) = echo.or_else(|| self.age.step(now)) {
            let reply = ReplyTo {
                topic: Arc::clone(&self.echoes),
                correlation: None,
            };
            let payload = payload.into();
            self.effects.push(ApiEffect::Publish { reply, payload });
        }
        std::mem::take(&mut self.effects)
    }

    /// When to step with [`ApiInput::Tick`] if nothing happens before.
    pub fn next_deadline(&self) -> Option<Time> {
        self.age.deadline()
    }

    /// Whether the node works on nothing that was asked.
    pub fn is_idle(&self) -> bool {
        self.working.is_empty()
    }

    fn on_message(&mut self, message: ApiMessage, now: Time) {
        // One that the broker kept would be done again by every leader to come.
        if message.retained {
            return;
        }
        if *message.topic == *self.echoes {
            return self.age.on_echo(&message.payload);
        }
        let Some(from) = request_sender(&self.root, &message.topic) else {
            return;
        };
        let since = self.age.since(now);
        let Some(since) = since.filter(|since| now < *since + self.lifetime) else {
            return self.refused("a request that may be too old");
        };
        let (reply, wrong) = self.reply(&message);
        let too_often = match self.senders.admit(&from, message.payload.len(), now) {
            Admission::Admitted => None,
            Admission::Busy => Some(too_often()),
            Admission::Ignored => return self.refused("a request: too many to answer"),
        };
        let wrong = wrong.or_else(|| message.unreadable.clone().map(ApiError::bad));
        let read = ApiRequest::read(&message.payload, &self.access);
        let request = match wrong {
            Some(error) => {
                let id = read.as_ref().map_or_else(Answer::id, |it| it.id.as_deref());
                Err(error.into_answer(id))
            }
            None => read,
        };
        let (id, question, refusal) = match request {
            Ok(ApiRequest { id, question }) => {
                let refusal = too_often.map(|error| error.into_answer(id.as_deref()));
                (id, Some(question), refusal)
            }
            Err(answer) => (None, None, Some(answer)),
        };
        let asked = Asked {
            from,
            id,
            reply,
            question,
            refusal,
        };
        self.begin(asked, &message, since, now);
    }

    /// Where the answer goes, and what is wrong with where it was to go.
    fn reply(&self, message: &ApiMessage) -> (ReplyTo, Option<ApiError>) {
        // With dots as it writes them: encoded where its broker carries none.
        let from = message.topic.rsplit('/').next().unwrap_or_default();
        let usual = || answer_topic(&self.root, from);
        let (topic, mut wrong) = match &message.response_topic {
            None => (usual(), None),
            Some(topic) => match check_response_topic(&self.root, from, topic) {
                Ok(()) => (topic.clone(), None),
                Err(error) => (usual(), Some(error)),
            },
        };
        let fits = |data: &Bytes| data.len() <= MAX_CORRELATION;
        if !message.correlation.as_ref().is_none_or(fits) {
            let why = format!("correlation data has at most {MAX_CORRELATION} bytes");
            wrong = Some(ApiError::new("bad_request", why));
        }
        let reply = ReplyTo {
            topic: topic.into(),
            correlation: message.correlation.clone().filter(fits),
        };
        (reply, wrong)
    }

    fn begin(&mut self, mut asked: Asked, message: &ApiMessage, since: Time, now: Time) {
        let is_watch = matches!(asked.question, Some(Question::Watch { .. }));
        if self.working.len() >= MAX_WORKING + MAX_REFUSING {
            return self.refused("a request: too many to answer");
        }
        if self.working.len() >= MAX_WORKING && !is_watch && asked.refusal.is_none() {
            asked.refusal = Some(ApiError::too_many().into_answer(asked.id.as_deref()));
        }
        if asked.refusal.is_some() {
            self.refused("a request that cannot be made, or not now");
        }
        let write_id = self.write_id(&asked, message);
        let written = asked.question.as_ref().and_then(Question::written_key);
        let work = match (&asked.question, &asked.refusal, written.zip(write_id)) {
            // A copy may have been taken a moment ago: then that is the answer.
            (_, Some(_), Some((key, write_id))) => {
                self.put_off.push_back((now + PUT_OFF, write_id));
                Work::Recall { key, write_id }
            }
            (None, ..) | (_, Some(_), _) => Work::Confirm,
            (_, None, Some((_, write_id))) if self.is_put_off(write_id, now) => {
                return self.refused("a request: the copy of one that was refused");
            }
            (Some(question), None, _) => question.work(write_id),
        };
        self.last_token += 1;
        let token = Token(self.last_token);
        self.working.insert(token, asked);
        self.effects.push(ApiEffect::Task(LeaderTask {
            token,
            work,
            since,
            until: since + self.lifetime,
        }));
    }

    /// What tells a request from others of its sender: where its answer goes, its correlation data and its `id`.
    ///
    /// A bridge that speaks MQTT 3.1.1 drops the first two. What it brings is known by the `id` alone, and so
    /// is the request itself if it comes after that; or else by their place among the messages.
    fn write_id(&self, asked: &Asked, message: &ApiMessage) -> Option<WriteId> {
        let correlation = asked.reply.correlation.as_deref().unwrap_or_default();
        let id = asked.id.as_deref().unwrap_or_default();
        let from = asked.from.as_str();
        let name = |topic: &str, correlation: &[u8]| {
            digest(&[
                from.as_bytes(),
                topic.as_bytes(),
                correlation,
                id.as_bytes(),
            ])
        };
        let words = digest(&[&message.payload]);
        let whole = name(&asked.reply.topic, correlation);
        if id.is_empty() {
            return match message.shared_name {
                Some(shared) if correlation.is_empty() => Some(WriteId::of(shared, words)),
                Some(shared) => Some(WriteId::of(shared, words).or_called(whole)),
                None if correlation.is_empty() => None,
                None => Some(WriteId::of(whole, words)),
            };
        }
        let by_id = name(&answer_topic(&self.root, from), &[]);
        // Requests with one `id` and other correlation data are others: what is recorded under this name
        // concerns their bridged copies alone.
        let for_copies = digest(&[&by_id, b"copies"]);
        Some(match message.shared_name {
            None if !self.is_one_of_several => WriteId::of(whole, words),
            _ if whole == by_id => WriteId::of(by_id, words).or_called(for_copies),
            Some(_) => WriteId::of(by_id, words).or_called(whole),
            None => WriteId::of(whole, words)
                .or_called(by_id)
                .also_recorded_as(for_copies),
        })
    }

    fn is_put_off(&mut self, write_id: WriteId, now: Time) -> bool {
        while self
            .put_off
            .pop_front_if(|(until, _)| *until <= now)
            .is_some()
        {}
        self.put_off.iter().any(|(_, other)| *other == write_id)
    }

    fn on_done(&mut self, token: Token, end: TaskEnd) {
        let Some(asked) = self.working.remove(&token) else {
            return;
        };
        let Asked {
            from,
            id,
            reply,
            question,
            refusal,
        } = asked;
        let has_come_to = matches!(end, TaskEnd::Written { .. } | TaskEnd::Unknown);
        let question = match (question, refusal) {
            _ if end == TaskEnd::NotLeader => return,
            (Some(question), None) => question,
            (Some(question), Some(_)) if has_come_to => question,
            (_, Some(refusal)) => return self.publish(reply, refusal),
            (None, None) => return,
        };
        let unused = question.unused_lease(&end);
        self.effects.extend(unused.map(ApiEffect::Revoke));
        let answer = match (question, end) {
            (Question::Call(call), TaskEnd::Confirmed) => {
                return self
                    .effects
                    .push(ApiEffect::Call(ApiCall { id, reply, call }));
            }
            (
                Question::Watch {
                    range,
                    from: cursor,
                    lasts,
                },
                TaskEnd::Range(found),
            ) => {
                let watch = ApiWatch {
                    from,
                    id,
                    reply,
                    range,
                    cursor: cursor.unwrap_or(Cursor::from(found.revision + 1)),
                    lasts: lasts.unwrap_or(WATCH_LASTS),
                };
                return self.effects.push(ApiEffect::Watch(watch));
            }
            (question, end) => question.answer(end),
        };
        self.publish(reply, Answer::of(answer).to(id.as_deref()));
    }

    fn publish(&mut self, reply: ReplyTo, answer: Answer) {
        let payload = answer.into_payload();
        self.effects.push(ApiEffect::Publish { reply, payload });
    }

    fn refused(&mut self, why: &'static str) {
        self.effects.push(ApiEffect::Refused(why));
    }
}

fn too_often() -> ApiError {
    ApiError::new("busy", "too many requests: ask again in a second")
}

#[cfg(test)]
mod tests {
    use super::*;
    use replica::{KeyValue, RangeReading};

    const START: Time = Time(1_000_000_000);

    fn after(millis: u64) -> Time {
        START + Duration::from_millis(millis)
    }

    fn server() -> ApiServer {
        let me = Name::new("gw-1").expect("a name");
        let access = WriteAccess::below(["door/"]);
        let mut server = ApiServer::new("raft/plant", &me, access, 7);
        let connected = ApiInput::Connected { since: START };
        assert_eq!(echoes(&server.step([connected], START)).len(), 1);
        server
    }

    fn echoes(effects: &[ApiEffect]) -> Vec<ApiInput> {
        let echo = |effect: &ApiEffect| match effect {
            ApiEffect::Publish { reply, payload } if reply.topic.ends_with(":echo") => {
                Some(ApiInput::Received(ApiMessage {
                    topic: reply.topic.to_string(),
                    payload: payload.clone(),
                    ..ApiMessage::default()
                }))
            }
            _ => None,
        };
        effects.iter().filter_map(echo).collect()
    }

    fn request(payload: &'static str, correlation: Option<&'static str>) -> ApiInput {
        ApiInput::Received(ApiMessage {
            topic: "raft/plant/req/panel".to_owned(),
            payload: payload.into(),
            unreadable: None,
            retained: false,
            response_topic: Some("raft/plant/req/panel/1".to_owned()),
            correlation: correlation.map(Into::into),
            shared_name: None,
        })
    }

    /// The same as a bridge delivers it that speaks MQTT 3.1.1.
    fn bridged(payload: &'static str) -> ApiInput {
        ApiInput::Received(ApiMessage {
            topic: "raft/plant/req/panel".to_owned(),
            payload: payload.into(),
            ..ApiMessage::default()
        })
    }

    fn task(effects: &[ApiEffect]) -> LeaderTask {
        let task = |effect: &ApiEffect| match effect {
            ApiEffect::Task(task) => Some(task.clone()),
            _ => None,
        };
        let mut tasks = effects.iter().filter_map(task);
        tasks.next().unwrap_or_else(|| panic!("{effects:?}"))
    }

    /// What is answered when a task has come to this.
    fn answered(server: &mut ApiServer, task: &LeaderTask, end: TaskEnd) -> Option<String> {
        let token = task.token;
        let effects = server.step([ApiInput::Done { token, end }], after(1));
        let answer = |effect: &ApiEffect| match effect {
            ApiEffect::Publish { payload, .. } => String::from_utf8(payload.to_vec()).ok(),
            _ => None,
        };
        effects.iter().find_map(answer)
    }

    const PUT: &str = r#"{"op":"put","key":"door/1","value":"open"}"#;
    const PUT_A: &str = r#"{"op":"put","key":"door/1","value":"open","id":"a"}"#;

    fn mark_of(effects: &[ApiEffect]) -> Option<WriteId> {
        match task(effects).work {
            Work::Write { write_id, .. } => write_id,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn an_id_or_correlation_data_tells_requests_apart() {
        let mut server = server();
        let mut write_id =
            |payload, correlation| mark_of(&server.step([request(payload, correlation)], after(1)));
        assert_eq!(write_id(PUT, None), None);
        assert_eq!(write_id(PUT, Some("")), None);
        let first = write_id(PUT, Some("1")).expect("a write_id");
        assert_eq!(write_id(PUT, Some("1")), Some(first));
        assert_ne!(
            write_id(PUT, Some("2")).expect("a write_id").name,
            first.name
        );
        let other = write_id(r#"{"op":"delete","key":"door/1"}"#, Some("1"));
        let other = other.expect("a write_id");
        assert_eq!(
            (other.name, other.words == first.words),
            (first.name, false)
        );
        assert!(write_id(PUT_A, None).is_some());
    }

    #[test]
    fn an_error_says_to_which_request_it_belongs() {
        let mut server = server();
        let ApiInput::Received(mut message) = request(PUT_A, None) else {
            panic!("a message");
        };
        message.response_topic = Some("elsewhere".to_owned());
        let task = task(&server.step([ApiInput::Received(message)], after(1)));
        let answer = answered(&mut server, &task, TaskEnd::Confirmed).expect("an answer");
        assert!(answer.contains(r#""id":"a""#), "{answer}");
    }

    /// As by a client that gives all its requests one `id`.
    #[test]
    fn new_correlation_data_makes_a_new_request() {
        let mut server = server();
        let mut write_id =
            |request| mark_of(&server.step([request], after(1))).expect("a write_id");
        let first = write_id(request(PUT_A, Some("1")));
        assert_eq!(write_id(request(PUT_A, Some("1"))), first, "sent again");
        assert_ne!(write_id(request(PUT_A, Some("2"))).name, first.name);
    }

    /// Its answer was lost, and of the sender's broker and the bridge one is down.
    #[test]
    fn a_request_that_comes_again_on_another_way_is_known() {
        let write_id = |server: &mut ApiServer, request, is_bridged: bool| {
            let ApiInput::Received(mut message) = request else {
                panic!("a message");
            };
            message.shared_name = is_bridged.then_some([1; 32]);
            mark_of(&server.step([ApiInput::Received(message)], after(1))).expect("a write_id")
        };
        let server = &mut server().one_of_several();
        let direct = write_id(server, request(PUT_A, Some("1")), false);
        let bridged = write_id(server, bridged(PUT_A), true);
        // Each is looked for where the other has left its record.
        assert_eq!(direct.other_name, Some(bridged.name));
        assert_eq!(direct.also_recorded_as, bridged.other_name);
        assert!(bridged.other_name.is_some());
        // Another request with the same `id` is not taken for that one.
        let other = write_id(server, request(PUT_A, Some("2")), false);
        let names = [Some(other.name), other.other_name];
        assert!(!names.contains(&Some(direct.name)) && !names.contains(&direct.also_recorded_as));
    }

    /// The copy was answered where a request without a response topic is, and its sender does not listen there.
    #[test]
    fn a_request_that_comes_after_its_copy_is_known_as_the_same() {
        let mut server = server();
        let mut write_id = |request, shared_name| {
            let ApiInput::Received(message) = request else {
                panic!("a message");
            };
            let message = ApiMessage {
                shared_name,
                ..message
            };
            mark_of(&server.step([ApiInput::Received(message)], after(1)))
        };
        // With an `id` they are known by that, also by the next leader.
        let copy = write_id(bridged(PUT_A), Some([1; 32]));
        assert!(copy.is_some());
        assert_eq!(write_id(request(PUT_A, Some("1")), Some([1; 32])), copy);
        assert_eq!(write_id(bridged(PUT_A), Some([2; 32])), copy);
        let copy = write_id(bridged(PUT), Some([1; 32]));
        assert!(copy.is_some());
        assert_eq!(write_id(request(PUT, Some("1")), Some([1; 32])), copy);
        assert_ne!(write_id(bridged(PUT), Some([2; 32])), copy, "sent again");
    }

    /// On brokers that carry no dots a client writes them encoded, and listens there.
    #[test]
    fn an_answer_goes_where_whoever_asked_writes_its_name() {
        for name in ["panel.1", "panel%2E1"] {
            let mut server = server();
            let topic = format!("raft/plant/req/{name}");
            let message = ApiMessage {
                topic: topic.clone(),
                payload: r#"{"op":"drop"}"#.into(),
                ..ApiMessage::default()
            };
            let token = task(&server.step([ApiInput::Received(message)], after(1))).token;
            let end = TaskEnd::Confirmed;
            let effects = server.step([ApiInput::Done { token, end }], after(1));
            let answered = |effect: &ApiEffect| match effect {
                ApiEffect::Publish { reply, .. } => Some(reply.topic.to_string()),
                _ => None,
            };
            let answered: Vec<_> = effects.iter().filter_map(answered).collect();
            assert_eq!(answered, [format!("{topic}/answer")]);
        }
    }

    /// A leader that was replaced says nothing at all, whatever it was asked.
    #[test]
    fn nothing_is_said_before_the_node_is_known_to_lead() {
        let mut server = server();
        let found = || TaskEnd::Range(RangeReading::default());
        for (payload, end) in [
            (r#"{"op":"get","key":"door/1"}"#, found()),
            (r#"{"op":"drop"}"#, TaskEnd::Confirmed),
            (
                r#"{"op":"put","key":"lamp","value":"on"}"#,
                TaskEnd::Confirmed,
            ),
        ] {
            for end in [TaskEnd::NotLeader, end] {
                let effects = server.step([request(payload, None)], after(1));
                let task = task(&effects);
                assert!(
                    !effects
                        .iter()
                        .any(|e| matches!(e, ApiEffect::Publish { .. }))
                );
                let leads = end != TaskEnd::NotLeader;
                assert_eq!(answered(&mut server, &task, end).is_some(), leads);
            }
        }
        // Too many of them, too.
        let asked: Vec<_> = (0..30).map(|_| request(PUT, None)).collect();
        let effects = server.step(asked, after(2));
        let confirms = |effect: &&ApiEffect| matches!(effect, ApiEffect::Task(task) if task.work == Work::Confirm);
        assert!(effects.iter().filter(confirms).count() > 0);
        assert!(
            !effects
                .iter()
                .any(|e| matches!(e, ApiEffect::Publish { .. }))
        );
    }

    /// The first of two copies may have been taken just before there were too many.
    #[test]
    fn a_copy_that_is_too_much_is_looked_for() {
        let mut server = server();
        let asked: Vec<_> = (0..20).map(|_| request(PUT, Some("1"))).collect();
        server.step(asked, after(1));
        let effects = server.step([request(PUT, Some("1"))], after(1));
        let task = task(&effects);
        assert!(matches!(task.work, Work::Recall { .. }), "{task:?}");
        let busy = answered(&mut server, &task, TaskEnd::Busy);
        assert!(busy.is_some_and(|answer| answer.contains("busy")));
        // Nor is a copy of it done while its sender was told to wait.
        let effects = server.step([request(PUT, Some("1"))], after(500));
        assert!(
            !effects.iter().any(|e| matches!(e, ApiEffect::Task(_))),
            "{effects:?}"
        );
        let effects = server.step([request(PUT, Some("1"))], after(1_100));
        assert!(mark_of(&effects).is_some());
    }

    /// A process that was paused reads what piled up, and cannot see how old it is.
    #[test]
    fn what_may_be_too_old_is_ignored() {
        let mut server = server();
        let tick = server.step([ApiInput::Tick], after(1_000));
        let echo = echoes(&tick).pop().expect("an echo");
        server.step([echo], after(1_002));
        let effects = server.step([request(PUT, None)], after(5_900));
        let LeaderTask { since, until, .. } = task(&effects);
        assert_eq!((since, until), (after(1_000), after(6_000)));
        let effects = server.step([request(PUT, None)], after(6_000));
        let old = ApiEffect::Refused("a request that may be too old");
        assert!(effects.contains(&old), "{effects:?}");
        // As soon as an echo is back, what comes is young again.
        let echo = echoes(&effects).pop().or_else(|| {
            let effects = server.step([ApiInput::Tick], after(6_900));
            echoes(&effects).pop()
        });
        server.step([echo.expect("an echo")], after(6_901));
        task(&server.step([request(PUT, None)], after(6_902)));
    }

    #[test]
    fn a_copy_is_told_that_it_is_one() {
        let mut server = server();
        let task = task(&server.step([request(PUT, Some("1"))], after(1)));
        let written = |repeated| TaskEnd::Written {
            applied: true,
            revision: 4,
            found: RangeReading {
                revision: 9,
                pairs: Vec::<KeyValue>::new(),
                ..RangeReading::default()
            },
            results: Vec::new(),
            repeated,
        };
        let answer = answered(&mut server, &task, written(true));
        let expected = r#"{"applied":true,"key":"door/1","repeated":true,"revision":4}"#;
        assert_eq!(answer.as_deref(), Some(expected));
    }
}
