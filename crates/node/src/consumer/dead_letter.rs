//! Writes the dead letter of a message that was given up.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use mqtt::Properties;
use replica::consumer::Attempt;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::messaging::Message;

/// A collector of dead letters may have its own. Any further generation could circle between consumers for ever.
const MAX_GENERATION: u32 = 2;

/// The fields by which a payload is known to be a dead letter.
#[derive(Deserialize)]
#[expect(dead_code, reason = "they only have to be present")]
struct Signature {
    attempts: u32,
    cause: String,
    consumer: String,
    generation: Option<u32>,
}

pub(super) struct Letter<'a> {
    pub(super) message: &'a Message,
    pub(super) attempt: &'a Attempt,
    pub(super) consumer: &'a str,
    pub(super) node: &'a str,
}

impl Letter<'_> {
    pub(super) fn cause(&self) -> &str {
        let cause = self.attempt.cause.as_deref();
        cause.unwrap_or("the process or its connection ended during the call")
    }

    /// Returns the JSON, shortened to `max` bytes if that is possible. Returns `None` after the last generation.
    pub(super) fn text(&self, max: usize) -> Option<String> {
        let parent = serde_json::from_slice::<Signature>(&self.message.payload).ok();
        let generation = parent.map_or(1, |it| it.generation.unwrap_or(1).saturating_add(1));
        if generation > MAX_GENERATION {
            return None;
        }
        let mut cut: Option<usize> = None;
        loop {
            let text = self.json(generation, cut).to_string();
            if text.len() <= max || cut == Some(0) {
                return Some(text);
            }
            cut = Some(cut.unwrap_or(max) * 3 / 4);
        }
    }

    /// With `cut`, no part has more than that many bytes.
    fn json(&self, generation: u32, cut: Option<usize>) -> Value {
        let (Message { topic, payload, .. }, max) = (self.message, cut.unwrap_or(usize::MAX));
        let start = |text: &str| Value::from(&text[..text.floor_char_boundary(max)]);
        let mut letter = json!({
            "topic": start(topic),
            "cause": start(self.cause()),
            "attempts": self.attempt.count,
            "consumer": self.consumer,
            "node": self.node,
        });
        match str::from_utf8(payload) {
            Ok(text) => letter["payload"] = start(text),
            Err(_) => {
                letter["payload_base64"] = BASE64.encode(&payload[..payload.len().min(max)]).into()
            }
        }
        if let Some(it) =
            properties(&self.message.properties).filter(|it| it.to_string().len() <= max)
        {
            letter["properties"] = it;
        }
        if generation > 1 {
            letter["generation"] = generation.into();
        }
        if cut.is_some() {
            (letter["shortened"], letter["payload_bytes"]) = (true.into(), payload.len().into());
        }
        letter
    }
}

/// They are not the letter's own, because it would then expire, and be taken for a request.
fn properties(it: &Properties) -> Option<Value> {
    let mut all = json!({
        "response_topic": it.response_topic,
        "correlation_data_base64": it.correlation_data.as_ref().map(|it| BASE64.encode(it)),
        "content_type": it.content_type,
        "expiry_seconds": it.expiry_seconds,
        "user_properties": Some(&it.user_properties).filter(|it| !it.is_empty()),
    });
    all.as_object_mut()?.retain(|_, value| !value.is_null());
    (*it != Properties::default()).then_some(all)
}

#[cfg(test)]
mod tests {
    use replica::consumer::Attempts;

    use super::*;

    fn letter(payload: &[u8], max: usize) -> Option<String> {
        let mut attempts = Attempts::default();
        attempts.on_failure(0, 1, &"é".repeat(500));
        let message = Message {
            topic: "in".to_owned(),
            payload: payload.to_vec().into(),
            qos: mqtt::Qos::AtLeastOnce,
            retained: false,
            redelivered: false,
            properties: Properties {
                content_type: Some("text/".repeat(100)),
                ..Properties::default()
            },
            waited: std::time::Duration::ZERO,
        };
        let letter = Letter {
            message: &message,
            attempt: &attempts.record?,
            consumer: "test",
            node: "a",
        };
        letter.text(max)
    }

    #[test]
    fn a_letter_is_cut_to_any_limit_and_says_so() {
        for payload in ["\u{1}€\"".repeat(2_000).into_bytes(), vec![0xff; 10_000]] {
            for max in [200, 1_000, 10_001] {
                let text = letter(&payload, max).unwrap();
                let json: Value = serde_json::from_str(&text).unwrap();
                assert!((max / 2..=max).contains(&text.len()), "{max}: {text}");
                assert_eq!(json["shortened"], true);
                assert_eq!(json["payload_bytes"], payload.len());
                assert_eq!(json["properties"].is_object(), max > 1_000);
            }
        }
    }

    #[test]
    fn the_letter_of_a_letter_is_the_last() {
        let first = letter(b"n/a", usize::MAX).unwrap();
        let second = letter(first.as_bytes(), usize::MAX).unwrap();
        assert!(second.contains("\"generation\":2"));
        assert_eq!(letter(second.as_bytes(), usize::MAX), None);
    }
}
