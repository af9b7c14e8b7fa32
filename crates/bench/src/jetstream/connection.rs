//! As much of NATS's protocol as a put and a question need: lines, and payloads whose length the line tells.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use crate::peer;

/// How long an answer may take. The API is silent until the servers have found each other.
const TIMEOUT: Duration = Duration::from_secs(5);

/// A connection to one server.
pub(crate) struct Connection {
    reader: BufReader<TcpStream>,
    writer: TcpStream,
    /// Under which answers come: other connections have other ones.
    inbox: String,
}

impl peer::Connection for Connection {
    fn open(member: SocketAddr) -> io::Result<Connection> {
        let writer = TcpStream::connect(member)?;
        writer.set_nodelay(true)?;
        writer.set_read_timeout(Some(TIMEOUT))?;
        let inbox = format!("_INBOX.{}", writer.local_addr()?.port());
        let mut connection = Connection {
            reader: BufReader::with_capacity(64 << 10, writer.try_clone()?),
            writer,
            inbox,
        };
        let options =
            r#"{"verbose":false,"pedantic":false,"headers":false,"lang":"rust","version":"0"}"#;
        let hello = format!("CONNECT {options}\r\nSUB {} 1\r\n", connection.inbox);
        connection.writer.write_all(hello.as_bytes())?;
        Ok(connection)
    }

    fn put(&mut self, key: &str, value: &[u8]) -> io::Result<()> {
        self.publish(&format!("$KV.bench.{key}"), value)
    }

    fn answer(&mut self) -> io::Result<()> {
        let answer = self.message()?;
        match answer.contains("\"seq\"") {
            true => Ok(()),
            false => Err(io::Error::other(answer)),
        }
    }
}

impl Connection {
    /// Asks, and waits for the answer.
    pub(super) fn ask(&mut self, subject: &str, question: &str) -> io::Result<String> {
        self.publish(subject, question.as_bytes())?;
        self.message()
    }

    fn publish(&mut self, subject: &str, payload: &[u8]) -> io::Result<()> {
        let mut message = Vec::with_capacity(payload.len() + 96);
        write!(
            message,
            "PUB {subject} {} {}\r\n",
            self.inbox,
            payload.len()
        )?;
        message.extend_from_slice(payload);
        message.extend_from_slice(b"\r\n");
        self.writer.write_all(&message)
    }

    /// The next message; what the server says beside is seen to.
    fn message(&mut self) -> io::Result<String> {
        loop {
            let mut line = String::new();
            if self.reader.read_line(&mut line)? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            let mut words = line.split_whitespace();
            match words.next() {
                Some("MSG") => {
                    let length = words.last().and_then(|length| length.parse::<usize>().ok());
                    let length = length.ok_or_else(|| io::Error::other(line.clone()))?;
                    let mut payload = vec![0; length + 2];
                    self.reader.read_exact(&mut payload)?;
                    payload.truncate(length);
                    return String::from_utf8(payload).map_err(io::Error::other);
                }
                Some("PING") => self.writer.write_all(b"PONG\r\n")?,
                Some("INFO" | "PONG") => {}
                _ => return Err(io::Error::other(line)),
            }
        }
    }
}
