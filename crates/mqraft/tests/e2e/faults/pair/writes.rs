//! Whether each acknowledged write is in the cluster, or was kept for the operator after a take-over.

use std::collections::BTreeSet;
use std::fs;

use testkit::{PATIENCE, wait_for};

use super::site::Site;
use super::writer::ACKNOWLEDGED;

/// How the logs tell of a take-over, and of the file with what a node had before it gave way.
const TAKING_OVER: &str = "taking over without";
const KEPT_IN: &str = "kept in ";
const SNAPSHOT: &str = ".snapshot";

#[derive(Default)]
pub(crate) struct Writes {
    pub(crate) acknowledged: usize,
    pub(crate) take_overs: usize,
    /// The keys that are only in a snapshot.
    pub(crate) set_aside: BTreeSet<String>,
    /// The snapshots that earlier checks have seen.
    snapshots: BTreeSet<String>,
}

impl Writes {
    /// For a pair that is whole. A key may be missing only if a take-over and a snapshot have come since the last check.
    pub(crate) fn check(&mut self, site: &Site) {
        let noted = || fs::read_to_string(site.path(ACKNOWLEDGED)).unwrap_or_default();
        let before = noted().len();
        assert!(
            wait_for(PATIENCE, || noted().len() > before),
            "no write succeeds"
        );
        let noted = noted();
        // The last line may be under way.
        let noted: Vec<&str> = noted
            .split_inclusive('\n')
            .filter_map(|line| line.strip_suffix('\n'))
            .collect();
        self.acknowledged = noted.len();
        let held = keys(site, "default");
        let is_missing = |key: &&str| !held.contains(*key) && !self.set_aside.contains(*key);
        let mut missing: BTreeSet<String> = noted
            .into_iter()
            .filter(is_missing)
            .map(str::to_owned)
            .collect();

        let logs = site.logs();
        let take_overs = logs
            .iter()
            .filter(|line| line.contains(TAKING_OVER))
            .count();
        let has_taken_over = take_overs > std::mem::replace(&mut self.take_overs, take_overs);
        assert!(
            has_taken_over || missing.is_empty(),
            "acknowledged and lost: {missing:?}"
        );
        self.set_aside.extend(missing.iter().cloned());
        for file in logs.iter().filter_map(|line| snapshot_named_in(line)) {
            if self.snapshots.insert(file.to_owned()) && !missing.is_empty() {
                let kept = keys_of_snapshot(site, file, &format!("kept-{}", self.snapshots.len()));
                missing.retain(|key| !kept.contains(key));
            }
        }
        assert!(
            missing.is_empty(),
            "acknowledged, and in no snapshot after a take-over: {missing:?}"
        );
    }
}

fn snapshot_named_in(line: &str) -> Option<&str> {
    let (_, rest) = line.split_once(KEPT_IN)?;
    Some(&rest[..rest.find(SNAPSHOT)? + SNAPSHOT.len()])
}

/// Opens the snapshot as an operator would: as a cluster of another name.
fn keys_of_snapshot(site: &Site, file: &str, cluster: &str) -> BTreeSet<String> {
    let node = format!("--id kept --data-dir {cluster} --cluster {cluster}");
    site.launch(&format!("snapshot restore {file} {node}"))
        .expect_exit(0);
    let _node = site.launch(&format!("node {node}"));
    keys(site, cluster)
}

fn keys(site: &Site, cluster: &str) -> BTreeSet<String> {
    let mut list = site.launch(&format!(
        "list key- --keys-only --timeout 20s --cluster {cluster}"
    ));
    list.expect_exit(0);
    list.stdout().lines().map(str::to_owned).collect()
}
