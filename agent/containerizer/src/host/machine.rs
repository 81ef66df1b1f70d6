//! The resources of this machine.

use std::path::Path;

use mesos_api::v1::Resource;
use procfs::{Current, Meminfo};

use crate::plan::{ContainerConfig, ResourceLimits};

/// The detected resources of a machine. Small defaults replace unknown values.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Machine {
    /// Number of available CPUs.
    pub cpus: Option<f64>,
    /// Memory in megabytes.
    pub mem_mb: Option<f64>,
    /// The size of the file system of the work directory, in megabytes.
    pub disk_mb: Option<f64>,
    /// Number of GPUs that the agent can assign to containers.
    pub gpus: Option<usize>,
}

impl Machine {
    /// Detects the resources of this machine.
    pub fn detect(work_dir: &Path) -> Machine {
        let cpus = std::thread::available_parallelism().ok().map(|cpus| cpus.get() as f64);
        let mem_mb = Meminfo::current().ok().map(|memory| (memory.mem_total >> 20) as f64);
        let disk_mb = nix::sys::statvfs::statvfs(work_dir)
            .ok()
            .map(|stat| (stat.blocks() as f64 * stat.fragment_size() as f64 / (1024.0 * 1024.0)).floor());
        Machine { cpus, mem_mb, disk_mb, gpus: None }
    }
}

/// Returns the machine's total `cpus` or `mem`.
pub fn whole_machine(name: &str) -> Option<f64> {
    let machine = Machine::detect(Path::new("/"));
    if name == "cpus" { machine.cpus } else { machine.mem_mb }
}

/// Returns the sum of all scalar resources called `name`.
pub fn scalar_amount(resources: &[Resource], name: &str) -> f64 {
    // Not `sum`, which returns -0.0 for an empty iterator.
    resources
        .iter()
        .filter(|r| r.name == name)
        .filter_map(|r| r.scalar.as_ref())
        .fold(0.0, |sum, s| sum + s.value)
}

impl ContainerConfig {
    /// Returns the container's `oom_score_adj`. A job that has named no memory is the first to go when the host runs out,
    /// however small each of its processes is beside a neighbour's.
    pub(crate) fn oom_score(&self) -> Option<u32> {
        const FIRST_TO_GO: u32 = 1000;
        if self.is_from_queue && self.limits.mem.is_some_and(f64::is_infinite) {
            return Some(FIRST_TO_GO);
        }
        self.limits.oom_score(&self.resources)
    }
}

impl ResourceLimits {
    /// Returns the `oom_score_adj` for a container whose memory limit exceeds its request, or `None`
    /// otherwise. The score approaches 1000 as the request shrinks, so these containers are OOM-killed first
    /// when the host runs out of memory. See proc(5).
    pub(crate) fn oom_score(self, resources: &[Resource]) -> Option<u32> {
        let own = scalar_amount(resources, "mem");
        let whole = self.mem.filter(|limit| *limit > own).and_then(|_| whole_machine("mem"))?;
        Some(1000u32.saturating_sub((1000.0 * own / whole) as u32))
    }
}
