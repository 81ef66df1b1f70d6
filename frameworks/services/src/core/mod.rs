//! The services state machine. It takes specs, status updates and offers, and decides what to launch
//! and kill. It does no I/O and never reads the clock.
//!
//! | module | contents |
//! | --- | --- |
//! | `stacks` | revisions: planning and applying them, dependencies, image digests, rollbacks |
//! | `ids` | the IDs of agents and instances |
//! | `spec` | one version of a service |
//! | `admission`, `dependencies`, `lookup` | the checks of a request that need the other services |
//! | `managed`, `instance` | a service, and one running copy of it |
//! | `replace`, `converge` | how many instances start and stop next, and which |
//! | `publication` | when an instance is ready, stable, published and withdrawn |
//! | `rollout` | one service's move to its latest spec: canaries, the deadline, failure |
//! | `tasks`, `health` | status updates, check results and timeouts |
//! | `unreachable` | the unreachable tasks that may still run, and the changes that they hold up |
//! | `global`, `restart`, `schedule` | how many instances a global, finished or scheduled service wants |
//! | `timetable` | when a scheduled service runs next, and how its runs have ended |
//! | `slots` | the numbers of instances, for `{{.Task.Slot}}` |
//! | `placement`, `spread`, `agents`, `host_ports` | choosing agents and ports, and which instances to stop |
//! | `capacity`, `overcommit` | shares of GPUs, and the CPUs that a replacement may take beyond its offer |
//! | `offers`, `constraints`, `volumes`, `launch` | matching offers and building tasks |
//! | `named_volumes` | volumes that belong to a group, and that its services share |
//! | `releases` | the volumes that await destruction |
//! | `residency` | volumes whose agent has a new ID, or is gone |
//! | `addresses` | virtual IPs, overlay IPs and published ports |
//! | `problems`, `crashes`, `crash_history`, `risks` | what `mesos status` reports |
//! | `restore`, `receipt` | comparing restored state with what runs, and taking back unchanged tasks |
//! | `wakeups`, `clock` | timers, and steps of the wall clock |
//! | `index` | services by role, and the service ports and addresses in use |
//! | `event`, `transition` | what subscribers are told about services, and about revisions |
//! | `stored` | persistence |

mod addresses;
mod admission;
mod agents;
mod capacity;
mod clock;
mod constraints;
mod converge;
mod crash_history;
mod crashes;
mod dependencies;
mod event;
mod fixed_ports;
mod gauges;
mod global;
mod health;
mod host_ports;
mod ids;
mod index;
mod instance;
mod launch;
mod lookup;
mod managed;
mod master_limits;
pub(crate) mod named_volumes;
mod offers;
mod overcommit;
mod placement;
mod pool;
mod ports;
mod problems;
mod publication;
mod receipt;
mod releases;
mod replace;
mod residency;
mod restart;
mod restore;
mod risks;
mod rollout;
mod schedule;
mod shares;
mod slots;
mod spec;
mod spread;
mod stacks;
mod stored;
mod tasks;
#[cfg(test)]
pub(super) mod tests;
mod timetable;
mod transition;
mod unreachable;
mod volumes;
mod wakeups;

pub(crate) use self::master_limits::MasterLimits;
use std::collections::{BTreeMap, BTreeSet, HashMap};

pub(super) use self::spec::Spec;
pub(super) use agents::SEARCH_ROUND;
pub(super) use event::{Event, EventKind, InstanceEvent};
pub(super) use ids::{AgentId, InstanceId};
pub(super) use instance::{Address, CheckFailure, Instance, Life, Task};
pub(super) use launch::{ExtraVariables, needs_of, variable_name};
pub(super) use managed::ManagedService;
pub(super) use mesos_api::Timestamp;
use offers::is_in_maintenance;
pub(super) use pool::Mismatch;
pub(super) use ports::{AssignedPort, assigned_ports, check_address};
pub(super) use shares::check_shares;
pub(super) use stacks::{
    ChangeError, Edit, Edits, OneOff, Promotion, Refresh, Request, Revision, SERVICES_MAX, Stack, Turnover,
};
pub(super) use transition::{Deletion, Transition};
pub(super) use unreachable::Leftover;

use super::access::Audience;
use super::spec::PathId;

/// All stacks and their services.
#[derive(Default)]
pub(super) struct Services {
    pub(super) settings: Settings,
    pub(super) all: BTreeMap<PathId, ManagedService>,
    pub(super) stacks: BTreeMap<PathId, Stack>,
    /// The stacks whose latest revision is not good, or has services left to remove.
    pub(super) unfinished: BTreeSet<PathId>,
    /// The unfinished stacks in which something has happened.
    to_reconcile: BTreeSet<PathId>,
    /// The images that are being resolved, by service.
    pulls: BTreeMap<PathId, stacks::Pull>,
    /// The version of the latest request. Not stored.
    last_version: Timestamp,
    /// The agents that the master has no contact with. A lost connection is no reason to replace an instance.
    pub(super) absent_agents: BTreeSet<AgentId>,
    /// The agents that are draining or due for maintenance.
    vacating_agents: BTreeMap<AgentId, mesos_api::vacate::VacateReason>,
    wakeups: wakeups::Wakeups,
    /// Maps each instance ID to its service.
    owners: HashMap<InstanceId, PathId>,
    /// A superset of the services that have instances to launch.
    queued: BTreeSet<PathId>,
    /// The services with volumes on an unreachable agent. They need offers, because the volumes may reappear
    /// under a new agent ID.
    stranded: BTreeSet<PathId>,
    /// By task ID.
    unreachable: BTreeMap<String, unreachable::UnreachableTask>,
    /// The global services that are not suspended.
    global: BTreeSet<PathId>,
    agents: agents::KnownAgents,
    capacity: capacity::ClusterCapacity,
    index: index::Index,
    named_volumes: named_volumes::NamedVolumes,
    pub(super) releases: releases::Releases,
    /// Since when an agent's offers have lacked the reservation of a lost first launch, by instance ID.
    unreserved_since: BTreeMap<InstanceId, Timestamp>,
    address_cursor: addresses::AddressCursor,
    /// See `template_hash`.
    salt: String,
    effects: Vec<Effect>,
    dirty: stored::DirtyKeys,
    /// Services whose instances or specs may have changed.
    changed: BTreeSet<PathId>,
    transitions: Vec<Transition>,
}

/// Scheduler-wide settings.
#[derive(Debug, Clone)]
pub(super) struct Settings {
    /// The default role for services.
    pub(super) role: String,
    /// The framework's principal. The master rejects reservations and volumes without it.
    pub(super) principal: Option<String>,
    /// The masters' region. Services stay in it unless a constraint selects another.
    pub(super) region: Option<String>,
    /// The subnet for virtual and overlay IPs.
    pub(super) subnet: mesos_discovery::Subnet,
    /// `None` unless the scheduler runs in a master.
    pub(super) limits: Option<MasterLimits>,
    pub(super) variables: ExtraVariables,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            role: "*".to_owned(),
            principal: None,
            region: None,
            subnet: Default::default(),
            limits: None,
            variables: |_, _, _| Vec::new(),
        }
    }
}

/// A side effect for the scheduler to perform.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Effect {
    Kill {
        task_id: String,
        agent_id: AgentId,
        /// The kill grace period in seconds.
        grace: Option<f64>,
    },
    /// Publish an event to subscribers.
    Event(Event, Audience),
}

impl Services {
    /// Resumes work after [`load`](Self::load). Task reconciliation follows.
    pub(super) fn resume(&mut self, now: Timestamp) {
        for id in self.all.keys().cloned().collect::<Vec<_>>() {
            self.converge(&id, now);
        }
        self.to_reconcile.clone_from(&self.unfinished);
        self.reconcile(now);
    }

    /// Returns the effects queued since the last call. The caller must persist the related changes first.
    pub(super) fn take_effects(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.effects)
    }

    /// Returns the services whose instances or specs may have changed since the last call.
    pub(super) fn take_changed(&mut self) -> BTreeSet<PathId> {
        std::mem::take(&mut self.changed)
    }

    /// Looks up an instance and its service by instance ID or task ID.
    pub(super) fn instance(&self, id: &str) -> Option<(&PathId, &Instance)> {
        let find = |id: &str| {
            let owner = self.owners.get(id)?;
            Some((owner, self.all.get(owner)?.instances.get(id)?))
        };
        find(id).or_else(|| find(instance::instance_of(id)))
    }

    /// Returns the task ID and agent ID of every task that should exist.
    pub(super) fn tasks(&self) -> impl Iterator<Item = (String, &str)> {
        let instances = self.all.values().flat_map(|managed| managed.instances.values());
        let has_live_task = |it: &&Instance| match &it.task {
            Some(task) => !it.is_waiting() && !task.has_terminated(),
            None => false,
        };
        instances.filter(has_live_task).map(|it| (it.task_id(), &*it.agent_id))
    }

    /// Returns the clients that may see the service `id`.
    pub(super) fn audience(&self, id: &PathId) -> Audience {
        Audience::of(self.all.get(id).map(|managed| &**managed.latest_spec()))
    }

    /// Returns the starts and ends of revisions since the last call.
    pub(super) fn take_transitions(&mut self) -> Vec<Transition> {
        std::mem::take(&mut self.transitions)
    }

    /// Moves a service toward its spec, and reconciles its stack.
    pub(super) fn drive(&mut self, id: &PathId, now: Timestamp) {
        self.touch(id);
        self.converge(id, now);
        self.reconcile(now);
    }

    /// Notes that something has happened to a service that its stack may be waiting for.
    fn touch(&mut self, id: &PathId) {
        let stack = self.all.get(id).map(|it| &it.stack).filter(|it| self.unfinished.contains(*it));
        self.to_reconcile.extend(stack.cloned());
    }

    /// Removes a deleted service once it has no instances left.
    fn remove_if_empty(&mut self, id: &PathId, now: Timestamp) {
        let Some(managed) = self.all.get_mut(id).filter(|it| it.is_being_deleted) else { return };
        let waiting = managed.instances.values().filter(|it| it.is_waiting());
        for instance in waiting.map(|it| it.id.clone()).collect::<Vec<_>>() {
            self.retire(id, &instance, now);
        }
        if self.all.get(id).is_some_and(|managed| managed.instances.is_empty()) {
            self.event(id, EventKind::Removed, now);
            self.all.remove(id).inspect(|managed| self.index.remove(id, managed));
            self.dirty.services.insert(id.clone());
        }
    }

    /// Kills an instance's tasks.
    pub(super) fn kill(&mut self, id: &InstanceId, now: Timestamp) {
        self.kill_within(id, None, now);
    }

    /// Like `kill`. `grace_secs` replaces the service's grace period.
    fn kill_within(&mut self, id: &InstanceId, grace_secs: Option<u32>, now: Timestamp) {
        let Some(owner) = self.owners.get(id).cloned() else { return };
        let Some(managed) = self.all.get_mut(&owner) else { return };
        let Some(service) = managed.instances.get(id).map(|it| managed.spec_of(it).clone()) else { return };
        let Some(instance) = managed.instances.get_mut(id).filter(|it| !it.is_waiting()) else { return };
        if instance.task.as_ref().is_some_and(|task| !task.has_terminated()) {
            self.effects.push(Effect::Kill {
                task_id: instance.task_id(),
                agent_id: instance.agent_id.clone(),
                grace: grace_secs.or(service.template.process.stop_grace_seconds).map(f64::from),
            });
        }
        let was_unreachable = instance.is_unreachable();
        instance.life = Life::Killing { since: now };
        self.dirty.instances.insert(id.to_owned());
        if was_unreachable {
            // An unreachable agent cannot confirm the kill. If the task comes back, it is killed as an
            // orphan.
            self.retire(&owner, id, now);
            // No status update will start the service's next step.
            self.wakeups.wake_by(&owner, now);
        }
    }
}
