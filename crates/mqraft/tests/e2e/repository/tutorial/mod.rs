//! The tutorial and the README's service, word for word, on two machines and a broker in network namespaces.

#![cfg(target_os = "linux")]

use std::fs;
use std::process::Command;

use testkit::page::{code_lines, comparable, prompted, root};
use testkit::terminal::command_in_terminal;
use testkit::{Answer, Bench, Lan, Process, eventually, require_mosquitto, skip, todays_program};

/// By their numbers in the [`Lan`].
const MACHINES: [&str; 3] = ["broker.example", "gw-1", "gw-2"];

/// A command on a gateway or on `both`, and the output that the page shows.
struct Step {
    host: String,
    command: String,
    shown: Vec<String>,
}

fn steps(text: &str) -> Vec<Step> {
    let mut steps: Vec<Step> = Vec::new();
    for line in code_lines(text, "console") {
        match prompted(&line) {
            Some((host, command)) => steps.push(Step {
                host: host.to_owned(),
                command: command.to_owned(),
                shown: Vec::new(),
            }),
            None => steps.last_mut().expect("a command").shown.push(line),
        }
    }
    steps.retain(|step| !step.host.is_empty());
    steps
}

/// Whether the output has the lines that are shown. `…` stands for any lines; counts, times and versions in tables may differ.
fn is_as_shown(shown: &[String], output: &[&str]) -> bool {
    fn cells(line: &str) -> impl Iterator<Item = Option<&str>> {
        let cells = line
            .split("  ")
            .map(str::trim)
            .filter(|cell| !cell.is_empty());
        cells.map(|cell| Some(cell).filter(|cell| !cell.starts_with(char::is_numeric)))
    }
    match (shown, output) {
        ([gap, rest @ ..], _) if gap == "…" => {
            (0..=output.len()).any(|skipped| is_as_shown(rest, &output[skipped..]))
        }
        ([line, rest @ ..], [said, later @ ..]) => {
            cells(line).eq(cells(said)) && is_as_shown(rest, later)
        }
        _ => shown.is_empty() && output.is_empty(),
    }
}

/// The fields are dropped in this order: processes, network, files.
struct Site {
    broker: Process,
    lan: Lan,
    bench: Bench,
}

impl Site {
    fn start_or_skip() -> Option<Site> {
        let lan = Lan::create(2).map_err(|why| skip(&why)).ok()?;
        let bench = Bench::without_broker();
        bench.write("hosts", format!("{} {}\n", Lan::address(0), MACHINES[0]));
        bench.write("mosquitto.conf", "listener 1883\nallow_anonymous true\n");
        let mut command = lan.command(0, "mosquitto");
        command.args(["-c", "mosquitto.conf"]);
        let broker = Process::start(command, &bench);
        broker.expect_log("running");
        Some(Site { broker, lan, bench })
    }

    fn command(&self, host: &str, line: &str) -> Command {
        let machine = MACHINES
            .iter()
            .position(|name| *name == host)
            .expect("a machine");
        let mut command = self.lan.command(machine, "env");
        command
            .arg(format!("PROGRAM={}", todays_program().display()))
            .arg(format!(
                "UNIT={}",
                root().join("contrib/systemd/mqraft.service").display()
            ))
            .arg(root().join("crates/mqraft/tests/e2e/repository/tutorial/machine.sh"))
            .args([host, line]);
        command
    }

    fn run(&self, host: &str, line: &str) -> Answer {
        Answer::of(self.command(host, line), &self.bench)
    }

    /// Runs a line at a terminal. `setup` gets Enter for an answer, and `join` the invitation.
    fn type_in(&self, host: &str, line: &str) -> Answer {
        let typed = match line {
            "mqraft join" => self.run("gw-1", "mqraft invite").expect_exit(0).stdout,
            _ => "\n".to_owned(),
        };
        let (process, terminal) = command_in_terminal(&self.bench, &self.command(host, line));
        rustix::io::write(&terminal, typed.as_bytes()).expect("it reads");
        Answer::of_process(process)
    }

    fn follow(&self, step: &Step) {
        if step.host != "both" {
            return self.follow_on(&step.host, step);
        }
        self.follow_on("gw-1", step);
        if step.command.starts_with("mqraft service add") {
            self.await_service_on("gw-1");
        }
        self.follow_on("gw-2", step);
    }

    /// A command that only looks is repeated until it agrees with the page.
    fn follow_on(&self, host: &str, Step { command, shown, .. }: &Step) {
        let only_looks = ["mqraft status", "journalctl"]
            .iter()
            .any(|start| command.starts_with(start));
        let shown = comparable(&shown.join("\n"), false);
        let mut output = String::new();
        let agrees = || {
            let answer = self.type_in(host, command);
            let lines = comparable(&answer.stdout, false);
            let lines: Vec<_> = lines.iter().map(String::as_str).collect();
            let agrees =
                answer.code == Some(0) && (shown.is_empty() || is_as_shown(&shown, &lines));
            assert!(agrees || only_looks, "{host}# {command}\n{answer:?}");
            output = answer.stdout + &answer.stderr;
            agrees
        };
        eventually!(agrees, "{host}# {command}\n{output}");
        println!("{host}# {command}\n{output}");
    }

    /// A user needs longer to reach the second machine than the first needs to start its service.
    fn await_service_on(&self, host: &str) {
        let list = || self.run(host, "mqraft service list");
        eventually!(
            || list().stdout.contains(&format!("running  {host}")),
            "{:?}",
            list()
        );
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for host in &MACHINES[1..] {
                let journal = self.bench.path(&format!("{host}/mqraft.journal"));
                let journal = fs::read_to_string(journal).unwrap_or_default();
                println!("The journal of {host}:\n{journal}");
            }
        }
    }
}

fn page(name: &str) -> String {
    fs::read_to_string(root().join(name)).expect("a page")
}

#[test]
fn ten_commands_lead_from_the_package_to_a_failover() {
    require_mosquitto!();
    let Some(mut site) = Site::start_or_skip() else {
        return;
    };
    let page = page("docs/two-gateways.md");
    let (before, after) = page.split_once("## Pull the plug").expect("that section");
    let (before, after) = (steps(before), steps(after));
    assert!(!after.is_empty() && before.len() + after.len() <= 10);

    for step in &before {
        site.follow(step);
    }
    site.lan.power_off(1);
    for step in &after {
        site.follow(step);
    }

    site.lan.mend(1);
    site.run("gw-1", "systemctl enable --now mqraft")
        .expect_exit(0);
    let status = || site.run("gw-2", "mqraft status").stdout;
    eventually!(
        || status().contains("survives: the loss of gw-1 or gw-2"),
        "{}",
        status()
    );
    site.await_service_on("gw-2");

    // The page also promises that the service goes on without the broker.
    site.broker.kill();
    let greetings = || {
        site.run("gw-2", "journalctl -u mqraft -n 1000 -o cat")
            .stdout
            .matches("hello from")
            .count()
    };
    let before = greetings();
    eventually!(
        || greetings() > before + 6,
        "{:?}",
        site.run("gw-2", "mqraft status")
    );
}

#[test]
fn the_service_of_the_readme_fails_over() {
    require_mosquitto!();
    let Some(site) = Site::start_or_skip() else {
        return;
    };
    let equip = r"apt install ./mqraft_*.deb; printf '#!/bin/sh\nexec tail -f /dev/null\n'  | install /dev/stdin /usr/local/bin/meter";
    for host in &MACHINES[1..] {
        site.run(host, equip).expect_exit(0);
    }
    for step in steps(&page("README.md")) {
        site.follow(&step);
    }
    site.lan.power_off(1);
    site.await_service_on("gw-2");
}

#[test]
fn the_tutorial_has_the_lines_of_the_readme() {
    let lines = |name| {
        steps(&page(name))
            .into_iter()
            .map(|step| (step.host, step.command))
    };
    let tutorial: Vec<_> = lines("docs/two-gateways.md").collect();
    let ours: Vec<_> = lines("README.md")
        .filter(|(_, command)| command.starts_with("mqraft "))
        .collect();
    assert!(
        ours.len() >= 3 && ours.iter().all(|line| tutorial.contains(line)),
        "{ours:?}"
    );
}

#[test]
fn setup_asks_only_what_it_cannot_find_out() {
    require_mosquitto!();
    let Some(site) = Site::start_or_skip() else {
        return;
    };
    let setup = |host: &str, dir: &str, flags: &str| {
        let program = todays_program().display();
        site.run(
            host,
            &format!("{program} setup mqtt://broker.example --id a --dir {dir} {flags}"),
        )
    };
    setup("gw-1", "unasked", "").expect_failure(2, "add --yes if it is");
    let agreed = setup("gw-1", "agreed", "--yes -o json")
        .expect_exit(0)
        .json();
    assert_eq!(
        (&agreed["tiebreaker"], &agreed["direct"]),
        (&"broker".into(), &"0.0.0.0:7374".into())
    );
    assert!(agreed["take_over_after"].is_string(), "{agreed}");
    let declined = setup("gw-1", "declined", "--tiebreaker none").expect_exit(0);
    declined.assert_stdout_has("you need a third machine");
    // The address is none of loopback.
    let local = setup("broker.example", "local", "").expect_exit(0);
    local.assert_stdout_has("tiebreaker: the broker, trusted");

    let bridge = "listener 1884\nallow_anonymous true\nconnection up\naddress 127.0.0.1:1883\ntopic doors/# both\n";
    site.bench.write("bridged.conf", bridge);
    let mut command = site.lan.command(0, "mosquitto");
    command.args(["-c", "bridged.conf"]);
    let _bridged = Process::start(command, &site.bench);
    site.broker.expect_log("New bridge connected");
    let line = format!(
        "{} setup mqtt://broker.example:1884 --dir bridged --yes",
        todays_program().display()
    );
    let bridged = site.run("gw-1", &line).expect_exit(0);
    bridged.assert_stdout_has("no tiebreaker, because the broker is bridged");
}

#[test]
fn join_says_why_a_machine_has_no_vote() {
    require_mosquitto!();
    for (flags, why) in [
        ("--tiebreaker none", "join a third machine to fail over"),
        (
            "--yes --voters gw-1,gw-2,gw-3",
            "gw-2 has joined without a vote: the cluster is not formed yet",
        ),
    ] {
        let Some(site) = Site::start_or_skip() else {
            return;
        };
        for host in &MACHINES[1..] {
            site.run(host, "apt install ./mqraft_*.deb").expect_exit(0);
        }
        site.run(
            "gw-1",
            &format!("mqraft setup mqtt://broker.example {flags}"),
        )
        .expect_exit(0);
        let joined = site.type_in("gw-2", "mqraft join").expect_exit(0);
        joined.assert_stdout_has(why);
        assert!(!joined.stdout.contains("survives:"), "{joined:?}");
    }
}

#[test]
fn output_that_differs_from_the_page_is_noticed() {
    let shown = ["hello  gw-2  3s ago", "…", "ok: 2 of 2"].map(str::to_owned);
    assert!(is_as_shown(
        &shown,
        &["hello   gw-2  14s ago", "more", "ok: 2 of 2"]
    ));
    assert!(!is_as_shown(&shown, &["hello  gw-1  3s ago", "ok: 2 of 2"]));
    assert!(!is_as_shown(&shown, &["hello  gw-2  3s ago", "ok: 1 of 2"]));
    assert!(!is_as_shown(&shown, &[]));
}
