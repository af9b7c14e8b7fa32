//! Which failures of a TLS or WebSocket handshake are permanent.

use mqtt::DisconnectReason;
use testkit::{Certificates, temp_dir};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use crate::common::{options, start};

/// The reaction of the server to the first bytes of the client.
#[derive(Clone, Copy, Debug)]
enum Reaction<'a> {
    Reset,
    Close,
    Answer(&'a [u8]),
}

async fn reason_for(scheme: &str, reaction: Reaction<'_>) -> DisconnectReason {
    let dir = temp_dir();
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    let mut options = options(&format!("{scheme}://{address}"));
    let is_tls = options.broker.scheme().is_tls();
    options.tls.ca = is_tls.then(|| Certificates::generate(dir.path()).ca);
    let mut client = start(options, "client", &[]);
    let (mut socket, _) = listener.accept().await.expect("a client");
    // A socket that is closed with unread bytes sends a reset.
    let wanted = match reaction {
        Reaction::Reset => 1,
        _ => 4096,
    };
    let read = socket.read(&mut vec![0; wanted]).await;
    assert_ne!(read.expect("a greeting"), 0);
    match reaction {
        Reaction::Answer(bytes) => socket.write_all(bytes).await.expect("a living client"),
        Reaction::Reset | Reaction::Close => drop(socket),
    }
    client.disconnected().await
}

#[tokio::test]
async fn a_hang_up_is_an_outage_and_names_the_port_as_another_cause() {
    for (scheme, port) in [
        ("mqtts", "TLS port"),
        ("wss", "TLS port"),
        ("ws", "websocket port"),
    ] {
        for reaction in [Reaction::Reset, Reaction::Close] {
            let reason = reason_for(scheme, reaction).await;
            let case = format!("{scheme}, {reaction:?}: {reason}");
            assert!(!reason.is_permanent() && reason.is_broker_away(), "{case}");
            assert!(reason.to_string().contains(port), "{case}");
        }
    }
}

#[tokio::test]
async fn a_tls_answer_is_permanent_only_if_it_objects_to_the_settings() {
    const INTERNAL_ERROR: &[u8] = &[0x15, 3, 3, 0, 2, 2, 80];
    const PROTOCOL_VERSION: &[u8] = &[0x15, 3, 3, 0, 2, 2, 70];
    for (answer, is_permanent) in [
        (INTERNAL_ERROR, false),
        (PROTOCOL_VERSION, true),
        (b"HTTP/1.1 400 Bad Request\r\n\r\n", true),
    ] {
        let reason = reason_for("mqtts", Reaction::Answer(answer)).await;
        assert_eq!(reason.is_permanent(), is_permanent, "{reason}");
    }
}

#[tokio::test]
async fn an_http_status_is_permanent_only_if_no_outage_causes_it() {
    let permanent = [301, 400, 401, 403];
    for status in permanent.into_iter().chain([404, 408, 429, 502, 503]) {
        let answer = format!("HTTP/1.1 {status} No\r\n\r\n");
        let reason = reason_for("ws", Reaction::Answer(answer.as_bytes())).await;
        let said = reason.to_string();
        assert_eq!(reason.is_permanent(), permanent.contains(&status), "{said}");
        assert!(said.contains(&status.to_string()), "{said}");
        assert!(said.contains("port and path"), "{said}");
    }
}
