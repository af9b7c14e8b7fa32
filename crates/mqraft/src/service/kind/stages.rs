//! The hidden commands that the watchdog runs in place of the program and of `--on-demote`.

use std::ffi::OsString;
use std::io::{self, Write};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{ExitCode, ExitStatus, Stdio};
use std::time::Duration;

use clap::Args;
use tokio::process::Command;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{sleep, timeout};

use super::outside::Outside;
use crate::service::args::kind::KindArgs;
use crate::service::steps;

/// The default of `--promote-timeout`.
const PROMOTE_TIMEOUT: Duration = Duration::from_secs(60);

/// How often the kill is tried, and the pause between two tries.
const KILL_TRIES: u32 = 3;
const KILL_PAUSE: Duration = Duration::from_millis(50);

/// A step between the watchdog and what the user has named.
#[derive(Args)]
pub(crate) struct StageArgs {
    #[command(flatten)]
    kind: KindArgs,
    /// How long an engine waits before it kills a container, in seconds.
    #[arg(long, default_value_t = 1)]
    grace_s: u64,
    /// The program, or the command of the demotion.
    #[arg(last = true)]
    command: Vec<OsString>,
}

/// Promotes, and lasts as long as the service runs here.
pub(crate) fn start(args: StageArgs) -> ExitCode {
    finish(async {
        if let Some(line) = &args.kind.on_promote {
            let limit = args.kind.promote_timeout.map(|span| span.0);
            promote(line, limit.unwrap_or(PROMOTE_TIMEOUT)).await?;
        }
        steps::report_done();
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
pub(crate) fn stop(args: StageArgs) -> ExitCode {
    finish(async {
        let killed = match Outside::of(&args.kind) {
            Some(outside) => kill(&outside).await,
            None => Ok(()),
        };
        if let Err(why) = &killed {
            log_line(&format!(
                "it may still run on this machine, end it by hand: {why}"
            ));
        }
        let code = match &args.command[..] {
            [program, arguments @ ..] => {
                let status = Command::new(program).args(arguments).status().await;
                code_of(status.map_err(|error| format!("cannot run --on-demote: {error}"))?)
            }
            [] => 0,
        };
        Ok(code.max(killed.is_err().into()))
    })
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
    let mut run = std::pin::pin!(async {
        match &outside {
            Some(outside) => outside.run().await,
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
            ended = &mut run => match timeout(KILL_PAUSE, terminate.recv()).await {
                Ok(_) => break,
                Err(_) => return Ok(ended),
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

async fn kill(outside: &Outside) -> Result<(), String> {
    for _ in 1..KILL_TRIES {
        if outside.kill().await.is_ok() {
            return Ok(());
        }
        sleep(KILL_PAUSE).await;
    }
    outside.kill().await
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

fn log_line(words: &str) {
    let name = std::env::var("MQRAFT_NAME").unwrap_or_default();
    let line = format!("mqraft: service {name}: {words}\n");
    let _ = io::stderr().write_all(crate::escape::lines(&line).as_bytes());
}
