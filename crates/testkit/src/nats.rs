//! A real NATS server, whose MQTT listener keeps sessions and retained messages in JetStream.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;

use crate::port::free_port;
use crate::server::{Server, accepts, find_program, present_or_skip};
use crate::{temp_dir, wait_for};

const START_DEADLINE: Duration = Duration::from_secs(20);

/// Free ports are found by binding and closing, so another process may take one in between.
const START_ATTEMPTS: usize = 5;

fn program() -> Result<PathBuf, String> {
    find_program("nats-server").ok_or_else(|| "no nats-server in PATH; install it".to_owned())
}

/// True if `nats-server` is there; else prints `skipped: why` and returns false.
///
/// # Panics
///
/// Instead of skipping, if `MQRAFT_REQUIRE_ALL=1`.
pub fn nats_or_skip() -> bool {
    present_or_skip(program().map(drop))
}

/// A running NATS server with MQTT 3.1.1, killed on drop.
#[derive(Debug)]
pub struct Nats {
    server: Option<Server>,
    port: u16,
    /// Removed last.
    dir: TempDir,
}

impl Nats {
    /// Starts the server and returns when it accepts MQTT clients.
    ///
    /// # Panics
    ///
    /// With the server's log, if it does not come up.
    pub fn start() -> Self {
        Self::start_with("")
    }

    /// Like [`Nats::start`], with further lines in the configuration's block `mqtt`.
    pub fn start_with(settings: &str) -> Self {
        let mut last_log = String::new();
        for _ in 0..START_ATTEMPTS {
            let mut nats = Self::configure(settings);
            if nats.try_start() {
                return nats;
            }
            last_log = nats.log();
        }
        panic!("nats-server did not start; its log:\n{last_log}");
    }

    fn configure(settings: &str) -> Self {
        let dir = temp_dir();
        let port = free_port();
        // JetStream demands a name. The port for NATS's own clients is any (-1): none connects.
        let configuration = format!(
            "server_name: test\nlisten: 127.0.0.1:-1\njetstream {{ store_dir: \"{}\" }}\n\
             mqtt {{ listen: \"127.0.0.1:{port}\"\n{settings} }}\n",
            dir.path().join("jetstream").display()
        );
        fs::write(dir.path().join("nats.conf"), configuration).expect("write nats.conf");
        let server = None;
        Self { dir, port, server }
    }

    fn try_start(&mut self) -> bool {
        let log = File::create(self.dir.path().join("nats.log")).expect("create the log file");
        let mut command = Command::new(program().unwrap_or_else(|why| panic!("{why}")));
        command.arg("-c").arg(self.dir.path().join("nats.conf"));
        let server = self.server.insert(Server::start(&command, &log));
        let mut ended = false;
        let ready = wait_for(START_DEADLINE, || {
            ended = server.has_ended();
            ended || accepts(self.port)
        });
        ready && !ended
    }

    /// `mqtt://127.0.0.1:port`
    pub fn url(&self) -> String {
        format!("mqtt://127.0.0.1:{}", self.port)
    }

    /// The MQTT listener's port.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// What the server has logged since its last start.
    pub fn log(&self) -> String {
        fs::read_to_string(self.dir.path().join("nats.log")).unwrap_or_else(|why| why.to_string())
    }

    /// Shuts the broker down in good order.
    pub fn terminate(&mut self) {
        if let Some(server) = self.server.take() {
            server.end_with(crate::sys::Signal::INT);
        }
    }

    /// SIGKILL.
    pub fn kill(&mut self) {
        self.server = None;
    }

    /// Starts the server again on the same port with what it stored, killing it first if it runs.
    ///
    /// # Panics
    ///
    /// With the server's log, if it does not come up.
    pub fn restart(&mut self) {
        self.kill();
        assert!(
            self.try_start(),
            "nats-server did not restart; its log:\n{}",
            self.log()
        );
    }
}
