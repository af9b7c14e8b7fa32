//! The configuration file and the command line of `mqraft`.

#![no_main]

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;

use libfuzzer_sys::fuzz_target;
use mqraft::fuzzing;
use raft_over_mqtt::__private::input;

fuzz_target!(|data: &[u8]| match data.split_first() {
    Some((kind, text)) if kind % 4 == 0 => {
        let arguments = text.split(|byte| *byte == b'\n');
        let arguments = arguments.map(|argument| OsString::from_vec(argument.to_vec()));
        fuzzing::command_line(std::iter::once("mqraft".into()).chain(arguments));
    }
    Some((_, bytes)) => {
        if let Ok(text) = input::text(bytes) {
            fuzzing::file(&text);
        }
    }
    None => {}
});
