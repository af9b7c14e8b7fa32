//! Builds a [`Context`] for the tests of single parts, which need no whole node.

use std::time::Duration;

use protocol::channel::link::LinkSession;
use protocol::wire::{Formation, Holds, to_vec};
use raft::{Durable, HardState, NodeKey, Raft, Term, Time};

use super::world::name;
use crate::context::{Context, Phase};
use crate::{AgreedNode, AgreedRole, Config, Effect, Event, Incarnation, Metric, Plan, Tags};

/// The configuration of the node `a`, whose id is 1.
pub(crate) fn config() -> Config {
    Config::new(name("a"), NodeKey(1), name("plant"), Vec::new())
}

/// A connected node of a cluster with these voters, whose ids count from 1. It knows no leader.
pub(crate) fn voter(config: &Config, voters: &[&str]) -> Context {
    let voters = (1..)
        .map(NodeKey)
        .zip(voters.iter().map(|it| it.to_string()));
    let formation = match config.plan {
        Plan::Auto => Formation::auto(voters.collect(), config.settings),
        _ => Formation::new(voters.collect(), config.settings),
    };
    let log = Durable::of_log(HardState::new(Term(1), None), vec![formation.first_entry()]);
    let record = to_vec(&Holds::Formed(formation.clone()));
    let mut cx = Context::new(config, Some(&record), log.clone(), [7; 32], Time(0)).unwrap();
    cx.endpoint.join(&formation);
    cx.raft = Some(Raft::new(config.key, cx.options, 7, log, cx.now));
    cx.phase = Phase::Running;
    cx.live.open(LinkSession::first(1));
    let sessions = cx.live.ids(cx.endpoint.incarnation);
    step_raft(&mut cx, raft::Input::Sessions(sessions));
    cx
}

/// The leader of a cluster with one voter, after it has applied an entry of its term.
pub(crate) fn leader(config: &Config) -> Context {
    let mut cx = voter(config, &["a"]);
    pass(&mut cx, Duration::from_secs(3));
    assert!(cx.leads() && cx.is_current());
    cx
}

/// Advances the time, and lets Raft notice.
pub(crate) fn pass(cx: &mut Context, time: Duration) {
    cx.now = cx.now + time;
    step_raft(cx, raft::Input::Tick);
}

/// Steps Raft with a disk that takes no time, and applies what it commits. Other effects are dropped.
pub(crate) fn step_raft(cx: &mut Context, input: raft::Input) {
    for effect in cx.raft.as_mut().unwrap().step(input, cx.now) {
        match effect {
            raft::Effect::Persist(persist) => step_raft(cx, raft::Input::Persisted(persist.seq)),
            raft::Effect::Apply(entries) => {
                for entry in entries {
                    cx.store.apply(&entry);
                    cx.consensus.applied_term = entry.term;
                }
            }
            _ => {}
        }
    }
}

/// Takes all effects, and returns the events among them.
pub(crate) fn take_events(cx: &mut Context) -> Vec<Event> {
    let events = cx.effects.drain(..).filter_map(|effect| match effect {
        Effect::Event(event) => Some(event),
        _ => None,
    });
    events.collect()
}

/// The record of an online voter, for `Presence::adopt`.
pub(crate) fn listed(voter: &str, id: u8) -> AgreedNode {
    AgreedNode {
        name: name(voter),
        key: NodeKey(id.into()),
        incarnation: Incarnation([id; 16]),
        role: AgreedRole::Voter,
        metric: Metric::default(),
        tags: Tags::default(),
    }
}
