//! Checks over TCP and HTTP.

use std::time::Duration;

use http_types::StatusCode;
use httparse::{EMPTY_HEADER, Response, Status};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::spec::Server;

/// The most that is read of the head of an answer, and of its body.
const MAX_BYTES: usize = 64 * 1024;

const MAX_HEADERS: usize = 128;

/// How long the body is read: a server whose client hangs up early logs an error.
const LINGER: Duration = Duration::from_secs(1);

/// The error is the reason for the failure.
pub(super) async fn connect(server: &Server) -> Result<TcpStream, String> {
    let stream = TcpStream::connect(server.to_string()).await;
    stream.map_err(|error| error.to_string())
}

/// Passes on a status of 2xx or 3xx. A redirection is not followed.
pub(super) async fn get(server: &Server, target: &str) -> Result<(), String> {
    let mut stream = connect(server).await?;
    let request = format!(
        "GET {target} HTTP/1.1\r\nHost: {server}\r\nUser-Agent: mqraft\r\nAccept: */*\r\nConnection: close\r\n\r\n"
    );
    let sent = stream.write_all(request.as_bytes()).await;
    sent.map_err(|error| error.to_string())?;
    let mut received = Vec::with_capacity(1024);
    let code = loop {
        if let Some(code) = status(&received)? {
            break code;
        }
        match stream.read_buf(&mut received).await {
            Ok(0) => return Err("the connection was closed without an answer".to_owned()),
            Ok(_) if received.len() > MAX_BYTES => return Err("the answer has no end".to_owned()),
            Ok(_) => {}
            Err(error) => return Err(error.to_string()),
        }
    };
    tokio::spawn(tokio::time::timeout(LINGER, async move {
        tokio::io::copy(&mut stream.take(MAX_BYTES as u64), &mut tokio::io::sink()).await
    }));
    match (200..400).contains(&code) {
        true => Ok(()),
        false => {
            let known = StatusCode::from_u16(code).ok();
            let words = known.and_then(|known| known.canonical_reason());
            Err(format!("status {code} {}", words.unwrap_or_default()))
        }
    }
}

/// The final status, once it has arrived. Flaws in the headers after it do not matter.
fn status(mut received: &[u8]) -> Result<Option<u16>, String> {
    loop {
        let mut headers = [EMPTY_HEADER; MAX_HEADERS];
        let mut response = Response::new(&mut headers);
        match (response.parse(received), response.code) {
            (_, Some(code @ 200..)) => return Ok(Some(code)),
            (Ok(Status::Complete(length)), _) => received = &received[length..],
            (Ok(Status::Partial), _) => return Ok(None),
            (Err(_), _) => {
                return Err("the answer is not HTTP: tcp:// checks the port alone".to_owned());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_final_status_counts() {
        for (answer, code) in [
            ("", None),
            ("HTTP/1.1 20", None),
            ("HTTP/1.0 200 OK\r\nno header\r\n", Some(200)),
            ("HTTP/1.1 103 Early Hints\r\n\r\n", None),
            ("HTTP/1.1 100\r\n\r\nHTTP/1.1 503 No\r\n\r\n", Some(503)),
        ] {
            assert_eq!(status(answer.as_bytes()), Ok(code), "{answer:?}");
        }
        assert!(status(b"SSH-2.0-OpenSSH\r\n").is_err());
    }
}
