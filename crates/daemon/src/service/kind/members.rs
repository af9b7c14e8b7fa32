//! The processes that a unit or container has at present, for pausing them.

use std::sync::Arc;

use host::process::descendants::Process;
use tokio::runtime::Handle;
use tokio::sync::Mutex;

use super::cgroup;
use super::container::Container;
use super::record::RunRecord;
use crate::service::args::kind::KindArgs;

pub(crate) enum Members {
    Units(Vec<String>),
    Container {
        name: String,
        /// A container that was created anew has another id. Locked while the engine is asked for it.
        id: Arc<Mutex<Option<String>>>,
        runtime: Handle,
    },
}

impl Members {
    /// `None` for a plain program.
    pub(crate) fn of(kind: &KindArgs) -> Option<Members> {
        let container = |name| Members::Container {
            name,
            id: Arc::default(),
            runtime: Handle::current(),
        };
        (!kind.unit.is_empty())
            .then(|| Members::Units(kind.unit.clone()))
            .or(kind.container.clone().map(container))
    }

    /// Never waits for systemd or an engine.
    pub(crate) fn processes(&self) -> Vec<Process> {
        let records: Vec<RunRecord> = match self {
            Members::Units(names) => names.iter().map(|name| RunRecord::read(name)).collect(),
            Members::Container { name, .. } => vec![RunRecord::read(name)],
        };
        let recorded = cgroup::processes(
            records
                .iter()
                .flat_map(|it| it.units.iter().chain(&it.containers)),
        );
        // A user other than root has no record.
        if let Members::Container { name, id, runtime } = self
            && recorded.is_empty()
            && let Ok(mut id) = Arc::clone(id).try_lock_owned()
        {
            let found = cgroup::processes(id.as_ref());
            if found.is_empty() {
                let container = Container::named(name);
                runtime.spawn(async move { *id = container.id().await });
            }
            return found;
        }
        recorded
    }
}
