//! Every relative link in the documentation leads somewhere, and every file that it names exists.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use testkit::page::{self, prose, root};

/// The anchors that GitHub gives the headings of a page.
fn anchors(text: &str) -> BTreeSet<String> {
    let headings = prose(text).filter(|line| line.starts_with('#'));
    let anchor = |heading: &str| {
        let heading = heading.trim_start_matches('#').trim().to_lowercase();
        let kept = heading.chars().filter_map(|c| match c {
            ' ' => Some('-'),
            c if c.is_alphanumeric() || c == '-' || c == '_' => Some(c),
            _ => None,
        });
        kept.collect()
    };
    headings.map(anchor).collect()
}

/// The targets of the links in a line, `[text](target)`.
fn links(line: &str) -> impl Iterator<Item = &str> {
    let rest = line.split("](").skip(1);
    rest.filter_map(|rest| rest.split(')').next())
}

/// The files of this repository that a line names in backquotes, from its root on.
fn files(line: &str) -> impl Iterator<Item = &str> {
    let quoted = line.split('`').skip(1).step_by(2);
    quoted.filter(|name| {
        let is_path = name.starts_with("crates/") || name.starts_with("docs/");
        is_path && !name.contains([' ', '*', '{', '<', '…'])
    })
}

/// The text of all Rust files below `dir`.
fn sources(dir: &Path) -> String {
    let paths = fs::read_dir(dir).expect("a folder");
    let read = |path: PathBuf| match path.extension() {
        _ if path.is_dir() => sources(&path),
        Some(extension) if extension == "rs" => fs::read_to_string(path).expect("a source"),
        _ => String::new(),
    };
    paths
        .map(|entry| read(entry.expect("an entry").path()))
        .collect()
}

#[test]
fn every_link_and_file_in_the_documentation_exists() {
    let mut broken = Vec::new();
    for page in page::all() {
        let text = fs::read_to_string(&page).expect("a page");
        let folder = page.parent().expect("a folder");
        for line in prose(&text) {
            for link in links(line).filter(|link| !link.contains("://")) {
                let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
                let target = match file {
                    "" => page.clone(),
                    file => folder.join(file),
                };
                let has_anchor = || {
                    let text = fs::read_to_string(&target).unwrap_or_default();
                    anchors(&text).contains(anchor)
                };
                if !target.exists() || (!anchor.is_empty() && !has_anchor()) {
                    broken.push(format!("{}: {link}", page.display()));
                }
            }
            let missing = files(line).filter(|file| !root().join(file).exists());
            broken.extend(missing.map(|file| format!("{}: {file}", page.display())));
        }
    }
    assert!(
        broken.is_empty(),
        "these do not exist:\n{}",
        broken.join("\n")
    );
}

/// The README and the pages for users.
fn manual() -> Vec<PathBuf> {
    let is_for_users = |page: &PathBuf| {
        page.starts_with(root().join("docs")) && !page.starts_with(root().join("docs/internals"))
    };
    let pages = page::all().into_iter().filter(is_for_users);
    pages.chain([root().join("README.md")]).collect()
}

#[test]
fn the_readme_links_every_page_of_the_manual() {
    let readme = fs::read_to_string(root().join("README.md")).expect("a page");
    let linked: Vec<_> = links(&readme)
        .chain(["README.md"])
        .map(|link| root().join(link))
        .collect();
    for page in manual() {
        assert!(linked.contains(&page), "README.md lacks {}", page.display());
    }
}

/// Messages and comments name a page, and often a section of it, in quotes after a comma.
#[test]
fn every_page_and_section_that_the_code_names_exists() {
    let sources = sources(&root().join("crates")).replace("\\\"", "\"");
    let named = [" docs/", "(docs/", "`docs/"]
        .into_iter()
        .flat_map(|start| sources.split(start).skip(1));
    let named = named.filter_map(|rest| rest.lines().next()?.split_once(".md"));
    let mut sections = 0;
    for (name, rest) in named.filter(|(name, _)| !name.contains(' ')) {
        let text = fs::read_to_string(root().join(format!("docs/{name}.md")));
        let text = text.unwrap_or_else(|error| panic!("the page {name}: {error}"));
        if let Some((section, _)) = rest
            .strip_prefix(", \"")
            .and_then(|rest| rest.split_once('"'))
        {
            assert!(
                text.contains(&format!("# {section}\n")),
                "the page {name} lacks {section:?}"
            );
            sections += 1;
        }
    }
    assert!(sections > 0);
}

/// A check that finds nothing would pass for ever.
#[test]
fn the_checks_see_links_headings_and_files() {
    let page = "# How to, from `x`\nSee [a](b.md#c) and [d](e), in `crates/raft` or `crates/*`.\n```\n# no [x](y)\n```";
    let lines: Vec<&str> = prose(page).collect();
    assert_eq!(lines.len(), 2);
    assert_eq!(links(lines[1]).collect::<Vec<_>>(), ["b.md#c", "e"]);
    assert_eq!(files(lines[1]).collect::<Vec<_>>(), ["crates/raft"]);
    assert!(anchors(page).contains("how-to-from-x"));
}
