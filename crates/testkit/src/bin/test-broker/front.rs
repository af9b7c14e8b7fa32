//! Checks a client's login, passes its bytes to the broker and back, and logs its packets in Mosquitto's words.

use std::fmt::Write as _;
use std::io;

use testkit::packet::{Fields, encode, kind, split_packet};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, copy, sink};

const READ_BYTES: usize = 64 << 10;

pub(crate) struct Front {
    pub(crate) broker_port: u16,
    /// Names and passwords. If there are none, everyone is admitted.
    pub(crate) users: Vec<(String, String)>,
}

impl Front {
    pub(crate) async fn serve(
        &self,
        mut client: impl AsyncRead + AsyncWrite + Unpin,
    ) -> io::Result<()> {
        let mut pending = Vec::with_capacity(READ_BYTES);
        while split_packet(&pending).is_none() {
            if client.read_buf(&mut pending).await? == 0 {
                return Ok(());
            }
        }
        let session = Session::of(&pending).ok_or(io::ErrorKind::InvalidData)?;
        if !self.users.is_empty() && !self.users.contains(&session.login) {
            eprintln!("Client {} disconnected, not authorised.", session.id);
            let not_authorised: &[u8] = if session.version == 5 {
                &[0, 0x87, 0]
            } else {
                &[0, 5]
            };
            client
                .write_all(&encode(kind::CONNACK, 0, &[not_authorised]))
                .await?;
            return client.shutdown().await;
        }
        let (mut from_broker, mut to_broker) = crate::connect(self.broker_port).await?.into_split();
        let (from_client, mut to_client) = tokio::io::split(client);
        let upstream = async {
            let _ = session.pass_on(pending, from_client, &mut to_broker).await;
            to_broker.shutdown().await?;
            std::future::pending().await
        };
        let downstream = async {
            if copy(&mut from_broker, &mut to_client).await.is_err() {
                // The broker has yet to read what the client sent last, which may be a DISCONNECT.
                copy(&mut from_broker, &mut sink()).await?;
            }
            to_client.shutdown().await
        };
        tokio::select! {
            ended = downstream => ended,
            failed = upstream => failed,
        }
    }
}

/// What a CONNECT says.
struct Session {
    version: u8,
    id: String,
    /// The name and the password; empty if absent.
    login: (String, String),
}

impl Session {
    fn of(connect: &[u8]) -> Option<Self> {
        let mut fields = Fields::of(connect)?;
        let _protocol = fields.string()?;
        let (version, flags) = (fields.byte()?, fields.byte()?);
        let _keep_alive = fields.bytes(2)?;
        fields.properties(version)?;
        let id = fields.string()?;
        if flags & 0x04 != 0 {
            let _will = (
                fields.properties(version)?,
                fields.string()?,
                fields.string()?,
            );
        }
        let mut optional = |flag: u8| match flags & flag {
            0 => Some(String::new()),
            _ => fields.string(),
        };
        let login = (optional(0x80)?, optional(0x40)?);
        Some(Self { version, id, login })
    }

    /// Passes whole packets on until the client has gone.
    async fn pass_on(
        &self,
        mut pending: Vec<u8>,
        mut from: impl AsyncRead + Unpin,
        to: &mut (impl AsyncWrite + Unpin),
    ) -> io::Result<()> {
        loop {
            let (mut log, mut rest) = (String::new(), &pending[..]);
            while let Some((packet, after)) = split_packet(rest) {
                self.describe(packet, &mut log);
                rest = after;
            }
            let whole = pending.len() - rest.len();
            to.write_all(&pending[..whole]).await?;
            eprint!("{log}");
            pending.drain(..whole);
            if from.read_buf(&mut pending).await? == 0 {
                return Ok(());
            }
        }
    }

    fn describe(&self, packet: &[u8], log: &mut String) -> Option<()> {
        let (id, mut fields) = (&self.id, Fields::of(packet)?);
        let written = match packet[0] >> 4 {
            kind::CONNECT => writeln!(log, "New client connected as {id} (u'{}').", self.login.0),
            kind::PUBLISH => {
                let (topic, bytes) = (fields.string()?, packet.len());
                writeln!(log, "Received PUBLISH from {id} ('{topic}', {bytes} bytes)")
            }
            kind::SUBSCRIBE => {
                let _packet_id = fields.bytes(2)?;
                fields.properties(self.version)?;
                let filters = std::iter::from_fn(|| {
                    Some(format!(
                        "\t{} (QoS {})\n",
                        fields.string()?,
                        fields.byte()? & 3
                    ))
                });
                let filters: String = filters.collect();
                write!(log, "Received SUBSCRIBE from {id}\n{filters}")
            }
            kind::UNSUBSCRIBE => writeln!(log, "Received UNSUBSCRIBE from {id}"),
            _ => Ok(()),
        };
        written.ok()
    }
}
