//! Services: where they run, their checks and resources, and what an operator sees of them.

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
