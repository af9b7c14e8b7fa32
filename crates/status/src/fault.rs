//! The fault of a service, in words.

use crate::service::{ServiceState, ServiceStatus, Standby, StandbyState};

impl ServiceStatus {
    /// What is wrong, as a clause that follows the service's name. `None` unless the state
    /// [is a fault](ServiceState::is_fault).
    pub fn fault(&self) -> Option<String> {
        self.state.is_fault().then(|| {
            ServiceProblem::Fault
                .describe(self, &Standby::in_words)
                .to_string()
        })
    }

    pub(crate) fn add_problems(&mut self, problems: impl IntoIterator<Item = ServiceProblem>) {
        for problem in problems {
            self.problems
                .push(problem.describe(self, &Standby::in_words).to_string());
            self.typed_problems.push(problem);
        }
    }
}

/// A problem of a service. Those with a remedy have a variant of their own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ServiceProblem {
    /// The service's state is a fault.
    Fault,
    Paused {
        consequence: String,
    },
    FilesNotCopied {
        cause: String,
    },
    NoReadyStandby,
    Other(Description),
}

/// A clause that follows the service's name, and its explanation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Description {
    pub(crate) clause: String,
    detail: Option<String>,
}

impl std::fmt::Display for Description {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.clause)?;
        self.detail
            .iter()
            .try_for_each(|detail| write!(f, ": {detail}"))
    }
}

impl ServiceProblem {
    pub(crate) fn other(clause: impl Into<String>, detail: Option<&str>) -> ServiceProblem {
        ServiceProblem::Other(Description {
            clause: clause.into(),
            detail: detail.map(str::to_owned),
        })
    }

    pub(crate) fn describe(
        &self,
        service: &ServiceStatus,
        standby: &dyn Fn(&Standby) -> String,
    ) -> Description {
        let standbys = || {
            service
                .standbys
                .iter()
                .map(standby)
                .reduce(|all, next| format!("{all}, {next}"))
        };
        let machine = service.machine.as_deref().unwrap_or_default();
        let (clause, detail) = match self {
            ServiceProblem::Fault => match service.state {
                ServiceState::Failing => (format!("is failing on {machine}"), service.why.clone()),
                ServiceState::Blocked => ("is blocked".into(), service.why.clone()),
                _ => ("runs nowhere".into(), standbys()),
            },
            ServiceProblem::Paused { consequence } => {
                ("is paused".into(), Some(consequence.clone()))
            }
            ServiceProblem::FilesNotCopied { cause } => (
                "has files that are no longer copied".into(),
                Some(cause.clone()),
            ),
            ServiceProblem::NoReadyStandby => ("has no ready standby".into(), standbys()),
            ServiceProblem::Other(description) => return description.clone(),
        };
        Description { clause, detail }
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

    /// Whether nothing is known against this standby.
    #[doc(hidden)]
    pub fn is_ready(&self) -> bool {
        self.state == StandbyState::Ready
    }

    /// Returns whether it would get the service if no better machine were available.
    pub fn can_take_over(&self) -> bool {
        matches!(self.state, StandbyState::Ready | StandbyState::Failed)
    }
}
