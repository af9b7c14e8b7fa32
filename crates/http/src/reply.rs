//! Answers: their bodies, and the headers that all of them have.

use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use http_body_util::{Either, Full, StreamBody};
use hyper::body::Frame;
use hyper::header::{HeaderName, HeaderValue};
use hyper::{Response, StatusCode, header};
use serde_json::json;
use tokio::sync::mpsc;

/// What the dashboard may load: its own files, and nothing from elsewhere. So text of users that were taken
/// for HTML could still do nothing.
pub(crate) const CONTENT_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; \
    connect-src 'self'; img-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

const HEADERS: [(HeaderName, &str); 4] = [
    (header::CACHE_CONTROL, "no-store"),
    (header::CONTENT_SECURITY_POLICY, CONTENT_POLICY),
    (header::REFERRER_POLICY, "no-referrer"),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
];

/// How often a stream says that it lives, so that neither end keeps a connection that is none.
pub(crate) const KEEP_ALIVE: Duration = Duration::from_secs(15);

/// A response whose body is either complete or a stream.
pub(crate) type Reply = Response<Either<Full<Bytes>, StreamBody<Frames>>>;

type Frames = Pin<Box<dyn Stream<Item = Result<Frame<Bytes>, !>> + Send>>;

pub(crate) fn reply(
    status: StatusCode,
    content_type: &'static str,
    body: impl Into<Bytes>,
) -> Reply {
    let mut reply = Response::new(Either::Left(Full::new(body.into())));
    *reply.status_mut() = status;
    let headers = reply.headers_mut();
    for (name, value) in HEADERS {
        headers.insert(name, HeaderValue::from_static(value));
    }
    let content_type = HeaderValue::from_static(content_type);
    headers.insert(header::CONTENT_TYPE, content_type);
    reply
}

pub(crate) fn text(status: StatusCode, text: impl Into<Bytes>) -> Reply {
    reply(status, "text/plain; charset=utf-8", text)
}

/// A JSON object, on a line of its own.
pub(crate) fn json(status: StatusCode, json: &[u8]) -> Reply {
    reply(status, "application/json", [json, b"\n"].concat())
}

/// Server-sent events.
pub(crate) fn events(mut pieces: mpsc::Receiver<Bytes>) -> Reply {
    let frames =
        stream::poll_fn(move |cx| pieces.poll_recv(cx)).map(|piece| Ok(Frame::data(piece)));
    let mut reply = reply(StatusCode::OK, "text/event-stream", "");
    *reply.body_mut() = Either::Right(StreamBody::new(Box::pin(frames)));
    // A proxy would else wait until it has many.
    let no = HeaderValue::from_static("no");
    reply
        .headers_mut()
        .insert(HeaderName::from_static("x-accel-buffering"), no);
    reply
}

/// Ends the stream of an answer, if it has one, when `end` is ready.
pub(crate) fn until(reply: Reply, end: impl Future<Output = ()> + Send + 'static) -> Reply {
    reply.map(|body| match body {
        Either::Right(frames) => {
            Either::Right(StreamBody::<Frames>::new(Box::pin(frames.take_until(end))))
        }
        complete => complete,
    })
}

/// An answer in place of what was asked, in the words of docs/mqtt-api.md.
pub(crate) fn refusal(status: StatusCode, error: &str, message: &str) -> Reply {
    let text = json!({ "error": error, "message": message }).to_string();
    json(status, text.as_bytes())
}

/// The HTTP status of an `error` of docs/mqtt-api.md.
pub(crate) fn status(error: &str) -> StatusCode {
    match error {
        "bad_request" => StatusCode::BAD_REQUEST,
        "read_only" | "forbidden" => StatusCode::FORBIDDEN,
        "compacted" => StatusCode::GONE,
        "too_large" => StatusCode::PAYLOAD_TOO_LARGE,
        "refused" => StatusCode::CONFLICT,
        "full" => StatusCode::INSUFFICIENT_STORAGE,
        "unknown" => StatusCode::GATEWAY_TIMEOUT,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    }
}
