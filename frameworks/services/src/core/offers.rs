//! Launches instances on offers.

use std::collections::BTreeSet;
use std::sync::Arc;

use mesos_api::v1::offer::{Operation, operation};
use mesos_api::v1::{Offer, Resource};
use mesos_api::vacate::VacateReason;
use mesos_driver::OfferRemainder;
use prost::Message as _;
use uuid::Uuid;

use super::instance::{LocalVolume, Task, new_id};
use super::launch::InstanceResources;
use super::pool::{Access, Mismatch, remainder_of};
use super::{Instance, ManagedService, Services, Settings, Timestamp, constraints, launch, volumes};
use crate::definition::{PathId, Service};

/// The number of rejected offers retained per service.
const REJECTED_MAX: usize = 50;
/// Limits on the count and encoded size of the tasks launched on one offer. The remaining resources are
/// offered again a few seconds later.
const TASKS_MAX: usize = 2_000;
const TASK_BYTES_MAX: usize = 8 << 20;

impl Services {
    /// Returns the roles that need offers now.
    pub(crate) fn wanted_roles(&self, now: Timestamp) -> BTreeSet<String> {
        let roles = self.waiting(now).filter_map(|(_, managed)| managed.enforced().role());
        let stranded = self.stranded.iter().filter_map(|id| self.all.get(id)?.enforced().role());
        roles.chain(stranded).chain(self.roles_to_free()).map(str::to_owned).collect()
    }

    /// Returns all roles that the framework subscribes to.
    pub(crate) fn roles(&self) -> BTreeSet<&str> {
        self.roles
            .iter()
            .map(String::as_str)
            .chain(self.roles_to_free())
            .chain([&*self.settings.role])
            .collect()
    }

    pub(super) fn collect_roles(&mut self) {
        let services = self.all.values().flat_map(|managed| [managed.service(), managed.enforced()]);
        let roles: BTreeSet<_> = services.filter_map(|service| service.role()).collect();
        self.roles = roles.into_iter().map(str::to_owned).collect();
    }

    /// Returns the services that have instances to launch and are not in backoff.
    fn waiting(&self, now: Timestamp) -> impl Iterator<Item = (&PathId, &ManagedService)> {
        let queued = self.queued.iter().filter_map(|id| self.all.get_key_value(id));
        queued.filter(move |(_, managed)| managed.launchable_versions(now).next().is_some())
    }

    /// Returns the operations to perform on `offer`, if any. The caller must persist the instances first.
    pub(crate) fn offer(
        &mut self,
        offer: &Offer,
        now: Timestamp,
        mut uuid: impl FnMut() -> Uuid,
    ) -> Vec<Operation> {
        self.follow_volumes(offer, now);
        self.forget_unreserved(offer, now);
        let mut operations = self.clean(offer, now);
        let mut waiting: Vec<_> =
            self.waiting(now).map(|(id, managed)| (managed.queue.since, id.clone())).collect();
        waiting.sort();
        let (mut tasks, mut shared) = (Vec::new(), None);
        let mut pool = remainder_of(offer);
        let (mut n_tasks, mut n_bytes) = (0, 0);
        let is_vacating =
            self.vacating_agents.get(offer.agent_id.as_str()) == Some(&VacateReason::Maintenance);
        'services: for (_, id) in waiting {
            let Some(managed) = self.all.get_mut(&id) else { continue };
            managed.queue.processed += 1;
            let (mut mismatch, mut has_launched) = (None, false);
            let mut sequence = None;
            let mut unfit = Vec::new();
            while let Some(version) = managed.launchable_versions(now).find(|it| !unfit.contains(it)) {
                if n_tasks >= TASKS_MAX || n_bytes >= TASK_BYTES_MAX {
                    // Move to the back of the queue, or one large service would consume every offer.
                    if has_launched {
                        managed.queue.since = Some(now);
                    }
                    break 'services;
                }
                let launch = Launch { id: &id, managed, version, is_vacating };
                match fit(launch, offer, &mut pool, &self.settings, now, &mut uuid) {
                    Ok((mut instance, taken)) => {
                        instance.sequence = *sequence.get_or_insert_with(|| managed.next_sequence());
                        managed.to_launch -= 1;
                        managed.to_restore -= usize::from(version != managed.enforced);
                        has_launched = true;
                        let service = managed.of(&instance).clone();
                        let is_new = instance.launches == 1;
                        if is_new && !taken.volumes.is_empty() {
                            let (all, made) = (taken.reserved(), taken.volumes.clone());
                            operations
                                .extend([volumes::reserve_operation(all), volumes::create_operation(made)]);
                        }
                        match &*service {
                            Service::App(app) => {
                                let task = launch::task(&id, app, &instance, offer, taken);
                                n_bytes += task.encoded_len();
                                tasks.push(task);
                            }
                            Service::Pod(pod) => {
                                let group = launch::group(&id, pod, &instance, offer, taken);
                                n_bytes += group.encoded_len();
                                operations.push(group);
                            }
                        }
                        n_tasks += instance.tasks.len();
                        self.owners.insert(instance.id.clone(), id.clone());
                        self.dirty.instances.insert(instance.id.clone());
                        managed.instances.insert(instance.id.clone(), instance);
                    }
                    Err(why) => {
                        mismatch = Some(why);
                        unfit.push(version);
                    }
                }
            }
            let queue = &mut managed.queue;
            if let Some(why) = mismatch {
                queue.unused += 1;
                *queue.reasons.entry(why).or_default() += 1;
                queue.last_unused_at = Some(now);
                let agent = offer.agent_id.as_str();
                // An offer to another role must not hide why the agent does not fit this service.
                let is_recorded = match queue.rejected.contains_key(agent) {
                    true => why != Mismatch::UnfulfilledRole,
                    false => queue.rejected.len() < REJECTED_MAX,
                };
                if is_recorded {
                    let offer = shared.get_or_insert_with(|| Arc::new(offer.clone()));
                    queue.rejected.insert(agent.to_owned(), (offer.clone(), why, now));
                }
            } else {
                queue.last_used_at = Some(now);
                if managed.to_launch == 0 {
                    self.queued.remove(&id);
                }
            }
        }
        if !tasks.is_empty() {
            operations.push(Operation {
                r#type: Some(operation::Type::Launch as i32),
                launch: Some(operation::Launch { task_infos: tasks }),
                ..Operation::default()
            });
        }
        operations
    }
}

/// An instance to place.
#[derive(Clone, Copy)]
struct Launch<'a> {
    id: &'a PathId,
    managed: &'a ManagedService,
    version: Timestamp,
    /// Whether the agent's maintenance is due, so that only an instance that cannot move starts there.
    is_vacating: bool,
}

/// Places an instance on `offer`, or returns why it does not fit.
fn fit(
    Launch { id, managed, version, is_vacating }: Launch<'_>,
    offer: &Offer,
    pool: &mut OfferRemainder,
    settings: &Settings,
    now: Timestamp,
    uuid: &mut impl FnMut() -> Uuid,
) -> Result<(Instance, InstanceResources), Mismatch> {
    let is_restore = version != managed.enforced;
    let service = managed.versions.get(&version).unwrap_or_else(|| managed.enforced()).clone();
    let config = managed.configs.get(&version).copied().filter(|_| is_restore).unwrap_or(managed.config);
    let offered_to = offer.allocation_info.as_ref().and_then(|it| it.role.as_deref());
    if offered_to.is_some_and(|role| role != service.role().unwrap_or("*")) {
        return Err(Mismatch::UnfulfilledRole);
    }
    let mut waiting = Vec::new();
    if !service.persistent_volumes().is_empty() {
        waiting.extend(managed.instances.values().filter(|it| it.is_waiting() && it.spare_since.is_none()));
    }
    let n_waiting = waiting.len();
    if is_restore && managed.hold().is_none() {
        waiting.retain(|it| it.config != managed.config);
    }
    // A failing version must not spread to the volumes of other instances.
    waiting.sort_by_key(|it| it.config != config);
    let again =
        waiting.into_iter().find(|it| it.agent_id == offer.agent_id.as_str() && has_volumes(pool, it));
    if again.is_none() {
        // Ignore outdated and evicted instances, which are about to be replaced.
        let others = managed
            .instances
            .values()
            .filter(|it| it.config == config && !it.is_being_killed() && (it.is_waiting() || !it.is_evicted));
        if !constraints::are_satisfied(service.constraints(), offer, others, settings.region.as_deref()) {
            return Err(Mismatch::UnfulfilledConstraint);
        }
        // Relaunch on existing volumes before creating new ones.
        if n_waiting >= managed.to_launch {
            return Err(Mismatch::NoCorrespondingReservationFound);
        }
    }
    if is_in_maintenance(offer, now) || (is_vacating && again.is_none()) {
        return Err(Mismatch::AgentMaintenance);
    }
    let mut instance = again.cloned().unwrap_or_else(|| Instance {
        id: new_id(id, uuid()),
        role: service.role().unwrap_or("*").to_owned(),
        volumes: new_volumes(id, &service, uuid),
        ..Instance::default()
    });
    let mut left = pool.clone();
    let taken = take(&service, &mut instance, offer, &mut left, settings.principal.as_deref(), now)?;
    *pool = left;
    instance.set_agent(offer, &service);
    // A `Vec` grows to a capacity of four, but most instances have one task.
    instance.tasks.shrink_to_fit();
    instance.launches += 1;
    (instance.version, instance.config, instance.staged_at) = (version, config, now);
    instance.reset_for_launch();
    Ok((instance, taken))
}

/// Returns whether the agent is inside its maintenance window. A window without a duration never expires.
pub fn is_in_maintenance(offer: &Offer, now: Timestamp) -> bool {
    offer.unavailability.as_ref().is_some_and(|window| {
        let elapsed = i128::from(now.0) * 1_000_000 - i128::from(window.start.nanoseconds);
        elapsed >= 0 && window.duration.as_ref().is_none_or(|it| elapsed < i128::from(it.nanoseconds))
    })
}

fn has_volumes(pool: &OfferRemainder, instance: &Instance) -> bool {
    instance.volumes.iter().all(|volume| volumes::find(&mut pool.clone(), volume).is_some())
}

fn new_volumes(id: &PathId, service: &Service, uuid: &mut impl FnMut() -> Uuid) -> Vec<LocalVolume> {
    let volumes = service.persistent_volumes().into_iter();
    volumes
        .map(|(path, _)| {
            let uuid = uuid().to_string();
            // The ID is used as a directory name.
            let mut name = format!("{}#{}", id.joined("_"), path.replace(['/', '\\'], "_"));
            name.truncate((0..=200).rev().find(|at| name.is_char_boundary(*at)).unwrap_or(0));
            let persistence_id = format!("{name}#{uuid}");
            LocalVolume { container_path: path.to_owned(), uuid, persistence_id }
        })
        .collect()
}

/// Takes an instance's resources from the offer, and sets `instance.tasks`.
pub(super) fn take(
    service: &Service,
    instance: &mut Instance,
    offer: &Offer,
    pool: &mut OfferRemainder,
    principal: Option<&str>,
    now: Timestamp,
) -> Result<InstanceResources, Mismatch> {
    let is_reserving = instance.launches == 0 && !instance.volumes.is_empty();
    let (id, role) = (instance.id.clone(), instance.role.clone());
    let access =
        Access { roles: service.accepted_roles(), instance: Some(&id), is_unreserved_only: is_reserving };
    let has_gpus = offer.resources.iter().any(|it| it.name == "gpus" && it.revocable.is_none());
    let mut amounts = |list: [(&str, f64, Mismatch); 4]| -> Result<Vec<Resource>, Mismatch> {
        let mut taken = Vec::new();
        for (name, amount, mismatch) in list {
            taken.extend(pool.take_scalar(name, amount, |it| access.allows(it)).ok_or(mismatch)?);
        }
        Ok(taken)
    };
    let (mut tasks, mut resources, mut n_gpus) = (Vec::new(), Vec::new(), 0);
    for needs in service.tasks() {
        n_gpus += needs.gpus;
        resources.push(amounts([
            ("cpus", needs.cpus, Mismatch::InsufficientCpus),
            ("mem", needs.mem, Mismatch::InsufficientMemory),
            ("disk", needs.disk, Mismatch::InsufficientDisk),
            ("gpus", needs.gpus.into(), Mismatch::InsufficientGpus),
        ])?);
    }
    let mut executor = match service.executor() {
        Some(needs) => amounts([
            ("cpus", needs.cpus, Mismatch::InsufficientCpus),
            ("mem", needs.mem, Mismatch::InsufficientMemory),
            ("disk", needs.disk, Mismatch::InsufficientDisk),
            ("gpus", 0.0, Mismatch::InsufficientGpus),
        ])?,
        None => Vec::new(),
    };
    let mut made = Vec::new();
    for ((_, wanted), volume) in service.persistent_volumes().into_iter().zip(&instance.volumes) {
        let found = match is_reserving {
            true => volumes::take_disk(pool, wanted, access).ok_or(Mismatch::InsufficientDisk)?,
            false => volumes::find(pool, volume).ok_or(Mismatch::NoCorrespondingReservationFound)?,
        };
        made.push(found);
    }
    for (needs, resources) in service.tasks().into_iter().zip(&mut resources) {
        let mut ports = Vec::new();
        for wanted in needs.ports.iter().filter_map(|port| port.host) {
            let (port, resource) =
                pool.take_port(wanted, |it| access.allows(it)).ok_or(Mismatch::InsufficientPorts)?;
            ports.push(port);
            resources.push(resource);
        }
        tasks.push(Task::new(needs.name, ports, needs.has_health_check, now));
    }
    // Leave GPU agents to workloads that need GPUs.
    if has_gpus && n_gpus == 0 {
        return Err(Mismatch::DeclinedScarceResources);
    }
    if is_reserving {
        let all = resources.iter_mut().flatten().chain(&mut executor).chain(&mut made);
        all.for_each(|resource| volumes::reserve(resource, &role, principal, &id));
        made = made
            .iter()
            .zip(&instance.volumes)
            .map(|(disk, volume)| volumes::make(disk, volume, principal))
            .collect();
    }
    tasks.shrink_to_fit();
    instance.tasks = tasks;
    Ok(InstanceResources { tasks: resources, executor, volumes: made })
}

impl InstanceResources {
    /// Returns the resources to reserve for a new instance: all of them, with volumes as plain disk.
    fn reserved(&self) -> Vec<Resource> {
        let disks = self.volumes.iter().map(volumes::plain);
        self.tasks.iter().flatten().chain(&self.executor).cloned().chain(disks).collect()
    }
}
