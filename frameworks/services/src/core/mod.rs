//! The apps and pods of a cluster as one value: it takes definitions, states of tasks and offers, and says what to launch and
//! kill. Nothing here waits, asks for the time, or talks to anybody.
//!
//! | file | contents |
//! | --- | --- |
//! | `change`, `groups` | new definitions, and what they mean for what runs |
//! | `deployment`, `dependencies` | a change in steps, in the order of the dependencies |
//! | `managed`, `instance` | an app or pod, and a running copy of it |
//! | `replace` | how new instances take the place of old ones |
//! | `tasks`, `health` | what agents tell, what checks find, and what time brings |
//! | `offers`, `constraints`, `pool`, `volumes`, `launch` | from an offer to the tasks of an instance |
//! | `once` | tasks of jobs |
//! | `stored` | what outlives the program |

mod change;
mod constraints;
mod dependencies;
mod deployment;
mod groups;
mod health;
mod instance;
mod launch;
mod managed;
pub(super) mod moment;
mod offers;
pub(super) mod once;
mod pool;
mod ports;
mod replace;
mod stored;
mod tasks;
#[cfg(test)]
pub(super) mod tests;
mod volumes;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use serde_json::{Value, json};

use super::definition::PathId;

pub(super) use change::{Refusal, Request, Started};
pub(super) use deployment::{Action, Deployment};
pub(super) use groups::Group;
pub(super) use instance::{Instance, Phase, Task};
pub(super) use managed::Managed;
pub(super) use moment::Moment;
pub(super) use pool::Mismatch;
pub(super) use ports::{Numbered, check_address, numbered, readiness_address};
pub(super) use tasks::addresses_of;

/// The apps and pods, and the changes that are not complete.
#[derive(Default)]
pub(super) struct Services {
    pub(super) settings: Settings,
    pub(super) all: BTreeMap<PathId, Managed>,
    /// Groups with settings of their own. Others exist while something is in them.
    pub(super) groups: BTreeMap<PathId, Group>,
    pub(super) deployments: Vec<Deployment>,
    /// Deleted definitions, to go back to an earlier version of a group.
    removed: Vec<groups::Removed>,
    /// The services of the instances, by the ids of these.
    owners: HashMap<String, PathId>,
    /// Includes all services that have instances to launch.
    queued: BTreeSet<PathId>,
    /// The roles of all services, as they were last stored.
    roles: BTreeSet<String>,
    /// Volumes that nobody needs any more, by the instances that had them.
    unneeded: BTreeMap<String, volumes::Unneeded>,
    last_version: Moment,
    effects: Vec<Effect>,
    unstored: stored::Unstored,
    /// Services that may have other instances than before.
    changed: BTreeSet<PathId>,
}

/// What an operator sets.
#[derive(Debug, Clone)]
pub(super) struct Settings {
    /// The role of services that name none.
    pub(super) role: String,
    /// That of the framework. Masters refuse reservations and volumes without it.
    pub(super) principal: Option<String>,
    /// The region of the masters. Services stay there unless a constraint names another.
    pub(super) region: Option<String>,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings { role: "*".to_owned(), principal: None, region: None }
    }
}

/// What has to happen outside.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Effect {
    Kill {
        task_id: String,
        agent_id: String,
        /// In seconds.
        grace: Option<f64>,
    },
    /// Tell those who listen.
    Event(Value),
    /// An event with the field `plan`. All events of a deployment share the plan, which can be large.
    DeploymentEvent { event: Value, plan: Arc<Value> },
}

fn event(kind: &str, now: Moment, fields: Value) -> Value {
    let mut event = json!({"eventType": kind, "timestamp": now});
    if let (Value::Object(event), Value::Object(fields)) = (&mut event, fields) {
        event.extend(fields);
    }
    event
}

impl Services {
    /// Goes on after [`load`](Self::load). What agents say about the instances follows.
    pub(super) fn resume(&mut self, now: Moment) {
        for id in self.all.keys().cloned().collect::<Vec<_>>() {
            self.settle(&id, now);
        }
        self.advance_deployments(now);
    }

    /// The same for one service, after some of its instances were killed.
    pub(super) fn resume_one(&mut self, id: &PathId, now: Moment) {
        self.drive(id, now);
    }

    /// What has to happen since the last call. What was changed for it is stored first.
    pub(super) fn take_effects(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.effects)
    }

    /// The services whose instances or definitions may have changed since the last call.
    pub(super) fn take_changed(&mut self) -> BTreeSet<PathId> {
        std::mem::take(&mut self.changed)
    }

    /// The service and the instance of a task, or of the instance itself.
    pub(super) fn instance(&self, id: &str) -> Option<(&PathId, &Instance)> {
        let find = |id: &str| {
            let owner = self.owners.get(id)?;
            Some((owner, self.all.get(owner)?.instances.get(id)?))
        };
        find(id).or_else(|| find(instance::instance_of(id)))
    }

    /// The ids of the tasks that should exist, with their agents.
    pub(super) fn tasks(&self) -> impl Iterator<Item = (String, &str)> {
        let instances = self.all.values().flat_map(|managed| managed.instances.values());
        instances.filter(|it| !it.is_waiting()).flat_map(|instance| {
            let tasks = instance.tasks.iter().filter(|task| !task.has_ended());
            tasks.map(|task| (instance.task_id(task), &*instance.agent_id))
        })
    }

    fn event(&mut self, kind: &str, now: Moment, fields: Value) {
        self.effects.push(Effect::Event(event(kind, now, fields)));
    }

    /// A new version: a time that no other version has.
    fn next_version(&mut self, now: Moment) -> Moment {
        self.last_version = Moment(now.0.max(self.last_version.0 + 1));
        self.unstored.deployments = true;
        self.last_version
    }

    /// Brings a service closer to what is wanted, and goes on with the deployments that wait for it.
    fn drive(&mut self, id: &PathId, now: Moment) {
        self.settle(id, now);
        self.advance_deployments(now);
    }

    fn advance_deployments(&mut self, now: Moment) {
        while let Some(n) = self.deployments.iter().position(|it| self.is_step_done(it)) {
            self.next_step(n, now);
        }
    }

    fn settle(&mut self, id: &PathId, now: Moment) {
        self.changed.insert(id.clone());
        self.queued.remove(id);
        let Some(managed) = self.all.get_mut(id) else { return };
        let config = managed.config;
        let is_old = |it: &Instance| it.config != config;
        let mut kills = Vec::new();
        managed.to_launch = 0;
        if managed.is_leaving {
            kills = managed.select(usize::MAX, |_| true);
        } else {
            let counts = managed.counts();
            let service = managed.enforced();
            let has_volumes = !service.persistent_volumes().is_empty();
            let next = replace::next(managed.wanted, counts, service.upgrade_strategy(), has_volumes);
            let is_known = |it: &Instance| !it.is_checked() || !it.awaits_check;
            let is_unhealthy = |it: &Instance| is_old(it) && !it.counts_as_healthy() && is_known(it);
            kills.extend(managed.select(next.kill_old_unhealthy, is_unhealthy));
            kills.extend(managed.select(next.kill_old, |it| is_old(it) && it.counts_as_healthy()));
            let too_many = (counts.new + counts.new_waiting).saturating_sub(managed.wanted);
            let is_inactive = |it: &Instance| matches!(it.phase, Phase::Inactive(_));
            kills.extend(managed.select(too_many, |it| !is_old(it) && !is_inactive(it)));
            managed.to_launch = next.launch;
            managed.queue.since = (next.launch > 0).then(|| managed.queue.since.unwrap_or(now));
            if next.launch == 0 {
                managed.queue = managed::Queue::default();
            } else {
                self.queued.insert(id.clone());
            }
        }
        for instance in kills {
            self.kill(&instance, now);
        }
        self.set_spares_aside(id, now);
        self.remove_if_empty(id, now);
    }

    /// The end of a deleted service.
    fn remove_if_empty(&mut self, id: &PathId, now: Moment) {
        let Some(managed) = self.all.get_mut(id).filter(|it| it.is_leaving) else { return };
        let waiting = managed.instances.values().filter(|it| it.is_waiting());
        for instance in waiting.map(|it| it.id.clone()).collect::<Vec<_>>() {
            self.retire(id, &instance, now);
        }
        if self.all.get(id).is_some_and(|managed| managed.instances.is_empty()) {
            self.all.remove(id);
            self.unstored.services.insert(id.clone());
            self.event("app_terminated_event", now, json!({"appId": id}));
        }
    }

    /// Tells the tasks of an instance to end.
    pub(super) fn kill(&mut self, id: &str, now: Moment) {
        let Some(owner) = self.owners.get(id).cloned() else { return };
        let Some(managed) = self.all.get_mut(&owner) else { return };
        let Some(service) = managed.instances.get(id).map(|it| managed.of(it).clone()) else { return };
        let Some(instance) = managed.instances.get_mut(id).filter(|it| !it.is_waiting()) else { return };
        for task in instance.tasks.iter().filter(|task| !task.has_ended()) {
            self.effects.push(Effect::Kill {
                task_id: instance.task_id(task),
                agent_id: instance.agent_id.clone(),
                grace: service.tasks().iter().find(|it| it.name == task.name).and_then(|it| it.grace),
            });
        }
        let was_away = matches!(instance.phase, Phase::Away(_) | Phase::Inactive(_));
        instance.phase = Phase::Leaving(now);
        self.unstored.instances.insert(id.to_owned());
        if was_away {
            // Nobody can say that it ends. If it comes back, it is unknown, and killed.
            self.retire(&owner, id, now);
        }
    }
}
