//! The known failures: findings whose cause is in the product and has not been fixed yet.
//!
//! Each is a file in the folder `known`, named after its signature.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::plan::Plan;

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Known {
    pub(crate) cause: String,
    pub(crate) plan: Plan,
}

impl Known {
    pub(crate) fn read(path: &Path) -> io::Result<Known> {
        let read = || Ok(serde_json::from_slice(&std::fs::read(path)?)?);
        read().map_err(|error: io::Error| io::Error::other(format!("{}: {error}", path.display())))
    }

    /// Returns the contents of the file.
    pub(crate) fn to_json(&self) -> String {
        let json = |value: serde_json::Result<String>| value.expect("a plan is plain data");
        let (cause, plan) = (
            json(serde_json::to_string(&self.cause)),
            json(serde_json::to_string(&self.plan)),
        );
        format!("{{\n  \"cause\": {cause},\n  \"plan\": {plan}\n}}\n")
    }
}

/// Returns the known failures by their signature.
pub(crate) fn read_all(folder: &Path) -> io::Result<BTreeMap<String, Known>> {
    let mut known = BTreeMap::new();
    for entry in std::fs::read_dir(folder)? {
        let path = entry?.path();
        let name = path
            .file_name()
            .and_then(|it| it.to_str()?.strip_suffix(".json"));
        if let Some(signature) = name {
            known.insert(signature.to_owned(), Known::read(&path)?);
        }
    }
    Ok(known)
}
