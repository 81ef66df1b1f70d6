//! Keeps a framework subscribed to the roles of its workloads.

use std::collections::BTreeSet;

use mesos_api::v1::FrameworkInfo;
use mesos_driver::{Scheduler, SchedulerCalls};

/// Updates the framework's roles to `roles`, revives the wanted roles and suppresses the others. `framework` is the
/// `FrameworkInfo` as last sent to the master.
pub fn subscribe_roles<S: Scheduler>(
    framework: &mut FrameworkInfo,
    roles: &BTreeSet<&str>,
    is_wanted: impl Fn(&str) -> bool,
    calls: &mut SchedulerCalls<'_, S>,
) {
    if !roles.iter().eq(framework.roles.iter()) && calls.framework_id().is_some() {
        framework.roles = roles.iter().copied().map(str::to_owned).collect();
        // New roles start suppressed, and are revived below if they are wanted: only a revive clears offer filters.
        let offered = calls.offered_roles();
        let is_offered = |role: &String| is_wanted(role) && offered.contains(role);
        let suppressed = framework.roles.iter().filter(|role| !is_offered(role)).cloned().collect();
        if let Err(error) = calls.update_framework(framework.clone(), suppressed, None) {
            tracing::error!(%error, "cannot update the framework's roles");
        }
    }
    calls.set_wanted_roles(is_wanted);
}
