//! Finds out what has become of the instances in a backup.

use mesos_api::v1::{self, TaskState};
use mesos_host::{Consequence, Difference};

use super::found::{Found, launch_number, place};
use crate::core::volumes::is_member;
use crate::core::{Instance, Life, Services, Timestamp};
use crate::spec::ServiceSpec;

impl Services {
    /// Applies what has happened to the stored instances since the backup.
    pub(super) fn update_instances(&mut self, found: &Found<'_>) {
        for managed in self.all.values_mut() {
            let service = managed.latest_spec().clone();
            let mut ended = Vec::new();
            for (id, instance) in &mut managed.instances {
                if found.runs(instance) {
                    continue;
                }
                self.dirty.instances.insert(id.clone());
                if update_stopped(instance, &service, found) == Fate::Ended {
                    ended.push(id.clone());
                }
            }
            for id in ended {
                managed.instances.remove(&id);
                self.owners.remove(&id);
            }
        }
    }

    /// Marks instances on missing agents as spare if running instances have taken their place, as happens when an
    /// agent was marked gone after the backup. Otherwise `mark_spares` would pick the volumes that are in use.
    pub(super) fn spare_replaced_instances(&mut self, found: &Found<'_>) -> Vec<Difference> {
        let now = found.inventory.now;
        let mut differences = Vec::new();
        for (id, managed) in &mut self.all {
            if managed.is_being_deleted {
                continue;
            }
            let wanted = managed.latest_spec().instances;
            let mut n_in_use = 0;
            let mut missing = Vec::new();
            for instance in managed.instances.values_mut().filter(|instance| is_member(instance)) {
                if found.running.contains_key(instance.id.as_str()) {
                    n_in_use += 1;
                } else if !found.has_agent(&instance.agent_id) {
                    missing.push(instance);
                }
            }
            let n_replaced = (n_in_use + missing.len()).saturating_sub(wanted).min(n_in_use);
            for instance in missing.into_iter().take(n_replaced) {
                await_relaunch(instance, None, now);
                instance.spare_since = Some(now);
                self.dirty.instances.insert(instance.id.clone());
                let object = format!("volumes of {} on {}", instance.id, instance.host);
                let detail = format!("unused; the agent is missing, and {id} runs on other volumes");
                differences.push(Consequence::Keep.of(object, detail));
            }
        }
        differences
    }

    /// Forgets the other instances on missing agents if running instances have taken their place. Otherwise they would count as
    /// running, and the scheduler would stop their replacements as surplus.
    pub(super) fn forget_replaced_instances(&mut self, found: &Found<'_>) -> Vec<Difference> {
        let mut differences = Vec::new();
        let mut replaced = Vec::new();
        for (id, managed) in &self.all {
            let mut n_running = 0;
            let mut missing = Vec::new();
            for instance in managed.instances.values() {
                if instance.is_waiting() || instance.is_being_killed() {
                    continue;
                }
                if found.runs(instance) {
                    n_running += 1;
                }
                if instance.volumes.is_empty() && !found.has_agent(&instance.agent_id) {
                    missing.push(instance);
                }
            }
            if managed.is_global() || n_running == 0 {
                continue;
            }
            let n_replaced = (n_running + missing.len()).saturating_sub(managed.latest_spec().instances);
            for instance in missing.into_iter().take(n_replaced) {
                let object = format!("task {} on {}", instance.task_id(), instance.host);
                let detail =
                    format!("only if its agent returns with it; {id} has enough instances elsewhere");
                differences.push(Consequence::Kill.of(object, detail));
                replaced.push((id.clone(), instance.id.clone(), instance.task_id()));
            }
        }
        for (id, instance_id, task_id) in replaced {
            self.store_unreachable(&task_id);
            if let Some(managed) = self.all.get_mut(&id) {
                managed.instances.remove(&instance_id);
            }
            self.owners.remove(&instance_id);
            self.dirty.instances.insert(instance_id);
        }
        differences
    }
}

#[derive(PartialEq)]
enum Fate {
    /// The instance has volumes, or nobody knows because its agent is missing.
    Kept,
    Ended,
}

/// Updates an instance whose stored launch no agent reports.
fn update_stopped(instance: &mut Instance, service: &ServiceSpec, found: &Found<'_>) -> Fate {
    let now = found.inventory.now;
    // `retire` destroys the volumes of an instance that never ran, but it may have run since the backup.
    if let Some(task) = &mut instance.task {
        task.started_at.get_or_insert(now);
    }
    let is_agent_missing = !found.has_agent(&instance.agent_id);
    let Some(reservation) = found.reservations.get(instance.id.as_str()) else {
        return if is_agent_missing { Fate::Kept } else { Fate::Ended };
    };
    if is_agent_missing {
        // The agent has a new ID. The volumes must not be abandoned when the old ID is marked gone.
        place(reservation.agent, instance, service);
    }
    if !instance.is_discarded() {
        let newer = found.running.get(instance.id.as_str()).and_then(|tasks| tasks.first().copied());
        await_relaunch(instance, newer, now);
    }
    Fate::Kept
}

/// Marks an instance as stopped. `newer` is a task of a later launch, which will be killed as an orphan.
fn await_relaunch(instance: &mut Instance, newer: Option<&v1::Task>, now: Timestamp) {
    instance.life = Life::Waiting;
    let newer_launch = newer.and_then(launch_number);
    // The next task gets an unused ID, and `mark_spares` prefers the volumes that were in use.
    if let Some(launches) = newer_launch {
        instance.launches = launches;
        instance.spare_since = None;
    }
    if let Some(task) = &mut instance.task {
        task.state = Some(TaskState::TaskKilled);
        if newer_launch.is_some() {
            task.since = now;
        }
    }
}
