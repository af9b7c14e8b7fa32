//! `/api`: the JSON requests of docs/mqtt-api.md. They are read, done and answered by the library, by the same
//! code as those over MQTT; here is how they look in HTTP.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::http::request::Parts;
use hyper::{Method, StatusCode};
use integrations::{JsonApi, JsonChanges, JsonReply, MAX_JSON_REQUEST, WriteAccess};
use percent_encoding::percent_decode_str;
use serde_json::{Map, Value};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use crate::guard::Access;
use crate::reply::{KEEP_ALIVE, Reply, events, json, refusal, status};
use crate::settings::ServerSettings;
use crate::source::Source;
use crate::view::Views;

/// So much of a request that is too long is read and thrown away, so that its sender hears why it is refused.
const MAX_THROWN_AWAY: usize = 1 << 20;

/// How long a body may take to arrive.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);

/// How many requests are worked on at once, and how many watches and open dashboards there may be.
const MAX_WORKING: usize = 64;
const MAX_STREAMS: usize = 64;

/// How large an event of a watch is.
const EVENT_BYTES: usize = 96 << 10;

/// How many events wait for a slow reader.
const EVENTS: usize = 8;

/// The operations that GET can ask for, with their fields in the query.
const READS: [&str; 8] = [
    "get", "list", "watch", "elected", "leader", "members", "services", "history",
];

/// The description of `/api`.
const OPENAPI: &str = include_str!("../openapi.json");

pub(crate) struct Requests {
    api: JsonApi,
    /// The rights of requests without the token.
    access: WriteAccess,
    views: Views,
    working: Semaphore,
    streams: Arc<Semaphore>,
}

impl Requests {
    pub(crate) fn new(settings: &ServerSettings, source: &Source) -> Requests {
        Requests {
            api: JsonApi::new(source.cluster()),
            access: settings.access.clone(),
            views: Views::new(source.clone(), settings),
            working: Semaphore::new(MAX_WORKING),
            streams: Arc::new(Semaphore::new(MAX_STREAMS)),
        }
    }

    pub(crate) async fn answer(&self, head: &Parts, body: Incoming, access: Access) -> Reply {
        let path = head.uri.path().trim_start_matches("/api").trim_matches('/');
        let request = match (&head.method, path) {
            (&Method::GET, "view") => return self.view(access),
            (&Method::GET, "openapi.json") => {
                return json(StatusCode::OK, OPENAPI.trim_end().as_bytes());
            }
            (&Method::GET, op) if READS.contains(&op) => from_query(op, head),
            (&Method::HEAD, op) if READS.contains(&op) && op != "watch" => from_query(op, head),
            (&Method::POST, "") => read(body).await,
            _ => {
                let message = "send a request by POST to /api, or read by GET from /api/get, list, watch, elected, leader, members, services or history; /api/openapi.json describes them";
                Err(refusal(StatusCode::NOT_FOUND, "not_found", message))
            }
        };
        let request = match request {
            Ok(request) => request,
            Err(refusal) => return refusal,
        };
        let Ok(_working) = self.working.try_acquire() else {
            return busy();
        };
        let writes = match access {
            Access::Operator => &WriteAccess::everywhere(),
            Access::Reader => &WriteAccess::read_only(),
            Access::Guest => &self.access,
        };
        match self.api.request(&request, writes).await {
            JsonReply::Answer {
                json: text,
                error: Some(error @ "read_only"),
            } if access == Access::Reader => {
                let mut answer: Map<String, Value> =
                    serde_json::from_slice(&text).unwrap_or_default();
                let why = "this token only reads: writes need the one of --http-token-file";
                answer.insert("message".to_owned(), why.into());
                json(status(error), Value::Object(answer).to_string().as_bytes())
            }
            JsonReply::Answer { json: text, error } => {
                json(error.map_or(StatusCode::OK, status), &text)
            }
            JsonReply::Changes(changes) => match Arc::clone(&self.streams).try_acquire_owned() {
                Ok(place) => watch(changes, place),
                Err(_) => busy(),
            },
        }
    }

    fn view(&self, access: Access) -> Reply {
        match Arc::clone(&self.streams).try_acquire_owned() {
            Ok(place) => self.views.stream(access == Access::Operator, place),
            Err(_) => busy(),
        }
    }
}

fn busy() -> Reply {
    let message = "too many requests or watches are under way: ask again later";
    refusal(StatusCode::SERVICE_UNAVAILABLE, "busy", message)
}

async fn read(mut body: Incoming) -> Result<Bytes, Reply> {
    let mut request = Vec::new();
    let mut size = 0;
    let reading = async {
        while let Some(frame) = body.frame().await {
            let data = frame.ok()?.into_data().unwrap_or_default();
            size += data.len();
            if size > MAX_THROWN_AWAY {
                break;
            }
            if size <= MAX_JSON_REQUEST {
                request.extend_from_slice(&data);
            }
        }
        Some(())
    };
    if let Ok(Some(())) = tokio::time::timeout(BODY_TIMEOUT, reading).await {
        return match size <= MAX_JSON_REQUEST {
            true => Ok(request.into()),
            false => Err(refusal(
                StatusCode::PAYLOAD_TOO_LARGE,
                "too_large",
                &format!("a request has at most {MAX_JSON_REQUEST} bytes"),
            )),
        };
    }
    let message = "the request did not arrive";
    Err(refusal(StatusCode::REQUEST_TIMEOUT, "bad_request", message))
}

/// The request that a query says: `/api/get?key=door` is `{"op":"get","key":"door"}`.
fn from_query(op: &str, head: &Parts) -> Result<Bytes, Reply> {
    let mut fields = Map::new();
    for field in head.uri.query().unwrap_or_default().split('&') {
        if field.is_empty() {
            continue;
        }
        let (name, value) = field.split_once('=').unwrap_or((field, ""));
        let (Some(name), Some(value)) = (decoded(name), decoded(value)) else {
            let message = format!(
                "{field} is not UTF-8: other bytes stand in the field that ends with _base64"
            );
            return Err(refusal(StatusCode::BAD_REQUEST, "bad_request", &message));
        };
        if fields
            .insert(name.clone().into_owned(), typed(&name, &value))
            .is_some()
        {
            let message = format!("the query has {name:?} twice: give it once");
            return Err(refusal(StatusCode::BAD_REQUEST, "bad_request", &message));
        }
    }
    // As a browser says where it was when a watch broke off.
    let last = head
        .headers
        .get("last-event-id")
        .and_then(|id| id.to_str().ok());
    if let ("watch", Some((from, skip))) = (op, last.and_then(|last| last.split_once('.'))) {
        fields.insert("from".to_owned(), typed("from", from));
        fields.insert("skip".to_owned(), typed("skip", skip));
    }
    fields.insert("op".to_owned(), op.into());
    Ok(Value::Object(fields).to_string().into())
}

/// A query knows texts only; these fields are none.
fn typed(name: &str, value: &str) -> Value {
    match name {
        "limit" | "from" | "skip" | "seconds" => {
            value.parse::<u64>().map_or(value.into(), Value::from)
        }
        "keys_only" | "count_only" => value.parse::<bool>().map_or(value.into(), Value::from),
        _ => value.into(),
    }
}

/// A name or value of a query; `None` if it is not UTF-8.
pub(crate) fn decoded(text: &str) -> Option<Cow<'_, str>> {
    if !text.contains(['%', '+']) {
        return Some(text.into());
    }
    let bytes = percent_decode_str(&text.replace('+', " ")).collect();
    String::from_utf8(bytes).ok().map(Cow::Owned)
}

/// Answers a watch by server-sent events, one an answer, until it ends or its reader is gone.
fn watch(mut changes: Box<JsonChanges>, place: OwnedSemaphorePermit) -> Reply {
    let (sender, pieces) = mpsc::channel(EVENTS);
    tokio::spawn(async move {
        let _place = place;
        loop {
            let answers = tokio::select! {
                answers = changes.next(EVENT_BYTES) => answers,
                () = sender.closed() => return,
                () = tokio::time::sleep(KEEP_ALIVE) => Some(Vec::new()),
            };
            let Some(answers) = answers else { return };
            let (revision, skip) = changes.position();
            let mut text = Vec::new();
            for answer in &answers {
                text.extend_from_slice(b"data: ");
                text.extend_from_slice(answer);
                text.extend_from_slice(b"\n\n");
            }
            // Of the last: a reader that got less asks again for all of it. One without data is no event, but the
            // reader goes on from there if it has to ask again.
            let at = text.len().saturating_sub(1);
            let end = if answers.is_empty() { "\n" } else { "" };
            let id = format!("id: {revision}.{skip}\n{end}");
            text.splice(at..at, id.into_bytes());
            if sender.send(text.into()).await.is_err() {
                return;
            }
        }
    });
    events(pieces)
}

#[cfg(test)]
mod tests {
    use hyper::Request;

    use super::*;

    fn asked(op: &str, uri: &str, last: Option<&str>) -> String {
        let mut request = Request::get(uri);
        if let Some(last) = last {
            request = request.header("last-event-id", last);
        }
        let (head, ()) = request.body(()).expect("a request").into_parts();
        let bytes = from_query(op, &head).unwrap_or_default();
        String::from_utf8(bytes.to_vec()).expect("text")
    }

    #[test]
    fn a_query_is_the_request_of_the_same_fields() {
        assert_eq!(
            asked("get", "/api/get?key=door%2F1+%C3%A4%", None),
            r#"{"key":"door/1 ä%","op":"get"}"#
        );
        assert_eq!(asked("get", "/api/get?key=%FF", None), "", "another key");
        assert_eq!(asked("get", "/api/get?key=a&key=b", None), "", "which one?");
        assert_eq!(
            asked("list", "/api/list?prefix=&limit=5&keys_only=true", None),
            r#"{"keys_only":true,"limit":5,"op":"list","prefix":""}"#
        );
        assert_eq!(
            asked("watch", "/api/watch?prefix=a&from=3", Some("17.2")),
            r#"{"from":17,"op":"watch","prefix":"a","skip":2}"#
        );
    }
}
