//! Hellos: what a node says of itself in the lobby, and what follows from those of others.

use std::collections::BTreeMap;

use raft::{NodeKey, Raft};

use crate::channel::keys::Incarnation;
use crate::formation::suspects::Sign;
use crate::name::Name;
use crate::replica::Replica;
use crate::wire::{Body, Formation, Hello, Holds, Report, Standing};

impl Replica {
    /// Says how this node stands to the process with this name and key.
    pub(super) fn say_hello(&mut self, name: &Name, key: NodeKey, question: bool) {
        let hello = self.hello(name, key, question);
        self.endpoint.send_in_lobby(name, &Body::Hello(hello));
    }

    fn hello(&self, name: &Name, key: NodeKey, question: bool) -> Hello {
        let has_state = self.is_formed() && !self.witness;
        let report = self.raft.is_some().then(|| Report {
            awaited: self.awaited_voters(name, key),
            ..self.report(key)
        });
        Hello {
            standing: has_state.then(|| Standing {
                is_led: self.is_led(),
                is_bare: self.is_free_of_keys(),
            }),
            report: report.map(Box::new),
            ..self.lobby.hello(question)
        }
    }

    pub(crate) fn on_hello(&mut self, from: &Name, process: (NodeKey, Incarnation), hello: Hello) {
        let key = process.0;
        let is_fork = self.is_fork(process, &hello);
        let is_formed = matches!(hello.holds, Holds::Formed(_));
        match is_formed && !self.is_formed() {
            // If this node founds a cluster instead of joining that one, it has to know of it from the start.
            true => self
                .conflicts
                .suspects
                .note(from, key, Sign::Status, self.now),
            false => self.conflicts.suspects.forget(key),
        }
        if is_fork || self.lobby.is_foreign(&hello) {
            self.fail_check(key);
            self.on_stranger(from, process, &hello, is_fork);
        } else if is_formed && !hello.question {
            self.close_check(from, process, &hello);
        }
        let is_client = hello.voters.is_empty() && hello.expect.is_none() && !hello.auto;
        // New clients are to find the cluster that goes on.
        let is_hidden = !is_formed && self.senior().is_some();
        let wants_answer = hello.question
            && (self.endpoint.has_joined() || is_client)
            && !is_hidden
            && !self.is_retiring();
        let has_compared = self.has_compared(&hello);
        let step = self.lobby.on_hello(from, key, hello, self.now);
        self.form(step);
        if wants_answer {
            let mut answer = self.hello(from, key, false);
            if let Some(report) = &mut answer.report {
                report.has_compared = has_compared;
            }
            self.endpoint.send_in_lobby(from, &Body::Hello(answer));
        }
    }

    /// The voters of a cluster that has no leader and nothing to lose; otherwise none. An empty node does not join such
    /// a cluster: if it has the name of a voter, the cluster may never have a leader again.
    fn awaited_voters(&self, asker: &Name, key: NodeKey) -> BTreeMap<NodeKey, String> {
        let leader = self.raft.as_ref().and_then(Raft::leader);
        let was_leader = self.leader().as_ref() == Some(asker) && leader != Some(key);
        let is_led = self.leads() || (self.is_led() && !was_leader);
        let is_auto = self.lobby.formation().is_some_and(Formation::is_auto);
        let mut voters = self.voters();
        // The asker may not hear every voter that has begun anew, and cannot tell a joint configuration. It needs to
        // wait for no other voter than its former self.
        if self.has_lost_majority() && voters.values().any(|voter| voter == asker.as_str()) {
            voters.retain(|_, voter| voter == asker.as_str());
        }
        match !is_led && is_auto && self.is_log_free_of_keys() {
            true => voters,
            false => BTreeMap::new(),
        }
    }
}
