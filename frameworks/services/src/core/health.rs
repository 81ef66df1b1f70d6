//! Applies health and readiness check results to instances.

use serde_json::Value;

use super::crash_history::Ending;
use super::crashes::CrashKind;
use super::ids::InstanceId;
use super::instance::{CheckFailure, instance_of};
use super::{EventKind, InstanceEvent, Services, Timestamp};
use crate::spec::{PathId, ServiceSpec};

impl Services {
    /// Keeps the result of a check for reports. `n` is the index of a health check, or `None` for the readiness check.
    pub(crate) fn note_check(&mut self, task_id: &str, n: Option<usize>, failure: Option<CheckFailure>) {
        let instance_id = instance_of(task_id);
        let managed = self.owners.get(instance_id).and_then(|id| self.all.get_mut(id));
        let Some(task) = managed.and_then(|it| it.instances.get_mut(instance_id)?.task_mut(task_id)) else {
            return;
        };
        match failure {
            Some(failure) => task.failing_checks.insert(n, failure),
            None => task.failing_checks.remove(&n),
        };
    }

    /// Records the result of health check `n`. `failure` is the reason, or `None` on success.
    pub(crate) fn record_health(&mut self, task_id: &str, n: usize, failure: Option<String>, now: Timestamp) {
        let instance_id = &InstanceId::from(instance_of(task_id));
        let Some(id) = self.owners.get(instance_id).cloned() else { return };
        let Some(managed) = self.all.get_mut(&id) else { return };
        let Some(service) = managed.instances.get(instance_id).map(|it| managed.spec_of(it).clone()) else {
            return;
        };
        let Some(instance) = managed.instances.get_mut(instance_id) else { return };
        let (condition, was_healthy) = (instance.condition(), instance.is_healthy());
        let is_new = !instance.checks.has_been_healthy();
        let Some(task) = instance.task_mut(task_id) else { return };
        let Some(check) = service.template.health_checks.get(n) else { return };
        // The agent applies the grace period to its own checks.
        let grace_secs = if check.from_scheduler { check.grace_seconds.into() } else { 0 };
        let started = task.grace_since.or(task.started_at).unwrap_or(now);
        if is_new {
            // A check without a result has not passed. The agent reports all its checks as the first.
            let checks = service
                .template
                .health_checks
                .iter()
                .enumerate()
                .filter(|(n, it)| *n == 0 || it.from_scheduler);
            checks.for_each(|(n, _)| _ = task.health.entry(n).or_default());
        }
        let health = task.health.entry(n).or_default();
        let in_grace_period = health.first_success.is_none() && now.secs_since(started) < grace_secs;
        if failure.is_some() && in_grace_period {
            instance.checks.note_health(false);
            return;
        }
        let (before, has_failed) = (health.alive, failure.is_some());
        health.note(failure, now);
        let (is_alive, failures) = (health.alive, health.consecutive_failures);
        instance.checks.note_health(instance.is_healthy());
        if before != is_alive {
            self.instance_event(instance_id, InstanceEvent::CheckChanged { has_passed: is_alive }, now);
        }
        if has_failed {
            self.instance_event(instance_id, InstanceEvent::CheckFailed(check.clone()), now);
        }
        let is_over = has_failed && check.max_failures > 0 && failures >= check.max_failures;
        // An upgrade that has stopped the old instance must not wait for the agent's kill to learn of its failure.
        let is_rejected = is_new && service.update.rollout.is_some() && !service.template.writes_volumes();
        if is_over && (check.from_scheduler || is_rejected) {
            self.instance_event(instance_id, InstanceEvent::Killed, now);
            // If the agent is absent too, the machine has failed and not the program.
            let is_absent = self.instance(instance_id).is_some_and(|(_, it)| it.is_absent());
            if let Some(managed) = self.all.get_mut(&id).filter(|_| !is_absent) {
                managed.record_failure(instance_id, now);
                managed.record_crash(task_id, CrashKind::Unhealthy, None, now);
                self.remember_crash(&id, task_id, Ending::Unhealthy, now);
            }
            // It has never had a request, and has no data to flush.
            self.kill_within(instance_id, is_rejected.then_some(0), now);
        }
        self.emit_instance_events(instance_id, condition, was_healthy, now);
        self.instance_changed(&id, now);
    }

    /// Records a readiness check result. Once ready, a new instance may replace an old one.
    pub(crate) fn record_readiness(&mut self, task_id: &str, is_ready: bool, result: Value, now: Timestamp) {
        let instance_id = instance_of(task_id);
        let Some(id) = self.owners.get(instance_id).cloned() else { return };
        if let Some(instance) = self.all.get_mut(&id).and_then(|it| it.instances.get_mut(instance_id)) {
            instance.checks.note_readiness(is_ready, result);
        }
        self.instance_changed(&id, now);
    }

    /// Emits events for the health checks that a new spec adds and removes.
    pub(super) fn emit_check_events(
        &mut self,
        id: &PathId,
        old: Option<&ServiceSpec>,
        new: Option<&ServiceSpec>,
        now: Timestamp,
    ) {
        let checks = |service: Option<&ServiceSpec>| {
            service.map(|spec| spec.template.health_checks.clone()).unwrap_or_default()
        };
        let (old, new) = (checks(old), checks(new));
        for check in old.iter().filter(|it| !new.contains(it)) {
            self.event(id, EventKind::CheckRemoved(check.clone()), now);
        }
        for check in new.iter().filter(|it| !old.contains(it)) {
            self.event(id, EventKind::CheckAdded(check.clone()), now);
        }
    }
}
