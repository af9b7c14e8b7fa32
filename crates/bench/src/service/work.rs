//! The service's record of its work: where it ran, and when it did not.

use std::path::Path;
use std::time::Duration;

/// Pauses up to this are the machine's load, unless there is no longer one.
const HICCUP: Duration = Duration::from_millis(500);

/// One process of the service.
#[derive(Clone, Debug)]
pub(super) struct Life {
    pub(super) machine: usize,
    pub(super) pid: i32,
    pub(super) from: Duration,
    pub(super) until: Duration,
}

/// Times count from the Unix epoch.
pub(super) struct Work {
    /// In the order of their first writes.
    pub(super) lives: Vec<Life>,
    writes: Vec<Duration>,
}

impl Work {
    pub(super) fn read(file: &Path) -> Work {
        let text = std::fs::read_to_string(file).unwrap_or_default();
        let parse = |line: &str| {
            let mut words = line.strip_suffix('\n')?.split(' ');
            let (machine, pid) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
            Some((
                Duration::from_micros(words.next()?.parse().ok()?),
                machine,
                pid,
            ))
        };
        let mut lines: Vec<(Duration, usize, i32)> =
            text.split_inclusive('\n').filter_map(parse).collect();
        lines.sort();
        let mut lives: Vec<Life> = Vec::new();
        for &(at, machine, pid) in &lines {
            match lives.iter_mut().find(|life| life.pid == pid) {
                Some(life) => life.until = at,
                None => lives.push(Life {
                    machine,
                    pid,
                    from: at,
                    until: at,
                }),
            }
        }
        let writes = lines.into_iter().map(|(at, ..)| at).collect();
        Work { lives, writes }
    }

    pub(super) fn ran_twice(&self) -> bool {
        self.lives
            .windows(2)
            .any(|pair| pair[1].from <= pair[0].until)
    }

    pub(super) fn moves(&self) -> usize {
        self.lives
            .windows(2)
            .filter(|pair| pair[0].machine != pair[1].machine)
            .count()
    }

    /// The downtime between two moments; `None` if work had not resumed at the second.
    pub(super) fn missed(&self, from: Duration, until: Duration) -> Option<Duration> {
        if *self.writes.last()? + HICCUP < until {
            return None;
        }
        let pairs = self.writes.windows(2).filter(|pair| pair[1] > from);
        let pauses = pairs.map(|pair| pair[1] - pair[0]);
        let outages: Duration = pauses.clone().filter(|pause| *pause > HICCUP).sum();
        Some(outages.max(pauses.max().unwrap_or_default()))
    }
}
