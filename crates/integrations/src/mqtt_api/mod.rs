//! Answers JSON requests over MQTT, and mirrors keys as retained messages (docs/mqtt-api.md).
//!
//! Only the leader does this, on a separate broker session that lasts as long as it leads. A flood of requests
//! therefore cannot fill the queues that carry Raft messages, and followers receive no requests. The new session also
//! gets the retained messages, from which a new leader learns what is already mirrored.
//!
//! If the broker allows only one session, `carrier.rs` shares the node's session and limits the traffic. In both cases
//! this module accesses the state like any other client, without special rights.

mod carrier;
pub(crate) mod extension;
mod own_session;
mod remembered;
mod requests;
mod speaker;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use carrier::{Carrier, try_second};
use integration_rules::{ApiInput, Copies, Mirror, Retain, WriteAccess, request_filter};
use mqtt::{Properties, PublishError, Qos, SessionEpoch};
use own_session::{OwnSession, lock};
use raft::{Role, Time};
use raft_over_mqtt::__private::{ForbiddenTopics, LASTING, NodeContext, boxed, clock, refused};
use raft_over_mqtt::kv::Kv;
use raft_over_mqtt::{Error, Status};
use replica::{KeyEvent, KeyRange, KeyValue, Link};
use requests::{Requests, SessionStart};
use speaker::Speaker;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;

/// How many updates of the mirrored keys may be queued.
const FEED: usize = 64;

/// How long until keys are read again after that failed.
const FEED_RETRY: Duration = Duration::from_secs(1);

/// How long until the session is opened again after that failed.
const OPEN_RETRY: Duration = Duration::from_secs(5);

/// How many different warnings are logged.
const MAX_TOLD: usize = 64;

/// JSON requests and the mirror at one broker, while the node leads.
pub(crate) struct MqttApi {
    /// The rights of requests; `None`: requests are off.
    pub(crate) access: Option<WriteAccess>,
    /// The prefixes of the mirrored keys.
    pub(crate) prefixes: Vec<String>,
    pub(crate) options: mqtt::Options,
    /// The broker's number among the node's.
    pub(crate) link: Link,
    /// Requests seen at any of the brokers; `None` if there is only one.
    pub(crate) copies: Option<Arc<Mutex<Copies>>>,
    /// The node's session with that broker.
    pub(crate) own: Arc<OwnSession>,
    /// The topics that this broker has shown to forbid.
    pub(crate) forbidden: Arc<Mutex<ForbiddenTopics>>,
    /// The prefix of random client ids.
    pub(crate) drawn_id: String,
    pub(crate) node: NodeContext,
}

impl MqttApi {
    /// Runs until it is dropped.
    pub(crate) async fn run(self) {
        let mut status = self.node.watch_status();
        let mut told = Told::default();
        let is_asked = self.access.is_some() || !self.prefixes.is_empty();
        if !self.own.is_only() {
            let (options, ids) = (self.options(), self.client_ids(0));
            let is_needed = async {
                match is_asked {
                    true => until(&mut status, leads).await,
                    false => std::future::pending().await,
                }
            };
            try_second(&self.own, options, ids, is_needed).await;
        }
        self.node.tried_session(self.own.is_only());
        if !is_asked {
            return;
        }
        for leadership in 1..=u64::MAX {
            until(&mut status, leads).await;
            self.lead(leadership, &mut status, &mut told).await;
            if self.own.is_only() {
                self.node.tried_session(true);
            }
        }
    }

    async fn lead(&self, leadership: u64, status: &mut watch::Receiver<Status>, told: &mut Told) {
        let mut mirror = self.mirror();
        let (ids, subscriptions) = (self.client_ids(leadership), self.subscriptions(&mirror));
        let (started, options) = (SessionStart::default(), self.options());
        let opened = Carrier::open(&self.own, options, ids, subscriptions, started.clone());
        let mut carrier = match opened {
            Ok(carrier) => carrier,
            Err(error) => {
                self.tell(told, unavailable(&error));
                // As while its files are replaced.
                let _ = timeout(OPEN_RETRY, until(status, |status| !leads(status))).await;
                return;
            }
        };
        let speaker = Speaker {
            publisher: carrier.publisher(),
            forbidden: Arc::clone(&self.forbidden),
        };
        let access = self.access.clone();
        let mut requests =
            access.and_then(|access| Requests::new(self, access, speaker.clone(), started));
        let (mut feeds, mut news) = self.feeds(&mirror);
        let mut is_leading = true;
        // A write that is in the log may still be answered when the lead is lost.
        while is_leading
            || requests
                .as_ref()
                .is_some_and(|requests| !requests.is_idle())
        {
            let wake_at = mirror.as_ref().and_then(Mirror::next_deadline);
            let timer = clock::wait_until(wake_at);
            tokio::select! {
                () = until(status, |status| leads(status) != is_leading) => {
                    is_leading = !is_leading;
                    match (&mut requests, is_leading) {
                        (Some(requests), true) => requests.on_leading(),
                        (Some(requests), false) => requests.end_watches(),
                        (None, _) => {}
                    }
                    continue;
                }
                input = next(&mut requests) => {
                    if let Some(requests) = &mut requests {
                        requests.step(input);
                    }
                    continue;
                }
                event = carrier.next() => match event {
                    Some(event) => self.on_event(event, &mut mirror, &mut requests, told),
                    None => break,
                },
                Some(news) = news.recv() => news.take(&mut mirror),
                () = timer => {}
            }
            if let Some(mirror) = mirror.as_mut().filter(|_| is_leading) {
                self.bring_up_to_date(mirror, &speaker, told);
            }
        }
        feeds.abort_all();
        drop(requests);
        carrier.close().await;
    }

    /// The node's own session has found out whether dots have to be encoded, if it has any to write. If
    /// not, what others publish there does not decide how keys are written.
    fn options(&self) -> mqtt::Options {
        let mut options = self.options.clone();
        let tested = options.test_topic.take().is_some();
        options.adopt_encoding = false;
        options.encode_dots = tested && self.own.encodes_dots();
        options
    }

    fn client_ids(
        &self,
        leadership: u64,
    ) -> impl Fn(SessionEpoch) -> String + Clone + Send + Sync + 'static {
        let (given, drawn, link) = (
            self.node.client_id.clone(),
            self.drawn_id.clone(),
            self.link,
        );
        move |epoch| match &given {
            Some(id) => id.of_second(link),
            None => format!("{drawn}-out-{leadership}-{}", epoch.0),
        }
    }

    fn mirror(&self) -> Option<Mirror> {
        let mirror = || Mirror::new(&self.node.root, self.prefixes.iter().cloned());
        (!self.prefixes.is_empty()).then(mirror)
    }

    fn subscriptions(&self, mirror: &Option<Mirror>) -> Vec<(String, Qos)> {
        let requests = self
            .access
            .is_some()
            .then(|| request_filter(&self.node.root));
        let mirror = mirror.as_ref().map(Mirror::filter);
        let filters = requests.into_iter().chain(mirror);
        filters.map(|filter| (filter, Qos::AtLeastOnce)).collect()
    }

    fn on_event(
        &self,
        event: mqtt::Event,
        mirror: &mut Option<Mirror>,
        requests: &mut Option<Requests>,
        told: &mut Told,
    ) {
        let now = clock::now();
        match event {
            mqtt::Event::Connected { .. } => {
                told.on_connected(now);
                if let Some(mirror) = mirror {
                    mirror.on_connected(now);
                }
                if let Some(requests) = requests {
                    requests.on_connected();
                }
            }
            mqtt::Event::Message(message) => {
                let mqtt::Incoming {
                    topic,
                    payload,
                    retained,
                    ..
                } = &message;
                let mirrored = mirror
                    .as_mut()
                    .is_some_and(|mirror| mirror.on_delivered(topic, payload, *retained, now));
                if let (false, Some(requests)) = (mirrored, requests) {
                    requests.on_message(message);
                }
            }
            mqtt::Event::Disconnected { reason, .. } => {
                told.on_disconnected(now);
                self.tell(told, unavailable(&reason));
                if let Some(topic) = lock(&self.forbidden).on_disconnected(&reason) {
                    self.tell(told, format!(
                        "the broker ends the session for a message on {topic}: this node stops publishing there. Let this user write {topic}, then restart the node"
                    ));
                }
                if let Some(mirror) = mirror {
                    mirror.on_disconnected(now);
                }
                if let Some(requests) = requests {
                    requests.on_disconnected();
                }
            }
            mqtt::Event::SubscribeRefused { filter, detail } => self.tell(
                told,
                format!(
                    "the broker refused the subscription to {filter:?}: {detail}; allow it in its ACL or limits"
                ),
            ),
            mqtt::Event::PublishRefused { topic, answer } => {
                if let Some(fault) = refused("the broker", &topic, &answer) {
                    self.tell(told, fault);
                }
            }
            _ => {}
        }
    }

    fn bring_up_to_date(&self, mirror: &mut Mirror, speaker: &Speaker, told: &mut Told) {
        let now = clock::now();
        for character in mirror.take_uncarried(now) {
            speaker.publisher.encode_in_topics(character);
        }
        for Retain { topic, payload } in mirror.step(now) {
            match speaker.publish(&topic, payload, true, Properties::default()) {
                Ok(()) => {}
                Err(error @ (PublishError::TooLarge { .. } | PublishError::Refused { .. })) => {
                    mirror.on_refused(&topic, now);
                    self.tell(told, format!("{topic} is not mirrored: {error}"));
                }
                Err(_) => mirror.on_full(&topic, now),
            }
        }
    }

    fn tell(&self, told: &mut Told, what: String) {
        if told.is_news(&what) {
            self.node.log.warn(&what);
        }
    }

    /// Spawns the tasks that read and watch the mirrored keys.
    fn feeds(&self, mirror: &Option<Mirror>) -> (JoinSet<()>, mpsc::Receiver<News>) {
        let (sender, receiver) = mpsc::channel(FEED);
        let mut feeds = JoinSet::new();
        for (number, range) in mirror.iter().flat_map(Mirror::ranges).enumerate() {
            feeds.spawn(boxed(feed(
                self.node.kv.clone(),
                number,
                range,
                sender.clone(),
            )));
        }
        if mirror.is_some() {
            let (kv, prefixes) = (self.node.kv.clone(), self.prefixes.clone());
            feeds.spawn(boxed(remembered::remember(kv, prefixes, sender)));
        }
        (feeds, receiver)
    }
}

fn unavailable(why: &impl std::fmt::Display) -> String {
    format!("MQTT requests and the mirror are unavailable: {why}")
}

/// The warnings that have been logged. Each is logged once, until a session lasts for a minute.
#[derive(Default)]
struct Told {
    what: BTreeSet<String>,
    up_since: Option<Time>,
}

impl Told {
    fn on_connected(&mut self, now: Time) {
        self.up_since = Some(now);
    }

    fn on_disconnected(&mut self, now: Time) {
        let lasted = self.up_since.take().map(|since| now.since(since));
        if lasted.is_some_and(|lasted| lasted >= LASTING) {
            self.what.clear();
        }
    }

    fn is_news(&mut self, what: &str) -> bool {
        self.what.len() < MAX_TOLD && self.what.insert(what.to_owned())
    }
}

/// The next input for the requests.
async fn next(requests: &mut Option<Requests>) -> ApiInput {
    match requests {
        Some(requests) => requests.next().await,
        None => std::future::pending().await,
    }
}

fn leads(status: &Status) -> bool {
    status.role == Some(Role::Leader) && !status.witness
}

async fn until(status: &mut watch::Receiver<Status>, is_so: impl FnMut(&Status) -> bool) {
    // The caller holds the sender, so that there is no end to wait for.
    let _ = status.wait_for(is_so).await;
}

/// An update of the mirrored keys.
enum News {
    Listed(usize, Vec<KeyValue>),
    Changed(Vec<KeyEvent>),
    /// Keys that may have been mirrored once.
    Gone(Vec<Bytes>),
}

impl News {
    fn take(self, mirror: &mut Option<Mirror>) {
        let (Some(mirror), now) = (mirror, clock::now()) else {
            return;
        };
        match self {
            News::Listed(range, pairs) => mirror.on_listed(range, pairs, now),
            News::Gone(keys) => mirror.on_gone(keys, now),
            News::Changed(events) => events.iter().for_each(|event| mirror.on_change(event, now)),
        }
    }
}

/// Sends a range and then its changes, and reads the range again if the watch fails.
async fn feed(kv: Kv, number: usize, range: KeyRange, news: mpsc::Sender<News>) {
    loop {
        match follow(&kv, number, &range, &news).await {
            Error::Closed => return,
            Error::Compacted { .. } => {}
            _ => tokio::time::sleep(FEED_RETRY).await,
        }
    }
}

async fn follow(kv: &Kv, number: usize, range: &KeyRange, news: &mpsc::Sender<News>) -> Error {
    let (pairs, mut changes) = match kv.list_and_watch(range.clone()).await {
        Ok(listed) => listed,
        Err(error) => return error,
    };
    let mut next = News::Listed(number, pairs);
    loop {
        if news.send(next).await.is_err() {
            return Error::Closed;
        }
        next = match changes.next_batch().await {
            Ok(events) => News::Changed(events),
            Err(error) => return error,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A broker that accepts each session and ends it after a second.
    #[test]
    fn sessions_that_end_at_once_are_told_of_once() {
        let mut told = Told::default();
        let mut lines = 0;
        let mut end = |told: &mut Told, lasted: Duration| {
            told.on_connected(Time(0));
            told.on_disconnected(Time(0) + lasted);
            lines += usize::from(told.is_news("quota"));
            lines
        };
        for _ in 0..10 {
            assert_eq!(end(&mut told, Duration::from_secs(1)), 1);
        }
        assert_eq!(end(&mut told, LASTING), 2);
    }
}
