//! Samples the resource usage of running containers.

use std::sync::Arc;

use libprocess::{Context, Future, Process};
use mesos_api::v1::Resource;
use mesos_process_tree::Stat;
use mesos_supervisor::Client;

use crate::host::machine::{scalar_amount, whole_machine};
use crate::isolators::Isolation;
use crate::isolators::Usage;
use crate::plan::ResourceLimits;

/// The number of threads that share the containers of one request. Waking a thread per container would take
/// longer than measuring it.
const THREADS: usize = 8;

/// The inputs for sampling one container's usage.
#[derive(Clone)]
pub(super) struct Measurement {
    isolation: Arc<Isolation>,
    cpus: f64,
    /// In megabytes.
    mem: f64,
    limits: ResourceLimits,
}

impl Measurement {
    pub(super) fn new(
        isolation: Arc<Isolation>,
        resources: &[Resource],
        limits: ResourceLimits,
    ) -> Measurement {
        Measurement {
            isolation,
            cpus: scalar_amount(resources, "cpus"),
            mem: scalar_amount(resources, "mem"),
            limits,
        }
    }

    /// Samples the usage, or returns `None` if the container is terminating. Blocks.
    fn take(self, supervisor: &Client, timestamp: f64) -> Option<Usage> {
        // The sample would wait for the cleanup, which can hang in a CNI plugin.
        if self.isolation.is_killed() {
            return None;
        }
        let processes = self
            .isolation
            .counts_processes()
            .then(|| supervisor.processes(&self.isolation.container.to_string()));
        let stats: Vec<Stat> = processes.into_iter().flatten().filter_map(Stat::of).collect();
        // An infinite limit is reported as the host's capacity.
        let most = |limit: f64, name| if limit.is_finite() { Some(limit) } else { whole_machine(name) };
        let bytes = |megabytes: f64| (megabytes * 1024.0 * 1024.0) as u64;
        let mut usage = Usage::default();
        let statistics = &mut usage.statistics;
        statistics.timestamp = timestamp;
        statistics.cpus_soft_limit = Some(self.cpus);
        statistics.mem_soft_limit_bytes = Some(bytes(self.mem));
        statistics.cpus_limit = most(self.limits.cpus.unwrap_or(self.cpus), "cpus");
        statistics.mem_limit_bytes = most(self.limits.mem.unwrap_or(self.mem), "mem").map(bytes);
        self.isolation.measure(&stats, &mut usage);
        Some(usage)
    }
}

/// Samples all containers and returns their usage in the same order.
pub(super) fn take_all<P: Process>(
    all: Vec<Option<Measurement>>,
    supervisor: &Arc<Client>,
    ctx: &mut Context<P>,
) -> Future<Vec<Option<Usage>>> {
    let (now, size) = (ctx.wall_time().as_secs_f64(), all.len().div_ceil(THREADS));
    let (mut left, mut parts) = (all.into_iter().peekable(), Vec::new());
    while left.peek().is_some() {
        let part: Vec<_> = left.by_ref().take(size).collect();
        let (n, supervisor) = (part.len(), supervisor.clone());
        let taken = ctx.try_blocking(move || part.into_iter().map(|it| it?.take(&supervisor, now)).collect());
        parts.push(taken.outcome().map(move |taken| taken.unwrap_or_else(|_| vec![None; n])));
    }
    Future::all(parts).map(|parts| parts.into_iter().flatten().collect())
}
