//! The GPUs of one node over time. A [profile](super::profile) has only their sum, in which two free halves look like a free GPU.

use std::ops::Range;

use mesos_api::Timestamp;
use mesos_api::resources::{Name, Scalar};
use mesos_capacity::Load;

/// The firm tasks and the bookings that have GPUs of a node, each with its period.
#[derive(Default)]
pub(super) struct GpuHolders(Vec<(Range<Timestamp>, Load)>);

impl GpuHolders {
    pub(super) fn add(&mut self, period: Range<Timestamp>, load: &Load) {
        if !load.resources.get(&Name::GPUS).is_zero() {
            self.0.push((period, load.clone()));
        }
    }

    pub(super) fn has_shares(&self) -> bool {
        self.0.iter().any(|(_, load)| !load.shares.is_empty())
    }

    /// Returns the most whole GPUs, and the most of each shared GPU, that are held at any time of `period`.
    pub(super) fn peak(&self, period: &Range<Timestamp>) -> Load {
        let later_starts = self.0.iter().map(|(held, _)| held.start).filter(|start| period.contains(start));
        let (mut peak, mut whole) = (Load::default(), Scalar::ZERO);
        for time in later_starts.chain([period.start]) {
            let holders = self.0.iter().filter(|(held, _)| held.contains(&time));
            let load = holders.fold(Load::default(), |sum, (_, load)| sum + load);
            whole = whole.max(load.whole_gpus());
            for (gpu, sum) in load.shares {
                let most = peak.shares.entry(gpu).or_default();
                *most = sum.max(*most);
            }
        }
        peak.resources.set(Name::GPUS, whole + peak.shares.values().copied().sum());
        peak
    }
}
