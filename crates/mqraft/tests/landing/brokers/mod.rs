//! Kinds of brokers, their restrictions, and the links to them.

mod every_broker;
mod mobile_links;
mod proxy;
mod quiet;
mod refusals;
mod sessions;
mod slow_link;
