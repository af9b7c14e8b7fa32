//! The socket between a node and a client on its machine. A message is its length in four bytes, then its CBOR.

use std::io::{self, ErrorKind};

use bytes::{Buf, BufMut, BytesMut};
use minicbor::{Decode, Encode};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;

/// The longest message, far above any request or answer. It also bounds the bytes that wait for a paused node.
const MAX_BYTES: usize = 8 << 20;

pub(crate) struct LocalSocket {
    stream: UnixStream,
    received: BytesMut,
    unsent: BytesMut,
}

impl LocalSocket {
    pub(crate) fn new(stream: UnixStream) -> LocalSocket {
        LocalSocket {
            stream,
            received: BytesMut::new(),
            unsent: BytesMut::new(),
        }
    }

    /// Queues a message, which [`LocalSocket::next`] or [`LocalSocket::flush`] sends.
    pub(crate) fn queue(&mut self, message: &impl Encode<()>) {
        let body = minicbor::to_vec(message).expect("writing to a vector does not fail");
        self.unsent
            .put_u32(u32::try_from(body.len()).unwrap_or(u32::MAX));
        self.unsent.put_slice(&body);
    }

    pub(crate) fn is_congested(&self) -> bool {
        self.unsent.len() > MAX_BYTES
    }

    pub(crate) async fn flush(&mut self) -> io::Result<()> {
        self.stream.write_all_buf(&mut self.unsent).await
    }

    /// Waits for the next message, and sends the queued ones meanwhile. Safe to cancel.
    pub(crate) async fn next<T: for<'b> Decode<'b, ()>>(&mut self) -> io::Result<T> {
        loop {
            if let Some(body) = self.take_body()? {
                return minicbor::decode(&body).map_err(|_| ErrorKind::InvalidData.into());
            }
            let (mut reader, mut writer) = self.stream.split();
            let count = tokio::select! {
                biased;
                read = reader.read_buf(&mut self.received) => read?,
                written = writer.write_buf(&mut self.unsent), if !self.unsent.is_empty() => written?,
            };
            if count == 0 {
                return Err(ErrorKind::UnexpectedEof.into());
            }
        }
    }

    fn take_body(&mut self) -> io::Result<Option<BytesMut>> {
        let Some((length, rest)) = self.received.split_first_chunk() else {
            return Ok(None);
        };
        let length = u32::from_be_bytes(*length) as usize;
        if length > MAX_BYTES {
            return Err(ErrorKind::InvalidData.into());
        }
        if rest.len() < length {
            self.received.reserve(length - rest.len());
            return Ok(None);
        }
        self.received.advance(size_of::<u32>());
        Ok(Some(self.received.split_to(length)))
    }
}
