//! The cost of `--sync-dir` for one file of random bytes, at `--failover 2s`: a renewal that is late stops the program.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::ExitCode;
use std::thread::sleep;
use std::time::{Duration, Instant};

use testkit::{Lan, Rng, Usage, wait_for};

use super::site::Site;
use super::{load, verdict};

const FLAGS: &str = "--voters gw-0,gw-1,gw-2 --failover 2s";

/// The default of `--sync-age`.
const AGE: Duration = Duration::from_secs(5);

const COLUMNS: [&str; 8] = [
    "first copy, s",
    "move, s",
    "peak, MiB",
    "pause, ms",
    "idle, kB/5s",
    "idle, B written",
    "1 kB change, kB",
    "restarts",
];

pub(crate) fn run(dir: &Path, rounds: usize) -> ExitCode {
    println!(
        "medians of {rounds}; of pause, writes, change and restarts the worst\n{:16}{}",
        "",
        COLUMNS.map(|it| format!("{it:>17}")).concat()
    );
    let mut broken = Vec::new();
    let [small, _, large, _] =
        [(3, None), (20, None), (30, None), (3, Some("2mbit"))].map(|(megabytes, rate)| {
            let samples: Vec<_> = (0..rounds)
                .map(|round| measure(dir, megabytes, rate, round as u64))
                .collect();
            let row: [f64; 8] = std::array::from_fn(|column| {
                let mut values: Vec<f64> = samples.iter().map(|sample| sample[column]).collect();
                values.sort_by(f64::total_cmp);
                values[if matches!(column, 3 | 5..) {
                    rounds - 1
                } else {
                    rounds / 2
                }]
            });
            let name = format!("{megabytes} MB {}", rate.unwrap_or_default());
            println!(
                "{name:16}{}  load {}",
                row.map(|it| format!("{it:17.2}")).concat(),
                load()
            );
            let over = [(3, 100.0), (5, 0.0), (6, 200.0), (7, 0.0)]
                .into_iter()
                .filter(|(column, most)| row[*column] > *most);
            broken.extend(
                over.map(|(column, most)| format!("{name}: {} is above {most}", COLUMNS[column])),
            );
            row
        });
    let steep = (0..3).filter(|column| large[*column] > 10.0 * small[*column]);
    broken.extend(steep.map(|column| format!("{} grows faster than the size", COLUMNS[column])));
    verdict(&broken)
}

fn measure(dir: &Path, megabytes: usize, rate: Option<&str>, seed: u64) -> [f64; 8] {
    let (mut rng, mut bytes) = (Rng::with_seed(seed), vec![0; megabytes * 1_000_000]);
    rng.fill(&mut bytes);
    let site = start(dir, rate);
    let (holder, standby) = (&site.supervisors[&1], &site.supervisors[&2]);

    // While the service is stopped, so that the first copy begins with its start.
    site.ask("service stop default", |_| true);
    let file = File::create(site.path("files-1/file")).expect("a file of ours");
    file.write_all_at(&bytes, 0)
        .and_then(|()| file.sync_all())
        .expect("room for the file");
    let starts = || holder.log().matches("program started").count();
    let stored = format!("stored a copy of {} bytes", bytes.len());
    // Timed from the command, because a small copy is stored before the program starts.
    let first_copy = time_between(
        &site,
        "service start default --no-wait",
        || true,
        || holder.log().contains(&stored),
    );
    holder.expect_soon(|| starts() >= 2);
    sleep(AGE);

    let usage = || Usage::of(holder.child.id());
    let (written, idle) = (usage().written, traffic(&site, || {}));
    let written = usage().written - written;
    let at = rng.u64(..bytes.len() as u64 - 1_000);
    let change = traffic(&site, || {
        file.write_all_at(&bytes[..1_000], at)
            .expect("a file of ours")
    });

    site.write("busy", "");
    sleep(2 * AGE);
    let pause: f64 = holder
        .stdout()
        .lines()
        .last()
        .and_then(|it| it.parse().ok())
        .expect("the program's longest pause");
    let restarts = starts() - 2 + standby.log().matches("program started").count();
    let exits = || holder.log().matches("program ended").count();
    let earlier_exits = exits();
    let moved = time_between(
        &site,
        "service move default --to gw-2 --no-wait",
        || exits() > earlier_exits,
        || !standby.stdout().is_empty(),
    );
    assert!(
        fs::read(site.path("files-2/file")).expect("the copy")[200_000..]
            == fs::read(site.path("files-1/file")).expect("the file")[200_000..]
    );
    let peak = usage().peak_mib.max(Usage::of(standby.child.id()).peak_mib);
    [
        first_copy,
        moved,
        peak,
        pause * 1e3,
        idle,
        written as f64,
        change - idle,
        restarts as f64,
    ]
}

/// Two machines and a witness. The service runs on machine 1, and machine 2 leads, so each change crosses twice.
fn start(dir: &Path, rate: Option<&str>) -> Site {
    let mut site = Site::new(dir, 2);
    site.write("files.py", include_str!("files.py"));
    fs::create_dir(site.path("files-1")).expect("a directory of ours");
    site.write("files-1/file", "");
    site.start_broker();
    site.start_witness(0, FLAGS);
    for (machine, priority) in [(1, 200), (2, 100)] {
        for (on, interface) in rate.iter().flat_map(|_| {
            [
                (machine, Lan::INTERFACE.to_owned()),
                (0, format!("port{machine}")),
            ]
        }) {
            let words = format!(
                "qdisc add dev {interface} root tbf rate {} burst 4k latency 5s",
                rate.unwrap_or_default()
            );
            assert!(
                site.lan
                    .command(on, "tc")
                    .args(words.split(' '))
                    .status()
                    .expect("tc runs")
                    .success()
            );
        }
        let words = format!(
            "run --id gw-{machine} --data-dir gw-{machine} {FLAGS} --priority {priority} --log info,raft_over_mqtt::service::files=debug \
             --sync-dir files-{machine} -- python3 files.py files-{machine}"
        );
        site.supervise(machine, site.mqraft(machine, &words));
    }
    site.supervisors[&2].expect_log("is held by");
    site.supervisors[&1].expect_log("stored a copy");
    site.lead_at(2);
    site
}

/// Runs an `mqraft` command, and returns the seconds from the first condition to the second.
///
/// The command runs in another thread, because both can become true before it exits.
fn time_between(
    site: &Site,
    command: &str,
    first: impl FnMut() -> bool,
    second: impl FnMut() -> bool,
) -> f64 {
    const DEADLINE: Duration = Duration::from_mins(3);
    std::thread::scope(|scope| {
        scope.spawn(|| site.ask(command, |_| true));
        assert!(wait_for(DEADLINE, first), "{}", site.logs());
        let begun = Instant::now();
        assert!(wait_for(DEADLINE, second), "{}", site.logs());
        begun.elapsed().as_secs_f64()
    })
}

/// The kilobytes at the interfaces of both machines, in both directions, from an action until it must have been copied.
fn traffic(site: &Site, action: impl FnOnce()) -> f64 {
    let bytes = || site.lan.bytes(1) + site.lan.bytes(2);
    let before = bytes();
    action();
    sleep(AGE);
    (bytes() - before) as f64 / 1e3
}
