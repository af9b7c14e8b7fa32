//! The watchdog's end of the socket to mqraft. `order.rs` has the protocol.

use std::io::{self, ErrorKind, Read, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::UnixStream;

use crate::run::order::{Order, RECORD, Report};
use crate::run::timing::Limits;

pub(super) struct Control {
    socket: UnixStream,
    /// What has arrived of a record that is not complete.
    received: Vec<u8>,
    closed: bool,
}

impl Control {
    /// Takes stdin for the socket, and waits for the first limits.
    pub(super) fn accept() -> io::Result<(Control, Limits)> {
        let socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
        let mut record = [0; RECORD];
        (&socket).read_exact(&mut record)?;
        let Some(Order::Limits(limits)) = Order::from_record(&record) else {
            return Err(ErrorKind::InvalidData.into());
        };
        socket.set_nonblocking(true)?;
        let control = Control {
            socket,
            received: Vec::new(),
            closed: false,
        };
        Ok((control, limits))
    }

    /// Whether mqraft has died, or needs this watchdog no longer.
    pub(super) fn is_closed(&self) -> bool {
        self.closed
    }

    /// What to wait on for orders, as long as any can come.
    pub(super) fn socket(&self) -> Option<BorrowedFd<'_>> {
        (!self.closed).then(|| self.socket.as_fd())
    }

    /// The orders that have arrived. Never blocks.
    pub(super) fn orders(&mut self) -> Vec<Order> {
        let mut buffer = [0; 64 * RECORD];
        while !self.closed {
            match (&self.socket).read(&mut buffer) {
                Ok(0) => self.closed = true,
                Ok(count) => self.received.extend_from_slice(&buffer[..count]),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(_) => self.closed = true,
            }
        }
        let (records, rest) = self.received.as_chunks::<RECORD>();
        let orders: Vec<Order> = records.iter().map_while(Order::from_record).collect();
        self.closed |= orders.len() < records.len();
        self.received = rest.to_vec();
        orders
    }

    /// Nothing can be done about a report that does not arrive: mqraft has died, or is stopped and the
    /// few records that there are fill no buffer.
    pub(super) fn report(&self, report: Report) {
        let _ = (&self.socket).write_all(&report.to_record());
    }
}
