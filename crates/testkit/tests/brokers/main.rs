//! Tests the Mosquitto, RabbitMQ and NATS fixtures that other tests rely on.

mod mosquitto;
mod rabbitmq_and_nats;
