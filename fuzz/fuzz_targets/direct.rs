//! The listener for direct paths: the bytes of a stranger, and those of clients and nodes that have logged in.

#![no_main]

use libfuzzer_sys::fuzz_target;
use mqtt::fuzzing::{check_members, check_stranger};

fuzz_target!(|data: &[u8]| {
    check_stranger(data);
    check_members(data);
});
