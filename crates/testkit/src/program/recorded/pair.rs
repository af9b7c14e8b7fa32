//! The pair that `record-pair.sh` recorded.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use super::describe::describe;
use super::{complete_configuration, recording};
use crate::{Answer, Bench, PATIENCE, PlainClient, Process, logs_of, wait_for};

/// Two machines with the broker as tiebreaker, as they were after a power cut. An operator has moved their service
/// `collector` to `gw-1`, against the priorities. `gw-2` has its files only in the cluster's state.
pub struct RecordedPair {
    /// The broker and the restored directories.
    pub bench: Bench,
}

impl RecordedPair {
    /// The nodes' names.
    pub const MACHINES: [&str; 2] = ["gw-1", "gw-2"];

    /// The recorded program, which here also notes if it runs twice, and the variables of `meter.env`.
    const PROGRAM: &str = "#!/bin/sh
exec 9>>../running
flock -n 9 || echo 'it runs twice' >>../starts
echo $MQRAFT_NODE $MQRAFT_FENCING_TOKEN >>../starts
echo $METER $PORT >../environment
touch alive
exec sleep 600";

    /// Restores the files and the retained messages of this release; starts no machine.
    pub fn restore(release: &str) -> RecordedPair {
        RecordedPair::unpack(release, "pair.tar.gz")
    }

    /// [`RecordedPair::restore`] for the pair that also has a direct path, a take-over time of 20 s, an `env-file` and
    /// the file `history.json`. Only one copy may run at a time, since its nodes remember each other's addresses.
    pub fn restore_direct(release: &str) -> RecordedPair {
        RecordedPair::unpack(release, "direct-pair.tar.gz")
    }

    /// [`RecordedPair::restore`] for the pair of `record-lone.sh`, in which `gw-1` had continued alone.
    pub fn restore_lone(release: &str) -> RecordedPair {
        RecordedPair::unpack(release, "lone-machine.tar.gz")
    }

    fn unpack(release: &str, archive: &str) -> RecordedPair {
        let pair = RecordedPair {
            bench: Bench::start(),
        };
        let archive = recording(release).join(archive);
        let mut tar = Command::new("tar");
        tar.arg("-xpf").arg(archive);
        Answer::of(tar, &pair.bench).expect_exit(0);
        for machine in RecordedPair::MACHINES {
            complete_configuration(&pair.bench, machine);
        }
        pair.bench.write("collector", RecordedPair::PROGRAM);
        let mut client = PlainClient::connect(&pair.bench.url());
        for line in pair.read("retained.txt").lines() {
            let (topic, hex) = line.split_once(' ').expect("a topic and a payload");
            let byte = |at: usize| u8::from_str_radix(&hex[at..at + 2], 16).expect("two digits");
            let payload: Vec<u8> = (0..hex.len()).step_by(2).map(byte).collect();
            client.retain(topic, payload);
        }
        pair
    }

    /// Starts a machine with this build of `mqraft`.
    pub fn start(&self, build: &Path, machine: &str) -> Process {
        let mut command = self.bench.command_of(build, "node --config");
        command.arg(self.bench.path(machine).join("mqraft.toml"));
        Process::start(command, &self.bench)
    }

    /// Runs a client command of this build.
    pub fn ask(&self, build: &Path, words: &str) -> Answer {
        let words = format!("{words} --config gw-1/mqraft.toml");
        Answer::of(self.bench.command_of(build, &words), &self.bench)
    }

    /// Reads a file of the recording, such as `keys.txt`, `services.json` or `files.txt`.
    pub fn read(&self, name: &str) -> String {
        fs::read_to_string(self.bench.path(name)).expect("a recorded file")
    }

    /// The names, modes, times and checksums in a machine's synced directory, in the form of `files.txt`.
    pub fn files(&self, machine: &str) -> String {
        describe(&self.bench.path(machine).join("files"))
    }

    /// The service, as this build lists it; null if the cluster does not answer.
    pub fn service(&self, build: &Path) -> Value {
        self.json(build, "service list")["services"][0].clone()
    }

    /// Waits until this build's commands show that either machine can take over from the other.
    #[track_caller]
    pub fn await_whole(&self, build: &Path, machines: &[Process]) {
        let is_whole = || {
            // Nodes of earlier releases do not say where the broker runs.
            let survives = &self.json(build, "status")["survives"];
            [&survives["loss_of"], &survives["unconfirmed"]]
                .contains(&&json!(RecordedPair::MACHINES))
                && self.service(build)["standbys"][0]["state"] == "ready"
        };
        assert!(wait_for(2 * PATIENCE, is_whole), "{}", logs_of(machines));
    }

    /// Waits until the program has started on this machine since the power cut, and is healthy there. Asserts that it
    /// never ran twice, and that each token is greater than the one before, the recorded one included.
    #[track_caller]
    pub fn await_healthy(&self, build: &Path, machine: &str, machines: &[Process]) {
        let came = wait_for(2 * PATIENCE, || {
            let service = self.service(build);
            let start = format!("\n{machine} {}\n", service["token"]);
            service["state"] == "healthy" && self.read("starts").ends_with(&start)
        });
        let starts = self.read("starts");
        let token = |line: &str| line.split_once(' ')?.1.parse::<u64>().ok();
        let tokens: Option<Vec<u64>> = starts.lines().map(token).collect();
        let grow = tokens.is_some_and(|tokens| tokens.is_sorted_by(|one, next| one < next));
        assert!(came && grow, "starts:\n{starts}{}", logs_of(machines));
    }

    fn json(&self, build: &Path, words: &str) -> Value {
        let answer = self.ask(build, &format!("{words} -o json"));
        serde_json::from_str(&answer.stdout).unwrap_or_default()
    }
}
