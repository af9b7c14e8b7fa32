//! `--sync-dir` with real processes, a real Mosquitto and a real SQLite.

#![cfg(target_os = "linux")]

mod behind;
mod kills;
mod moves;
mod outages;
mod promise;
mod slow;
mod warm;
