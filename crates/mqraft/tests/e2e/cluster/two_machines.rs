//! A pair with a witness: two machines, a broker, one line on each that names only the broker and the
//! program. Each machine is a network namespace with a link to the broker.

#![cfg(target_os = "linux")]

use std::fs;
use std::process::Command;
use std::time::{Duration, Instant};

use rustix::process::Pid;
use serde_json::Value;
use testkit::{
    Answer, Bench, Broker, Namespace, Process, eventually, free_port, is_dead, require_mosquitto,
    skip, wait_for,
};

/// How long others wait at most after a site has vanished: the default of `--ttl`, with what an election and a
/// busy machine take besides.
const MOVED: Duration = Duration::from_secs(25);

struct Machines {
    bench: Bench,
    namespaces: Vec<Namespace>,
    port: u16,
}

impl Machines {
    /// Fails with the reason where there are no namespaces.
    fn start() -> Result<Machines, String> {
        let namespaces = vec![Namespace::create()?, Namespace::create()?];
        let port = free_port();
        let broker = namespaces.iter().fold(Broker::builder(), |broker, to| {
            broker.line(&format!("listener {port} {}", to.outside()))
        });
        let bench = Bench::of(broker.start());
        bench.keygen("cluster.key");
        let pace = testkit::sized("1", "0.05");
        let text = format!("echo $MQRAFT_NODE $$ >> notes; while true; do sleep {pace}; done");
        bench.write("program", text);
        Ok(Machines {
            bench,
            namespaces,
            port,
        })
    }

    /// What a machine has, beside its network: a name, a directory for services, and the cluster's key.
    fn equip(&self, command: &mut Command, host: &str) {
        command
            .env("STATE_DIRECTORY", self.bench.path(host))
            .env("MQRAFT_CLUSTER_KEY_FILE", self.bench.path("cluster.key"));
    }

    fn site(&self, n: usize) -> Process {
        let host = format!("site-{n}");
        let broker = format!("mqtt://{}:{}", self.namespaces[n].outside(), self.port);
        let line = format!("run --auto --broker {broker} -- sh program");
        let program = self.bench.command(&line);
        let mut command = Command::new(self.namespaces[n].prefix()[0]);
        command
            .args(&self.namespaces[n].prefix()[1..])
            .args(["unshare", "--uts", "sh", "-c"])
            .arg("hostname $0 && exec \"$@\"")
            .arg(&host)
            .arg(program.get_program())
            .args(program.get_args())
            .env_remove("RUST_LOG");
        self.equip(&mut command, &host);
        Process::start(command, &self.bench)
    }

    fn witness(&self) -> Process {
        let line = format!("witness --auto --id broker --broker {}", self.bench.url());
        let mut command = self.bench.command(&line);
        self.equip(&mut command, "broker");
        Process::start(command, &self.bench)
    }

    fn ask(&self, words: &str) -> Answer {
        let key = self.bench.path("cluster.key").display().to_string();
        let connection = format!("--cluster-key-file {key} --broker {}", self.bench.url());
        self.bench.run(&format!("{words} {connection}"))
    }

    /// How many members vote.
    fn voters(&self) -> usize {
        let list: Option<Value> =
            serde_json::from_str(&self.ask("member list -o json").stdout).ok();
        let members = list.and_then(|list| list["members"].as_array().cloned());
        let votes = |member: &&Value| member["voter"] == true;
        members.unwrap_or_default().iter().filter(votes).count()
    }

    /// Where the program was started, and its pid, each time.
    fn notes(&self) -> Vec<(String, Pid)> {
        let text = fs::read_to_string(self.bench.path("notes")).unwrap_or_default();
        let note = |line: &str| {
            let (site, pid) = line.split_once(' ')?;
            Some((site.to_owned(), Pid::from_raw(pid.parse().ok()?)?))
        };
        text.lines().filter_map(note).collect()
    }

    /// Waits for the start of this number.
    #[track_caller]
    fn run_of(&self, number: usize, sites: &[Process]) -> (String, Pid) {
        let came = wait_for(testkit::time_limit(MOVED), || self.notes().len() > number);
        assert!(came, "{:?}\n{}", self.notes(), logs(sites));
        self.notes()[number].clone()
    }
}

fn logs(sites: &[Process]) -> String {
    sites.iter().map(Process::log).collect()
}

/// One program runs. With a witness beside the broker a kill -9 of either site moves it, and either machine can
/// vanish for good.
#[test]
fn one_line_each_and_either_can_vanish() {
    require_mosquitto!();
    let machines = match Machines::start() {
        Ok(machines) => machines,
        Err(why) => return skip(&why),
    };
    let mut sites = vec![machines.site(0), machines.site(1)];
    let (first, program) = machines.run_of(0, &sites);
    let warned = || {
        let of_witness = |site: &Process| site.log().contains("mqraft witness --auto --broker");
        sites.iter().any(of_witness)
    };
    eventually!(warned, "{}", logs(&sites));
    let is_told = || {
        machines
            .ask("status")
            .stdout
            .contains("or add a third node or a witness")
    };
    eventually!(is_told, "{:?}", machines.ask("status"));

    let witness = machines.witness();
    eventually!(
        || machines.voters() == 3,
        "{}\n{}",
        witness.log(),
        logs(&sites)
    );
    let number = |site: &str| usize::from(site == "site-1");

    let killed = number(&first);
    let since = Instant::now();
    sites[killed].kill();
    eventually!(|| is_dead(program), "its watchdog ends it");
    let (second, program) = machines.run_of(1, &sites);
    assert_ne!(second, first);
    println!("moved {:.1} s after kill -9", since.elapsed().as_secs_f64());

    sites[killed] = machines.site(killed);
    sites[killed].expect_log("waiting for election");
    let since = Instant::now();
    machines.namespaces[number(&second)].cut();
    let (third, _) = machines.run_of(2, &sites);
    assert_eq!(third, first);
    assert!(is_dead(program), "it ended before the next began");
    println!(
        "moved {:.1} s after the machine vanished",
        since.elapsed().as_secs_f64()
    );
}
