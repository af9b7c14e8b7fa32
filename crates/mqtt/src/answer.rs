//! What a broker says when it refuses something: its reason code, and what it adds in words.

use std::fmt;

/// Characters kept of a broker's own words: they end in logs and on terminals.
const MAX_WORDS: usize = 300;

/// The reason that a broker gave for a refusal in CONNACK, SUBACK, PUBACK or DISCONNECT.
///
/// It displays as, for example, `not authorized (0x87): quota for tenant exceeded`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    code: u8,
    name: &'static str,
    /// Boxed, since most brokers add nothing.
    added: Option<Box<Added>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Added {
    reason_string: Option<String>,
    server_reference: Option<String>,
}

impl Answer {
    /// A reason code of MQTT 5 [MQTT 5, 2.4].
    pub(crate) fn v5(code: u8) -> Self {
        Self {
            code,
            name: name_v5(code),
            added: None,
        }
    }

    /// A return code of MQTT 3.1.1's CONNACK [MQTT 3.1.1, 3.2.2.3].
    pub(crate) fn v311(code: u8) -> Self {
        Self {
            name: name_v311(code),
            ..Self::v5(code)
        }
    }

    /// The code of a CONNACK. Brokers mix up the versions, whose refusals have no code in common.
    pub(crate) fn of_connack(code: u8) -> Self {
        match code {
            ..0x80 => Self::v311(code),
            _ => Self::v5(code),
        }
    }

    /// `None` for a success: outside CONNACK, every code below 0x80.
    pub(crate) fn if_failure(self) -> Option<Self> {
        (self.code >= 0x80).then_some(self)
    }

    /// Adds the properties Reason String and Server Reference.
    pub(crate) fn with(self, reason: Option<String>, server: Option<String>) -> Self {
        let added = Added {
            reason_string: reason.as_deref().and_then(printable),
            server_reference: server.as_deref().and_then(printable),
        };
        let added = (added != Added::default()).then(|| Box::new(added));
        Self { added, ..self }
    }

    /// The code as the broker sent it: in MQTT 3.1.1 below 6, in MQTT 5 from 0x80.
    pub fn code(&self) -> u8 {
        self.code
    }

    /// Returns whether this is an unspecified internal error of the broker rather than a refusal. RabbitMQ reports one
    /// for a publish when one of several subscribers has just gone, although the others get the message.
    pub fn is_mishap(&self) -> bool {
        matches!(self.code, 0x80 | 0x83) && !self.has_words()
    }

    /// Returns whether the broker denied this client permission.
    pub fn is_forbidden(&self) -> bool {
        self.code == 0x87
    }

    /// Returns whether the broker is busy, or a quota or rate limit was exceeded. A retry may
    /// succeed.
    pub fn is_throttled(&self) -> bool {
        matches!(self.code, 0x88 | 0x89 | 0x91 | 0x93 | 0x96 | 0x97 | 0x9F)
    }

    /// Returns whether the packet exceeds the broker's size limit.
    pub fn is_too_large(&self) -> bool {
        self.code == 0x95
    }

    /// Whether the fault lies in the packet itself, so that the broker will never take it.
    pub(crate) fn blames_content(&self) -> bool {
        matches!(
            self.code,
            0x81 | 0x82 | 0x8F | 0x90 | 0x94 | 0x95 | 0x99 | 0x9A | 0x9B | 0x9E | 0xA1 | 0xA2
        )
    }

    /// Returns advice for an operator on fixing a refused publish or subscription.
    pub fn remedy(&self) -> &'static str {
        match self.code {
            0x87 => "allow it in the broker's ACL",
            0x8F | 0x90 => {
                "check the broker's limits on the length, levels and characters of topics"
            }
            0x95 => "raise the broker's limit on messages (Mosquitto: message_size_limit)",
            0x9A => "allow retained messages on the broker",
            0xA2 => "allow subscriptions with wildcards on the broker",
            _ if self.is_throttled() => "if this lasts, raise the broker's quotas",
            _ => "check the broker's ACL, limits and log",
        }
    }

    /// Whether the broker added anything to the code.
    pub(crate) fn has_words(&self) -> bool {
        self.added.is_some()
    }

    /// Returns the broker's reason string (MQTT 5 only).
    pub fn reason_string(&self) -> Option<&str> {
        self.added.as_ref()?.reason_string.as_deref()
    }

    /// Returns the server to which the broker redirects the client (MQTT 5 only).
    pub fn server_reference(&self) -> Option<&str> {
        self.added.as_ref()?.server_reference.as_deref()
    }
}

impl fmt::Display for Answer {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Each version's codes as its specification and other clients write them.
        match self.code {
            code @ ..0x80 => write!(out, "{} ({code})", self.name)?,
            code => write!(out, "{} (0x{code:02X})", self.name)?,
        }
        if let Some(words) = self.reason_string() {
            write!(out, ": {words}")?;
        }
        match self.server_reference() {
            Some(server) => write!(out, "; it names the server {server}"),
            None => Ok(()),
        }
    }
}

/// Without line breaks and other control characters, and not without end; `None` if nothing is left.
fn printable(text: &str) -> Option<String> {
    let shown = text.chars().filter(|letter| !letter.is_control());
    let shown: String = shown.take(MAX_WORDS).collect();
    let shown = shown.trim();
    (!shown.is_empty()).then(|| shown.to_owned())
}

fn name_v311(code: u8) -> &'static str {
    match code {
        1 => "unacceptable protocol version",
        2 => "client id rejected",
        3 => "server unavailable",
        4 => "bad user name or password",
        5 => "not authorized",
        0x80 => "failure",
        _ => "unknown return code",
    }
}

fn name_v5(code: u8) -> &'static str {
    match code {
        0x00 => "normal disconnection",
        0x04 => "disconnect with will message",
        0x80 => "unspecified error",
        0x81 => "malformed packet",
        0x82 => "protocol error",
        0x83 => "implementation specific error",
        0x84 => "unsupported protocol version",
        0x85 => "client identifier not valid",
        0x86 => "bad user name or password",
        0x87 => "not authorized",
        0x88 => "server unavailable",
        0x89 => "server busy",
        0x8A => "banned",
        0x8B => "server shutting down",
        0x8C => "bad authentication method",
        0x8D => "keep alive timeout",
        0x8E => "session taken over",
        0x8F => "topic filter invalid",
        0x90 => "topic name invalid",
        0x91 => "packet identifier in use",
        0x92 => "packet identifier not found",
        0x93 => "receive maximum exceeded",
        0x94 => "topic alias invalid",
        0x95 => "packet too large",
        0x96 => "message rate too high",
        0x97 => "quota exceeded",
        0x98 => "administrative action",
        0x99 => "payload format invalid",
        0x9A => "retain not supported",
        0x9B => "QoS not supported",
        0x9C => "use another server",
        0x9D => "server moved",
        0x9E => "shared subscriptions not supported",
        0x9F => "connection rate exceeded",
        0xA0 => "maximum connect time",
        0xA1 => "subscription identifiers not supported",
        0xA2 => "wildcard subscriptions not supported",
        _ => "unknown reason code",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_brokers_own_words_follow_its_code() {
        let quota = Some("quota for tenant exceeded".to_owned());
        let table = [
            (Answer::v5(0x87), "not authorized (0x87)"),
            (
                Answer::v5(0x87).with(quota, None),
                "not authorized (0x87): quota for tenant exceeded",
            ),
            (
                Answer::v5(0x9D).with(None, Some("b2.example:8883".to_owned())),
                "server moved (0x9D); it names the server b2.example:8883",
            ),
            (Answer::v311(4), "bad user name or password (4)"),
            (
                Answer::v5(0x87).with(Some("\r\n".to_owned()), None),
                "not authorized (0x87)",
            ),
        ];
        for (answer, shown) in table {
            assert_eq!(answer.to_string(), shown);
        }
    }

    #[test]
    fn a_mishap_is_told_from_a_refusal() {
        let quota = Some("quota for tenant exceeded".to_owned());
        let table = [
            (Answer::v5(0x83), true),
            (Answer::v5(0x80), true),
            (Answer::v5(0x83).with(quota, None), false),
            (Answer::v5(0x87), false),
            (Answer::v5(0x97), false),
        ];
        for (answer, is_mishap) in table {
            assert_eq!(answer.is_mishap(), is_mishap, "{answer}");
        }
    }

    #[test]
    fn a_broker_cannot_write_lines_of_its_own_into_a_log() {
        let text = format!("a\n\u{1b}[2Jb{}", "x".repeat(70_000));
        let shown = Answer::v5(0x80).with(Some(text), None).to_string();
        assert!(shown.contains("a[2Jb"), "{shown}");
        assert!(shown.len() < 400 && !shown.contains(char::is_control));
    }
}
