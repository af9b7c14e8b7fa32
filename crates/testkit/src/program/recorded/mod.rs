//! Provides the stored data of all releases and the program of the last one, for compatibility tests.
//!
//! Each directory in `crates/mqraft/tests/released` is named after the commit of a release, and was
//! recorded by the `record.sh` there.

mod describe;
mod pair;

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use serde_json::Value;

use super::{Answer, Bench, Process, logs_of};
use crate::{PATIENCE, wait_for};

pub use pair::RecordedPair;

/// The size of a segment. A recording leaves out the zeros at its end.
const SEGMENT: u64 = 4 << 20;

/// The commits of all releases, oldest first.
pub const RELEASES: [&str; 8] = [
    "e18bac1", "4ff7981", "9a4e16d", "ef91bca", "9175263", "f4dab55", "d7ad6f4", "895e0c56",
];

/// The release from which rolling upgrades are tested.
pub const LAST_RELEASE: &str = RELEASES[RELEASES.len() - 1];

/// The releases that have `mqraft init` and `--auto`.
pub const RELEASES_WITH_INIT: &[&str] = RELEASES.split_at(1).1;

/// The releases that have tiebreakers, services in the configuration and synced directories.
pub const RELEASES_WITH_SERVICES: &[&str] = RELEASES.split_at(2).1;

/// The releases that have direct paths, take-overs, histories of services and `env-file`.
pub const RELEASES_WITH_DIRECT: &[&str] = RELEASES.split_at(3).1;

/// The releases that have `mqraft setup`, `elect` and state machines.
pub const RELEASES_WITH_SETUP: &[&str] = RELEASES.split_at(4).1;

/// The releases whose `mqraft setup` records the machine's hardware.
pub const RELEASES_WITH_HARDWARE: &[&str] = RELEASES.split_at(6).1;

/// The program of [`LAST_RELEASE`], from the directory that `MQRAFT_RELEASES` names. Building it takes minutes, so
/// tests that need it are marked `#[ignore]`, and `.ci/campaign upgrades` runs them.
///
/// # Panics
///
/// If the variable is not set, or the program is not there.
pub fn released_program() -> PathBuf {
    let Some(releases) = std::env::var_os("MQRAFT_RELEASES") else {
        panic!("MQRAFT_RELEASES is not set: run this test with `.ci/campaign upgrades`");
    };
    let program = PathBuf::from(releases).join(LAST_RELEASE).join("mqraft");
    assert!(
        program.is_absolute() && program.is_file(),
        "{program:?} is missing, or MQRAFT_RELEASES is not an absolute path"
    );
    program
}

/// The directory with the files of a release.
pub fn recording(release: &str) -> PathBuf {
    let recordings = Path::new(env!("CARGO_MANIFEST_DIR")).join("../mqraft/tests/released");
    recordings.join(release)
}

/// Lays out a recorded directory as its node left it.
pub fn restore(recorded: &Path, to: &Path) {
    fs::create_dir(to).expect("create a directory");
    for file in fs::read_dir(recorded).expect("a recorded directory") {
        let from = file.expect("a file").path();
        let name = from.file_name().expect("its name");
        let copy = to.join(name);
        if from.is_dir() {
            restore(&from, &copy);
            continue;
        }
        fs::copy(&from, &copy).expect("copy a file");
        if name.to_string_lossy().starts_with("wal-") {
            let segment = File::options().write(true).open(copy);
            let lengthened = segment.and_then(|segment| segment.set_len(SEGMENT));
            lengthened.expect("add the zeros");
        }
    }
}

/// Two gateways and a witness that `mqraft init` configured, as they were after a power cut. The gateways run a
/// program that notes its fencing token.
pub struct Gateways {
    /// The broker and the restored directories.
    pub bench: Bench,
    recorded: PathBuf,
}

impl Gateways {
    /// The nodes' names.
    pub const MACHINES: [&str; 3] = ["gw-1", "gw-2", "w"];

    const PROGRAM: &str = "exec 9>>running
flock -n 9 || echo 'it runs twice' >>tokens
echo $MQRAFT_FENCING_TOKEN >>tokens
exec sleep 600";

    /// Restores the files of this release; starts no machine.
    pub fn restore(release: &str) -> Gateways {
        let (bench, recorded) = (Bench::start(), recording(release).join("sites"));
        for machine in Gateways::MACHINES {
            restore(&recorded.join(machine), &bench.path(machine));
            complete_configuration(&bench, machine);
        }
        fs::write(bench.path("program"), Gateways::PROGRAM).expect("a script");
        fs::copy(recorded.join("token"), bench.path("tokens")).expect("the last token");
        Gateways { bench, recorded }
    }

    /// Starts a machine with this build of `mqraft`, by the command line that was recorded.
    pub fn start(&self, build: &Path, machine: &str) -> Process {
        let config = format!("--config {machine}/mqraft.toml");
        let words = match machine {
            "w" => format!("witness {config}"),
            _ => format!("run --node {config} --name collector -- sh program"),
        };
        Process::start(self.bench.command_of(build, &words), &self.bench)
    }

    /// Runs a client command with the configuration of `gw-1`.
    pub fn ask(&self, words: &str) -> Answer {
        self.bench
            .run(&format!("{words} --config gw-1/mqraft.toml"))
    }

    /// The keys that the cluster had when it was recorded, as `mqraft list` prints them.
    pub fn recorded_keys(&self) -> String {
        fs::read_to_string(self.recorded.join("expected.txt")).expect("an answer")
    }

    /// Waits until all three machines vote and both gateways contend for the program.
    #[track_caller]
    pub fn await_whole(&self, machines: &[Process]) {
        let leases = || {
            let list: Value = serde_json::from_str(&self.ask("lease list -o json").stdout).ok()?;
            list["leases"].as_array().map(Vec::len)
        };
        let is_whole = || {
            let status = self.ask("status").stdout;
            status.contains("3 of 3 voters online") && leases() == Some(2)
        };
        assert!(wait_for(2 * PATIENCE, is_whole), "{}", logs_of(machines));
    }

    /// Waits until the program has started so often since the power cut. Asserts that it never ran twice, and that
    /// each token is greater than the one before, the recorded one included.
    #[track_caller]
    pub fn await_starts(&self, starts: usize, machines: &[Process]) {
        let tokens = || fs::read_to_string(self.bench.path("tokens")).expect("tokens");
        let came = wait_for(2 * PATIENCE, || tokens().lines().count() > starts);
        let tokens = tokens();
        let numbers: Result<Vec<u64>, _> = tokens.lines().map(str::parse).collect();
        let grow = numbers.is_ok_and(|numbers| numbers.is_sorted_by(|one, next| one < next));
        assert!(came && grow, "tokens:\n{tokens}{}", logs_of(machines));
    }
}

/// Writes the bench's directory and port into a machine's restored configuration.
pub fn complete_configuration(bench: &Bench, machine: &str) {
    let config = bench.path(machine).join("mqraft.toml");
    let text = fs::read_to_string(&config).expect("a configuration");
    let text = text.replace("@DIR@", &bench.dir.path().display().to_string());
    let port = bench.mosquitto().port().to_string();
    fs::write(config, text.replace("@PORT@", &port)).expect("a configuration");
}
