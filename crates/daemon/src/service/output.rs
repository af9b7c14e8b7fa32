//! The output of a service's program: which streams are captured, and what the history gets of them.

use std::io::{self, IsTerminal};
use std::os::fd::OwnedFd;
use std::sync::Arc;

use host::process::attachment::Attachment;
use host::process::capture::Capture;
use host::process::surroundings::Surroundings;
use service::Repeat;

use super::check::Environment;
use super::settings::Settings;
use crate::log;

/// Makes Python write each `print` at once. It would otherwise gather 8 KiB for anything but a terminal.
const UNBUFFERED: &str = "PYTHONUNBUFFERED";

/// Starts nothing before the first run of the program, so that a standby needs no thread.
#[derive(Default)]
pub(super) struct ProgramOutput {
    capture: Option<Capture>,
    /// Those of the present run. They say which secrets its output may hold.
    surroundings: Surroundings,
}

impl ProgramOutput {
    /// Prepares a run. Returns the pipes for its stderr and stdout, as far as those are captured.
    pub(super) fn begin_run(
        &mut self,
        settings: &Settings,
        attachment: Attachment,
    ) -> Arc<Vec<OwnedFd>> {
        // A program that was started in a terminal keeps it.
        let is_in_background = settings.is_child_of_node
            || attachment.shared_group.is_none() && !io::stderr().is_terminal();
        let is_for_history =
            settings.repeat == Repeat::Always && !settings.private_output && is_in_background;
        let has_buffer = log::program::has_buffer();
        if self.capture.is_none() && (is_for_history || has_buffer) {
            let capture = log::program::sink().and_then(|sink| Capture::start(has_buffer, sink));
            let warn = |error: &_| tracing::warn!("cannot capture the program's output: {error}");
            self.capture = capture.inspect_err(warn).ok();
        }
        self.surroundings = Surroundings::current().clone();
        // What the last run wrote is no cause of this one's failure.
        drop(self.capture.as_ref().map(Capture::take_tail));
        self.capture
            .as_ref()
            .map(Capture::writers)
            .unwrap_or_default()
    }

    /// The end of this run's stderr, for the history.
    pub(super) fn last_words(&self, settings: &Settings) -> String {
        let capture = self.capture.as_ref().filter(|_| !settings.private_output);
        self.surroundings
            .hide_secrets(&capture.map(Capture::take_tail).unwrap_or_default())
    }
}

/// The variables that make a service's output arrive at once, unless the user has set them.
pub(super) fn variables(settings: &Settings) -> Environment {
    let is_wanted =
        settings.repeat == Repeat::Always && Surroundings::current().variable(UNBUFFERED).is_none();
    Vec::from_iter(is_wanted.then(|| (UNBUFFERED, "1".to_owned())))
}
