//! The direct path of a pair: one TCP connection between the first two hosts.
//!
//! It ends with either process, retains nothing and carries no flags. Each direction is cut by itself, and then holds what
//! was sent, until it heals or an end gives the connection up. That end alone gets its peer's will.

use std::collections::VecDeque;

use replica::{Input, Link, LinkSession, Publish};

use crate::broker::matches;
use crate::event::{Event, MS, Micros};
use crate::node::Death;
use crate::world::World;

/// How often the ends try to connect, and look whether the other one is silent.
const TURN: Micros = 250 * MS;

#[derive(Debug, Default)]
pub(crate) struct DirectPath {
    /// By host.
    ends: [End; 2],
    connections: u64,
}

#[derive(Debug, Default)]
struct End {
    /// The connection that the process believes in, and the will of its peer there.
    connection: Option<(u64, Publish)>,
    filters: Vec<String>,
    /// The connections of this process so far.
    epoch: u64,
    /// When the peer was last within reach.
    heard_at: Micros,
    /// The host's own faults: nothing leaves it, nothing reaches it, all reaches it so much later.
    is_mute: bool,
    is_deaf: bool,
    slow: Micros,
    /// Nothing arrives before this: a connection delivers in order.
    after: Micros,
    held: VecDeque<DirectEvent>,
}

#[derive(Debug)]
pub(crate) enum DirectEvent {
    Turn,
    /// A message reaches a host; `None`: the end of the connection.
    Arrives {
        host: usize,
        connection: u64,
        publish: Option<Publish>,
    },
}

impl DirectPath {
    fn reaches(&self, host: usize) -> bool {
        !self.ends[host].is_deaf && !self.ends[1 - host].is_mute
    }

    fn connection(&self, host: usize) -> Option<u64> {
        self.ends[host]
            .connection
            .as_ref()
            .map(|(number, _)| *number)
    }
}

impl World {
    pub(crate) fn has_direct_path(&self, host: usize) -> bool {
        self.plan.profile.direct && host < 2
    }

    pub(crate) fn begin_direct_path(&mut self) {
        if self.plan.profile.direct {
            self.queue
                .push(self.now + TURN, Event::Direct(DirectEvent::Turn));
        }
    }

    pub(crate) fn on_direct_path(&mut self, event: DirectEvent) {
        let path = &mut self.pair.path;
        match event {
            DirectEvent::Turn => self.keep_direct_path(),
            DirectEvent::Arrives {
                host, connection, ..
            } if path.connection(host) != Some(connection) => {}
            DirectEvent::Arrives { host, .. } if !path.reaches(host) => {
                path.ends[host].held.push_back(event);
            }
            DirectEvent::Arrives { host, publish, .. } => match publish {
                Some(publish) => self.arrive(host, received(publish)),
                None => self.close_direct_path(host),
            },
        }
    }

    fn is_running(&self, host: usize) -> bool {
        self.hosts[host].process.is_some() && !self.hosts[host].paused
    }

    fn keep_direct_path(&mut self) {
        self.begin_direct_path();
        let runs = World::is_running;
        for host in 0..2 {
            let path = &self.pair.path;
            let is_shared = path.connection(host) == path.connection(1 - host);
            if is_shared && path.reaches(host) && runs(self, 1 - host) {
                self.pair.path.ends[host].heard_at = self.now;
            }
            let overdue_at =
                self.pair.path.ends[host].heard_at + self.plan.profile.keep_alive * 3 / 2;
            if self.now >= overdue_at && runs(self, host) {
                self.close_direct_path(host);
            }
        }
        let path = &self.pair.path;
        let is_closed = (0..2).any(|host| path.connection(host).is_none());
        if is_closed && (0..2).all(|host| path.reaches(host) && runs(self, host)) {
            self.open_direct_path();
        }
    }

    /// A new connection takes the place of one that only one end still believes in.
    fn open_direct_path(&mut self) {
        self.happened("a direct path comes up");
        self.pair.path.connections += 1;
        let sessions = [0, 1].map(|host| {
            let end = &mut self.pair.path.ends[host];
            end.epoch += 1;
            let (link, epoch) = (Link::DIRECT, end.epoch);
            LinkSession { link, epoch }
        });
        for host in 0..2 {
            let (will, filters) = self.hosts[host].session_needs(sessions[host]);
            let DirectPath { ends, connections } = &mut self.pair.path;
            ends[1 - host].connection = will.map(|will| (*connections, will));
            (ends[host].filters, ends[host].heard_at) = (filters, self.now);
            ends[host].held.clear();
        }
        for (host, session) in sessions.into_iter().enumerate() {
            self.arrive(host, Input::Connected(session));
        }
    }

    fn close_direct_path(&mut self, host: usize) {
        let Some((connection, will)) = self.pair.path.ends[host].connection.take() else {
            return;
        };
        self.trace(host, || "its direct path is gone".to_owned());
        self.carry_directly(1 - host, connection, None);
        self.arrive_together(host, [received(will), Input::Disconnected(Link::DIRECT)]);
    }

    pub(crate) fn leave_direct_path(&mut self, host: usize, death: Death) {
        if !self.has_direct_path(host) {
            return;
        }
        let end = &mut self.pair.path.ends[host];
        end.epoch = 0;
        if let (Some((connection, _)), Death::Process) = (end.connection.take(), death) {
            self.carry_directly(1 - host, connection, None);
        }
    }

    pub(crate) fn send_directly(&mut self, host: usize, publish: &Publish) {
        if !self.has_direct_path(host) {
            return;
        }
        let Some(connection) = self.pair.path.connection(host) else {
            return;
        };
        let name = &self.hosts[host].name;
        if publish.topic.ends_with(&format!("/rpc/{name}/{name}")) {
            // A node's probe goes to its peer and back.
            let path = &self.pair.path;
            if path.reaches(1 - host)
                && path.connection(1 - host) == Some(connection)
                && self.is_running(1 - host)
            {
                self.carry_directly(host, connection, Some(publish.clone()));
            }
        }
        let mut filters = self.pair.path.ends[1 - host].filters.iter();
        if filters.any(|filter| matches(filter, &publish.topic)) {
            self.carry_directly(1 - host, connection, Some(publish.clone()));
        }
    }

    fn carry_directly(&mut self, host: usize, connection: u64, publish: Option<Publish>) {
        let delay = self.one_way();
        let end = &mut self.pair.path.ends[host];
        end.after = end.after.max(self.now + delay + end.slow);
        let arrives = DirectEvent::Arrives {
            host,
            connection,
            publish,
        };
        self.queue.push(end.after, Event::Direct(arrives));
    }

    pub(crate) fn cut_direct_path(&mut self, host: usize, up: bool, down: bool) {
        if self.has_direct_path(host) {
            let end = &mut self.pair.path.ends[host];
            end.is_mute |= up;
            end.is_deaf |= down;
        }
    }

    pub(crate) fn slow_down_direct_path(&mut self, host: usize, delay: Micros) {
        self.pair.path.ends[host].slow = delay;
    }

    pub(crate) fn heal_direct_path(&mut self, host: usize) {
        if !self.has_direct_path(host) {
            return;
        }
        let end = &mut self.pair.path.ends[host];
        (end.is_mute, end.is_deaf) = (false, false);
        for to in 0..2 {
            for event in std::mem::take(&mut self.pair.path.ends[to].held) {
                self.on_direct_path(event);
            }
        }
    }
}

fn received(publish: Publish) -> Input {
    Input::Received {
        over: Link::DIRECT,
        topic: publish.topic,
        payload: publish.payload,
        retained: false,
    }
}
