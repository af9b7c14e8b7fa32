//! The settings, inputs and outputs with which a [`Machine`](crate::Machine) supervises a program.

use raft::Time;

use crate::health::Verdict;
use crate::placement::Obstacle;
use crate::signal::Signal;
use crate::timing::{Limits, Timing};

/// A claim, as it was granted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Grant {
    /// Greater than that of every claim before: what the program shows to whatever it changes.
    pub token: u64,
    /// The term of the leader that granted it.
    pub term: u64,
    /// No other machine may start before.
    pub until: Time,
}

/// An event that the supervisor reacts to.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum Input {
    /// The claim is ours.
    Granted(Grant),
    /// The claim was extended.
    Renewed { until: Time },
    /// The claim is lost; another machine may hold it.
    Lost,
    /// Another machine is to have the service: the program is to end in order, and the claim with this token to be vacated.
    GiveWay(u64),
    /// The checks of the program or of the machine have a new result.
    Checked(Verdict),
    /// The examination of the program, its hooks and its unit or container has a new result.
    Examined(Option<Obstacle>),
    /// The file of the program or of a hook has been replaced.
    ProgramChanged,
    /// The steps before the program have succeeded.
    Promoted,
    /// A step has failed, with this message. The end of the program follows.
    StepFailed(String),
    /// The program itself has ended; others of its group may be left.
    Exited(u8),
    /// The watchdog has begun to end the program by its own clock.
    Overdue,
    /// Nothing of the program is left.
    Gone,
    /// The program could not be started: too late, or the machine did not let us.
    NotStarted,
    /// The watchdog has begun the demotion, on order or by its own clock, and starts no program any more.
    Demoting,
    /// Nothing of the command for the demotion is left.
    DemotionOver,
    /// A signal for the program; SIGINT, SIGTERM and SIGQUIT end us too.
    Signal(Signal),
    /// We have to end, and the program with us: as SIGTERM, but saying it again is not a second signal.
    End,
    /// Time has passed.
    Tick,
}

/// An action that the supervisor orders.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum Output {
    /// Start the program under these limits.
    Spawn { grant: Grant, limits: Limits },
    /// Begin the program's checks anew, with a start period.
    RestartChecks,
    /// Tell the watchdog the new limits.
    Limits(Limits),
    /// Pass a signal on.
    Signal(Signal),
    /// End the program: this signal now, SIGKILL then.
    Stop { signal: Signal, kill_at: Time },
    /// Kill the program.
    Kill,
    /// Run the command for the demotion, for the grace at most.
    Demote,
    /// Kill the command for the demotion.
    KillDemotion,
    /// Give up the claim that [`Input::GiveWay`] named, and wait for the next one.
    Vacate(u64),
    /// Give the claim up.
    Release,
    /// End with this exit code. The last output.
    Exit(u8),
}

/// The supervisor's fixed settings.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    /// The deadlines.
    pub timing: Timing,
    /// How often the program runs.
    pub repeat: Repeat,
    /// There is a command for the demotion.
    pub on_demote: bool,
    /// The demotion follows each run of the program, also one after which it is started again.
    pub demotes_each_run: bool,
}

/// How often the program runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repeat {
    /// Until a signal ends it.
    Always,
    /// Until it has come to its own end; where a claim was over before, under the next one again.
    UntilItEnds,
    /// Once, whatever ends it.
    Never,
}

impl Repeat {
    /// The exit code when a signal comes while nothing runs: a failure where one run was asked for and did
    /// not happen, and success where mqraft only waits for its turn.
    pub fn code_of_nothing(self, signal: Signal) -> u8 {
        match self {
            Repeat::Never => u8::try_from(128 + signal.0).unwrap_or(u8::MAX),
            Repeat::Always | Repeat::UntilItEnds => 0,
        }
    }
}
