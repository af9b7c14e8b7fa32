//! The contact of `run` and `lock` with their cluster, through a client or through the node in this process. The client
//! of a section `[service.NAME]` goes through the node that started it.

use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use raft_over_mqtt::__private::Outage;
use raft_over_mqtt::config::Timeout;
use raft_over_mqtt::kv::Kv;
use raft_over_mqtt::{Cluster, Error, RaftNode};

use super::settings::{Settings, Wanted};
use crate::exit::{Exit, Failure};
use crate::settings::{Connection, read_key_file};

/// How long one request may take on a fast link before it is repeated.
const REQUEST: Duration = Duration::from_secs(2);

/// How many commit times it may take to get a free claim: two requests of two each, and as many for jitter.
const CLAIM_COMMITS: u32 = 8;

/// Each try to find the cluster gets more time, up to so many timeouts: TLS over a slow link may need them.
const MAX_TRIES_LONGER: u32 = 3;

/// The pause after a failed attempt.
pub(super) const AGAIN: Duration = Duration::from_secs(1);

/// A cluster that has answered.
pub(super) struct Contact {
    cluster: Mutex<Cluster>,
    /// The settings for a new client; `None` with a node.
    connection: Option<Connection>,
    key_file: Option<PathBuf>,
    /// How long getting the claim may take; `None`: no limit.
    pub(super) patience: Option<Timeout>,
    /// How much the members' clocks may drift.
    pub(super) drift_ppm: u32,
}

impl Contact {
    /// Finds the cluster through the node in this process.
    pub(super) async fn through_node(
        node: &RaftNode,
        settings: &Settings,
    ) -> Result<Contact, Failure> {
        let open = async |left| {
            node.wait_for_leader(left)
                .await
                .map(|_| node.clone().into())
        };
        tokio::select! {
            contact = Contact::find(None, settings, open) => contact,
            ended = node.stopped() => {
                ended?;
                Err(Failure::new(Exit::Stopped, "the node has stopped"))
            }
        }
    }

    /// Finds the cluster through a client.
    pub(super) async fn through_client(
        connection: &Connection,
        settings: &Settings,
    ) -> Result<Contact, Failure> {
        let open = async |left| connect(connection, settings.key_file.as_deref(), left).await;
        Contact::find(Some(connection), settings, open).await
    }

    /// Tries until the cluster answers, or the error is permanent, or the time of `lock --no-wait` is over.
    async fn find(
        connection: Option<&Connection>,
        settings: &Settings,
        open: impl AsyncFn(Duration) -> Result<Cluster, Error>,
    ) -> Result<Contact, Failure> {
        let timeout = connection.map(|connection| connection.timeout);
        let patience =
            timeout.filter(|_| matches!(settings.claim, Wanted::Lock { wait: false, .. }));
        let attempt = async |left, asked: &mut Option<Cluster>| {
            let cluster = asked.insert(open(left).await?).clone();
            let kv = match patience {
                Some(patience) if !patience.follows_link() => cluster.kv().with_timeout(left),
                _ => cluster.kv().with_timeout_or_longer(left),
            };
            Ok::<_, Error>(Contact {
                drift_ppm: kv.members().await?.settings.drift_ppm,
                patience: patience.map(|patience| fit(patience, kv.commit_time())),
                cluster: Mutex::new(cluster),
                connection: connection.cloned(),
                key_file: settings.key_file.clone(),
            })
        };
        let mut outage = Outage::default();
        let mut tries = 0;
        loop {
            let left = match (patience, timeout) {
                (Some(patience), _) => patience.left(),
                // The first try is short, so that an obstacle is logged soon. Later tries allow for a slow link.
                (None, Some(timeout)) if tries > 0 => tries.min(MAX_TRIES_LONGER) * timeout.limit(),
                (None, _) => REQUEST,
            };
            tries = u32::saturating_add(tries, 1);
            let mut asked = None;
            let error = match attempt(left, &mut asked).await {
                Ok(contact) => return Ok(contact),
                Err(error) => error,
            };
            // A search for the cause would open a session, and the node logs its own obstacles.
            asked.take_if(|_| connection.is_some_and(|connection| connection.node.is_some()));
            let failure = Failure::from(&error);
            if !error.is_transient() || patience.is_some_and(|patience| patience.left() <= AGAIN) {
                return Err(explained(failure, asked).await);
            }
            if let Some(why) = outage.tell(&failure.message) {
                let why = explained(Failure::new(failure.exit, why), asked.take())
                    .await
                    .message;
                let may_need_node = connection.is_some() && failure.exit == Exit::NoAnswer;
                let hint = match settings.claim {
                    Wanted::Election if may_need_node && !settings.is_child_of_node => {
                        "; with --node this process is also one of its nodes"
                    }
                    Wanted::Election
                        if may_need_node && connection.is_some_and(|it| it.node.is_none()) =>
                    {
                        "; this service has a session of its own, so the broker's access list must give its login a client's rights"
                    }
                    _ => "",
                };
                tracing::warn!("waiting for the cluster: {why}{hint}");
            }
            drop(asked);
            tokio::time::sleep(AGAIN).await;
        }
    }

    /// The node, or the current client.
    pub(super) fn cluster(&self) -> Cluster {
        self.cluster
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    pub(super) fn kv(&self) -> Kv {
        self.cluster().kv().with_timeout_or_longer(REQUEST)
    }

    /// Replaces the client by a new one, and returns whether it did. A client stays with the cluster that it found
    /// first, so only a new client finds a cluster that has taken that one's place. A node and its clients need
    /// no such help.
    pub(super) async fn reconnect(&self) -> bool {
        let Some(connection @ Connection { node: None, .. }) = &self.connection else {
            return false;
        };
        let limit = connection.timeout.limit();
        let Ok(new) = connect(connection, self.key_file.as_deref(), limit).await else {
            return false;
        };
        let old = {
            let mut cluster = self.cluster.lock().unwrap_or_else(PoisonError::into_inner);
            std::mem::replace(&mut *cluster, new)
        };
        // The broker may take the two clients for one.
        let _ = old.close().await;
        true
    }
}

/// Extends the time to get a claim on a slow link, unless the user has set it.
fn fit(patience: Timeout, commit_time: Duration) -> Timeout {
    let needed = CLAIM_COMMITS * commit_time;
    match patience.follows_link() && needed > patience.left() {
        true => Timeout::overall(needed),
        false => patience,
    }
}

/// Connects with the current cluster keys: they may have been rotated during an outage, or have caused it.
async fn connect(
    connection: &Connection,
    key_file: Option<&Path>,
    left: Duration,
) -> Result<Cluster, Error> {
    let mut connection = connection.clone();
    if let Some(Ok(file)) = key_file.map(read_key_file) {
        connection.keys = file.ring();
    }
    Ok(Cluster::Client(connection.client(left).await?))
}

/// Names a wrong cluster or cluster key, if that is why a client got no answer.
async fn explained(mut failure: Failure, asked: Option<Cluster>) -> Failure {
    if let (Exit::NoAnswer, Some(Cluster::Client(client))) = (failure.exit, asked)
        && let Some(cause) = client.survey().await.cause()
    {
        failure.explain(&cause);
    }
    failure
}
