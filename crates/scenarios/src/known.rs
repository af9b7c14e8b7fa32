//! The known failures: findings whose cause is in the product and has not been fixed yet.
//!
//! Each cause is a file in the folder `known`, with a plan for each signature that it explains.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use serde::Deserialize;

use crate::plan::Plan;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Known {
    pub(crate) cause: String,
    /// The plans by the signature with which they fail.
    pub(crate) plans: BTreeMap<String, Plan>,
}

impl Known {
    pub(crate) fn read(path: &Path) -> io::Result<Known> {
        let read = || Ok(serde_json::from_slice(&std::fs::read(path)?)?);
        read().map_err(|error: io::Error| io::Error::other(format!("{}: {error}", path.display())))
    }
}

/// The known failures by the names of their files.
pub(crate) struct List(pub(crate) BTreeMap<String, Known>);

impl List {
    pub(crate) fn read(folder: &Path) -> io::Result<List> {
        let mut list = BTreeMap::new();
        // Git keeps no empty folder.
        if !folder.exists() {
            return Ok(List(list));
        }
        for entry in std::fs::read_dir(folder)? {
            let path = entry?.path();
            if let Some(name) = path.file_name().and_then(|it| it.to_str())
                && name.ends_with(".json")
            {
                list.insert(name.to_owned(), Known::read(&path)?);
            }
        }
        Ok(List(list))
    }

    pub(crate) fn explains(&self, signature: &str) -> bool {
        self.0.values().any(|it| it.plans.contains_key(signature))
    }
}

/// Writes the file for a new finding, whose cause has yet to be filled in.
pub(crate) fn write_draft(folder: &Path, signature: &str, plan: &Plan) -> io::Result<()> {
    let plan = serde_json::to_string(plan)?;
    let json =
        format!("{{\n  \"cause\": \"\",\n  \"plans\": {{\n    \"{signature}\": {plan}\n  }}\n}}\n");
    std::fs::create_dir_all(folder)?;
    std::fs::write(folder.join(format!("{signature}.json")), json)
}
