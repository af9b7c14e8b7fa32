//! The context of a command: the output format, its settings, and a client of the cluster.

use std::cell::OnceCell;
use std::path::PathBuf;
use std::time::Duration;

use daemon::exit::{Exit, Failure};
use daemon::settings::{self, Connection, ConnectionArgs, Layer, Reader};
use raft_over_mqtt::Client;
use raft_over_mqtt::admin::{ClusterFacts, NodeStatus, Voters};
use raft_over_mqtt::config::Timeout;
use raft_over_mqtt::error::DisconnectReason;
use raft_over_mqtt::kv::Kv;

use crate::output::Format;
use crate::status::statuses::{STATUS_WAIT, ask_all};

/// How many commit times a command takes to connect, to be admitted and to have its answer.
const COMMAND_COMMITS: u32 = 5;

/// A shorter commit time may be a busy moment of this machine.
const SLOW_COMMIT: Duration = Duration::from_millis(400);

pub(crate) struct Context {
    pub(crate) format: Format,
    /// The file of `--config`.
    pub(crate) config: Option<PathBuf>,
    /// The filter of `--log`.
    pub(crate) log: Option<String>,
    connected: OnceCell<Connected>,
}

/// The client of a command.
struct Connected {
    client: Client,
    connection: Connection,
    /// As measured while connecting.
    commit_time: Duration,
}

impl Context {
    pub(crate) fn new(format: Format, config: Option<PathBuf>, log: Option<String>) -> Context {
        let connected = OnceCell::new();
        Context {
            format,
            config,
            log,
            connected,
        }
    }

    /// Merges the flags with the environment and the file.
    pub(crate) fn settings(&self, flags: Layer, reader: Reader) -> Result<Layer, Failure> {
        settings::read(flags, self.config.clone(), reader)
    }

    /// Connects to the cluster that the merged settings name. [`Context::finish`] closes the client.
    pub(crate) async fn connect(&self, layer: &Layer) -> Result<Client, Failure> {
        if let Err(foreign) = daemon::hardware::check(layer.file.as_deref()) {
            tracing::error!("{}", foreign.message);
        }
        let connection = Connection::resolve(layer)?;
        let client = connection.client(connection.timeout).await?;
        self.connected.get_or_init(|| Connected {
            commit_time: client.kv().commit_time(),
            client: client.clone(),
            connection,
        });
        Ok(client)
    }

    /// Reads the settings and connects. `--timeout` starts again after the first answer.
    pub(crate) async fn client(&self, flags: ConnectionArgs) -> Result<Client, Failure> {
        self.connect(&self.settings(flags.layer(), Reader::Client)?)
            .await
    }

    /// As [`Context::client`], for the replicated state alone.
    pub(crate) async fn kv(&self, flags: ConnectionArgs) -> Result<Kv, Failure> {
        Ok(self.client(flags).await?.kv())
    }

    /// Closes the client. If an answer is missing, adds the likely cause to the failure.
    pub(crate) async fn finish(self, done: Result<(), Failure>) -> Result<(), Failure> {
        let Some(Connected {
            client,
            connection,
            commit_time,
        }) = self.connected.into_inner()
        else {
            return done;
        };
        let (not_formed, disconnect) = (client.not_formed(), client.last_disconnect());
        let is_unreachable = !client.is_connected()
            && matches!(disconnect, Some(DisconnectReason::Unreachable { .. }));
        client.clone().close().await;
        let Err(mut failure) = done else { return done };
        let is_unanswered = failure.exit == Exit::NoAnswer;
        if is_unanswered && let Some(why) = ClusterFacts::why_not_formed(&not_formed) {
            failure.message = why;
        }
        if let (Exit::NoAnswer | Exit::OutcomeUnknown, Some(reason)) = (failure.exit, disconnect) {
            failure.message += &format!("; the session with the broker had ended: {reason}");
        }
        if is_unanswered {
            match too_short(connection.timeout, commit_time) {
                Some(advice) => failure.message += &advice,
                // The message already names the cause, and a new client would only wait for the broker again.
                None if is_unreachable => {}
                None => find_cause(&mut failure, &client, &connection).await,
            }
        }
        Err(failure)
    }
}

/// Advice for a timeout that the user has set too short for the link.
fn too_short(timeout: Timeout, commit_time: Duration) -> Option<String> {
    let (set, least) = (timeout.limit(), COMMAND_COMMITS * commit_time);
    let (round_trip, enough) = (commit_time.as_millis() / 2, (2 * least).as_secs() + 1);
    let advice = format!(
        "; --timeout {set:?} is too short for a round trip of {round_trip} ms to the broker, {enough}s would do"
    );
    (commit_time >= SLOW_COMMIT && !timeout.follows_link() && set < least).then_some(advice)
}

/// Adds the problem that a member without a leader reports. If a majority is offline, that replaces the message.
fn add_problem(message: &mut String, statuses: &[NodeStatus]) {
    let leaderless = |status: &&NodeStatus| status.leader.is_none() && !status.voters.is_empty();
    let mut members = statuses.iter().filter(leaderless);
    let Some(problem) = members.find_map(|status| status.trouble.as_ref()) else {
        return;
    };
    let voters = Voters::of(statuses.iter());
    *message = match 2 * voters.absent.len() >= voters.all.len() {
        true => problem.clone(),
        false => format!("{message}; {problem}"),
    };
}

/// Adds to a failure why no answer came: from the statuses that the broker retains, or else from the nodes.
async fn find_cause(failure: &mut Failure, closed: &Client, connection: &Connection) {
    // The command's own time is over, and nodes that are online answer within a moment.
    let moment = Timeout::overall(2 * STATUS_WAIT);
    let timeout = match connection.timeout.follows_link() {
        true => moment.or_longer(),
        false => moment,
    };
    match closed.survey().await.cause() {
        Some(cause) => failure.explain(&cause),
        None => add_problem(&mut failure.message, &ask_again(connection, timeout).await),
    }
}

/// The statuses of the nodes that answer a new client at once.
async fn ask_again(connection: &Connection, timeout: Timeout) -> Vec<NodeStatus> {
    let Ok(client) = connection.client(timeout).await else {
        return Vec::new();
    };
    let statuses = ask_all(&client).await;
    client.close().await;
    statuses.unwrap_or_default()
}
