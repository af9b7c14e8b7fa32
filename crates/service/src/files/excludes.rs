//! The patterns of the files that a service leaves out. All machines use the same ones, whatever their own settings are.
//!
//! A pattern counts only while every machine has it, those that are off included. So a mistake on one machine can make the
//! copy larger, and never smaller.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use status::files::{Head, copies_no_less, is_exception};

/// How many machines' settings are remembered. The one that has been unchanged for longest is forgotten first.
const MAX_MACHINES: usize = 16;

/// The setting with which each machine was last seen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Excludes {
    machines: Vec<(String, Vec<String>)>,
}

impl Excludes {
    /// Notes a machine's setting.
    pub fn register(&mut self, machine: &str, own: &[String], head: Option<&Head>) {
        // An earlier version leaves its setting only in the head.
        if let Some(writer) = head.map(|it| &it.writer).filter(|it| it.digest.is_none())
            && self
                .machines
                .iter()
                .all(|(name, _)| *name != writer.machine)
        {
            self.machines
                .push((writer.machine.clone(), writer.exclude.clone()));
        }
        let setting = (machine.to_owned(), own.to_vec());
        if !self.machines.contains(&setting) {
            self.forget(machine);
            self.machines.insert(0, setting);
        }
        self.machines.truncate(MAX_MACHINES);
    }

    /// Forgets a machine's setting until it registers again.
    pub fn forget(&mut self, machine: &str) {
        self.machines.retain(|(name, _)| name != machine);
    }

    /// The service's patterns: they leave out no file that any machine would copy.
    pub fn agreed(&self) -> Vec<String> {
        let settings = || self.machines.iter().map(|(_, patterns)| patterns);
        let narrowest = settings().filter(|it| settings().all(|other| copies_no_less(it, other)));
        if let Some(narrowest) = narrowest.min() {
            return narrowest.clone();
        }
        let (exceptions, mut common): (BTreeSet<_>, BTreeSet<_>) =
            settings().flatten().partition(|it| is_exception(it));
        common.retain(|pattern| settings().all(|it| it.contains(pattern)));
        common.into_iter().chain(exceptions).cloned().collect()
    }
}

#[test]
fn a_file_is_left_out_only_if_every_machine_leaves_it_out() {
    let texts = |line: &str| {
        line.split_whitespace()
            .map(str::to_owned)
            .collect::<Vec<_>>()
    };
    for (one, other, agreed) in [
        ("*.log !a* ab.log", "*.log !a* ab.log", "*.log !a* ab.log"),
        ("*", "", ""),
        ("b a", "a b", "a b"),
        ("*.log *.db", "cache *.log", "*.log"),
        ("*.log !a.log", "*.log !b.log", "*.log !a.log !b.log"),
        ("!a.log *.log", "*.log !a.log", "*.log !a.log"),
    ] {
        for (first, second) in [(one, other), (other, one)] {
            let mut excludes = Excludes::default();
            excludes.register("a", &texts(first), None);
            excludes.register("b", &texts(second), None);
            assert_eq!(excludes.agreed(), texts(agreed), "{first} / {second}");
        }
    }
}
