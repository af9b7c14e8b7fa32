//! `mqraft service`.

use std::time::Duration;

use clap::Subcommand;
use daemon::exit::{Exit, Failure};
use daemon::settings::{ConnectionArgs, Span};
use raft_over_mqtt::kv::Kv;
use raft_over_mqtt::service::{
    FilesBehind, GivenOrder, Maintenance, Order, Outcome, ServiceStatus, Standby,
};
use serde_json::{Value, json};

use super::service_maintenance::maintain;
use super::service_order::{Giving, joined, line, too_late};
use super::service_remove::remove_here;
use crate::context::Context;
use crate::output::{self, printable};
use crate::status::service_table;

/// How long `accept-copy` waits for a standby to become ready.
const STANDBYS_HEAR: Duration = Duration::from_secs(2);

/// Lists, moves, stops and starts the programs of `mqraft run`, and drains machines.
#[derive(Subcommand)]
pub(crate) enum ServiceCommand {
    /// Shows each service: its health, where it runs and since when, its standbys, and why it last moved.
    List {
        #[command(flatten)]
        connection: ConnectionArgs,
    },
    Add(super::service_add::AddArgs),
    Set(super::service_set::SetArgs),
    Logs(super::service_logs::LogsArgs),
    History(super::service_history::HistoryArgs),
    /// Moves a service to another machine, stopping it on the old one first. From then on, it runs on the new
    /// machine whenever that machine is able to run it.
    Move {
        /// The service.
        name: String,
        /// The machine [default: the next standby]
        #[arg(long, value_name = "MACHINE")]
        to: Option<String>,
        /// Forgets the last move instead, so that priorities count again.
        #[arg(long, conflicts_with = "to")]
        clear: bool,
        #[command(flatten)]
        giving: Giving,
    },
    /// Stops a service on all machines until `start`, also across restarts.
    Stop {
        /// The service.
        name: String,
        #[command(flatten)]
        giving: Giving,
    },
    /// Starts a stopped or blocked service, and lets the machines on which it has failed try again.
    Start {
        /// The service.
        name: String,
        #[command(flatten)]
        giving: Giving,
    },
    /// Stops the program gracefully and starts it again on the same machine.
    Restart {
        /// The service.
        name: String,
        #[command(flatten)]
        giving: Giving,
    },
    /// Leaves the program alone until `resume`: a failure neither restarts nor moves it.
    Pause {
        /// The service.
        name: String,
        #[command(flatten)]
        giving: Giving,
    },
    /// Ends a pause, and starts the program if it has ended.
    Resume {
        /// The service.
        name: String,
        #[command(flatten)]
        giving: Giving,
    },
    Drill(super::service_drill::DrillArgs),
    #[cfg(unix)]
    Files(super::service_files::FilesArgs),
    /// Lets a service start on the stored copy of its files, although one machine has newer ones.
    AcceptCopy {
        /// The service.
        name: String,
        #[command(flatten)]
        connection: ConnectionArgs,
    },
    /// Removes a service from this machine, or one that no machine offers any more from the cluster.
    Remove {
        /// The service.
        name: String,
        /// Undoes `service add`: removes the section from this machine's configuration file, and the machine from the
        /// service.
        #[arg(long, conflicts_with = "machine")]
        here: bool,
        /// Forgets only this machine, which no longer offers the service.
        #[arg(long, value_name = "MACHINE")]
        machine: Option<String>,
        #[command(flatten)]
        connection: ConnectionArgs,
    },
    /// Moves all services off a machine, and keeps them off until `undrain`. A service without another machine stops.
    Drain {
        /// The machine.
        machine: String,
        #[command(flatten)]
        giving: Giving,
    },
    /// Lets a drained machine take services again.
    Undrain {
        /// The machine.
        machine: String,
        #[command(flatten)]
        giving: Giving,
    },
}

impl ServiceCommand {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        let (order, giving) = match self {
            ServiceCommand::Add(add) => return add.run(context).await,
            ServiceCommand::Logs(logs) => return logs.run(context).await,
            ServiceCommand::Set(set) => return set.run(context).await,
            ServiceCommand::Remove {
                name,
                here: true,
                connection,
                ..
            } => return remove_here(context, &name, connection).await,
            ServiceCommand::List { connection } => return list(context, connection).await,
            #[cfg(unix)]
            ServiceCommand::Files(files) => return files.run(context).await,
            ServiceCommand::Drill(drill) => return drill.run(context).await,
            ServiceCommand::History(history) => return history.run(context).await,
            ServiceCommand::Restart { name, giving } => {
                return maintain(context, &name, Maintenance::Restart, giving).await;
            }
            ServiceCommand::Pause { name, giving } => {
                return maintain(context, &name, Maintenance::Pause, giving).await;
            }
            ServiceCommand::Resume { name, giving } => {
                return maintain(context, &name, Maintenance::Resume, giving).await;
            }
            ServiceCommand::AcceptCopy { name, connection } => {
                return accept_copy(context, &name, connection).await;
            }
            ServiceCommand::Remove {
                name,
                machine: Some(machine),
                connection,
                ..
            } => {
                context
                    .kv(connection)
                    .await?
                    .forget_machine(&name, &machine)
                    .await?;
                let text = || printable(&format!("service {name:?} no longer lists {machine}"));
                return output::answer(context.format, text, || json!({ "removed": machine }));
            }
            ServiceCommand::Remove {
                name, connection, ..
            } => {
                return give(context, Order::Remove(name), connection, None).await;
            }
            ServiceCommand::Move {
                name,
                clear: true,
                giving,
                ..
            } => (Order::ClearMove(name), giving),
            ServiceCommand::Move {
                name, to, giving, ..
            } => (Order::Move { service: name, to }, giving),
            ServiceCommand::Stop { name, giving } => (Order::Stop(name), giving),
            ServiceCommand::Start { name, giving } => (Order::Start(name), giving),
            ServiceCommand::Drain { machine, giving } => (Order::Drain(machine), giving),
            ServiceCommand::Undrain { machine, giving } => (Order::Undrain(machine), giving),
        };
        let (connection, wait) = giving.into_parts();
        give(context, order, connection, wait).await
    }
}

async fn list(context: &Context, connection: ConnectionArgs) -> Result<(), Failure> {
    let found = context.kv(connection).await?.watch_services().await?;
    let (all, drained) = (found.list(), found.drained());
    let text = || {
        if all.is_empty() && drained.is_empty() {
            return "no services; `mqraft run` offers one".to_owned();
        }
        let problems = all
            .iter()
            .flat_map(|it| it.explained_problems(service_table::now_ms()));
        problems.fold(
            service_table::table(&all, &drained, &Default::default()),
            |page, line| page + "\n" + &printable(&line.to_string()),
        )
    };
    output::answer(
        context.format,
        text,
        || json!({ "services": all, "drained": drained }),
    )
}

async fn accept_copy(
    context: &Context,
    name: &str,
    connection: ConnectionArgs,
) -> Result<(), Failure> {
    let kv = context.kv(connection).await?;
    let behind = kv.service(name).await?.and_then(|it| it.files_behind);
    let accepted = kv.accept_copy(name).await?;
    if accepted {
        // So that a move right after this command finds them ready.
        let _ =
            tokio::time::timeout(STANDBYS_HEAR, await_successor(&kv, name, behind.as_ref())).await;
    }
    let text = || {
        printable(&match &behind {
            _ if !accepted => {
                format!("the copy of service {name:?} is not behind: there is nothing to accept")
            }
            Some(behind) => format!(
                "service {name:?} may start {}; the newer files stay on {}",
                behind.copy_in_words(service_table::now_ms()),
                behind.machine
            ),
            None => format!("service {name:?} may start on the stored copy"),
        })
    };
    output::answer(context.format, text, || json!({ "accepted": accepted }))
}

/// Waits until another machine than the one with the newest files has the service, or could take it.
async fn await_successor(kv: &Kv, name: &str, behind: Option<&FilesBehind>) -> Result<(), Failure> {
    let has_successor = |it: &ServiceStatus| {
        it.standbys.iter().any(Standby::can_take_over)
            || it
                .machine
                .as_ref()
                .is_some_and(|holder| behind.is_none_or(|behind| behind.machine != *holder))
    };
    let mut services = kv.watch_services().await?;
    while !services
        .list()
        .iter()
        .any(|it| it.name == name && has_successor(it))
    {
        services.changed().await?;
    }
    Ok(())
}

async fn give(
    context: &Context,
    order: Order,
    connection: ConnectionArgs,
    wait: Option<Span>,
) -> Result<(), Failure> {
    let mut given = context.kv(connection).await?.order(order).await?;
    if let Some(Span(limit)) = wait {
        let Ok(settled) = tokio::time::timeout(limit, given.settled()).await else {
            return Err(too_late(limit, given.reports().iter().map(line)));
        };
        settled?;
    }
    let lines = given.reports().iter().map(line);
    if given
        .reports()
        .iter()
        .any(|it| it.outcome == Outcome::Failed)
    {
        return Err(Failure::new(Exit::Negative, joined(lines, "; ")));
    }
    let heading = heading(given.order(), wait.is_some()).map(|it| printable(&it));
    let text = || joined(heading.into_iter().chain(lines), "\n");
    output::answer(context.format, text, || answer_json(&given))
}

/// The line for the order itself, unless the report of its service says the same.
fn heading(order: &Order, has_waited: bool) -> Option<String> {
    Some(match order {
        Order::Move { .. } | Order::Stop(_) | Order::Start(_) if has_waited => return None,
        Order::Move { service, to } => {
            format!("service {service:?} is to move to {}", to.as_deref()?)
        }
        Order::Stop(service) => format!("service {service:?} is to stop"),
        Order::Start(service) => format!("service {service:?} is to start"),
        Order::ClearMove(service) => format!("service {service:?} follows its priorities again"),
        Order::Remove(service) => format!("service {service:?} is removed"),
        Order::Drain(machine) if has_waited => format!("{machine} is drained"),
        Order::Drain(machine) => format!("{machine} is to be drained"),
        Order::Undrain(machine) => format!("{machine} takes services again"),
    })
}

fn answer_json(given: &GivenOrder) -> Value {
    let services: Vec<_> = given.reports().iter().map(|it| &it.service).collect();
    let mut answer = json!({ "ordered": true, "services": services });
    if let Order::Move { to, .. } = given.order() {
        answer["target"] = json!(to);
    }
    answer
}
