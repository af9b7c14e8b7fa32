//! The names of each setting as a flag, a variable and a file key, from the library's table of settings.

use std::ops::RangeInclusive;
use std::sync::LazyLock;

use raft_over_mqtt::__private::input;

/// Groups of settings, as bits. A command takes the flags of some groups.
pub(crate) mod group {
    /// The broker and its login.
    pub(crate) const BROKER: u8 = 1;
    /// The cluster's name and cluster key.
    pub(crate) const CLUSTER: u8 = 2;
    /// A node's name, data directory and first voters.
    pub(crate) const IDENTITY: u8 = 4;
    /// All other settings of a node.
    pub(crate) const NODE: u8 = 8;
    /// The HTTP server.
    pub(crate) const HTTP: u8 = 16;
    /// The log.
    pub(crate) const LOG: u8 = 32;
    /// Secrets, which no command takes as flags.
    pub(crate) const SECRET: u8 = 64;
}

/// The place of a setting in the configuration file.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum InFile {
    /// Above the first table, under the setting's name.
    Top,
    /// A table, and a key that it must have.
    Required(&'static str, &'static str),
    /// A table, and a key that it may have.
    Optional(&'static str, &'static str),
    /// The file cannot have it.
    No,
}

/// The fields that a row of the table may have in braces.
pub(super) struct Spec {
    /// Placeholder for the value in the help; empty for a switch.
    pub(super) value: &'static str,
    /// The default, in words for the help and docs/cli.md.
    pub(super) default: &'static str,
    /// Earlier names, valid as flag, variable and file key.
    pub(super) aliases: &'static [&'static str],
    /// Flags that cannot be combined with this one.
    pub(super) conflicts: &'static [&'static str],
    /// The flag, if it differs from the name.
    pub(super) flag: &'static str,
    /// The variables without `MQRAFT_`, if they differ from the name. The first that is set wins.
    pub(super) variables: &'static [&'static str],
    pub(super) file: InFile,
    /// Splits the variable of a list.
    pub(super) split: fn(&str) -> Vec<String>,
    /// Whether the variable keeps its spaces and quotes.
    pub(super) verbatim: bool,
    /// The whole numbers that the flag accepts.
    pub(super) range: Option<RangeInclusive<i64>>,
}

const PLAIN: Spec = Spec {
    value: "",
    default: "",
    aliases: &[],
    conflicts: &[],
    flag: "",
    variables: &[],
    file: InFile::Top,
    split: input::list,
    verbatim: false,
    range: None,
};

/// One row of the table, with the names derived from it.
pub(super) struct Setting {
    /// As in `data-dir`.
    pub(super) name: String,
    /// As in `--data-dir`.
    pub(super) flag: String,
    /// As in `DATA_DIR`, aliases included.
    pub(super) variables: Vec<String>,
    pub(super) help: String,
    pub(super) group: u8,
    pub(super) spec: Spec,
}

impl Setting {
    fn new(field: &str, help: &str, group: u8, spec: Spec) -> Setting {
        let name = field.replace('_', "-");
        let names = match spec.variables {
            [] => &[&[field], spec.aliases].concat(),
            variables => variables,
        };
        let variable = |name: &&str| name.to_uppercase().replace('-', "_");
        Setting {
            flag: match spec.flag {
                "" => format!("--{name}"),
                flag => format!("--{flag}"),
            },
            variables: names.iter().map(variable).collect(),
            help: match spec.default {
                "" => help.trim().to_owned(),
                default => format!("{} [default: {default}]", help.trim()),
            },
            name,
            group,
            spec,
        }
    }

    /// The table of the file that has this setting, and its key there.
    pub(super) fn table_and_key(&self) -> Option<(&'static str, &'static str)> {
        match self.spec.file {
            InFile::Required(table, key) | InFile::Optional(table, key) => Some((table, key)),
            InFile::Top | InFile::No => None,
        }
    }

    /// The setting's keys in this table of the file, aliases included; `None` is above the first table.
    pub(super) fn keys_in(&self, table: Option<&str>) -> Vec<&str> {
        match (self.table_and_key(), table) {
            (Some((own, key)), Some(table)) if own == table => vec![key],
            (None, None) if self.spec.file == InFile::Top => {
                [&[self.name.as_str()], self.spec.aliases].concat()
            }
            _ => Vec::new(),
        }
    }
}

macro_rules! derive_settings {
    ($($group:ident { $(
        $(#[doc = $help:literal])* $field:ident: $type:ty { $($key:ident: $value:expr),* }
        $(option $option:ident)? $(=> $apply:expr)?;
    )* })*) => {
        /// All settings, in the order of the table.
        pub(super) static SETTINGS: LazyLock<Vec<Setting>> = LazyLock::new(|| vec![$($(
            Setting::new(stringify!($field), concat!($($help),*), group::$group, Spec { $($key: $value,)* ..PLAIN }),
        )*)*]);
    };
}
raft_over_mqtt::settings_table!(derive_settings);

#[cfg(test)]
mod tests {
    use super::*;

    /// The start of a setting's row in docs/cli.md, without backquotes. Remarks may follow the default.
    fn row(setting: &Setting) -> String {
        let Spec { value, default, .. } = setting.spec;
        let flag = match setting.group {
            group::SECRET => String::new(),
            _ => format!("{} {value}", setting.flag),
        };
        let file = match (setting.table_and_key(), setting.spec.file) {
            (Some((table, key)), _) => format!("{key} in [{table}]"),
            (None, InFile::No) => String::new(),
            (None, _) => setting.name.clone(),
        };
        let variable = &setting.variables[0];
        let row = format!("| {flag} | MQRAFT_{variable} | {file} | {default}");
        row.replace("  ", " ").replace('`', "")
    }

    #[test]
    fn the_manual_has_a_row_for_each_setting_and_no_other() {
        let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/cli.md");
        let page = std::fs::read_to_string(page).expect("the page");
        let table = page.lines().map(|line| line.replace('`', ""));
        let table = table.skip_while(|line| line != "| flag | environment | file | default |");
        let table: Vec<String> = table.skip(2).take_while(|line| !line.is_empty()).collect();
        let others = [
            "| --config FILE | MQRAFT_CONFIG |",
            "| --log FILTER | RUST_LOG |",
        ];
        let rows: Vec<String> = { SETTINGS.iter().map(row) }
            .chain(others.map(str::to_owned))
            .collect();
        for row in &rows {
            let is_there = table.iter().any(|line| line.starts_with(row));
            assert!(is_there, "docs/cli.md lacks the row: {row}");
        }
        assert_eq!(
            table.len(),
            rows.len(),
            "a row of docs/cli.md is no setting"
        );
    }
}
