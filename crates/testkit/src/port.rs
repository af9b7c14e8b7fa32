//! Loopback ports for the servers that tests start.

use std::collections::VecDeque;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Mutex;

use tokio::net::TcpSocket;

/// How many of a process's newest ports stay reserved. Each costs a file descriptor.
const RESERVED: usize = 384;

/// A port on which nothing listens.
///
/// On Linux the port stays reserved, also before its server listens and while that is restarted: the kernel gives it
/// to no other test process and to no outgoing connection. The server must set `SO_REUSEADDR`, as servers do.
///
/// # Panics
///
/// If there is none.
pub fn free_port() -> u16 {
    static GIVEN: Mutex<VecDeque<(u16, Option<TcpSocket>)>> = Mutex::new(VecDeque::new());
    let mut given = GIVEN.lock().expect("no panic");
    loop {
        // Never listens, so a server can share the port with it.
        let socket = TcpSocket::new_v4().expect("a socket");
        socket.set_reuseaddr(true).expect("a port to share");
        let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        socket.bind(any).expect("bind a loopback port");
        let port = socket.local_addr().expect("the bound address").port();
        if given.iter().any(|(earlier, _)| *earlier == port) {
            continue;
        }
        if given.len() == RESERVED {
            given.pop_front();
        }
        // Other systems let no second socket bind the same address.
        given.push_back((port, cfg!(target_os = "linux").then_some(socket)));
        return port;
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::io::ErrorKind;
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_port_is_reserved_for_its_server() {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()));
        let refused = TcpStream::connect(address).expect_err("nothing listens");
        assert_eq!(refused.kind(), ErrorKind::ConnectionRefused);

        let stranger = TcpSocket::new_v4().expect("a socket");
        let taken = stranger.bind(address).expect_err("the port is reserved");
        assert_eq!(taken.kind(), ErrorKind::AddrInUse);

        TcpListener::bind(address).expect("a server may listen");
    }
}
