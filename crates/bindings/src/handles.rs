//! The nodes, clients, watches, claims and sessions of one engine, by the numbers that requests name them with.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use integrations::JsonApi;
use raft_over_mqtt::__private::{Watchdog, new_watchdog, watchdog_of};
use raft_over_mqtt::kv::{Kv, Watch};
use raft_over_mqtt::messaging::{Messaging, Subscription};
use raft_over_mqtt::{Cluster, Error, Leadership};

use crate::candidate::Entrant;
use crate::claim::Claim;
use crate::closing::{Closing, Notice};
use crate::failure::Failure;
use crate::lock;
use crate::messaging::Consumer;
use crate::node::Node;
use crate::request::Fence;
use crate::session::ClassicClient;
use crate::silence::Silence;
use crate::stall::Stall;

/// The way to a cluster through a node or a client, and its end.
pub(crate) struct Access {
    api: Arc<JsonApi>,
    closing: Closing,
    silence: Silence,
    stall: Stall,
    /// Watches the work under its locks and elections.
    watchdog: Watchdog,
}

impl Access {
    pub(crate) fn watchdog(&self) -> (Watchdog, Stall) {
        (self.watchdog.clone(), self.stall.clone())
    }

    /// Returns the watchdogs of all its work.
    pub(crate) fn watchdogs(&self) -> impl Iterator<Item = Watchdog> + use<> {
        let of_lead = match self.api.cluster() {
            Cluster::Node(node) => Some(watchdog_of(node)),
            _ => None,
        };
        of_lead.into_iter().chain([self.watchdog.clone()])
    }

    pub(crate) fn is_client(&self) -> bool {
        matches!(self.api.cluster(), Cluster::Client(_))
    }

    pub(crate) fn messaging(&self) -> Messaging {
        self.api.cluster().messaging()
    }

    /// Adds the cause to the outcome of a request that got no answer.
    pub(crate) async fn explain<T>(&self, done: Result<T, Failure>) -> Result<T, Failure> {
        match done {
            Ok(answer) => {
                self.silence.on_answer();
                Ok(answer)
            }
            Err(failure) => {
                Err(Box::pin(failure.of_silence(self.api.cluster(), &self.silence)).await)
            }
        }
    }
}

#[derive(Clone)]
pub(crate) enum Handle {
    /// A client, or a node with its events.
    Cluster(Arc<Access>, Option<Arc<Node>>),
    /// A watch, and the number of its node or client.
    Watch(Arc<tokio::sync::Mutex<Watch>>, u64),
    /// Taken out when it is released.
    Claim(Arc<Mutex<Option<Claim>>>),
    Candidate(Entrant),
    Session(Arc<ClassicClient>),
    Subscription(Arc<tokio::sync::Mutex<Subscription>>),
    Consumer(Arc<Consumer>),
    Worker(Arc<raft_over_mqtt::__private::Worker>),
}

impl Handle {
    pub(crate) fn cluster(
        cluster: impl Into<Cluster>,
        node: Option<Node>,
        stall: Stall,
        stall_timeout: Option<Duration>,
    ) -> Handle {
        let cluster: Cluster = cluster.into();
        let access = Access {
            watchdog: new_watchdog(&cluster.kv().with_stall_timeout(stall_timeout)),
            api: Arc::new(JsonApi::new(cluster)),
            closing: Closing::default(),
            silence: Silence::default(),
            stall,
        };
        Handle::Cluster(Arc::new(access), node.map(Arc::new))
    }

    pub(crate) async fn end(self) -> Result<(), Failure> {
        match self {
            Handle::Cluster(access, _) => {
                let cluster = access.api.cluster().clone();
                access.closing.give_up(cluster.kv(), &access.watchdog).await;
                match cluster.close().await {
                    Ok(()) | Err(Error::Ended(_)) => {}
                    Err(error) => return Err(error.into()),
                }
            }
            Handle::Session(session) => session.end().await,
            Handle::Claim(claim) => {
                let claim = lock(&claim).take();
                if let Some(claim) = claim {
                    claim.release().await?;
                }
            }
            Handle::Consumer(consumer) => consumer.end().await,
            Handle::Worker(worker) => worker.finish(false),
            Handle::Watch(..) | Handle::Candidate(_) | Handle::Subscription(_) => {}
        }
        Ok(())
    }
}

#[derive(Default)]
pub(crate) struct Handles(pub(crate) Mutex<HashMap<u64, Handle>>);

impl Handles {
    pub(crate) fn get(&self, number: u64) -> Option<Handle> {
        lock(&self.0).get(&number).cloned()
    }

    pub(crate) fn remove(&self, number: u64) -> Option<Handle> {
        lock(&self.0).remove(&number)
    }

    pub(crate) fn access(&self, number: u64) -> Result<Arc<Access>, Failure> {
        match self.get(number) {
            Some(Handle::Cluster(access, _)) => Ok(access),
            _ => Err(Failure::closed("the node or client")),
        }
    }

    pub(crate) fn api(&self, number: u64) -> Result<Arc<JsonApi>, Failure> {
        Ok(Arc::clone(&self.access(number)?.api))
    }

    /// The notice of the end of this node or client.
    pub(crate) fn notice(&self, number: u64) -> Result<Notice, Failure> {
        Ok(self.access(number)?.closing.notice())
    }

    pub(crate) fn stall(&self, number: u64) -> Result<Stall, Failure> {
        Ok(self.access(number)?.stall.clone())
    }

    /// The node of this number, or of the watch of this number.
    pub(crate) fn node(&self, number: u64) -> Result<Arc<Node>, Failure> {
        match self.get(number) {
            Some(Handle::Cluster(_, Some(node))) => Ok(node),
            Some(Handle::Watch(_, owner)) => self.node(owner),
            _ => Err(Failure::closed("the node")),
        }
    }

    /// The keys of a leadership or of a running handler.
    pub(crate) fn fenced(&self, fence: Fence) -> Result<Kv, Failure> {
        let Some(delivery) = fence.delivery else {
            return self.of_leadership(fence.on, Leadership::kv);
        };
        let out = self.consumer(fence.on).ok().map(|it| it.output(delivery));
        Ok(out.and_then(Result::ok).ok_or_else(ended)?.kv())
    }

    /// Calls `get` with the leadership of this claim or consumer, unless that has been released.
    pub(crate) fn of_leadership<T>(
        &self,
        number: u64,
        get: fn(&Leadership) -> T,
    ) -> Result<T, Failure> {
        let found = match self.get(number) {
            Some(Handle::Claim(claim)) => {
                lock(&claim).as_ref().and_then(|it| it.of_leadership(get))
            }
            Some(Handle::Consumer(consumer)) => consumer.leadership().map(|it| get(&it)),
            _ => None,
        };
        found.ok_or_else(ended)
    }

    pub(crate) fn entrant(&self, number: u64) -> Result<Entrant, Failure> {
        match self.get(number) {
            Some(Handle::Candidate(entrant)) => Ok(entrant),
            _ => Err(Failure::closed("the candidate")),
        }
    }

    pub(crate) fn consumer(&self, number: u64) -> Result<Arc<Consumer>, Failure> {
        match self.get(number) {
            Some(Handle::Consumer(consumer)) => Ok(consumer),
            _ => Err(Failure::closed("the consumer")),
        }
    }

    pub(crate) fn session(&self, number: u64) -> Result<Arc<ClassicClient>, Failure> {
        match self.get(number) {
            Some(Handle::Session(session)) => Ok(session),
            _ => Err(Failure::closed("the session")),
        }
    }
}

fn ended() -> Failure {
    let why = "the write or publish was refused, because the leadership or handler that it belongs to has ended";
    Failure::new("LEASE_ENDED", why)
}
