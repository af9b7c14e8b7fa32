//! Checks whether this machine could start a service, without starting it.
//!
//! This reveals a broken standby before a failover needs it. The code in this file periodically
//! examines the program, unit or container, the hooks and the health checks.
//!
//! - `needs` finds the files that a command or shell line requires.
//! - `examination` and `sync_dir` run the checks once, before a section is accepted.
//! - `hazards` and `invocations` find mistakes that would not prevent a start.
//! - `waiting` lists a section that cannot be set up as an unfit candidate, with the reason.

mod examination;
mod hazards;
mod invocations;
mod needs;
mod sync_dir;
mod waiting;

use std::ffi::{OsStr, OsString};
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::time::Duration;

use host::process::program::{must_exist, shell_syntax_fault};
use host::process::surroundings::Surroundings;
use service::{Input, Obstacle};
use tokio::sync::mpsc;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{sleep, timeout};

use super::config::Remark;
use super::kind;
use super::resolver::Resolver;
use super::settings::Settings;
use crate::exit::Failure;
use needs::Need;

pub(crate) use examination::examine;
pub(crate) use hazards::newly_unsafe;
pub(crate) use waiting::{await_found, await_usable};

/// The pause between two examinations.
pub(super) const INTERVAL: Duration = Duration::from_secs(2);

/// systemd or the engine is asked at one of so many examinations, since that starts processes.
const ASK_EVERY: u32 = 3;

/// A disk that does not answer for so long hangs.
const DISK_LIMIT: Duration = Duration::from_secs(10);

/// Fails if the program or the shell of the hooks is missing.
pub(super) fn must_be_startable(settings: &Settings) -> Result<(), Failure> {
    must_exist(&settings.command)?;
    match (shell_lines(settings).first(), must_exist(&["sh".into()])) {
        (Some((key, _)), Err(_)) => {
            let mut failure = Failure::usage(format!(
                "--{key} is a line for `sh`, which is missing: install a shell, or add its directory to PATH"
            ));
            failure.key = Some(key);
            Err(failure)
        }
        _ => Ok(()),
    }
}

/// The hooks and checks that are shell lines, with their keys.
fn shell_lines(settings: &Settings) -> Vec<(&'static str, &OsStr)> {
    let hooks = [
        ("on-promote", &settings.kind.on_promote),
        ("on-demote", &settings.on_demote),
    ];
    let hooks = hooks
        .into_iter()
        .filter_map(|(key, line)| Some((key, line.as_deref()?)));
    let checks = settings
        .checks
        .shell_lines()
        .map(|line| ("check", line.as_ref()));
    hooks
        .chain(checks)
        .filter(|(_, line)| !line.is_empty())
        .collect()
}

/// As [`shell_lines`], with those that no start depends on.
fn all_shell_lines(settings: &Settings) -> Vec<(&'static str, &OsStr)> {
    let required = settings
        .checks
        .required_lines()
        .map(|line| ("requires", line));
    let others = required.chain(settings.on_event.iter().map(|line| ("on-event", line)));
    let mut lines = shell_lines(settings);
    lines.extend(others.map(|(key, line)| (key, OsStr::new(line))));
    lines
}

/// A result of the examination.
pub(super) enum Finding {
    /// For the rules of the service.
    Input(Input),
    /// This process no longer has the ids, the groups or the home of the section's user.
    UserChanged,
    /// The first hazard of the service, or that it has none any more.
    Hazard(Option<String>),
}

type Sent = Result<(), mpsc::error::SendError<Finding>>;

/// The task that examines the machine. Dropped, it ends.
pub(super) struct Examiner {
    findings: mpsc::Receiver<Finding>,
    _task: JoinSet<()>,
}

impl Examiner {
    /// Returns the first result too, so that the machine never joins as ready without evidence.
    pub(super) fn start(settings: &Settings) -> (Examiner, Input) {
        let subject = Arc::new(Subject::of(settings));
        let first = subject.examine();
        let input = Input::Examined(first.obstacle.clone());
        let ((sender, findings), mut task) = (mpsc::channel(1), JoinSet::new());
        task.spawn(async move { drop(repeat(subject, first, sender).await) });
        (
            Examiner {
                findings,
                _task: task,
            },
            input,
        )
    }

    /// The next change. Safe to cancel.
    pub(super) async fn next(&mut self) -> Option<Finding> {
        self.findings.recv().await
    }
}

async fn repeat(subject: Arc<Subject>, first: Examined, sender: mpsc::Sender<Finding>) -> Sent {
    let (mut reported, mut version) = (None, first.version);
    // The start of a unit may provide what it lacks.
    let weigh = match subject.settings.kind.unit.is_empty() {
        false => Obstacle::Likely,
        true => Obstacle::Certain,
    };
    let ask = || async { kind::obstacle(&subject.settings).await.map(weigh) };
    let (mut outside, mut round) = (ask().await, 0);
    report(&mut reported, first.obstacle.or(outside.clone()), &sender).await?;
    let mut hazard = None;
    loop {
        if round == 0 {
            report_hazard(&mut hazard, &subject, &sender).await?;
        }
        sleep(INTERVAL).await;
        round = (round + 1) % ASK_EVERY;
        if round == 0 {
            kind::stop_unclaimed(&subject.settings.kind).await;
            outside = ask().await;
        }
        if let Some(resolver) = &subject.settings.resolver {
            resolver.read_variables().await;
        }
        let shared = Arc::clone(&subject);
        let mut examining = spawn_blocking(move || shared.examine());
        let examined = match timeout(DISK_LIMIT, &mut examining).await {
            Ok(examined) => examined,
            Err(_) => {
                let why = format!("the disk of the program has not answered for {DISK_LIMIT:?}");
                report(&mut reported, Some(Obstacle::Likely(why)), &sender).await?;
                examining.await
            }
        };
        let Ok(examined) = examined else { continue };
        report(
            &mut reported,
            examined.obstacle.or(outside.clone()),
            &sender,
        )
        .await?;
        if version != examined.version {
            version = examined.version;
            sender.send(Finding::Input(Input::ProgramChanged)).await?;
        }
        if examined.has_user_changed {
            sender.send(Finding::UserChanged).await?;
        }
    }
}

async fn report_hazard(
    last: &mut Option<String>,
    subject: &Arc<Subject>,
    sender: &mpsc::Sender<Finding>,
) -> Sent {
    let (subject, of_units) = (
        Arc::clone(subject),
        kind::lines_of_root(&subject.settings.kind).await,
    );
    let finding = spawn_blocking(move || hazards::find(&subject.settings, &of_units));
    // A disk that hangs is reported as an obstacle.
    let Ok(Ok(hazards)) = timeout(DISK_LIMIT, finding).await else {
        return Ok(());
    };
    let found = hazards.into_iter().next().map(|it| it.why);
    if *last == found {
        return Ok(());
    }
    found.iter().for_each(|why| tracing::warn!("{why}"));
    last.clone_from(&found);
    sender.send(Finding::Hazard(found)).await
}

/// Logs and passes on a result that differs from the last one.
async fn report(
    last: &mut Option<Obstacle>,
    found: Option<Obstacle>,
    sender: &mpsc::Sender<Finding>,
) -> Sent {
    match &found {
        _ if *last == found => return Ok(()),
        Some(obstacle) => {
            tracing::warn!("this machine is not ready for a start: {}", obstacle.why())
        }
        None => tracing::info!("this machine is ready for a start again"),
    }
    last.clone_from(&found);
    sender.send(Finding::Input(Input::Examined(found))).await
}

/// What is examined.
struct Subject {
    settings: Settings,
    /// Each file with the key that needs it.
    needs: Vec<(&'static str, Need)>,
    syntax_fault: Option<Remark>,
}

struct Examined {
    obstacle: Option<Obstacle>,
    version: Version,
    has_user_changed: bool,
}

/// What a deployment changes, and thus may repair.
#[derive(PartialEq)]
struct Version {
    /// The inode of each needed file, and when it was last changed, in seconds and nanoseconds.
    files: Vec<(u64, i64, i64)>,
    surroundings: Surroundings,
}

impl Subject {
    fn of(settings: &Settings) -> Subject {
        Subject::with_lines(settings, shell_lines(settings))
    }

    fn with_lines<'a>(
        settings: &'a Settings,
        mut lines: Vec<(&'static str, &'a OsStr)>,
    ) -> Subject {
        let mut needs = Vec::new();
        match &settings.command[..] {
            [shell, flag, line, ..] if shell == "sh" && flag == "-c" => {
                lines.insert(0, ("command", line))
            }
            words => {
                let words: Vec<String> = words
                    .iter()
                    .cloned()
                    .map(OsString::into_string)
                    .map_while(Result::ok)
                    .collect();
                needs.extend(
                    Need::of_command(&words)
                        .into_iter()
                        .map(|need| ("command", need)),
                );
            }
        }
        for (key, line) in &lines {
            let of_line = Need::of_line(line.to_str().unwrap_or_default());
            needs.extend(of_line.into_iter().map(|need| (*key, need)));
        }
        // A standby gets these files when it takes over.
        needs.retain(|(_, need)| {
            !need
                .path()
                .is_some_and(|path| settings.resources.holds(&path))
        });
        let promotion = settings.kind.on_promote.as_deref().unwrap_or_default();
        if promotion.to_string_lossy().contains("mount") {
            needs.retain(|(key, _)| *key == "on-promote");
        }
        let syntax_fault = |(key, line): &(&str, &OsStr)| {
            Some(Remark::about(
                key,
                format!(
                    "`{key}`: correct the shell line: {}",
                    shell_syntax_fault(line)?
                ),
            ))
        };
        Subject {
            settings: settings.clone(),
            needs,
            syntax_fault: lines.iter().find_map(syntax_fault),
        }
    }

    /// A problem that prevents the service from starting.
    fn certain_lack(&self) -> Option<Remark> {
        let entered = self
            .settings
            .resolver
            .as_deref()
            .map_or(Ok(()), Resolver::enter_directory);
        let failure = entered
            .and_then(|()| must_be_startable(&self.settings))
            .err();
        failure
            .map(Remark::from)
            .or_else(|| newly_unsafe(&self.settings).map(Remark::of_program))
    }

    /// A shell line that cannot be read, or a file that is missing.
    fn likely_lack(&self) -> Option<Remark> {
        let missing =
            |(key, need): &(&'static str, Need)| Some(Failure::of_key(key, need.fault()?).into());
        self.syntax_fault
            .clone()
            .or_else(|| self.needs.iter().find_map(missing))
    }

    fn examine(&self) -> Examined {
        let resolver = self.settings.resolver.as_deref();
        let certain = self.certain_lack().map(|it| Obstacle::Certain(it.text));
        let weigh = |lack: Remark| match self.syntax_fault.is_none()
            && lack.key.as_deref() == Some("check")
        {
            true => Obstacle::Check(lack.text),
            false => Obstacle::Likely(lack.text),
        };
        let files = self
            .needs
            .iter()
            // An upgrade of a check's `curl` repairs nothing.
            .filter(|(key, need)| *key == "command" || !need.is_in_path())
            .filter_map(|(_, need)| need.path()?.metadata().ok())
            .filter(|file| file.is_file())
            .map(|file| (file.ino(), file.mtime(), file.mtime_nsec()))
            .collect();
        let surroundings = Surroundings::current().clone();
        let version = Version {
            files,
            surroundings,
        };
        Examined {
            obstacle: certain.or_else(|| self.likely_lack().map(weigh)),
            version,
            has_user_changed: resolver.is_some_and(Resolver::has_user_changed),
        }
    }
}
