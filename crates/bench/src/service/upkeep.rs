//! The daily cost of `--sync-dir` on two machines and a witness: traffic, writes and processor time.

use std::fs;
use std::path::Path;
use std::process::ExitCode;
use std::thread::sleep;
use std::time::Duration;

use testkit::Usage;

use super::site::Site;
use super::{load, verdict};

const FLAGS: &str = "--voters gw-0,gw-1,gw-2 --failover 10s";
const SETTLING: Duration = Duration::from_secs(20);
const MEASURED: Duration = Duration::from_mins(1);

/// The share of a core that unchanged files may take, in per cent.
const MOST_IDLE: f64 = 1.5;

pub(crate) fn run(dir: &Path) -> ExitCode {
    let columns = [
        "traffic, MB/day",
        "witness, MB/day",
        "holder, MB/day",
        "standby, MB/day",
        "holder, % of core",
    ];
    println!(
        "{:24}{}",
        "",
        columns.map(|it| format!("{it:>19}")).concat()
    );
    let cases = [
        ("SQLite, write-ahead log", Some("wal")),
        ("SQLite, journal", Some("delete")),
        ("9,000 unchanged files", None),
    ];
    let [.., [.., idle]] = cases.map(|(name, mode)| {
        let row = measure(&start(dir, mode));
        println!(
            "{name:24}{}  load {}",
            row.map(|it| format!("{it:19.1}")).concat(),
            load()
        );
        row
    });
    verdict(
        (idle > MOST_IDLE)
            .then(|| format!("unchanged files take more than {MOST_IDLE} % of a core"))
            .as_slice(),
    )
}

/// The service runs on machine 1, and machine 2 leads, so each change crosses twice.
fn start(dir: &Path, journal_mode: Option<&str>) -> Site {
    let mut site = Site::new(dir, 2);
    site.write("rows.py", include_str!("rows.py"));
    site.write("idle.sh", "echo ready; exec sleep 3600");
    for number in 0..if journal_mode.is_some() { 1 } else { 9_000 } {
        let folder = format!("files-1/{}", number / 100);
        fs::create_dir_all(site.path(&folder)).expect("a directory of ours");
        site.write(&format!("{folder}/{number}"), &folder);
    }
    site.start_broker();
    site.start_witness(0, FLAGS);
    for (machine, priority) in [(1, 200), (2, 100)] {
        let program = journal_mode.map_or("sh idle.sh".to_owned(), |mode| {
            format!("python3 rows.py files-{machine} {mode}")
        });
        let words = format!(
            "run --id gw-{machine} --data-dir gw-{machine} {FLAGS} --priority {priority} --sync-dir files-{machine} -- {program}"
        );
        site.supervise(machine, site.mqraft(machine, &words));
    }
    site.ask("status", |_| !site.supervisors[&1].stdout().is_empty());
    site.lead_at(2);
    sleep(SETTLING);
    site
}

/// Traffic is that at the interfaces of both machines, in both directions. The program's own writes do not count.
fn measure(site: &Site) -> [f64; 5] {
    let days = MEASURED.as_secs_f64() / 86_400.0;
    let counters = || {
        let [witness, holder, standby] =
            [0, 1, 2].map(|machine| Usage::of(site.supervisors[&machine].child.id()));
        let bytes = [
            site.lan.bytes(1) + site.lan.bytes(2),
            witness.written,
            holder.written,
            standby.written,
        ];
        let [a, b, c, d] = bytes.map(|bytes| bytes as f64 / 1e6 / days);
        [
            a,
            b,
            c,
            d,
            100.0 * holder.processor.div_duration_f64(MEASURED),
        ]
    };
    let before = counters();
    sleep(MEASURED);
    let after = counters();
    site.supervisors[&1].assert_not_logged("program ended");
    std::array::from_fn(|column| after[column] - before[column])
}
