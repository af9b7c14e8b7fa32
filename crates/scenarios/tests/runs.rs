//! Runs the program on fixed seeds and on the known failures.

use std::collections::BTreeSet;
use std::process::Command;

/// Returns the exit code and the output.
fn scenarios(arguments: &[&str]) -> (Option<i32>, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_scenarios"));
    let output = command.args(arguments).output().expect("it starts");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    (output.status.code(), text)
}

/// Elsewhere tokio's random choices cannot be seeded, so the results would vary.
fn can_repeat() -> bool {
    if !cfg!(target_os = "linux") {
        testkit::skip("runs repeat exactly only on Linux");
    }
    cfg!(target_os = "linux")
}

#[test]
fn twenty_seeds_have_no_new_finding_and_repeat_exactly() {
    testkit::require!(can_repeat());
    let fingerprints = || {
        let (code, text) = scenarios(&["--seeds", "0..20", "--fingerprints"]);
        assert_eq!(code, Some(0), "{text}");
        let lines = text.lines().filter(|line| line.starts_with("seed "));
        lines.map(str::to_owned).collect::<Vec<_>>()
    };
    let first = fingerprints();
    assert_eq!(first.len(), 20);
    assert_eq!(first, fingerprints());
}

#[test]
fn every_known_failure_still_fails() {
    testkit::require!(can_repeat());
    let (code, text) = scenarios(&["--check-known"]);
    assert_eq!(code, Some(0), "{text}");
}

#[test]
fn no_fixed_failure_has_come_back() {
    testkit::require!(can_repeat());
    let none = testkit::temp_dir();
    let none = none.path().to_str().unwrap();
    let folder = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/fixed")).unwrap();
    let files = testkit::sample(40, BTreeSet::from_iter(folder.map(|it| it.unwrap().path())));
    std::thread::scope(|scope| {
        for part in files.chunks(files.len().div_ceil(2)) {
            scope.spawn(move || {
                for file in part {
                    let (code, text) =
                        scenarios(&["--plan", file.to_str().unwrap(), "--known", none]);
                    assert_eq!(code, Some(0), "{file:?}\n{text}");
                }
            });
        }
    });
}

#[test]
fn a_known_failure_that_passes_must_be_taken_off_the_list() {
    let folder = testkit::temp_dir();
    let plan = r#"{"seed":1,"round_trips":[2],"work":{"lead":{"stores_key":false}},"steps":[]}"#;
    let file = folder.path().join("fixed.json");
    std::fs::write(
        file,
        format!(r#"{{"cause":"It was fixed.","plans":{{"progress.lead.stopped":{plan}}}}}"#),
    )
    .unwrap();

    let (code, text) = scenarios(&["--check-known", "--known", folder.path().to_str().unwrap()]);
    assert_eq!(code, Some(1), "{text}");
    assert!(
        text.contains("progress.lead.stopped no longer fails"),
        "{text}"
    );
}
