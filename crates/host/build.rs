//! Stops a build of the program for Windows with one sentence, before the compiler prints hundreds of errors.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    if std::env::var_os("CARGO_CFG_UNIX").is_none() {
        println!(
            "cargo::error=The program mqraft needs Linux or macOS, so on Windows run it in WSL 2, or use the library raft-over-mqtt."
        );
    }
}
