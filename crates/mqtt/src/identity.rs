//! Whether a broker takes the user's name for the client id, asked without logging in.
//!
//! Mosquitto with `use_username_as_clientid` does: it ends a user's session when the same user connects
//! again, so this has to be known before a second session is tried. The question is a CONNECT that brokers
//! refuse, since its authentication method does not exist (MQTT 5, §4.12). Such a broker misses the user
//! name first, and only where there is none:
//!
//! | without a user name | with an unknown user name | client ids |
//! |---|---|---|
//! | 0x8C, bad authentication method | not asked | as clients say |
//! | 0x87, not authorized | 0x8C | the user's name |
//! | any other answers, MQTT 3.1.1 | | not told |

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use crate::addresses::Avoided;
use crate::options::Options;
use crate::reason::DisconnectReason;
use crate::route::Route;
use crate::stream::{ByteStream, dial};
use crate::tls;

const METHOD: &str = "none";

/// The first byte of CONNACK.
const CONNACK: u8 = 0x20;

/// CONNACK's reason codes (MQTT 5, §3.2.2.2).
const SUCCESS: u8 = 0x00;
const NOT_AUTHORIZED: u8 = 0x87;
const BAD_AUTHENTICATION_METHOD: u8 = 0x8C;

/// DISCONNECT, normal.
const GOODBYE: [u8; 2] = [0xE0, 0];

/// How long an answer is waited for. Without one nothing is known.
const PATIENCE: Duration = Duration::from_secs(2);

/// Whether a second session of one user ends its first, because the broker takes the user's name for the
/// client id; `None` if the broker does not tell. No session comes up, and none ends.
pub async fn takes_username_as_client_id(options: &Options) -> Option<bool> {
    match refusal(options, false).await? {
        SUCCESS | BAD_AUTHENTICATION_METHOD => Some(false),
        NOT_AUTHORIZED => {
            let named = refusal(options, true).await?;
            (named == BAD_AUTHENTICATION_METHOD).then_some(true)
        }
        _ => None,
    }
}

/// The reason code with which the broker answers the question.
async fn refusal(options: &Options, named: bool) -> Option<u8> {
    let tls = match options.broker.scheme().is_tls() {
        true => Some(tls::client_config(&options.tls, options.effective_alpn()).ok()?),
        false => None,
    };
    let patience = PATIENCE.min(options.connect_timeout);
    loop {
        let route = Route::of(options);
        let asking = async {
            let addresses = route.resolve(&Avoided::default()).await?;
            let connected_at = std::sync::OnceLock::new();
            let dialing = dial(
                options,
                route.proxy(),
                tls.as_ref(),
                addresses,
                &connected_at,
            );
            let (_, mut stream) = dialing.await?;
            Ok(ask(&mut *stream, named).await)
        };
        let late = DisconnectReason::ConnectTimeout {
            timeout: patience,
            doing: "connecting",
        };
        match timeout(patience, asking).await.unwrap_or(Err(late)) {
            Ok(answer) => return answer,
            Err(reason) => {
                if route.proxy().is_none() || route.on_failed(reason).await.is_some() {
                    return None;
                }
            }
        }
    }
}

async fn ask(stream: &mut dyn ByteStream, named: bool) -> Option<u8> {
    stream.write_all(&question(named)).await.ok()?;
    stream.flush().await.ok()?;
    if stream.read_u8().await.ok()? != CONNACK {
        return None;
    }
    // The packet's length, one to four bytes, and the flags.
    while stream.read_u8().await.ok()? & 0x80 != 0 {}
    stream.read_u8().await.ok()?;
    let reason = stream.read_u8().await.ok()?;
    if reason == SUCCESS {
        // It lets in every client, and asks for no user name.
        stream.write_all(&GOODBYE).await.ok()?;
        stream.flush().await.ok()?;
    }
    Some(reason)
}

/// CONNECT (MQTT 5, §3.1): a clean start, a minute of keep alive, an authentication method, and an id and
/// perhaps a user name that no other client has.
fn question(named: bool) -> Vec<u8> {
    let name = format!("probe-{:016x}", crate::rt::rng().u64(..));
    let (flags, texts) = match named {
        false => (0x02, vec![METHOD, &name]),
        true => (0x82, vec![METHOD, &name, &name]),
    };
    let mut body = b"\x00\x04MQTT\x05".to_vec();
    body.extend([flags, 0, 60, 3 + METHOD.len() as u8, 0x15]);
    for text in texts {
        body.extend([0, text.len() as u8]);
        body.extend(text.as_bytes());
    }
    let mut packet = vec![0x10, body.len() as u8];
    packet.extend(body);
    packet
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn told(answer: &'static [u8]) -> Option<u8> {
        let (mut client, mut broker) = tokio::io::duplex(1024);
        broker.write_all(answer).await.expect("room");
        broker.shutdown().await.expect("an end");
        ask(&mut client, false).await
    }

    #[tokio::test]
    async fn the_reason_is_read_whatever_follows_it() {
        let table: [(&[u8], Option<u8>); 5] = [
            (&[0x20, 3, 0, 0x8C, 0], Some(BAD_AUTHENTICATION_METHOD)),
            (&[0x20, 0x83, 0x01, 0, 0x87, 0], Some(NOT_AUTHORIZED)),
            (&[0x20, 2, 0, 1], Some(1)),
            (&[0x20], None),
            (&[0xE0, 0], None),
        ];
        for (answer, expected) in table {
            assert_eq!(told(answer).await, expected, "{answer:?}");
        }
    }

    #[test]
    fn the_question_is_a_whole_packet() {
        for named in [false, true] {
            let packet = question(named);
            assert_eq!(usize::from(packet[1]), packet.len() - 2);
            assert_eq!(packet[12], 7, "the properties: an authentication method");
        }
    }
}
