//! The program as its users meet it: the tests that every change has to pass. They are one test program, because each
//! further one takes as long to link.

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
