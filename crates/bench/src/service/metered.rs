//! The bytes that idle machines with `--failover 2m` and one service send and receive, at their interfaces.

use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use super::site::Site;
use super::verdict;
use crate::table::Table;

const FAILOVER: &str = "--failover 2m";
const MOST_MB: f64 = 150.0;
const MONTH: Duration = Duration::from_hours(30 * 24);

/// Time for the votes to be given out, and then for the renewals to fall into step.
const FORMING: Duration = Duration::from_secs(15);
const SETTLING: Duration = Duration::from_mins(1);

#[derive(Clone, Copy, PartialEq)]
enum Third {
    Standby,
    Witness,
}

/// Measures four sites side by side for so many seconds.
pub(crate) fn run(dir: &Path, seconds: usize) -> ExitCode {
    let sites = [Third::Standby, Third::Witness].map(|third| [(third, true), (third, false)]);
    let time = Duration::from_secs(seconds as u64);
    let rows: Vec<(String, f64)> = std::thread::scope(|scope| {
        let spawn =
            |(third, holder_leads)| scope.spawn(move || measure(dir, third, holder_leads, time));
        let threads: Vec<_> = sites.concat().into_iter().map(spawn).collect();
        threads
            .into_iter()
            .flat_map(|thread| thread.join().expect("a measurement"))
            .collect()
    });
    println!(
        "Idle machines with {FAILOVER}, {seconds} s, both directions, with Ethernet, IP and TCP"
    );
    let (mut table, mut broken) = (Table::new(&["B/s", "MB a month"]), Vec::new());
    for (name, rate) in rows {
        let monthly = rate * MONTH.as_secs_f64() / 1e6;
        table.row(&name, vec![format!("{rate:.1}"), format!("{monthly:.0}")]);
        broken.extend((monthly > MOST_MB).then(|| format!("{name}: more than {MOST_MB} MB")));
    }
    table.print();
    verdict(&broken)
}

/// The part and the bytes a second of each machine.
fn measure(dir: &Path, third: Third, holder_leads: bool, time: Duration) -> [(String, f64); 3] {
    let mut site = Site::new(dir, 3);
    site.start_broker();
    let (kind, flags) = match third {
        Third::Standby => ("three", format!("--auto {FAILOVER}")),
        Third::Witness => ("pair", format!("--voters gw-1,gw-2,gw-3 {FAILOVER}")),
    };
    site.start_run(1, &flags);
    site.start_run(2, &flags);
    match third {
        Third::Standby => site.start_run(3, &flags),
        Third::Witness => site.start_witness(3, &flags),
    }
    let holder = site.active_for(FORMING).machine;
    let other = if holder == 1 { 2 } else { 1 };
    let leader = if holder_leads { holder } else { other };
    site.lead_at(leader);
    std::thread::sleep(SETTLING);
    let (began, before) = (
        Instant::now(),
        [1, 2, 3].map(|machine| site.lan.bytes(machine)),
    );
    std::thread::sleep(time);
    assert_eq!(site.work().lives.len(), 1, "{}", site.logs());
    [1, 2, 3].map(|machine| {
        let bytes = site.lan.bytes(machine) - before[machine - 1];
        let part = match machine {
            _ if machine == holder => "active",
            3 if third == Third::Witness => "witness",
            _ => "standby",
        };
        let leads = if machine == leader { ", leader" } else { "" };
        (
            format!("{kind}: {part}{leads}"),
            bytes as f64 / began.elapsed().as_secs_f64(),
        )
    })
}
