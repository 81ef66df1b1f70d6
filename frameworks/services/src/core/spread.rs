//! Spreads the instances of a service over agents: ranks agents for a launch, and instances for a stop.

use std::collections::{BTreeMap, BinaryHeap};

use super::ids::InstanceId;
use super::{Instance, ManagedService, Timestamp};
use crate::spec::ScaleDown;

/// How well an agent suits the next instance. The lowest rank wins, and fields compare in order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    /// Whether the agent lacks the CPUs: by the master's report, or because its offer has been tried without overcommitting.
    pub(super) overcommits: bool,
    /// Whether the agent has GPUs that the service does not need.
    pub(super) wastes_gpus: bool,
    /// The instances with the same template, which remain after an upgrade.
    pub(super) n_peers: usize,
    /// See [`Sharers::is_second_choice`](mesos_api::gpus::Sharers::is_second_choice).
    pub(super) is_second_choice_of_gpu: bool,
    /// See [`Occupancy::lost_work`](mesos_capacity::Occupancy::lost_work).
    pub(super) lost_work: u64,
    pub(super) n_instances: usize,
}

impl Rank {
    /// Returns whether an agent that has made no offer yet may be worth a wait.
    pub(super) fn may_be_beaten(self) -> bool {
        self.wastes_gpus || self.n_peers > 0
    }

    pub(super) fn after_launch(self) -> Rank {
        Rank { n_peers: self.n_peers + 1, n_instances: self.n_instances + 1, ..self }
    }
}

/// The number of stable instances and of all instances in each group. A group is a field of agents and its value.
struct Crowding<'a> {
    /// The fields of `GROUP_BY` constraints.
    fields: Vec<&'a str>,
    counts: BTreeMap<(usize, &'a str), (usize, usize)>,
}

impl<'a> Crowding<'a> {
    fn new(managed: &'a ManagedService) -> Crowding<'a> {
        let grouping =
            managed.target_spec().template.constraints.iter().filter(|it| it.operator == "GROUP_BY");
        let mut crowding =
            Crowding { fields: grouping.map(|it| it.field_name.as_str()).collect(), counts: BTreeMap::new() };
        for instance in managed.placed_instances() {
            for group in crowding.groups(instance) {
                let (n_stable, n) = crowding.counts.entry(group).or_default();
                *n_stable += usize::from(instance.is_stable());
                *n += 1;
            }
        }
        crowding
    }

    /// The instance's groups, the most significant first. The last group is its agent.
    fn groups(&self, instance: &'a Instance) -> Vec<(usize, &'a str)> {
        let values = self.fields.iter().map(|field| instance.fields.get(*field).map_or("", String::as_str));
        values.chain([instance.agent_id.as_str()]).enumerate().collect()
    }

    fn around(&self, instance: &'a Instance) -> Vec<(usize, usize)> {
        self.groups(instance)
            .iter()
            .map(|group| self.counts.get(group).copied().unwrap_or_default())
            .collect()
    }

    fn remove(&mut self, instance: &'a Instance) {
        for group in self.groups(instance) {
            self.counts.entry(group).and_modify(|(n_stable, n)| {
                *n_stable -= usize::from(instance.is_stable());
                *n -= 1;
            });
        }
    }
}

impl ManagedService {
    /// The instances that are launched and not being stopped.
    pub(super) fn placed_instances(&self) -> impl Iterator<Item = &Instance> {
        self.instances.values().filter(|it| !it.is_being_killed() && !it.is_waiting())
    }

    /// Ranks the agents that have instances, by agent ID, for an instance of `template_id`.
    pub(super) fn ranks(&self, template_id: Timestamp) -> BTreeMap<&str, Rank> {
        let mut ranks: BTreeMap<&str, Rank> = BTreeMap::new();
        for instance in self.placed_instances() {
            let rank = ranks.entry(&instance.agent_id).or_default();
            rank.n_peers += usize::from(instance.template_id == template_id);
            rank.n_instances += 1;
        }
        ranks
    }

    /// Selects up to `n` instances that satisfy `may`, in kill order: unhealthy first, then from the most crowded
    /// `GROUP_BY` group and agent, then by `killSelection`.
    pub(crate) fn select(&self, n: usize, may: impl Fn(&Instance) -> bool) -> Vec<InstanceId> {
        if n == 0 {
            return Vec::new();
        }
        let mut candidates: Vec<_> = self.placed_instances().filter(|it| may(it)).collect();
        if candidates.len() <= n {
            return candidates.into_iter().map(|it| it.id.clone()).collect();
        }
        let is_youngest_first = self.target_spec().scale_down == ScaleDown::YoungestFirst;
        candidates.sort_by_key(|it| {
            let age = [it.sequence, it.staged_at.0].map(|n| if is_youngest_first { n } else { u64::MAX - n });
            (!it.is_healthy(), age)
        });
        // Indices into `candidates`. The last index of each agent is its next victim.
        let mut by_agent: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
        for (index, instance) in candidates.iter().enumerate() {
            by_agent.entry(&instance.agent_id).or_default().push(index);
        }
        let mut crowding = Crowding::new(self);
        let weakness = |index: usize| {
            let instance = candidates[index];
            (!instance.is_healthy(), self.coverage.excludes(&instance.agent_id))
        };
        let victims = by_agent.values_mut().filter_map(Vec::pop);
        let mut victims: BinaryHeap<_> =
            victims.map(|it| (weakness(it), crowding.around(candidates[it]), it)).collect();
        let mut selected = Vec::new();
        while selected.len() < n
            && let Some((_, counts, index)) = victims.pop()
        {
            let instance = candidates[index];
            // The counts are stale if another agent of the same group has lost an instance.
            let next = if counts == crowding.around(instance) {
                selected.push(instance.id.clone());
                crowding.remove(instance);
                by_agent.get_mut(instance.agent_id.as_str()).and_then(Vec::pop)
            } else {
                Some(index)
            };
            victims.extend(next.map(|it| (weakness(it), crowding.around(candidates[it]), it)));
        }
        selected
    }
}
