//! Tests with different brokers, broker restrictions, proxies and poor network links.

mod every_broker;
mod mobile_links;
mod proxy;
mod quiet;
mod refusals;
mod sessions;
mod slow_link;
