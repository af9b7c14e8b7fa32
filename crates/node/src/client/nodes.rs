//! Questions to single nodes rather than to the leader: their status, a stale read, and a snapshot.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use replica::{
    ClientEvent, ClientInput, Download, Export, KeyRange, Name, NodeStatus, Reading, Save,
    SavedSnapshot,
};
use status::ClusterFacts;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::Client;
use super::task::Order;
use crate::brokers::setup::checked;
use crate::clock;
use crate::error::{Error, Result};
use crate::timeout::deadline_in;

/// How long a node may take before it is asked again: a frame may be lost.
const ASK_AGAIN: Duration = Duration::from_millis(250);

/// How long nodes may take to say how far they have come.
const STATUS_WAIT: Duration = Duration::from_secs(1);

/// How many commit times a status may take on a slow link: two with the handshake, and as many for jitter.
const STATUS_COMMITS: u32 = 4;

/// The pause between two requests while nodes test their paths.
const PATHS_GAP: Duration = Duration::from_millis(60);

/// How often a copy is begun that the node no longer has when more of it is asked for.
const COPIES: usize = 3;

impl Client {
    /// Reads a key from the local copy of `node`, or of whichever node answers first. Also returns that node's name.
    ///
    /// This needs no leader, but the value may be outdated.
    ///
    /// # Errors
    /// [`Error::TimedOut`] if no node answered in time, and [`Error::Name`] for an invalid name.
    pub async fn get_stale(
        &self,
        key: impl Into<Bytes>,
        node: Option<&str>,
    ) -> Result<(String, Reading)> {
        let wanted: Bytes = key.into();
        KeyRange::Key(wanted.clone()).check_size()?;
        let node = node.map(|node| checked("node id", node)).transpose()?;
        let ask = ClientInput::AskStale {
            key: wanted.clone(),
            node,
        };
        let deadline = deadline_in(self.time_left());
        let mut inquiry = Inquiry::begin(self)?;
        let answer = inquiry.ask_until(deadline, &ask, |event| match event {
            ClientEvent::Stale { node, key, reading } if key == wanted => {
                Some((node.to_string(), reading))
            }
            _ => None,
        });
        answer.await?.ok_or(Error::TimedOut(self.timeout.limit()))
    }

    /// Downloads a snapshot of the cluster's state while the cluster keeps running.
    ///
    /// The snapshot comes from the node `from`, or preferably from an up-to-date follower. It includes every write that
    /// was acknowledged before the call. With `stale`, it may be outdated but needs no leader.
    ///
    /// # Errors
    /// [`Error::TimedOut`] if the download stalls, [`Error::Busy`] if the node is serving another one, and
    /// [`Error::Name`] for an invalid name.
    pub async fn save_snapshot(&self, from: Option<&str>, stale: bool) -> Result<SavedSnapshot> {
        let from = from.map(|node| checked("node id", node)).transpose()?;
        // A linearizable read: every write acknowledged before has at most this revision.
        let revision = match stale {
            true => 0,
            false => self.kv().read(Bytes::new()).await?.revision,
        };
        let node = match from {
            Some(node) => node,
            None => self.node_to_copy(stale, revision).await?,
        };
        let mut inquiry = Inquiry::begin(self)?;
        for _ in 0..COPIES {
            let export = self.ask_for_copy(&mut inquiry, &node, revision).await?;
            let fetched = self.fetch(&mut inquiry, &node, export, !stale).await?;
            if let Some(snapshot) = fetched {
                return Ok(snapshot);
            }
        }
        Err(Error::TimedOut(self.timeout.limit()))
    }

    async fn node_to_copy(&self, stale: bool, revision: u64) -> Result<Name> {
        let leader = self.contact.borrow().leader.clone().filter(|_| !stale);
        let wait = self.time_left().min(self.status_wait(STATUS_WAIT));
        let mut statuses = self.statuses(wait).await?;
        // A follower's copy is as good, and costs the leader no time.
        if let Some(leader) = leader.as_ref().map(Name::as_str) {
            let follows = |status: &NodeStatus| {
                status.leader.as_deref() == Some(leader) && status.revision >= revision
            };
            statuses.retain(|status| status.node != leader && follows(status));
        }
        let has_state = |status: &&NodeStatus| status.applied_index > 0;
        let others = statuses.iter().filter(has_state);
        match others.max_by_key(|status| status.applied_index) {
            Some(furthest) => checked("node id", &furthest.node),
            None => leader.ok_or(Error::TimedOut(wait)),
        }
    }

    /// Asks a node for a copy until it has one that has come so far.
    async fn ask_for_copy(
        &self,
        inquiry: &mut Inquiry<'_>,
        node: &Name,
        revision: u64,
    ) -> Result<Export> {
        let ask = ClientInput::AskSnapshot {
            node: node.clone(),
            revision,
        };
        let deadline = deadline_in(self.time_left());
        let mut busy = false;
        let export = inquiry.ask_until(deadline, &ask, |event| match event {
            ClientEvent::Save {
                answer: Save::Ready(export),
                ..
            } => Some(*export),
            ClientEvent::Save { answer, .. } => {
                busy = answer == Save::Busy;
                None
            }
            _ => None,
        });
        let export = export.await?;
        export.ok_or(match busy {
            true => Error::Busy,
            false => Error::TimedOut(self.timeout.limit()),
        })
    }

    /// Fetches a copy; `None` if the node no longer has it, as after a restart.
    async fn fetch(
        &self,
        inquiry: &mut Inquiry<'_>,
        node: &Name,
        export: Export,
        complete: bool,
    ) -> Result<Option<SavedSnapshot>> {
        let mut download = Download::new(export).with_link_time(self.commit_time.get());
        // What goes on arriving is not cut off: a large copy takes its time.
        let mut deadline = deadline_in(self.timeout.limit());
        loop {
            if let Some(done) = download.finish(complete) {
                return done.map(Some).map_err(Error::Copy);
            }
            let (id, due) = (download.id(), download.due(clock::now()));
            let asks = due.into_iter().map(|offset| ClientInput::AskChunk {
                node: node.clone(),
                id,
                offset,
            });
            inquiry.say(asks.collect())?;
            let wait = download.deadline().map(|at| at.since(clock::now()));
            let wake = deadline.min(deadline_in(wait.unwrap_or_default()));
            let event = inquiry.next(wake, |event| match event {
                event @ (ClientEvent::Chunk { .. } | ClientEvent::Save { .. }) => Some(event),
                _ => None,
            });
            match event.await? {
                Some(ClientEvent::Chunk { id, offset, data }) => {
                    let before = download.arrived();
                    download.take(id, offset, data);
                    if download.arrived() > before {
                        deadline = deadline_in(self.timeout.limit());
                    }
                }
                Some(ClientEvent::Save {
                    answer: Save::Gone(gone),
                    ..
                }) if gone == id => return Ok(None),
                Some(_) => {}
                None if Instant::now() >= deadline => {
                    return Err(Error::TimedOut(self.timeout.limit()));
                }
                None => {}
            }
        }
    }

    /// Returns the status of every node that answers within `wait`, sorted by name.
    ///
    /// Once all voters have answered, the call waits for other nodes only for as long as the voters took.
    ///
    /// # Errors
    /// [`Error::Closed`] once the client is closed.
    pub async fn statuses(&self, wait: Duration) -> Result<Vec<NodeStatus>> {
        let more = |statuses: &Statuses, elapsed| all_voters_are_in(statuses).then_some(elapsed);
        let statuses = self.collect(wait, more).await?;
        Ok(statuses.into_values().collect())
    }

    /// [`Client::statuses`] for nodes that may be far away: waits up to `first` for any answer, and then for the others
    /// until `wait` has passed since the question, or as long again as the first took.
    ///
    /// # Errors
    /// As [`Client::statuses`].
    #[doc(hidden)]
    pub async fn statuses_after_first(
        &self,
        first: Duration,
        wait: Duration,
    ) -> Result<Vec<NodeStatus>> {
        let more = |statuses: &Statuses, elapsed: Duration| {
            Some(match all_voters_are_in(statuses) {
                true => elapsed,
                false => wait.saturating_sub(elapsed).max(elapsed),
            })
        };
        let (started, limit) = (Instant::now(), self.status_wait(first.max(wait)));
        let mut statuses = self.collect(limit, more).await?;
        // The time ran out while nodes were answering, so they are farther away than this client.
        let was_cut_short = started.elapsed() >= limit && self.contact.borrow().has_heard_a_node;
        if was_cut_short && !all_voters_are_in(&statuses) && self.timeout.follows_link() {
            let until_all = |statuses: &Statuses, _| all_voters_are_in(statuses).then_some(wait);
            statuses.extend(self.collect(limit, until_all).await?);
        }
        Ok(statuses.into_values().collect())
    }

    /// Returns the nodes to which `node` had [direct](crate::NodeBuilder::direct) connections when it last answered
    /// [`Client::statuses`] or [`Client::status_of`]. Returns `None` if it does not use direct connections.
    #[doc(hidden)]
    pub fn direct_peers(&self, node: &str) -> Option<Vec<String>> {
        self.contact.borrow().nodes.get(node)?.direct_peers.clone()
    }

    /// Returns the facts for a verdict, from the nodes that have just answered with `statuses`. It reads no services.
    #[doc(hidden)]
    pub fn cluster_facts(&self, statuses: &[NodeStatus]) -> ClusterFacts {
        let contact = self.contact.borrow();
        let nodes = statuses.iter().filter_map(|it| contact.nodes.get(&it.node));
        let mut facts = ClusterFacts::of(nodes.cloned().collect());
        let consumers = facts
            .leader
            .as_ref()
            .and_then(|it| contact.consumers.get(it));
        facts.consumers = consumers.cloned().unwrap_or_default();
        facts.prospects.clone_from(&contact.prospects);
        facts.not_formed.clone_from(&contact.not_formed);
        facts
    }

    /// Asks again until the nodes in `facts` have tested their paths, which they begin at the first request. That takes
    /// a round trip, or about a second if messages are lost.
    ///
    /// # Errors
    /// See [`Client::statuses`].
    #[doc(hidden)]
    pub async fn await_paths(&self, facts: &mut ClusterFacts) -> Result<()> {
        let limit = self.status_wait(STATUS_WAIT);
        let deadline = deadline_in((2 * limit).min(self.time_left()));
        while facts.awaits_paths() && Instant::now() < deadline {
            tokio::time::sleep(PATHS_GAP).await;
            let names: Vec<&str> = facts.nodes.iter().map(|it| &*it.status.node).collect();
            let answers = self.statuses_until(&names, limit).await?;
            let contact = self.contact.borrow();
            for node in &mut facts.nodes {
                let name = &node.status.node;
                if let Some(newer) = contact
                    .nodes
                    .get(name)
                    .filter(|_| answers.contains_key(name))
                {
                    *node = newer.clone();
                }
            }
        }
        Ok(())
    }

    /// How long to wait for a status: `least`, or on a slow link as much more as the timeout allows.
    #[doc(hidden)]
    pub fn status_wait(&self, least: Duration) -> Duration {
        let needed = STATUS_COMMITS * self.commit_time.get();
        least.max(needed.min(self.time_left()))
    }

    /// Returns the status of one node, or `None` if it does not answer within `wait`.
    ///
    /// # Errors
    /// See [`Client::statuses`].
    pub async fn status_of(&self, node: &str, wait: Duration) -> Result<Option<NodeStatus>> {
        Ok(self.statuses_until(&[node], wait).await?.remove(node))
    }

    /// Asks all nodes, and returns the answers by name once these `nodes` have answered or `wait` has passed.
    ///
    /// # Errors
    /// See [`Client::statuses`].
    #[doc(hidden)]
    pub async fn statuses_until(&self, nodes: &[&str], wait: Duration) -> Result<Statuses> {
        let more = |statuses: &Statuses, _| {
            let has_all = nodes.iter().all(|node| statuses.contains_key(*node));
            has_all.then_some(Duration::ZERO)
        };
        self.collect(wait, more).await
    }

    /// Returns the status of the first node that reports being the leader within `wait`.
    ///
    /// # Errors
    /// See [`Client::statuses`].
    #[doc(hidden)]
    pub async fn leading(&self, wait: Duration) -> Result<Option<NodeStatus>> {
        let more = |statuses: &Statuses, _| statuses.values().any(leads).then_some(Duration::ZERO);
        let statuses = self.collect(wait, more).await?;
        Ok(statuses.into_values().find(leads))
    }

    /// Waits up to `timeout` for a leader, and returns its name.
    ///
    /// # Errors
    /// [`Error::NotFormed`] if voters are missing at the cluster's first start, [`Error::TimedOut`] if there is no
    /// majority, and [`Error::Closed`] once the client is closed.
    pub async fn wait_for_leader(&self, timeout: Duration) -> Result<String> {
        let mut inquiry = Inquiry::begin(self)?;
        let deadline = deadline_in(timeout);
        let leader = inquiry.ask_until(deadline, &ClientInput::AskStatus, |event| match event {
            ClientEvent::Status(status) if leads(&status) => Some(status.node),
            _ => None,
        });
        leader.await?.ok_or_else(|| {
            let missing: BTreeSet<String> = self.not_formed().into_values().flatten().collect();
            Error::without_leader(missing.into_iter().collect(), timeout)
        })
    }

    /// Asks every node how it is. After each answer `more` says how much longer to wait, where
    /// it is not to the end.
    async fn collect(
        &self,
        wait: Duration,
        more: impl Fn(&Statuses, Duration) -> Option<Duration>,
    ) -> Result<Statuses> {
        let started = Instant::now();
        let mut deadline = deadline_in(wait);
        let mut statuses = BTreeMap::new();
        let mut inquiry = Inquiry::begin(self)?;
        inquiry.say(vec![ClientInput::AskStatus])?;
        loop {
            let status = inquiry.next(deadline, |event| match event {
                ClientEvent::Status(status) => Some(status),
                _ => None,
            });
            let Some(status) = status.await? else {
                return Ok(statuses);
            };
            statuses.insert(status.node.clone(), status);
            if let Some(more) = more(&statuses, started.elapsed()) {
                deadline = deadline.min(deadline_in(more));
            }
        }
    }
}

/// Questions to single nodes, and what nodes say meanwhile.
struct Inquiry<'a> {
    client: &'a Client,
    events: mpsc::UnboundedReceiver<ClientEvent>,
}

impl Inquiry<'_> {
    fn begin(client: &Client) -> Result<Inquiry<'_>> {
        let (listener, events) = mpsc::unbounded_channel();
        client.order(Order::Listen(listener))?;
        Ok(Inquiry { client, events })
    }

    fn say(&self, inputs: Vec<ClientInput>) -> Result<()> {
        match inputs.is_empty() {
            true => Ok(()),
            false => self.client.order(Order::Say(inputs)),
        }
    }

    /// The first event that `pick` takes; `None` if none came by the deadline.
    async fn next<T>(
        &mut self,
        deadline: Instant,
        mut pick: impl FnMut(ClientEvent) -> Option<T>,
    ) -> Result<Option<T>> {
        loop {
            match tokio::time::timeout_at(deadline, self.events.recv()).await {
                Ok(Some(event)) => {
                    if let Some(picked) = pick(event) {
                        return Ok(Some(picked));
                    }
                }
                Ok(None) => return Err(Error::Closed),
                Err(_) => return Ok(None),
            }
        }
    }

    /// Asks again and again, until `pick` takes an event or the deadline is over.
    async fn ask_until<T>(
        &mut self,
        deadline: Instant,
        ask: &ClientInput,
        mut pick: impl FnMut(ClientEvent) -> Option<T>,
    ) -> Result<Option<T>> {
        while Instant::now() < deadline {
            self.say(vec![ask.clone()])?;
            let ask_again = deadline.min(deadline_in(ASK_AGAIN));
            if let Some(picked) = self.next(ask_again, &mut pick).await? {
                return Ok(Some(picked));
            }
        }
        Ok(None)
    }
}

/// Answers by name.
type Statuses = BTreeMap<String, NodeStatus>;

fn leads(status: &NodeStatus) -> bool {
    status.leader.as_ref() == Some(&status.node)
}

/// Whether every voter that an answer names has answered.
fn all_voters_are_in(statuses: &Statuses) -> bool {
    let mut voters = statuses
        .values()
        .flat_map(|status| &status.voters)
        .peekable();
    voters.peek().is_some() && voters.all(|voter| statuses.contains_key(voter))
}
