//! A promotion: the time from the first start of the program under a claim to the end of `--on-demote`.
//!
//! [`Promotion`] carries out what the supervisor decides about processes, and turns the watchdog's
//! events into the supervisor's inputs. As long as a demotion is owed, a watchdog is kept that would run it
//! if mqraft died: between two runs of the program, and in place of a watchdog that was killed.

use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use host::process::attachment::Attachment;
use host::process::guarded::{Event, Guarded};
use host::process::program::must_exist;
use host::process::protocol::{Instruction, Report};
use host::procfs;
use raft_over_mqtt::coordination::Time;
use service::{Grant, Input, Limits, Repeat};

use super::check::Environment;
use super::output;
use super::settings::Settings;

pub(super) struct Promotion {
    settings: Settings,
    attachment: Attachment,
    grant: Grant,
    limits: Limits,
    /// The variables for the program's `sd_notify`, and for the reports of its steps.
    notify: Environment,
    /// The pipes for the program's output.
    outputs: Arc<Vec<OwnedFd>>,
    watchdog: Option<Guarded>,
    stage: Stage,
    /// Whether a lost watchdog gets a successor at once. One for each start of the program, so that
    /// watchdogs that cannot run at all make no endless loop.
    may_replace: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// The program does not run.
    Idle,
    /// The watchdog was told to start the program.
    Starting,
    Running,
    /// A demotion that is repeated has only the time that the first try has left.
    Demoting {
        kill_at: Time,
    },
    Over,
}

impl Promotion {
    pub(super) fn new(
        settings: &Settings,
        attachment: Attachment,
        grant: Grant,
        limits: Limits,
        notify: Environment,
        outputs: Arc<Vec<OwnedFd>>,
    ) -> Promotion {
        Promotion {
            settings: settings.clone(),
            attachment,
            grant,
            limits,
            notify,
            outputs,
            watchdog: None,
            stage: Stage::Idle,
            may_replace: false,
        }
    }

    /// Whether no process is left and no demotion is owed.
    pub(super) fn is_over(&self) -> bool {
        self.stage == Stage::Over
    }

    /// Whether the watchdog has reported the start of the program, and not yet that it is gone.
    pub(super) fn is_running(&self) -> bool {
        self.stage == Stage::Running
    }

    /// Starts the program. Returns an input where that fails at once.
    pub(super) async fn start(&mut self) -> Option<Input> {
        if let Some(outdated) = self.watchdog.take_if(|it| it.is_outdated()) {
            outdated.discard().await;
        }
        // A missing program is started all the same, and ends with 126 or 127: so a lock is released.
        if let Err(failure) = must_exist(&self.settings.command) {
            tracing::error!("{failure}");
        }
        self.stage = Stage::Starting;
        self.may_replace = true;
        let error = self.ensure_watchdog().err();
        self.order(Instruction::Start);
        error.and_then(|error| {
            tracing::error!("cannot start the watchdog: {error}");
            self.program_gone()
        })
    }

    /// Leaves out a start that was ordered. Returns the input that says that no process is left.
    pub(super) fn skip_start(&mut self) -> Option<Input> {
        self.stage = Stage::Running;
        self.program_gone()
    }

    /// Runs `--on-demote`. Returns an input where that fails at once.
    pub(super) fn demote(&mut self) -> Option<Input> {
        let kill_at = self
            .enter_demotion(raft_over_mqtt::coordination::now() + self.settings.demotion_limit());
        let error = self.ensure_watchdog().err();
        self.order(Instruction::Demote { kill_at });
        error.map(|error| {
            tracing::error!("cannot run the --on-demote command: {error}");
            self.demotion_over()
        })
    }

    /// Tells the watchdog, if there is one.
    pub(super) fn order(&mut self, order: Instruction) {
        match order {
            Instruction::Limits(limits) => self.limits = limits,
            Instruction::KillDemotion => self.may_replace = false,
            _ => {}
        }
        if let Some(watchdog) = &mut self.watchdog {
            watchdog.order(order);
        }
    }

    pub(super) fn watchdog(&mut self) -> Option<&mut Guarded> {
        self.watchdog.as_mut()
    }

    /// The watchdog's next report. Safe to cancel.
    pub(super) async fn next(&mut self) -> Event {
        match &mut self.watchdog {
            Some(watchdog) => watchdog.next().await,
            None => std::future::pending().await,
        }
    }

    /// Logs an event, and returns what it means to the supervisor. `is_stopping`: the program was told to end.
    pub(super) fn on_event(&mut self, event: Event, is_stopping: bool) -> Option<Input> {
        let Event::Reported(report) = event else {
            return self.watchdog_lost();
        };
        match report {
            Report::Started(pid) => {
                match self.attachment.shared_group {
                    Some(_) => tracing::info!("program started, process {pid}"),
                    None => tracing::info!("program started, process group {pid}"),
                }
                self.stage = Stage::Running;
                None
            }
            Report::Detached(pid) => {
                let name = procfs::name(pid).unwrap_or_default();
                tracing::warn!(
                    "program has left process {pid} {name:?}, which goes on as a daemon under the claim: the program is not started again while it runs. If it is only a helper, such as ssh-agent, end it before the program exits; if it is the program, tell it not to fork"
                );
                None
            }
            Report::Exited { code, left_behind } => {
                self.log_exit(code, is_stopping);
                if left_behind && code == 0 && !is_stopping {
                    tracing::warn!(
                        "ending the processes that the program has left behind; to keep them running, keep the program in the foreground or let it wait for them"
                    );
                }
                Some(Input::Exited(code))
            }
            Report::Overdue => {
                tracing::warn!(
                    "program stopped by the watchdog: the claim was not renewed in time"
                );
                Some(Input::Overdue)
            }
            Report::Gone => {
                if self.stage == Stage::Starting {
                    tracing::warn!("the watchdog could not start the program; trying again");
                }
                self.program_gone()
            }
            Report::Demoting { kill_at } => {
                if self
                    .settings
                    .on_demote
                    .as_ref()
                    .is_some_and(|line| !line.is_empty())
                {
                    tracing::info!("running the --on-demote command");
                }
                self.enter_demotion(kill_at);
                Some(Input::Demoting)
            }
            Report::Demoted(code) => {
                if code != 0 && self.settings.kind.is_outside() {
                    let demotion = self.settings.demotion_in_words();
                    tracing::error!("{demotion} ended with exit code {code}");
                } else if code != 0 {
                    tracing::warn!("--on-demote command ended with exit code {code}");
                }
                Some(self.demotion_over())
            }
        }
    }

    /// Waits for the end of the watchdog, whose work is done.
    pub(super) async fn close(self) {
        if let Some(watchdog) = self.watchdog {
            watchdog.close().await;
        }
    }

    fn log_exit(&self, code: u8, is_stopping: bool) {
        match code != 0 && self.settings.repeat == Repeat::Always && !is_stopping {
            true => tracing::warn!(
                "program ended by itself with exit code {code}; it will be started again"
            ),
            false => tracing::info!("program ended with exit code {code}"),
        }
    }

    fn program_gone(&mut self) -> Option<Input> {
        let input = match self.stage {
            Stage::Starting => Input::NotStarted,
            Stage::Running => Input::Gone,
            Stage::Idle | Stage::Demoting { .. } | Stage::Over => return None,
        };
        self.stage = match self.settings.on_demote {
            Some(_) => Stage::Idle,
            None => Stage::Over,
        };
        Some(input)
    }

    /// Returns when the demotion is killed: at `latest`, or earlier if it has begun before.
    fn enter_demotion(&mut self, latest: Time) -> Time {
        let kill_at = match self.stage {
            Stage::Demoting { kill_at } => kill_at.min(latest),
            _ => latest,
        };
        self.stage = Stage::Demoting { kill_at };
        kill_at
    }

    fn demotion_over(&mut self) -> Input {
        self.stage = Stage::Over;
        Input::DemotionOver
    }

    fn watchdog_lost(&mut self) -> Option<Input> {
        self.watchdog = None;
        let may_replace = std::mem::take(&mut self.may_replace);
        match self.stage {
            Stage::Demoting { kill_at }
                if may_replace && raft_over_mqtt::coordination::now() < kill_at =>
            {
                self.demote()
            }
            Stage::Demoting { .. } => {
                tracing::error!("the --on-demote command was killed with its watchdog");
                Some(self.demotion_over())
            }
            _ => {
                let input = self.program_gone();
                if may_replace && !self.is_over() {
                    // The next start or the demotion tries again, and logs a failure.
                    let _ = self.ensure_watchdog();
                }
                input
            }
        }
    }

    fn ensure_watchdog(&mut self) -> io::Result<()> {
        if self.watchdog.is_none() {
            let watchdog = Guarded::spawn(
                self.settings
                    .launch(self.grant.token, Arc::clone(&self.outputs)),
                self.attachment,
                &[
                    self.environment(),
                    self.notify.clone(),
                    output::variables(&self.settings),
                ]
                .concat(),
                self.limits,
            )?;
            self.watchdog = Some(watchdog);
        }
        Ok(())
    }

    /// The variables of the program, its checks and its demotion.
    pub(super) fn environment(&self) -> Environment {
        let of_grant = vec![
            ("MQRAFT_TERM", self.grant.term.to_string()),
            ("MQRAFT_FENCING_TOKEN", self.grant.token.to_string()),
        ];
        [self.settings.environment(), of_grant].concat()
    }
}
