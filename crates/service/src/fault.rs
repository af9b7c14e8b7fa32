//! The fault of a service, in words.

use super::status::{ServiceState, ServiceStatus, Standby, StandbyState};

impl ServiceStatus {
    /// What is wrong, as a clause that follows the service's name. `None` unless the state
    /// [is a fault](ServiceState::is_fault).
    pub fn fault(&self) -> Option<String> {
        let with_cause = |fault: String, cause: Option<String>| match cause {
            Some(cause) => format!("{fault}: {cause}"),
            None => fault,
        };
        let machine = self.machine.as_deref().unwrap_or_default();
        Some(match self.state {
            ServiceState::Failing => {
                with_cause(format!("is failing on {machine}"), self.why.clone())
            }
            ServiceState::Blocked => with_cause("is blocked".to_owned(), self.why.clone()),
            ServiceState::Down => {
                let standbys = self.standbys.iter().map(Standby::in_words);
                let causes = standbys.reduce(|all, next| format!("{all}, {next}"));
                with_cause("runs nowhere".to_owned(), causes)
            }
            _ => return None,
        })
    }
}

impl Standby {
    /// Describes the standby's machine, state and cause.
    pub fn in_words(&self) -> String {
        let Standby { machine, state, .. } = self;
        let verb = match state {
            StandbyState::Failed => "has",
            _ => "is",
        };
        match &self.why {
            Some(why) => format!("{machine} {verb} {state} ({why})"),
            None => format!("{machine} {verb} {state}"),
        }
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.state == StandbyState::Ready
    }

    /// Returns whether it would get the service if no better machine were available.
    pub fn can_take_over(&self) -> bool {
        matches!(self.state, StandbyState::Ready | StandbyState::Failed)
    }
}
