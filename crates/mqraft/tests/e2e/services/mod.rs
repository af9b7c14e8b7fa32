//! Tests of services: placement, health checks, resources, operator's commands and status.

mod address;
mod address_watch;
mod changes;
mod check_commands;
mod checks;
mod commands;
mod conditions;
mod deploying;
mod drill;
mod examining;
mod fence_examples;
mod history;
mod maintenance;
mod node_services;
mod outages;
mod output;
mod own_program;
mod placement;
mod run_node;
mod through_node;
mod topics;
mod verdict;
