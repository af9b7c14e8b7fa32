//! One client, from its CONNECT to its end.

use std::collections::HashSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use rumqttc_v5::mqttbytes::QoS;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::Notify;
use tokio::time::timeout;

use super::hub::{Hub, Outgoing};
use super::packets::{self, Connect, Control, Malformed, Received};
use super::quirks::BrokerQuirks;
use super::subscribers::ClientNumber;
use crate::codec::Protocol;

/// How long a client may take to send its CONNECT.
const CONNECT_DEADLINE: Duration = Duration::from_secs(10);

type Reader = Box<dyn AsyncRead + Send + Unpin>;
type Writer = Box<dyn AsyncWrite + Send + Unpin>;

/// Reads from a client until it has gone, says nonsense or has to go.
pub(super) async fn serve(hub: Arc<Hub>, from: Reader, to: Writer) {
    let mut incoming = Incoming {
        from,
        bytes: BytesMut::new(),
    };
    let Ok(Ok((protocol, connect))) = timeout(CONNECT_DEADLINE, incoming.connect()).await else {
        return;
    };
    let quirks = hub.quirks();
    // MQTT 3.1.1 has no other way to say so.
    let has_retained_will = connect.will.as_ref().is_some_and(|it| it.retain);
    if quirks.retains_nothing && has_retained_will && protocol == Protocol::V311 {
        return;
    }
    // One and a half times the keep alive [MQTT 5, 3.1.2.10].
    let silence = match connect.keep_alive_secs {
        0 => Duration::MAX,
        secs => Duration::from_millis(u64::from(secs) * 1_500),
    };
    let news = Arc::new(Notify::new());
    let number = hub.join(protocol, connect, news.clone());
    // Also when the task ends because the broker does.
    let session = ConnectedClient {
        hub,
        number,
        protocol,
        quirks,
    };
    tokio::select! {
        _ = session.receive(incoming, silence) => {}
        _ = session.send(to, &news) => {}
    }
}

struct Incoming {
    from: Reader,
    bytes: BytesMut,
}

/// A connection has ended; the cause is not kept.
#[derive(Debug)]
struct Ended;

impl From<Malformed> for Ended {
    fn from(_: Malformed) -> Self {
        Self
    }
}

impl From<io::Error> for Ended {
    fn from(_: io::Error) -> Self {
        Self
    }
}

impl Incoming {
    async fn more(&mut self) -> Result<(), Ended> {
        match self.from.read_buf(&mut self.bytes).await? {
            0 => Err(Ended),
            _ => Ok(()),
        }
    }

    async fn connect(&mut self) -> Result<(Protocol, Connect), Ended> {
        loop {
            if let Some(protocol) = packets::version(&self.bytes)?
                && let Some(first) = packets::read(protocol, &mut self.bytes)?
            {
                return match first {
                    Received::Connect(connect) => Ok((protocol, connect)),
                    _ => Err(Ended),
                };
            }
            self.more().await?;
        }
    }
}

struct ConnectedClient {
    hub: Arc<Hub>,
    number: ClientNumber,
    protocol: Protocol,
    quirks: BrokerQuirks,
}

impl Drop for ConnectedClient {
    fn drop(&mut self) {
        self.hub.leave(self.number);
    }
}

impl ConnectedClient {
    async fn receive(&self, mut incoming: Incoming, silence: Duration) -> Result<(), Ended> {
        // Messages at QoS 2 that are passed on, and may come again until the client knows it.
        let mut passed_on = HashSet::new();
        loop {
            while let Some(packet) = packets::read(self.protocol, &mut incoming.bytes)? {
                self.take(packet, &mut passed_on)?;
            }
            timeout(silence, incoming.more())
                .await
                .map_err(|_| Ended)??;
        }
    }

    fn take(&self, packet: Received, passed_on: &mut HashSet<u16>) -> Result<(), Ended> {
        let (hub, number) = (&self.hub, self.number);
        let size_limit = self.quirks.size_limit.unwrap_or(usize::MAX);
        match packet {
            Received::Publish { message, .. } if message.retain && self.quirks.retains_nothing => {
                return Err(Ended);
            }
            Received::Publish { message, packet_id } if message.payload.len() > size_limit => {
                match (self.protocol, message.qos) {
                    (Protocol::V5, QoS::AtLeastOnce) => hub.refuse_as_too_large(number, packet_id),
                    _ => return Err(Ended),
                }
            }
            Received::Publish { message, packet_id } => match message.qos {
                QoS::AtMostOnce => hub.publish(number, message),
                QoS::AtLeastOnce => {
                    hub.publish(number, message);
                    hub.tell(number, Control::PubAck(packet_id));
                }
                QoS::ExactlyOnce => {
                    if passed_on.insert(packet_id) {
                        hub.publish(number, message);
                    }
                    hub.tell(number, Control::PubRec(packet_id));
                }
            },
            Received::PubRel(packet_id) => {
                passed_on.remove(&packet_id);
                hub.tell(number, Control::PubComp(packet_id));
            }
            Received::PubAck(packet_id) => hub.acknowledged(number, packet_id),
            Received::Subscribe { packet_id, filters } => hub.subscribe(number, packet_id, filters),
            Received::Unsubscribe { packet_id, filters } => {
                hub.unsubscribe(number, packet_id, &filters);
            }
            Received::PingReq => hub.tell(number, Control::PingResp),
            Received::Disconnect { with_will } => {
                if !with_will {
                    hub.drop_will(number);
                }
                return Err(Ended);
            }
            Received::Connect(_) => return Err(Ended),
        }
        Ok(())
    }

    async fn send(&self, mut to: Writer, news: &Notify) -> io::Result<()> {
        while let Some(Outgoing { bytes, is_last }) = self.hub.outgoing(self.number) {
            to.write_all(&bytes).await?;
            if is_last {
                return Ok(());
            }
            if bytes.is_empty() {
                news.notified().await;
            }
        }
        Ok(())
    }
}
