//! Why a session ended, in the words of what to do next.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use crate::answer::Answer;
use crate::tls::TlsFault;
use crate::url::BrokerUrl;

/// The reason why a broker connection failed or ended. Its message says what to check, and never contains a password.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DisconnectReason {
    /// The TCP connection could not be established.
    #[error(
        "cannot reach the broker at {address}: {source}; {}",
        match source.kind() {
            io::ErrorKind::NotFound => "check the host name and the name server",
            _ => "check the address and that the broker runs",
        }
    )]
    Unreachable {
        /// Host and port.
        address: String,
        /// The underlying I/O error.
        source: Arc<io::Error>,
    },
    /// The connection broke.
    #[error("the connection to the broker broke: {source}")]
    Broken {
        /// The underlying I/O error.
        source: Arc<io::Error>,
    },
    /// The connection ended during the TLS or WebSocket handshake. A proxy ends it while its broker is down, but so
    /// does a port that speaks plain MQTT.
    #[error(
        "the connection ended during the {layer} handshake: {source}; check that the broker runs, and that the port is its {layer} port"
    )]
    HandshakeInterrupted {
        /// "TLS" or "websocket".
        layer: &'static str,
        /// The underlying I/O error.
        source: Arc<io::Error>,
    },
    /// The broker does not authorise this client.
    #[error(
        "the broker refused the connection: not authorised; check the user name, the password and the broker's ACL"
    )]
    NotAuthorised,
    /// The user or the password is wrong.
    #[error("the broker refused the connection: bad user name or password; check both")]
    BadCredentials,
    /// The broker rejected the client id.
    #[error(
        "the broker refused the client id {client_id:?}; check the broker's rules for client ids"
    )]
    IdentifierRejected {
        /// The id in CONNECT.
        client_id: String,
    },
    /// The broker does not support this MQTT version.
    #[error(
        "the broker does not speak MQTT {version}; choose the other version or let it be found"
    )]
    UnsupportedVersion {
        /// "5" or "3.1.1".
        version: &'static str,
    },
    /// The broker is temporarily unavailable.
    #[error("the broker refused the connection for now: {detail}")]
    Unavailable {
        /// The reason that the broker gave.
        detail: String,
    },
    /// The broker rejected the CONNECT packet regardless of the login, or has moved permanently.
    #[error(
        "the broker refused the connection: {answer}; {}",
        connect_remedy(answer)
    )]
    Refused {
        /// The reason that the broker gave.
        answer: Answer,
    },
    /// The tunnel through the HTTP proxy could not be opened.
    #[error("cannot reach the broker at {broker} through the proxy {proxy}: {detail}")]
    Proxy {
        /// The proxy's URL, without user and password.
        proxy: String,
        /// The broker's host and port.
        broker: String,
        /// What went wrong, and what to check.
        detail: String,
        /// Whether the proxy will keep refusing until its configuration changes.
        is_refusal: bool,
    },
    /// A direct connection to a node failed.
    #[error("{detail}")]
    Direct {
        /// What went wrong, and what to check.
        detail: String,
        /// Whether the node belongs to another cluster or has a different key.
        is_refusal: bool,
    },
    /// TLS failed.
    #[error("{0}")]
    Tls(TlsFault),
    /// The WebSocket handshake failed.
    #[error("the broker refused the websocket: {detail}; check the URL's port and path")]
    WebSocket {
        /// The HTTP status or what else went wrong.
        detail: String,
    },
    /// The peer violated the MQTT protocol.
    #[error(
        "the other side does not speak MQTT as it should: {detail}; check that the port is an MQTT port"
    )]
    Protocol {
        /// A description of the violation.
        detail: String,
    },
    /// The broker refused one of the subscriptions, so the session is useless.
    #[error("the broker refused the subscription to {filter:?}; allow it in the broker's ACL")]
    SubscribeRefused {
        /// The topic filter.
        filter: String,
    },
    /// Wraps another refusal for which the broker sent an unusual reason code or a reason string.
    #[error("{}", explained(refusal, answer))]
    Explained {
        /// The refusal: see [`DisconnectReason::kind`].
        refusal: Box<DisconnectReason>,
        /// The reason that the broker gave.
        answer: Answer,
    },
    /// The session's setup contains a value that is not valid in MQTT.
    #[error("cannot connect with this setup: {detail}")]
    InvalidSetup {
        /// What is wrong.
        detail: String,
    },
    /// The broker did not answer a ping.
    #[error("the broker has not answered for {silent_for:.1?}")]
    Stalled {
        /// The time since the last byte from the broker.
        silent_for: Duration,
    },
    /// Connecting took longer than the connect timeout.
    #[error("the broker did not answer within {timeout:?} while {doing}")]
    ConnectTimeout {
        /// The connect timeout.
        timeout: Duration,
        /// The step that did not finish.
        doing: &'static str,
    },
    /// The broker closed the connection.
    #[error("the broker closed the connection{}", detail.as_ref().map(|detail| format!(": {detail}")).unwrap_or_default())]
    ClosedByBroker {
        /// The reason in the MQTT 5 DISCONNECT packet, or advice on what to check.
        detail: Option<String>,
    },
    /// Another client connected with our client id.
    #[error(
        "another client connected with this client id: give each process its own or, where the broker takes the user's name for it, a user of its own"
    )]
    TakenOver,
    /// The broker repeatedly disconnects this client id soon after accepting it, without giving a reason.
    #[error(
        "the broker hangs up again and again soon after it has accepted the connection, as it does when another client connects with this client id: give each process its own or, where the broker takes the user's name for it, a user of its own; some brokers also do so when their access list forbids a message, often those on PREFIX/CLUSTER/pair/+, which `mqraft doctor` finds out"
    )]
    Contested,
    /// The broker repeatedly disconnects soon after accepting, even with different client ids.
    #[error(
        "the broker hangs up again and again soon after it has accepted the connection, as some do when their access list forbids a message, often those on PREFIX/CLUSTER/pair/+: `mqraft doctor` finds out which; or the broker takes the user's name for the client id, and another client connects as this user: give each process a user of its own"
    )]
    HangsUp,
    /// The broker's maximum packet size is too small.
    #[error(
        "the broker takes packets of {max} bytes and no more, and at least {needed} are needed: raise its limit on packets (Mosquitto: max_packet_size)"
    )]
    PacketLimit {
        /// The broker's maximum packet size, in bytes.
        max: usize,
        /// The smallest packet limit that works.
        needed: usize,
    },
    /// A packet exceeds what we or the broker accept.
    #[error("{}", too_large(*size, *max))]
    PacketTooLarge {
        /// The packet's size, or 0 if the broker did not report it.
        size: usize,
        /// The limit.
        max: usize,
    },
}

/// The step of a connection attempt that resolves the broker's name.
pub(crate) const LOOKING_UP: &str = "looking up its name";

/// The step of a connection attempt that subscribes.
pub(crate) const WAITING_FOR_SUBACK: &str = "waiting for SUBACK";

/// What to check when the broker hangs up in place of an answer to SUBSCRIBE.
const AT_SUBSCRIBE: &str = "it was asked for subscriptions, and its access list may forbid one; \
                            `mqraft doctor` finds out which";

fn too_large(size: usize, max: usize) -> String {
    match size {
        0 => format!("the broker closed the connection: {}", Answer::v5(0x95)),
        _ => format!("a packet of {size} bytes exceeds the limit of {max}"),
    }
}

fn connect_remedy(answer: &Answer) -> &'static str {
    match answer.code() {
        0x90 => "check the broker's limits on topics, for that of the Last Will",
        0x9D => "use the broker's new address",
        _ => "the broker's log may say more",
    }
}

/// The broker's words in the place of ours, and the same advice.
fn explained(refusal: &DisconnectReason, answer: &Answer) -> String {
    let refused = "the broker refused the";
    match refusal {
        DisconnectReason::NotAuthorised => format!(
            "{refused} connection: {answer}; check the user name, the password and the broker's ACL"
        ),
        DisconnectReason::BadCredentials => {
            format!("{refused} connection: {answer}; check user name and password")
        }
        DisconnectReason::IdentifierRejected { client_id } => format!(
            "{refused} client id {client_id:?}: {answer}; check the broker's rules for client ids"
        ),
        DisconnectReason::SubscribeRefused { filter } => {
            format!(
                "{refused} subscription to {filter:?}: {answer}; {}",
                answer.remedy()
            )
        }
        DisconnectReason::ClosedByBroker { .. } if answer.is_forbidden() => format!(
            "{refusal}; its ACL forbids a message or a subscription, which `mqraft doctor` finds out, or the login has expired"
        ),
        DisconnectReason::ClosedByBroker { .. } => format!("{refusal}; {}", answer.remedy()),
        other => format!("{other}: {answer}"),
    }
}

impl DisconnectReason {
    /// The broker's answer to a CONNECT of this version and client id.
    pub(crate) fn of_refusal(answer: Answer, version: &'static str, client_id: &str) -> Self {
        match answer.code() {
            1 | 0x84 => Self::UnsupportedVersion { version },
            2 | 0x85 => {
                let client_id = client_id.to_owned();
                Self::IdentifierRejected { client_id }.with_answer(answer)
            }
            4 | 0x86 | 0x8C => Self::BadCredentials.with_answer(answer),
            5 | 0x87 | 0x8A => Self::NotAuthorised.with_answer(answer),
            code if code == 0x9D || answer.blames_content() => Self::Refused { answer },
            _ => Self::Unavailable {
                detail: answer.to_string(),
            },
        }
    }

    /// The broker's DISCONNECT, in a session whose packets have up to `max` bytes. It ends this session and says nothing of
    /// the next: "not authorized" is also how brokers end a session whose token has expired.
    pub(crate) fn of_disconnect(answer: Answer, max: usize) -> Self {
        let closed = Self::ClosedByBroker {
            detail: Some(answer.to_string()),
        };
        match answer.code() {
            0x8E => Self::TakenOver,
            0x95 => Self::PacketTooLarge { size: 0, max },
            0x81 | 0x82 => closed,
            _ if answer.is_forbidden() || answer.blames_content() => closed.with_answer(answer),
            _ => closed,
        }
    }

    /// Returns the broker's reason if it disconnected because it rejected a publish or
    /// subscription.
    pub fn objection(&self) -> Option<&Answer> {
        match self {
            Self::Explained { refusal, answer } => {
                matches!(**refusal, Self::ClosedByBroker { .. }).then_some(answer)
            }
            _ => None,
        }
    }

    /// A refusal with what the broker said of it, where that is more than the refusal itself tells.
    pub(crate) fn with_answer(self, answer: Answer) -> Self {
        let usual: &[u8] = match self {
            Self::NotAuthorised => &[5, 0x87],
            Self::BadCredentials => &[4, 0x86],
            Self::IdentifierRejected { .. } => &[2, 0x85],
            Self::SubscribeRefused { .. } => &[0x80, 0x87],
            _ => &[],
        };
        if usual.contains(&answer.code()) && !answer.has_words() {
            return self;
        }
        let refusal = Box::new(self);
        Self::Explained { refusal, answer }
    }

    /// In place of an answer to CONNECT: a TLS listener hangs up on a client that speaks without TLS.
    pub(crate) fn at_connect(self, broker: &BrokerUrl) -> Self {
        let port = broker.port();
        match self {
            Self::ClosedByBroker { detail: None }
                if !broker.scheme().is_tls() && matches!(port, 443 | 8883 | 8884) =>
            {
                let detail = format!(
                    "port {port} is usually for TLS, where the URL begins with mqtts:// or wss://"
                );
                Self::ClosedByBroker {
                    detail: Some(detail),
                }
            }
            reason => reason,
        }
    }

    /// In place of an answer to SUBSCRIBE: some brokers hang up on a filter that they forbid.
    pub(crate) fn at_subscribe(self) -> Self {
        match self {
            Self::ClosedByBroker { detail: None } => Self::ClosedByBroker {
                detail: Some(AT_SUBSCRIBE.to_owned()),
            },
            reason => reason,
        }
    }

    /// Whether the broker hung up without a word in place of an answer to SUBSCRIBE.
    pub(crate) fn is_at_subscribe(&self) -> bool {
        matches!(self, Self::ClosedByBroker { detail: Some(detail) } if detail == AT_SUBSCRIBE)
    }

    /// Whether the broker accepted the connection, and then did not grant the subscriptions.
    pub(crate) fn is_failed_subscribe(&self) -> bool {
        match self.kind() {
            Self::SubscribeRefused { .. } => true,
            Self::ConnectTimeout { doing, .. } => *doing == WAITING_FOR_SUBACK,
            other => other.is_at_subscribe(),
        }
    }

    /// Returns the reason without the broker's explanation, for matching.
    pub fn kind(&self) -> &Self {
        match self {
            Self::Explained { refusal, .. } => refusal,
            other => other,
        }
    }

    /// Returns whether the broker is down or out of reach, as opposed to a refusal or a name that was not found.
    pub fn is_broker_away(&self) -> bool {
        match self {
            Self::Unreachable { source, .. } => source.kind() != io::ErrorKind::NotFound,
            Self::ConnectTimeout { doing, .. } => *doing != LOOKING_UP,
            Self::Broken { .. } | Self::HandshakeInterrupted { .. } | Self::Stalled { .. } => true,
            Self::ClosedByBroker { detail } => detail.is_none(),
            _ => false,
        }
    }

    /// Returns whether another client may be using the same client id.
    pub fn is_contest(&self) -> bool {
        matches!(self, Self::TakenOver | Self::Contested | Self::HangsUp)
    }

    /// Returns whether the broker refused the connection because of a configuration error. The session still retries
    /// slowly, since the error may be fixed on the broker.
    ///
    /// A failure that an outage can also cause is not permanent.
    pub fn is_permanent(&self) -> bool {
        match self {
            Self::Explained { refusal, .. } => refusal.is_permanent(),
            // The clock of a machine without a battery is right some time after boot.
            Self::Tls(TlsFault::NotYetValid) => false,
            Self::Proxy { is_refusal, .. } | Self::Direct { is_refusal, .. } => *is_refusal,
            Self::NotAuthorised
            | Self::Refused { .. }
            | Self::BadCredentials
            | Self::IdentifierRejected { .. }
            | Self::UnsupportedVersion { .. }
            | Self::Tls(_)
            | Self::WebSocket { .. }
            | Self::Protocol { .. }
            | Self::PacketLimit { .. }
            | Self::InvalidSetup { .. } => true,
            Self::Unreachable { .. }
            | Self::Broken { .. }
            | Self::HandshakeInterrupted { .. }
            | Self::Unavailable { .. }
            | Self::SubscribeRefused { .. }
            | Self::Stalled { .. }
            | Self::ConnectTimeout { .. }
            | Self::ClosedByBroker { .. }
            | Self::TakenOver
            | Self::Contested
            | Self::HangsUp
            | Self::PacketTooLarge { .. } => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_for_tls_is_named() {
        let told = |url: &str| {
            let broker = url.parse().expect("a URL");
            let reason = DisconnectReason::ClosedByBroker { detail: None };
            reason.at_connect(&broker).to_string()
        };
        assert!(told("mqtt://b:8883").contains("mqtts://"));
        assert_eq!(told("mqtt://b:1883"), "the broker closed the connection");
        assert_eq!(told("mqtts://b:8883"), "the broker closed the connection");
    }
}
