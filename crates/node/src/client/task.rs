//! The task behind the handles of a [`Client`](super::Client): it runs the engine and hands out the answers.
//!
//! The task lets other callers run before it sends, so that their requests share a frame.

use bytes::Bytes;
use replica::{ClientEffect, ClientEvent, ClientInput, KeyRing, Reading, Token};
use tokio::sync::{mpsc, oneshot};

use super::engine::Engine;
use crate::kv::callers::Callers;
use crate::kv::command::Ask;
use crate::kv::watchers::Watchers;

/// How many questions are taken at once: thousands that hear of one change ask for the next together.
const ASKS: usize = 256;

/// How often other tasks may run before questions go out, as long as that brings more.
const YIELDS: usize = 4;

/// Orders to a client's task, other than requests about the state.
#[derive(Debug)]
pub(super) enum Order {
    /// Tell this listener what nodes say from now on.
    Listen(mpsc::UnboundedSender<ClientEvent>),
    /// Ask nodes.
    Say(Vec<ClientInput>),
    /// Take new keys, and say that they are taken.
    SetKeys(KeyRing, oneshot::Sender<()>),
    /// Read a key in the copy of the node that the client goes through, if there is one.
    ReadAtNode(Bytes, oneshot::Sender<Reading>),
    /// End the sessions.
    Close,
}

pub(super) struct Task {
    engine: Engine,
    last_token: u64,
    callers: Callers,
    watchers: Watchers,
    listeners: Vec<mpsc::UnboundedSender<ClientEvent>>,
}

impl Task {
    pub(super) fn new(engine: Engine) -> Task {
        Task {
            engine,
            last_token: 0,
            callers: Callers::default(),
            watchers: Watchers::default(),
            listeners: Vec::new(),
        }
    }

    /// A task that takes over the open questions of a client that went through a node.
    pub(super) fn after_relay(
        engine: Engine,
        asks: impl Iterator<Item = Ask>,
        order: Option<Order>,
    ) -> Task {
        let mut task = Task::new(engine);
        let inputs: Vec<ClientInput> = asks.flat_map(|ask| task.take(ask)).collect();
        let mut effects = task.step(inputs);
        effects.extend(order.and_then(|order| task.obey(order)).unwrap_or_default());
        task.carry_out(effects);
        task
    }

    /// Runs until the last handle is dropped, one closes the client, or a session is given up. Callers
    /// that wait then learn it by the end of their senders.
    pub(super) async fn run(
        mut self,
        mut asked: mpsc::Receiver<Ask>,
        mut orders: mpsc::UnboundedReceiver<Order>,
    ) {
        let mut asks = Vec::new();
        loop {
            let effects = tokio::select! {
                count = asked.recv_many(&mut asks, ASKS) => match count {
                    0 => break,
                    _ => {
                        gather(&mut asked, &mut asks).await;
                        self.watchers.next_step();
                        let inputs = asks.drain(..).flat_map(|ask| self.take(ask));
                        let inputs: Vec<ClientInput> = inputs.collect();
                        self.step(inputs)
                    }
                },
                // A handle of the state may outlive all handles of the client.
                Some(order) = orders.recv() => match self.obey(order) {
                    Some(effects) => effects,
                    None => break,
                },
                inputs = self.engine.next_inputs() => match inputs {
                    Ok(inputs) => self.step(inputs),
                    Err(_) => break,
                },
            };
            self.carry_out(effects);
        }
        self.callers = Callers::default();
        self.watchers = Watchers::default();
        self.listeners.clear();
        self.engine.close().await;
    }

    fn step(&mut self, inputs: Vec<ClientInput>) -> Vec<ClientEffect> {
        let cancel = self.callers.gone().map(ClientInput::Cancel);
        self.engine.step(cancel.into_iter().chain(inputs))
    }

    /// `None`: the client ends.
    fn obey(&mut self, order: Order) -> Option<Vec<ClientEffect>> {
        match order {
            Order::Listen(listener) => {
                self.listeners.retain(|listener| !listener.is_closed());
                self.listeners.push(listener);
                Some(Vec::new())
            }
            Order::Say(inputs) => Some(self.step(inputs)),
            Order::SetKeys(keys, taken) => {
                self.engine.set_login_keys(keys.clone());
                let effects = self.step(vec![ClientInput::SetKeys(keys)]);
                let _ = taken.send(());
                Some(effects)
            }
            Order::ReadAtNode(..) => Some(Vec::new()),
            Order::Close => None,
        }
    }

    fn take(&mut self, ask: Ask) -> Vec<ClientInput> {
        self.last_token += 1;
        let token = Token(self.last_token);
        let Some(ask) = ask.admit(&self.engine.clusters_left) else {
            return Vec::new();
        };
        match ask {
            Ask::Request {
                operation,
                timeout,
                answer,
                ..
            } => {
                self.callers.add(token, &operation, None, answer);
                vec![ClientInput::Request {
                    token,
                    operation,
                    timeout,
                }]
            }
            Ask::Watch {
                range,
                from,
                answer,
                ..
            } => {
                let gone = self.watchers.add(token, answer).into_iter();
                let watch = ClientInput::Watch { token, range, from };
                gone.map(ClientInput::Unwatch).chain([watch]).collect()
            }
        }
    }

    fn carry_out(&mut self, effects: Vec<ClientEffect>) {
        for effect in effects {
            match effect {
                ClientEffect::Done { token, result } => {
                    if result.is_ok() {
                        self.engine.is_formed();
                    }
                    self.callers.answer(token, result, || None);
                }
                ClientEffect::Watched { token, watched } => self.watchers.answer(token, watched),
                ClientEffect::Event(event) => {
                    let tell = |listener: &mpsc::UnboundedSender<ClientEvent>| {
                        listener.send(event.clone()).is_ok()
                    };
                    self.listeners.retain(tell);
                }
                // Published by the engine.
                ClientEffect::Publish(_) => {}
            }
        }
    }
}

/// Adds the questions of callers that are ready to run, so that all share a message. A runtime with several
/// threads runs a task right after the one that woke it: each question would else go out alone.
async fn gather(asked: &mut mpsc::Receiver<Ask>, asks: &mut Vec<Ask>) {
    for _ in 0..YIELDS {
        let before = asks.len();
        if before == ASKS {
            return;
        }
        tokio::task::yield_now().await;
        asks.extend(std::iter::from_fn(|| asked.try_recv().ok()).take(ASKS - before));
        if asks.len() == before {
            return;
        }
    }
}
