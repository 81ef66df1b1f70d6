//! The cluster summary: counts and resource usage.

use std::collections::BTreeMap;

use mesos_api::v1::TaskState;
use mesos_api::views::{ClusterUsage, ResourceUsage, Summary};

use super::ViewSnapshot;
use super::rows::{agents, is_active, machines, state_name};
use super::totals::RESOURCES;
use crate::Snapshot;

fn usage(snapshot: &Snapshot) -> ClusterUsage {
    let mut all: [ResourceUsage; 4] = Default::default();
    let mut largest = [None; 4];
    for agent in agents(snapshot).filter(|agent| !matches!(agent.state(), "unreachable" | "recovering")) {
        for (n, name) in RESOURCES.into_iter().enumerate() {
            let (total, used, offered) = (agent.total(name), agent.used(name), agent.offered(name));
            all[n].total += total;
            all[n].used += used;
            all[n].offered += offered;
            let free = agent.free(name);
            if agent.state() == "active" && free > largest[n].map_or(0.0, |(most, _)| most) {
                largest[n] = Some((free, agent));
            }
        }
    }
    for (it, largest) in all.iter_mut().zip(largest) {
        it.largest = largest.map(|(free, _)| free);
        it.on = largest.map(|(_, agent)| agent.host().to_owned());
        it.on_id = largest.map(|(_, agent)| agent.id().to_owned());
    }
    let [cpus, mem, disk, gpus] = all;
    ClusterUsage { cpus, mem, disk, gpus }
}

pub(super) fn n_unreachable_tasks(snapshot: &Snapshot) -> usize {
    snapshot.frameworks.values().map(|framework| framework.unreachable_tasks.len()).sum()
}

/// Returns the number of tasks in each state, and separately the number of active tasks on disconnected agents.
pub(super) fn task_counts(snapshot: &Snapshot) -> (BTreeMap<TaskState, usize>, usize) {
    let (mut counts, mut n_disconnected) = (snapshot.tasks.clone(), 0);
    let absent =
        snapshot.agents.values().take_while(|_| snapshot.sums.n_inactive > 0).filter(|it| it.is_absent());
    for (framework_id, task_id) in absent.flat_map(|agent| agent.tasks.iter()) {
        if let Some(task) = snapshot.frameworks.get(framework_id).and_then(|it| it.tasks.get(task_id))
            && is_active(task.state())
        {
            counts.entry(task.state()).and_modify(|n| *n = n.saturating_sub(1));
            n_disconnected += 1;
        }
    }
    (counts, n_disconnected)
}

/// The JSON body of `/views/summary`.
pub(super) fn summary(seen: &ViewSnapshot, n_problems: usize) -> Vec<u8> {
    let snapshot = &seen.snapshot;
    let n_unreachable = n_unreachable_tasks(snapshot);
    let (counts, n_disconnected) = task_counts(snapshot);
    let disconnected = (n_disconnected > 0).then(|| ("disconnected".to_owned(), n_disconnected));
    let states = counts.iter().filter(|(state, n)| **n > 0 && **state != TaskState::TaskUnreachable);
    let states = states.map(|(state, n)| (*state, *n)).chain([(TaskState::TaskUnreachable, n_unreachable)]);
    mesos_api::json::to_vec(&Summary {
        cluster: snapshot.cluster_name.as_deref().map(str::to_owned),
        leader: seen.masters.iter().find(|master| master.leader).map(|master| master.host_port.clone()),
        elected: snapshot.leading_since.map(|at| seen.unix_secs(at)),
        masters: seen.masters.iter().map(|master| master.host_port.clone()).collect(),
        trusted_networks: snapshot.trusted_networks.iter().map(ToString::to_string).collect(),
        problems: n_problems,
        settling: super::problems::is_settling(seen),
        agents: snapshot.agents.len() + snapshot.recovered.len(),
        unreachable_agents: snapshot.unreachable.len(),
        tasks: snapshot.tasks.values().sum::<usize>() + n_unreachable,
        frameworks: snapshot.frameworks.len(),
        roles: seen.roles.n_roles,
        offers: snapshot.offers.len(),
        machines: machines(snapshot).count(),
        states: states.map(|(state, n)| (state_name(state).to_owned(), n)).chain(disconnected).collect(),
        resources: usage(snapshot),
    })
}
