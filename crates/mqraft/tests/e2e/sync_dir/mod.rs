//! Tests `--sync-dir` with real processes, Mosquitto and SQLite.

#![cfg(target_os = "linux")]

mod behind;
mod kills;
mod moves;
mod outages;
mod promise;
mod slow;
mod warm;
