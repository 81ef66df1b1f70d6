//! The features that an agent reports to its master.

use mesos_discovery::{AgentFeatures, Feature};

use super::expand_alias;
use crate::network::slirp;

/// Returns the features of an `--isolation` in which `auto` has been resolved. Blocks.
pub fn of(isolation: &str) -> AgentFeatures {
    let has = |name: &str| isolation.split(',').flat_map(expand_alias).any(|it| it == name);
    let features = [
        (Feature::Bridge, has("network/cni") || has(slirp::NAME) && slirp::is_available()),
        (Feature::Images, has("docker/runtime")),
        (Feature::Mounts, has("filesystem/linux")),
        (Feature::FileMounts, has("volume/secret")),
        (Feature::CpuLimits, has("cgroups/cpu") || has("cgroups/all")),
        (Feature::MemoryLimits, has("cgroups/mem") || has("cgroups/all")),
        (Feature::Rlimits, has("posix/rlimits")),
        (Feature::SharedMemory, has("namespaces/ipc")),
    ];
    AgentFeatures { missing: features.into_iter().filter(|(_, works)| !works).map(|(it, _)| it).collect() }
}
