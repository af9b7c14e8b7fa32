//! MQTT over WebSocket, for `ws://` and `wss://` (MQTT 5, section 6).

use std::io;

use bytes::Bytes;
use futures_util::future::ready;
use futures_util::{SinkExt, StreamExt};
use tokio_tungstenite::tungstenite::client::IntoClientRequest;
use tokio_tungstenite::tungstenite::error::ProtocolError;
use tokio_tungstenite::tungstenite::http::HeaderValue;
use tokio_tungstenite::tungstenite::protocol::WebSocketConfig;
use tokio_tungstenite::tungstenite::{Error as WsError, Message};
use tokio_util::io::{CopyToBytes, SinkWriter, StreamReader};

use crate::proxy;
use crate::reason::DisconnectReason;
use crate::stream::{ByteStream, handshake_failure};
use crate::url::BrokerUrl;

/// Room for several MQTT packets in one WebSocket frame, as brokers batch them.
const WS_FRAME_SLACK: usize = 1024 * 1024;

/// Performs the WebSocket handshake on `stream`, and returns the MQTT byte stream inside it.
pub(crate) async fn upgrade(
    broker: &BrokerUrl,
    stream: Box<dyn ByteStream>,
    max_packet: usize,
) -> Result<impl ByteStream + use<>, DisconnectReason> {
    let refused = |error: WsError| match error {
        WsError::Http(response) => match response.status() {
            status if proxy::may_pass(status.as_u16()) => DisconnectReason::Unavailable {
                detail: format!(
                    "HTTP status {status}; if this lasts, check the URL's port and path"
                ),
            },
            status => DisconnectReason::WebSocket {
                detail: format!("HTTP status {status}"),
            },
        },
        WsError::Io(error) => handshake_failure("websocket", error, broker),
        WsError::Protocol(ProtocolError::HandshakeIncomplete) => {
            handshake_failure("websocket", io::ErrorKind::UnexpectedEof.into(), broker)
        }
        other => DisconnectReason::WebSocket {
            detail: other.to_string(),
        },
    };
    let request = broker.websocket_url().into_client_request();
    // The library's error may repeat the URL, and with it a signature.
    let mut request = request.map_err(|_| DisconnectReason::WebSocket {
        detail: "the URL cannot be sent in HTTP".to_owned(),
    })?;
    // [MQTT-6.0.0-3]: the client must offer the sub-protocol `mqtt`.
    request
        .headers_mut()
        .insert("Sec-WebSocket-Protocol", HeaderValue::from_static("mqtt"));
    let limit = max_packet + WS_FRAME_SLACK;
    let config = WebSocketConfig::default()
        .max_message_size(Some(limit))
        .max_frame_size(Some(limit))
        .write_buffer_size(0)
        .max_write_buffer_size(2 * limit);
    let (socket, _) = tokio_tungstenite::client_async_with_config(request, stream, Some(config))
        .await
        .map_err(refused)?;
    let payloads = socket
        .with(|bytes| ready(Ok(Message::Binary(bytes))))
        .sink_map_err(io_error)
        .take_while(|message| ready(!is_close(message)))
        .map(payload);
    Ok(SinkWriter::new(StreamReader::new(CopyToBytes::new(
        payloads,
    ))))
}

fn is_close(message: &Result<Message, WsError>) -> bool {
    matches!(
        message,
        Ok(Message::Close(_)) | Err(WsError::ConnectionClosed | WsError::AlreadyClosed)
    )
}

/// The MQTT bytes in a message. They need not begin or end with a packet [MQTT-6.0.0-2].
fn payload(message: Result<Message, WsError>) -> io::Result<Bytes> {
    match message.map_err(io_error)? {
        Message::Binary(bytes) => Ok(bytes),
        Message::Text(_) => Err(io::Error::new(
            io::ErrorKind::InvalidData,
            "a text message on an MQTT websocket",
        )),
        _ => Ok(Bytes::new()),
    }
}

fn io_error(error: WsError) -> io::Error {
    match error {
        WsError::Io(error) => error,
        other => io::Error::new(io::ErrorKind::InvalidData, other),
    }
}
