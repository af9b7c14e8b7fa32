//! A real RabbitMQ with its MQTT plugin, and the port mapper that Erlang wants beside it.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;

use crate::port::free_port;
use crate::server::{Server, accepts, find_program, present_or_skip};
use crate::{temp_dir, wait_for};

/// Three seconds on an idle machine; several start at once on a busy one.
const START_DEADLINE: Duration = Duration::from_secs(90);

/// Free ports are found by binding and closing, so another process may take one in between.
const START_ATTEMPTS: usize = 3;

/// Where Debian has RabbitMQ. Its `rabbitmq-server` in `PATH` is no use here: it runs as another user, which
/// cannot read the test's directory.
const DEBIAN: &str = "/usr/lib/rabbitmq";

/// The `rabbitmq-server` in `PATH`, of whatever version, or what Debian's would start.
fn program() -> Result<PathBuf, String> {
    find_program("epmd").ok_or("no epmd in PATH; install rabbitmq-server")?;
    let in_path = find_program("rabbitmq-server");
    let is_debians = |path: &PathBuf| fs::canonicalize(path).is_ok_and(|at| at.starts_with(DEBIAN));
    if let Some(other) = in_path.filter(|path| !is_debians(path)) {
        return Ok(other);
    }
    let versions = fs::read_dir(Path::new(DEBIAN).join("lib"));
    let versions = versions.into_iter().flatten().flatten();
    versions
        .map(|version| version.path().join("sbin/rabbitmq-server"))
        .find(|path| path.is_file())
        .ok_or_else(|| format!("no rabbitmq-server in PATH or below {DEBIAN}; install it"))
}

/// True if RabbitMQ is there; else prints `skipped: why` and returns false.
///
/// # Panics
///
/// Instead of skipping, if `MQRAFT_REQUIRE_ALL=1`.
pub fn rabbitmq_or_skip() -> bool {
    present_or_skip(program().map(drop))
}

/// A running RabbitMQ with MQTT 3.1.1, killed on drop.
#[derive(Debug)]
pub struct RabbitMq {
    /// Ended before the port mapper: Erlang starts one of its own, for good, where it finds none.
    broker: Option<Server>,
    port_mapper: Option<Server>,
    ports: Ports,
    /// Removed last.
    dir: TempDir,
}

#[derive(Debug)]
struct Ports {
    mqtt: u16,
    amqp: u16,
    port_mapper: u16,
    distribution: u16,
}

impl RabbitMq {
    /// Starts the broker and returns when it accepts MQTT clients.
    ///
    /// # Panics
    ///
    /// With the broker's log, if it does not come up.
    pub fn start() -> Self {
        let mut last_log = String::new();
        for _ in 0..START_ATTEMPTS {
            let mut broker = Self::configure();
            if broker.try_start() {
                return broker;
            }
            last_log = broker.log();
        }
        panic!("RabbitMQ did not start; its log:\n{last_log}");
    }

    fn configure() -> Self {
        let dir = temp_dir();
        let ports = Ports {
            mqtt: free_port(),
            amqp: free_port(),
            port_mapper: free_port(),
            distribution: free_port(),
        };
        let configuration = format!(
            "listeners.tcp.default = 127.0.0.1:{}\nmqtt.listeners.tcp.default = 127.0.0.1:{}\n\
             mqtt.allow_anonymous = true\nlog.file = false\nlog.console = true\n\
             log.console.level = info\n",
            ports.amqp, ports.mqtt
        );
        let write = |name: &str, text: &str| {
            fs::write(dir.path().join(name), text).expect("write RabbitMQ's configuration");
        };
        write("rabbitmq.conf", &configuration);
        write("plugins", "[rabbitmq_mqtt].\n");
        Self {
            dir,
            ports,
            broker: None,
            port_mapper: None,
        }
    }

    fn try_start(&mut self) -> bool {
        let log = File::create(self.log_path()).expect("create the log file");
        let mapper = self.ports.port_mapper;
        let mut command = Command::new("epmd");
        command.args(["-address", "127.0.0.1", "-port", &mapper.to_string()]);
        let server = self.port_mapper.insert(Server::start(&command, &log));
        if !comes_up(server, mapper) {
            return false;
        }
        let command = self.command(&program().unwrap_or_else(|why| panic!("{why}")));
        let server = self.broker.insert(Server::start(&command, &log));
        comes_up(server, self.ports.mqtt)
    }

    fn command(&self, program: &Path) -> Command {
        let dir = self.dir.path();
        let mut command = Command::new(program);
        command
            // Erlang keeps the secret of its distribution in the home directory.
            .env("HOME", dir)
            .env("ERL_EPMD_ADDRESS", "127.0.0.1")
            .env("ERL_EPMD_PORT", self.ports.port_mapper.to_string())
            .env("RABBITMQ_NODENAME", "test@localhost")
            .env("RABBITMQ_DIST_PORT", self.ports.distribution.to_string())
            .env("RABBITMQ_MNESIA_BASE", dir.join("mnesia"))
            .env("RABBITMQ_LOG_BASE", dir.join("log"))
            .env("RABBITMQ_CONFIG_FILE", dir.join("rabbitmq.conf"))
            .env("RABBITMQ_ENABLED_PLUGINS_FILE", dir.join("plugins"))
            // Else the machine's own /etc/rabbitmq would have a say.
            .env("RABBITMQ_CONF_ENV_FILE", "/dev/null")
            // The script becomes the broker, instead of staying beside it.
            .env("RUNNING_UNDER_SYSTEMD", "true")
            .env(
                "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS",
                "-kernel inet_dist_use_interface {127,0,0,1} +S 2:2",
            );
        command
    }

    /// `mqtt://127.0.0.1:port`
    pub fn url(&self) -> String {
        format!("mqtt://127.0.0.1:{}", self.ports.mqtt)
    }

    /// The MQTT listener's port.
    pub fn port(&self) -> u16 {
        self.ports.mqtt
    }

    /// What the broker has logged since its last start.
    pub fn log(&self) -> String {
        fs::read_to_string(self.log_path()).unwrap_or_else(|why| why.to_string())
    }

    /// Shuts the broker down in good order.
    pub fn terminate(&mut self) {
        if let Some(server) = self.broker.take() {
            server.end_with(crate::sys::Signal::TERM);
        }
    }

    /// SIGKILL.
    pub fn kill(&mut self) {
        self.broker = None;
        self.port_mapper = None;
    }

    /// Starts the broker again on the same port with what it stored, killing it first if it runs.
    ///
    /// # Panics
    ///
    /// With the broker's log, if it does not come up.
    pub fn restart(&mut self) {
        self.kill();
        assert!(
            self.try_start(),
            "RabbitMQ did not restart; its log:\n{}",
            self.log()
        );
    }

    fn log_path(&self) -> PathBuf {
        self.dir.path().join("rabbitmq.log")
    }
}

fn comes_up(server: &mut Server, port: u16) -> bool {
    let mut ended = false;
    let answered = wait_for(START_DEADLINE, || {
        ended = server.has_ended();
        ended || accepts(port)
    });
    answered && !ended
}
