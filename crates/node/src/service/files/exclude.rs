//! Patterns for the files that stay on their machine.

use std::collections::BTreeSet;
use std::str::FromStr;

use glob::{MatchOptions, Pattern};
use service::files::{Content, Manifest, parent};

/// The endings by which the files beside a database extend its name.
pub(super) const JOURNALS: [&str; 4] = ["-wal", "-shm", "-journal", ".wal"];

/// A pattern in the syntax of `.gitignore`.
///
/// `*.log` matches at any depth, `log/` matches only folders, `/cache` and `a/b` are relative to the directory, and
/// `!keep.log` includes a file again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExcludePattern {
    pub(super) text: String,
    glob: Pattern,
    only_folders: bool,
    takes_back: bool,
}

impl FromStr for ExcludePattern {
    type Err = String;

    fn from_str(text: &str) -> Result<ExcludePattern, String> {
        const REMEDY: &str =
            "write a pattern relative to the directory, as in *.log, log/ or /cache";
        let path = text.trim_prefix('!').trim_end_matches('/');
        if path.is_empty() || path.split('/').any(|name| name == "..") {
            return Err(REMEDY.to_owned());
        }
        let glob = match path.contains('/') {
            true => Pattern::new(path.trim_start_matches("./").trim_start_matches('/')),
            false => Pattern::new(&format!("**/{path}")),
        };
        Ok(ExcludePattern {
            text: text.to_owned(),
            glob: glob.map_err(|error| format!("{}: {REMEDY}", error.msg))?,
            only_folders: text.ends_with('/'),
            takes_back: text.starts_with('!'),
        })
    }
}

pub(super) fn parse_all(texts: &[String]) -> Vec<ExcludePattern> {
    texts.iter().flat_map(|text| text.parse()).collect()
}

pub(super) fn texts(patterns: &[ExcludePattern]) -> Vec<String> {
    patterns.iter().map(|it| it.text.clone()).collect()
}

/// Whether an entry is left out, given that its folder is not. The last pattern that matches decides.
pub(super) fn is_excluded(patterns: &[ExcludePattern], path: &[u8], is_folder: bool) -> bool {
    let options = MatchOptions {
        require_literal_separator: true,
        ..MatchOptions::new()
    };
    let path = String::from_utf8_lossy(path);
    let matches = |it: &&ExcludePattern| {
        (is_folder || !it.only_folders) && it.glob.matches_with(&path, options)
    };
    patterns
        .iter()
        .rfind(matches)
        .is_some_and(|it| !it.takes_back)
}

/// The paths that these patterns leave out, also by a folder above them.
fn excluded_paths(patterns: &[ExcludePattern], manifest: &Manifest) -> BTreeSet<Vec<u8>> {
    let mut paths = BTreeSet::new();
    for (path, entry) in &manifest.entries {
        if parent(path).is_some_and(|folder| {
            paths.contains(folder) || is_excluded(patterns, path, entry.content == Content::Folder)
        }) {
            paths.insert(path.clone());
        }
    }
    paths
}

/// Whether a pattern matches a file of the copy, or a journal that would be applied to one.
pub(super) fn has_match(pattern: &str, copy: &Manifest) -> bool {
    let patterns = parse_all(&[pattern.to_owned()]);
    let excluded = excluded_paths(&patterns, copy);
    let mut files = copy
        .entries
        .iter()
        .filter(|(_, entry)| entry.content != Content::Folder);
    files.any(|(path, _)| {
        excluded.contains(path)
            || JOURNALS
                .iter()
                .any(|end| is_excluded(&patterns, &[path, end.as_bytes()].concat(), false))
    })
}

/// A manifest without the entries that these patterns leave out.
pub(super) fn without_excluded(patterns: &[ExcludePattern], copy: &Manifest) -> Manifest {
    let (excluded, mut kept) = (excluded_paths(patterns, copy), copy.clone());
    kept.entries.retain(|path, _| !excluded.contains(path));
    for entry in kept.entries.values_mut() {
        if let Content::HardLink(first) = &entry.content
            && excluded.contains(first)
        {
            *entry = copy.entries[first].clone();
        }
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_mean_what_they_mean_to_git() {
        let patterns = [
            "*.log",
            "!keep.log",
            "tmp/",
            "/cache",
            "./a/*.bak",
            "b/**/x",
        ]
        .map(|it| it.parse().unwrap());
        let excluded = |path: &str| {
            is_excluded(
                &patterns,
                path.trim_end_matches('/').as_bytes(),
                path.ends_with('/'),
            )
        };
        for path in [
            "a.log", "a/.log", "tmp/", "a/tmp/", "cache", "a/1.bak", "b/x", "b/c/d/x",
        ] {
            assert!(excluded(path), "{path}");
        }
        for path in ["a/keep.log", "a.LOG", "tmp", "a/cache", "a/b/1.bak", "x"] {
            assert!(!excluded(path), "{path}");
        }
        for wrong in ["", "/", "!", "[a", "../a"] {
            assert!(wrong.parse::<ExcludePattern>().is_err(), "{wrong}");
        }
    }
}
