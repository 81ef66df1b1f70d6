//! What agents tell about instances, and what time brings.

use std::collections::BTreeSet;

use api::v1::{TaskState, TaskStatus, task_status};
use serde_json::{Value, json};

use super::instance::{Address, has_ended, instance_of};
use super::managed::Failure;
use super::{Effect, Instance, Moment, Phase, Services};
use crate::services::definition::{PathId, Unreachable};

/// An instance that does not even stage for so long is launched anew.
const LAUNCH_TIMEOUT: u64 = 5 * 60;
/// How often a kill is repeated.
const KILL_AGAIN: u64 = 30;

impl Services {
    /// The state of a task.
    pub(in crate::services) fn status(&mut self, status: &TaskStatus, now: Moment) {
        let task_id = status.task_id.as_str();
        let instance_id = instance_of(task_id).to_owned();
        let Some(id) = self.owners.get(&instance_id).cloned() else { return self.unknown(status, now) };
        let Some(managed) = self.all.get_mut(&id) else { return };
        let Some(instance) = managed.instances.get_mut(&instance_id) else { return };
        let (condition, was_healthy) = (instance.condition(), instance.is_healthy());
        let was_waiting = instance.is_waiting();
        let Some(task) = instance.task_mut(task_id).filter(|_| !was_waiting) else {
            // One of an earlier launch, whose agent was away.
            return self.unknown(status, now);
        };
        let state = status.state();
        let is_new = task.state != Some(state);
        if is_new {
            (task.state, task.since) = (Some(state), now);
            self.unstored.instances.insert(instance_id.clone());
        }
        // After a failover, reconciliation can report the end of a task before its TASK_RUNNING is resent. Such a task may
        // have written to its volumes, which `retire` deletes if the task never started.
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
        task.check = status.check_status.as_ref().map(check_result);
        let (ports, addresses) = (task.ports.clone(), addresses_of(&task.addresses));
        if is_new {
            let fields = json!({
                "slaveId": instance.agent_id, "taskId": task_id, "taskStatus": state.as_str_name(),
                "message": status.message(), "appId": id, "host": instance.host, "ports": ports,
                "version": instance.version, "ipAddresses": addresses,
            });
            self.event("status_update_event", now, fields);
        }
        if let Some(is_healthy) = status.healthy {
            let failure = (!is_healthy).then(|| "the check on the agent failed".to_owned());
            self.note_health(task_id, 0, failure, now);
        }
        self.advance(&id, &instance_id, state, status, now);
        self.tell_change(&id, &instance_id, condition, was_healthy, now);
        self.drive(&id, now);
    }

    /// What the new state of a task means for its instance.
    fn advance(
        &mut self,
        id: &PathId,
        instance_id: &str,
        state: TaskState,
        status: &TaskStatus,
        now: Moment,
    ) {
        let Some(instance) = self.all.get_mut(id).and_then(|it| it.instances.get_mut(instance_id)) else {
            return;
        };
        if state == TaskState::TaskUnreachable {
            match instance.phase {
                Phase::Leaving(_) => self.retire(id, instance_id, now),
                _ => self.unreachable(id, instance_id, now),
            }
        } else if has_ended(state) {
            if instance.tasks.iter().all(|task| task.has_ended()) {
                self.ended(id, instance_id, state, status, now);
            } else if state != TaskState::TaskFinished && !instance.is_leaving() {
                // The others of a pod do not go on without it.
                self.note_failure(id, instance_id, state, status, now);
                self.kill(instance_id, now);
            }
        } else if instance.is_leaving()
            && state == TaskState::TaskRunning
            && status.reason() == task_status::Reason::Reconciliation
        {
            // A kill is lost while no master is connected.
            self.kill(instance_id, now);
        } else if matches!(instance.phase, Phase::Away(_) | Phase::Inactive(_)) {
            instance.phase = Phase::Active;
            self.unstored.instances.insert(instance_id.to_owned());
        }
    }

    /// A task that nobody knows: forgotten while its agent was away, or of a deleted service.
    fn unknown(&mut self, status: &TaskStatus, now: Moment) {
        let task_id = status.task_id.to_string();
        let state = status.state();
        if has_ended(state) {
            let instance = instance_of(&task_id).to_owned();
            let service = instance.split(".instance-").next().unwrap_or_default().replace('_', "/");
            let condition = state.as_str_name().trim_start_matches("TASK_").to_lowercase();
            let condition = condition[..1].to_uppercase() + &condition[1..];
            let fields =
                json!({"instanceId": instance, "runSpecId": format!("/{service}"), "condition": condition});
            self.event("unknown_instance_terminated_event", now, fields);
        } else if state != TaskState::TaskUnreachable
            && let Some(agent) = &status.agent_id
        {
            self.effects.push(Effect::Kill { task_id, agent_id: agent.to_string(), grace: None });
        }
    }

    /// Tells those who listen what has changed of an instance.
    pub(super) fn tell_change(
        &mut self,
        id: &PathId,
        instance_id: &str,
        condition: &'static str,
        was_healthy: bool,
        now: Moment,
    ) {
        let Some(instance) = self.all.get(id).and_then(|it| it.instances.get(instance_id)) else { return };
        let (is_healthy, is_checked) = (instance.is_healthy(), instance.is_checked());
        let changed = (instance.condition() != condition).then(|| changed(id, instance));
        let version = instance.version;
        if let Some(fields) = changed {
            self.event("instance_changed_event", now, fields);
        }
        if is_checked && was_healthy != is_healthy {
            let fields = json!({
                "instanceId": instance_id, "runSpecId": id, "runSpecVersion": version, "healthy": is_healthy,
            });
            self.event("instance_health_changed_event", now, fields);
        }
    }

    fn unreachable(&mut self, id: &PathId, instance_id: &str, now: Moment) {
        let Some(managed) = self.all.get_mut(id) else { return };
        let strategy = managed.enforced().unreachable_strategy().clone();
        let Some(instance) = managed.instances.get_mut(instance_id) else { return };
        let before = instance.phase;
        let since = match before {
            Phase::Away(since) | Phase::Inactive(since) => since,
            _ => now,
        };
        instance.phase = Phase::Away(since);
        if let Unreachable::Replace { inactive_after_seconds, expunge_after_seconds } = strategy {
            let away = now.secs_since(since);
            if away >= inactive_after_seconds {
                instance.phase = Phase::Inactive(since);
            }
            if away >= expunge_after_seconds {
                return self.retire(id, instance_id, now);
            }
        }
        if instance.phase != before {
            self.unstored.instances.insert(instance_id.to_owned());
        }
    }

    fn note_failure(
        &mut self,
        id: &PathId,
        instance_id: &str,
        state: TaskState,
        status: &TaskStatus,
        now: Moment,
    ) {
        let Some(managed) = self.all.get_mut(id) else { return };
        let Some(instance) = managed.instances.get(instance_id) else { return };
        managed.last_failure = Some(Failure {
            app_id: id.to_string(),
            host: instance.host.clone(),
            message: status.message().to_owned(),
            state: state.as_str_name().to_owned(),
            task_id: status.task_id.to_string(),
            timestamp: now,
            version: instance.version,
            slave_id: instance.agent_id.clone(),
        });
        managed.note_failure(now);
    }

    /// All tasks of an instance have ended.
    fn ended(&mut self, id: &PathId, instance_id: &str, state: TaskState, status: &TaskStatus, now: Moment) {
        let Some(instance) = self.all.get(id).and_then(|it| it.instances.get(instance_id)) else { return };
        // An agent that checks the health of a task kills it, too.
        let is_drained = status.reason() == task_status::Reason::AgentDraining;
        let has_failed = !is_drained && (state != TaskState::TaskKilled || status.healthy == Some(false));
        let fields = changed(id, instance);
        if !instance.is_leaving() && has_failed {
            self.note_failure(id, instance_id, state, status, now);
        }
        self.event("instance_changed_event", now, fields);
        self.retire(id, instance_id, now);
    }

    /// Forgets an instance that has ended. One with volumes waits for its next launch.
    pub(super) fn retire(&mut self, id: &PathId, instance_id: &str, now: Moment) {
        let Some(managed) = self.all.get_mut(id) else { return };
        let is_leaving = managed.is_leaving;
        let Some(instance) = managed.instances.get_mut(instance_id) else { return };
        self.unstored.instances.insert(instance_id.to_owned());
        // If it never ran, there may be no volumes.
        let has_run = instance.has_run();
        let has_volumes = !instance.volumes.is_empty();
        if has_volumes && has_run && !instance.is_wiped && !is_leaving {
            if !instance.is_waiting() {
                managed.note_end(managed.instances[instance_id].clone(), now);
            }
            if let Some(instance) = managed.instances.get_mut(instance_id) {
                instance.phase = Phase::Waiting;
            }
            return;
        }
        if let Some(instance) = managed.instances.remove(instance_id) {
            self.owners.remove(instance_id);
            managed.note_end(instance.clone(), now);
            if has_volumes {
                self.free(&instance, now);
            }
        }
    }

    /// To be called about once a second.
    pub(in crate::services) fn tick(&mut self, now: Moment) {
        let mut affected = BTreeSet::new();
        let mut kill = Vec::new();
        let mut away = Vec::new();
        for (id, managed) in &self.all {
            for instance in managed.instances.values() {
                let is_staging =
                    |state: Option<TaskState>| state.is_none_or(|it| it == TaskState::TaskStaging);
                match instance.phase {
                    Phase::Leaving(since) if now.secs_since(since) >= KILL_AGAIN => {
                        kill.push(instance.id.clone())
                    }
                    Phase::Away(_) | Phase::Inactive(_) => away.push((id.clone(), instance.id.clone())),
                    Phase::Active
                        if instance.tasks.iter().any(|task| is_staging(task.state))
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
    }
}

fn changed(id: &PathId, instance: &Instance) -> Value {
    json!({
        "instanceId": instance.id, "condition": instance.condition(), "runSpecId": id, "agentId": instance.agent_id,
        "host": instance.host, "runSpecVersion": instance.version,
    })
}

/// The result of a check on the agent, as clients see it.
fn check_result(status: &api::v1::CheckStatusInfo) -> Value {
    if let Some(http) = &status.http {
        return json!({"http": {"statusCode": http.status_code}});
    }
    if let Some(tcp) = &status.tcp {
        return json!({"tcp": {"succeeded": tcp.succeeded}});
    }
    json!({"command": {"exitCode": status.command.and_then(|it| it.exit_code)}})
}

/// Addresses as clients see them.
pub(in crate::services) fn addresses_of(addresses: &[Address]) -> Vec<Value> {
    let protocol = |ip: &str| if ip.contains(':') { "IPv6" } else { "IPv4" };
    addresses.iter().map(|it| json!({"ipAddress": it.ip, "protocol": protocol(&it.ip)})).collect()
}
