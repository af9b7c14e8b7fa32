//! The hidden commands that the watchdog runs in place of the program and of `--on-demote`.

use std::ffi::OsString;
use std::io;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{ExitCode, ExitStatus, Stdio};
use std::time::{Duration, SystemTime};

use clap::Args;
use host::process::descendants;
use service::GRACE;
use tokio::process::Command;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::outside::Outside;
use super::stopping::{STOP_UNCONFIRMED, StopFault};
use super::tool::log_line;
use crate::service::args::kind::KindArgs;
use crate::service::steps;

/// The default of `--promote-timeout`.
const PROMOTE_TIMEOUT: Duration = Duration::from_mins(1);

/// How long after the end of a tool the signal may arrive that has ended it.
const SIGNAL_DELAY: Duration = Duration::from_millis(50);

/// How often the processes that `--on-demote` has left are looked for.
const POLL_BACKGROUND: Duration = Duration::from_millis(20);

/// A step between the watchdog and what the user has named.
#[derive(Args)]
pub struct StageArgs {
    #[command(flatten)]
    kind: KindArgs,
    /// How long a unit or container may take to stop, in seconds.
    #[arg(long, default_value_t = 1)]
    grace_s: u64,
    /// How long stop commands and engines may go on once the work is killed, in milliseconds.
    #[arg(long, default_value_t = 0)]
    patience_ms: u64,
    /// How long the command of the demotion may take, in milliseconds.
    #[arg(long, default_value_t = 5_000)]
    demotion_ms: u64,
    /// The program, or the command of the demotion.
    #[arg(last = true)]
    command: Vec<OsString>,
}

/// Promotes, and lasts as long as the service runs here.
pub fn start(args: StageArgs) -> ExitCode {
    finish(async {
        if let Some(line) = &args.kind.on_promote {
            let limit = args.kind.promote_timeout.map(|span| span.0);
            promote(line, limit.unwrap_or(PROMOTE_TIMEOUT)).await?;
        }
        if !args.kind.is_outside() {
            steps::report_done();
        }
        let [program, arguments @ ..] = &args.command[..] else {
            let held = hold(Outside::of(&args.kind), args.grace_s).await;
            return held.map_err(|error| format!("cannot listen to signals: {error}"))?;
        };
        let error = std::process::Command::new(program)
            .args(arguments)
            .env_remove(steps::VARIABLE)
            .exec();
        Err(format!("cannot run {}: {error}", program.display()))
    })
}

/// Kills what is left of the unit or container, and runs `--on-demote` even if that fails.
pub fn stop(args: StageArgs) -> ExitCode {
    finish(async {
        let killed = match Outside::of(&args.kind) {
            Some(outside) => {
                outside
                    .kill(
                        Duration::from_millis(args.patience_ms),
                        Duration::from_secs(args.grace_s),
                    )
                    .await
            }
            None => Ok(()),
        };
        match &killed {
            Err(StopFault::Unconfirmed(why)) => log_line(&format!(
                "it may still run on this machine, end it by hand: {why}"
            )),
            Err(StopFault::Command(why)) => log_line(why),
            Ok(()) => {}
        }
        let demoted = demote(&args.command, Duration::from_millis(args.demotion_ms)).await;
        let code = demoted.inspect_err(|why| log_line(why)).unwrap_or(1);
        Ok(match killed {
            Err(StopFault::Unconfirmed(_)) if !args.kind.unit.is_empty() => STOP_UNCONFIRMED,
            _ if code == STOP_UNCONFIRMED => 1,
            _ => code.max(killed.is_err().into()),
        })
    })
}

/// Has a limit of its own, since the watchdog's includes the stop time of the unit.
async fn demote(command: &[OsString], limit: Duration) -> Result<u8, String> {
    let [program, arguments @ ..] = command else {
        return Ok(0);
    };
    let failed = |error| format!("cannot run --on-demote: {error}");
    let end = Instant::now() + limit;
    descendants::adopt_orphans().map_err(failed)?;
    let status = timeout_at(end, Command::new(program).args(arguments).status()).await;
    // What it has left in the background has the rest of the time.
    loop {
        descendants::reap_orphans(&[]);
        let left = descendants::children().unwrap_or_default();
        if left.is_empty() || Instant::now() >= end {
            descendants::kill_with_descendants(&left);
            break;
        }
        sleep(POLL_BACKGROUND).await;
    }
    let status =
        status.map_err(|_| "killed the --on-demote command: it took longer than --grace")?;
    status.map(code_of).map_err(failed)
}

/// What is left of a command that takes too long is ended by the watchdog.
async fn promote(line: &OsString, limit: Duration) -> Result<(), String> {
    let mut shell = Command::new("sh");
    let status = shell.arg("-c").arg(line).stdin(Stdio::null()).status();
    match timeout(limit, status).await {
        Ok(Ok(status)) if status.success() => Ok(()),
        Ok(Ok(status)) => Err(format!(
            "--on-promote ended with exit code {}",
            code_of(status)
        )),
        Ok(Err(error)) => Err(format!("cannot run --on-promote: {error}")),
        Err(_) => Err(format!(
            "--on-promote has not ended within {limit:?}: if it needs longer, set --promote-timeout"
        )),
    }
}

/// Stands in for the unit or container, or for a program where there is none, until it ends or is told to.
async fn hold(outside: Option<Outside>, grace_s: u64) -> io::Result<Result<u8, String>> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut quit = signal(SignalKind::quit())?;
    let mut hang_up = signal(SignalKind::hangup())?;
    let mut first = signal(SignalKind::user_defined1())?;
    let mut second = signal(SignalKind::user_defined2())?;
    let begun = SystemTime::now();
    let mut run = std::pin::pin!(async {
        match &outside {
            Some(outside) => outside.run(steps::report_done).await,
            None => std::future::pending().await,
        }
    });
    loop {
        let passed_on = tokio::select! {
            // Signals first: they reach the engine's client too, whose end is then no failure.
            biased;
            _ = terminate.recv() => break,
            _ = interrupt.recv() => break,
            _ = quit.recv() => break,
            _ = hang_up.recv() => "HUP",
            _ = first.recv() => "USR1",
            _ = second.recv() => "USR2",
            ended = &mut run => match timeout(SIGNAL_DELAY, terminate.recv()).await {
                Ok(_) => break,
                Err(_) => {
                    // Its parts and containers may still be stopping, as in a shutdown.
                    if let Some(Outside::Unit(unit)) = &outside {
                        tokio::select! {
                            stopped = unit.stop(false) => stopped.unwrap_or_else(|why| log_line(&why)),
                            () = sleep(GRACE), if ended.is_err() => {}
                            _ = terminate.recv() => return Ok(unit.stop(false).await.and(ended)),
                        }
                    }
                    if let Some(outside) = outside.as_ref().filter(|_| ended != Ok(0)) {
                        outside.repeat_last_output(begun).await;
                    }
                    return Ok(ended);
                }
            },
        };
        if let Some(outside) = &outside
            && let Err(why) = outside.signal(passed_on).await
        {
            log_line(&why);
        }
    }
    Ok(match &outside {
        Some(outside) => outside.stop(grace_s).await.map(|()| 0),
        None => Ok(0),
    })
}

/// As a shell gives it.
fn code_of(status: ExitStatus) -> u8 {
    let code = status.code().or(status.signal().map(|signal| 128 + signal));
    code.and_then(|code| code.try_into().ok()).unwrap_or(1)
}

fn finish(stage: impl Future<Output = Result<u8, String>>) -> ExitCode {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let runtime = runtime.map_err(|error| format!("cannot start: {error}"));
    let ended = runtime.and_then(|runtime| {
        let ended = runtime.block_on(stage);
        // Not `drop`, which would wait for the thread that watches a unit's process.
        runtime.shutdown_background();
        ended
    });
    match ended {
        Ok(code) => ExitCode::from(code),
        Err(why) => {
            log_line(&why);
            steps::report_failure(&why);
            ExitCode::FAILURE
        }
    }
}
