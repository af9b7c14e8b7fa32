//! The entry point of `mqraft`. The program is implemented in `lib.rs`.

use std::process::ExitCode;

fn main() -> ExitCode {
    mqraft::main()
}
