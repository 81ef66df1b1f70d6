//! Restart policies. An instance that is not restarted lowers the number of instances that its service wants.

use mesos_api::v1::{TaskState, TaskStatus, task_status};
use serde::{Deserialize, Serialize};

use super::ids::{AgentId, InstanceId};
use super::tasks::is_lost_with_agent;
use super::{ManagedService, Services};
use crate::spec::PathId;
use crate::spec::Restart;
use crate::stacks::Fault;

/// The exits of the current template. They are stored, so that a failover runs nothing twice.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Exits {
    /// The agent ID of each instance that exited with status 0.
    completed: Vec<AgentId>,
    /// The agent ID of each instance that failed for good.
    failed: Vec<AgentId>,
    /// The latest of these failures.
    pub(super) fault: Option<Fault>,
    /// The restarts that count toward `max_restarts`.
    n_restarts: u64,
}

impl Exits {
    pub(super) fn is_empty(&self) -> bool {
        *self == Exits::default()
    }

    pub(super) fn completed_on(agents: Vec<AgentId>) -> Exits {
        Exits { completed: agents, ..Exits::default() }
    }

    pub(super) fn completed_agents(&self) -> &[AgentId] {
        &self.completed
    }

    /// Returns the number of instances that have ended for good.
    pub(super) fn len(&self) -> usize {
        self.completed.len() + self.failed.len()
    }

    pub(super) fn includes(&self, agent: &str) -> bool {
        self.completed.iter().chain(&self.failed).any(|other| *other == agent)
    }
}

impl ManagedService {
    /// Returns whether all instances have exited with status 0.
    pub(crate) fn has_completed(&self) -> bool {
        self.status.wanted == 0 && !self.status.exits.completed.is_empty() && !self.has_given_up()
    }

    /// Returns whether an instance has failed, and is not restarted until the next change.
    pub(crate) fn has_given_up(&self) -> bool {
        !self.status.exits.failed.is_empty()
    }

    /// Returns whether [`has_given_up`](Self::has_given_up) stops an upgrade. The old instances then keep their places.
    pub(super) fn has_given_up_upgrade(&self) -> bool {
        self.has_given_up()
            && (self.fallback_version().is_some()
                || self.placed_instances().any(|it| it.template_id != self.status.template_id))
    }

    /// Takes `wanted` as the number of instances that the spec asks for. Failed instances get another try, unless they are the
    /// result of a one-off service or of a scheduled run.
    pub(super) fn begin_lifecycle(&mut self, is_new_template: bool) {
        let is_derived = self.is_global() || self.target_spec().template.restart.condition != Restart::Always;
        self.status.requested = is_derived.then_some(self.status.wanted);
        if !is_new_template && (self.is_once() || self.status.schedule.is_some()) {
            return;
        }
        let mut completed = std::mem::take(&mut self.status.exits).completed;
        if !self.is_global() || self.status.wanted == 0 {
            completed.truncate(self.status.wanted);
        }
        if !is_new_template {
            self.status.exits.completed = completed;
        }
    }
}

impl Services {
    /// Derives `wanted` for a service that is global or has a restart policy. Returns whether it changed.
    pub(super) fn update_wanted(&mut self, id: &PathId) -> bool {
        self.global.remove(id);
        let Some(managed) = self.all.get_mut(id) else { return false };
        let Some(requested) = managed.status.requested else { return false };
        let agents = (managed.is_global() && requested > 0)
            .then(|| managed.update_coverage(|agent| self.vacating_agents.contains_key(agent)));
        let failed = if managed.has_given_up_upgrade() { &[][..] } else { &managed.status.exits.failed[..] };
        let exited = managed.status.exits.completed.iter().chain(failed);
        let wanted = match agents {
            Some(mut agents) => {
                self.global.insert(id.clone());
                // A service that runs nowhere is waiting, not deployed.
                let least = usize::from(exited.clone().next().is_none());
                exited.for_each(|agent| _ = agents.remove(agent));
                agents.len().max(least)
            }
            None => requested.saturating_sub(exited.count()),
        };
        let has_changed = managed.status.wanted != wanted;
        managed.status.wanted = wanted;
        has_changed
    }

    /// Applies the restart policy to a terminated instance. Returns whether it has completed, which is no failure.
    ///
    /// An instance that was killed, lost or never started is replaced, unless it may have used its
    /// [only attempt](crate::spec::ServiceSpec::has_one_attempt).
    pub(super) fn record_exit(&mut self, id: &PathId, instance_id: &InstanceId, status: &TaskStatus) -> bool {
        let Some(managed) = self.all.get_mut(id) else { return false };
        let Some(instance) = managed.instances.get(instance_id) else { return false };
        let service = managed.target_spec().clone();
        let policy = service.template.restart;
        let has_exited = matches!(status.state(), TaskState::TaskFinished | TaskState::TaskFailed)
            && status.reason() != task_status::Reason::ContainerLaunchFailed
            && !is_lost_with_agent(status);
        let counts = has_exited || service.has_one_attempt() && !instance.is_discarded();
        if policy.condition == Restart::Always
            || !counts
            || instance.template_id != managed.status.template_id
        {
            return false;
        }
        let n_instances = (managed.status.wanted + managed.status.exits.len()) as u64;
        let exits = &mut managed.status.exits;
        let is_finished = status.state() == TaskState::TaskFinished;
        let has_completed = is_finished && !service.is_server();
        match (policy.condition, policy.max_restarts) {
            _ if has_completed => exits.completed.push(instance.agent_id.clone()),
            (Restart::OnFailure, None) if !is_finished => return false,
            (Restart::OnFailure, Some(most))
                if !is_finished && exits.n_restarts < u64::from(most) * n_instances =>
            {
                exits.n_restarts += 1;
            }
            _ => {
                exits.failed.push(instance.agent_id.clone());
                exits.fault = Some(Fault {
                    task_id: status.task_id.to_string(),
                    host: instance.host.clone(),
                    message: status.message().to_owned(),
                });
            }
        }
        if let Some(schedule) = &mut managed.status.schedule {
            let failed = exits.fault.as_ref().map(|it| it.task_id.clone());
            schedule.note_task(failed.unwrap_or_else(|| status.task_id.to_string()));
        }
        self.dirty.services.insert(id.clone());
        if has_completed {
            self.record_result(id);
        }
        has_completed
    }
}
