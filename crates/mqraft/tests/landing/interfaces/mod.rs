//! The ways to a cluster other than the command line.

mod dashboard;
mod faces;
mod http;
mod http_access;
mod http_services;
mod integrations;
mod mqtt_api;
mod one_verdict;
