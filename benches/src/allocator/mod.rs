//! Workloads of the `allocator` benchmark.

pub mod cluster;
mod events;
pub mod figures;
pub mod heap;
mod quota;
mod rounds;
mod sorter;
mod tasks;

use cluster::Result;
use figures::Figures;
use mesos_allocator::sorter::SorterKind::{Drf, Random};

use crate::sized;

/// A workload, which builds a cluster, measures it and verifies the result.
pub struct Workload {
    /// The name that command-line filters match against.
    pub name: &'static str,
    /// The number of runs. The best run is reported.
    pub n_runs: usize,
    /// Runs the workload once and records its results.
    pub run: fn(&mut Figures) -> Result<()>,
}

/// All workloads, in the order in which they run.
pub const WORKLOADS: &[Workload] = &[
    Workload {
        name: "AddAndUpdateSlave/10000",
        n_runs: 5,
        run: |to| events::add_and_update(to, sized(10_000), sized(200)),
    },
    Workload {
        name: "AddAndUpdateSlave/50000",
        n_runs: 3,
        run: |to| events::add_and_update(to, sized(50_000), sized(1_000)),
    },
    Workload {
        name: "DeclineOffers/1000",
        n_runs: 3,
        run: |to| rounds::decline(to, sized(1_000), sized(200), 100),
    },
    Workload {
        name: "DeclineOffers/5000",
        n_runs: 2,
        run: |to| rounds::decline(to, sized(5_000), sized(200), 106),
    },
    Workload {
        name: "SuppressOffers",
        n_runs: 3,
        run: |to| rounds::suppress(to, sized(10_000), sized(1_000)),
    },
    Workload {
        name: "ExtremeSuppressOffers",
        n_runs: 3,
        run: |to| rounds::suppress_nearly_all(to, sized(10_000), sized(1_000)),
    },
    Workload {
        name: "AllocatorBacklog",
        n_runs: 3,
        run: |to| events::backlog(to, sized(10_000), sized(1_000)),
    },
    Workload { name: "ResourceLabels", n_runs: 3, run: |to| rounds::labels(to, sized(1_000), sized(50)) },
    Workload {
        name: "PersistentVolumes/regular",
        n_runs: 3,
        run: |to| rounds::volumes(to, sized(10_000), sized(200), rounds::Shared::No),
    },
    Workload {
        name: "PersistentVolumes/shared",
        n_runs: 2,
        run: |to| rounds::volumes(to, sized(10_000), sized(200), rounds::Shared::All),
    },
    Workload {
        name: "PersistentVolumes/mixed",
        n_runs: 2,
        run: |to| rounds::volumes(to, sized(10_000), sized(200), rounds::Shared::Half),
    },
    Workload { name: "UpdateAllocation/200", n_runs: 5, run: |to| tasks::update_allocation(to, sized(50)) },
    Workload { name: "UpdateAllocation/400", n_runs: 5, run: |to| tasks::update_allocation(to, sized(100)) },
    Workload { name: "UpdateAllocation/800", n_runs: 5, run: |to| tasks::update_allocation(to, sized(200)) },
    Workload {
        name: "LargeAndSmallQuota/drf/30",
        n_runs: 3,
        run: |to| quota::large_and_small(to, Drf, sized(25), sized(5)),
    },
    Workload {
        name: "LargeAndSmallQuota/drf/300",
        n_runs: 3,
        run: |to| quota::large_and_small(to, Drf, sized(250), sized(50)),
    },
    Workload {
        name: "LargeAndSmallQuota/drf/3000",
        n_runs: 2,
        run: |to| quota::large_and_small(to, Drf, sized(2_500), sized(500)),
    },
    Workload {
        name: "LargeAndSmallQuota/random/3000",
        n_runs: 2,
        run: |to| quota::large_and_small(to, Random, sized(2_500), sized(500)),
    },
    Workload {
        name: "NonQuotaVsQuota/drf/100",
        n_runs: 3,
        run: |to| quota::quota_or_not(to, Drf, sized(100)),
    },
    Workload {
        name: "NonQuotaVsQuota/drf/1000",
        n_runs: 3,
        run: |to| quota::quota_or_not(to, Drf, sized(1_000)),
    },
    Workload {
        name: "NonQuotaVsQuota/random/1000",
        n_runs: 3,
        run: |to| quota::quota_or_not(to, Random, sized(1_000)),
    },
    Workload { name: "MultiFrameworkAllocations", n_runs: 2, run: |to| tasks::multi_framework(to) },
    Workload { name: "Metrics", n_runs: 3, run: |to| quota::metrics(to, sized(10_000), sized(1_000)) },
    Workload { name: "Sorter/flat", n_runs: 5, run: |to| sorter::flat(to, sized(50_000), sized(1_000)) },
    Workload { name: "Sorter/hierarchy", n_runs: 3, run: |to| sorter::hierarchies(to, sized(50_000)) },
    Workload { name: "Full/20000", n_runs: 3, run: |to| rounds::full(to, sized(20_000), sized(2_000)) },
    Workload { name: "Full/50000", n_runs: 2, run: |to| rounds::full(to, sized(50_000), sized(6_000)) },
];
