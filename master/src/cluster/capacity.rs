//! Reports the cluster's capacity to the schedulers that this master hosts. See [`mesos_capacity`].

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mesos_api::attributes::AttributesDisplay;
use mesos_api::problems::reported_workloads;
use mesos_api::resources::{Name, Quantities, Resources};
use mesos_api::v1::{AgentInfo, DomainInfo, FrameworkId};
use mesos_capacity::{
    AgentCapacity, Availability, Capacity, CapacityRequest, RoleCapacity, amounts, maintenance_window,
};

use crate::cluster::Cluster;
use crate::cluster::records::agent::Agent;

/// How long an unreachable agent of unknown size is expected to return.
const UNKNOWN_AGENT_TIMEOUT: Duration = Duration::from_secs(3600);

/// Returns the scalars that jobs can use. They use neither revocable resources, nor volumes or dedicated disks.
pub(super) fn usable(resources: &Resources) -> Quantities {
    resources.filter(|it| !it.is_revocable() && it.disk().is_none()).scalar_quantities()
}

/// Describes an agent as down and empty.
fn describe(info: &AgentInfo, total: &Resources) -> AgentCapacity {
    let domain = info.domain.as_ref().and_then(|it| it.fault_domain.as_ref());
    AgentCapacity {
        host: info.hostname.clone(),
        attributes: AttributesDisplay(&info.attributes).to_string(),
        domain: domain.map(|it| (it.region.name.clone(), it.zone.name.clone())),
        availability: Availability::Down,
        total: amounts(&usable(total)),
        ..AgentCapacity::default()
    }
}

impl Cluster {
    /// Handles a request from this master's own node, once it is [answered](Self::capacity).
    pub(crate) fn capacity_requested(&mut self, request: CapacityRequest) {
        let framework_id = FrameworkId::from(request.framework_id.as_str());
        self.hosted.insert(framework_id.clone());
        if request.is_from_queue {
            self.set_claim(&framework_id, request);
            self.enforce_room();
        }
    }

    /// Returns whether the allocator would not offer the agent to the batch queue.
    pub(super) fn is_withheld(&self, agent: &Agent) -> bool {
        let region =
            |domain: &Option<DomainInfo>| Some(domain.as_ref()?.fault_domain.as_ref()?.region.name.clone());
        let is_remote =
            region(&agent.info.domain).zip(region(&self.info.domain)).is_some_and(|(its, own)| its != own);
        is_remote || self.whitelist.as_ref().is_some_and(|hosts| !hosts.contains(&agent.info.hostname))
    }

    pub(crate) fn capacity(&self, request: &CapacityRequest, cluster_name: String) -> Capacity {
        let framework_id = FrameworkId::from(request.framework_id.as_str());
        let queue = request.is_from_queue.then_some(&framework_id);
        let registered = self.agents.registered().values();
        let mut agents: BTreeMap<_, _> =
            registered.map(|it| (it.id.to_string(), self.agent_capacity(it, queue))).collect();
        let absent = |info: &AgentInfo| describe(info, &Resources::from_checked(&info.resources));
        agents.extend(self.agents.recovered().iter().map(|(id, info)| (id.to_string(), absent(info))));
        // A machine that has returned with a new agent ID counts once.
        let hosts: BTreeSet<String> = agents.values().map(|it| it.host.clone()).collect();
        let lost = self.agents.lost().iter().filter(|(_, it)| !hosts.contains(&it.info.hostname));
        agents.extend(lost.map(|(id, it)| (id.to_string(), absent(&it.info))));
        Capacity {
            cluster_name,
            agent_timeout: self.config.total_ping_timeout,
            agents,
            has_unknown_agents: self.agents.unreachable().iter().any(|(id, since)| {
                !self.agents.lost().contains_key(id)
                    && self.wall_time.saturating_since(*since) < UNKNOWN_AGENT_TIMEOUT
            }),
            roles: self.role_capacities(queue),
        }
    }

    fn agent_capacity(&self, agent: &Agent, queue: Option<&FrameworkId>) -> AgentCapacity {
        let (mut services, mut others, mut reserved) =
            (Quantities::new(), Quantities::new(), agent.total.reserved());
        for (id, used) in agent.used.iter().filter(|(id, _)| Some(*id) != queue) {
            let workloads = self.frameworks.get(id).and_then(|it| reported_workloads(&it.info));
            let sum = if workloads == Some("services") { &mut services } else { &mut others };
            *sum += &usable(used);
            reserved -= &used.reserved().unallocated();
        }
        let availability = if agent.is_absent() || self.agents.admin_state(&agent.id).drain.is_some() {
            Availability::Down
        } else if agent.active {
            Availability::Active
        } else {
            Availability::Inactive
        };
        let preemptible = match queue {
            Some(_) => Vec::new(),
            None => self.preemptible_tasks(agent).into_iter().map(|(_, held)| held).collect(),
        };
        let claim = self.claim.get(self.now);
        AgentCapacity {
            availability,
            maintenance: agent.unavailability.map(maintenance_window),
            services: amounts(&services),
            others: amounts(&others),
            sharing: self.firm_shares(agent, |task| Some(&task.framework_id) != queue),
            preemptible,
            gpu_mib: agent.features.as_ref().and_then(|features| features.gpu_mib),
            claimed: claim
                .and_then(|(_, request)| request.claim.get(agent.id.as_str()))
                .cloned()
                .unwrap_or_default(),
            is_withheld: self.is_withheld(agent),
            reserved: reserved
                .reservations()
                .into_iter()
                .map(|(role, it)| (role, amounts(&usable(&it))))
                .collect(),
            is_contested: self.contested_agents().contains(&agent.id),
            ..describe(&agent.info, &agent.total)
        }
    }

    fn role_capacities(&self, queue: Option<&FrameworkId>) -> BTreeMap<String, RoleCapacity> {
        let mut used: BTreeMap<String, Quantities> = BTreeMap::new();
        let others =
            self.agents.registered().values().flat_map(|it| &it.used).filter(|(id, _)| Some(*id) != queue);
        for (role, resources) in others.flat_map(|(_, it)| it.allocations()) {
            *used.entry(role).or_default() += &usable(&resources);
        }
        for agent in self.agents.registered().values() {
            for (role, unreserved) in self.rest_of_stack_gpus(agent) {
                used.entry(role).or_default().increase(&Name::GPUS, unreserved);
            }
        }
        let mut roles: BTreeMap<String, RoleCapacity> = BTreeMap::new();
        for (role, used) in used {
            roles.entry(role).or_default().used = amounts(&used);
        }
        for (role, quota) in self.policy.quotas().unwrap_or_default() {
            let role = roles.entry(role).or_default();
            role.guarantees = amounts(&quota.guarantees);
            role.limits =
                quota.limits.iter().map(|(name, limit)| (name.to_string(), limit.to_f64())).collect();
        }
        for (role, priority) in self.priorities() {
            roles.entry(role).or_default().priority = priority;
        }
        for weight in self.policy.weights().unwrap_or_default() {
            roles.entry(weight.role().to_owned()).or_default().weight = Some(weight.weight);
        }
        roles
    }
}
