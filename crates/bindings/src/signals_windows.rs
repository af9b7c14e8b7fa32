//! Windows needs no guard for signals, because `taskkill /f` and closing the console end a program that hangs.

#![allow(missing_docs, reason = "signals.rs documents these functions")]

pub(crate) struct Working;

impl Working {
    pub(crate) fn new() -> Working {
        Working
    }
}

pub fn guard(_signal: i32) -> std::io::Result<()> {
    Ok(())
}

pub fn handled(_signal: i32) {}

pub fn set_owned(_signal: i32, _is_owned: bool) {}

pub fn forked() {}
