//! The connected sockets through which Rust wakes an event loop.

use std::io;
#[cfg(unix)]
pub(crate) use std::os::{fd::RawFd as RawSocket, unix::net::UnixStream as Socket};
#[cfg(windows)]
pub(crate) use std::{net::TcpStream as Socket, os::windows::io::RawSocket};

#[cfg(unix)]
pub(crate) fn raw(socket: &Socket) -> RawSocket {
    std::os::fd::AsRawFd::as_raw_fd(socket)
}

#[cfg(windows)]
pub(crate) fn raw(socket: &Socket) -> RawSocket {
    std::os::windows::io::AsRawSocket::as_raw_socket(socket)
}

#[cfg(unix)]
pub(crate) fn socket_pair() -> io::Result<(Socket, Socket)> {
    Socket::pair()
}

#[cfg(windows)]
pub(crate) fn socket_pair() -> io::Result<(Socket, Socket)> {
    let listener = std::net::TcpListener::bind("127.0.0.1:0")?;
    let writer = Socket::connect(listener.local_addr()?)?;
    writer.set_nodelay(true)?;
    loop {
        // Another process may have connected first.
        let (reader, peer) = listener.accept()?;
        if peer == writer.local_addr()? {
            return Ok((reader, writer));
        }
    }
}
