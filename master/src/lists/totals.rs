//! The total resources of the cluster.

use crate::Snapshot;

pub(crate) const RESOURCES: [&str; 4] = ["cpus", "mem", "disk", "gpus"];

/// The total resources of all registered agents, in the order of [`RESOURCES`].
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Totals([f64; 4]);

impl Totals {
    pub(crate) fn of(snapshot: &Snapshot) -> Totals {
        Totals(snapshot.sums.total.map(|[plain, revocable]| (plain + revocable) as f64 / 1e3))
    }

    pub(crate) fn amounts(&self) -> [(&'static str, f64); 4] {
        std::array::from_fn(|n| (RESOURCES[n], self.0[n]))
    }
}
