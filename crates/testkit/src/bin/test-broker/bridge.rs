//! A bridge between two brokers.
//!
//! It subscribes to everything on both, and then joins the two connections. PUBLISH and PUBACK look the same in both
//! directions, so each broker takes the other for a client.

use std::io;
use std::time::Duration;

use testkit::packet::{encode, kind, split_packet, string};
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::TcpStream;

const RECONNECT_DELAY: Duration = Duration::from_secs(1);

/// QoS 1, No Local and Retain As Published.
const SUBSCRIPTION_OPTIONS: u8 = 0x0D;

pub(crate) async fn run(own_port: u16, other_port: u16, client_id: String) {
    loop {
        if let Err(error) = join(own_port, other_port, &client_id).await {
            eprintln!("Bridge to port {other_port}: {error}");
        }
        tokio::time::sleep(RECONNECT_DELAY).await;
    }
}

async fn join(own_port: u16, other_port: u16, client_id: &str) -> io::Result<()> {
    let mut other = subscribe(other_port, client_id).await?;
    let mut own = subscribe(own_port, client_id).await?;
    copy_bidirectional(&mut own, &mut other).await.map(drop)
}

async fn subscribe(port: u16, client_id: &str) -> io::Result<TcpStream> {
    let mut stream = crate::connect(port).await?;
    // MQTT 5, a clean start, no keep alive and no properties.
    let connect = encode(
        kind::CONNECT,
        0,
        &[&string("MQTT"), &[5, 2, 0, 0, 0], &string(client_id)],
    );
    // Packet id 1, and no properties.
    let subscribe = encode(
        kind::SUBSCRIBE,
        2,
        &[&[0, 1, 0], &string("#"), &[SUBSCRIPTION_OPTIONS]],
    );
    for request in [connect, subscribe] {
        stream.write_all(&request).await?;
        // Byte by byte, since the messages that follow the answer are for the other broker.
        let mut answer = Vec::new();
        while split_packet(&answer).is_none() {
            answer.push(stream.read_u8().await?);
        }
    }
    Ok(stream)
}
