//! The patterns of the files that a service leaves out. All machines use the same ones, whatever their own settings are.
//!
//! They are those of the machine that stored the first copy, until an operator changes the setting on any machine.

use serde::{Deserialize, Serialize};

use super::head::Head;

/// How many machines' settings are remembered.
const MAX_MACHINES: usize = 16;

/// A service's patterns, and the setting with which each machine was last seen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Excludes {
    /// The setting that was changed last. `None`: the patterns of the stored copy count.
    changed: Option<Vec<String>>,
    machines: Vec<(String, Vec<String>)>,
}

impl Excludes {
    /// The changed patterns, if they only copy more than those `in_force`. A holder adopts such a change at once; any other
    /// waits for the next start.
    pub fn narrower_than(&self, in_force: &[String]) -> Option<&[String]> {
        let changed = self.changed.as_deref().filter(|it| *it != in_force)?;
        let kept = in_force
            .iter()
            .filter(|it| it.starts_with('!') || changed.contains(it));
        kept.eq(changed).then_some(changed)
    }

    /// Notes a machine's setting, and returns the service's patterns.
    pub fn register(&mut self, machine: &str, own: &[String], head: Option<&Head>) -> Vec<String> {
        let known = self
            .machines
            .iter()
            .find(|(name, _)| name == machine)
            .map(|(_, known)| known);
        if known.is_none_or(|known| known != own) {
            // An earlier version has left its setting only in the head.
            let writer = head.and_then(|head| head.writers().find(|it| it.machine == machine));
            if known.is_some() || writer.is_some_and(|writer| writer.exclude != own) {
                self.changed = Some(own.to_vec());
            }
            self.machines.retain(|(name, _)| name != machine);
            self.machines.insert(0, (machine.to_owned(), own.to_vec()));
            self.machines.truncate(MAX_MACHINES);
        }
        let stored = head.map(|head| &head.writer.exclude[..]);
        self.changed.as_deref().or(stored).unwrap_or(own).to_vec()
    }
}

#[test]
fn only_the_removal_of_a_pattern_is_adopted_at_once() {
    let texts = |line: &str| line.split(' ').map(str::to_owned).collect::<Vec<_>>();
    for (changed, is_adopted) in [
        ("*.log !a.log", true),
        ("*.log *.db", false),
        ("*.log !a.log *.db cache", false),
    ] {
        let excludes = Excludes {
            changed: Some(texts(changed)),
            ..Excludes::default()
        };
        assert_eq!(
            excludes
                .narrower_than(&texts("*.log !a.log *.db"))
                .is_some(),
            is_adopted,
            "{changed}"
        );
    }
}
