//! The command line of `test-broker`, which runs the embedded broker.

use std::path::PathBuf;
use std::process::Command;
use std::sync::LazyLock;

use super::{Builder, Ports};

/// Cargo builds it with the tests of the workspace. If only another package's tests were built, it is built here.
static PROGRAM: LazyLock<PathBuf> = LazyLock::new(|| {
    let program = crate::build_dir()
        .join("test-broker")
        .with_extension(std::env::consts::EXE_EXTENSION);
    if !program.exists() {
        let mut cargo = Command::new(env!("CARGO"));
        cargo.args(["build", "--workspace", "--bin", "test-broker"]);
        cargo.args((!cfg!(debug_assertions)).then_some("--release"));
        let built = cargo.current_dir(env!("CARGO_MANIFEST_DIR")).status();
        assert!(built.expect("cargo runs").success(), "{cargo:?} failed");
    }
    program
});

pub(super) fn command(builder: &Builder, ports: &Ports) -> Command {
    let mut command = Command::new(&*PROGRAM);
    command.arg(ports.plain.to_string());
    if let (Some(port), Some(tls)) = (ports.tls, &builder.tls) {
        command.args(["--tls", &port.to_string()]);
        command.args([&tls.server.certificate, &tls.server.key]);
        if tls.require_certificate {
            command.arg("--client-ca").arg(&tls.ca);
        }
    }
    for (name, password) in &builder.passwords {
        command.args(["--user", name, password]);
    }
    for (port, name) in &builder.bridges {
        command.args(["--bridge", &port.to_string(), name]);
    }
    command
}
