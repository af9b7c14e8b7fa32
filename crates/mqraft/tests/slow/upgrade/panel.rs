//! A client of the JSON requests that counts. Each number is written in place of the one before it, so a
//! write that is lost, done twice or done late is noticed at the next.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use mqtt::{Event, Events, Options, Publisher, Qos, SessionSetup};
use serde_json::{Value, json};
use testkit::{Bench, PATIENCE, runtime};
use tokio::time::{MissedTickBehavior, timeout};

pub(crate) const KEY: &str = "door/count";

const REQUESTS: &str = "raft/default/req/panel";
const ANSWERS: &str = "raft/default/req/panel/answer";
const MIRRORED: &str = "raft/default/kv/door/count";

/// How often it asks at most: the cluster answers ten a second of each.
const INTERVAL: Duration = Duration::from_millis(120);

/// How long it waits for an answer. A request is lost where its leader ends.
const ANSWER_WITHIN: Duration = Duration::from_millis(500);

/// A panel that counts until it is stopped. Any failure is one of the test.
pub(crate) struct Panel {
    counted: Arc<AtomicU64>,
    /// How long the longest write took until it was known to be done, in microseconds.
    longest: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Panel {
    pub(crate) fn start(bench: &Bench) -> Panel {
        let panel = Panel {
            counted: Arc::default(),
            longest: Arc::default(),
            stop: Arc::default(),
            thread: None,
        };
        let (url, stop) = (bench.url(), Arc::clone(&panel.stop));
        let (counted, longest) = (Arc::clone(&panel.counted), Arc::clone(&panel.longest));
        let count = async move || {
            let mut session = Session::open(&url).await;
            for number in 1.. {
                let begun = Instant::now();
                session.count(number).await;
                let took = begun.elapsed().as_micros() as u64;
                longest.fetch_max(took, Ordering::Relaxed);
                counted.store(number, Ordering::Relaxed);
                if stop.load(Ordering::Relaxed) {
                    return session.await_mirrored(number).await;
                }
            }
        };
        let thread = std::thread::spawn(move || runtime().block_on(count()));
        Panel {
            thread: Some(thread),
            ..panel
        }
    }

    pub(crate) fn counted(&self) -> u64 {
        self.counted.load(Ordering::Relaxed)
    }

    /// The longest write since this was last asked.
    pub(crate) fn take_longest(&self) -> Duration {
        Duration::from_micros(self.longest.swap(0, Ordering::Relaxed))
    }

    /// Stops when the mirror shows the last number, and tells that.
    pub(crate) fn stop(mut self) -> u64 {
        self.stop.store(true, Ordering::Relaxed);
        let thread = self.thread.take().expect("it runs");
        thread.join().expect("the panel lost no write");
        self.counted()
    }
}

struct Session {
    publisher: Publisher,
    events: Events,
    pace: tokio::time::Interval,
    last_id: u64,
    mirrored: Option<String>,
}

impl Session {
    async fn open(url: &str) -> Session {
        let options = Options::new(url.parse().expect("a URL"));
        let connected = mqtt::connect(options, |epoch| {
            SessionSetup::without_will(
                format!("panel-{}", epoch.0),
                [ANSWERS, MIRRORED]
                    .map(|filter| (filter.to_owned(), Qos::AtLeastOnce))
                    .into(),
            )
        });
        let (publisher, mut events) = connected.expect("a runtime");
        while !matches!(events.next().await, Some(Event::Connected { .. })) {}
        let mut pace = tokio::time::interval(INTERVAL);
        pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Session {
            publisher,
            events,
            pace,
            last_id: 0,
            mirrored: None,
        }
    }

    /// Writes a number in place of the one before. After a lost answer, it reads whether that has happened.
    async fn count(&mut self, number: u64) {
        let before = (number > 1).then(|| (number - 1).to_string());
        let number = number.to_string();
        let write = json!({ "op": "cas", "key": KEY, "expected": before, "value": number });
        let end = Instant::now() + PATIENCE;
        loop {
            assert!(
                Instant::now() < end,
                "{number} is not written in {PATIENCE:?}"
            );
            let answer = self.ask(write.clone()).await;
            if answer.is_some_and(|answer| answer["applied"] == true) {
                return;
            }
            let Some(found) = self.ask(json!({ "op": "get", "key": KEY })).await else {
                continue;
            };
            match &found["value"] {
                _ if found["error"].is_string() => {}
                Value::String(found) if *found == number => return,
                found => assert_eq!(found.as_str(), before.as_deref(), "in place of {number}"),
            }
        }
    }

    /// The answer, if one comes in time.
    async fn ask(&mut self, mut request: Value) -> Option<Value> {
        self.pace.tick().await;
        self.last_id += 1;
        let id = self.last_id.to_string();
        request["id"] = json!(id);
        let payload = request.to_string().into();
        let sent = self
            .publisher
            .publish(REQUESTS, payload, Qos::AtLeastOnce, false);
        if sent.is_err() {
            return None; // The broker is gone, at the end of a test that failed.
        }
        let answer = async {
            loop {
                let answer = self.hear().await;
                if answer.as_ref().is_some_and(|answer| answer["id"] == *id) {
                    return answer;
                }
            }
        };
        timeout(ANSWER_WITHIN, answer).await.ok().flatten()
    }

    /// The next message, if it is an answer.
    async fn hear(&mut self) -> Option<Value> {
        let event = self.events.next().await.expect("the session goes on");
        let Event::Message(message) = event else {
            return None;
        };
        if message.topic == MIRRORED {
            let text = String::from_utf8(message.payload.to_vec());
            self.mirrored = text.ok();
            return None;
        }
        Some(serde_json::from_slice(&message.payload).expect("JSON"))
    }

    async fn await_mirrored(&mut self, number: u64) {
        let number = number.to_string();
        let is_mirrored = async {
            while self.mirrored.as_ref() != Some(&number) {
                self.hear().await;
            }
        };
        let is_mirrored = timeout(PATIENCE, is_mirrored).await;
        assert!(is_mirrored.is_ok(), "the mirror does not show {number}");
    }
}
