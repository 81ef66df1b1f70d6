//! Handles status updates and timeouts of instances.

use std::collections::BTreeSet;

use mesos_api::pull_progress;
use mesos_api::v1::{TaskState, TaskStatus, task_status};

use super::crash_history::Ending;
use super::crashes::CrashKind;
use super::ids::InstanceId;
use super::instance::{Address, Condition, Data, has_terminated, instance_of};
use super::managed::TaskFailure;
use super::{CheckFailure, Effect, EventKind, InstanceEvent, Life, Services, Timestamp};
use crate::spec::{PathId, Unreachable};

/// An instance that is still staging after this many seconds is killed and relaunched.
pub(super) const LAUNCH_TIMEOUT: u64 = 5 * 60;
/// The kill retry interval, in seconds.
const KILL_RETRY_SECS: u64 = 30;

/// Returns whether a task terminated by itself or for failing its health check, and not because someone wanted it to.
fn has_failed(status: &TaskStatus) -> bool {
    let is_drained = status.reason() == task_status::Reason::AgentDraining;
    !is_drained && (status.state() != TaskState::TaskKilled || status.healthy == Some(false))
}

impl Services {
    /// Handles a status update.
    pub(crate) fn status(&mut self, status: &TaskStatus, now: Timestamp) {
        if self.update_pull(status, now) || self.update_named_volumes(status, now) {
            return;
        }
        self.track_reachability(status);
        self.update_task(status, now);
        if status.state() == TaskState::TaskGoneByOperator
            && let Some((id, instance)) = self.instance(status.task_id.as_str())
            && instance.is_waiting()
            && status.agent_id.as_ref().is_some_and(|agent| instance.agent_id == *agent)
        {
            let (id, instance_id) = (id.clone(), instance.id.clone());
            self.lose_volumes(&id, &instance_id, now);
        }
    }

    fn update_task(&mut self, status: &TaskStatus, now: Timestamp) {
        let task_id = status.task_id.as_str();
        let instance_id = InstanceId::from(instance_of(task_id));
        let Some(id) = self.owners.get(&instance_id).cloned() else { return self.handle_orphan(status, now) };
        let Some(managed) = self.all.get_mut(&id) else { return };
        let Some(instance) = managed.instances.get_mut(&instance_id) else { return };
        // After a failover, the master forwards any agent's update for a task that it does not know yet.
        if !instance.is_waiting()
            && status.agent_id.as_ref().is_some_and(|agent| instance.agent_id != *agent)
            && instance.task_mut(task_id).is_some()
        {
            return;
        }
        let (condition, was_healthy) = (instance.condition(), instance.is_healthy());
        let was_waiting = instance.is_waiting();
        // See `resident_tasks`: the termination is already known.
        if was_waiting
            && has_terminated(status.state())
            && status.reason() == task_status::Reason::Reconciliation
        {
            return;
        }
        // The task of a returning agent keeps its volumes out of offers until it is killed, but they do exist.
        if was_waiting
            && matches!(status.state(), TaskState::TaskStarting | TaskState::TaskRunning)
            && let Some(task) = instance.task_mut(task_id)
        {
            task.started_at.get_or_insert(now);
            self.dirty.instances.insert(instance_id.clone());
        }
        let Some(task) = instance.task_mut(task_id).filter(|_| !was_waiting) else {
            // A task from an earlier launch, whose agent was unreachable.
            return self.handle_orphan(status, now);
        };
        if pull_progress::is_report(status) {
            task.pull_progress.clone_from(&status.message);
            // The agent has a timeout for the pull. Postpone the launch timeout, but not with a write for each report.
            if now.secs_since(instance.staged_at) >= LAUNCH_TIMEOUT / 2 {
                instance.staged_at = now;
                self.dirty.instances.insert(instance_id);
            }
            return;
        }
        task.pull_progress = None;
        let state = status.state();
        let is_new = task.state != Some(state);
        if is_new {
            (task.state, task.since) = (Some(state), now);
            self.dirty.instances.insert(instance_id.clone());
        }
        // After a failover, reconciliation can report a terminal state before TASK_RUNNING is resent. Such a
        // task may have written to its volumes.
        let is_reconciled_end = status.reason() == task_status::Reason::Reconciliation
            && matches!(state, TaskState::TaskFailed | TaskState::TaskKilled);
        if matches!(state, TaskState::TaskRunning | TaskState::TaskFinished) || is_reconciled_end {
            task.started_at.get_or_insert(now);
        }
        task.message = status.message().to_owned();
        let networks = status.container_status.iter().flat_map(|it| &it.network_infos);
        let addresses = networks.flat_map(|network| {
            let ips = network.ip_addresses.iter().filter_map(|it| it.ip_address.clone());
            ips.map(|ip| Address { network: network.name.clone(), ip })
        });
        task.addresses = addresses.collect();
        task.check = status.check_status;
        let known_cause = task.failing_checks.get(&Some(0)).map(|it| it.cause.clone());
        if matches!(state, TaskState::TaskRunning | TaskState::TaskFinished) {
            self.dirty.volumes |=
                self.named_volumes.note_start(&id, managed.spec_of(&managed.instances[&instance_id]));
        }
        if is_new {
            self.instance_event(&instance_id, InstanceEvent::TaskChanged, now);
        }
        // Other updates repeat the health, but their message is about something else.
        let is_result = status.reason() == task_status::Reason::TaskHealthCheckStatusUpdated;
        if let Some(is_healthy) = status.healthy {
            let cause = status.message.clone().filter(|it| is_result && !it.is_empty()).or(known_cause);
            let failure =
                (!is_healthy).then(|| cause.unwrap_or_else(|| "the check on the agent failed".to_owned()));
            self.note_check(
                task_id,
                Some(0),
                failure.clone().map(|cause| CheckFailure { cause, is_answer: true }),
            );
            self.record_health(task_id, 0, failure, now);
        } else if is_result && let Some(cause) = status.message.clone() {
            // A failure within the grace period is reported, but not counted.
            self.note_check(task_id, Some(0), Some(CheckFailure { cause, is_answer: true }));
        }
        self.advance(&id, &instance_id, state, status, now);
        self.emit_instance_events(&instance_id, condition, was_healthy, now);
        self.instance_changed(&id, now);
    }

    /// Updates an instance's phase after one of its tasks has changed state.
    fn advance(
        &mut self,
        id: &PathId,
        instance_id: &InstanceId,
        state: TaskState,
        status: &TaskStatus,
        now: Timestamp,
    ) {
        let Some(managed) = self.all.get_mut(id) else { return };
        let spec = managed.target_spec();
        let ends_with_agent = spec.has_one_attempt() && spec.on_unreachable() != Unreachable::Wait;
        let Some(instance) = managed.instances.get_mut(instance_id) else { return };
        if state == TaskState::TaskUnreachable {
            if ends_with_agent {
                self.instance_terminated(id, instance_id, state, status, now);
            } else if instance.is_being_killed() {
                self.retire(id, instance_id, now);
            } else {
                self.unreachable(id, instance_id, now);
            }
        } else if has_terminated(state) {
            self.instance_terminated(id, instance_id, state, status, now);
        } else if matches!(instance.life, Life::Killing { .. })
            && state != TaskState::TaskKilling
            && status.reason() == task_status::Reason::Reconciliation
        {
            // Resend the kill, which is lost if it was sent while disconnected from the master.
            self.kill(instance_id, now);
        } else if instance.is_unreachable() {
            instance.life = Life::Active;
            self.dirty.instances.insert(instance_id.to_owned());
        }
    }

    /// Handles an update for an orphan: a task that was expunged while unreachable, or whose service was
    /// deleted.
    fn handle_orphan(&mut self, status: &TaskStatus, now: Timestamp) {
        let task_id = status.task_id.to_string();
        let state = status.state();
        if has_terminated(state) {
            let kind = EventKind::OrphanTerminated { instance_id: instance_of(&task_id).into(), state };
            self.event(&PathId::root(), kind, now);
        } else if state != TaskState::TaskUnreachable
            && let Some(agent) = &status.agent_id
        {
            self.effects.push(Effect::Kill { task_id, agent_id: agent.into(), grace: None });
        }
    }

    /// Emits events for changes in an instance's condition or health.
    pub(super) fn emit_instance_events(
        &mut self,
        instance_id: &InstanceId,
        before: Condition,
        was_healthy: bool,
        now: Timestamp,
    ) {
        let Some((_, instance)) = self.instance(instance_id) else { return };
        let has_new_health = instance.is_checked() && instance.is_healthy() != was_healthy;
        if instance.condition() != before {
            self.instance_event(instance_id, InstanceEvent::ConditionChanged, now);
        }
        if has_new_health {
            self.instance_event(instance_id, InstanceEvent::HealthChanged, now);
        }
    }

    /// Returns the task ID and agent ID of every unreachable task.
    pub(crate) fn unreachable_tasks(&self) -> impl Iterator<Item = (String, &str)> {
        let instances = self.all.values().flat_map(|managed| managed.instances.values());
        instances
            .filter(|it| {
                !it.is_waiting()
                    && it.task.as_ref().is_some_and(|task| task.state == Some(TaskState::TaskUnreachable))
            })
            .map(|it| (it.task_id(), &*it.agent_id))
            .chain(self.unreachable_orphans())
    }

    fn unreachable(&mut self, id: &PathId, instance_id: &InstanceId, now: Timestamp) {
        let Some(managed) = self.all.get_mut(id) else { return };
        let strategy = managed.target_spec().on_unreachable();
        let Some(instance) = managed.instances.get_mut(instance_id) else { return };
        let before = instance.life;
        let since = before.unreachable_since().unwrap_or(now);
        instance.life = Life::Unreachable { since };
        if let Unreachable::Replace { after_seconds, forget_after_seconds } = strategy {
            let away = now.secs_since(since);
            if away >= after_seconds {
                instance.life = Life::Replaced { unreachable_since: since };
            }
            if away >= forget_after_seconds {
                return self.retire(id, instance_id, now);
            }
        }
        if instance.life != before {
            self.dirty.instances.insert(instance_id.to_owned());
        }
    }

    fn record_failure(
        &mut self,
        id: &PathId,
        instance_id: &InstanceId,
        state: TaskState,
        status: &TaskStatus,
        now: Timestamp,
    ) {
        let Some(managed) = self.all.get_mut(id) else { return };
        let Some(instance) = managed.instances.get(instance_id) else { return };
        managed.n_failures += 1;
        managed.last_failure = Some(TaskFailure {
            host: instance.host.clone(),
            message: status.message().to_owned(),
            state: state.as_str_name().to_owned(),
            task_id: status.task_id.to_string(),
            timestamp: now,
            version: instance.version,
            agent_id: instance.agent_id.clone(),
        });
        // The backoff is for programs that fail. It must not grow with the number of instances on a machine.
        if !is_lost_with_agent(status) {
            managed.record_failure(instance_id, now);
            let task_id = status.task_id.as_str();
            match state {
                TaskState::TaskKilled if status.healthy == Some(false) => {
                    managed.record_crash(task_id, CrashKind::Unhealthy, None, now);
                    self.remember_crash(id, task_id, Ending::Unhealthy, now);
                }
                TaskState::TaskFailed
                | TaskState::TaskError
                | TaskState::TaskFinished
                | TaskState::TaskDropped => {
                    let message =
                        if status.message().is_empty() { state.as_str_name() } else { status.message() };
                    let kind =
                        if state == TaskState::TaskError { CrashKind::Rejected } else { CrashKind::Exited };
                    managed.record_crash(task_id, kind, Some(message), now);
                    self.remember_crash(id, task_id, Ending::Reported(status), now);
                }
                // The task was lost with its agent, or killed on purpose.
                _ => {}
            }
        }
    }

    /// Handles an instance whose tasks have all terminated.
    fn instance_terminated(
        &mut self,
        id: &PathId,
        instance_id: &InstanceId,
        state: TaskState,
        status: &TaskStatus,
        now: Timestamp,
    ) {
        let Some(managed) = self.all.get_mut(id) else { return };
        let is_last_attempt =
            managed.target_spec().has_one_attempt() && managed.instances.len() <= managed.status.wanted;
        let Some(instance) = managed.instances.get_mut(instance_id) else { return };
        // Volumes that are certainly empty must not tie the instance to an agent that cannot launch it.
        if !instance.has_run() && has_never_started(status) {
            instance.data = Data::Discarded;
        }
        let is_unwanted = is_last_attempt || !instance.is_being_killed() && has_failed(status);
        if is_unwanted && !self.record_exit(id, instance_id, status) {
            self.record_failure(id, instance_id, state, status, now);
        }
        self.instance_event(instance_id, InstanceEvent::ConditionChanged, now);
        self.retire(id, instance_id, now);
    }

    /// Removes a terminated instance. An instance with volumes is kept for its next launch.
    pub(super) fn retire(&mut self, id: &PathId, instance_id: &InstanceId, now: Timestamp) {
        let Some(managed) = self.all.get_mut(id) else { return };
        let is_being_deleted = managed.is_being_deleted;
        let Some(instance) = managed.instances.get_mut(instance_id) else { return };
        self.dirty.instances.insert(instance_id.to_owned());
        if let Some(agent) = self.agents.by_id.get_mut(&instance.agent_id) {
            instance.task.iter().flat_map(|task| &task.ports).for_each(|port| agent.ports.free(*port));
        }
        let has_volumes = !instance.volumes.is_empty();
        if has_volumes && !instance.is_discarded() && !is_being_deleted {
            instance.life = Life::Waiting;
            return;
        }
        if let Some(instance) = managed.instances.remove(instance_id) {
            self.owners.remove(instance_id);
            self.dirty.volumes |= self.named_volumes.add_orphans(id, managed.spec_of(&instance), &instance);
            if has_volumes {
                self.free(&instance, now);
            }
        }
    }

    /// Retries kills and enforces timeouts. Call this about once per second.
    pub(crate) fn tick(&mut self, now: Timestamp) {
        self.wake(now);
        self.clean_up_copies(now);
        self.all.values_mut().for_each(|managed| managed.check_recovery(now));
        let mut affected = BTreeSet::new();
        let mut kill = Vec::new();
        let mut away = Vec::new();
        for (id, managed) in &self.all {
            for instance in managed.instances.values() {
                let is_staging =
                    |state: Option<TaskState>| state.is_none_or(|it| it == TaskState::TaskStaging);
                match instance.life {
                    Life::Killing { since } if now.secs_since(since) >= KILL_RETRY_SECS => {
                        kill.push(instance.id.clone())
                    }
                    Life::Unreachable { .. } | Life::Replaced { .. } => {
                        away.push((id.clone(), instance.id.clone()))
                    }
                    Life::Active
                        if instance.task.as_ref().is_some_and(|task| is_staging(task.state))
                            && now.secs_since(instance.staged_at) >= LAUNCH_TIMEOUT =>
                    {
                        kill.push(instance.id.clone());
                        affected.insert(id.clone());
                    }
                    _ => {}
                }
            }
        }
        for (id, instance) in away {
            self.unreachable(&id, &instance, now);
            affected.insert(id);
        }
        for instance in kill {
            self.kill(&instance, now);
        }
        for id in affected {
            self.drive(&id, now);
        }
        self.expire_agents(now);
        self.run_schedules(now);
        self.drop_obsolete_pulls();
        self.to_reconcile.clone_from(&self.unfinished);
        self.reconcile(now);
    }
}

/// Returns whether a terminal update proves that the task's command never ran. A missing TASK_RUNNING does not:
/// the agent may have stopped before it sent that update.
fn has_never_started(status: &TaskStatus) -> bool {
    use task_status::Reason;
    match status.state() {
        TaskState::TaskError => true,
        TaskState::TaskDropped => !matches!(status.reason(), Reason::Reconciliation | Reason::AgentRestarted),
        TaskState::TaskFailed => status.reason() == Reason::ContainerLaunchFailed,
        _ => false,
    }
}

/// Returns whether a task terminated because its agent restarted, disconnected, was drained or was removed.
pub(super) fn is_lost_with_agent(status: &TaskStatus) -> bool {
    use task_status::Reason;
    match status.reason() {
        Reason::AgentRestarted
        | Reason::AgentRemoved
        | Reason::AgentRemovedByOperator
        | Reason::AgentDisconnected
        | Reason::AgentDraining
        | Reason::AgentUnknown
        | Reason::MasterDisconnected => true,
        // The offer was rescinded before the launch arrived.
        Reason::InvalidOffers => true,
        Reason::Reconciliation => {
            matches!(
                status.state(),
                TaskState::TaskGone
                    | TaskState::TaskGoneByOperator
                    | TaskState::TaskUnknown
                    | TaskState::TaskDropped
            )
        }
        _ => false,
    }
}
