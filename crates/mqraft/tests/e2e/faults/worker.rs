//! The program of every service, and the files by which the test sees and harms it.
//!
//! It holds an exclusive lock on its service's file from its start to its death. So the kernel, and no clock, says
//! whether two were ever alive at once, hung ones included.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::FileExt;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::time::Duration;

/// The port for `--check http://`; without it the worker is no test at all.
pub(crate) const PORT: &str = "SERVICES_PORT";

/// How often it works.
const PACE: Duration = Duration::from_millis(25);

/// The length of the record of work, which is overwritten in one write.
const RECORD: usize = 64;

/// Its working directory is the lane's.
#[test]
#[ignore = "what the other test runs, not a test"]
fn worker() {
    let Ok(port) = std::env::var(PORT) else {
        return;
    };
    let variable = |name| std::env::var(name).expect("mqraft run sets it");
    let (service, machine) = (variable("MQRAFT_NAME"), variable("MQRAFT_NODE"));
    let (token, pid) = (variable("MQRAFT_FENCING_TOKEN"), std::process::id());
    let mut starts = append(&format!("starts-{service}"));
    let start = format!("{token} {machine} {pid}\n");
    if starts.try_lock().is_err() {
        let line = format!("{service} {start}");
        return append("twice").write_all(line.as_bytes()).expect("room");
    }
    starts.write_all(start.as_bytes()).expect("room");
    let work = File::create(format!("work-{service}")).expect("a file");
    let server = TcpListener::bind((Ipv4Addr::LOCALHOST, port.parse().expect("a port")));
    let server = server.expect("the port of this service and machine");
    server.set_nonblocking(true).expect("a socket of ours");
    let (notify, manager) = (UnixDatagram::unbound().unwrap(), variable("NOTIFY_SOCKET"));
    let is_told = |what: &str| {
        Path::new(&format!("{what}-{service}-{machine}")).exists()
            || fs::remove_file(format!("{what}-{service}")).is_ok()
    };
    while !is_told("hang") {
        if is_told("crash") {
            std::process::exit(1);
        }
        let record = format!("{machine} {pid} {}", testkit::machines::now().as_micros());
        let written = work.write_all_at(format!("{record:RECORD$}").as_bytes(), 0);
        written.expect("room");
        // A sign of life for each kind of check.
        File::create(format!("beat-{service}-{machine}")).expect("a file");
        let _ = notify.send_to(b"WATCHDOG=1", &manager);
        while let Ok((mut client, _)) = server.accept() {
            let _ = client.read(&mut [0; 1024]);
            let _ = client.write_all(b"HTTP/1.1 204 No Content\r\n\r\n");
        }
        // The rate of work, not a wait for an effect.
        std::thread::sleep(PACE);
    }
    loop {
        std::thread::park();
    }
}

fn append(name: &str) -> File {
    let file = File::options().create(true).append(true).open(name);
    file.expect("a file")
}

/// The latest work of a service.
#[derive(Clone, Debug)]
pub(crate) struct Work {
    pub(crate) machine: String,
    pub(crate) pid: u32,
    pub(crate) at: Duration,
}

impl Work {
    pub(crate) fn latest(dir: &Path, service: &str) -> Option<Work> {
        let text = fs::read_to_string(dir.join(format!("work-{service}"))).ok()?;
        let mut words = text.split_whitespace();
        Some(Work {
            machine: words.next()?.to_owned(),
            pid: words.next()?.parse().ok()?,
            at: Duration::from_micros(words.next()?.parse().ok()?),
        })
    }
}

/// Panics if the service ever ran twice, or a token fell or served two machines. Returns the number of its starts.
#[track_caller]
pub(crate) fn judge(dir: &Path, service: &str) -> usize {
    let read = |name: &str| fs::read_to_string(dir.join(name)).unwrap_or_default();
    assert_eq!(read("twice"), "", "these started while another was alive");
    let text = read(&format!("starts-{service}"));
    let starts = text.lines().filter_map(|line| {
        let mut words = line.split(' ');
        Some((words.next()?.parse().ok()?, words.next()?))
    });
    let starts: Vec<(u64, &str)> = starts.collect();
    for pair in starts.windows(2) {
        let is_in_order = pair[0].0 < pair[1].0 || pair[0] == pair[1];
        assert!(is_in_order, "tokens of {service}: {pair:?}");
    }
    starts.len()
}
