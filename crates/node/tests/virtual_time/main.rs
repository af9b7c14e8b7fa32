//! Tests the library's public API on tokio's paused clock.

mod faults;
