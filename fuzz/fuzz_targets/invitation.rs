//! The invitation of `mqraft join`: any text, and any content behind a correct checksum.

#![no_main]

use libfuzzer_sys::fuzz_target;
use mqraft::fuzzing::{armored, invitation};

fuzz_target!(|data: &[u8]| {
    invitation(data);
    let text = armored(data);
    let quoted = format!("> {}", text.to_lowercase().replace('\n', " \r\n> "));
    assert_eq!(invitation(text.as_bytes()), invitation(quoted.as_bytes()));
});
