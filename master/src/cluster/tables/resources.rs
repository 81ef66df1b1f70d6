//! Resource accounting: charges agent resources to frameworks and recovers them.

use std::sync::Arc;

use mesos_api::resources::Resources;
use mesos_api::v1::{AgentId, ExecutorInfo, Filters, FrameworkId};

use crate::cluster::Cluster;
use crate::cluster::effect::AllocatorCall;

impl Cluster {
    pub(crate) fn add_executor(
        &mut self,
        framework_id: &FrameworkId,
        agent_id: &AgentId,
        executor: ExecutorInfo,
    ) {
        let resources = Resources::from_checked(&executor.resources);
        let executor = Arc::new(executor);
        if self.agents.get(agent_id).is_some()
            && self.frameworks.add_executor(framework_id, agent_id, &executor, &resources)
        {
            self.agents.add_executor(agent_id, framework_id, executor, &resources);
        }
    }

    pub(crate) fn remove_executor(
        &mut self,
        framework_id: &FrameworkId,
        agent_id: &AgentId,
        executor_id: &mesos_api::v1::ExecutorId,
    ) -> bool {
        self.agents.remove_executor(agent_id, framework_id, executor_id);
        let Some(resources) = self.frameworks.remove_executor(framework_id, agent_id, executor_id) else {
            return false;
        };
        self.release(framework_id, agent_id, &resources);
        true
    }

    /// Returns offered resources to the allocator.
    pub(crate) fn recover_offered(
        &mut self,
        framework_id: &FrameworkId,
        agent_id: &AgentId,
        resources: Resources,
        filters: Option<Filters>,
    ) {
        if resources.is_empty() {
            return;
        }
        let (framework_id, agent_id) = (framework_id.clone(), agent_id.clone());
        self.allocator(AllocatorCall::Recover {
            framework_id,
            agent_id,
            resources,
            filters,
            allocated: false,
        });
    }

    /// Frees resources that the table of frameworks no longer charges, on their agent and in the allocator.
    pub(super) fn release(&mut self, framework_id: &FrameworkId, agent_id: &AgentId, resources: &Resources) {
        if resources.is_empty() {
            return;
        }
        self.agents.release(agent_id, framework_id, resources);
        self.allocator(AllocatorCall::Recover {
            framework_id: framework_id.clone(),
            agent_id: agent_id.clone(),
            resources: resources.clone(),
            filters: None,
            allocated: true,
        });
    }
}
