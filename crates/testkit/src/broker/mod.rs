//! A broker as a process that tests can kill, pause and restart.
//!
//! It is Mosquitto where that is installed, and otherwise the embedded broker in the program `test-broker`.
//! `MQRAFT_TEST_BROKER=embedded` chooses the latter for every test that can run on it.

mod embedded;
mod mosquitto;

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tempfile::TempDir;

use crate::port::free_port;
use crate::server::accepts;
use crate::sys::{self, Signal};
use crate::wait::wait_for;
use crate::{Certificates, KeyPair, skip, temp_dir};

pub use mosquitto::{mosquitto_or_skip, persistence_plugin};

/// How long a broker may take from its start to its first accepted connection.
const START_DEADLINE: Duration = Duration::from_secs(10);

/// Free ports are found by binding and closing, so another process may take one in between.
const START_ATTEMPTS: usize = 5;

/// What a broker shall listen on and how it shall behave. The default is a plain listener and
/// the broker's own defaults.
///
/// A test that uses an option which needs Mosquitto begins with [`require_mosquitto!`](crate::require_mosquitto).
#[derive(Debug, Default)]
pub struct Builder {
    tls: Option<TlsListener>,
    websockets: bool,
    websockets_tls: bool,
    passwords: Vec<(String, String)>,
    acl: Option<String>,
    nodelay: bool,
    persistence: bool,
    /// The other broker's port, and the bridge's client id there.
    bridges: Vec<(u16, String)>,
    lines: Vec<String>,
}

#[derive(Debug)]
struct TlsListener {
    ca: PathBuf,
    server: KeyPair,
    require_certificate: bool,
}

impl Builder {
    /// Adds a TLS listener with the good server certificate; clients need no certificate.
    #[must_use]
    pub fn tls(self, certificates: &Certificates) -> Self {
        let server = certificates.server.clone();
        self.tls_with(certificates, server, false)
    }

    /// Adds a TLS listener that admits only clients with a certificate of the same authority.
    #[must_use]
    pub fn mutual_tls(self, certificates: &Certificates) -> Self {
        let server = certificates.server.clone();
        self.tls_with(certificates, server, true)
    }

    /// Adds a TLS listener that shows `server`, for instance the one for another host.
    #[must_use]
    pub fn tls_with(
        mut self,
        certificates: &Certificates,
        server: KeyPair,
        require_certificate: bool,
    ) -> Self {
        self.tls = Some(TlsListener {
            ca: certificates.ca.clone(),
            server,
            require_certificate,
        });
        self
    }

    /// Adds a WebSocket listener. Needs Mosquitto.
    #[must_use]
    pub fn websockets(mut self) -> Self {
        self.websockets = true;
        self
    }

    /// Adds a WebSocket listener over TLS, with the certificates of the TLS listener, which must
    /// be configured too. Needs Mosquitto.
    #[must_use]
    pub fn websockets_tls(mut self) -> Self {
        self.websockets_tls = true;
        self
    }

    /// Admits this user; anonymous clients are refused from the first one on.
    #[must_use]
    pub fn user(mut self, name: &str, password: &str) -> Self {
        self.passwords.push((name.to_owned(), password.to_owned()));
        self
    }

    /// The text of the `acl_file`. Needs Mosquitto.
    #[must_use]
    pub fn acl(mut self, text: &str) -> Self {
        self.acl = Some(text.to_owned());
        self
    }

    /// Whether Mosquitto turns Nagle's algorithm off. Default: no. The embedded broker always does.
    #[must_use]
    pub fn nodelay(mut self, on: bool) -> Self {
        self.nodelay = on;
        self
    }

    /// Whether Mosquitto keeps retained messages through [`Broker::terminate`] and a restart. Default: no. The embedded
    /// broker never does.
    #[must_use]
    pub fn persistence(mut self, on: bool) -> Self {
        self.persistence = on;
        self
    }

    /// Adds a line to `mosquitto.conf` as it stands. Needs Mosquitto.
    #[must_use]
    pub fn line(mut self, line: &str) -> Self {
        self.lines.push(line.to_owned());
        self
    }

    /// Makes the broker a bridge: whatever `other` and those bridged already publish reaches each of
    /// them, as soon as this one has started and until it ends.
    #[must_use]
    pub fn bridge(mut self, other: &Broker) -> Self {
        // Two bridges with one client id would take each other's session.
        static COUNT: AtomicUsize = AtomicUsize::new(0);
        let name = format!("bridge-{}", COUNT.fetch_add(1, Ordering::Relaxed));
        self.bridges.push((other.port(), name));
        self
    }

    /// Starts the broker and returns when each of its listeners accepts.
    ///
    /// # Panics
    ///
    /// With the broker's log, if it does not come up.
    pub fn start(self) -> Broker {
        let mut last_log = String::new();
        for _ in 0..START_ATTEMPTS {
            let mut broker = self.configure();
            if broker.try_start() {
                return broker;
            }
            last_log = broker.log();
        }
        panic!("the broker did not start; its log:\n{last_log}");
    }

    fn configure(&self) -> Broker {
        let dir = temp_dir();
        let ports = Ports {
            plain: free_port(),
            tls: self.tls.as_ref().map(|_| free_port()),
            ws: self.websockets.then(free_port),
            wss: self.websockets_tls.then(free_port),
        };
        let command = match self.needs_mosquitto() || prefers_mosquitto() {
            true => mosquitto::command(
                dir.path(),
                &self.mosquitto_configuration(dir.path(), &ports),
            ),
            false => embedded::command(self, &ports),
        };
        Broker {
            dir,
            ports,
            command,
            child: None,
        }
    }

    fn needs_mosquitto(&self) -> bool {
        self.websockets || self.websockets_tls || self.acl.is_some() || !self.lines.is_empty()
    }
}

/// Whether tests that can run on either broker use Mosquitto. Where nothing may be skipped, a missing one is an error.
fn prefers_mosquitto() -> bool {
    match std::env::var_os("MQRAFT_TEST_BROKER") {
        None => mosquitto::is_installed() || skip::is_forbidden(),
        Some(name) if name == "embedded" => false,
        Some(name) => panic!("MQRAFT_TEST_BROKER={name:?}: set it to `embedded`, or unset it"),
    }
}

#[derive(Debug)]
struct Ports {
    plain: u16,
    tls: Option<u16>,
    ws: Option<u16>,
    wss: Option<u16>,
}

impl Ports {
    fn all(&self) -> impl Iterator<Item = u16> {
        [Some(self.plain), self.tls, self.ws, self.wss]
            .into_iter()
            .flatten()
    }
}

/// A running broker, killed on drop.
#[derive(Debug)]
pub struct Broker {
    dir: TempDir,
    ports: Ports,
    command: Command,
    child: Option<Child>,
}

impl Broker {
    /// Describes a broker to start.
    pub fn builder() -> Builder {
        Builder::default()
    }

    /// Starts a plain broker with its defaults.
    pub fn start() -> Self {
        Self::builder().start()
    }

    /// Starts Mosquitto with this `mosquitto.conf`, whose only listener is at `port`.
    ///
    /// # Panics
    ///
    /// With the broker's log, if it does not come up.
    pub fn mosquitto(port: u16, configuration: &str) -> Self {
        let dir = temp_dir();
        let command = mosquitto::command(dir.path(), configuration);
        let ports = Ports {
            plain: port,
            tls: None,
            ws: None,
            wss: None,
        };
        let mut broker = Self {
            dir,
            ports,
            command,
            child: None,
        };
        assert!(
            broker.try_start(),
            "the broker did not start; its log:\n{}",
            broker.log()
        );
        broker
    }

    /// `mqtt://127.0.0.1:port`
    pub fn url(&self) -> String {
        format!("mqtt://127.0.0.1:{}", self.ports.plain)
    }

    /// `mqtts://localhost:port`; panics without a TLS listener.
    pub fn tls_url(&self) -> String {
        format!(
            "mqtts://localhost:{}",
            self.ports.tls.expect("a TLS listener")
        )
    }

    /// `ws://127.0.0.1:port/mqtt`; panics without a WebSocket listener.
    pub fn ws_url(&self) -> String {
        format!(
            "ws://127.0.0.1:{}/mqtt",
            self.ports.ws.expect("a WebSocket listener")
        )
    }

    /// `wss://localhost:port/mqtt`; panics without a WebSocket listener over TLS.
    pub fn wss_url(&self) -> String {
        format!(
            "wss://localhost:{}/mqtt",
            self.ports.wss.expect("a WebSocket listener over TLS")
        )
    }

    /// The plain listener's port.
    pub fn port(&self) -> u16 {
        self.ports.plain
    }

    /// The process id; panics after [`Broker::kill`].
    pub fn pid(&self) -> u32 {
        self.child.as_ref().expect("a running broker").id()
    }

    /// What the broker has logged so far, since its last start. Both brokers log new clients, subscriptions and
    /// received messages in the same words.
    pub fn log(&self) -> String {
        fs::read(self.log_path()).map_or_else(
            |error| error.to_string(),
            |bytes| String::from_utf8_lossy(&bytes).into_owned(),
        )
    }

    /// SIGKILL: the broker closes its sockets and forgets what it did not persist.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    /// SIGTERM: the broker saves retained messages if it has persistence, then ends.
    pub fn terminate(&mut self) {
        if let Some(mut child) = self.child.take() {
            sys::end(&mut child, Signal::TERM);
            let ended = wait_for(START_DEADLINE, || matches!(child.try_wait(), Ok(Some(_))));
            if !ended {
                let _ = child.kill();
            }
            let _ = child.wait();
        }
    }

    /// Starts the broker again on the same ports, killing it first if it runs.
    ///
    /// # Panics
    ///
    /// With the broker's log, if it does not come up.
    pub fn restart(&mut self) {
        self.kill();
        for _ in 0..START_ATTEMPTS {
            if self.try_start() {
                return;
            }
        }
        panic!("the broker did not restart; its log:\n{}", self.log());
    }

    /// SIGSTOP: the sockets stay open and nothing answers.
    #[cfg(unix)]
    pub fn stop_signal(&self) {
        sys::signal(self.child.as_ref().expect("a running broker"), Signal::STOP);
    }

    /// SIGCONT: undoes [`Broker::stop_signal`].
    #[cfg(unix)]
    pub fn cont(&self) {
        sys::signal(self.child.as_ref().expect("a running broker"), Signal::CONT);
    }

    fn try_start(&mut self) -> bool {
        let log = File::create(self.log_path()).expect("create the log file");
        // `test-broker` ends with its standard input, and so with the test.
        let child = self
            .command
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .expect("start the broker");
        let child = self.child.insert(child);
        let mut exited = false;
        let ports = &self.ports;
        let ready = wait_for(START_DEADLINE, || {
            exited = matches!(child.try_wait(), Ok(Some(_)));
            exited || ports.all().all(accepts)
        });
        if ready && !exited {
            return true;
        }
        self.kill();
        false
    }

    fn log_path(&self) -> PathBuf {
        self.dir.path().join("broker.log")
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        self.kill();
    }
}
