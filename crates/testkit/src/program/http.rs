//! Requests over HTTP, as plain as they go over the wire.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use serde_json::Value;

use super::Process;

/// An HTTP response.
#[derive(Debug)]
pub struct Reply {
    /// The status code.
    pub status: u16,
    /// The status line and the headers, in lower case.
    pub head: String,
    /// The body as text.
    pub body: String,
}

impl Reply {
    /// The body as JSON.
    #[track_caller]
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }
}

/// Sends a request; `headers` end in a line end each. `Host` is set where they do not.
pub fn send(
    port: u16,
    method: &str,
    path: &str,
    headers: &str,
    body: &str,
) -> std::io::Result<Reply> {
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.set_read_timeout(Some(Duration::from_secs(30)))?;
    let host = match headers.to_lowercase().contains("host:") {
        true => String::new(),
        false => format!("Host: localhost:{port}\r\n"),
    };
    let length = body.len();
    let head = format!(
        "{method} {path} HTTP/1.1\r\n{host}{headers}Content-Length: {length}\r\nConnection: close\r\n\r\n"
    );
    stream.write_all(&[head.as_bytes(), body.as_bytes()].concat())?;
    let answer = read(&mut stream)?;
    let answer = String::from_utf8_lossy(&answer).into_owned();
    let (head, body) = answer.split_once("\r\n\r\n").unwrap_or((&answer, ""));
    let status = head
        .split(' ')
        .nth(1)
        .and_then(|status| status.parse().ok());
    Ok(Reply {
        status: status.ok_or_else(|| std::io::Error::other(format!("no answer: {answer:?}")))?,
        head: head.to_lowercase(),
        body: body.to_owned(),
    })
}

/// Sends a GET request.
#[track_caller]
pub fn get(port: u16, path: &str) -> Reply {
    send(port, "GET", path, "", "").expect("an answer")
}

/// Reads to the end, or as far as the answer says that it goes: some servers keep the connection.
fn read(stream: &mut TcpStream) -> std::io::Result<Vec<u8>> {
    let (mut answer, mut piece) = (Vec::new(), [0; 16 << 10]);
    loop {
        let text = String::from_utf8_lossy(&answer).to_lowercase();
        if let Some((head, _)) = text.split_once("\r\n\r\n") {
            let length = head.split_once("content-length:").map(|(_, rest)| rest);
            let length = length.and_then(|rest| rest.lines().next()?.trim().parse().ok());
            let begins = answer.windows(4).position(|four| four == b"\r\n\r\n");
            let has = answer.len() - begins.map_or(0, |at| at + 4);
            if length.is_some_and(|length: usize| has >= length) {
                return Ok(answer);
            }
        }
        match stream.read(&mut piece)? {
            0 => return Ok(answer),
            more => answer.extend_from_slice(&piece[..more]),
        }
    }
}

/// Posts a JSON request to `/api`.
#[track_caller]
pub fn ask(port: u16, headers: &str, json: &str) -> Reply {
    send(port, "POST", "/api", headers, json).expect("an answer")
}

/// The port of a node with `--http 127.0.0.1:0`.
#[track_caller]
pub fn port_of(node: &Process) -> u16 {
    node.expect_log("HTTP on http://");
    let log = node.log();
    let (_, rest) = log.split_once("HTTP on http://").expect("the line");
    let address = rest.split_whitespace().next().expect("an address");
    let (_, port) = address.rsplit_once(':').expect("a port");
    port.parse().expect("a number")
}

/// The port and the token of the address that `mqraft ui` prints.
pub fn ui_address(ui: &Process) -> (u16, String) {
    ui.expect_soon(|| ui.stdout().contains("Ctrl-C"));
    let said = ui.stdout();
    let url = said.split_whitespace().nth(1).expect("an address");
    let (address, token) = url.split_once("/#").expect("a token");
    let (_, port) = address.rsplit_once(':').expect("a port");
    (port.parse().expect("a number"), token.to_owned())
}
