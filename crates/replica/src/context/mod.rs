//! The state that all parts of a node share, and the questions that they ask of it.
//!
//! A part gets a [`Context`] as an argument. It may read Raft and call its setters, but never steps it, because a step
//! can call back into any other part. It returns the input instead, and `replica/consensus.rs` passes that on.

mod cluster;
mod direct;
mod lease_tags;
mod load;
mod packets;
mod replies;
mod time;

use std::time::Duration;

use protocol::channel::endpoint::Endpoint;
use protocol::channel::keys::{Incarnation, Nonces};
use protocol::channel::link::Live;
use protocol::name::Metric;
use protocol::state::store::Store;
use protocol::tags::Tags;
use protocol::topic::Topics;
use protocol::wire::{Holds, Write, command, from_slice};
use raft::{ClientId, Durable, NodeKey, Raft, RequestNumber, Settings, Time};

use crate::client::requests::Requests;
use crate::failover::Failover;
use crate::formation::Lobby;
use crate::interface::{Config, Effect, Event, StartError, Storage};
use crate::mode::Mode;
use crate::presence::Presence;
use direct::DirectPaths;

pub(crate) use cluster::{VOTER_ROLES, WITNESS};
pub(crate) use replies::{Origin, Requester};

/// The state that most rules of a node need.
pub(crate) struct Context {
    pub(crate) mode: Mode,
    pub(crate) storage: Storage,
    /// The node stores the log for others, and applies nothing.
    pub(crate) witness: bool,
    pub(crate) options: raft::Options,
    pub(crate) phase: Phase,
    /// The metric that other nodes see, which is a reserved one while this node is unfit to lead.
    pub(crate) metric: Metric,
    pub(crate) tags: Tags,

    pub(crate) now: Time,
    /// The wall clock when `now` was zero, in microseconds since the Unix epoch.
    wall_clock_offset: Option<i128>,
    /// See [`crate::Environment::suspended`].
    suspended: Duration,

    pub(crate) endpoint: Endpoint,
    /// The sessions that are up, with brokers or over direct paths.
    pub(crate) live: Live,
    pub(crate) direct: DirectPaths,
    /// The last measured round trip to the broker.
    pub(crate) broker_round_trip: Duration,
    pub(crate) lobby: Lobby,
    pub(crate) presence: Presence,

    /// `None` until the node belongs to a cluster.
    pub(crate) raft: Option<Raft>,
    pub(crate) consensus: ConsensusState,
    pub(crate) store: Store,
    /// The requests of callers in this process.
    pub(crate) requests: Requests,
    /// The latest end of any lease that was granted to one of those callers.
    pub(crate) leased_until: Time,

    pub(crate) outdated: Outdated,
    /// The effects of the current step.
    pub(crate) effects: Vec<Effect>,
}

/// The stage of a node's life cycle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// The node has no session yet.
    Waiting,
    /// The node is checking that no other process has its name.
    Probing {
        since: Time,
        until: Time,
    },
    Running,
    Stopped,
}

/// The derived values that must be recomputed at the end of the step.
pub(crate) struct Outdated {
    /// This node's place among the candidates.
    pub(crate) rank: bool,
    /// The voters that an observer can fetch from.
    pub(crate) sources: bool,
    /// The largest size of a message.
    pub(crate) limits: bool,
}

/// This node's bookkeeping around consensus.
#[derive(Default)]
pub(crate) struct ConsensusState {
    /// The contents of the disk, until consensus starts.
    pub(crate) durable: Option<Durable>,
    /// The formation record that is being written.
    pub(crate) saving: Option<Holds>,
    /// Whether the log was empty when consensus started.
    pub(crate) started_empty: bool,
    pub(crate) last_leader: Option<NodeKey>,
    /// The term of the last entry that was applied.
    pub(crate) applied_term: raft::Term,
    /// When this node last became leader.
    pub(crate) leads_since: raft::Time,
    /// Whether the state has had a tagged lease since this process started.
    has_seen_lease_tag: bool,
    /// Whether consensus has seen this step's time.
    pub(crate) ticked: bool,
    /// The commands that are proposed at the end of this step.
    pub(crate) proposals: Vec<raft::Command>,
    /// The number of the last command that this node proposed on its own behalf.
    last_own: RequestNumber,
}

impl Context {
    /// Takes the arguments of `Replica::new`, and fails for the same reasons.
    pub(crate) fn new(
        config: &Config,
        formation: Option<&[u8]>,
        durable: Durable,
        seed: [u8; 32],
        now: Time,
    ) -> Result<Context, StartError> {
        let topics = Topics::new(&config.prefix, &config.cluster)?;
        let holds = read_formation(config, formation, &durable)?;
        let Config {
            key,
            mode,
            witness,
            failover,
            raft: options,
            ..
        } = *config;

        let mut nonces = Nonces::new(&seed);
        let mut incarnation = [0; 16];
        incarnation[..8].copy_from_slice(&nonces.draw().to_be_bytes());
        incarnation[8..].copy_from_slice(&nonces.draw().to_be_bytes());
        let client = ClientId(nonces.draw());
        let incarnation = Incarnation(incarnation);
        let (name, ring) = (config.name.clone(), config.ring.clone());
        let mut endpoint = Endpoint::new(name.clone(), key, incarnation, topics, ring, nonces)
            .asking_for_lease(failover.map(Failover::lease));
        endpoint.tiebreaker = config.effective_tiebreaker().map(|kind| kind as u8);
        endpoint.has_several = config.has_local_clients;

        // Riding out an outage needs a pre-vote after a will, which delays writes by a round trip. That is noticeable
        // only on a node with the default timing.
        let is_patient = options.election_timeout > raft::Options::default().election_timeout;
        Ok(Context {
            mode,
            storage: config.storage,
            witness,
            options: raft::Options {
                // Programs written for release 1.2.1 may set a different election timeout on each node.
                covers_lease: mode.is_elect() || options.covers_lease,
                rides_out_outages: mode.is_elect() || failover.is_some() || is_patient,
                // Any other node would have to listen for the longest lease before it leads.
                reconnect_wait: u32::from(mode.is_elect()) * Settings::default().lease(),
                ..options
            },
            phase: Phase::Waiting,
            metric: config.metric,
            tags: config.tags.clone(),
            now,
            wall_clock_offset: None,
            suspended: Duration::ZERO,
            endpoint,
            live: Live::default(),
            direct: DirectPaths::new(config.has_broker),
            broker_round_trip: Duration::ZERO,
            lobby: Lobby::new(
                name,
                key,
                config.plan.clone(),
                config.settings,
                witness,
                holds,
            )
            .refounding(mode.is_elect()),
            presence: Presence::default(),
            raft: None,
            consensus: ConsensusState {
                durable: Some(durable),
                ..ConsensusState::default()
            },
            store: Store::default().bounded(config.bounds),
            requests: Requests::new(client),
            leased_until: Time(0),
            outdated: Outdated {
                rank: true,
                sources: true,
                limits: true,
            },
            effects: Vec::new(),
        })
    }

    pub(crate) fn event(&mut self, event: Event) {
        self.effects.push(Effect::Event(event));
    }

    pub(crate) fn flush_publishes(&mut self) {
        for publish in self.endpoint.take_out() {
            self.effects.push(Effect::Publish(publish));
        }
    }

    /// Proposes a write of the leader's own, and returns its request number.
    pub(crate) fn propose_own(&mut self, write: Write) -> RequestNumber {
        let command = self.own_command(write);
        self.consensus.proposals.push(command);
        self.consensus.last_own
    }

    /// Gives a write of the leader's own the next request number.
    pub(crate) fn own_command(&mut self, write: Write) -> raft::Command {
        self.consensus.last_own = self.consensus.last_own.next();
        command::own_command(self.consensus.last_own, write)
    }
}

/// Reads the formation record, and checks that the disk fits the configuration.
fn read_formation(
    config: &Config,
    record: Option<&[u8]>,
    durable: &Durable,
) -> Result<Holds, StartError> {
    let holds = match record {
        Some(record) => from_slice(record).map_err(|e| StartError::Formation(e.to_string()))?,
        None => Holds::Nothing,
    };
    if *durable != Durable::default() && !matches!(holds, Holds::Formed(_)) {
        return Err(StartError::Unfinished);
    }
    if let Holds::Accepted(record) = &holds
        && record.voters.contains_key(&config.key)
        && record.witnesses.contains(&config.key) != config.witness
    {
        return Err(StartError::Witness);
    }
    Ok(holds)
}
