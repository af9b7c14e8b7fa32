//! The topics of requests and answers.
//!
//! Answers go only to topics below the request's own. Otherwise a client could use a node's rights on the broker.

use replica::{Name, name_in};

use super::answer::ApiError;

/// The longest correlation data that comes back, in bytes.
pub const MAX_CORRELATION: usize = 256;

/// The longest topic that is answered on, in bytes.
pub const MAX_RESPONSE_TOPIC: usize = 256;

/// AWS IoT takes no more in a topic.
const MAX_SLASHES: usize = 7;

/// The filter of request topics below `root`: one topic per sender.
pub fn request_filter(root: &str) -> String {
    format!("{root}/req/+")
}

/// The sender that a request topic names.
pub fn request_sender(root: &str, topic: &str) -> Option<Name> {
    let from = topic.strip_prefix(root)?.strip_prefix("/req/")?;
    name_in(from)
}

/// The answer topic of a request without a response topic. `from`: the sender as the request's topic writes it.
pub fn answer_topic(root: &str, from: &str) -> String {
    format!("{root}/req/{from}/answer")
}

/// Checks where a request wants its answer: below its own topic and nowhere else. Else any client that may
/// ask could have this node publish, with its rights, where only nodes may: on `rpc/`, `leader`, or another
/// cluster's topics.
///
/// # Errors
/// When it lies elsewhere, is longer than [`MAX_RESPONSE_TOPIC`] or deeper than seven slashes.
pub fn check_response_topic(root: &str, from: &str, topic: &str) -> Result<(), ApiError> {
    let below = topic
        .strip_prefix(root)
        .and_then(|rest| rest.strip_prefix("/req/"))
        .and_then(|rest| rest.strip_prefix(from))
        .and_then(|rest| rest.strip_prefix('/'));
    let fits = topic.len() <= MAX_RESPONSE_TOPIC && topic.matches('/').count() <= MAX_SLASHES;
    let plain = |rest: &str| !rest.is_empty() && !rest.contains(['+', '#', '\0']);
    match below.is_some_and(plain) && fits {
        true => Ok(()),
        false => Err(ApiError::new(
            "bad_request",
            format!(
                "an answer goes below {root}/req/{from}/, at most {MAX_RESPONSE_TOPIC} bytes and {MAX_SLASHES} slashes long"
            ),
        )),
    }
}
