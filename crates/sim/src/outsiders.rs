//! MQTT clients with JSON requests, which are no part of the cluster. `json_api.rs` has the leader's endpoints.
//!
//! Some requests reach a broker again later, like a repetition at QoS 1. With several brokers some requests reach
//! more than one: the brokers are bridged, or one broker is listed under several addresses.
//!
//! Requests and answers stand in the same history as those of nodes and clients, so the same checks judge them. In
//! addition, no request may be taken for younger than it is.

use bytes::Bytes;
use integration_rules::{ApiMessage, ReplyTo};
use replica::{Answer, Operation, Reading, RequestError, Token, Value, Work, Write, Written};
use serde_json::{Value as Json, json};

use crate::event::{Event, MS, Micros, SECOND};
use crate::plan::Profile;
use crate::rng::Rng;
use crate::world::World;

pub(crate) const ROOT: &str = "raft/plant";

/// The longest delay of a copy. Requests with correlation data are remembered for longer.
const COPIES_WITHIN: Micros = 20 * SECOND;

/// The longest delay by a bridge.
const BRIDGED_WITHIN: Micros = 100 * MS;

/// The longest time between two copies of a request without correlation data, by different brokers. A copy that is
/// a second late counts as another request.
const EXPIRES_AFTER: Micros = 900 * MS;

/// Something that happens to an outsider.
#[derive(Clone, Debug)]
pub(crate) enum Outside {
    /// One of them wants something.
    Ask,
    /// A message reaches a broker.
    Publish { broker: usize, message: ApiMessage },
    /// A session of a process has something to read, or a deadline of its endpoint has come.
    Reach { host: usize, life: u64, link: usize },
    /// An answer reaches the client that asked.
    Answer { reply: ReplyTo, payload: Bytes },
}

/// All outsiders. They have dice of their own, so that all else of a seed is as it is without.
#[derive(Debug, Default)]
pub(crate) struct Outsiders {
    pub(crate) rng: Rng,
    asked: Vec<Asked>,
    /// A value that was read last.
    recent: Option<String>,
}

#[derive(Debug)]
struct Asked {
    token: Token,
    /// When it reached each broker.
    at: Vec<(Micros, usize)>,
    /// It comes more than once.
    copied: bool,
    /// The process that received it first (host, life, link), and when.
    heard: Option<((usize, u64, usize), Micros)>,
    first: Option<Json>,
}

impl Outsiders {
    pub(crate) fn new(seed: u64) -> Outsiders {
        Outsiders {
            rng: Rng::new(seed ^ 0x1f83_d9ab_fb41_bd6b),
            ..Outsiders::default()
        }
    }

    pub(crate) fn way(&mut self) -> Micros {
        self.rng.spread(100, 10 * MS)
    }

    fn asked_in(&mut self, message: &ApiMessage) -> Option<&mut Asked> {
        let number = message.response_topic.as_ref()?.rsplit('/').next()?;
        self.asked.get_mut(number.parse::<usize>().ok()?)
    }

    /// Notes that a request arrives more than once. False if the message is no request.
    pub(crate) fn comes_again(&mut self, message: &ApiMessage) -> bool {
        let asked = self.asked_in(message);
        asked.map(|asked| asked.copied = true).is_some()
    }

    /// Whether a copy without correlation data comes so late that a process would take it for another request.
    pub(crate) fn has_expired(
        &mut self,
        message: &ApiMessage,
        by: (usize, u64, usize),
        now: Micros,
    ) -> bool {
        let is_marked = message.correlation.is_some();
        let Some(asked) = self.asked_in(message).filter(|_| !is_marked) else {
            return false;
        };
        let ((host, life, link), at) = *asked.heard.get_or_insert((by, now));
        (host, life) == (by.0, by.1) && link != by.2 && now > at + EXPIRES_AFTER
    }

    /// A request is not taken for younger than it is.
    pub(crate) fn check_age(&self, work: &Work, broker: usize, since: Micros, now: Micros) {
        let Work::Write { transaction, .. } = work else {
            return;
        };
        let Some(replica::Action::Put { value, .. }) = transaction.then.first() else {
            return;
        };
        let text = std::str::from_utf8(value).ok();
        let number = text.and_then(|text| text.strip_prefix('o')?.parse::<usize>().ok());
        let asked = &self.asked[number.expect("a value of ours")];
        let came = asked
            .at
            .iter()
            .filter(|(at, by)| *by == broker && *at <= now);
        assert!(
            came.max().is_some_and(|(came, _)| since <= *came),
            "request {} is taken to be of {since} us or later: {asked:?}",
            asked.token.0
        );
    }

    /// What to ask, and in which words.
    fn draw(&mut self, number: usize) -> (Operation, Json) {
        let key = format!("k{}", self.rng.below(5));
        let value = format!("o{number}");
        let write = |write| Operation::Write(write);
        match self.rng.below(10) {
            0..=3 => (
                Operation::Get(key.clone().into()),
                json!({ "op": "get", "key": key }),
            ),
            4..=6 => (
                write(Write::put(key.clone(), value.clone())),
                json!({ "op": "put", "key": key, "value": value }),
            ),
            7 => (
                write(Write::Delete {
                    key: key.clone().into(),
                }),
                json!({ "op": "delete", "key": key }),
            ),
            _ => {
                let expected = self.recent.clone();
                let swap = Write::CompareAndSwap {
                    key: key.clone().into(),
                    expected: expected.clone().map(|value| Value(value.into())),
                    value: Some(Value(value.clone().into())),
                };
                (
                    write(swap),
                    json!({ "op": "cas", "key": key, "expected": expected, "value": value }),
                )
            }
        }
    }
}

impl World {
    pub(crate) fn begin_outsiders(&mut self) {
        if self.plan.profile.outsiders_every > 0 {
            self.queue.push(SECOND, Event::Outside(Outside::Ask));
        }
    }

    pub(crate) fn outside(&mut self, what: Outside) {
        match what {
            Outside::Ask => self.outsider_asks(),
            Outside::Publish { broker, message } => self.reaches_broker(broker, &message),
            Outside::Reach { host, life, link } => {
                let h = &self.hosts[host];
                if h.life == life && h.process.is_some() && !h.paused {
                    let tasks = self.serve_requests_at(host, link);
                    if !tasks.is_empty() {
                        self.arrive_together(host, tasks);
                    }
                }
            }
            Outside::Answer { reply, payload } => self.outsider_hears(&reply, &payload),
        }
    }

    fn outsider_asks(&mut self) {
        let Profile {
            outsiders_every, ..
        } = self.plan.profile;
        let wait = self.outsiders.rng.exponential(outsiders_every);
        let at = self.plan.profile.calls_at(self.now + wait);
        self.queue.push(at, Event::Outside(Outside::Ask));
        let number = self.outsiders.asked.len();
        let (operation, json) = self.outsiders.draw(number);
        let rng = &mut self.outsiders.rng;
        let is_marked = rng.chance(0.7);
        let copied = is_marked && rng.chance(0.4);
        let from = rng.below(4);
        let message = ApiMessage {
            topic: format!("{ROOT}/req/o{from}"),
            payload: json.to_string().into(),
            unreadable: None,
            retained: false,
            response_topic: Some(format!("{ROOT}/req/o{from}/{number}")),
            correlation: is_marked.then(|| number.to_string().into()),
            shared_name: None,
        };
        let mut times = vec![self.now];
        if copied {
            for _ in 0..rng.between(1, 2) {
                let most = *rng.pick(&[5 * MS, COPIES_WITHIN]).expect("two");
                times.push(self.now + rng.below(most));
            }
        }
        let first = self.outsiders.rng.below(self.plan.profile.brokers) as usize;
        let at = times.into_iter();
        let at = at.flat_map(|at| self.publish_outside(message.clone(), first, at));
        let at: Vec<_> = at.collect();
        // A leader that was too busy for the first may serve the copy.
        let copied = copied || is_marked && at.len() > 1;
        let token = self.history.call(operation, self.now);
        self.trace.line(self.now, "outsider", || {
            format!("request {}: {json}", token.0)
        });
        self.outsiders.asked.push(Asked {
            token,
            at,
            copied,
            heard: None,
            first: None,
        });
    }

    /// A message reaches a broker, and at times all others. Returns when it reaches each.
    pub(crate) fn publish_outside(
        &mut self,
        message: ApiMessage,
        broker: usize,
        at: Micros,
    ) -> Vec<(Micros, usize)> {
        let rng = &mut self.outsiders.rng;
        let all = self.plan.profile.brokers as usize;
        let by_all = all > 1 && rng.chance(0.5);
        // Without correlation data, a leader that was elected meanwhile would do it again.
        let is_asked_once = message.response_topic.is_some() && message.correlation.is_none();
        let is_bridged = !is_asked_once && rng.chance(0.5);
        let mut reached = vec![(at, broker)];
        for other in (0..all).filter(|other| by_all && *other != broker) {
            let later = match is_bridged {
                true => rng.below(BRIDGED_WITHIN),
                false => 0,
            };
            reached.push((at + later, other));
        }
        for (at, broker) in &reached {
            let (broker, message) = (*broker, message.clone());
            let publish = Outside::Publish { broker, message };
            self.queue.push(*at, Event::Outside(publish));
        }
        reached
    }

    fn outsider_hears(&mut self, reply: &ReplyTo, payload: &[u8]) {
        let number = reply.topic.rsplit('/').next();
        let number: usize = number.and_then(|n| n.parse().ok()).expect("its own topic");
        let answer: Json = serde_json::from_slice(payload).expect("JSON");
        let token = self.outsiders.asked[number].token;
        self.trace.line(self.now, "outsider", || {
            format!("request {} done: {answer}", token.0)
        });
        let repeated = answer["repeated"] == true;
        if repeated {
            self.happened("copy of a request known again");
        }
        let asked = &mut self.outsiders.asked[number];
        if asked.first.is_some() {
            let same = is_repeated_right(asked.first.as_ref(), &answer);
            assert!(same, "request {} was then answered {answer}", token.0);
            return;
        }
        let operation = self.history.calls[token.0 as usize].operation.clone();
        let Some(result) = result(&operation, &answer, asked.copied) else {
            return;
        };
        asked.first = Some(answer.clone());
        if let Some(value) = answer["value"].as_str() {
            self.outsiders.recent = Some(value.to_owned());
        }
        self.happened(match &result {
            Ok(_) => "outsider answered",
            Err(_) => "outsider refused",
        });
        self.history.done(token, result, self.now);
    }
}

/// A copy of a write is answered as the first was.
fn is_repeated_right(first: Option<&Json>, second: &Json) -> bool {
    let Some(first) = first else { return true };
    if first["applied"].is_null() || second["applied"].is_null() {
        return true;
    }
    let same = |name| first[name] == second[name];
    same("applied") && (first["applied"] == false || same("revision"))
}

/// What a request has come to; `None`: that is yet to be seen.
fn result(
    operation: &Operation,
    answer: &Json,
    copied: bool,
) -> Option<Result<Answer, RequestError>> {
    if let Some(error) = answer["error"].as_str() {
        return match error {
            "unknown" => None,
            // Its copy may still be done: that is the same as asking again.
            _ if copied => None,
            _ => Some(Err(RequestError::Busy)),
        };
    }
    let revision = answer["revision"].as_u64().expect("a revision");
    if let Operation::Get(_) = operation {
        let value = answer["value"].as_str().map(|value| value.to_owned());
        return Some(Ok(Answer::Read(Reading {
            revision,
            value: value.map(|value| Value(value.into())),
            modified: answer["modified"].as_u64().unwrap_or(0),
        })));
    }
    let applied = answer["applied"] == true;
    if !applied && answer["repeated"] == true {
        // It is told with the key as it stands by now.
        return Some(Err(RequestError::Busy));
    }
    Some(Ok(Answer::Written(Written { revision, applied })))
}
