//! The watchdog's end of the socket to mqraft. `protocol.rs` has the protocol.

use std::io::{self, ErrorKind, IoSliceMut, Read, Write};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;

use rustix::io::retry_on_intr;
use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg};
use service::Limits;

use crate::process::protocol::{Instruction, RECORD, Report};

pub(super) struct Control {
    socket: UnixStream,
    /// The bytes of an incomplete record.
    received: Vec<u8>,
    closed: bool,
}

impl Control {
    /// Takes stdin for the socket, and waits for the first limits, which may come with the program's streams.
    pub(super) fn accept() -> io::Result<(Control, Limits, Vec<OwnedFd>)> {
        let socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
        let mut record = [0; RECORD];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(3))];
        let mut attached = RecvAncillaryBuffer::new(&mut space);
        let first = retry_on_intr(|| {
            let parts = &mut [IoSliceMut::new(&mut record)];
            recvmsg(&socket, parts, &mut attached, RecvFlags::CMSG_CLOEXEC)
        })?;
        (&socket).read_exact(&mut record[first.bytes..])?;
        let streams = attached.drain().find_map(|message| match message {
            RecvAncillaryMessage::ScmRights(descriptors) => Some(descriptors.collect()),
            _ => None,
        });
        let Some(Instruction::Limits(limits)) = Instruction::from_record(&record) else {
            return Err(ErrorKind::InvalidData.into());
        };
        socket.set_nonblocking(true)?;
        let control = Control {
            socket,
            received: Vec::new(),
            closed: false,
        };
        Ok((control, limits, streams.unwrap_or_default()))
    }

    /// Whether mqraft has died, or needs this watchdog no longer.
    pub(super) fn is_closed(&self) -> bool {
        self.closed
    }

    /// The descriptor to poll for orders, as long as any can come.
    pub(super) fn socket(&self) -> Option<BorrowedFd<'_>> {
        (!self.closed).then(|| self.socket.as_fd())
    }

    /// The orders that have arrived. Never blocks.
    pub(super) fn orders(&mut self) -> Vec<Instruction> {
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
        let orders: Vec<Instruction> = records.iter().map_while(Instruction::from_record).collect();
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
