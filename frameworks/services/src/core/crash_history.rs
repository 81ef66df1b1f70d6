//! The last crashes of a service, with their causes in words. They are stored, and stay after the service has recovered.

use mesos_api::v1::{TaskStatus, task_status};
use serde::{Deserialize, Serialize};

use super::instance::instance_of;
use super::{Instance, ManagedService, Services, Timestamp};
use crate::spec::{Limit, PathId, Probe};

const CRASHES_MAX: usize = 5;
/// In characters. The answer to a check can be a whole page.
const CAUSE_LENGTH_MAX: usize = 300;

/// A task that has failed by itself, or was killed for failing its health check.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Crash {
    pub(crate) at: Timestamp,
    pub(crate) task_id: String,
    pub(crate) host: String,
    pub(crate) cause: String,
    pub(super) template_id: Timestamp,
    /// Whether its template had been ready before. Services that start together often crash until their peers listen.
    pub(super) was_deployed: bool,
}

/// Oldest first.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct CrashHistory(Vec<Crash>);

impl CrashHistory {
    pub(crate) fn all(&self) -> &[Crash] {
        &self.0
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// A task that the scheduler kills for its health is reported twice.
    fn add(&mut self, crash: Crash) {
        if self.0.iter().any(|known| known.task_id == crash.task_id) {
            return;
        }
        if self.0.len() == CRASHES_MAX {
            self.0.remove(0);
        }
        self.0.push(crash);
    }
}

/// How a task has crashed.
#[derive(Clone, Copy)]
pub(super) enum Ending<'a> {
    /// With this terminal update.
    Reported(&'a TaskStatus),
    Unhealthy,
}

impl ManagedService {
    fn describe_ending(&self, instance: &Instance, ending: Ending<'_>) -> String {
        let Ending::Reported(status) = ending else { return self.describe_failed_check(instance) };
        // The agent appends the statistics of the cgroup.
        let message = status.message().lines().next().unwrap_or(status.state().as_str_name());
        match status.reason() {
            task_status::Reason::ContainerLimitationMemory => {
                // The agent's figure includes the memory of the executor.
                let template = &self.spec_of(instance).template;
                match template.limits.mem {
                    Some(Limit::Amount(limit)) => format!("out of memory at its limit of {limit} MB"),
                    None => format!("out of memory at its limit of {} MB", template.resources.mem),
                    Some(_) => format!("out of memory ({message})"),
                }
            }
            _ => message.to_owned(),
        }
    }

    fn describe_failed_check(&self, instance: &Instance) -> String {
        let failing = instance.task.as_ref().and_then(|task| task.failing_checks.last_key_value());
        let index = failing.and_then(|(index, _)| *index).unwrap_or(0);
        let check = match self.spec_of(instance).template.health_checks.get(index).map(|check| &check.probe) {
            Some(Probe::Command(command)) => format!(" `{command}`"),
            Some(Probe::Http(probe)) => format!(" of {}", probe.path),
            Some(Probe::Tcp(_)) => " of its port".to_owned(),
            None => String::new(),
        };
        let answer = failing.map(|(_, failure)| format!(": {}", failure.cause)).unwrap_or_default();
        format!("killed for failing its health check{check}{answer}")
    }
}

impl Services {
    /// Adds a task of the service `id` to its history of crashes.
    pub(super) fn remember_crash(&mut self, id: &PathId, task_id: &str, ending: Ending<'_>, now: Timestamp) {
        let Some(managed) = self.all.get_mut(id) else { return };
        let Some(instance) = managed.instances.get(instance_of(task_id)) else { return };
        let crash = Crash {
            at: now,
            task_id: task_id.to_owned(),
            host: instance.host.clone(),
            cause: managed.describe_ending(instance, ending).chars().take(CAUSE_LENGTH_MAX).collect(),
            template_id: instance.template_id,
            was_deployed: managed.has_been_ready_with(instance.template_id),
        };
        managed.status.crash_history.add(crash);
        // A crash loop must not keep rewriting the service's entry, which has its files.
        if !managed.ongoing_crashes().is_some_and(|crashes| crashes.is_loop()) {
            self.dirty.services.insert(id.clone());
        }
    }
}
