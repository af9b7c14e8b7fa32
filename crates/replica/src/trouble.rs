//! Problems for an operator, in words that name the remedy.

use std::fmt;
use std::time::Duration;

use protocol::name::Name;
use protocol::state::missing_writes::Cause;
use protocol::wire::{Problem, Tiebreaker};

use crate::utc::utc;

/// The ways in which an operator and a program with the library end a wait.
const TAKE_OVER: &str =
    "`mqraft take-over NODE` or `node.take_over()` (`takeOver()` in JavaScript)";

fn missing_writes(leader: &Name, nodes: &[String], cause: Cause) -> Problem {
    let nodes = nodes.join(", ");
    let start = format!("Start {nodes} with the data directory that was last in use");
    let (why, remedy) = match cause {
        _ if nodes.is_empty() => (
            format!("the data directory of {leader} is an old copy, which lacks later writes"),
            "Put the newest directory back".to_owned(),
        ),
        Cause::SilentPeer => (
            format!("{leader} has taken over without {nodes}, which may have newer keys"),
            format!("Start {nodes}"),
        ),
        Cause::LostDisk => (
            format!("a data directory was lost or restored, and {nodes} may have had newer keys"),
            start,
        ),
        Cause::OldLog => (
            format!("{leader} lacks later writes, which {nodes} may have"),
            start,
        ),
    };
    Problem::new(
        format!("keys can be neither read nor written: {why}"),
        format!(
            "{remedy}. To accept the loss of such writes instead, use {}",
            TAKE_OVER.replace("NODE", leader.as_str())
        ),
    )
}

fn with_voters(list: &str) -> String {
    match list {
        "" => "without --voters".to_owned(),
        list => format!("with --voters {list}"),
    }
}

/// A problem for an operator: most often the reason why a cluster does not form.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Trouble {
    /// The voters were started with different lists.
    Voters {
        /// The other node.
        other: Name,
        /// The other node's list.
        theirs: String,
        /// This node's list.
        ours: String,
    },
    /// All voters are witnesses.
    NobodyLeads,
    /// A voter was a witness when another accepted the formation and is none now, or became one.
    Witness {
        /// The other node.
        other: Name,
    },
    /// The voters were started with different cluster settings.
    Settings {
        /// The other node.
        other: Name,
        /// The other node's lease.
        theirs: u32,
        /// This node's lease.
        ours: u32,
    },
    /// Some were told the voters, others to choose them.
    Mixed {
        /// The other node.
        other: Name,
    },
    /// The nodes expect different numbers of voters.
    Expect {
        /// The other node.
        other: Name,
        /// The other node's `--expect`.
        theirs: u32,
        /// This node's `--expect`.
        ours: u32,
    },
    /// Nodes that choose their voters have promised themselves to different choices, and none of
    /// them can come to be any more.
    Conflict {
        /// A node that promised itself to another choice.
        other: Name,
    },
    /// A voter accepted a formation and lost its disk before it was done.
    LostVoter {
        /// The voter.
        other: Name,
    },
    /// A node that would found a cluster hears one that was told its voters, or to choose them.
    Listed {
        /// The other node.
        other: Name,
    },
    /// A node that would found a cluster hears others that hold another cluster key.
    OtherKey,
    /// The broker takes nothing that this node says.
    Forbidden {
        /// The topic of this node's status.
        topic: String,
    },
    /// The broker keeps the name of a leader, and none of its cluster is there.
    Stopped {
        /// The last leader.
        leader: String,
        /// The topic of the retained message.
        topic: String,
    },
    /// The broker shows a cluster with keys, and none of the nodes that store them is online.
    KeysOffline {
        /// The nodes that store the keys.
        nodes: Vec<String>,
    },
    /// Another data directory of this machine holds keys, and its cluster is offline.
    KeysOnDisk {
        /// That directory.
        path: String,
    },
    /// Too few replicas answer to back a leader.
    TooFewReplicas {
        /// How many answer, this node included.
        heard: usize,
        /// The configured number.
        replicas: u8,
    },
    /// The same without `replicas`, for nodes that use several broker processes.
    TooFewAcrossBrokers {
        /// How many answer, this node included.
        heard: usize,
        /// How many are online.
        nodes: u8,
    },
    /// More processes run than the program has promised.
    TooManyReplicas {
        /// How many run.
        running: usize,
        /// The configured number.
        replicas: u8,
    },
    /// Two nodes disagree about the number of replicas.
    ReplicasDiffer {
        /// The other node.
        other: Name,
        /// Its number, if it has one.
        theirs: Option<u8>,
        /// This node's number.
        ours: u8,
    },
    /// Two voters that would count as one.
    SharedKey {
        /// A voter.
        one: Name,
        /// The other voter.
        other: Name,
    },
    /// Two clusters of one name.
    OtherCluster {
        /// A node of the other cluster.
        other: Name,
    },
    /// Two clusters of one name, of which this node's has given up its claims, and holds keys of users.
    Yields {
        /// The leader of the other cluster.
        other: Name,
    },
    /// Two histories of one cluster.
    Fork {
        /// A node of the other history.
        other: Name,
    },
    /// An empty node hears a cluster that has no leader, and may get one again.
    Leaderless {
        /// The cluster's voters.
        voters: Vec<String>,
    },
    /// Two clusters of one name, of which the other one is about to end by itself.
    TakesIn {
        /// A node of the other cluster.
        other: Name,
    },
    /// Two clusters of one name, of which this node's is about to end by itself.
    GivesWay {
        /// A node of the other cluster.
        other: Name,
    },
    /// Two clusters of one name, of which the other one was recovered or restored from this node's.
    Superseded {
        /// A node of the other cluster.
        other: Name,
    },
    /// Two clusters of one name, of which this node's was recovered or restored from the other one.
    Supersedes {
        /// A node of the other cluster.
        other: Name,
    },
    /// Two processes with one node id.
    Twin {
        /// The other process.
        other: Name,
    },
    /// Two nodes of one name.
    SharedName {
        /// The name of both nodes.
        name: Name,
    },
    /// A voter lost its disk.
    Wiped {
        /// The name of this node and of the voter.
        name: Name,
    },
    /// A node with `--auto` finds a member of its name.
    NewDisk {
        /// The name of this node and of the member.
        name: Name,
    },
    /// No majority of the voters is there.
    NoQuorum {
        /// How many voters there are.
        voters: usize,
        /// The voters that are offline, or came back without their data directories.
        missing: Vec<String>,
        /// When the majority went, in seconds since the Unix epoch, as far as is known.
        since: Option<u64>,
    },
    /// An outage of a cluster that would be replaced by a new one, if it stored no keys.
    KeysAtStake(Box<Trouble>),
    /// The leader refuses user keys, because they may be older than those that the cluster has acknowledged.
    MissingWrites {
        /// The leader.
        node: Name,
        /// The nodes that may have had newer keys.
        nodes: Vec<String>,
        /// How it came to that.
        cause: Cause,
    },
    /// A node of a pair misses the other one, and has no permission to go on alone.
    Undecided {
        /// This node.
        node: Name,
        /// The missing node.
        peer: String,
        /// Why there is no permission.
        why: Undecided,
        /// When the peer went, in seconds since the Unix epoch, as far as is known.
        since: Option<u64>,
    },
    /// A node with `--take-over-after` misses its peer, and no tiebreaker can decide.
    TakesOverLater {
        /// This node.
        node: Name,
        /// The missing node.
        peer: Name,
        /// The time of `--take-over-after`.
        after: Duration,
    },
    /// A node with `--take-over-after` votes alone, and has just started or has lost the broker.
    NoPermit {
        /// This node.
        node: Name,
        /// The missing node.
        peer: Name,
        /// The time of `--take-over-after`.
        after: Duration,
    },
    /// A node with `--take-over-after` has not met its peer through its present broker.
    OtherBroker {
        /// This node.
        node: Name,
        /// The other node.
        peer: Name,
    },
    /// A node of a pair cannot work, because its peer runs with another cluster key.
    PeerHasOtherKey {
        /// This node.
        node: Name,
        /// The other node.
        peer: Name,
        /// Whether the other node says that it leads.
        peer_leads: bool,
    },
    /// The peer has continued with another cluster key, and is offline now.
    Outdated {
        /// This node.
        node: Name,
        /// The peer.
        peer: Name,
    },
    /// A node of a pair has no session.
    CutOff {
        /// This node.
        node: Name,
        /// The other node.
        peer: Name,
    },
    /// A node of a pair works on an operator's word that its peer is off.
    Vouched {
        /// This node.
        node: Name,
        /// The other node.
        peer: Name,
    },
    /// The other node of a pair has another `--take-over-after`, or none.
    OtherTakeOverTime {
        /// The other node.
        other: Name,
        /// This node's time.
        after: Duration,
    },
    /// The peer has lost its vote to the tiebreaker, and is not back.
    Alone {
        /// The missing node.
        peer: String,
    },
    /// Both nodes of a pair have gone on alone.
    Split,
    /// Both nodes of a pair have gone on alone, and one of them takes precedence.
    Diverged {
        /// The other node.
        other: Name,
        /// The node that goes on.
        goes_on: Name,
    },
    /// The two nodes of a pair have different histories, and the one that has lost rejoins by itself.
    Rejoins {
        /// The other node.
        other: Name,
    },
    /// The other node of a pair has another tiebreaker, or none.
    OtherTiebreaker {
        /// The other node.
        other: Name,
        /// This node's tiebreaker.
        ours: Tiebreaker,
    },
    /// The peer's flag cannot be read.
    NoFlags {
        /// The filter of both flags.
        topics: String,
    },
    /// The disk is older than what it once promised.
    OldDisk,
    /// The state has little room left.
    Filling {
        /// How much of what users' keys may take is taken, at least.
        percent: u8,
    },
    /// The leader's program has cancelled its work, and keeps the lead.
    WorkCancelled {
        /// A node that could do the work.
        waiting: Name,
    },
    /// A node that is online runs a release before 0.6.0, or is limited to the frames of one.
    OldRelease {
        /// That node.
        other: Name,
        /// The version of its program.
        version: String,
    },
    /// The program has restarted its work after a failure, and the back-off has not passed.
    WorkFailedLately,
    /// A part of the work has failed, and the program has not started it again.
    WorkPartlyFailed,
    /// This node has the best metric, and lacks work. It is only logged, so that it cannot hold up a rollout.
    PassedOver(Problem),
    /// The program's work blocks for longer than its stall timeout.
    WorkStalled,
    /// A consumer is missing or stuck.
    Consumer(Problem),
    /// The disk finishes no write.
    HungDisk,
    /// The disk still takes what the log needs, and may soon not.
    Disk(Problem),
    /// The configuration file has a mistake.
    Config(Problem),
    /// The node has no session with a broker, and works through another one or over direct paths.
    NoBroker {
        /// The broker's URL.
        url: String,
        /// Why connecting fails, with the remedy. `None` if the broker cannot be reached at all.
        cause: Option<String>,
        /// How many brokers the node has a session with.
        connected: usize,
        /// How many it was given.
        all: usize,
        /// Whether the node is one of two voters with a tiebreaker.
        is_pair: bool,
    },
}

impl Trouble {
    /// What is wrong.
    pub fn summary(&self) -> String {
        self.problem().summary
    }

    /// What an operator can do about it.
    pub fn remedy(&self) -> String {
        self.problem().remedy
    }

    /// Whether writes are unavailable because voters are missing.
    pub fn is_outage(&self) -> bool {
        matches!(
            self,
            Trouble::NoQuorum { .. } | Trouble::Undecided { .. } | Trouble::KeysAtStake(_)
        )
    }

    pub(crate) fn problem(&self) -> Problem {
        match self {
            Trouble::Voters {
                other,
                theirs,
                ours,
            } => Problem::new(
                format!(
                    "{other} was started {}, this node with {ours}",
                    with_voters(theirs)
                ),
                "they must be equal",
            ),
            Trouble::NobodyLeads => Problem::new(
                "every voter was started as a witness, and a witness cannot lead",
                "start at least one with `mqraft node`",
            ),
            Trouble::Witness { other } => Problem::new(
                format!("{other} has promised to form the cluster with other witnesses"),
                "start every voter as at its first start (`mqraft node` or `mqraft witness`)",
            ),
            Trouble::Settings {
                other,
                theirs,
                ours,
            } => Problem::new(
                format!(
                    "{other} was started with an election timeout, and so a lease, of {theirs} ms, this node with {ours} ms"
                ),
                "they must be equal when the cluster is formed",
            ),
            Trouble::Mixed { other } => Problem::new(
                format!(
                    "{other} and this node were started differently, one with --voters and one with --expect"
                ),
                "give both the same option, preferably --voters",
            ),
            Trouble::Expect {
                other,
                theirs,
                ours,
            } => Problem::new(
                format!(
                    "{other} was started with --expect {theirs}, this node with --expect {ours}"
                ),
                "they must be equal",
            ),
            Trouble::Conflict { other } => Problem::new(
                format!(
                    "this node and {other} have promised to form different clusters, and neither can be formed: the choice of voters changed meanwhile"
                ),
                "Nothing was stored yet: stop all nodes, empty their data directories, and start again, preferably with --voters",
            ),
            Trouble::LostVoter { other } => Problem::new(
                format!(
                    "the cluster cannot be formed: {other} lost its data directory during the first start, and this node knows it under a node id that is gone"
                ),
                "Nothing was stored yet: stop all voters, empty their data directories, and restart the clients of the cluster",
            ),
            Trouble::Listed { other } => Problem::new(
                format!("{other} was started with --voters or --expect"),
                "this node joins its cluster once that is formed, and founds none meanwhile",
            ),
            Trouble::OtherKey => Problem::new(
                "nodes with another cluster key use this cluster's topics",
                "start all nodes with the same --cluster-key-file. Until then this node founds no cluster",
            ),
            Trouble::Forbidden { topic } if topic.starts_with('$') => Problem::new(
                format!(
                    "the broker does not deliver {topic}, so that no other node hears this one"
                ),
                "some brokers do not route topics that begin with `$`, and `#` in an access list does not cover them. Allow this prefix by name, or choose one without `$`",
            ),
            Trouble::Forbidden { topic } => Problem::new(
                format!(
                    "the broker does not let this node write {topic}, so that no other node hears it"
                ),
                "give this node the user name or the certificate that matches its name, or allow its user to write that topic. Until then this node founds no cluster",
            ),
            Trouble::Stopped { leader, topic } => Problem::new(
                format!(
                    "this cluster exists, {leader} led it last, and none of its voters answers"
                ),
                format!(
                    "start them again, with their own data directories. If these directories are lost and another node still has its own, `mqraft recover` there keeps the keys: docs/recovery.md, \"Loss of the majority\". Only if all data directories are lost (as in a container without a volume): `mqraft forget` clears the retained message on {topic}, and a new cluster is founded"
                ),
            ),
            Trouble::KeysOffline { nodes } => Problem::new(
                format!(
                    "this node waits for a cluster that is offline and has stored keys on {}",
                    nodes.join(", ")
                ),
                format!(
                    "start those nodes with their data directories, even if only one is left. If all are lost, {TAKE_OVER} starts an empty cluster, which loses all keys. For containers without volumes, see `ephemeral` and `replicas` in docs/production.md"
                ),
            ),
            Trouble::TooFewReplicas { heard, replicas } => Problem::new(
                format!(
                    "this node reaches {heard} of {replicas} replicas, counting itself, and a leader needs {}",
                    crate::backing::majority(*replicas)
                ),
                "start the others, or check their connections and the links between the broker's nodes. Releases without the option `replicas` do not count",
            ),
            Trouble::TooFewAcrossBrokers { heard, nodes } => Problem::new(
                format!(
                    "this node reaches {heard} of {nodes} nodes, counting itself, and on several broker processes a leader needs most of them"
                ),
                format!(
                    "check the bridge, or the links within the broker's cluster. If the other machines are off, {TAKE_OVER} goes on without them"
                ),
            ),
            Trouble::TooManyReplicas { running, replicas } => Problem::new(
                format!(
                    "{running} processes run although `replicas` is {replicas}, so two could lead during a partition of the broker"
                ),
                "let a process end before its replacement starts, or raise `replicas` on all nodes",
            ),
            Trouble::ReplicasDiffer {
                other,
                theirs,
                ours,
            } => Problem::new(
                format!(
                    "`replicas` is {ours} on this node and {} on {other}, so two could lead during a partition of the broker",
                    theirs.map_or("not set".to_owned(), |it| it.to_string())
                ),
                "give all nodes the same number",
            ),
            Trouble::KeysOnDisk { path } => Problem::new(
                format!(
                    "this node waits for a cluster that is offline and has stored keys in {path}"
                ),
                format!(
                    "start its nodes under their former names. To lose all keys and start an empty cluster, delete their directories and restart, or use {TAKE_OVER}"
                ),
            ),
            Trouble::SharedKey { one, other } => Problem::new(
                format!(
                    "{one} and {other} have the same node id: one data directory is a copy of the other"
                ),
                "Empty one of them: a copied voter would vote twice",
            ),
            Trouble::OtherCluster { other } => Problem::new(
                format!("{other} belongs to another cluster with the same name and cluster key"),
                "while both are online, only one of them runs programs and grants locks. Retire or rename one of the two",
            ),
            Trouble::Yields { other } => Problem::new(
                format!(
                    "the cluster of {other} takes precedence: this node's cluster runs no programs, grants no locks and serves no keys, but keeps them"
                ),
                "Stop its nodes, keep a copy of their data directories, and start them with empty ones: docs/recovery.md, \"Two clusters of one name\"",
            ),
            Trouble::Fork { other } => Problem::new(
                format!(
                    "{other} and this node have committed different entries: a data directory was put back from an old copy"
                ),
                "Neither follows the other, so nothing is overwritten. Unless the node with the old copy joins anew by itself within a minute, stop it, and start it with an empty data directory: docs/recovery.md, \"An old copy of a data directory\"",
            ),
            Trouble::Leaderless { voters } => Problem::new(
                "this cluster exists, and has no leader",
                format!(
                    "start its voters ({}). This node joins once a majority of them is back. If half of them are back with empty data directories, a new cluster is founded, since no keys are stored",
                    voters.join(", ")
                ),
            ),
            Trouble::TakesIn { other } => Problem::new(
                format!(
                    "{other} belongs to an empty cluster with the same name and cluster key, founded with --auto"
                ),
                "that cluster ends by itself once its leases have run out, and its nodes join this one. No lock or election begins here until then",
            ),
            Trouble::GivesWay { other } => Problem::new(
                format!(
                    "{other} belongs to another cluster with the same name and cluster key. This cluster is empty and was founded with --auto"
                ),
                "it ends by itself once its leases have run out, and its nodes join the other",
            ),
            Trouble::Superseded { other } => Problem::new(
                format!(
                    "{other} belongs to another cluster with the same name and cluster key, which was recovered or restored from this one and replaces it: this cluster renews no locks and elections meanwhile"
                ),
                "Stop this node for good, or start it with an empty data directory to have it follow the other cluster",
            ),
            Trouble::Supersedes { other } => Problem::new(
                format!(
                    "{other} belongs to another cluster with the same name and cluster key, from which this one was recovered or restored: no lock or election begins here until those of that cluster have run out"
                ),
                format!(
                    "Stop {other} for good, or start it with an empty data directory to have it follow this cluster"
                ),
            ),
            Trouble::Twin { other } => Problem::new(
                format!(
                    "{other} has the same node id as this node: one data directory is a copy of the other"
                ),
                "At least one of the two nodes stops; empty its data directory",
            ),
            Trouble::SharedName { name } => Problem::new(
                format!(
                    "another node is also called {name}, with another node id: the cluster tells them apart, but the status of one hides the other"
                ),
                "Give one of them another --id",
            ),
            Trouble::Wiped { name } => Problem::new(
                format!(
                    "the voter {name} is gone: this node has the same name but a new node id, since its data directory was lost, and follows without a vote"
                ),
                format!("Give it the old voter's vote: mqraft member replace {name}"),
            ),
            Trouble::NewDisk { name } => Problem::new(
                format!(
                    "the cluster knows {name} with another data directory: this node joins in its place"
                ),
                "If you have not replaced the disk or changed the data directory, it may be lost at each boot: put it on a persistent disk or volume",
            ),
            Trouble::NoQuorum {
                voters,
                missing,
                since,
            } => Problem::new(
                format!(
                    "no quorum: {} of {voters} voters reachable; writes are unavailable{}",
                    voters - missing.len(),
                    since_when(*since)
                ),
                format!(
                    "{}: docs/recovery.md, \"Loss of the majority\"",
                    way_back(*voters, missing)
                ),
            ),
            Trouble::Undecided {
                node,
                peer,
                why,
                since,
            } => Problem::new(
                format!(
                    "no tiebreaker can decide: {peer} is missing, and {why}; writes are unavailable{}",
                    since_when(*since)
                ),
                format!(
                    "Start or reconnect {peer}. If it is off and stays off, `mqraft take-over {node}` lets {node} go on alone: docs/pair.md"
                ),
            ),
            Trouble::KeysAtStake(outage) => {
                let missing = match &**outage {
                    Trouble::NoQuorum { missing, .. } => missing.join(", "),
                    Trouble::Undecided { peer, .. } => peer.clone(),
                    _ => "the other nodes".to_owned(),
                };
                Problem::new(
                    outage.summary(),
                    format!(
                        "The cluster stores keys, so it waits for the data of {missing}. If you are sure that this data is lost, or on machines that are off, use {TAKE_OVER} on one node. The node with the newest data goes on, and the writes that it lacks are lost"
                    ),
                )
            }
            Trouble::MissingWrites { node, nodes, cause } => missing_writes(node, nodes, *cause),
            Trouble::TakesOverLater { node, peer, after } => Problem::new(
                format!("{node} waits for {peer}"),
                format!(
                    "it takes over by itself once it has reached the broker for {after:?} without a sign of {peer}"
                ),
            ),
            Trouble::NoPermit { node, peer, after } => Problem::new(
                format!("{node} runs no services, because {peer} may have taken over"),
                format!(
                    "it goes on when {peer} answers, or once it has reached the broker for {after:?} without a sign of {peer}. If {peer} is off, `mqraft take-over {node}` ends the wait: docs/pair.md"
                ),
            ),
            Trouble::OtherBroker { node, peer } => Problem::new(
                format!(
                    "{node} has not met {peer} through this broker, so it does not go on alone by itself"
                ),
                format!(
                    "give both machines the same broker. If {peer} is off, run `mqraft take-over {node}`: docs/brokers.md"
                ),
            ),
            Trouble::PeerHasOtherKey {
                node,
                peer,
                peer_leads,
            } => Problem::new(
                format!(
                    "{node} runs no services, because {peer} is online with another cluster key"
                ),
                match peer_leads {
                    true => format!(
                        "give both machines the same key file. {peer} leads and may be running the services, so {node} cannot take over while it runs. If a machine was set up again with a new disk, run `mqraft leave --force` there, and let it join the other"
                    ),
                    false => format!(
                        "give both machines the same key file. Until then, `mqraft take-over {node}` lets {node} go on alone"
                    ),
                },
            ),
            Trouble::Outdated { node, peer } => Problem::new(
                format!(
                    "{node} does not take over by itself, because {peer} has led with another cluster key and may have newer data"
                ),
                format!(
                    "give both machines the same key file, and start {peer}. If {peer} is lost, `mqraft take-over {node}` continues without its writes"
                ),
            ),
            Trouble::CutOff { node, peer } => Problem::new(
                format!("{node} reaches neither the broker nor {peer}"),
                format!(
                    "if {peer} is off, `mqraft take-over {node}` on {node} runs the services without them: docs/pair.md"
                ),
            ),
            Trouble::Vouched { node, peer } => Problem::new(
                format!("{node} works on an operator's word that {peer} is off"),
                format!(
                    "start {peer} only where it can reach {node}, through the broker or a direct path"
                ),
            ),
            Trouble::OtherTakeOverTime { other, after } => Problem::new(
                format!(
                    "a take-over by time is not safe: {other} was not started with --take-over-after {after:?}, as this node was"
                ),
                "Give both the same",
            ),
            Trouble::Alone { peer } => Problem::new(
                format!("{peer} is missing, so there is no failover if this node fails"),
                format!(
                    "start or reconnect {peer}. If it is gone for good: mqraft member remove {peer}"
                ),
            ),
            Trouble::Split => Problem::new(
                "this pair is split: both nodes have committed entries that the other lacks",
                "Services and writes are stopped on both, and both keep their data. Choose the node that goes on with `mqraft take-over NODE`. The cause is a broker that is clustered or bridged, a fence command that did not switch the machine off, or an old copy of a data directory: docs/pair.md",
            ),
            Trouble::Diverged { other, goes_on } => Problem::new(
                format!(
                    "{other} and this node have both gone on alone, and {goes_on} goes on: {loser} keeps its data and runs no services",
                    loser = if other == goes_on {
                        "this node"
                    } else {
                        other.as_str()
                    }
                ),
                format!(
                    "Leave {goes_on} running. If the other node does not rejoin by itself within a minute, stop it, keep a copy of its data directory, and start it with an empty one: docs/pair.md"
                ),
            ),
            Trouble::Rejoins { other } => Problem::new(
                format!("{other} and this node have different histories"),
                "one of them now saves its state in a snapshot, and joins the other by itself",
            ),
            Trouble::OtherTiebreaker { other, ours } => Problem::new(
                format!(
                    "the pair has no tiebreaker: {other} was not started with {}, as this node was",
                    ours.flag()
                ),
                "Give both the same",
            ),
            Trouble::NoFlags { topics } => Problem::new(
                "the broker does not work as tiebreaker: it does not return the other node's retained flag",
                format!(
                    "Let both nodes write and read {topics}, and allow retained messages; `mqraft doctor --tiebreaker broker` tests that"
                ),
            ),
            Trouble::OldDisk => Problem::new(
                "the cluster knows this node id, but the data directory does not know the cluster: it was restored from an old copy",
                "Empty the directory and start again: the node then joins anew, without a vote",
            ),
            Trouble::Filling { percent } => Problem::new(
                format!("the cluster's state is {percent} % full"),
                "delete keys that are no longer needed. Once it is full, writes that would make it larger are refused",
            ),
            Trouble::WorkCancelled { waiting } => Problem::new(
                format!(
                    "no node is working: this node still leads although its work was cancelled, and {waiting} is waiting"
                ),
                "Start the work again or step down, or use `try_lead`, which gives way when it is cancelled",
            ),
            Trouble::OldRelease { other, version } => Problem::new(
                format!("this node does not lead while {other} runs version {version}"),
                format!(
                    "Upgrade through 0.6.0: run that release on all nodes first, without --frame-version. Or stop {other}"
                ),
            ),
            Trouble::WorkFailedLately => Problem::new(
                "its work has failed lately, so for up to 5 min it leads only if no other node can",
                "Look for the cause in the program's log",
            ),
            Trouble::WorkPartlyFailed => Problem::new(
                "a part of its work has failed, so it leads only if no other node can do more",
                "Look for the cause in the program's log, and start that work again",
            ),
            Trouble::WorkStalled => Problem::new(
                "its program has been blocked for longer than the stall timeout, and hands over the lead only once its work has returned",
                "Wait, or restart the program. If such steps are normal, raise the stall timeout",
            ),
            Trouble::HungDisk => Problem::new(
                "the disk with the data directory has not finished a write for 10 s: this node confirms nothing meanwhile, so its vote is missing",
                "Check the disk or card, and the kernel's log (dmesg)",
            ),
            Trouble::Disk(problem)
            | Trouble::Config(problem)
            | Trouble::PassedOver(problem)
            | Trouble::Consumer(problem) => problem.clone(),
            Trouble::NoBroker {
                url,
                cause,
                connected,
                all,
                is_pair,
            } => {
                let risk = match is_pair {
                    true => ", and the pair survives no loss until it is back",
                    false => "",
                };
                let summary = match (all, cause) {
                    (1, None) => format!("the broker {url} is away{risk}"),
                    (1, Some(_)) => format!("the connection to {url} fails{risk}"),
                    _ => format!("connected to {connected} of {all} brokers, not to {url}"),
                };
                Problem::new(summary, cause.as_deref().unwrap_or_default())
            }
        }
    }
}

impl fmt::Display for Trouble {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.problem().fmt(f)
    }
}

fn since_when(since: Option<u64>) -> String {
    since.map_or(String::new(), |at| format!(" since {}", utc(at)))
}

/// Why a node of a pair has no permission to go on alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Undecided {
    /// The node has no vote, or was just getting or losing it.
    #[error("it may have gone on alone, with writes that this node lacks")]
    Behind,
    /// The node is in no epoch, or the peer's flag is not clear.
    #[error(
        "the broker gives no permission: this node has restarted or reconnected since the two last had contact, or both asked to continue alone"
    )]
    Reconnected,
    /// The node is in no epoch.
    #[error("this node may not fence it: it has not heard that node since its own start")]
    Restarted,
    /// The last fence command has failed.
    #[error("the fence command fails, as the log tells")]
    FenceFails,
}

/// Advice on the voters to start for a majority, and on their data directories.
fn way_back(voters: usize, missing: &[String]) -> String {
    let needed = (voters / 2 + 1).saturating_sub(voters - missing.len());
    let names = missing.join(", ");
    if let [_] = missing {
        return format!(
            "Start or reconnect {names}, with its own data directory. If this directory is lost for good, `mqraft recover` keeps the state of a remaining node"
        );
    }
    let enough = match needed {
        1 => "one of them is enough".to_owned(),
        _ if needed == missing.len() => "all of them are needed".to_owned(),
        _ => format!("{needed} of them are enough"),
    };
    format!(
        "Start or reconnect {names}, each with its own data directory; {enough}. If these directories are lost for good, `mqraft recover` keeps the state of a remaining node"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_majority_names_as_many_voters_as_are_missing() {
        let table: [(usize, &[&str], &str); 4] = [
            (
                1,
                &["a"],
                "0 of 1 voters reachable; writes are unavailable. Start or reconnect a, with its own data directory. If this directory is lost for good, `mqraft recover` keeps the state of a remaining node: docs/",
            ),
            (
                3,
                &["a", "b"],
                "a, b, each with its own data directory; one of them is enough. If these",
            ),
            (3, &["a", "b", "c"], "; 2 of them are enough. If these"),
            (2, &["a", "b"], "; all of them are needed. If these"),
        ];
        for (voters, missing, words) in table {
            let trouble = Trouble::NoQuorum {
                voters,
                missing: missing.iter().map(|name| (*name).to_owned()).collect(),
                since: None,
            };
            assert!(trouble.to_string().contains(words), "{trouble}");
        }
    }
}
