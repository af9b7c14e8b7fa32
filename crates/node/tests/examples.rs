//! The examples as their headers say to run them: several processes on one broker, of which one is then killed.

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex, OnceLock};

use testkit::{Broker, TempDir, wait_for};

use crate::common::SOON;

/// The examples that are programs. `failover_test` is a test, which Cargo runs itself.
const NAMES: &[&str] = &[
    "blocking",
    "counter", // In messaging/counter.rs.
    "election",
    "forwarder",
    "lock",
    "own_client",
    "presence",
    "state_machine",
    "watch",
    "work",
];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

#[test]
fn every_example_is_tested_stands_alone_and_is_in_the_manual() {
    let page = std::fs::read_to_string(root().join("docs/library.md")).expect("a page");
    for entry in root().join("examples").read_dir().expect("a folder") {
        let file = entry.expect("an entry").file_name();
        let file = file.to_str().expect("a name");
        let name = file.strip_suffix(".rs").expect("an example is one file");
        assert!(
            NAMES.contains(&name) || name == "failover_test",
            "{name} has no test"
        );
        let command = format!(" -p raft-over-mqtt --example {name}");
        assert!(page.contains(&command), "the manual lacks{command}");

        // Inside this package, an example could also import the library's own dependencies.
        let source = std::fs::read_to_string(root().join("examples").join(file)).expect("a file");
        for line in source.lines() {
            assert!(!line.starts_with("mod "), "{name}: {line}");
            if let Some((first, _)) = line
                .strip_prefix("use ")
                .and_then(|path| path.split_once("::"))
            {
                let allowed = ["std", "raft_over_mqtt", "tokio", "serde", "rumqttc"];
                assert!(allowed.contains(&first), "{name}: {line}");
            }
        }
    }
}

#[test]
fn election() {
    the_next_best_polls_after_a_kill("election");
}

#[test]
fn blocking() {
    the_next_best_polls_after_a_kill("blocking");
}

fn the_next_best_polls_after_a_kill(example: &'static str) {
    let mut copies = Copies::of(example);
    for arguments in [["gw-1", "10"], ["gw-2", "20"], ["gw-3", "30"]] {
        copies.start(&arguments);
    }
    let before = last_number(&copies.line("gw-1 polls with token "));
    copies.kill(0);
    let after = last_number(&copies.line("gw-2 polls with token "));
    assert!(before < after, "{before} and then {after}");
}

#[test]
fn forwarder() {
    let mut copies = Copies::of("forwarder");
    let mut client = testkit::PlainClient::connect(&copies.broker.url());
    client.subscribe("out/+");
    copies.start(&["gw-1"]);
    assert!(wait_for(SOON, || {
        client.publish("in", "probe");
        !client.messages().is_empty()
    }));
    copies.kill(0);
    client.retain("in", "while no node runs");
    copies.start(&["gw-2"]);
    let mut forwarded = std::iter::from_fn(|| client.receive(2 * SOON));
    assert!(forwarded.any(|it| it.topic == "out/gw-2" && it.payload == "while no node runs"));
}

#[test]
fn own_client() {
    let page = std::fs::read_to_string(root().join("docs/porting.md")).expect("a page");
    let source = std::fs::read_to_string(root().join("examples/own_client.rs")).expect("a file");
    let (_, section) = page.split_once("## rumqttc").expect("a section");
    let mut added = section.lines().filter_map(|line| line.strip_prefix('+'));
    assert!(added.all(|line| source.contains(line)));

    let mut copies = Copies::of("own_client");
    copies.start(&["gw-1"]);
    copies.line("listening");
    copies.start(&["gw-2"]);
    copies.kill(0);
    copies.line("listening");
    testkit::PlainClient::connect(&copies.broker.url()).retain("sensors/hall", "21");
    copies.line("sensors/hall");
}

#[test]
fn presence() {
    let mut copies = Copies::of("presence");
    copies.start(&["gw-1", "north"]);
    copies.start(&["gw-2", "south"]);
    copies.line("gw-2 arrived at site south");
    copies.line("gw-1 arrived at site north");
    // Either may have created the cluster.
    copies.wait("a change of role", |lines| {
        lines.iter().any(|line| line.ends_with(" is now Follower"))
    });
    copies.kill(1);
    copies.line("gw-2 departed");
}

#[test]
fn watch() {
    let mut copies = Copies::of("watch");
    copies.start(&["gw-1", "shut"]);
    copies.line("door/gw-1 became shut");
    copies.start(&["gw-2", "open"]);
    copies.line("door/gw-1 is shut");
    let is_change = |line: &&String| *line == "door/gw-2 became open";
    copies.wait("both to see the change", |lines| {
        lines.iter().filter(is_change).count() == 2
    });
}

#[test]
fn lock() {
    let mut copies = Copies::of("lock");
    copies.start(&["gw-1"]);
    copies.start(&["gw-2"]);
    copies.line("gw-1 is done");
    copies.line("gw-2 is done");
    let lines = copies.lines.lock().expect("no panic").clone();
    let turns = lines.iter().filter(|line| line.contains(" has the press "));
    let tokens: Vec<u64> = turns.map(|line| last_number(line)).collect();
    assert!(
        tokens.len() >= 2 && tokens.is_sorted_by(|a, b| a < b),
        "{lines:#?}"
    );
}

#[test]
fn work() {
    const ALL: [&str; 6] = ["line-1", "line-2", "line-3", "line-4", "line-5", "line-6"];
    fn share<'a>(lines: &'a [String], start: &str) -> Vec<&'a str> {
        let latest = lines.iter().rev().find_map(|line| line.strip_prefix(start));
        latest.unwrap_or_default().split_whitespace().collect()
    }
    let mut copies = Copies::of("work");
    copies.start(&["gw-1"]);
    copies.start(&["gw-2"]);
    copies.wait("the lines to be shared", |lines| {
        let shares = [share(lines, "gw-1 runs:"), share(lines, "gw-2 runs:")];
        let mut all = shares.concat();
        all.sort_unstable();
        all == ALL && shares.iter().all(|share| !share.is_empty())
    });
    copies.kill(1);
    copies.wait("gw-1 to run all", |lines| share(lines, "gw-1 runs:") == ALL);
}

/// Processes of one example, their broker, and the lines that they have printed since the last kill.
struct Copies {
    program: PathBuf,
    children: Vec<Child>,
    lines: Arc<Mutex<Vec<String>>>,
    broker: Broker,
    state: TempDir,
}

impl Copies {
    fn of(example: &str) -> Copies {
        Copies {
            program: built().join(example),
            children: Vec::new(),
            lines: Arc::default(),
            broker: Broker::start(),
            state: TempDir::new().expect("a directory"),
        }
    }

    fn start(&mut self, arguments: &[&str]) {
        let child = Command::new(&self.program)
            .arg(self.broker.url())
            .args(arguments)
            .env("XDG_STATE_HOME", self.state.path())
            .stdout(Stdio::piped())
            .spawn();
        self.children.push(child.expect("the example starts"));
        let output = self
            .children
            .last_mut()
            .and_then(|child| child.stdout.take());
        let (output, lines) = (
            BufReader::new(output.expect("a pipe")),
            Arc::clone(&self.lines),
        );
        std::thread::spawn(move || {
            for line in output.lines().map_while(Result::ok) {
                lines.lock().expect("no panic").push(line);
            }
        });
    }

    fn kill(&mut self, index: usize) {
        self.lines.lock().expect("no panic").clear();
        self.children[index].kill().expect("it was running");
    }

    #[track_caller]
    fn wait(&self, what: &str, mut holds: impl FnMut(&[String]) -> bool) {
        let came = wait_for(SOON, || holds(&self.lines.lock().expect("no panic")));
        let lines = self.lines.lock().expect("no panic").clone();
        assert!(came, "waited for {what}: {lines:#?}");
    }

    /// Waits for a line that begins with `start`, and returns it.
    #[track_caller]
    fn line(&self, start: &str) -> String {
        let mut found = None;
        self.wait(start, |lines| {
            found = lines.iter().find(|line| line.starts_with(start)).cloned();
            found.is_some()
        });
        found.expect("it came")
    }
}

impl Drop for Copies {
    fn drop(&mut self) {
        for child in &mut self.children {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// This one brings its own broker and nodes.
#[test]
fn state_machine() {
    let output = Command::new(built().join("state_machine")).output();
    let output = output.expect("the example starts");
    assert!(output.status.success(), "{output:?}");
    let expected = [
        "gw-1 takes backup, and crashes",
        "gw-2 does backup",
        "gw-2 does report",
        "gw-2 does cleanup",
        "gw-1 is back, and sees 3 jobs done",
    ];
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(printed.lines().eq(expected), "{printed}");
}

fn last_number(line: &str) -> u64 {
    let word = line.rsplit(' ').next();
    word.and_then(|word| word.parse().ok()).expect("a number")
}

/// Where the examples are. A run of all tests has built them with the same library; a run of these
/// alone may not have, and then they are built now.
pub(crate) fn built() -> &'static PathBuf {
    static BUILT: OnceLock<PathBuf> = OnceLock::new();
    BUILT.get_or_init(|| {
        // `scripts/test-manual.sh` builds those of the last release.
        if let Some(examples) = std::env::var_os("MQRAFT_EXAMPLES") {
            return examples.into();
        }
        let profile = testkit::build_dir();
        let (target, examples) = (
            profile.parent().expect("a directory"),
            profile.join("examples"),
        );
        let changed = |path: &Path| path.metadata().and_then(|file| file.modified()).ok();
        let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../examples");
        let is_built = NAMES.iter().all(|name| {
            let source = changed(&sources.join(format!("{name}.rs")));
            changed(
                &examples
                    .join(name)
                    .with_extension(std::env::consts::EXE_EXTENSION),
            ) >= source
                && source.is_some()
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
