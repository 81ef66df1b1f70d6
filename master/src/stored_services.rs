//! Finds the service scheduler in the store. A new leader otherwise knows only of frameworks with running tasks.
//!
//! Agents report their completed tasks to a new leader, which keeps them even before the scheduler
//! subscribes. `mesos logs` and the review of a restore depend on that.

use mesos_api::store::Version;
use mesos_api::v1::FrameworkId;
use mesos_registry::Entries;

/// The entry with the scheduler's framework ID.
const FRAMEWORK: &str = "services:framework";
/// The prefix of the services' specs.
const APPS: &str = "services:/";

/// Returns the scheduler's framework ID, if `store` has services.
pub(crate) fn stored_scheduler(store: &Entries) -> Option<FrameworkId> {
    let id: String = serde_json::from_str(&store.list(FRAMEWORK).entries.get(FRAMEWORK)?.value).ok()?;
    (store.version_below(APPS) != Version::NONE).then(|| id.into())
}

/// Returns whether `store` has services, although their scheduler has never registered.
pub(crate) fn has_unscheduled_services(store: &Entries) -> bool {
    !has_scheduler(store) && !store.list(APPS).entries.is_empty()
}

/// Returns whether the scheduler has stored its framework ID in `store`.
pub(crate) fn has_scheduler(store: &Entries) -> bool {
    store.version_below(FRAMEWORK) != Version::NONE
}
