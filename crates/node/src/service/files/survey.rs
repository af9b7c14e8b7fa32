//! Gathering the [`Evidence`] for a takeover from the cluster and the disk.

use std::sync::Arc;

use service::files::{
    Choice, Content, Custody, Evidence, Local, Manifest, OwnFiles, Proof, Takeover, Wait,
};

use super::anchor::{create, mount_of, read_proof};
use super::custodian::Versioned;
use super::download::Outline;
use super::exclude::{parse_all, without_excluded};
use super::listing::{ADDED, FOLLOWS, KEEP, OUTDATED, Root, STORED, UNSAVED};
use super::plan::{Needs, Plan};
use super::shadow::Shadow;
use crate::error::{Error, Result};

/// The cluster's part of the evidence.
pub(super) struct Records {
    pub(super) machine: String,
    pub(super) service: String,
    pub(super) accepts_stale: bool,
    pub(super) asks_for_choice: bool,
    pub(super) copy: Option<Outline>,
    pub(super) custody: Versioned<Custody>,
    /// An operator's choice about this machine's files.
    pub(super) choice: Versioned<Choice>,
    /// The service's patterns.
    pub(super) exclude: Vec<String>,
    /// The patterns of the files about which the copy says nothing to this machine.
    pub(super) left_out: Vec<String>,
    /// All were read at this revision or later.
    pub(super) revision: u64,
}

impl Records {
    /// Another machine's copy is restored whole, so that a new pattern leaves no old file in place of a stored one.
    fn exclude_at_takeover(&self) -> &[String] {
        let custody = self.custody.record.as_ref();
        let ran_here = custody.is_some_and(|it| it.machine == self.machine);
        match self.copy.as_ref().map(|it| &it.head.writer) {
            Some(writer) if writer.machine != self.machine && !ran_here => &self.left_out,
            _ => &self.exclude,
        }
    }
}

/// A directory beside the cluster's records, and the decision.
pub(super) struct Survey {
    pub(super) records: Arc<Records>,
    /// Without the files that the copy has left out: it says nothing of them, so they stay as they are.
    pub(super) local: Manifest,
    /// The copy, without the files that this takeover leaves out.
    pub(super) wanted: Manifest,
    pub(super) takeover: std::result::Result<Takeover, Wait>,
    /// The directory counts, and differs from the copy.
    pub(super) is_ahead: bool,
    /// The copy counts, although it had fallen behind this directory.
    pub(super) has_unsaved: bool,
    pub(super) is_left_behind: bool,
    /// An operator has chosen this directory's files in place of the copy.
    pub(super) is_chosen: bool,
    pub(super) own_files: Option<OwnFiles>,
    pub(super) shortfall: Option<&'static str>,
    pub(super) changes_hands: bool,
    pub(super) copied_ms: Option<u64>,
    pub(super) late_report: Option<Custody>,
    pub(super) next_custody: Custody,
    needs: Needs,
    seen: (Arc<Manifest>, Marks),
}

/// The content of `.mqraft`.
#[derive(PartialEq)]
struct Marks {
    marker_ns: Option<u64>,
    proof: Option<Proof>,
    is_unsaved: bool,
    is_vouched_for: bool,
    needs_choice: bool,
    is_added: bool,
    stored_ns: Option<u64>,
}

impl Survey {
    /// Reads the directory. Returns `before` if nothing has changed since.
    pub(super) fn of(
        shadow: &mut Shadow,
        records: Arc<Records>,
        before: Option<Survey>,
    ) -> Result<Survey> {
        shadow.exclude = parse_all(records.exclude_at_takeover());
        let root = Root::create(&shadow.path)?;
        let marks = Marks {
            marker_ns: root.marker_ns(),
            proof: read_proof(&root),
            is_unsaved: root.stamp(UNSAVED).is_some(),
            is_vouched_for: root.stamp(KEEP).is_some(),
            needs_choice: records.asks_for_choice && super::choice::needs_choice(&root),
            is_added: records.asks_for_choice && root.stamp(ADDED).is_some(),
            stored_ns: root.stamp(STORED).map(|it| it.modified_ns),
        };
        let manifest = shadow.survey(&root)?;
        let is_same = |it: &Survey| {
            Arc::ptr_eq(&it.records, &records)
                && Arc::ptr_eq(&it.seen.0, &manifest)
                && it.seen.1 == marks
        };
        if let Some(before) = before.filter(is_same) {
            return Ok(before);
        }
        let copy = records.copy.as_ref();
        let left_out = parse_all(&records.left_out);
        let mut wanted = copy
            .map(|it| without_excluded(&shadow.exclude, &it.manifest))
            .unwrap_or_default();
        if left_out != shadow.exclude {
            wanted = without_excluded(&left_out, &wanted);
        }
        let mut local = Local {
            manifest: without_excluded(&left_out, &manifest),
            changed_ns: shadow
                .listing()
                .iter()
                .map(|(path, stamp)| (path.clone(), stamp.changed_ns))
                .collect(),
            marker_ns: marks.marker_ns,
            is_unsaved: marks.is_unsaved,
            is_vouched_for: marks.is_vouched_for,
            is_chosen: records
                .choice
                .record
                .as_ref()
                .is_some_and(|it| it.keeps_own),
            needs_choice: marks.needs_choice,
            is_outdated: root.stamp(OUTDATED).is_some(),
            proof: marks.proof.clone(),
            mount: mount_of(&root, shadow.id),
            sent_ns: shadow.sent_ns.clone(),
            stored_ns: marks.stored_ns,
            ..Local::default()
        };
        // Files that are unchanged since they became outdated are still the service's.
        let outdated_ns = root.stamp(OUTDATED).map(|it| it.changed_ns);
        local.is_added = marks.is_added && local.changed_ns.values().max().copied() > outdated_ns;
        // Only the directory in which the service ran last can count.
        if copy.is_some_and(|it| it.head.writer.machine == records.machine) {
            compare_contents(shadow, &wanted, &mut local);
        }
        let evidence = Evidence {
            machine: &records.machine,
            local: &local,
            copy: copy.map(|it| (&it.head, &wanted)),
            custody: records.custody.record.as_ref(),
            accepts_stale: records.accepts_stale,
        };
        let takeover = evidence.takeover();
        if evidence.is_outdated() && !local.is_outdated {
            // A disk that cannot be written shows in `check`.
            let _ = create(&root, OUTDATED);
        }
        if (marks.needs_choice || marks.is_added) && wanted.has_files() && !evidence.differs() {
            // The copy will change, and a restore may be interrupted. Neither makes these a user's files.
            let _ = create(&root, FOLLOWS).and_then(|()| root.remove_mark(ADDED));
        }
        let has_moved = evidence
            .custody
            .is_some_and(|it| it.machine != records.machine);
        if has_moved && marks.stored_ns.is_some() && !evidence.has_lost_copies() {
            // The cluster may forget this directory's copies later, as when the service is renamed.
            let _ = root.remove_mark(STORED);
        }
        Ok(Survey {
            is_left_behind: evidence.is_left_behind(),
            is_chosen: local.is_chosen && takeover == Ok(Takeover::Keep),
            own_files: evidence.own_files(),
            shortfall: evidence.shortfall(),
            needs: match takeover {
                Ok(Takeover::Keep) | Err(_) => Needs::default(),
                Ok(takeover) => Plan::new(&root, &local.manifest, &wanted, takeover, None)?.needs(),
            },
            is_ahead: takeover == Ok(Takeover::Keep) && evidence.differs(),
            has_unsaved: marks.is_unsaved
                && takeover == Ok(Takeover::SetAside)
                && evidence.differs(),
            changes_hands: evidence.changes_hands(),
            copied_ms: evidence.copied_ms(),
            late_report: evidence.late_report(),
            next_custody: evidence.next_custody(),
            takeover,
            local: local.manifest,
            wanted,
            seen: (manifest, marks),
            records,
        })
    }

    /// Fails with the cause if this directory could not be taken over now.
    pub(super) fn check(&self, shadow: &Shadow) -> Result<()> {
        let root = Root::open(&shadow.path)?;
        match &self.takeover {
            // Placement knows that, and hears sooner of its end.
            Err(Wait::Elsewhere(_)) => self.needs.check(&root),
            Err(wait @ Wait::Choice) => Err(Error::Refused(format!(
                "{wait}: on {}, choose with `mqraft service files {} --use own` or `--use copy`",
                self.records.machine,
                service::for_shell(&self.records.service)
            ))),
            Err(wait) => Err(Error::Refused(wait.to_string())),
            Ok(takeover) if shadow.is_warm && *takeover != Takeover::Keep => {
                self.plan(&root, shadow, *takeover)?.needs().check(&root)
            }
            Ok(_) => self.needs.check(&root),
        }
    }

    pub(super) fn plan(
        &self,
        root: &Root,
        shadow: &Shadow,
        takeover: Takeover,
    ) -> Result<Plan<'_>> {
        Plan::new(
            root,
            &self.local,
            &self.wanted,
            takeover,
            shadow.is_warm.then(|| shadow.listing()),
        )
    }
}

/// Finds the files that have only grown since the copy, and those that have lost their content.
fn compare_contents(shadow: &Shadow, copy: &Manifest, local: &mut Local) {
    let is_blank = |bytes: &[u8]| bytes.iter().all(|byte| *byte == 0);
    for (path, entry) in &copy.entries {
        if let (Content::File { size, chunks }, Some(bytes)) =
            (&entry.content, shadow.content(path))
            && !copy.agrees_with(&local.manifest, path)
        {
            let parts = usize::try_from(*size)
                .ok()
                .and_then(|size| bytes.split_at_checked(size));
            match parts
                .filter(|(start, _)| super::chunks::Chunked::of(start.to_vec()).cut() == *chunks)
            {
                // Zeros in a file of text are data that never reached the disk.
                Some((start, added)) if added.contains(&0) && !start.contains(&0) => {}
                Some((_, added)) if !is_blank(added) => drop(local.extended.insert(path.clone())),
                None if is_blank(bytes) => drop(local.emptied.insert(path.clone())),
                _ => {}
            }
        }
    }
}
