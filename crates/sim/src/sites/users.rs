//! Users at the sites: what they were promised, and that no retirement takes it from them.

use std::collections::BTreeMap;

use bytes::Bytes;
use raft::{Index, Role};
use replica::{Answer, LeaseId, Operation, RequestError, Token, Write};

use super::{SiteEvent, names};
use crate::check::{At, Checker};
use crate::event::{MS, Micros, SECOND};
use crate::faults::Fault;
use crate::world::World;

/// The time to live of every lease.
const TTL: Micros = 15 * SECOND;

/// How every key of a user begins.
pub(super) const PREFIX: &str = "user/";

#[derive(Default)]
pub(crate) struct Users {
    /// So many writes wait for the moment at which a cluster retires.
    pub(crate) late_writes: u64,
    /// The keys that were acknowledged, each with its cluster.
    pub(super) written: Vec<(usize, Bytes)>,
    /// The keys on the disks of machines that were rebuilt.
    pub(super) destroyed: Vec<Bytes>,
    holders: Vec<Holder>,
    asked: BTreeMap<Token, Asked>,
}

/// A user that renews one lease for as long as it can, and then takes another.
struct Holder {
    host: usize,
    held: Option<Held>,
}

#[derive(Clone, Copy)]
struct Held {
    /// The process that holds it.
    life: u64,
    lease: LeaseId,
    /// Until then it may count on the lease.
    until: Micros,
}

enum Asked {
    Write { host: usize, key: Bytes },
    Lease { holder: usize, at: Micros },
}

impl World {
    pub(crate) fn user_writes(&mut self, host: usize) {
        let key = Bytes::from(format!("{PREFIX}{:06}", self.history.len()));
        let put = self.draw_put(key.clone());
        self.user_asks(host, put, Asked::Write { host, key });
    }

    /// If a write waits for a retirement, it reaches this leader just after `due`.
    pub(super) fn write_late(&mut self, host: usize, due: Micros) {
        if self.sites.users.late_writes == 0 || self.role(host) != Some(Role::Leader) {
            return;
        }
        self.sites.users.late_writes -= 1;
        self.mattered(Fault::UserWritesLate.name());
        let at = due + self.rng.spread(10, 50 * MS);
        self.expect(at, SiteEvent::Write { host });
    }

    pub(crate) fn user_holds_lease(&mut self, host: usize) {
        self.sites.users.holders.push(Holder { host, held: None });
        self.renew(self.sites.users.holders.len() - 1);
    }

    pub(super) fn renew(&mut self, holder: usize) {
        let at = self.now;
        self.expect(at + TTL / 5, SiteEvent::Renew { holder });
        let user = &self.sites.users.holders[holder];
        let operation = match self.counts_on(user) {
            Some(held) => Operation::KeepAlive(held.lease),
            None => Operation::Write(Write::Grant { ttl_ms: TTL / MS }),
        };
        self.user_asks(user.host, operation, Asked::Lease { holder, at });
    }

    fn counts_on(&self, holder: &Holder) -> Option<Held> {
        let life = self.hosts[holder.host].life;
        holder
            .held
            .filter(|held| held.life == life && self.now < held.until)
    }

    fn user_asks(&mut self, host: usize, operation: Operation, asked: Asked) {
        // Noted first, since a leader may answer at once.
        let token = Token(self.history.len() as u64);
        self.sites.users.asked.insert(token, asked);
        self.request(host, operation);
    }

    pub(crate) fn user_is_answered(&mut self, token: Token, result: Result<Answer, RequestError>) {
        self.program_is_answered(token, &result);
        let users = &mut self.sites.users;
        let Some(asked) = users.asked.remove(&token) else {
            return; // A request of a program, or of the node's own.
        };
        match (asked, &result) {
            (Asked::Write { host, key }, Ok(_)) => {
                users.written.push((self.hosts[host].cluster, key))
            }
            (Asked::Lease { holder, at }, Ok(Answer::Granted(granted))) => {
                let holder = &mut users.holders[holder];
                let h = &self.hosts[holder.host];
                holder.held = Some(Held {
                    life: h.life,
                    lease: granted.lease,
                    until: at + TTL - TTL * self.plan.profile.drift_ppm / 1_000_000,
                });
            }
            _ => {}
        }
        self.history.done(token, result, self.now);
    }

    /// A node that retires has no acknowledged key on its disk, and no user that counts on a lease.
    pub(super) fn check_retirement(&self, host: usize) {
        let h = &self.hosts[host];
        let at = self.at(host);
        let users = &self.sites.users;
        if self.running_programs().contains(&host) {
            at.broken(Checker::Retirement, format_args!("runs the program"));
        }
        if !self.is_judged() || self.sites.take_overs.keeping.contains(&host) {
            return;
        }
        let log = self.judges[h.cluster].committed(Index(1));
        for (_, key) in users.written.iter().filter(|(of, _)| *of == h.cluster) {
            let entry = log.iter().find(|entry| names(entry, key));
            let entry = entry.expect("what is acknowledged is committed");
            if h.disk.holds(entry.index, entry.term) {
                at.broken(Checker::Retirement, format_args!("gives up {key:?}"));
            }
        }
        for holder in users.holders.iter().filter(|holder| holder.host == host) {
            if let Some(Held { until, .. }) = self.counts_on(holder) {
                let what = format_args!("gives up a lease that lasts until {until} us");
                at.broken(Checker::Retirement, what);
            }
        }
    }

    pub(super) fn at(&self, host: usize) -> At<'_> {
        At::new(self.now, host, &self.hosts[host].name)
    }
}
