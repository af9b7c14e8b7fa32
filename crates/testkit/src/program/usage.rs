//! The resources of a process, as Linux counts them.

use std::path::Path;
use std::time::Duration;

/// The resources that a process holds now, and has used so far.
#[derive(Clone, Copy, Debug)]
pub struct Usage {
    /// Resident memory.
    pub resident_mib: f64,
    /// The most resident memory so far.
    pub peak_mib: f64,
    /// Number of threads.
    pub threads: u64,
    /// Number of open files and sockets.
    pub descriptors: u64,
    /// Processor time of the threads that still run.
    pub processor: Duration,
    /// Bytes handed to the file system.
    pub written: u64,
}

impl Usage {
    /// Reads the counters of a running process.
    pub fn of(pid: u32) -> Usage {
        let proc = Path::new("/proc").join(pid.to_string());
        let read =
            |file: &str| std::fs::read_to_string(proc.join(file)).expect("a running process");
        let status = read("status");
        Usage {
            resident_mib: labelled(&status, "VmRSS:") as f64 / 1024.0,
            peak_mib: labelled(&status, "VmHWM:") as f64 / 1024.0,
            threads: labelled(&status, "Threads:"),
            descriptors: std::fs::read_dir(proc.join("fd"))
                .expect("a directory")
                .count() as u64,
            processor: processor(&proc),
            written: labelled(&read("io"), "write_bytes:"),
        }
    }

    /// Percent of one core since `before`.
    pub fn processor_since(&self, before: &Usage, elapsed: Duration) -> f64 {
        let taken = self.processor.saturating_sub(before.processor);
        100.0 * taken.as_secs_f64() / elapsed.as_secs_f64()
    }
}

/// To the nanosecond: the hundredths of a second in `stat` are too coarse for an idle node.
fn processor(proc: &Path) -> Duration {
    let tasks = std::fs::read_dir(proc.join("task")).expect("a running process");
    let nanoseconds = tasks.flatten().filter_map(|task| {
        // A thread may end meanwhile.
        let counted = std::fs::read_to_string(task.path().join("schedstat")).ok()?;
        let taken = counted.split(' ').next()?;
        Some(taken.parse::<u64>().expect("a number"))
    });
    Duration::from_nanos(nanoseconds.sum())
}

fn labelled(text: &str, label: &str) -> u64 {
    let line = text.lines().find_map(|line| line.strip_prefix(label));
    let number = line.expect("the label").split_whitespace().next();
    number.and_then(|word| word.parse().ok()).expect("a number")
}
