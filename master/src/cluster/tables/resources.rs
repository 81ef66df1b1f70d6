//! Resource accounting: charges agent resources to frameworks and recovers them.

use std::sync::Arc;

use mesos_api::resources::Resources;
use mesos_api::v1::{AgentId, ExecutorInfo, Filters, FrameworkId};

use crate::cluster::Cluster;
use crate::cluster::agents::{Agent, AgentTotals};
use crate::cluster::effect::AllocatorCall;
use crate::cluster::frameworks::Framework;

impl Cluster {
    pub(crate) fn add_executor(
        &mut self,
        framework_id: &FrameworkId,
        agent_id: &AgentId,
        executor: ExecutorInfo,
    ) {
        if let (Some(framework), Some((agent, sums))) =
            (self.frameworks.get_mut(framework_id), self.agents.with_sums(agent_id))
        {
            attach_executor(framework, agent, sums, executor);
        }
    }

    pub(crate) fn remove_executor(
        &mut self,
        framework_id: &FrameworkId,
        agent_id: &AgentId,
        executor_id: &mesos_api::v1::ExecutorId,
    ) -> bool {
        if let Some(agent) = self.agents.get_mut(agent_id)
            && let Some(executors) = agent.executors.get_mut(framework_id)
        {
            executors.remove(executor_id);
            if executors.is_empty() {
                agent.executors.remove(framework_id);
            }
        }
        let Some(framework) = self.frameworks.get_mut(framework_id) else { return false };
        let Some(executor) = framework.executors.remove(&(agent_id.clone(), executor_id.clone())) else {
            return false;
        };
        self.release(framework_id, agent_id, &Resources::from_checked(&executor.resources));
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

    /// Releases resources that a framework used on an agent, and returns them to the allocator.
    pub(crate) fn release(&mut self, framework_id: &FrameworkId, agent_id: &AgentId, resources: &Resources) {
        if resources.is_empty() {
            return;
        }
        if let Some(framework) = self.frameworks.get_mut(framework_id)
            && let Some(used) = framework.used.get_mut(agent_id)
        {
            *used -= resources;
            if used.is_empty() {
                framework.used.remove(agent_id);
            }
        }
        if let Some((agent, sums)) = self.agents.with_sums(agent_id) {
            sums.change_used(agent, framework_id, |used| *used -= resources);
        }
        self.allocator(AllocatorCall::Recover {
            framework_id: framework_id.clone(),
            agent_id: agent_id.clone(),
            resources: resources.clone(),
            filters: None,
            allocated: true,
        });
    }
}

pub(crate) fn attach_executor(
    framework: &mut Framework,
    agent: &mut Agent,
    sums: &mut AgentTotals,
    executor: ExecutorInfo,
) {
    let resources = Resources::from_checked(&executor.resources);
    let executor_id = executor.executor_id.clone();
    let executor = Arc::new(executor);
    framework.executors.insert((agent.id.clone(), executor_id.clone()), executor.clone());
    agent.executors.entry(framework.id.clone()).or_default().insert(executor_id, executor);
    charge(framework, agent, sums, &resources);
}

/// Counts resources of an agent as used by a framework, until [`Cluster::release`].
pub(crate) fn charge(
    framework: &mut Framework,
    agent: &mut Agent,
    sums: &mut AgentTotals,
    resources: &Resources,
) {
    if resources.is_empty() {
        return;
    }
    *framework.used.entry(agent.id.clone()).or_default() += resources;
    sums.change_used(agent, &framework.id, |used| *used += resources);
}
