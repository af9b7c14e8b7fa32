//! The answers to JSON requests, and their errors.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use replica::{
    ActionResult, Cursor, KeyEvent, KeyValue, LeaseId, Members, RangeReading, RangeRequest,
};
use serde_json::{Map, Value as Json, json};

/// About the longest answer, in bytes. The rest is left for the next one.
pub const MAX_ANSWER: usize = 96 << 10;

/// The bytes of a watch's answer beside its events, at most.
const WATCH_HEAD: usize = 512;

/// An answer, one payload.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Answer(pub(super) Map<String, Json>);

impl Answer {
    /// The answer, or the one that reports the error.
    pub fn of(result: Result<Answer, ApiError>) -> Answer {
        result.unwrap_or_else(|error| error.into_answer(None))
    }

    /// Adds a field of text or, with `_base64`, of other bytes.
    pub fn with_bytes(mut self, name: &str, bytes: &[u8]) -> Answer {
        insert_bytes(&mut self.0, name, bytes);
        self
    }

    /// Adds a field.
    pub fn with(mut self, name: &str, value: impl Into<Json>) -> Answer {
        self.set(name, value);
        self
    }

    pub(super) fn set(&mut self, name: &str, value: impl Into<Json>) {
        self.0.insert(name.to_owned(), value.into());
    }

    /// Adds the request's `id`.
    pub fn to(self, id: Option<&str>) -> Answer {
        match id {
            Some(id) => self.with("id", id),
            None => self,
        }
    }

    /// The request's `id`.
    pub(crate) fn id(&self) -> Option<&str> {
        self.0.get("id")?.as_str()
    }

    /// The `error`, if the answer has one.
    pub fn error(&self) -> Option<&'static str> {
        let error = self.0.get("error")?.as_str()?;
        ERRORS.into_iter().find(|code| *code == error)
    }

    /// The payload to publish.
    pub fn into_payload(self) -> Bytes {
        Json::Object(self.0).to_string().into()
    }

    /// A key as it was read; `None` where it is absent.
    pub fn got(asked: &Bytes, reading: &RangeReading) -> Answer {
        let answer = match reading.pairs.first() {
            Some(pair) => Answer(pair_json(pair, true)),
            None => Answer::default()
                .with_bytes("key", asked)
                .with("value", ())
                .with("modified", ()),
        };
        answer.with("revision", reading.revision)
    }

    /// The pairs of a list, as many as one answer holds.
    pub fn listed(request: &RangeRequest, reading: &RangeReading) -> Answer {
        let answer = Answer::default().with("revision", reading.revision);
        if let Some(count) = reading.count {
            return answer.with("count", count);
        }
        let mut room = MAX_ANSWER;
        let pairs = reading.pairs.iter();
        let fitting =
            pairs.map_while(|pair| fit(pair_json(pair, !request.keys_only), &mut room, MAX_ANSWER));
        let pairs: Vec<Json> = fitting.collect();
        let more = reading.more || pairs.len() < reading.pairs.len();
        answer.with("more", more).with("pairs", pairs)
    }

    /// A write that was done at this revision.
    pub fn written(key: &Bytes, revision: u64) -> Answer {
        Answer::wrote(key, revision, true)
    }

    /// Marks the answer to a copy of a request.
    pub(crate) fn repeated(self, repeated: bool) -> Answer {
        match repeated {
            true => self.with("repeated", true),
            false => self,
        }
    }

    /// A write whose condition did not hold, told with the key as it was read afterwards.
    ///
    /// # Errors
    /// When it is because the key goes with a lease.
    pub fn unwritten(key: &Bytes, reading: &RangeReading) -> Result<Answer, ApiError> {
        let pair = reading.pairs.first();
        if pair.is_some_and(|pair| pair.lease != LeaseId::NONE) {
            return Err(ApiError::leased());
        }
        let modified = pair.map_or(0, |pair| pair.modified);
        Ok(Answer::wrote(key, reading.revision, false).with("modified", modified))
    }

    fn wrote(key: &Bytes, revision: u64, applied: bool) -> Answer {
        Answer::default()
            .with_bytes("key", key)
            .with("applied", applied)
            .with("revision", revision)
    }

    /// The results of a transaction's actions.
    pub(super) fn with_results(self, results: &[ActionResult]) -> Answer {
        let json = |result: &ActionResult| match result {
            ActionResult::Put => json!({ "put": true }),
            ActionResult::Deleted(count) => json!({ "deleted": count }),
            ActionResult::Sum(sum) => json!({ "value": sum }),
            ActionResult::Got(pairs) => {
                let pairs = pairs.iter().map(|pair| pair_json(pair, true));
                json!({ "pairs": pairs.collect::<Vec<_>>() })
            }
        };
        self.with("results", results.iter().map(json).collect::<Json>())
    }

    /// Changes that a watch has seen from `previous` on, in as many answers as they need; the last of
    /// them says where to go on. A client that was told to go on elsewhere than `previous` has missed one.
    ///
    /// `most`: how many bytes a packet has for an answer.
    pub fn watched(
        events: &[KeyEvent],
        previous: Cursor,
        next: Cursor,
        most: usize,
    ) -> Vec<Answer> {
        let most = most.saturating_sub(WATCH_HEAD).min(MAX_ANSWER);
        let mut parts = Vec::new();
        let (mut part, mut room) = (Vec::new(), most);
        for event in events {
            let json = event_json(event);
            let json = fit(json.clone(), &mut room, most).unwrap_or_else(|| {
                parts.push(std::mem::take(&mut part));
                room = most;
                fit(json, &mut room, most).unwrap_or_default()
            });
            part.push(json);
        }
        parts.push(part);
        let count = parts.len();
        let answer = |(at, part): (usize, Vec<Json>)| {
            let answer = Answer::default().with("events", part);
            let answer = answer.with("previous", cursor_json(previous));
            let answer = match count {
                1 => answer,
                _ => answer.with("part", at + 1),
            };
            match at + 1 == count {
                true => answer.with("next", cursor_json(next)),
                false => answer,
            }
        };
        parts.into_iter().enumerate().map(answer).collect()
    }

    /// The last answer to a watch: it is over, and where to go on.
    pub fn watch_ended(previous: Cursor, next: Cursor) -> Answer {
        let none: Vec<Json> = Vec::new();
        let answer = Answer::default().with("events", none).with("end", true);
        let answer = answer.with("previous", cursor_json(previous));
        answer.with("next", cursor_json(next))
    }

    /// The leader, its term and its metric.
    pub fn leader(leader: &str, term: u64, metric: Option<f64>) -> Answer {
        let answer = Answer::default().with("leader", leader).with("term", term);
        answer.with("metric", metric)
    }

    /// The members of the cluster.
    pub fn members(members: &Members) -> Answer {
        let listed = members.members.iter().map(|member| {
            json!({
                "node": member.name,
                "voter": member.voter,
                "witness": member.witness,
                "leaving": member.leaving,
                "heard": member.heard,
                "caught_up": member.caught_up,
            })
        });
        let answer = Answer::default().with("leader", members.leader.as_str());
        answer.with("members", listed.collect::<Vec<_>>())
    }
}

/// Every `error` of an answer.
const ERRORS: [&str; 10] = [
    "bad_request",
    "read_only",
    "forbidden",
    "too_large",
    "busy",
    "full",
    "unknown",
    "compacted",
    "refused",
    "unavailable",
];

/// An error of docs/mqtt-api.md.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApiError {
    code: &'static str,
    message: String,
    oldest: Option<u64>,
}

impl ApiError {
    /// An error of this kind.
    pub fn new(code: &'static str, message: impl Into<String>) -> ApiError {
        ApiError {
            code,
            message: message.into(),
            oldest: None,
        }
    }

    /// Changes before `oldest` are no longer kept.
    pub fn compacted(oldest: u64) -> ApiError {
        let message = "the changes before that revision are no longer kept: list anew and watch from the revision after the list's";
        ApiError {
            oldest: Some(oldest),
            ..ApiError::new("compacted", message)
        }
    }

    /// Too many requests are under way.
    pub fn too_many() -> ApiError {
        let message = "too many requests or watches are under way: ask again later";
        ApiError::new("busy", message)
    }

    pub(crate) fn bad(why: impl ToString) -> ApiError {
        ApiError::new("bad_request", why.to_string())
    }

    pub(super) fn refused(why: impl Into<String>) -> ApiError {
        ApiError::new("refused", why)
    }

    pub(super) fn leased() -> ApiError {
        let message = "this key belongs to a lease: only its holder may change it";
        ApiError::new("forbidden", message)
    }

    /// The `error` of the answer.
    pub fn code(&self) -> &'static str {
        self.code
    }

    /// The answer to the request with this `id`.
    pub fn into_answer(self, id: Option<&str>) -> Answer {
        let ApiError {
            code,
            mut message,
            oldest,
        } = self;
        // Some of the words come from the request.
        let end = message.floor_char_boundary(300);
        message.truncate(end);
        let answer = Answer::default()
            .with("error", code)
            .with("message", message);
        let answer = match oldest {
            Some(oldest) => answer.with("oldest", oldest),
            None => answer,
        };
        answer.to(id)
    }
}

fn pair_json(pair: &KeyValue, with_value: bool) -> Map<String, Json> {
    let mut object = Map::new();
    insert_bytes(&mut object, "key", &pair.key);
    if with_value {
        insert_bytes(&mut object, "value", &pair.value);
    }
    object.insert("modified".to_owned(), pair.modified.into());
    object
}

fn event_json(event: &KeyEvent) -> Map<String, Json> {
    let mut object = Map::new();
    insert_bytes(&mut object, "key", event.key());
    match event {
        KeyEvent::Put(pair) => insert_bytes(&mut object, "value", &pair.value),
        KeyEvent::Delete { .. } => drop(object.insert("value".to_owned(), Json::Null)),
    }
    object.insert("revision".to_owned(), event.revision().into());
    object
}

/// A cursor as the fields of the next watch request.
fn cursor_json(cursor: Cursor) -> Json {
    match cursor.skip {
        0 => json!({ "from": cursor.revision }),
        skip => json!({ "from": cursor.revision, "skip": skip }),
    }
}

/// Subtracts the object's size from `room`, if it fits. The first object always fits.
fn fit(object: Map<String, Json>, room: &mut usize, most: usize) -> Option<Json> {
    let json = Json::Object(object);
    let size = json.to_string().len() + 1;
    if size > *room && *room < most {
        return None;
    }
    *room = room.saturating_sub(size);
    Some(json)
}

/// Adds bytes under `name` as text, or under `<name>_base64` where they are none, or where JSON would
/// write the text longer than that: half a kilobyte of control characters as three.
pub(super) fn insert_bytes(object: &mut Map<String, Json>, name: &str, bytes: &[u8]) {
    let base64_length = bytes.len().div_ceil(3) * 4;
    let text = std::str::from_utf8(bytes).ok();
    match text.filter(|text| escaped_length(text) <= base64_length.max(64)) {
        Some(text) => object.insert(name.to_owned(), text.into()),
        None => object.insert(format!("{name}_base64"), BASE64.encode(bytes).into()),
    };
}

/// How long JSON writes a text, without the quotes.
pub(super) fn escaped_length(text: &str) -> usize {
    let length = |byte: u8| match byte {
        b'"' | b'\\' | b'\n' | b'\r' | b'\t' | 0x08 | 0x0C => 2,
        0..=0x1F => 6,
        _ => 1,
    };
    text.bytes().map(length).sum()
}
