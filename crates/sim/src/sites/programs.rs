//! One program on every machine, which runs while it holds a claim, as under `mqraft run`; and the judge of these
//! claims, whichever clusters they are of.

use std::collections::BTreeMap;

use bytes::Bytes;
use replica::{
    Action, ActionResult, Answer, Condition, KeyRange, LeaseId, Operation, RequestError, Survivor,
    Target, Token, Transaction, Write,
};

use super::SiteEvent;
use crate::check::Checker;
use crate::disk::Disk;
use crate::event::{MS, Micros, SECOND};
use crate::world::World;

/// The time to live of a claim: enough for the slowest link and disk.
pub(super) const TTL: Micros = 20 * SECOND;

/// How often a program looks whether there is something to ask for.
const TURN: Micros = 500 * MS;

const QUEUE: &str = "_/election/program/";

#[derive(Default)]
pub(crate) struct Programs {
    by_host: BTreeMap<usize, Program>,
    /// Every start of the program.
    starts: Vec<Start>,
    /// For a cluster and another that had a leader then, the highest revision that a node had when it retired.
    retired: BTreeMap<(usize, usize), u64>,
}

#[derive(Clone, Copy, Debug)]
struct Start {
    host: usize,
    cluster: usize,
    token: u64,
}

#[derive(Default)]
struct Program {
    /// The process of its host that it belongs to.
    life: u64,
    /// The lease, and until when it is certain.
    lease: Option<(LeaseId, Micros)>,
    is_queued: bool,
    runs: bool,
    asked: Option<(Token, Micros)>,
}

/// Stands in the queue unless it does already, and asks who is first.
fn campaign(lease: LeaseId) -> Operation {
    let key = Bytes::from(format!("{QUEUE}{lease}"));
    let first = Action::Get {
        range: KeyRange::Prefix(QUEUE.into()),
        oldest: 1,
    };
    let put = Action::put_with(key.clone(), Bytes::new(), Some(lease));
    Operation::Write(Write::Transaction(Transaction {
        conditions: vec![Condition::equal(key, Target::Created(0))],
        then: vec![put, first.clone()],
        otherwise: vec![first],
    }))
}

/// A waiting program only reads, as one that watches the queue does.
fn look() -> Operation {
    Operation::Range(replica::RangeRequest::all(KeyRange::Prefix(QUEUE.into())))
}

fn revision_on(disk: &Disk) -> u64 {
    let state = Survivor::read(disk.formation.as_deref(), &disk.durable);
    state.map_or(0, |state| state.store.revision())
}

impl World {
    pub(super) fn begin_programs(&mut self) {
        for host in self.voters() {
            if self.plan.profile.has_programs && !self.is_witness(host) {
                self.expect(TURN, SiteEvent::ProgramTurn { host });
            }
        }
    }

    pub(super) fn program_turn(&mut self, host: usize) {
        self.expect(self.now + TURN, SiteEvent::ProgramTurn { host });
        let (now, h) = (self.now, &self.hosts[host]);
        let program = self.sites.programs.by_host.entry(host).or_default();
        if program.life != h.life || program.lease.is_some_and(|(_, until)| now >= until) {
            *program = Program {
                life: h.life,
                ..Program::default()
            };
        }
        if h.process.is_none() || h.paused || h.leaves || program.asked.is_some() {
            return;
        }
        let operation = match program.lease {
            None => Operation::Write(Write::Grant { ttl_ms: TTL / MS }),
            Some((lease, until)) if until - now < TTL * 3 / 4 => Operation::KeepAlive(lease),
            Some(_) if program.runs => return,
            Some(_) if program.is_queued => look(),
            Some((lease, _)) => campaign(lease),
        };
        program.asked = Some((Token(self.history.len() as u64), now));
        self.request(host, operation);
    }

    pub(super) fn program_is_answered(
        &mut self,
        token: Token,
        result: &Result<Answer, RequestError>,
    ) {
        let mut programs = self.sites.programs.by_host.iter_mut();
        let asked = programs.find(|(_, program)| program.asked.is_some_and(|(of, _)| of == token));
        let Some((&host, program)) = asked else {
            return;
        };
        let (_, asked_at) = program.asked.take().expect("just found");
        let queue = match result {
            Ok(Answer::Granted(granted)) => {
                // A claim that has lapsed is not resumed.
                if program.lease.is_none_or(|(_, until)| self.now < until) {
                    let drift = TTL * 2 * self.plan.profile.drift_ppm / 1_000_000;
                    program.lease = Some((granted.lease, asked_at + TTL - drift));
                }
                return;
            }
            Ok(Answer::Transacted(done)) => match done.results.last() {
                Some(ActionResult::Got(first)) => first,
                other => panic!("a campaign is answered with {other:?}"),
            },
            Ok(Answer::Range(reading)) => &reading.pairs,
            _ => return,
        };
        program.is_queued = true;
        let first = queue.iter().min_by_key(|pair| pair.created);
        let is_own = |lease| {
            program
                .lease
                .is_some_and(|(own, until)| own == lease && self.now < until)
        };
        if let Some(first) = first.filter(|first| is_own(first.lease)) {
            self.program_starts(host, first.created);
        }
    }

    fn program_starts(&mut self, host: usize, token: u64) {
        let cluster = self.hosts[host].cluster;
        self.trace(host, || format!("starts the program with token {token}"));
        self.happened("program starts");
        // Sites that a bridge or a partition keeps apart may each run it.
        let is_heard =
            |other: &usize| self.plan.profile.is_plant() || self.hosts[*other].cluster == cluster;
        if let Some(other) = self.running_programs().into_iter().find(is_heard) {
            let what = format_args!("starts the program while host {other} runs it");
            self.at(host).broken(Checker::LockExclusion, what);
        }
        let programs = &mut self.sites.programs;
        programs.by_host.entry(host).or_default().runs = true;
        programs.starts.push(Start {
            host,
            cluster,
            token,
        });
    }

    /// A machine that is shut down ends its program, and gives the claim up.
    pub(super) fn stop_program(&mut self, host: usize) {
        let program = self.sites.programs.by_host.remove(&host);
        let program = program.filter(|program| program.life == self.hosts[host].life);
        if let Some((lease, _)) = program.and_then(|program| program.lease) {
            self.request(host, Operation::Write(Write::Revoke(lease)));
        }
    }

    pub(super) fn program_start_count(&self) -> usize {
        self.sites.programs.starts.len()
    }

    pub(super) fn running_programs(&self) -> Vec<usize> {
        let runs = |(host, program): &(&usize, &Program)| {
            let is_certain = program.lease.is_some_and(|(_, until)| self.now < until);
            program.runs && is_certain && program.life == self.hosts[**host].life
        };
        let running = self.sites.programs.by_host.iter().filter(runs);
        running.map(|(host, _)| *host).collect()
    }

    /// All has healed, and some cluster has a leader: the program runs once, with a token above all that clusters gave
    /// out which have met this one.
    pub(super) fn check_program(&mut self) {
        let until = self.now + 6 * TTL;
        let mut found = self.sole_program();
        while self.now < until && found.is_err() {
            self.run_until(self.now + SECOND);
            found = self.sole_program();
        }
        if let Err((checker, why)) = found {
            panic!("{checker}: after all healed {why}");
        }
        self.happened("the program runs once");
    }

    /// Whether a token is still on the disk of a node, or was when that node retired beside the cluster `survivor`.
    fn is_token_known(&self, start: &Start, survivor: usize) -> bool {
        let is_intact = |disk: &&Disk| !self.sites.plant.restored.contains(&disk.key);
        let on_disks = self
            .disks_of(start.cluster)
            .filter(is_intact)
            .map(revision_on)
            .max();
        let retired = self.sites.programs.retired.get(&(start.cluster, survivor));
        on_disks.max(retired.copied()) >= Some(start.token)
    }

    /// A disk was replaced. Tokens that only that disk knew stay lost, however far the other disks' revisions
    /// grow afterwards.
    pub(super) fn forget_lost_tokens(&mut self) {
        let mut starts = std::mem::take(&mut self.sites.programs.starts);
        let retired = &self.sites.programs.retired;
        starts.retain(|start| {
            let mut survivors = retired
                .keys()
                .map(|(_, survivor)| *survivor)
                .chain([start.cluster]);
            survivors.any(|survivor| self.is_token_known(start, survivor))
        });
        self.sites.programs.starts = starts;
    }

    pub(super) fn note_retired_tokens(&mut self, host: usize) {
        let (cluster, revision) = (
            self.hosts[host].cluster,
            revision_on(&self.hosts[host].disk),
        );
        for other in self.voters() {
            if self.role(other) == Some(raft::Role::Leader) {
                let pair = (cluster, self.hosts[other].cluster);
                let known = self.sites.programs.retired.entry(pair).or_default();
                *known = revision.max(*known);
            }
        }
    }

    fn sole_program(&self) -> Result<(), (Checker, String)> {
        let running = self.running_programs();
        let [host] = running[..] else {
            return Err((
                Checker::LockExclusion,
                format!("the hosts {running:?} run the program"),
            ));
        };
        let starts = &self.sites.programs.starts;
        let last = starts.iter().rposition(|start| start.host == host);
        let (earlier, [last, ..]) = starts.split_at(last.expect("it has started")) else {
            unreachable!("the position is in the list");
        };
        // An old image has given out tokens that no disk knows of any more.
        let is_same_history =
            |start: &Start| start.cluster == last.cluster && !self.sites.plant.is_image_restored;
        let has_met =
            |start: &&Start| is_same_history(start) || self.is_token_known(start, last.cluster);
        match earlier
            .iter()
            .filter(has_met)
            .find(|start| start.token >= last.token)
        {
            Some(higher) => Err((
                Checker::LockTokens,
                format!("{last:?} runs after {higher:?}"),
            )),
            None => Ok(()),
        }
    }
}
