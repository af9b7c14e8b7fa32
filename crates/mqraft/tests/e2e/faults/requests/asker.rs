//! A client that knows nothing of the cluster but MQTT and JSON.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use mqtt::{Event, Events, Incoming, Options, Properties, Publisher, Qos, SessionSetup};
use serde_json::{Value, json};
use testkit::Rng;
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, timeout};

/// How long the page tells clients to wait for an answer.
const PATIENCE: Duration = Duration::from_secs(6);

/// How often one asks at most: the cluster answers ten a second of each.
const INTERVAL: Duration = Duration::from_millis(120);

const KEYS: u64 = 4;

/// A request, and what its sender was told.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    pub(crate) key: String,
    pub(crate) what: What,
    pub(crate) sent: Duration,
    /// When it was last sent, the same each time.
    pub(crate) sent_again: Duration,
    pub(crate) answer: Option<(Duration, Value)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum What {
    Get,
    Put(String),
    Swap {
        expected: Option<String>,
        value: String,
    },
    Delete,
}

impl Call {
    fn json(&self) -> Value {
        let key = &self.key;
        match &self.what {
            What::Get => json!({ "op": "get", "key": key }),
            What::Put(value) => json!({ "op": "put", "key": key, "value": value }),
            What::Swap { expected, value } => {
                json!({ "op": "cas", "key": key, "expected": expected, "value": value })
            }
            What::Delete => json!({ "op": "delete", "key": key }),
        }
    }

    /// The revision that it made, if it was told of one.
    pub(crate) fn made(&self) -> Option<u64> {
        let (_, answer) = self.answer.as_ref()?;
        let applied = answer["applied"] == true;
        applied.then(|| answer["revision"].as_u64()).flatten()
    }
}

/// Asks until it is told to stop, one request after the other.
pub(crate) async fn ask(
    number: usize,
    url: String,
    begin: Instant,
    rng: Rng,
    calls: Arc<Mutex<Vec<Call>>>,
    stopped: watch::Receiver<bool>,
) {
    let topic = format!("raft/default/req/c{number}");
    let answers = format!("{topic}/answers");
    let filter = answers.clone();
    let options = Options::new(url.parse().expect("a URL"));
    let connected = mqtt::connect(options, move |epoch| {
        SessionSetup::without_will(
            format!("asker-{number}-{}", epoch.0),
            vec![(filter.clone(), Qos::AtLeastOnce)],
        )
    });
    let (publisher, events) = connected.expect("a runtime");
    let mut asker = Asker {
        topic,
        answers,
        begin,
        rng,
        calls,
        publisher,
        events,
        known: BTreeMap::new(),
    };
    while !matches!(asker.events.next().await, Some(Event::Connected { .. })) {}
    let mut pace = tokio::time::interval(INTERVAL);
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while !*stopped.borrow() {
        pace.tick().await;
        asker.ask_once().await;
    }
}

struct Asker {
    topic: String,
    answers: String,
    begin: Instant,
    rng: Rng,
    calls: Arc<Mutex<Vec<Call>>>,
    publisher: Publisher,
    events: Events,
    /// What keys held when it last heard of them.
    known: BTreeMap<String, Option<String>>,
}

impl Asker {
    fn draw(&mut self, number: usize) -> Call {
        let key = format!("door/{}", self.rng.u64(..KEYS));
        let value = format!("v{number}-{}", self.topic);
        let what = match self.rng.u64(..10) {
            0..=2 => What::Get,
            3..=6 => What::Put(value),
            7 => What::Delete,
            _ => What::Swap {
                expected: self.known.get(&key).cloned().flatten(),
                value,
            },
        };
        let sent = self.begin.elapsed();
        Call {
            key,
            what,
            sent,
            sent_again: sent,
            answer: None,
        }
    }

    async fn ask_once(&mut self) {
        let number = self.calls.lock().expect("is not poisoned").len();
        let call = self.draw(number);
        let payload = call.json().to_string();
        let number = {
            let mut calls = self.calls.lock().expect("is not poisoned");
            calls.push(call);
            calls.len() - 1
        };
        // Some come twice, at once or after the answer.
        let copy = self.rng.u64(..12);
        self.send(number, &payload);
        if copy == 0 {
            self.send(number, &payload);
        }
        let answered = async {
            while let Some(event) = self.events.next().await {
                let Event::Message(message) = event else {
                    continue;
                };
                if self.hear(message) == number {
                    return;
                }
            }
        };
        let answered = timeout(PATIENCE, answered).await.is_ok();
        if copy == 1 || !answered && copy < 6 {
            self.send(number, &payload);
        }
    }

    fn send(&self, number: usize, payload: &str) {
        let call = &mut self.calls.lock().expect("is not poisoned")[number];
        if call.answer.is_none() {
            call.sent_again = self.begin.elapsed();
        }
        let properties = Properties {
            response_topic: Some(self.answers.clone()),
            correlation_data: Some(number.to_string().into()),
            ..Properties::default()
        };
        let payload = payload.to_owned().into();
        let (topic, qos) = (self.topic.clone(), Qos::AtLeastOnce);
        let sent = self
            .publisher
            .publish_with(topic, payload, qos, false, properties);
        sent.expect("the broker goes on");
    }

    /// Notes an answer; to which request.
    fn hear(&mut self, message: Incoming) -> usize {
        let correlation = message.properties.correlation_data.expect("it comes back");
        let number = std::str::from_utf8(&correlation).expect("digits");
        let number: usize = number.parse().expect("a number");
        let answer: Value = serde_json::from_slice(&message.payload).expect("JSON");
        let mut calls = self.calls.lock().expect("is not poisoned");
        let call = &mut calls[number];
        match &call.answer {
            None => call.answer = Some((self.begin.elapsed(), answer.clone())),
            Some((_, first)) => check_second(call, first, &answer),
        }
        if let Some(value) = answer.get("value") {
            let value = value.as_str().map(str::to_owned);
            self.known.insert(call.key.clone(), value);
        }
        number
    }
}

/// A copy of a write is answered as the first was.
fn check_second(call: &Call, first: &Value, second: &Value) {
    if call.what == What::Get || first["error"].is_string() || second["error"].is_string() {
        return;
    }
    let same = first["applied"] == second["applied"]
        && (first["applied"] == false || first["revision"] == second["revision"]);
    assert!(same, "{call:?} was then answered {second}");
}
