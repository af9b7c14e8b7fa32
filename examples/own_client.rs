//! A logger with its own MQTT client, rumqttc, that runs on one node at a time.
//!
//! Start several copies, each with its own name, and publish below `sensors/`. Then kill the one that prints.
//!
//! `cargo run -p raft-over-mqtt --example own_client -- mqtt://127.0.0.1:1883 gw-1`

use std::error::Error;

use raft_over_mqtt::RaftNode;
use rumqttc::{AsyncClient, Event, MqttOptions, Packet, QoS};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let argument = |n| std::env::args().nth(n).ok_or("usage: BROKER NAME");
    let (broker, name) = (argument(1)?, argument(2)?);
    let address = broker.trim_start_matches("mqtt://").rsplit_once(':');
    let (host, port) = address.ok_or("the broker's URL needs a port")?;
    let port = port.parse()?;

    let node = RaftNode::elect(&broker, name)?
        .cluster("logger")
        .start()
        .await?;
    node.try_lead(async |_| log_readings(host, port).await)
        .await
}

/// The program as it was before. Dropping this future closes its connection.
async fn log_readings(host: &str, port: u16) -> Result<(), Box<dyn Error>> {
    let (client, mut events) = AsyncClient::new(MqttOptions::new("logger", host, port), 10);
    client.subscribe("sensors/#", QoS::AtLeastOnce).await?;
    loop {
        match events.poll().await? {
            Event::Incoming(Packet::SubAck(_)) => println!("listening"),
            Event::Incoming(Packet::Publish(message)) => println!("{}", message.topic),
            _ => {}
        }
    }
}
