//! Sends and handles hellos, the lobby messages in which nodes describe their state and their cluster.

use protocol::channel::keys::Incarnation;
use protocol::name::Name;
use protocol::wire::{Body, Hello, Holds, Report, Standing};
use raft::{NodeKey, Time};

use crate::replica::Replica;

impl Replica {
    /// Sends a hello to the process with this name and id. If `question` is set, the hello asks for one in return.
    pub(crate) fn send_hello(&mut self, name: &Name, key: NodeKey, question: bool) {
        let hello = self.hello(name, key, question);
        self.cx.endpoint.send_in_lobby(name, &Body::Hello(hello));
    }

    pub(crate) fn hello(&self, name: &Name, key: NodeKey, question: bool) -> Hello {
        let node = self.situation();
        let has_state = self.cx.is_formed() && !self.cx.witness;
        let report = self.cx.raft.is_some().then(|| Report {
            awaited: node.awaited_voters(name, key, self.cx.leader().as_ref()),
            pair: self
                .ask_pair(|pair, node| Some(pair.report(node, question.then_some(self.cx.now)))),
            log_end: self.log_end_as_survivor(),
            ..self.split_brain.report(&node, key)
        });
        Hello {
            standing: has_state.then(|| Standing {
                is_led: self.cx.is_led(),
                is_free_of_keys: node.is_free_of_keys(),
            }),
            report: report.map(Box::new),
            ..self.cx.lobby.hello(question)
        }
    }

    pub(crate) fn on_hello(&mut self, from: &Name, process: (NodeKey, Incarnation), hello: Hello) {
        self.with_split_brain(|split, node, nonces| {
            split.on_hello(node, from, process, &hello, nonces)
        });
        let key = process.0;
        let has_keys = hello.standing.is_some_and(|it| !it.is_free_of_keys);
        let is_foreign = hello.is_foreign_to(self.cx.lobby.formation());
        self.cx.lobby.evidence.on_hello(from, &hello, is_foreign);
        let committed = hello.report.as_ref().and_then(|it| it.committed);
        let is_open = !self.cx.is_led() && !self.split_brain.is_foreign(key);
        let counts = has_keys && !is_foreign && (is_open || self.key_guard.is_checking());
        let entry = committed.filter(|_| counts).map(|it| it.position);
        self.key_guard.on_hello(from, key, entry);
        if self.key_guard.is_checking() {
            self.check_for_missing_writes();
        }
        self.survivors
            .on_hello(&self.cx, self.backing.census(), from, process, &hello);
        self.on_peer_hello(from, key, &hello);
        let pair = hello.report.as_ref().and_then(|report| report.pair);
        let asked_at = pair.and_then(|pair| pair.asked_at).map(Time);
        let is_formed = matches!(hello.holds, Holds::Formed(_));
        let is_client = hello.voters.is_empty() && hello.expect.is_none() && !hello.auto;
        // Stay hidden from new clients if another cluster has precedence, so that they find that one.
        let is_hidden = !is_formed && self.split_brain.senior().is_some();
        let wants_answer = hello.question
            && (self.cx.endpoint.has_joined() || is_client)
            && !is_hidden
            && !self.split_brain.is_retiring();
        let has_compared = self.split_brain.has_compared(&self.situation(), &hello);
        let lacks = self.situation().lacks(&hello);
        let step = self.cx.lobby.on_hello(from, key, hello, self.cx.now);
        self.form(step);
        if wants_answer {
            let mut answer = self.hello(from, key, false);
            if let Some(report) = &mut answer.report {
                report.has_compared = has_compared;
                report.pair = self.ask_pair(|pair, node| Some(pair.report(node, asked_at)));
                report.lacks = lacks;
            }
            self.cx.endpoint.send_in_lobby(from, &Body::Hello(answer));
        }
    }
}
