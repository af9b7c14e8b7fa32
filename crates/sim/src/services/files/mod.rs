//! Tests the rules of [`service::files`] on simulated disks that fail.
//!
//! The directory holds one file, which gets a new version whenever the program is seen running.
//! `disk.rs` loses and restores versions, and `history.rs` checks each start against the versions
//! that were really written. This file calls the rules in the same order as the library. Chunks are
//! not modelled, so a copy is stored in one step.

mod disk;
mod history;

use std::time::Duration;

use raft::Time;
use replica::LeaseId;
use service::ServiceKey;
use service::files::{
    Behind, Custody, Evidence, FilesReport, Head, Pace, Proof, Takeover, Wait, Writer,
};

use super::cluster::Cluster;
use disk::{Data, Disk, manifest, wall_ns};
pub(super) use history::History;

const AGE: Duration = Duration::from_secs(5);

pub(super) struct Directory {
    machine: String,
    pub(super) disk: Disk,
    pub(super) is_too_large: bool,
    pub(super) next_turn: Time,
    /// From a takeover until the program has ended.
    holding: Option<(Custody, Pace)>,
}

impl Directory {
    /// `appends`: the program adds to its file; otherwise it truncates and rewrites it.
    pub(super) fn new(machine: &str, appends: bool) -> Directory {
        Directory {
            machine: machine.to_owned(),
            disk: Disk::new(appends),
            is_too_large: false,
            next_turn: Time(0),
            holding: None,
        }
    }

    pub(super) fn lose_power(&mut self) {
        self.holding = None;
        self.disk.lose_power();
    }

    /// Returns whether the program may start.
    pub(super) fn take_over(&mut self, cluster: &mut Cluster, token: u64, now: Time) -> bool {
        let (Ok(takeover), mut custody) =
            self.with_evidence(cluster, |it| (it.takeover(), it.next_custody()))
        else {
            return false;
        };
        let copy = cluster
            .files
            .copy
            .as_ref()
            .map(|(_, version)| *version)
            .filter(|_| takeover != Takeover::Keep);
        if let Some(version) = copy {
            if takeover == Takeover::Replace {
                cluster
                    .files
                    .judge_removal(&self.machine, self.disk.version());
            }
            self.disk.restore(version, now);
        }
        let (mount, content) = (self.disk.mount(), &mut self.disk.content);
        let directory = *content.marker_ns.get_or_insert(wall_ns(now));
        let proof = content.proof.get_or_insert(Proof {
            directory,
            ..Proof::default()
        });
        (proof.mount, proof.generation) = (mount, proof.generation.max(custody.generation));
        (custody.token, custody.directory) = (token, proof.directory);
        self.record(cluster, &mut custody, now);
        if copy.is_some() {
            self.store(cluster, now);
        }
        cluster
            .files
            .judge_start(&self.machine, self.disk.version(), now);
        (self.holding, self.next_turn) = (Some((custody, Pace::new(AGE, now))), now + AGE / 50);
        true
    }

    /// The program writes. `token` is its claim, if it has one and the cluster can be reached.
    pub(super) fn run(
        &mut self,
        cluster: &mut Cluster,
        token: Option<u64>,
        is_open: bool,
        now: Time,
    ) {
        let Some((before, mut pace)) = self.holding.take() else {
            return;
        };
        self.disk
            .write(cluster.files.version_after(self.disk.version()), now);
        let is_stored = token.is_some() && !self.is_too_large;
        if is_stored {
            self.store(cluster, now);
        }
        self.next_turn = pace.tried(now, now, is_stored);
        let is_behind =
            !is_stored && (self.next_turn >= pace.due() || before.behind.is_some() || !is_open);
        let mut custody = before.clone();
        if let Some(token) = token {
            (custody.token, custody.is_open) = (token, is_open);
            custody.behind = is_behind.then(|| Behind::new("too large", None));
            if is_behind || custody != before || self.disk.content.is_unsaved {
                self.record(cluster, &mut custody, now);
            }
            cluster
                .files
                .note_contact(self.disk.version(), !is_open, now);
        } else if is_behind {
            self.advance(false, true, now);
        }
        self.holding = is_open.then_some((custody, pace));
        if is_open {
            self.disk.write(
                cluster.files.version_after(self.disk.version()),
                now + Duration::from_micros(1),
            );
        }
    }

    /// The program has ended without a claim under which to hand the files over.
    pub(super) fn seal(&mut self, now: Time) {
        if self.holding.take().is_some() {
            self.advance(true, false, now);
        }
    }

    pub(super) fn postpone(&mut self, now: Time) {
        self.next_turn = now + AGE;
    }

    pub(super) fn shortfall(&self, cluster: &Cluster) -> Option<&'static str> {
        self.with_evidence(cluster, |it| it.shortfall())
    }

    /// A standby's report.
    pub(super) fn examine(&self, cluster: &mut Cluster, now: Time) -> FilesReport {
        let (takeover, differs, late, is_left_behind) = self.with_evidence(cluster, |it| {
            (
                it.takeover(),
                it.differs(),
                it.late_report(),
                it.is_left_behind(),
            )
        });
        if let Some(custody) = late {
            cluster.put_json(ServiceKey::Custody, &custody, LeaseId::NONE, now);
        }
        let mut report = FilesReport {
            lacks_copy: cluster.files.copy.is_none(),
            is_left_behind,
            ..FilesReport::default()
        };
        report.record.is_ahead = takeover == Ok(Takeover::Keep) && differs;
        report.obstacle = takeover
            .err()
            .filter(|it| !matches!(it, Wait::Elsewhere(_)))
            .map(|it| it.to_string());
        report
    }

    fn with_evidence<T>(&self, cluster: &Cluster, decide: impl FnOnce(Evidence<'_>) -> T) -> T {
        let copy = cluster
            .files
            .copy
            .as_ref()
            .map(|(head, version)| (head, manifest(Data::Version(*version))));
        decide(Evidence {
            machine: &self.machine,
            local: &self.disk.survey(&cluster.files),
            copy: copy.as_ref().map(|(head, manifest)| (*head, manifest)),
            custody: cluster.custody().as_ref(),
            accepts_stale: false,
        })
    }

    fn store(&mut self, cluster: &mut Cluster, now: Time) {
        if self.disk.content.is_unsaved {
            self.disk.sync(now);
        }
        let version = self.disk.version().expect("the program has written");
        let writer = Writer {
            machine: self.machine.clone(),
            marker_ns: self.disk.content.marker_ns.expect("it was taken over"),
            taken_ns: wall_ns(now),
            unsaved_ns: 1,
            exclude: Vec::new(),
            digest: Some(manifest(Data::Version(version)).digest()),
        };
        let head = Head::after(
            cluster.files.copy.as_ref().map(|(head, _)| head),
            Vec::new(),
            writer,
        );
        cluster.files.store(head, version, now);
        self.disk.content.stored_ns = Some(wall_ns(now));
    }

    fn advance(&mut self, is_sealed: bool, is_unsaved: bool, now: Time) -> u64 {
        if is_sealed || is_unsaved {
            self.disk.sync(now);
        }
        self.disk.content.is_unsaved |= is_unsaved;
        let proof = self.disk.content.proof.as_mut().expect("it was taken over");
        (proof.generation, proof.is_sealed) = (proof.generation + 1, is_sealed);
        proof.generation
    }

    fn record(&mut self, cluster: &mut Cluster, custody: &mut Custody, now: Time) {
        custody.generation = self.advance(!custody.is_open, custody.behind.is_some(), now);
        let record = custody.clone().after(cluster.custody().as_ref());
        cluster.put_json(ServiceKey::Custody, &record, LeaseId::NONE, now);
        self.disk.content.is_unsaved = custody.behind.is_some();
    }
}

/// `mqraft service accept-copy`.
pub(super) fn accept_copy(cluster: &mut Cluster, now: Time) {
    let mut custody = cluster.custody().unwrap_or_default();
    if let Some(behind) = &mut custody.behind {
        (behind.accepted, cluster.files.is_accepted) = (true, true);
        cluster.put_json(ServiceKey::Custody, &custody, LeaseId::NONE, now);
    }
}
