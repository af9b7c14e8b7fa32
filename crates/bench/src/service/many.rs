//! The sessions, publishes and memory of one and of thirty idle sections `[service.NAME]` on a pair.

use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use testkit::{Bench, Process, TempDir, children_of};

use super::{load, verdict};
use crate::command::program;
use crate::counters::{Counters, PUBLISHES};
use crate::setup::quiet_broker;
use crate::table::Table;

const SERVICES: usize = 30;
const MOST_PUBLISHES: f64 = 40.0;
const MOST_MIB: f64 = 80.0;

/// Time for the last standby to join its queue, and for the renewals to fall into step.
const SETTLING: Duration = Duration::from_secs(5);

struct Cost {
    sessions: usize,
    publishes: f64,
    active_mib: f64,
    standby_mib: f64,
}

/// Measures each number of services for so many seconds.
pub(crate) fn run(dir: &Path, seconds: usize) -> ExitCode {
    let time = Duration::from_secs(seconds as u64);
    let [one, many] = [1, SERVICES].map(|count| measure(dir, count, time));
    println!(
        "Idle services on a pair with --failover 5s, {seconds} s, load {}; memory is the PSS of all processes",
        load()
    );
    let mut table = Table::new(&["sessions", "publishes/s", "active, MiB", "standby, MiB"]);
    for (name, cost) in [
        ("1 service", &one),
        (&format!("{SERVICES} services"), &many),
    ] {
        let figures =
            [cost.publishes, cost.active_mib, cost.standby_mib].map(|it| format!("{it:.1}"));
        table.row(
            name,
            [cost.sessions.to_string()]
                .into_iter()
                .chain(figures)
                .collect(),
        );
    }
    table.print();
    let broken = [
        (many.sessions > one.sessions).then(|| "more sessions than for one service".to_owned()),
        (many.publishes > MOST_PUBLISHES)
            .then(|| format!("more than {MOST_PUBLISHES} publishes a second")),
        (many.active_mib > MOST_MIB)
            .then(|| format!("more than {MOST_MIB} MiB on the active machine")),
    ];
    verdict(&broken.into_iter().flatten().collect::<Vec<_>>())
}

fn measure(dir: &Path, count: usize, time: Duration) -> Cost {
    let bench = Bench {
        dir: TempDir::new_in(dir).expect("a directory"),
        ..Bench::of(quiet_broker().line("sys_interval 1").start())
    };
    // The standby gets its sections later, so that all services run on one machine.
    let mut nodes = [("gw-1", count), ("gw-2", 0)].map(|(id, count)| start(&bench, id, count));
    let [active, standby] = &nodes;
    let starts = || active.log().matches("program started").count();
    active.expect_soon(|| starts() == count);
    configure(&bench, "gw-2", count);
    standby.signal(rustix::process::Signal::HUP);
    standby.expect_soon(|| standby.log().matches("is held by").count() >= count);
    std::thread::sleep(SETTLING);
    let sessions = connections_to(bench.mosquitto().port());
    let before = Counters::read(bench.mosquitto(), PUBLISHES);
    std::thread::sleep(time);
    let [publishes, _] = Counters::read(bench.mosquitto(), PUBLISHES).rates_since(&before);
    let [active_mib, standby_mib] = [active, standby].map(|node| pss_mib(node.child.id()));
    assert_eq!(starts(), count, "{}", active.log());
    standby.assert_not_logged("program started");
    for node in nodes.iter_mut().rev() {
        node.expect_exit_on(rustix::process::Signal::TERM, 0);
    }
    Cost {
        sessions,
        publishes,
        active_mib,
        standby_mib,
    }
}

fn start(bench: &Bench, id: &str, count: usize) -> Process {
    configure(bench, id, count);
    // Two machines share no pages of the program, so each gets a copy.
    let copy = bench.path(&format!("mqraft-{id}"));
    std::fs::copy(program(), &copy).expect("a copy of the program");
    Process::start(
        bench.command_of(&copy, &format!("node --config {id}.toml")),
        bench,
    )
}

fn configure(bench: &Bench, id: &str, count: usize) {
    let node = format!(
        "broker = {:?}\ninsecure = true\nid = {id:?}\ndata-dir = {id:?}\n\
         voters = ['gw-1', 'gw-2']\ntiebreaker = 'broker'\nfailover = '5s'\n",
        bench.url()
    );
    let section = |n| format!("[service.idle-{n}]\ncommand = ['sleep', 'infinity']\n");
    let sections: String = (0..count).map(section).collect();
    bench.write(&format!("{id}.toml"), node + &sections);
}

/// The established TCP connections to a port of this machine.
fn connections_to(port: u16) -> usize {
    let table = std::fs::read_to_string("/proc/net/tcp").expect("the kernel's table");
    // The remote port stands before the state.
    table.matches(&format!(":{port:04X} 01 ")).count()
}

/// The proportional set size of a process and all below it.
fn pss_mib(pid: u32) -> f64 {
    let text = std::fs::read_to_string(format!("/proc/{pid}/smaps_rollup")).expect("a process");
    let mut words = text.split_whitespace().skip_while(|word| *word != "Pss:");
    let kib: f64 = words
        .nth(1)
        .and_then(|word| word.parse().ok())
        .expect("a number");
    let children = children_of(pid).into_iter();
    kib / 1024.0
        + children
            .map(|child| pss_mib(child.as_raw_pid().cast_unsigned()))
            .sum::<f64>()
}
