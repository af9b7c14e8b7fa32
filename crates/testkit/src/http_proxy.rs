//! An HTTP proxy on loopback that knows CONNECT.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;

/// Gives each request the same answer. It stays for as long as the process does.
#[derive(Debug)]
pub struct HttpProxy {
    port: u16,
    requests: Arc<Mutex<Vec<String>>>,
}

impl HttpProxy {
    /// Every tunnel leads to this port on loopback, whatever it was asked for.
    pub fn to(port: u16) -> HttpProxy {
        HttpProxy::start("HTTP/1.0 200 Connection established\r\n\r\n", Some(port))
    }

    /// Answers this, and closes the connection.
    pub fn answering(answer: &'static str) -> HttpProxy {
        HttpProxy::start(answer, None)
    }

    fn start(answer: &'static str, target: Option<u16>) -> HttpProxy {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
        let port = listener.local_addr().expect("its number").port();
        let requests = Arc::<Mutex<Vec<String>>>::default();
        let noted = Arc::clone(&requests);
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let noted = Arc::clone(&noted);
                thread::spawn(move || serve(client, answer, target, &noted));
            }
        });
        HttpProxy { port, requests }
    }

    /// `127.0.0.1:port`
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// The heads of all requests so far.
    pub fn requests(&self) -> Vec<String> {
        let requests = self.requests.lock();
        requests.unwrap_or_else(PoisonError::into_inner).clone()
    }
}

fn serve(
    mut client: TcpStream,
    answer: &str,
    target: Option<u16>,
    requests: &Mutex<Vec<String>>,
) -> io::Result<()> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        let mut byte = [0];
        client.read_exact(&mut byte)?;
        head.push(byte[0]);
    }
    let head = String::from_utf8_lossy(&head).into_owned();
    requests
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .push(head);
    client.write_all(answer.as_bytes())?;
    let Some(port) = target else {
        return Ok(());
    };
    let broker = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
    let (from, to) = (broker.try_clone()?, client.try_clone()?);
    thread::spawn(move || carry(from, to));
    carry(client, broker)
}

fn carry(mut from: TcpStream, mut to: TcpStream) -> io::Result<()> {
    to.set_nodelay(true)?;
    let _ = io::copy(&mut from, &mut to);
    to.shutdown(Shutdown::Both)
}
