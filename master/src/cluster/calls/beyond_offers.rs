//! What the schedulers that this master hosts may launch beyond their offers, and the checks that offers cannot make.
//!
//! They plan on a [capacity](mesos_capacity::Capacity) that may be a second old. So the master checks each such launch, and drops it
//! like a launch on a rescinded offer. The allocator is told of all resources that are taken this way.

use mesos_api::preemptible::Preemptible;
use mesos_api::resources::{Entry, Name, ResourceError, Resources, Scalar, Value, require_whole_gpus};
use mesos_api::roles::top_level;
use mesos_api::v1::offer::{Operation, operation};
use mesos_api::v1::task_status::Reason;
use mesos_api::v1::{AgentId, FrameworkId, Resource, TaskInfo};
use mesos_capacity::Load;

use crate::cluster::Cluster;
use crate::cluster::effect::AllocatorCall;
use crate::cluster::occupancy::load_of_task;
use crate::cluster::records::agent::Agent;
use crate::cluster::reservations::AcceptedResources;

/// Returns the resources of a task and of its executor.
fn messages_of(task: &TaskInfo) -> impl Iterator<Item = &Resource> {
    task.resources.iter().chain(task.executor.iter().flat_map(|executor| &executor.resources))
}

fn load_of(task: &TaskInfo) -> Load {
    load_of_task(&Resources::from_checked(&task.resources), || task.labels.clone())
}

impl Cluster {
    /// Handles an ACCEPT without offers: launches [preemptible](mesos_api::preemptible) tasks on what is idle.
    pub(super) fn launch_on_idle(&mut self, framework_id: &FrameworkId, operations: Vec<Operation>) {
        let launches = operations.into_iter().filter_map(|operation| operation.launch);
        for task in launches.flat_map(|launch| launch.task_infos) {
            let (agent_id, resources) = (task.agent_id.clone(), Resources::from_checked(messages_of(&task)));
            let role = resources.allocation_role().unwrap_or_default().to_owned();
            let is_subscribed =
                self.frameworks.get(framework_id).is_some_and(|framework| framework.roles().contains(&role));
            let is_idle = self.agents.get(&agent_id).is_some_and(|agent| self.is_idle_for(agent, &task));
            let operations = vec![Operation {
                r#type: Some(operation::Type::Launch.into()),
                launch: Some(operation::Launch { task_infos: vec![task] }),
                ..Operation::default()
            }];
            if is_subscribed && is_idle && resources.non_revocable().is_empty() {
                self.lend(framework_id, &agent_id, resources.clone());
                self.apply_operations(framework_id, agent_id, role, operations, resources, None);
            } else {
                let why = "The resources are no longer idle";
                self.reject_all(framework_id, operations, Some(&agent_id), Reason::InvalidOffers, why);
            }
        }
    }

    fn is_idle_for(&self, agent: &Agent, task: &TaskInfo) -> bool {
        agent.active
            && !self.is_withheld(agent)
            && Preemptible::of_labels(task.labels.as_ref()).is_some()
            && self.occupancy(agent).load().has_room(&load_of(task), &agent.capacity())
    }

    /// Adds the CPUs that a hosted scheduler's task needs beyond its offer. The scheduler of services asks for that when an instance
    /// replaces another. The allocator then has no CPUs of this agent to offer until they are repaid.
    ///
    /// Returns false if the task lacks CPUs and cannot have them.
    pub(super) fn overcommit_cpus(
        &mut self,
        framework_id: &FrameworkId,
        agent_id: &AgentId,
        role: &str,
        task: &TaskInfo,
        accepted: &mut AcceptedResources,
    ) -> bool {
        let cpus = |resources: &Resources| resources.unreserved().non_revocable().cpus();
        if !self.hosted.contains(framework_id) {
            return true;
        }
        let needed = cpus(&Resources::from_checked(messages_of(task)));
        let missing = needed - cpus(&accepted.remaining);
        if missing.is_zero() {
            return true;
        }
        let Some(agent) = self.agents.get(agent_id) else { return false };
        // Other tasks end sooner or later. What the scheduler itself holds would never be repaid.
        let own = agent.used.get(framework_id).map(cpus).unwrap_or_default();
        let team = top_level(role);
        let limit = self.quota_of(team).and_then(|quota| quota.limits.get(&Name::CPUS));
        let left_to_team = limit.map(|limit| limit - self.consumed(team).get(&Name::CPUS));
        if own + needed > cpus(&agent.total) || left_to_team.is_some_and(|left| needed > left) {
            return false;
        }
        if let Some(left) = left_to_team {
            self.rescind_cpus_beyond(team, left - needed);
        }
        let lent = Resources::from_iter([Entry::new(Name::CPUS, Value::Scalar(missing)).allocated(role)]);
        accepted.all += &lent;
        accepted.remaining += &lent;
        self.lend(framework_id, agent_id, lent);
        true
    }

    /// Rescinds offers until those of `team` have at most `left` CPUs. The allocator has made them before it knew of a loan.
    fn rescind_cpus_beyond(&mut self, team: &str, mut left: Scalar) {
        let offers = self
            .agents
            .registered()
            .values()
            .flat_map(|agent| &agent.offers)
            .filter_map(|id| self.offers.get(id));
        let mut excessive = Vec::new();
        for offer in offers.filter(|offer| offer.resources.allocation_role().map(top_level) == Some(team)) {
            let cpus = offer.resources.unreserved().non_revocable().cpus();
            if cpus > left {
                excessive.push(offer.id().clone());
            } else {
                left -= cpus;
            }
        }
        for id in &excessive {
            self.rescind_offer(id);
        }
    }

    fn lend(&mut self, framework_id: &FrameworkId, agent_id: &AgentId, resources: Resources) {
        let (framework_id, agent_id) = (framework_id.clone(), agent_id.clone());
        self.allocator(AllocatorCall::Lend { framework_id, agent_id, resources });
    }

    /// Keeps other frameworks to Apache's API: refuses a share of a GPU, and makes sure that the task is not preemptible.
    pub(super) fn restrict_unless_hosted(
        &self,
        framework_id: &FrameworkId,
        task: &mut TaskInfo,
    ) -> Result<(), ResourceError> {
        if self.hosted.contains(framework_id) {
            return Ok(());
        }
        if let Some(labels) = &mut task.labels {
            labels.labels.retain(|label| label.key != Preemptible::LABEL_KEY);
        }
        messages_of(task).try_for_each(require_whole_gpus)
    }

    /// Returns whether the GPUs of firm tasks fit beside the shared ones. An offer has only their sum.
    pub(super) fn has_gpus_for(&self, agent: &Agent, tasks: &[TaskInfo]) -> bool {
        let is_firm_gpus = |resource: &Resource| resource.name == "gpus" && resource.revocable.is_none();
        let with_gpus = tasks.iter().filter(|task| task.resources.iter().any(is_firm_gpus));
        let wanted = with_gpus.fold(Load::default(), |sum, task| sum + &load_of(task));
        if wanted.resources.is_empty() {
            return true;
        }
        let names_its_gpu = wanted.whole_gpus().is_whole();
        names_its_gpu && self.firm_load(agent).shortage(&wanted, &agent.capacity()).get(&Name::GPUS).is_zero()
    }
}
