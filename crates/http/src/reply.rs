//! Answers: their bodies, and the headers that all of them have.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};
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

/// A body: all of it, or piece after piece.
pub(crate) enum Content {
    Whole(Bytes),
    Stream(mpsc::Receiver<Bytes>),
}

pub(crate) type Reply = Response<Content>;

impl Body for Content {
    type Data = Bytes;
    type Error = !;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, !>>> {
        let piece = match self.get_mut() {
            Content::Whole(bytes) if bytes.is_empty() => Poll::Ready(None),
            Content::Whole(bytes) => Poll::Ready(Some(std::mem::take(bytes))),
            Content::Stream(pieces) => pieces.poll_recv(cx),
        };
        piece.map(|piece| piece.map(|piece| Ok(Frame::data(piece))))
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, Content::Whole(bytes) if bytes.is_empty())
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Content::Whole(bytes) => SizeHint::with_exact(bytes.len() as u64),
            Content::Stream(_) => SizeHint::default(),
        }
    }
}

pub(crate) fn reply(status: StatusCode, content_type: &'static str, content: Content) -> Reply {
    let mut reply = Response::new(content);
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
    reply(
        status,
        "text/plain; charset=utf-8",
        Content::Whole(text.into()),
    )
}

/// A JSON object, on a line of its own.
pub(crate) fn json(status: StatusCode, json: &[u8]) -> Reply {
    let line = [json, b"\n"].concat();
    reply(status, "application/json", Content::Whole(line.into()))
}

/// Server-sent events.
pub(crate) fn events(pieces: mpsc::Receiver<Bytes>) -> Reply {
    let mut reply = reply(StatusCode::OK, "text/event-stream", Content::Stream(pieces));
    // A proxy would else wait until it has many.
    let no = HeaderValue::from_static("no");
    reply
        .headers_mut()
        .insert(HeaderName::from_static("x-accel-buffering"), no);
    reply
}

/// Ends the stream of an answer, if it has one, when `end` is ready.
pub(crate) fn until(reply: Reply, end: impl Future<Output = ()> + Send + 'static) -> Reply {
    reply.map(|content| {
        let Content::Stream(mut pieces) = content else {
            return content;
        };
        let (sender, passed) = mpsc::channel(1);
        tokio::spawn(async move {
            let pass = async {
                while let Some(piece) = pieces.recv().await
                    && sender.send(piece).await.is_ok()
                {}
            };
            tokio::select! {
                biased;
                () = end => {}
                () = sender.closed() => {}
                () = pass => {}
            }
        });
        Content::Stream(passed)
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
