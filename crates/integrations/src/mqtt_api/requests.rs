//! Connects the [`ApiServer`], which answers JSON requests, to a broker session and the node, and runs the watches.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use integration_rules::{
    ApiAnswer, ApiCall, ApiEffect, ApiError, ApiInput, ApiMessage, ApiServer, ApiWatch, Arrival,
    Copies, ReplyTo, WriteAccess, fit_answer, request_sender,
};
use litemap::LiteMap;
use mqtt::{Properties, PublishError, rt};
use raft::Time;
use raft_over_mqtt::__private::{NodeContext, TaskEnds, boxed, clock};
use raft_over_mqtt::kv::Kv;
use replica::{Link, Name, TaskEnd, Token};
use tokio::sync::mpsc;
use tokio::task::{AbortHandle, JoinSet};

use super::MqttApi;
use super::own_session::lock;
use super::speaker::Speaker;
use crate::json_api::{JsonChanges, api_error, call_in_public};

/// How many watches there may be, and of one sender.
const MAX_WATCHES: usize = 256;
const MAX_WATCHES_OF_ONE: usize = 16;

/// How many requests for locks, elections and leases are worked on at once.
const MAX_CALLS: usize = 64;

/// How often, and how long apart, an answer of a watch is tried on a full queue.
const TRIES: u32 = 50;
const TRY_AGAIN: Duration = Duration::from_millis(100);

/// The start of the latest session with the broker. No request that arrives in it is older.
#[derive(Clone, Default)]
pub(super) struct SessionStart(Arc<AtomicU64>);

impl SessionStart {
    /// A session is about to be begun.
    pub(super) fn set(&self) {
        self.0.store(clock::now().0, Ordering::SeqCst);
    }

    fn get(&self) -> Time {
        Time(self.0.load(Ordering::SeqCst))
    }
}

/// Answers requests.
pub(super) struct Requests {
    server: ApiServer,
    speaker: Speaker,
    node: NodeContext,
    link: Link,
    copies: Option<Arc<Mutex<Copies>>>,
    started: SessionStart,
    task_ends: TaskEnds,
    ended: mpsc::UnboundedReceiver<(Token, TaskEnd)>,
    calls: JoinSet<()>,
    watching: JoinSet<()>,
    watches: LiteMap<Watcher, Watching>,
}

/// The client of a watch, its reply topic and its id: the same request again replaces the first watch.
type Watcher = (Name, ReplyTo, Option<String>);

/// A watch that goes on.
struct Watching {
    task: AbortHandle,
    /// Further requests of the same client, which extend the watch.
    renewals: mpsc::UnboundedSender<ApiWatch>,
}

impl Requests {
    pub(super) fn new(
        api: &MqttApi,
        access: WriteAccess,
        speaker: Speaker,
        started: SessionStart,
    ) -> Option<Requests> {
        let tag = u64::from_be_bytes(raft_over_mqtt::__private::random().ok()?);
        let (task_ends, ended) = mpsc::unbounded_channel();
        let mut server = ApiServer::new(&api.node.root, &api.node.name, access, tag);
        if api.copies.is_some() {
            server = server.one_of_several();
        }
        Some(Requests {
            server,
            speaker,
            node: api.node.clone(),
            link: api.link,
            copies: api.copies.clone(),
            started,
            task_ends,
            ended,
            calls: JoinSet::new(),
            watching: JoinSet::new(),
            watches: LiteMap::new(),
        })
    }

    pub(super) fn on_message(&mut self, message: mqtt::Incoming) {
        let mqtt::Incoming {
            topic,
            payload,
            retained,
            properties,
            ..
        } = message;
        // As a Windows program may have saved it.
        let (payload, unreadable) = match mqtt::input::text(&payload) {
            Ok(text) if text.as_bytes() == &payload[..] => (payload, None),
            Ok(text) => (text.into_owned().into(), None),
            Err(error) => (payload, Some(format!("the request: {error}"))),
        };
        let mut message = ApiMessage {
            topic,
            payload,
            unreadable,
            retained,
            response_topic: properties.response_topic,
            correlation: properties.correlation_data,
            shared_name: None,
        };
        if let Some(copies) = &self.copies
            && request_sender(&self.node.root, &message.topic).is_some()
            && !retained
        {
            let mut copies = lock(copies);
            match copies.take(&message, self.link, clock::now()) {
                Arrival::New { shared_name } => message.shared_name = shared_name,
                Arrival::Copy => return, // It is answered where it came first.
            }
        }
        self.step(ApiInput::Received(message));
    }

    pub(super) fn on_connected(&mut self) {
        let since = self.started.get();
        self.step(ApiInput::Connected { since });
    }

    /// Ends the watches, because a lost answer would leave a gap in them.
    pub(super) fn on_disconnected(&mut self) {
        self.step(ApiInput::Disconnected);
        self.end_watches();
    }

    pub(super) fn on_leading(&mut self) {
        self.step(ApiInput::Leads);
    }

    pub(super) fn end_watches(&mut self) {
        self.watches.clear();
        self.watching.abort_all();
    }

    /// Whether nothing is under way that will still be answered.
    pub(super) fn is_idle(&self) -> bool {
        self.server.is_idle() && self.calls.is_empty()
    }

    /// Waits for the next input of the server. This method is cancel safe.
    pub(super) async fn next(&mut self) -> ApiInput {
        let wake_at = self.server.next_deadline();
        let timer = clock::wait_until(wake_at);
        tokio::select! {
            Some((token, end)) = self.ended.recv() => ApiInput::Done { token, end },
            Some(_) = self.calls.join_next() => ApiInput::Tick,
            () = timer => ApiInput::Tick,
        }
    }

    pub(super) fn step(&mut self, input: ApiInput) {
        self.server.set_commit_time(self.node.kv.commit_time());
        for effect in self.server.step([input], clock::now()) {
            match effect {
                ApiEffect::Publish { reply, payload } => {
                    publish(&self.speaker, &reply, payload);
                }
                ApiEffect::Task(task) => {
                    let token = task.token;
                    if !self.node.kv.begin_task(task, self.task_ends.clone()) {
                        let _ = self.task_ends.send((token, TaskEnd::NotLeader));
                    }
                }
                ApiEffect::Watch(watch) => self.watch(watch),
                ApiEffect::Call(asked) => self.call(asked),
                ApiEffect::Revoke(lease) => {
                    let kv = self.node.kv.clone();
                    rt::spawn(boxed(async move { drop(kv.revoke(lease).await) }));
                }
                ApiEffect::Refused(why) => self.node.count_rejection(why.to_owned()),
            }
        }
    }

    fn call(&mut self, asked: ApiCall) {
        let (speaker, kv) = (self.speaker.clone(), self.node.kv.clone());
        let has_room = self.calls.len() < MAX_CALLS;
        self.calls.spawn(boxed(async move {
            let answer = match has_room {
                true => call_in_public(&kv, &asked.call).await.map_err(api_error),
                false => Err(ApiError::too_many()),
            };
            let answer = ApiAnswer::of(answer).to(asked.id.as_deref());
            publish(&speaker, &asked.reply, answer.into_payload());
        }));
    }

    fn watch(&mut self, watch: ApiWatch) {
        while self.watching.try_join_next().is_some() {}
        self.watches.retain(|_, watch| !watch.task.is_finished());
        let watcher = (watch.from.clone(), watch.reply.clone(), watch.id.clone());
        let watch = match self.watches.get(&watcher) {
            Some(before) => match before.renewals.send(watch) {
                Ok(()) => return,
                // It ends at this moment.
                Err(unheard) => unheard.0,
            },
            None => watch,
        };
        let of_one = self.watches.keys().filter(|other| other.0 == watcher.0);
        let (speaker, kv) = (self.speaker.clone(), self.node.kv.clone());
        if self.watches.len() >= MAX_WATCHES || of_one.count() >= MAX_WATCHES_OF_ONE {
            self.node.count_rejection("a request: busy".to_owned());
            let refusal = ApiError::too_many().into_answer(watch.id.as_deref());
            publish(&speaker, &watch.reply, refusal.into_payload());
            return;
        }
        let (renewals, renewed) = mpsc::unbounded_channel();
        let task = self.watching.spawn(boxed(async move {
            tell_of_changes(&kv, &speaker, watch, renewed).await
        }));
        let before = self.watches.insert(watcher, Watching { task, renewals });
        if let Some(before) = before {
            before.task.abort();
        }
    }
}

/// Sends an answer; a client that does not get it asks again. False if there was no room.
fn publish(speaker: &Speaker, reply: &ReplyTo, payload: Bytes) -> bool {
    let properties = Properties {
        correlation_data: reply.correlation.clone(),
        ..Properties::default()
    };
    let publish = |payload| speaker.publish(&reply.topic, payload, false, properties.clone());
    match publish(payload.clone()) {
        Err(PublishError::TooLarge { .. }) => {
            let room = answer_room(speaker, reply);
            publish(fit_answer(&payload, room)).is_ok()
        }
        published => published.is_ok(),
    }
}

/// How many bytes a packet has for an answer.
fn answer_room(speaker: &Speaker, reply: &ReplyTo) -> usize {
    let correlation = reply.correlation.as_ref().map_or(0, Bytes::len);
    // A topic may be longer where its dots are encoded.
    let beside = 3 * reply.topic.len() + correlation + 2 * mqtt::PACKET_OVERHEAD;
    speaker.publisher.max_packet().saturating_sub(beside)
}

/// Publishes in order and waits for room: later answers make no sense without the earlier ones. False if there was
/// none.
async fn publish_in_turn(speaker: &Speaker, reply: &ReplyTo, payloads: Vec<Bytes>) -> bool {
    for payload in payloads {
        let mut tries = 0..TRIES;
        while !publish(speaker, reply, payload.clone()) {
            if tries.next().is_none() {
                return false;
            }
            tokio::time::sleep(TRY_AGAIN).await;
        }
    }
    true
}

/// Publishes changes until the watch expires, or the queue stays full.
async fn tell_of_changes(
    kv: &Kv,
    speaker: &Speaker,
    watch: ApiWatch,
    mut renewals: mpsc::UnboundedReceiver<ApiWatch>,
) {
    let reply = watch.reply.clone();
    let begin = |watch: ApiWatch| {
        JsonChanges::new(kv, watch.range, watch.cursor, Some(watch.lasts), watch.id)
    };
    let mut changes = begin(watch);
    loop {
        let answers = tokio::select! {
            biased;
            Some(watch) = renewals.recv() => {
                if !changes.renew(&watch.range, watch.cursor, watch.lasts) {
                    changes = begin(watch);
                }
                continue;
            }
            answers = changes.next(answer_room(speaker, &reply)) => answers,
        };
        if let Some(answers) = answers
            && publish_in_turn(speaker, &reply, answers).await
        {
            continue;
        }
        // From now on the next request begins a watch of its own.
        renewals.close();
        let Ok(watch) = renewals.try_recv() else {
            return;
        };
        changes = begin(watch);
    }
}
