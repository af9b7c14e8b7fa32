//! A healthy service with a short failover time and a check is neither restarted nor moved, whatever else the machine does.

use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use testkit::machines::now;

use super::site::Site;
use super::speed::Speed;
use super::{load, verdict};

pub(crate) fn run(dir: &Path, minutes: usize, speed: Speed) -> ExitCode {
    let mut site = Site::new(dir, 2);
    site.start_mqraft(speed);
    let first = site.active_for(Duration::from_secs(1));
    let mut broken = Vec::new();
    for minute in 1..=minutes {
        std::thread::sleep(Duration::from_mins(1));
        let (until, work) = (now(), site.work());
        let (starts, moves) = (work.lives.len() - 1, work.moves());
        let (restarts, missed) = (starts - moves, work.missed(first.from, until));
        println!(
            "minute {minute}: {restarts} restarts, {moves} moves, downtime {missed:.2?}, load {}",
            load()
        );
        broken = Vec::from_iter(
            (starts > 0 || missed.is_none()).then(|| "the service was stopped".to_owned()),
        );
        broken.extend(work.ran_twice().then(|| "the service ran twice".to_owned()));
    }
    if !broken.is_empty() {
        println!("{}", site.logs());
    }
    verdict(&broken)
}
