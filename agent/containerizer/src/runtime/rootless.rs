//! Adapts a launch to an agent that is not root.
//!
//! The agent itself never enters a user namespace. Files in its work directory belong to subordinate IDs only
//! while a container holds a lease on them (`sandbox/leases.rs`).

use caps::Capability;
use mesos_api::v1::ContainerInfo;

use crate::isolators::privileges::default_capability_numbers;
use crate::plan::{Account, Capabilities, ContainerConfig, LaunchPlan, image_of};

/// Confines a container to its user namespace, or turns it into an ordinary process if it needs none.
pub(crate) fn adapt_plan(
    plan: &mut LaunchPlan,
    config: &ContainerConfig,
    joins_namespaces: bool,
    isolates_on_request: bool,
) {
    if isolates_on_request && !joins_namespaces && !config.container.as_ref().is_some_and(requests_isolation)
    {
        plan.namespaces.clear();
        plan.mounts.clear();
        plan.seccomp.clear();
        (plan.enter, plan.no_new_privileges) = (None, false);
    } else if joins_namespaces || !plan.namespaces.is_empty() {
        plan.is_rootless = true;
        plan.capabilities = Some(capabilities(plan.account.as_ref()));
    }
}

/// Returns whether a container requests anything that an ordinary process lacks.
fn requests_isolation(container: &ContainerInfo) -> bool {
    image_of(Some(container)).is_some()
        || !container.volumes.is_empty()
        || container.linux_info.is_some()
        || container.network_infos.iter().any(|network| network.name.is_some())
}

/// Returns the capabilities that a container keeps in its user namespace. With all of them, it could undo its mounts.
pub(super) fn capabilities(account: Option<&Account>) -> Capabilities {
    let mut bounding = default_capability_numbers();
    // In a user namespace, it cannot create devices.
    bounding.push(Capability::CAP_MKNOD.index());
    let is_root = account.is_some_and(|account| account.uid == 0);
    Capabilities { effective: if is_root { bounding.clone() } else { Vec::new() }, bounding }
}
