//! A stream to the journal for each service, so that its lines can be told from those of the others in the same unit.

use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;

use tokio::io::AsyncWriteExt;
use tokio::net::UnixStream;

/// The socket on which journald takes the output of processes.
pub const SOCKET: &str = "/run/systemd/journal/stdout";

/// The variable by which a process knows that its stderr is the journal.
pub(crate) const VARIABLE: &str = "JOURNAL_STREAM";

/// The `SYSLOG_IDENTIFIER` of a service's lines.
pub fn identifier(service: &str) -> String {
    format!("mqraft/{service}")
}

/// Opens a stream as `sd_journal_stream_fd` does: at the level `info`, unless a line begins with another.
pub(crate) async fn open(service: &str) -> io::Result<File> {
    let mut stream = UnixStream::connect(SOCKET).await?;
    let header = format!("{}\n\n6\n1\n0\n0\n0\n", identifier(service));
    stream.write_all(header.as_bytes()).await?;
    let stream = stream.into_std()?;
    stream.shutdown(std::net::Shutdown::Read)?;
    stream.set_nonblocking(false)?;
    Ok(OwnedFd::from(stream).into())
}

/// The value of [`VARIABLE`] for a stream: its device and its inode.
pub(crate) fn name_of(stream: &File) -> Option<String> {
    let stream = stream.metadata().ok()?;
    Some(format!("{}:{}", stream.dev(), stream.ino()))
}

/// Returns a warning if the journal has dropped lines of the unit that wrote these entries, or of the `node`'s.
///
/// journald reports a loss only with the unit's next line after the limit has ended. So this first writes a line in the
/// unit's name, which only root can do, and looks whether it arrives.
pub async fn loss(matches: &[String], node: Option<i32>) -> Option<String> {
    let mut words = vec![
        "journalctl",
        "-qb",
        "-n1",
        "-ocat",
        "--output-fields=_SYSTEMD_UNIT",
    ];
    words.extend(matches.iter().map(String::as_str));
    // The process that wrote the last line may have ended.
    let unit = output(&words).await.unwrap_or_default();
    let writer = output(&[
        "systemctl",
        "show",
        "--value",
        "-pMainPID",
        "--",
        unit.trim(),
    ])
    .await
    .and_then(|pid| pid.trim().parse().ok())
    .filter(|pid| *pid > 1);
    let (pid, unit) = writer.into_iter().chain(node).find_map(|pid: i32| {
        let groups = std::fs::read_to_string(format!("/proc/{pid}/cgroup")).ok()?;
        Some((
            pid,
            groups
                .split(['/', '\n'])
                .rfind(|it| it.ends_with(".service"))?
                .to_owned(),
        ))
    })?;
    let probe = format!(
        "checking that the journal takes lines ({})",
        std::process::id()
    );
    let arrived = async {
        crate::settings::places::is_root().then_some(())?;
        output(&[
            "logger",
            "--socket-errors=on",
            &format!("--id={pid}"),
            "-pinfo",
            "-tmqraft-probe",
            &probe,
        ])
        .await?;
        output(&["journalctl", "--sync"]).await?;
        Some(
            output(&["journalctl", "-qb", "-n9", "-ocat", "-tmqraft-probe"])
                .await?
                .contains(&probe),
        )
    };
    let when = match arrived.await {
        Some(false) => "just now".to_owned(),
        _ => {
            let reports = output(&["journalctl", "-qb", "-n99", "-oshort-iso", SUPPRESSED]).await?;
            format!(
                "before {}",
                reports
                    .lines()
                    .rfind(|it| it.ends_with(&unit))?
                    .split(' ')
                    .next()?
            )
        }
    };
    Some(format!(
        "warning: the journal has dropped lines of {unit} {when}, because they came too fast: raise RateLimitBurst in journald.conf. A service with a `user` has a limit of its own"
    ))
}

/// Matches journald's reports of dropped lines.
const SUPPRESSED: &str = "MESSAGE_ID=a596d6fe7bfa4994828e72309e95d61e";

async fn output(words: &[&str]) -> Option<String> {
    let done = tokio::process::Command::new(words[0])
        .args(&words[1..])
        .output()
        .await
        .ok()?;
    done.status
        .success()
        .then(|| String::from_utf8_lossy(&done.stdout).into_owned())
}
