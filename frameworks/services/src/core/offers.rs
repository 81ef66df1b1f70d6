//! Decides which roles need offers, and fits one instance into an offer.

use std::collections::BTreeSet;

use mesos_api::resources::Scalar;
use mesos_api::v1::{Offer, Resource};
use mesos_driver::OfferRemainder;
use uuid::Uuid;

use super::capacity::GpuChoice;
use super::fixed_ports::BusyMachines;
use super::host_ports::HostPorts;
use super::instance::{LocalVolume, Task, new_id};
use super::launch::InstanceResources;
use super::pool::{Access, Mismatch, overcommitted};
use super::rollout::{Halt, Hold};
use super::{Instance, ManagedService, Services, Settings, Timestamp, constraints, volumes};
use crate::spec::{PathId, Port, ServiceSpec};

impl Services {
    /// Returns the roles that need offers now.
    pub(crate) fn wanted_roles(&self, now: Timestamp) -> BTreeSet<String> {
        let is_waiting = |id| self.all.get(id).is_some_and(|it| it.launchable_versions(now).next().is_some());
        let roles =
            self.index.queued.iter().filter(|(_, ids)| ids.iter().any(is_waiting)).map(|(role, _)| role);
        let watching =
            self.stranded.union(&self.global).filter_map(|id| self.all.get(id)?.target_spec().role());
        let pulling = self.waiting_pulls().filter_map(|(.., spec)| spec.role());
        roles
            .chain(watching)
            .chain(pulling)
            .chain(self.roles_of_unattached_volumes())
            .map(str::to_owned)
            .collect()
    }

    /// Returns all roles that the framework subscribes to.
    pub(crate) fn roles(&self) -> BTreeSet<&str> {
        self.index.roles().chain([&*self.settings.role]).collect()
    }

    pub(super) fn dequeue(&mut self, id: &PathId) {
        if self.queued.remove(id) {
            self.index.queued.remove(id);
        }
    }

    /// Returns the services that have instances to launch and are not in backoff.
    pub(super) fn waiting(&self, now: Timestamp) -> impl Iterator<Item = (&PathId, &ManagedService)> {
        let queued = self.queued.iter().filter_map(|id| self.all.get_key_value(id));
        queued.filter(move |(_, managed)| managed.launchable_versions(now).next().is_some())
    }
}

/// An instance to place.
pub(super) struct Launch<'a> {
    pub(super) id: &'a PathId,
    pub(super) managed: &'a ManagedService,
    pub(super) version: Timestamp,
    /// Whether the agent's maintenance is due, so that only an instance that cannot move starts there.
    pub(super) is_vacating: bool,
    pub(super) busy: &'a mut BusyMachines,
    pub(super) allowance: &'a Allowance,
}

/// What the [capacity](super::capacity) adds to an offer.
pub(super) struct Allowance {
    /// The CPUs of the instance, with its executor's.
    pub(super) cpus: Scalar,
    /// How many of them the offer may lack.
    pub(super) overcommit_max: Scalar,
    pub(super) gpus: Result<GpuChoice, Mismatch>,
}

/// Places an instance on `offer`, or returns why it does not fit.
pub(super) fn fit(
    Launch { id, managed, version, is_vacating, busy, allowance }: Launch<'_>,
    offer: &Offer,
    pool: &mut OfferRemainder,
    host_ports: &mut HostPorts,
    settings: &Settings,
    now: Timestamp,
    uuid: &mut impl FnMut() -> Uuid,
) -> Result<(Instance, InstanceResources), Mismatch> {
    let is_restore = version != managed.status.target;
    let (service, template_id) = managed.launched_as(version);
    if !is_for_role(offer, &service) {
        return Err(Mismatch::UnfulfilledRole);
    }
    let (agent, is_global) = (offer.agent_id.as_str(), managed.is_global());
    if is_global && !is_restore && (managed.status.exits.includes(agent) || managed.coverage.excludes(agent))
    {
        return Err(Mismatch::UnfulfilledConstraint);
    }
    let mut waiting = Vec::new();
    if service.template.has_persistent_volumes() {
        // The volumes of a global service belong to their agent, however many agents there are.
        let is_due = |it: &Instance| if is_global { it.agent_id == agent } else { it.spare_since.is_none() };
        waiting.extend(managed.instances.values().filter(|it| it.is_waiting() && is_due(it)));
    }
    let n_waiting = waiting.len();
    if is_restore && matches!(managed.hold(), None | Some(Hold::Halted(Halt::Frozen))) {
        waiting.retain(|it| it.template_id != managed.status.template_id);
    }
    // A failing version must not spread to the volumes of other instances.
    waiting.sort_by_key(|it| it.template_id != template_id);
    let again = waiting.into_iter().find(|it| it.agent_id == agent && has_volumes(pool, it));
    if again.is_none() {
        // Ignore outdated and evicted instances, which are about to be replaced.
        let others = managed.instances.values().filter(|it| {
            let is_leaving = it.is_being_killed() || (it.is_evicted && !it.is_waiting());
            it.template_id == template_id && !is_leaving
        });
        if !constraints::are_satisfied(
            &service.template.constraints,
            offer,
            others,
            settings.region.as_deref(),
        ) || (is_global && managed.covers(agent, template_id))
        {
            return Err(Mismatch::UnfulfilledConstraint);
        }
        // Relaunch on existing volumes before creating new ones.
        if n_waiting >= managed.to_launch {
            return Err(Mismatch::NoCorrespondingReservationFound);
        }
    }
    if is_in_maintenance(offer, now) || (is_vacating && (again.is_none() || is_global)) {
        return Err(Mismatch::AgentMaintenance);
    }
    let mut instance = again.cloned().unwrap_or_else(|| Instance {
        id: new_id(id, uuid()),
        role: service.role().unwrap_or("*").to_owned(),
        volumes: new_volumes(id, &service, uuid),
        ..Instance::default()
    });
    let mut left = with_missing_cpus(pool, offer, &service, allowance);
    let taken = take(
        &service,
        &mut instance,
        &mut left,
        &allowance.gpus,
        host_ports,
        settings.principal.as_deref(),
        now,
    )?;
    instance.set_agent(offer, &service);
    busy.claim(&instance)?;
    *pool = left;
    instance.launches += 1;
    (instance.version, instance.template_id, instance.staged_at) = (version, template_id, now);
    instance.spare_since = None;
    instance.reset_for_launch();
    Ok((instance, taken))
}

/// Returns a copy of `pool`, with the CPUs that it lacks if the instance may overcommit so many.
fn with_missing_cpus(
    pool: &OfferRemainder,
    offer: &Offer,
    service: &ServiceSpec,
    allowance: &Allowance,
) -> OfferRemainder {
    // The CPUs of an instance with its own volumes are reserved for it.
    if allowance.overcommit_max.is_zero() || service.template.has_persistent_volumes() {
        return pool.clone();
    }
    let access = Access { roles: service.template.accepted_roles.as_deref(), ..Access::default() };
    let missing = allowance.cpus - pool.resources().filter(|entry| access.allows(entry)).cpus();
    if missing.is_zero() || missing > allowance.overcommit_max {
        pool.clone()
    } else {
        overcommitted(pool, offer, missing)
    }
}

pub(super) fn is_for_role(offer: &Offer, service: &ServiceSpec) -> bool {
    let offered_to = offer.allocation_info.as_ref().and_then(|it| it.role.as_deref());
    offered_to.is_none_or(|role| role == service.role().unwrap_or("*"))
}

/// Returns whether the agent is inside its maintenance window. A window without a duration never expires.
pub(super) fn is_in_maintenance(offer: &Offer, now: Timestamp) -> bool {
    offer.unavailability.as_ref().is_some_and(|window| {
        let elapsed = i128::from(now.0) * 1_000_000 - i128::from(window.start.nanoseconds);
        elapsed >= 0 && window.duration.as_ref().is_none_or(|it| elapsed < i128::from(it.nanoseconds))
    })
}

fn has_volumes(pool: &OfferRemainder, instance: &Instance) -> bool {
    instance.volumes.iter().all(|volume| volumes::find(&mut pool.clone(), volume).is_some())
}

fn new_volumes(id: &PathId, service: &ServiceSpec, uuid: &mut impl FnMut() -> Uuid) -> Vec<LocalVolume> {
    let volumes = service.template.persistent_volumes();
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

/// Takes an instance's resources from the offer, and sets `instance.task`.
fn take(
    service: &ServiceSpec,
    instance: &mut Instance,
    pool: &mut OfferRemainder,
    gpus: &Result<GpuChoice, Mismatch>,
    host_ports: &mut HostPorts,
    principal: Option<&str>,
    now: Timestamp,
) -> Result<InstanceResources, Mismatch> {
    let is_reserving = instance.launches == 0 && !instance.volumes.is_empty();
    let (id, role) = (instance.id.clone(), instance.role.clone());
    let access = Access {
        roles: service.template.accepted_roles.as_deref(),
        instance: Some(&id),
        is_unreserved_only: is_reserving,
    };
    let mut amounts = |list: &[(&str, f64, Mismatch)]| -> Result<Vec<Resource>, Mismatch> {
        let mut taken = Vec::new();
        for &(name, amount, mismatch) in list {
            taken.extend(pool.take_scalar(name, amount, |it| access.allows(it)).ok_or(mismatch)?);
        }
        Ok(taken)
    };
    let mut resources = amounts(&[
        ("cpus", service.template.resources.cpus, Mismatch::InsufficientCpus),
        ("mem", service.template.resources.mem, Mismatch::InsufficientMemory),
        ("disk", service.template.resources.disk, Mismatch::InsufficientDisk),
    ])?;
    let gpus = gpus.clone()?;
    resources.extend(amounts(&[("gpus", gpus.amount.to_f64(), Mismatch::InsufficientGpus)])?);
    let mut executor = match service.template.process.executor.as_ref().map(|it| it.resources) {
        Some(needs) => amounts(&[
            ("cpus", needs.cpus, Mismatch::InsufficientCpus),
            ("mem", needs.mem, Mismatch::InsufficientMemory),
            ("disk", needs.disk, Mismatch::InsufficientDisk),
        ])?,
        None => Vec::new(),
    };
    let mut made = Vec::new();
    for ((_, wanted), volume) in service.template.persistent_volumes().zip(&instance.volumes) {
        let found = match is_reserving {
            true => volumes::take_disk(pool, wanted, access).ok_or(Mismatch::InsufficientDisk)?,
            false => volumes::find(pool, volume).ok_or(Mismatch::NoCorrespondingReservationFound)?,
        };
        made.push(found);
    }
    let wanted_ports: Vec<_> = service.template.network.ports.iter().filter_map(Port::host_port).collect();
    let mut ports = Vec::new();
    for &wanted in &wanted_ports {
        let wanted = match wanted {
            0 => host_ports.choose(pool, access, &wanted_ports).ok_or(Mismatch::InsufficientPorts)?,
            port => port,
        };
        match pool.take_port(wanted, |it| access.allows(it)) {
            Some((_, resource)) => resources.push(resource),
            None if service.template.network.unmanaged_ports().contains(&wanted) => {}
            None => return Err(Mismatch::InsufficientPorts),
        }
        ports.push(wanted);
    }
    if is_reserving {
        let all = resources.iter_mut().chain(&mut executor).chain(&mut made);
        all.for_each(|resource| volumes::reserve(resource, &role, principal, &id));
        made = made
            .iter()
            .zip(&instance.volumes)
            .map(|(disk, volume)| volumes::make(disk, volume, principal))
            .collect();
    }
    instance.task = Some(Task::new(ports, !service.template.health_checks.is_empty(), now));
    Ok(InstanceResources {
        task: resources,
        executor,
        volumes: made,
        shared_gpu: gpus.shared,
        ..InstanceResources::default()
    })
}

impl InstanceResources {
    /// Returns the resources to reserve for a new instance: all of them, with volumes as plain disk.
    pub(super) fn reserved(&self) -> Vec<Resource> {
        let disks = self.volumes.iter().map(volumes::plain);
        self.task.iter().chain(&self.executor).cloned().chain(disks).collect()
    }
}
