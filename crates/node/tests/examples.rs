//! The examples as they are written, on their own broker and on a real Mosquitto: what each prints is what it says.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use testkit::{Mosquitto, require_mosquitto};

/// Makes two tests of each example. The function of its name checks what it has printed.
macro_rules! examples {
    ($($name:ident),*) => {
        const NAMES: &[&str] = &[$(stringify!($name)),*];
        $(mod $name {
            use super::*;

            #[test]
            fn without_arguments() {
                $name(&run(stringify!($name), None));
            }

            #[test]
            fn on_mosquitto() {
                require_mosquitto!();
                let broker = Mosquitto::start();
                $name(&run(stringify!($name), Some(&broker)));
                assert!(broker.log().contains("gw-1"), "it uses the broker that it is given");
            }
        })*
    };
}

examples!(election, elections, lock, presence, singleton, watch, work);

#[test]
fn every_example_is_tested_and_the_manual_has_its_command() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let page = std::fs::read_to_string(root.join("docs/library.md")).expect("a page");
    for entry in root.join("examples").read_dir().expect("a folder") {
        let file = entry.expect("an entry").file_name();
        if let Some(name) = file.to_string_lossy().strip_suffix(".rs") {
            assert!(NAMES.contains(&name), "{name} has no test");
            let command = format!("`cargo run -p raft-over-mqtt --example {name}`");
            assert!(page.contains(&command), "the page lacks {command}");
        }
    }
}

/// Runs an example to its end and returns what it printed.
fn run(name: &str, broker: Option<&Mosquitto>) -> String {
    let example = built().join(name);
    let output = Command::new(&example)
        .args(broker.map(Mosquitto::url))
        .output();
    let output = output.unwrap_or_else(|error| panic!("{}: {error}", example.display()));
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    let wrong = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{name}: {said}{wrong}");
    println!("{said}");
    said
}

/// Where the examples are. A run of all tests has built them with the same library; a run of these
/// alone may not have, and then they are built now.
fn built() -> &'static PathBuf {
    static BUILT: OnceLock<PathBuf> = OnceLock::new();
    BUILT.get_or_init(|| {
        let test = std::env::current_exe().expect("a path");
        let profile = test
            .parent()
            .and_then(|deps| deps.parent())
            .expect("a directory");
        let (target, examples) = (
            profile.parent().expect("a directory"),
            profile.join("examples"),
        );
        let changed = |path: &Path| path.metadata().and_then(|file| file.modified()).ok();
        let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../examples");
        let is_built = NAMES.iter().all(|name| {
            let source = changed(&sources.join(format!("{name}.rs")));
            changed(&examples.join(name)) >= source && source.is_some()
        });
        if !is_built {
            let mut cargo = Command::new(env!("CARGO"));
            cargo.args([
                "build",
                "--quiet",
                "--offline",
                "--examples",
                "--target-dir",
            ]);
            cargo.arg(target).current_dir(env!("CARGO_MANIFEST_DIR"));
            if profile.ends_with("release") {
                cargo.arg("--release");
            }
            assert!(cargo.status().expect("cargo runs").success(), "they build");
        }
        examples
    })
}

/// The number at the end of a line that contains `words`.
fn number_after<'a>(said: &'a str, words: &'a str) -> impl Iterator<Item = u64> + 'a {
    let lines = said.lines().filter(move |line| line.contains(words));
    lines.map(|line| {
        line.rsplit(' ')
            .next()
            .and_then(|n| n.parse().ok())
            .expect("a number")
    })
}

fn election(said: &str) {
    let lines: Vec<&str> = said.lines().collect();
    assert_eq!(lines.len(), 2, "{said}");
    assert!(
        lines[0].starts_with("gw-1 acts") && !lines[1].starts_with("gw-1"),
        "{said}"
    );
    assert!(
        number_after(said, "token").is_sorted_by(|a, b| a < b),
        "{said}"
    );
}

/// Each task runs on each node once, and never on two at a time.
fn elections(said: &str) {
    for task in ["collector", "reporter"] {
        let lines = said.lines().filter(|line| line.starts_with(task));
        let lines: Vec<&str> = lines.collect();
        let mut nodes = Vec::new();
        for turn in lines.chunks(2) {
            let node = turn[0].split([' ', ',']).nth(3).expect("a node");
            assert_eq!(turn[1], format!("{task} ends on {node}"), "{said}");
            nodes.push(node);
        }
        nodes.sort_unstable();
        assert_eq!(nodes, ["gw-1", "gw-2", "gw-3"], "{said}");
        let words = format!("{task} runs");
        assert!(
            number_after(said, &words).is_sorted_by(|a, b| a < b),
            "{said}"
        );
    }
}

fn lock(said: &str) {
    let lines: Vec<&str> = said.lines().collect();
    assert_eq!(lines.len(), 6, "{said}");
    for turn in lines.chunks(2) {
        let who = turn[0].split(' ').next();
        assert!(
            turn[1].ends_with("is done") && turn[1].split(' ').next() == who,
            "{said}"
        );
    }
    assert!(
        number_after(said, "token").is_sorted_by(|a, b| a < b),
        "{said}"
    );
}

fn presence(said: &str) {
    let expected = [
        "online: gw-1 gw-2 gw-3",
        "gw-4 arrived with metric 40",
        "online: gw-1 gw-2 gw-3 gw-4",
        "gw-4 has metric 25 now",
        "gw-4 departed",
        "online: gw-1 gw-2 gw-3",
    ];
    assert!(said.lines().eq(expected), "{said}");
}

fn watch(said: &str) {
    let expected =
        "door/1 is shut\ndoor/1 became open at revision 2\ndoor/1 is gone since revision 3\n";
    assert_eq!(without_revisions(said), without_revisions(expected));
}

/// Presence is part of the state: how many revisions came before depends on when each node came.
fn without_revisions(said: &str) -> Vec<&str> {
    let lines = said.lines();
    lines
        .map(|line| line.split(" revision ").next().unwrap_or(line))
        .collect()
}

fn singleton(said: &str) {
    let lines: Vec<&str> = said.lines().collect();
    assert_eq!(lines.len(), 8, "{said}");
    let site = |line: &str| line.split([' ', ':']).next().map(str::to_owned);
    assert!(
        lines[..4].iter().all(|line| site(line) == site(lines[0])),
        "{said}"
    );
    assert!(
        lines[4..].iter().all(|line| site(line) == site(lines[4])),
        "{said}"
    );
    assert!(
        number_after(said, "token").is_sorted_by(|a, b| a < b),
        "{said}"
    );
    assert!(number_after(said, "step ").eq(1..=6), "{said}");
}

fn work(said: &str) {
    let lines: Vec<&str> = said.lines().collect();
    assert_eq!(
        lines[0],
        "a alone: line-1 line-2 line-3 line-4 line-5 line-6"
    );
    let shared = [lines[1], lines[2]].map(|line| line.split(' ').skip(3).collect::<Vec<_>>());
    let mut all = shared.concat();
    all.sort_unstable();
    assert_eq!(
        all,
        ["line-1", "line-2", "line-3", "line-4", "line-5", "line-6"],
        "{said}"
    );
    assert!(shared.iter().all(|part| !part.is_empty()), "{said}");
    assert_eq!(lines[3], "a again alone: 6 lines, revision grew: true");
}
