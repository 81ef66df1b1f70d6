//! Finds the built-in schedulers in the store. A new leader otherwise knows only of frameworks with running tasks.

use mesos_api::store::Version;
use mesos_api::v1::FrameworkId;
use mesos_registry::Entries;

/// The built-in schedulers: their workloads, the store entry of their framework ID, and the prefix of their definitions.
const STORED: [[&str; 3]; 2] =
    [["services", "services:framework", "services:/"], ["jobs", "jobs:framework", "jobs:job/"]];

/// Returns the framework ID and the workloads of each scheduler that has definitions in `store`.
pub(crate) fn stored_schedulers(store: &Entries) -> impl Iterator<Item = (FrameworkId, &'static str)> {
    STORED.into_iter().filter_map(move |[workloads, id_entry, definitions]| {
        let id: String = serde_json::from_str(&store.list(id_entry).entries.get(id_entry)?.value).ok()?;
        (store.version_below(definitions) != Version::NONE).then(|| (id.into(), workloads))
    })
}

/// Returns whether `store` has apps or pods, although their scheduler has never registered.
pub(crate) fn has_unscheduled_services(store: &Entries) -> bool {
    let [workloads, _, definitions] = STORED[0];
    !has_scheduler(store, workloads) && !store.list(definitions).entries.is_empty()
}

/// Returns whether the scheduler of `workloads` has stored its framework ID in `store`.
pub(crate) fn has_scheduler(store: &Entries, workloads: &str) -> bool {
    STORED
        .into_iter()
        .any(|[name, id_entry, _]| name == workloads && store.version_below(id_entry) != Version::NONE)
}
