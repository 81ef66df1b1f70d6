//! Compares restored services with the tasks and volumes that the agents report. It adopts what it can, and then asks
//! [`ManagedService::plan`] what becomes of the tasks, as a deploy does.
//!
//! A task that is newer than the backup keeps running if its [`Receipt`] matches the latest spec, and is replaced otherwise. Its
//! volumes are adopted either way: their reservation names the instance, and the instance ID names the service.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use mesos_api::v1::master::response::get_agents::Agent;
use mesos_api::v1::{self, Offer, Resource, TaskState};

use super::instance::{LocalVolume, instance_of};
use super::named_volumes::{NamedVolume, NamedVolumes};
use super::pool::owner_of;
use super::receipt::Receipt;
use super::rollout::Hold;
use super::stacks::Turnover;
use super::volumes::{is_member, persistence_id};
use super::{Instance, Life, ManagedService, Services, Spec, Task, Timestamp};
use crate::spec::Restart;
use crate::spec::{PathId, ServiceSpec};
use crate::spec::{is_copy, parse_persistence_id};
use crate::stacks::VolumeState;
use mesos_host::{Consequence, Difference, Inventory};

/// The running tasks, by instance ID.
type RunningTasks<'a> = BTreeMap<&'a str, Vec<&'a v1::Task>>;

/// The resources that are reserved for one instance.
struct Reservation<'a> {
    agent: &'a Agent,
    role: &'a str,
    volumes: Vec<LocalVolume>,
}

/// Assigns `instance` to `agent`.
fn place(agent: &Agent, instance: &mut Instance, service: &ServiceSpec) {
    let info = agent.agent_info.clone();
    let offer = Offer {
        agent_id: info.id.unwrap_or_default(),
        hostname: info.hostname,
        attributes: info.attributes,
        domain: info.domain,
        ..Offer::default()
    };
    instance.set_agent(&offer, service);
    instance.agent_address = libprocess::Upid::parse_ip(agent.pid()).map(|pid| pid.address().ip());
}

impl Services {
    /// Returns what the scheduler will do when it resumes. Updates the instances so that it loses no volume.
    pub(crate) fn compare(&mut self, inventory: &Inventory<'_>) -> Vec<Difference> {
        let mut running = RunningTasks::new();
        for (id, task) in &inventory.tasks {
            running.entry(instance_of(id)).or_default().push(task);
        }
        let reservations = reservations(inventory);
        let defined = self.defined();
        // Before a newer volume with the same name is adopted.
        let mut differences = self.destroyed_volumes(&defined, &reservations, inventory);
        differences.extend(self.compare_named_volumes(&reservations, inventory));
        for (instance, reservation) in &reservations {
            if parse_persistence_id(instance).is_some() && !self.releases.contains(instance) {
                continue;
            }
            let Some((consequence, detail)) = self.compare_reservation(instance, reservation, &defined)
            else {
                continue;
            };
            let host = &reservation.agent.agent_info.hostname;
            let volumes = reservation.volumes.iter().map(|it| format!("volume {}", it.persistence_id));
            let objects = volumes.chain([format!("reservation of {instance}")]);
            differences.extend(objects.map(|object| consequence.of(format!("{object} on {host}"), &detail)));
        }
        self.update_instances(&running, &reservations, inventory);
        let ambiguous = self.with_several_new_digests(inventory);
        self.reclaim_addresses(&live_addresses(inventory));
        for tasks in running.values() {
            if let [task] = tasks[..] {
                self.take_back(task, &defined, &ambiguous, inventory);
            }
        }
        differences.extend(self.spare_replaced_instances(&running, inventory));
        differences.extend(self.forget_replaced_instances(inventory));

        let mut by_service: BTreeMap<Option<PathId>, RunningTasks<'_>> = BTreeMap::new();
        for (instance, tasks) in running {
            let service = service_of(instance).filter(|id| defined.contains(id));
            by_service.entry(service).or_default().insert(instance, tasks);
        }
        defined.iter().for_each(|id| self.distrust_backup(id, inventory));
        for (id, managed) in self.all.iter().filter(|(id, _)| defined.contains(id)) {
            let Some(spec) = self.stack_of(id).and_then(|it| it.spec(id)) else { continue };
            let running = by_service.remove(&Some(id.clone())).unwrap_or_default();
            let known = |instance| managed.instances.get(instance).filter(|it| is_current(it, inventory));
            let turnover = managed.plan(spec, running.keys().map(|&instance| (instance, known(instance))));
            differences.extend(describe(
                id,
                managed,
                spec,
                &turnover,
                &running,
                &self.named_volumes,
                inventory,
            ));
        }
        for (instance, tasks) in by_service.into_values().flatten() {
            let detail = format!("{} is not defined; deploy it before you accept", name_of(instance));
            differences
                .extend(tasks.iter().map(|task| Consequence::Kill.of(inventory.describe(task), &detail)));
        }
        differences
    }

    /// Returns the services of the latest revisions.
    fn defined(&self) -> BTreeSet<PathId> {
        self.stacks.values().flat_map(|it| it.latest().services.keys()).cloned().collect()
    }

    /// Lists the volumes that the services need, and that their agents no longer have.
    fn destroyed_volumes(
        &self,
        defined: &BTreeSet<PathId>,
        reservations: &BTreeMap<&str, Reservation<'_>>,
        inventory: &Inventory<'_>,
    ) -> Vec<Difference> {
        let is_gone = |owner: &str, agent: &str| {
            inventory.agents.contains_key(agent) && !reservations.contains_key(owner)
        };
        let has_copy = |id: &str| {
            let mut new = reservations.keys().filter(|it| self.named_volume(it).is_none());
            new.any(|it| is_copy(it) && parse_persistence_id(it) == parse_persistence_id(id))
        };
        let mut differences = Vec::new();
        for (id, managed) in self.all.iter().filter(|(id, _)| defined.contains(id)) {
            let named = self.named_volumes.of(id, managed.latest_spec()).into_iter();
            let named = named
                .filter(|it| is_gone(&it.id, &it.agent_id) && !has_copy(&it.id))
                .map(|it| (&it.id, &it.host));
            let instances =
                managed.instances.values().filter(|it| !it.is_discarded() && is_gone(&it.id, &it.agent_id));
            let own =
                instances.flat_map(|it| it.volumes.iter().map(|volume| (&volume.persistence_id, &it.host)));
            let detail = format!("it no longer exists, so {id} runs without its data");
            differences.extend(
                named.chain(own).map(|(volume, host)| {
                    Consequence::Lost.of(format!("volume {volume} on {host}"), &detail)
                }),
            );
        }
        differences
    }

    /// Decides which volume has each name. Lists the volumes that are newly attached, and all that are detached.
    fn compare_named_volumes(
        &mut self,
        reservations: &BTreeMap<&str, Reservation<'_>>,
        inventory: &Inventory<'_>,
    ) -> Vec<Difference> {
        let named = reservations
            .iter()
            .filter(|(id, _)| parse_persistence_id(id).is_some() && !self.releases.contains(id));
        let found =
            named.filter_map(|(id, it)| Some((id.to_string(), self.found_volume(id, it, inventory)?)));
        // A holder may mount an unfinished copy, or the source of a finished move.
        let is_holder = |task: &str| service_of(instance_of(task)).is_some_and(|it| it.is_volume_holder());
        let tasks = inventory.tasks.iter().filter(|(id, _)| !is_holder(id));
        let used = tasks.flat_map(|(_, it)| &it.resources).filter_map(persistence_id).collect();
        let attached = self.named_volume_states().filter(|(_, state)| *state == VolumeState::Attached);
        let before: BTreeSet<_> = attached.map(|(it, _)| it.id.clone()).collect();
        self.reconcile_after_restore(found.collect(), &used, |agent| inventory.agents.contains_key(agent));
        let changed = self
            .named_volume_states()
            .filter(|(it, state)| *state == VolumeState::Detached || !before.contains(&it.id));
        changed.map(|(volume, state)| self.describe_volume(volume, state)).collect()
    }

    fn describe_volume(&self, volume: &NamedVolume, state: VolumeState) -> Difference {
        let object = format!("volume {} on {}", volume.id, volume.host);
        let mut mounted = self.all.iter().flat_map(|(id, it)| self.named_volumes.of(id, it.latest_spec()));
        if state != VolumeState::Detached {
            let advice = ", but no service mounts it; to use it, deploy the newer spec before you accept";
            let advice = if mounted.any(|it| it.id == volume.id) { "" } else { advice };
            Consequence::Adopt.of(object, format!("the named volume keeps its data{advice}"))
        } else if self.named_volumes.blocks_start(volume) {
            let doubt = if is_copy(&volume.id) { "an unfinished copy" } else { "outdated" };
            let advice = "its services wait for `mesos volumes attach`, after you accept";
            Consequence::Keep.of(object, format!("detached, because it may be {doubt}; {advice}"))
        } else {
            Consequence::Keep.of(object, "detached; a task mounts another volume with its name")
        }
    }

    fn found_volume(
        &self,
        id: &str,
        reservation: &Reservation<'_>,
        inventory: &Inventory<'_>,
    ) -> Option<NamedVolume> {
        let Reservation { agent, role, .. } = reservation;
        let is_it = |it: &&Resource| persistence_id(it) == Some(id);
        let orphans = inventory
            .tasks
            .iter()
            .filter(|(task, it)| self.instance(task).is_none() && it.resources.iter().any(|it| is_it(&it)));
        Some(NamedVolume {
            id: id.to_owned(),
            agent_id: agent.agent_info.id.as_ref()?.to_string(),
            host: agent.agent_info.hostname.clone(),
            role: (*role).to_owned(),
            size: agent.total_resources.iter().find(is_it)?.scalar.as_ref()?.value as u64,
            orphans: orphans.map(|(task, _)| (*task).to_owned()).collect(),
            ..NamedVolume::default()
        })
    }

    /// Adopts a reservation if necessary. Returns `None` if its instance is known and keeps it.
    fn compare_reservation(
        &mut self,
        instance: &str,
        reservation: &Reservation<'_>,
        defined: &BTreeSet<PathId>,
    ) -> Option<(Consequence, String)> {
        let name = name_of(instance);
        let known = self.instance(instance);
        if self.releases.contains(instance)
            || known.is_some_and(|(id, it)| it.is_discarded() || !defined.contains(id))
        {
            return Some((Consequence::Delete, format!("{name} or this instance was deleted")));
        }
        if known.is_some() {
            return None;
        }
        let service = service_of(instance).filter(|id| defined.contains(id));
        Some(match service.and_then(|id| self.adopt(id, instance, reservation)) {
            Some(()) => (Consequence::Adopt, format!("{name} keeps its data")),
            None => (
                Consequence::Keep,
                format!("unused; to use it, deploy {name} with the same role and volumes before you accept"),
            ),
        })
    }

    /// Adds a stopped instance on existing volumes. Returns `None` if they do not match the spec.
    fn adopt(&mut self, id: PathId, instance_id: &str, reservation: &Reservation<'_>) -> Option<()> {
        let managed = self.all.get_mut(&id)?;
        let service = managed.latest_spec().clone();
        let find = |path: &str| reservation.volumes.iter().find(|it| it.container_path == path).cloned();
        let volumes: Vec<_> =
            service.template.persistent_volumes().map(|(path, _)| find(path)).collect::<Option<_>>()?;
        if volumes.is_empty() || service.role() != Some(reservation.role) {
            return None;
        }
        let mut instance = Instance {
            id: instance_id.to_owned(),
            launches: 1,
            role: reservation.role.to_owned(),
            version: managed.latest(),
            template_id: managed.latest_template_id(),
            staged_at: managed.latest(),
            task: Some(Task::new(Vec::new(), false, Timestamp(0))),
            volumes,
            life: Life::Waiting,
            ..Instance::default()
        };
        place(reservation.agent, &mut instance, &service);
        managed.instances.insert(instance.id.clone(), instance);
        self.owners.insert(instance_id.to_owned(), id);
        Some(())
    }

    /// Keeps an unfinished revision from starting the backup's version of a service, unless that version still runs. Nobody knows
    /// what else has written to its data meanwhile.
    fn distrust_backup(&mut self, id: &PathId, inventory: &Inventory<'_>) {
        let Some(managed) = self.all.get_mut(id).filter(|it| self.unfinished.contains(&it.stack)) else {
            return;
        };
        let template_ids: Vec<_> = managed
            .instances
            .values()
            .filter(|it| is_current(it, inventory))
            .map(|it| it.template_id)
            .collect();
        if managed.fallback_version().is_some()
            && template_ids.iter().all(|it| *it == managed.status.template_id)
        {
            managed.status.rollout.forget_healthy_version();
        }
        if template_ids.is_empty()
            && (managed.latest_spec().may_change_data() || managed.target_spec().may_change_data())
        {
            self.stacks.entry(managed.stack.clone()).and_modify(|it| it.note_changed_data(id));
            self.dirty.stacks.insert(managed.stack.clone());
            if managed.status.template_id != managed.latest_template_id() {
                (managed.status.is_started, managed.status.wanted, managed.status.requested) =
                    (false, 0, None);
                managed.status.schedule.iter_mut().for_each(|it| it.next_run_at = None);
            }
        }
        self.dirty.services.insert(id.clone());
    }

    /// Returns the services whose tasks have got more than one digest since the backup.
    fn with_several_new_digests(&self, inventory: &Inventory<'_>) -> BTreeSet<PathId> {
        let mut digests = BTreeMap::<_, BTreeSet<_>>::new();
        for (id, task) in inventory
            .tasks
            .iter()
            .filter(|(id, _)| !self.instance(id).is_some_and(|(_, it)| is_current(it, inventory)))
        {
            let digest = Receipt::of(task).and_then(|it| it.image).map(|it| it.digest);
            digests.entry(service_of(instance_of(id))).or_default().extend(digest);
        }
        digests.into_iter().filter(|(_, it)| it.len() > 1).filter_map(|(id, _)| id).collect()
    }

    /// Makes a task that is newer than the backup an instance again, if it was launched from the latest spec of its service. A tag
    /// that is not resolved yet gets the task's digest, unless the service is `ambiguous`.
    fn take_back(
        &mut self,
        task: &v1::Task,
        defined: &BTreeSet<PathId>,
        ambiguous: &BTreeSet<PathId>,
        inventory: &Inventory<'_>,
    ) -> Option<()> {
        let (task_id, now) = (task.task_id.as_str(), inventory.now);
        let id = service_of(instance_of(task_id)).filter(|id| defined.contains(id))?;
        let (receipt, agent) = (Receipt::of(task)?, inventory.agents.get(task.agent_id.as_str())?);
        let (managed, latest) = (self.all.get(&id)?, self.spec(&id)?);
        let pinned = receipt.image.filter(|_| !latest.is_resolved() && !ambiguous.contains(&id));
        let spec = Spec { image: latest.image.clone().or(pinned.clone()), ..latest.clone() }.effective(&id);
        let stored = managed.instances.get(instance_of(task_id)).cloned();
        let has_its_volumes = match &stored {
            Some(stored) => {
                stored.is_waiting() && !stored.is_discarded() && stored.agent_id == task.agent_id.as_str()
            }
            None => !spec.template.has_persistent_volumes(),
        };
        let is_unchanged = self.template_hash(&spec) == receipt.template
            && spec.mode.schedule().is_none()
            && has_its_volumes
            && unmounted_volumes(&id, &[&spec], task, &self.named_volumes).is_empty();
        let launches = task_id.rsplit('.').next()?.parse().ok().filter(|_| is_unchanged)?;
        pinned.into_iter().for_each(|image| self.resolve(&id, image));
        if !self.spec(&id)?.is_resolved() {
            return None;
        } else if !self.all.get(&id)?.has_moved() {
            // Whatever the service had to wait for has happened since the backup.
            self.move_target(&id, false, Vec::new(), now);
        }
        let managed = self.all.get_mut(&id)?;
        let is_checked = !spec.template.health_checks.is_empty();
        let mut instance = Instance {
            id: instance_of(task_id).to_owned(),
            launches,
            role: spec.role()?.to_owned(),
            version: managed.latest(),
            template_id: managed.latest_template_id(),
            staged_at: now,
            sequence: managed.next_sequence(),
            overlay_ip: receipt.overlay_ip,
            task: Some(Task {
                state: Some(task.state()),
                started_at: Some(now),
                ..Task::new(receipt.ports, is_checked, now)
            }),
            volumes: stored.map(|it| it.volumes).unwrap_or_default(),
            ..Instance::default()
        };
        place(agent, &mut instance, &spec);
        self.named_volumes.remove_orphan(task_id);
        self.dirty.volumes = true;
        self.dirty.instances.insert(instance.id.clone());
        self.owners.insert(instance.id.clone(), id);
        managed.instances.insert(instance.id.clone(), instance);
        Some(())
    }

    /// Marks instances on missing agents as spare if running instances have taken their place, as happens when an
    /// agent was marked gone after the backup. Otherwise `mark_spares` would pick the volumes that are in use.
    fn spare_replaced_instances(
        &mut self,
        running: &RunningTasks<'_>,
        inventory: &Inventory<'_>,
    ) -> Vec<Difference> {
        let mut differences = Vec::new();
        for (id, managed) in self.all.iter_mut().filter(|(_, it)| !it.is_being_deleted) {
            let wanted = managed.latest_spec().instances;
            let members = managed.instances.values_mut().filter(|it| is_member(it));
            let (in_use, mut missing): (Vec<_>, Vec<_>) =
                members.partition(|it| running.contains_key(it.id.as_str()));
            missing.retain(|it| !inventory.agents.contains_key(it.agent_id.as_str()));
            let n_replaced = (in_use.len() + missing.len()).saturating_sub(wanted).min(in_use.len());
            for instance in missing.into_iter().take(n_replaced) {
                await_relaunch(instance, None, inventory.now);
                instance.spare_since = Some(inventory.now);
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
    fn forget_replaced_instances(&mut self, inventory: &Inventory<'_>) -> Vec<Difference> {
        let (mut differences, mut replaced) = (Vec::new(), Vec::new());
        for (id, managed) in self.all.iter().filter(|(_, it)| !it.is_global()) {
            let counted =
                || managed.instances.values().filter(|it| !it.is_waiting() && !it.is_being_killed());
            let n_running = counted().filter(|it| is_current(it, inventory)).count();
            let is_missing = |it: &&Instance| {
                it.volumes.is_empty() && !inventory.agents.contains_key(it.agent_id.as_str())
            };
            let missing: Vec<_> = counted().filter(is_missing).collect();
            if n_running == 0 {
                continue;
            }
            let n_replaced = (n_running + missing.len()).saturating_sub(managed.latest_spec().instances);
            for instance in missing.iter().take(n_replaced) {
                let object = format!("task {} on {}", instance.task_id(), instance.host);
                let detail =
                    format!("only if its agent returns with it; {id} has enough instances elsewhere");
                differences.push(Consequence::Kill.of(object, detail));
                replaced.push((id.clone(), instance.id.clone(), instance.task_id()));
            }
        }
        for (id, instance_id, task_id) in replaced {
            self.store_unreachable(&task_id);
            self.all.entry(id).and_modify(|it| _ = it.instances.remove(&instance_id));
            self.owners.remove(&instance_id);
            self.dirty.instances.insert(instance_id);
        }
        differences
    }

    /// Applies what has happened to the stored instances since the backup.
    fn update_instances(
        &mut self,
        running: &RunningTasks<'_>,
        reservations: &BTreeMap<&str, Reservation<'_>>,
        inventory: &Inventory<'_>,
    ) {
        for managed in self.all.values_mut() {
            let service = managed.latest_spec().clone();
            managed.instances.retain(|id, instance| {
                if is_current(instance, inventory) {
                    return true;
                }
                self.dirty.instances.insert(id.clone());
                // `retire` destroys the volumes of an instance that never ran, but it may have run since the backup.
                instance.task.iter_mut().for_each(|task| _ = task.started_at.get_or_insert(inventory.now));
                if !inventory.agents.contains_key(instance.agent_id.as_str()) {
                    // The agent may have a new ID. The volumes must not be abandoned when the old ID is marked gone.
                    let Some(reservation) = reservations.get(id.as_str()) else { return true };
                    place(reservation.agent, instance, &service);
                }
                if !reservations.contains_key(id.as_str()) {
                    self.owners.remove(id);
                    return false;
                }
                if !instance.is_discarded() {
                    await_relaunch(
                        instance,
                        running.get(id.as_str()).and_then(|it| it.first().copied()),
                        inventory.now,
                    );
                }
                true
            });
        }
    }
}

/// Marks an instance as stopped. `newer` is a task of a later launch, which will be killed as an orphan.
fn await_relaunch(instance: &mut Instance, newer: Option<&v1::Task>, now: Timestamp) {
    instance.life = Life::Waiting;
    instance.task.iter_mut().for_each(|task| task.state = Some(TaskState::TaskKilled));
    if let Some(launch) = newer.and_then(|it| it.task_id.as_str().rsplit('.').next()?.parse().ok()) {
        // The next task gets an unused ID, and `mark_spares` prefers the volumes that were in use.
        (instance.launches, instance.spare_since) = (launch, None);
        instance.task.iter_mut().for_each(|task| task.since = now);
    }
}

/// Returns whether the instance's stored launch is still running.
fn is_current(instance: &Instance, inventory: &Inventory<'_>) -> bool {
    !instance.is_waiting() && inventory.tasks.contains_key(instance.task_id().as_str())
}

/// Puts the plan for a service into words.
fn describe(
    id: &PathId,
    managed: &ManagedService,
    spec: &Spec,
    turnover: &Turnover,
    running: &RunningTasks<'_>,
    volumes: &NamedVolumes,
    inventory: &Inventory<'_>,
) -> Vec<Difference> {
    let (wanted, version) = (turnover.wanted, managed.latest());
    let hold = managed.hold().filter(|_| managed.latest_template_id() == managed.status.template_id);
    let as_defined = match (hold, managed.last_healthy()) {
        (Some(Hold::Canaries(_)), Some(old)) => {
            format!("as defined at {old}, with its unpromoted canaries as defined at {version}")
        }
        (Some(Hold::Halted(_)), Some(old)) => format!("as defined at {old}, because its upgrade is paused"),
        _ => format!("as defined at {version}"),
    };
    let replacement = match managed.status.target {
        target if managed.status.is_started && target != version => format!(
            "runs {id} as defined at {target}, and as defined at {version} only once the images and its dependencies are ready"
        ),
        _ => format!("restarts with, or rolls back to, {id} {as_defined}"),
    };
    let end = match managed.status.schedule {
        Some(_) => "its run is not in the backup".to_owned(),
        None => format!("{id} is scaled to {wanted}"),
    };
    let tasks = |instance: &String| running.get(instance.as_str()).into_iter().flatten();
    let stopped = turnover.stopped.iter().flat_map(tasks);
    let mut differences: Vec<_> =
        stopped.map(|it| Consequence::Kill.of(inventory.describe(it), &end)).collect();
    for task in turnover.replaced.iter().flat_map(tasks) {
        let unmounted =
            unmounted_volumes(id, &[managed.target_spec(), managed.latest_spec()], task, volumes).join(", ");
        let mut detail = replacement.clone();
        if !unmounted.is_empty() {
            detail += &format!("; it then runs without the data in the volume {unmounted}, which is kept");
        }
        if !spec.is_resolved() {
            detail += "; it is killed before the new image is pulled, so check the image's name";
        }
        if has_other_digest(managed, task) {
            detail += "; it then runs another image, so deploy with --pull if its tag has moved";
        }
        differences.push(Consequence::Replace.of(inventory.describe(task), detail));
    }
    let object = format!("service {id}");
    if turnover.current > wanted {
        differences
            .push(Consequence::Kill.of(object, format!("scales from {} to {wanted}", turnover.current)));
    } else if running.len() < wanted {
        let mut detail = format!("scales from {} to {wanted}, {as_defined}", running.len());
        if managed.latest_spec().template.restart.condition != Restart::Always
            && !managed.latest_spec().is_server()
        {
            detail += "; it runs once more even if it has completed since the backup";
        }
        differences.push(Consequence::Start.of(object, detail));
    } else if let Some(due) = managed.status.schedule.as_ref().and_then(|it| it.next_run_at)
        && due <= inventory.now
        && wanted == 0
    {
        let detail = format!("its run of {due} starts, even if it has completed since the backup");
        differences.push(Consequence::Start.of(object, detail));
    }
    differences
}

fn has_other_digest(managed: &ManagedService, task: &v1::Task) -> bool {
    let pinned = managed.target_spec().template.image.as_ref().and_then(|it| it.name.split_once('@'));
    Receipt::of(task)
        .and_then(|it| it.image)
        .zip(pinned)
        .is_some_and(|(image, (_, digest))| image.digest != digest)
}

/// Returns the addresses that the running tasks have or know, each with the ID of its instance or service.
fn live_addresses(inventory: &Inventory<'_>) -> BTreeMap<Ipv4Addr, String> {
    let mut live = BTreeMap::new();
    for (id, receipt) in
        inventory.tasks.iter().filter_map(|(id, task)| Some((instance_of(id), Receipt::of(task)?)))
    {
        live.extend(receipt.virtual_ip.map(|it| (it, name_of(id))));
        live.extend(receipt.overlay_ip.map(|it| (it, id.to_owned())));
    }
    live
}

/// Returns the IDs of the named volumes that `task` mounts, and that one of `specs` would not.
fn unmounted_volumes<'a>(
    id: &PathId,
    specs: &[&ServiceSpec],
    task: &'a v1::Task,
    volumes: &NamedVolumes,
) -> Vec<&'a str> {
    let mounted = specs.iter().map(|it| volumes.of(id, it)).collect::<Vec<_>>();
    let named =
        task.resources.iter().filter_map(persistence_id).filter(|it| parse_persistence_id(it).is_some());
    named.filter(|used| !mounted.iter().all(|all| all.iter().any(|it| it.id == *used))).collect()
}

/// Returns the scheduler's reservations, by instance ID.
fn reservations<'a>(inventory: &Inventory<'a>) -> BTreeMap<&'a str, Reservation<'a>> {
    let mut all = BTreeMap::new();
    for &agent in inventory.agents.values() {
        for resource in &agent.total_resources {
            let own = resource.reservations.last().filter(|it| it.principal() == inventory.principal);
            if let (Some(own), Some(instance)) = (own, owner_of(&resource.reservations)) {
                let empty = Reservation { agent, role: own.role(), volumes: Vec::new() };
                all.entry(instance).or_insert(empty).volumes.extend(local_volume(resource));
            }
        }
    }
    all
}

fn local_volume(resource: &Resource) -> Option<LocalVolume> {
    let disk = resource.disk.as_ref()?;
    let persistence_id = disk.persistence.as_ref()?.id.clone();
    let uuid = persistence_id.rsplit('#').next()?.to_owned();
    Some(LocalVolume { container_path: disk.volume.as_ref()?.container_path.clone(), uuid, persistence_id })
}

/// Returns `/shop/web` for `shop_web.instance-<uuid>`.
fn name_of(instance: &str) -> String {
    format!("/{}", instance.rsplit_once(".instance-").map_or(instance, |(name, _)| name).replace('_', "/"))
}

fn service_of(instance: &str) -> Option<PathId> {
    PathId::resolve(&name_of(instance), &PathId::root()).ok()
}
