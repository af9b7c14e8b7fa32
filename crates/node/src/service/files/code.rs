//! Finds the installed packages that the patterns leave out of the copy.

use std::io::{BufReader, Read};
use std::path::Path;

use serde_json::{Map, Value};
use service::files::OWN_FOLDER;

use super::exclude::{ExcludePattern, is_excluded};
use super::listing::{Root, as_path, open};
use crate::error::Result;

/// The folders in which each subfolder is a package.
const CODE_FOLDERS: [&str; 5] = [
    "node_modules",
    "site-packages",
    "custom_components",
    "plugins",
    "vendor",
];

/// Bounds on the search, which is repeated with each copy, and on its record.
const MAX_FOLDERS: usize = 256;
const MAX_PACKAGES: usize = 256;

/// Returns the packages' paths, relative to `dir`. A Python environment counts as one package.
pub(super) fn excluded_packages(dir: &Path, exclude: &[ExcludePattern]) -> Result<Vec<String>> {
    if exclude.is_empty() {
        return Ok(Vec::new());
    }
    let root = Root::open(dir)?;
    let leaves_out = |path: &str| {
        let mut above = Path::new(path)
            .ancestors()
            .map(|it| it.as_os_str().as_encoded_bytes());
        above.any(|it| !it.is_empty() && is_excluded(exclude, it, true))
    };
    let (mut found, mut folders) = (Vec::new(), vec![String::new()]);
    for next in 0..MAX_FOLDERS {
        let Some(folder) = folders.get(next).cloned() else {
            break;
        };
        for name in subfolders(&root, &folder) {
            let path = format!("{folder}{name}");
            if CODE_FOLDERS.contains(&&*name) {
                let declared = dependencies(&root, &folder).filter(|_| name == "node_modules");
                let names = packages(&root, &path)
                    .filter(|it| declared.as_ref().is_none_or(|all| all.contains_key(it)));
                found.extend(
                    names
                        .map(|it| format!("{path}/{it}"))
                        .filter(|it| leaves_out(it)),
                );
            } else if !leaves_out(&path) {
                folders.push(path + "/");
            } else if root.dir.exists(format!("{path}/pyvenv.cfg")) {
                found.push(path + "/pyvenv.cfg");
            }
        }
    }
    found.retain(|it| dir.join(it).exists());
    found.truncate(MAX_PACKAGES);
    Ok(found)
}

/// The sorted names of the folders and symbolic links in a folder.
fn subfolders(root: &Root, folder: &str) -> Vec<String> {
    let entries = root
        .dir
        .read_dir(as_path(folder.as_bytes()))
        .into_iter()
        .flatten()
        .flatten();
    let folders = entries.filter(|it| {
        it.file_type()
            .is_ok_and(|it| it.is_dir() || it.is_symlink())
    });
    let names = folders.filter_map(|it| it.file_name().into_string().ok());
    let mut names: Vec<_> = names.filter(|it| it != OWN_FOLDER).collect();
    names.sort();
    names
}

/// The packages in a folder, including those in npm's scopes.
fn packages(root: &Root, folder: &str) -> impl Iterator<Item = String> {
    subfolders(root, folder)
        .into_iter()
        .flat_map(move |name| match name.chars().next() {
            Some('.' | '_') => Vec::new(),
            Some('@') => subfolders(root, &format!("{folder}/{name}"))
                .iter()
                .map(|it| format!("{name}/{it}"))
                .collect(),
            _ => vec![name],
        })
}

/// The direct dependencies in a folder's `package.json`. The indirect ones may differ between two installations.
fn dependencies(root: &Root, folder: &str) -> Option<Map<String, Value>> {
    let file = open(&root.dir, &Path::new(folder).join("package.json")).ok()?;
    let manifest: Value = serde_json::from_reader(BufReader::new(file.take(1 << 20))).ok()?;
    manifest["dependencies"]
        .as_object()
        .filter(|it| !it.is_empty())
        .cloned()
}

#[test]
fn only_excluded_packages_are_listed() {
    let dir = testkit::temp_dir();
    for folder in
        "node_modules/lamp node_modules/@a/ui node_modules/.bin app/env cache/plugins/x".split(' ')
    {
        std::fs::create_dir_all(dir.path().join(folder)).unwrap();
    }
    let write = |path, text| std::fs::write(dir.path().join(path), text).unwrap();
    let found = |pattern: &str| excluded_packages(dir.path(), &[pattern.parse().unwrap()]).unwrap();
    write("app/env/pyvenv.cfg", "");
    assert_eq!(
        found("node_modules/"),
        ["node_modules/@a/ui", "node_modules/lamp"]
    );
    assert_eq!(found("node_modules/@a"), ["node_modules/@a/ui"]);
    assert_eq!(found("env/"), ["app/env/pyvenv.cfg"]);
    assert_eq!(found("cache"), [""; 0]);
    write(
        "package.json",
        r#"{"dependencies": {"lamp": "1", "absent": "1"}}"#,
    );
    assert_eq!(found("node_modules/*"), ["node_modules/lamp"]);
}
