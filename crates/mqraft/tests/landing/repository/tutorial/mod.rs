//! The tutorial and the README's service, word for word, on two machines and a broker in network namespaces.

#![cfg(target_os = "linux")]

use std::fs;

use testkit::page::{code_lines, prompted, root};
use testkit::{Answer, Bench, Lan, Process, eventually, require_mosquitto, skip, todays_program};

/// By their numbers in the [`Lan`].
const MACHINES: [&str; 3] = ["broker.example", "gw-1", "gw-2"];

/// A command on a gateway, and the output that the page shows.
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

    fn run(&self, host: &str, line: &str) -> Answer {
        let machine = MACHINES
            .iter()
            .position(|name| *name == host)
            .expect("a machine");
        let mut command = self.lan.command(
            machine,
            root().join("crates/mqraft/tests/landing/repository/tutorial/machine.sh"),
        );
        command
            .args([host, line])
            .env("PROGRAM", todays_program())
            .env("UNIT", root().join("contrib/systemd/mqraft.service"));
        Answer::of(command, &self.bench)
    }

    /// Returns the output. A command that only looks is repeated until it agrees with the page.
    fn follow(
        &self,
        Step {
            host,
            command,
            shown,
        }: &Step,
    ) -> String {
        let only_looks = command.starts_with("mqraft status") || command.starts_with("journalctl");
        let mut output = String::new();
        let agrees = || {
            let answer = self.run(host, command);
            let lines: Vec<_> = answer.stdout.lines().collect();
            let agrees = answer.code == Some(0) && (shown.is_empty() || is_as_shown(shown, &lines));
            assert!(agrees || only_looks, "{host}# {command}\n{answer:?}");
            output = answer.stdout + &answer.stderr;
            agrees
        };
        eventually!(agrees, "{host}# {command}\n{output}");
        println!("{host}# {command}\n{output}");
        output
    }

    /// A user needs longer to reach the second machine than the first needs to start its service.
    fn await_service_on(&self, host: &str) {
        let list = || self.run(host, "mqraft service list --broker mqtt://broker.example");
        eventually!(
            || list().stdout.contains(&format!("running  {host}")),
            "{:?}",
            list()
        );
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

    let (first, second): (Vec<_>, Vec<_>) = before.iter().partition(|step| step.host == "gw-1");
    let printed: String = first.iter().map(|step| site.follow(step)).collect();
    let init = second
        .iter()
        .find(|step| step.command.starts_with("mqraft init"))
        .expect("a second init");
    assert!(
        printed
            .lines()
            .any(|line| line.split_whitespace().eq(init.command.split_whitespace())),
        "{printed}"
    );
    site.await_service_on("gw-1");
    for step in second {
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
    let equip = r"apt install ./mqraft_*.deb; printf '#!/bin/sh\nexec tail -f /dev/null\n' >collector; chmod +x collector";
    for host in &MACHINES[1..] {
        site.run(host, equip).expect_exit(0);
    }
    for step in steps(&page("README.md")) {
        if step.host == "gw-2" {
            site.await_service_on("gw-1");
        }
        site.follow(&step);
    }
    site.lan.power_off(1);
    site.await_service_on("gw-2");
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
