//! MQTT over WebSocket, for `ws://` and `wss://` (MQTT 5, section 6).

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use futures_util::{Sink, Stream};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::client::IntoClientRequest;
use tokio_tungstenite::tungstenite::error::ProtocolError;
use tokio_tungstenite::tungstenite::http::HeaderValue;
use tokio_tungstenite::tungstenite::protocol::WebSocketConfig;
use tokio_tungstenite::tungstenite::{Error as WsError, Message};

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
    Ok(WsBytes {
        socket,
        unread: Bytes::new(),
    })
}

/// MQTT's byte stream in binary WebSocket messages, whose borders mean nothing [MQTT-6.0.0-2].
struct WsBytes<S> {
    socket: WebSocketStream<S>,
    unread: Bytes,
}

impl<S: ByteStream> AsyncRead for WsBytes<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        while self.unread.is_empty() {
            match ready!(Pin::new(&mut self.socket).poll_next(context)) {
                Some(Ok(Message::Binary(bytes))) => self.unread = bytes,
                Some(Ok(Message::Close(_))) | None => return Poll::Ready(Ok(())),
                Some(Ok(Message::Text(_))) => {
                    return Poll::Ready(Err(io::Error::new(
                        io::ErrorKind::InvalidData,
                        "a text message on an MQTT websocket",
                    )));
                }
                Some(Ok(Message::Ping(_) | Message::Pong(_) | Message::Frame(_))) => {}
                Some(Err(WsError::ConnectionClosed | WsError::AlreadyClosed)) => {
                    return Poll::Ready(Ok(()));
                }
                Some(Err(error)) => return Poll::Ready(Err(ws_io_error(error))),
            }
        }
        let len = self.unread.len().min(buffer.remaining());
        buffer.put_slice(&self.unread[..len]);
        self.unread.advance(len);
        Poll::Ready(Ok(()))
    }
}

impl<S: ByteStream> AsyncWrite for WsBytes<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let mut socket = Pin::new(&mut self.socket);
        ready!(socket.as_mut().poll_ready(context)).map_err(ws_io_error)?;
        socket
            .start_send(Message::Binary(Bytes::copy_from_slice(bytes)))
            .map_err(ws_io_error)?;
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket)
            .poll_flush(context)
            .map_err(ws_io_error)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket)
            .poll_close(context)
            .map_err(ws_io_error)
    }
}

fn ws_io_error(error: WsError) -> io::Error {
    match error {
        WsError::Io(error) => error,
        other => io::Error::new(io::ErrorKind::InvalidData, other),
    }
}
