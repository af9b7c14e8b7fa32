//! The node inside `mqraft node` and `mqraft run --node`: its start, its reloading of files and its shutdown.

use std::path::Path;
use std::time::Duration;

use host::interrupt::listen;
use raft_over_mqtt::error::OpenError;
use raft_over_mqtt::{Error, ErrorKind, Mqtt, RaftNode, Role};
use tokio::signal::unix::{Signal, SignalKind};

use crate::exit::Failure;
#[cfg(feature = "http")]
use crate::http;
use crate::key_file::FollowedKeyFile;
use crate::settings::{NodeSettings, unlisted};
use crate::systemd;

/// A broker that does not take the farewell must not hold up the end.
const FAREWELL: Duration = Duration::from_secs(2);

/// How long a leader waits for the tasks that act on its lead to stop; what it takes beside to hand
/// over, or to give it up, are two election timeouts.
const RELINQUISH: Duration = Duration::from_secs(10);

/// On a slow link or disk each of the two may take so many commits, which is more than the node's own limits allow.
const STOP_COMMITS: u32 = 20;

/// An election timeout that was not given.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(1);

/// A node in this process, which reads its files again on SIGHUP.
pub struct Running {
    /// The node's handle.
    pub node: RaftNode,
    id: String,
    #[cfg(feature = "http")]
    _http: Option<http::Server>,
    /// How long the end may take while the node leads.
    hand_over: Duration,
}

impl Running {
    /// Starts the node, and its HTTP server if one is configured.
    pub async fn start(settings: NodeSettings, witness: bool) -> Result<Running, Failure> {
        let data_dir = settings.data_dir.display().to_string();
        let reload = Reload::new(&settings)?;
        let hand_over = RELINQUISH + 2 * settings.election_timeout.unwrap_or(ELECTION_TIMEOUT);
        let id = settings.id.clone();
        tracing::info!(
            node = id,
            "starting mqraft {}, data directory {data_dir}",
            env!("CARGO_PKG_VERSION")
        );
        // Later the list has no effect.
        if raft_over_mqtt::__private::is_unused_data_dir(&settings.data_dir)
            && let Some(doubt) = unlisted(&id, &settings.voters)
        {
            tracing::warn!(node = id, "{doubt}");
        }
        #[cfg(feature = "http")]
        let http = http::ForNode::of(&settings)?;
        let mut builder = settings.builder;
        if witness {
            builder = builder.witness();
        }
        let started = builder.start().await;
        let node = started.map_err(|error| in_data_dir(&data_dir, &error))?;
        if let Some(reload) = reload {
            tokio::spawn(reload.run(node.clone()));
        }
        #[cfg(feature = "http")]
        let http = http.map(|http| http.open(&node, &id)).transpose()?;
        Ok(Running {
            node,
            #[cfg(feature = "http")]
            _http: http,
            id,
            hand_over,
        })
    }

    /// Ends the node in good order; `why` goes to the log. One that has stopped by itself has said why.
    pub async fn end(&self, why: &str) -> Result<(), Failure> {
        tokio::select! {
            biased;
            stopped = self.node.stopped() => return Ok(stopped?),
            () = std::future::ready(()) => {}
        }
        systemd::stopping();
        tracing::info!(node = self.id, "shutting down: {why}");
        end(&self.node, self.hand_over).await?;
        tracing::info!(node = self.id, "stopped");
        Ok(())
    }
}

/// The store names its files without the directory, and an operator may have several nodes.
fn in_data_dir(data_dir: &str, error: &Error) -> Failure {
    let mut failure = Failure::from(error);
    let names_directory = match error.root_cause() {
        Error::Open(OpenError::Locked { .. } | OpenError::ForeignDirectory { .. }) => true,
        Error::Open(OpenError::Unreadable { file, .. }) => Path::new(file).starts_with(data_dir),
        _ => false,
    };
    if error.root_cause().kind() == ErrorKind::DataDir && !names_directory {
        failure.message = format!("data directory {data_dir}: {}", failure.message);
    }
    failure
}

/// Ends the node; before, a leader has until then to hand the lead over.
async fn end(node: &RaftNode, hand_over: Duration) -> Result<(), Failure> {
    let mut status = node.watch_status();
    let handed_over = status.wait_for(|status| status.role != Some(Role::Leader));
    let patience = async {
        tokio::select! {
        _ = handed_over => {}
        () = wait_or_longer(node, hand_over) => {}
        }
        wait_or_longer(node, FAREWELL).await;
        // The broker's machine waits for its peer's shutdown first, and only then passes its vote on.
        let is_system_stopping =
            || tokio::task::spawn_blocking(raft_over_mqtt::__private::is_system_stopping);
        if node.status().pair.is_some() && is_system_stopping().await.unwrap_or(false) {
            wait_or_longer(node, hand_over).await;
        }
    };
    tokio::select! {
        ended = node.shutdown() => Ok(ended?),
        // The others hear the will instead, and the disk is safe at any moment.
        () = patience => Ok(()),
    }
}

/// Waits for `least`, or longer if the node finds meanwhile that its link or disk is slow.
async fn wait_or_longer(node: &RaftNode, least: Duration) {
    let started = tokio::time::Instant::now();
    let limit = || least.max(STOP_COMMITS * node.kv().commit_time());
    while started.elapsed() < limit() {
        tokio::time::sleep_until(started + limit()).await;
    }
}

/// Whether there is anything to read again on SIGHUP.
pub fn reads_files(settings: &NodeSettings) -> bool {
    let has_tokens = settings
        .http
        .as_ref()
        .is_some_and(|http| http.has_token_files());
    settings.key_file.is_some() || settings.connection.mqtt.has_files() || has_tokens
}

/// Reads files again on SIGHUP, and the key file also by itself. Without any file SIGHUP ends the process, as
/// it does with any that knows nothing of it.
struct Reload {
    hangup: Signal,
    key_file: Option<FollowedKeyFile>,
    mqtt: Mqtt,
}

impl Reload {
    fn new(settings: &NodeSettings) -> Result<Option<Reload>, Failure> {
        if !reads_files(settings) {
            return Ok(None);
        }
        Ok(Some(Reload {
            hangup: listen(SignalKind::hangup())?,
            key_file: settings.key_file.clone().map(FollowedKeyFile::new),
            mqtt: settings.connection.mqtt.clone(),
        }))
    }

    async fn run(mut self, node: RaftNode) {
        let set = async |keys| node.set_keys(keys).await;
        loop {
            let is_due = async {
                match &mut self.key_file {
                    Some(file) => file.is_due().await,
                    None => std::future::pending().await,
                }
            };
            let told = tokio::select! {
                signal = self.hangup.recv() => match signal {
                    Some(()) => true,
                    None => return,
                },
                () = is_due => false,
            };
            if told {
                self.check_files();
            }
            match &mut self.key_file {
                Some(file) if told => file.look_now(set).await,
                Some(file) => file.look(set).await,
                None => {}
            }
        }
    }

    /// The session stays up: what the files hold is used when it is next connected.
    fn check_files(&self) {
        if !self.mqtt.has_files() {
            return;
        }
        match self.mqtt.check_files() {
            Ok(()) => {
                tracing::info!("certificates and password reloaded, for the next connection")
            }
            Err(error) => tracing::error!(
                "certificates or password not reloaded, the old ones stay in use: {error}"
            ),
        }
    }
}
