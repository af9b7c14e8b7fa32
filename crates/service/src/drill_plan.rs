//! Whether a service can be drilled now, and by which route.

use status::{DrillRecord, ServiceView, Standby};

use crate::maintenance::obeying_holder;

/// The record that begins a drill, and the revision of the one that it replaces. `wall_ms` is the time since 1970.
///
/// # Errors
/// Why there can be no drill now, as a clause that follows the service's name.
pub fn plan_drill(view: &ServiceView, wall_ms: u64) -> Result<(DrillRecord, u64), String> {
    let (token, _) = obeying_holder(view)?;
    let status = view.status("");
    let home = status.machine.unwrap_or_default();
    let mut records = view
        .queue
        .iter()
        .map(|it| &it.record)
        .chain(view.candidates.values());
    if let Some(old) = records.find(|it| it.maintenance.is_none()) {
        return Err(format!(
            "has the standby {}, whose mqraft knows no drill: upgrade it there",
            old.machine
        ));
    }
    if view.is_paused {
        return Err("is paused: resume it first".to_owned());
    }
    if !status.state.works() {
        return Err(format!(
            "is {} on {home}: a drill begins with a service that works",
            status.state
        ));
    }
    if let Some(why) = status.files_fault {
        return Err(format!("has files that are no longer copied: {why}"));
    }
    let standbys = status.standbys.iter().filter(|it| it.machine != home);
    let (tried, skipped): (Vec<_>, Vec<_>) = standbys.partition(|it| it.can_take_over());
    let skipped: Vec<String> = skipped.into_iter().map(Standby::in_words).collect();
    if tried.is_empty() {
        let causes: String = skipped.iter().map(|it| format!("; {it}")).collect();
        return Err(format!("has no standby that could take it{causes}"));
    }
    let record = DrillRecord {
        ahead: tried
            .iter()
            .map(|it| it.machine.clone())
            .chain([home.clone()])
            .collect(),
        home,
        token,
        order_revision: view.order_revision,
        since_ms: wall_ms,
        legs: Vec::new(),
        skipped,
    };
    Ok((record, view.drill_revision))
}
