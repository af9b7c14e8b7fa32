//! The flags that make the election of `mqraft run` a service: its place, and what happens in an outage.

use clap::builder::PossibleValuesParser;
use clap::{Args, ValueEnum};
use raft_over_mqtt::service::{Candidacy, DEFAULT_PRIORITY};

use crate::service::args::keys;
use crate::service::args::kind::KindArgs;
use crate::settings::Span;

#[derive(Args, Clone, Debug)]
pub(crate) struct ServiceArgs {
    /// When no machine runs the service, the machine with the highest priority gets it, among those that are able
    /// to run it.
    #[arg(long, value_name = "N", default_value_t = DEFAULT_PRIORITY)]
    priority: u32,
    /// Moves the service back to a machine with a higher priority, once that machine has been able to run it for
    /// this long [default: the service stays where it is]
    #[arg(long, value_name = "TIME")]
    failback: Option<Span>,
    /// What becomes of the program when this machine loses the broker or the majority of the cluster.
    #[arg(long, value_name = "WHAT", value_enum, default_value_t = OnOutage::Stop)]
    on_outage: OnOutage,
    /// What happens to the service when --on-demote fails, or when a unit or container cannot be stopped [default:
    /// continue; block with --container, and for a unit that may still be running]
    #[arg(long, value_name = "WHAT", value_enum)]
    on_demote_failure: Option<OnDemoteFailure>,
    /// Shell command that runs on the active machine when the service starts, moves, fails or stops, and when a standby is
    /// lost or back. It gets MQRAFT_EVENT, MQRAFT_EVENT_TEXT and MQRAFT_EVENT_JSON, and never affects the service.
    #[arg(long, value_name = "CMD")]
    pub(crate) on_event: Option<String>,
    /// Keeps the program's stderr on this machine. Without this flag, its last lines go into the history when it fails.
    #[arg(long)]
    pub(crate) private_output: bool,
    /// A setting, such as command, in which this machine differs from the others on purpose; may be repeated.
    #[arg(long, value_name = "KEY", value_parser = PossibleValuesParser::new(keys::compared()), hide_possible_values = true)]
    pub(crate) may_differ: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum OnOutage {
    /// It is ended before another machine may start it: it never runs twice.
    Stop,
    /// It runs on, so it MAY RUN TWICE until the machines hear each other again; then the one with the lower token is
    /// killed.
    Keep,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum OnDemoteFailure {
    /// The next machine starts it.
    Continue,
    /// No machine starts it until `mqraft service start`.
    Block,
}

impl ServiceArgs {
    pub(crate) fn candidacy(&self, machine: &str) -> Candidacy {
        let mut candidacy = Candidacy::new(machine);
        candidacy.priority = self.priority;
        candidacy.failback = self.failback.as_ref().map(|time| time.0);
        candidacy.keeps_running = self.on_outage == OnOutage::Keep;
        candidacy
    }

    pub(crate) fn blocks_on_unconfirmed_stop(&self) -> bool {
        self.on_demote_failure != Some(OnDemoteFailure::Continue)
    }

    pub(crate) fn blocks_on_failed_demotion(&self, kind: &KindArgs) -> bool {
        match self.on_demote_failure {
            Some(choice) => choice == OnDemoteFailure::Block,
            // Nothing but the demotion ends a container.
            None => kind.container.is_some(),
        }
    }
}
