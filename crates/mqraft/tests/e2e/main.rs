//! The end-to-end tests of `mqraft` that every change must pass.
//!
//! They form a single test binary to save link time.

mod brokers;
mod cluster;
mod commands;
mod doctor;
mod faults;
mod interfaces;
mod process;
mod recipes;
mod repository;
mod services;
mod storage;
mod sync_dir;
