//! Checks the layers in ARCHITECTURE.md: what each crate and each module of the library may import, and
//! that pure crates do no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// Our own crates by directory, and which of ours each may depend on in production.
const LAYERS: [(&str, &str, &[&str]); 21] = [
    ("raft", "raft", &[]),
    ("protocol", "protocol", &["raft"]),
    ("replica", "replica", &["protocol", "raft"]),
    ("status", "status", &["raft", "replica"]),
    ("service", "service", &["raft", "replica", "status"]),
    (
        "integration-rules",
        "integration-rules",
        &["raft", "replica", "service", "status"],
    ),
    ("store", "store", &["raft"]),
    ("mqtt", "mqtt", &[]),
    (
        "node",
        "raft-over-mqtt",
        &["mqtt", "raft", "replica", "service", "status", "store"],
    ),
    (
        "doctor",
        "doctor",
        &[
            "integration-rules",
            "mqtt",
            "raft",
            "raft-over-mqtt",
            "replica",
            "store",
        ],
    ),
    (
        "integrations",
        "integrations",
        &[
            "integration-rules",
            "mqtt",
            "raft",
            "raft-over-mqtt",
            "replica",
            "status",
        ],
    ),
    ("host", "host", &["raft-over-mqtt", "service"]),
    (
        "daemon",
        "daemon",
        &[
            "host",
            "integrations",
            "mqraft-http",
            "raft-over-mqtt",
            "service",
        ],
    ),
    ("http", "mqraft-http", &["integrations", "raft-over-mqtt"]),
    (
        "mqraft",
        "mqraft",
        &[
            "daemon",
            "doctor",
            "host",
            "integrations",
            "mqraft-http",
            "raft-over-mqtt",
            "service",
        ],
    ),
    (
        "bindings",
        "bindings",
        &["integrations", "mqtt", "raft-over-mqtt"],
    ),
    (
        "sim",
        "sim",
        &["integration-rules", "raft", "replica", "service", "store"],
    ),
    ("scenarios", "scenarios", &["raft-over-mqtt"]),
    ("bench", "bench", &[]),
    (
        "testkit",
        "testkit",
        &["mqtt", "raft-over-mqtt", "testsize"],
    ),
    ("testsize", "testsize", &[]),
];

/// All that the pure crates may import from elsewhere: data and arithmetic.
const PURE: [(&str, &[&str]); 6] = [
    ("raft", &["bytes", "crc32fast", "litemap", "minicbor"]),
    (
        "protocol",
        &[
            "bytes",
            "crc32fast",
            "data-encoding",
            "litemap",
            // Memory from the system, no file.
            "memmap2",
            "minicbor",
            "ring",
            "serde",
            "serde_json",
            "thiserror",
        ],
    ),
    (
        "replica",
        &[
            "bytes",
            "crc32fast",
            "litemap",
            "minicbor",
            "serde",
            "serde_json",
            "thiserror",
            // The calendar, not the clock.
            "time",
        ],
    ),
    (
        "status",
        &[
            "base64",
            "bytes",
            "minicbor",
            "percent-encoding",
            "serde",
            "serde_json",
        ],
    ),
    (
        "service",
        &["bytes", "litemap", "minicbor", "serde", "serde_json"],
    ),
    (
        "integration-rules",
        &[
            "base64",
            "bytes",
            "crc32fast",
            "litemap",
            "percent-encoding",
            "serde",
            "serde_json",
            "serde_path_to_error",
            "thiserror",
        ],
    ),
];

/// The library's dependencies on any platform, without the optional ones.
const LIBRARY: [&str; 19] = [
    "bytes",
    "crc32fast",
    "fs4",
    "futures-util",
    "getrandom",
    "litemap",
    "minicbor",
    "mqtt",
    "nix",
    "raft",
    "replica",
    "rustix",
    "serde",
    "serde_json",
    "status",
    "store",
    "thiserror",
    "tokio",
    "tracing",
];

/// What would give a pure crate a clock, chance, a thread, a file or a socket of its own.
const IMPURE: [&str; 14] = [
    "DateTime::now",
    "Instant::now",
    "SystemTime",
    "std::thread",
    "std::fs",
    "std::net",
    "std::env::",
    "std::process",
    "std::sync::mpsc",
    "HashMap",
    "HashSet",
    "RandomState",
    "ring::rand",
    "SystemRandom",
];

fn crates() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .expect("below crates/")
        .to_owned()
}

/// The production dependencies of the crate in `dir`, by name.
fn dependencies(dir: &str) -> Vec<String> {
    let manifest = fs::read_to_string(crates().join(dir).join("Cargo.toml")).expect("a manifest");
    let manifest: toml::Table = manifest.parse().expect("TOML");
    let tables = [
        manifest.get("dependencies"),
        manifest.get("build-dependencies"),
    ];
    tables
        .into_iter()
        .flatten()
        .filter_map(toml::Value::as_table)
        .flat_map(|t| t.keys().cloned())
        .collect()
}

#[test]
fn every_crate_has_its_place() {
    let mut found: Vec<String> = fs::read_dir(crates())
        .expect("crates/")
        .map(|entry| {
            entry
                .expect("an entry")
                .file_name()
                .into_string()
                .expect("a name")
        })
        .collect();
    let mut known: Vec<&str> = LAYERS.iter().map(|(dir, _, _)| *dir).collect();
    found.sort();
    known.sort_unstable();
    assert_eq!(found, known);
}

#[test]
fn no_crate_imports_what_its_layer_forbids() {
    let packages: BTreeMap<&str, &str> = LAYERS
        .iter()
        .map(|(dir, package, _)| (*package, *dir))
        .collect();
    for (dir, _, allowed) in LAYERS {
        for dependency in dependencies(dir) {
            let ours = packages.contains_key(dependency.as_str());
            assert!(
                !ours || allowed.contains(&dependency.as_str()),
                "crates/{dir} must not import {dependency}"
            );
        }
    }
}

#[test]
fn the_mqtt_library_is_used_by_one_crate_only() {
    for (dir, _, _) in LAYERS.iter().filter(|(dir, _, _)| *dir != "mqtt") {
        for dependency in dependencies(dir) {
            let speaks_mqtt = dependency.starts_with("rumqtt");
            assert!(!speaks_mqtt, "crates/{dir} imports {dependency}");
        }
    }
}

#[test]
fn the_pure_crates_import_data_only() {
    for (dir, allowed) in PURE {
        let ours = LAYERS
            .iter()
            .find(|(layer, _, _)| *layer == dir)
            .expect("a layer")
            .2;
        for dependency in dependencies(dir) {
            let name = dependency.as_str();
            assert!(
                allowed.contains(&name) || ours.contains(&name),
                "crates/{dir} imports {name}"
            );
        }
    }
}

/// The lint in each pure crate's clippy.toml says the same where the line is written.
#[test]
fn the_pure_crates_read_no_clock_and_draw_no_chance() {
    for (dir, _) in PURE {
        assert!(crates().join(dir).join("clippy.toml").exists());
        for path in sources(&crates().join(dir).join("src")) {
            let text = fs::read_to_string(&path).expect("a source file");
            for word in IMPURE {
                let line = text.lines().position(|line| line.contains(word));
                assert_eq!(line, None, "{} uses {word}", path.display());
            }
        }
    }
}

/// The parts of a node must stay independent of the type that combines them.
#[test]
fn only_the_folder_of_replica_names_it_and_steps_raft() {
    let root = crates().join("replica/src");
    let is_exempt = |path: &PathBuf| {
        let exempt = ["replica", "lib.rs", "fuzzing.rs"];
        exempt.iter().any(|it| path.starts_with(root.join(it)))
    };
    let parts = Vec::from_iter(sources(&root).into_iter().filter(|it| !is_exempt(it)));
    assert!(parts.contains(&root.join("steering/mod.rs")));
    for path in parts {
        let text = fs::read_to_string(&path).expect("a source file");
        let code = text.lines().filter(|it| !it.trim_start().starts_with("//"));
        for line in code {
            let mut words = line.split(|c: char| !c.is_alphanumeric());
            assert!(
                !words.any(|it| it == "Replica") && !line.contains("crate::replica"),
                "{} names Replica: {line}",
                path.display()
            );
            // Only the context gives a part access to Raft.
            let steps = line.contains(".step(") || line.contains("Raft::step");
            assert!(
                !(steps && text.contains("Context")),
                "{} steps Raft: {line}",
                path.display()
            );
        }
    }
}

/// The modules of the library, each with the others that its code imports. Re-exports only name things, and do not count.
fn library_imports() -> BTreeMap<String, BTreeSet<String>> {
    let root = crates().join("node/src");
    let mut imports = BTreeMap::<String, BTreeSet<String>>::new();
    for path in sources(&root) {
        let top = path.strip_prefix(&root).expect("below src/").iter().next();
        let module = Path::new(top.expect("a file")).with_extension("");
        let module = module.display().to_string();
        if ["lib", "__private"].contains(&module.as_str()) || path.ends_with("tests.rs") {
            continue;
        }
        let text = fs::read_to_string(&path).expect("a source file");
        let code = text.split("#[cfg(test)]\nmod tests {").next();
        let lines = code.unwrap_or_default().lines().map(str::trim_start);
        for line in lines.filter(|it| !it.starts_with("//") && !it.contains("$crate")) {
            for rest in line.split("crate::").skip(1) {
                let mut words = rest.split(|c: char| !c.is_alphanumeric() && c != '_');
                let imported = words.next().unwrap_or_default();
                assert!(
                    imported.starts_with(char::is_lowercase),
                    "{} must import from the module that defines the item: {line}",
                    path.display()
                );
                if imported != module && (imported == "service" || !line.starts_with("pub use")) {
                    imports
                        .entry(module.clone())
                        .or_default()
                        .insert(imported.to_owned());
                }
            }
        }
    }
    imports
}

#[test]
fn the_modules_of_the_library_form_no_circle() {
    let mut left = library_imports();
    assert!(left["runtime"].contains("node"));
    // A module that imports none of the others, or that none of them imports, is in no circle.
    while let Some(outer) = left.keys().find(|module| {
        left[*module].iter().all(|it| !left.contains_key(it))
            || left.values().all(|imports| !imports.contains(*module))
    }) {
        left.remove(&outer.clone());
    }
    assert!(left.is_empty(), "these modules form circles: {left:#?}");
}

#[test]
fn no_module_of_the_library_imports_service() {
    let imports = library_imports();
    assert!(imports["service"].contains("coordination"));
    for (module, imported) in imports {
        assert!(!imported.contains("service"), "{module} imports service");
    }
}

/// Every program that uses the library compiles these, so each addition needs a reason.
#[test]
fn the_library_requires_only_the_listed_crates() {
    let manifest = fs::read_to_string(crates().join("node/Cargo.toml")).expect("a manifest");
    let manifest: toml::Table = manifest.parse().expect("TOML");
    let targets = manifest["target"].as_table().expect("a table").values();
    let tables = targets.filter_map(|it| it.get("dependencies"));
    let tables = tables.chain([&manifest["dependencies"]]);
    let all = tables.flat_map(|it| it.as_table().expect("a table"));
    let required = all.filter(|(_, it)| it.get("optional").is_none());
    let required = BTreeSet::from_iter(required.map(|(name, _)| name.as_str()));
    assert_eq!(required, BTreeSet::from(LIBRARY));
}

fn sources(dir: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir).expect("src/") {
        let path = entry.expect("an entry").path();
        // What only tests use may read their golden files.
        if path.is_dir() && path.file_name().is_some_and(|name| name != "tests") {
            files.extend(sources(&path));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            files.push(path);
        }
    }
    files
}

#[test]
fn a_normal_build_has_no_simulation_and_no_paused_clock() {
    for package in ["raft-over-mqtt", "mqraft", "node-package", "python-package"] {
        let output = std::process::Command::new(env!("CARGO"))
            .args(["tree", "--offline", "--locked", "--edges", "normal"])
            .args([
                "--prefix",
                "none",
                "--format",
                "{p} {f}",
                "--package",
                package,
            ])
            .current_dir(crates())
            .output()
            .expect("cargo runs");
        let tree = String::from_utf8_lossy(&output.stdout);
        assert!(tree.contains("\ntokio v"), "{output:?}");
        for line in tree.lines() {
            let mut words = line.split([' ', ',']);
            assert!(
                !words.any(|it| it == "test-util" || it == "simulation"),
                "{package}: {line}"
            );
        }
    }
}
