//! The features that an agent reports to its master.

use std::collections::{BTreeMap, BTreeSet};

use mesos_discovery::{AgentFeatures, Defect, Feature};

use super::auto::{ISOLATORS, LeftOut};
use super::{expand_alias, gpu};
use crate::host::user_namespace::is_rootless;
use crate::network::slirp;

/// Each feature, with the isolators of which one provides it.
const PROVIDERS: [(Feature, &[&str]); 8] = [
    (Feature::Bridge, &["network/cni", slirp::NAME]),
    (Feature::Images, &["docker/runtime"]),
    (Feature::Mounts, &["filesystem/linux"]),
    (Feature::FileMounts, &["volume/secret"]),
    (Feature::CpuLimits, &["cgroups/cpu", "cgroups/all"]),
    (Feature::MemoryLimits, &["cgroups/mem", "cgroups/all"]),
    (Feature::Rlimits, &["posix/rlimits"]),
    (Feature::SharedMemory, &["namespaces/ipc"]),
];

/// Returns the features of an `--isolation` in which `auto` has been resolved, with a defect for what `auto` has left out.
pub fn of(isolation: &str, left_out: &LeftOut) -> AgentFeatures {
    let enabled: BTreeSet<&str> = isolation.split(',').flat_map(expand_alias).collect();
    let mut missing = BTreeSet::new();
    for (feature, providers) in PROVIDERS {
        if !providers.iter().any(|name| enabled.contains(name)) {
            missing.insert(feature);
        }
    }
    let mut defects = Vec::new();
    for (reason, isolators) in by_reason(left_out) {
        let mut defect = Defect::new(format!("runs tasks without {}", isolators.join(", ")), reason);
        for (feature, providers) in PROVIDERS {
            if missing.contains(&feature) && providers.iter().any(|name| isolators.contains(name)) {
                defect.disables.insert(feature);
            }
        }
        defects.push(defect);
    }
    if let Some(reason) = left_out.reason(gpu::NAME) {
        // Some GPUs may still be offered.
        defects.push(Defect::new("has a problem with its GPUs", reason));
    }
    AgentFeatures { missing, defects, ..AgentFeatures::default() }
}

/// Groups the isolators that were left out by their reason.
fn by_reason(left_out: &LeftOut) -> BTreeMap<&str, Vec<&'static str>> {
    let mut groups: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for isolator in ISOLATORS {
        // Without root, slirp4netns is the network, and it comes and goes with the PID namespace.
        let (isolator, cause) = match isolator {
            "network/cni" if is_rootless() => (slirp::NAME, "namespaces/pid"),
            _ => (isolator, isolator),
        };
        if let Some(reason) = left_out.reason(cause) {
            groups.entry(reason).or_default().push(isolator);
        }
    }
    groups
}
