//! What tasks hold of one agent.

use std::collections::BTreeMap;
use std::ops::{Add, AddAssign, SubAssign};

use mesos_api::gpus::{ONE_GPU, SharedGpu};
use mesos_api::resources::{Name, Quantities, Scalar};
use serde::{Deserialize, Serialize};

use crate::{Amounts, amounts, quantities};

/// The scalar resources of one or more tasks on an agent, and which GPUs they share.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(from = "LoadMessage", into = "LoadMessage")]
pub struct Load {
    /// Its `gpus` include the shares.
    pub resources: Quantities,
    /// The sum of the shares on each GPU.
    pub shares: BTreeMap<SharedGpu, Scalar>,
}

#[derive(Serialize, Deserialize)]
struct LoadMessage(Amounts, Vec<(SharedGpu, u64)>);

impl Load {
    /// Returns the load of one task. With a `shared_gpu`, its `gpus` are a share of that GPU.
    pub fn of_task(resources: Quantities, shared_gpu: Option<SharedGpu>) -> Load {
        let share = resources.get(&Name::GPUS);
        Load { resources, shares: shared_gpu.map(|gpu| (gpu, share)).into_iter().collect() }
    }

    /// Returns the GPUs that one task has to itself.
    pub fn whole_gpus(&self) -> Scalar {
        self.resources.get(&Name::GPUS) - self.shares.values().copied().sum()
    }

    /// Returns the GPUs that are in use, wholly or in part.
    fn devices(&self) -> Scalar {
        self.whole_gpus() + Scalar::from_units(self.shares.len() as u64)
    }

    /// Returns the GPUs among `total` that no task uses.
    pub fn unused_gpus(&self, total: &Quantities) -> Scalar {
        total.get(&Name::GPUS) - self.devices()
    }

    /// Returns by how much the load exceeds `total`. A shared GPU counts as a whole one, and may itself be overfull.
    pub fn excess(&self, total: &Quantities) -> Quantities {
        let overfull: Scalar = self.shares.values().map(|sum| *sum - ONE_GPU).sum();
        let mut excess = self.resources.clone() - total;
        excess.set(Name::GPUS, self.devices() - total.get(&Name::GPUS) + overfull);
        excess
    }

    /// Returns the resources of which `wanted` would not get enough beside this load.
    pub fn shortage(&self, wanted: &Load, total: &Quantities) -> Quantities {
        let excess = (self.clone() + wanted).excess(total);
        excess.iter().filter(|(name, _)| !wanted.resources.get(name).is_zero()).collect()
    }

    /// Returns whether `wanted` fits beside this load.
    pub fn has_room(&self, wanted: &Load, total: &Quantities) -> bool {
        self.shortage(wanted, total).is_empty()
    }
}

impl AddAssign<&Load> for Load {
    fn add_assign(&mut self, other: &Load) {
        self.resources += &other.resources;
        for (gpu, share) in &other.shares {
            *self.shares.entry(gpu.clone()).or_default() += *share;
        }
    }
}

impl Add<&Load> for Load {
    type Output = Load;

    fn add(mut self, other: &Load) -> Load {
        self += other;
        self
    }
}

impl SubAssign<&Load> for Load {
    fn sub_assign(&mut self, other: &Load) {
        self.resources -= &other.resources;
        for (gpu, share) in &other.shares {
            if let Some(sum) = self.shares.get_mut(gpu) {
                *sum -= *share;
            }
        }
        self.shares.retain(|_, sum| !sum.is_zero());
    }
}

impl From<LoadMessage> for Load {
    fn from(LoadMessage(resources, shares): LoadMessage) -> Load {
        let shares = shares.into_iter().map(|(gpu, share)| (gpu, Scalar::from_thousandths(share)));
        Load { resources: quantities(&resources), shares: shares.collect() }
    }
}

impl From<Load> for LoadMessage {
    fn from(Load { resources, shares }: Load) -> LoadMessage {
        let shares = shares.into_iter().map(|(gpu, share)| (gpu, share.thousandths()));
        LoadMessage(amounts(&resources), shares.collect())
    }
}
