//! The brokers that other tests start.

mod mosquitto;
mod rabbitmq_and_nats;
