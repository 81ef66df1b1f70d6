//! Takes the GPUs that an agent reports as broken out of its resources, and puts them back once they work.

use mesos_api::resources::{Entry, Name, Resources, Scalar};
use mesos_api::v1::AgentId;

use crate::cluster::Cluster;
use crate::cluster::effect::AllocatorCall;

impl Cluster {
    pub(super) fn withdraw_gpus(&mut self, id: &AgentId, n_broken: u32) {
        let Some(agent) = self.agents.get(id) else { return };
        let is_gpus = |entry: &Entry| *entry.name() == Name::GPUS && !entry.is_revocable();
        // A dynamic reservation is checkpointed from the total, so it has to stay there.
        let mut total = agent.total.filter(|entry| !is_gpus(entry) || entry.is_dynamically_reserved());
        let reserved: Resources = total.filter(is_gpus).into_iter().map(Entry::before_operations).collect();
        let configured = Resources::from_checked(&agent.info.resources).filter(is_gpus) - &reserved;
        let mut working = configured.gpus() - Scalar::from_units(n_broken.into());
        for mut entry in configured {
            if entry.shrink(working) {
                working -= entry.scalar().unwrap_or_default();
                total.push(entry);
            }
        }
        if total.gpus() == agent.total.gpus() {
            return;
        }
        tracing::warn!(agent = %id, n_broken, "the number of working GPUs has changed");
        let (info, capabilities) = (agent.info.clone(), agent.capability_list.clone());
        self.rescind_offers_of_agent(id);
        self.agents.set_resources(id, total.clone(), None);
        self.allocator(AllocatorCall::UpdateAgent { id: id.clone(), info, total, capabilities });
    }
}
