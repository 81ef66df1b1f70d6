//! Renders apps and tasks as JSON. Optional fields are omitted, because some clients fail on unknown fields.

use libprocess::http::Request;
use mesos_api::v1::CheckStatusInfo;
use mesos_auth::Permissions;
use serde_json::{Value, json};

use super::Dialect;
use super::history::Version;
use super::responses::{AppStatus, DeploymentRef, HealthCheckResult, Task, TaskFailure, fields};
use crate::core::{Address, Instance, ManagedService, Services, Timestamp};
use crate::spec::{PathId, ServiceSpec};

/// The extra fields requested with `embed`: `tasks`, `deployments`, `lastTaskFailure`, `readiness`,
/// `taskStats`.
pub(super) struct Embedded {
    parts: Vec<String>,
    dialect: Dialect,
    client: Permissions,
}

impl Embedded {
    /// Parses `embed` parameters such as `apps.tasks`. Counts and deployments are always included.
    pub(super) fn read(request: &Request, client: &Permissions) -> Embedded {
        let values = request.query_string.split('&').filter_map(|pair| pair.strip_prefix("embed="));
        let parts = values.map(|it| it.rsplit('.').next().unwrap_or(it).to_owned()).collect();
        let embedded = Embedded { parts, dialect: Dialect::of(request), client: client.clone() };
        if embedded.has("failures") { embedded.with(&["lastTaskFailure", "tasks"]) } else { embedded }
    }

    pub(super) fn with(mut self, parts: &[&str]) -> Embedded {
        self.parts.extend(parts.iter().map(|part| (*part).to_owned()));
        self
    }

    pub(super) fn definition(&self, id: &PathId, version: Version<'_>) -> Value {
        json!(self.dialect.shown(id, version, &self.client))
    }

    fn has(&self, part: &str) -> bool {
        self.parts.iter().any(|it| it == part)
    }
}

/// Returns the latest version of a service.
pub(super) fn latest<'a>(services: &'a Services, id: &PathId) -> Option<Version<'a>> {
    Some((services.all.get(id)?.latest(), services.stack_of(id)?.spec(id)?))
}

/// Renders an app with its runtime status.
pub(super) fn app(
    services: &Services,
    id: &PathId,
    managed: &ManagedService,
    embedded: &Embedded,
    now: Timestamp,
) -> Value {
    let (app, latest) = (managed.latest_spec(), latest(services, id));
    let instances = || managed.instances.values().filter(|it| !it.is_waiting());
    let counts = Counts::of(instances());
    let deployments = services.deployment_of(id).into_iter();
    let failure = managed.last_failure.as_ref().filter(|_| embedded.has("lastTaskFailure"));
    let status = AppStatus {
        tasks_staged: counts.staged,
        tasks_running: counts.running,
        tasks_healthy: counts.healthy,
        tasks_unhealthy: counts.unhealthy,
        deployments: deployments.map(|it| DeploymentRef { id: it.request_id.clone() }).collect(),
        tasks: embedded
            .has("tasks")
            .then(|| managed.instances.values().filter_map(|it| task_of(id, app, it)).collect()),
        last_task_failure: failure.map(|it| TaskFailure {
            host: it.host.clone(),
            state: it.state.clone(),
            message: it.message.clone(),
            timestamp: it.timestamp.to_string(),
            other: fields(
                json!({"appId": id, "taskId": it.task_id, "slaveId": it.agent_id, "version": it.version}),
            ),
        }),
    };
    let mut shown = latest.map(|it| fields(embedded.definition(id, it))).unwrap_or_default();
    shown.extend(fields(json!(status)));
    let mut shown = Value::Object(shown);
    if embedded.has("readiness") {
        shown["readinessCheckResults"] = readiness(managed);
    }
    if embedded.has("taskStats") {
        shown["taskStats"] =
            statistics(latest.map(|(_, it)| it.changed_at).unwrap_or_default(), managed, now);
    }
    shown
}

/// Returns the latest readiness check results.
pub(super) fn readiness(managed: &ManagedService) -> Value {
    managed.instances.values().filter_map(|instance| instance.checks.readiness_result().cloned()).collect()
}

#[derive(Default)]
struct Counts {
    staged: usize,
    running: usize,
    healthy: usize,
    unhealthy: usize,
}

impl Counts {
    fn of<'a>(instances: impl Iterator<Item = &'a Instance>) -> Counts {
        let mut counts = Counts::default();
        for instance in instances {
            let task = instance.task.as_ref().filter(|task| task.is_running());
            *if task.is_some() { &mut counts.running } else { &mut counts.staged } += 1;
            match task.and_then(|task| task.is_alive()) {
                Some(true) => counts.healthy += 1,
                Some(false) => counts.unhealthy += 1,
                None => {}
            }
        }
        counts
    }
}

/// Renders `taskStats`: task counts and lifetimes, in total and by version.
fn statistics(changed: Timestamp, managed: &ManagedService, now: Timestamp) -> Value {
    let scaled = managed.latest();
    let of = |is_in: &dyn Fn(&Instance) -> bool| {
        let instances = || managed.instances.values().filter(|it| !it.is_waiting() && is_in(it));
        let Counts { staged, running, healthy, unhealthy } = Counts::of(instances());
        let counts =
            json!({"staged": staged, "running": running, "healthy": healthy, "unhealthy": unhealthy});
        let mut ages: Vec<_> =
            instances().filter_map(Instance::started_at).map(|it| now.secs_since(it)).collect();
        ages.sort_unstable();
        let mut stats = json!({"counts": counts});
        if let Some(median) = ages.get(ages.len() / 2) {
            let average = ages.iter().sum::<u64>() as f64 / ages.len() as f64;
            stats["lifeTime"] = json!({"averageSeconds": average, "medianSeconds": median});
        }
        json!({"stats": stats})
    };
    json!({
        "startedAfterLastScaling": of(&|it| it.version >= scaled),
        "withLatestConfig": of(&|it| it.version >= changed),
        "withOutdatedConfig": of(&|it| it.version < changed),
        "totalSummary": of(&|_| true),
    })
}

/// Renders an app instance as a Marathon task.
pub(super) fn task(id: &PathId, app: &ServiceSpec, instance: &Instance) -> Value {
    json!(task_of(id, app, instance))
}

fn task_of(id: &PathId, app: &ServiceSpec, instance: &Instance) -> Option<Task> {
    let task = instance.task.as_ref()?;
    let service_ports: Vec<_> = app.template.network.service_ports();
    let mut other = json!({"servicePorts": service_ports, "ipAddresses": addresses(&task.addresses)});
    if let Some(result) = &task.check {
        other["checkResult"] = check_result(result);
    }
    if !instance.volumes.is_empty() {
        other["localVolumes"] = volumes(id, instance);
    }
    let results = task.health.values().map(|health| {
        let mut other = fields(json!(health));
        other.remove("alive");
        HealthCheckResult { instance_id: instance.id.to_string(), alive: health.alive, other }
    });
    // The instance has only its volumes, and no task.
    let is_waiting = instance.is_waiting();
    let if_launched = |at: Timestamp| (!is_waiting).then(|| at.to_string());
    Some(Task {
        id: instance.task_id(),
        app_id: id.as_str().to_owned(),
        host: instance.host.clone(),
        slave_id: instance.agent_id.to_string(),
        region: instance.region.clone(),
        zone: instance.zone.clone(),
        role: instance.role.clone(),
        state: task.state.map_or("TASK_STAGING", |state| state.as_str_name()).to_owned(),
        ports: if is_waiting { Vec::new() } else { task.ports.clone() },
        version: if_launched(instance.version),
        staged_at: if_launched(instance.staged_at),
        started_at: task.started_at.and_then(if_launched),
        health_check_results: results.collect(),
        other: fields(other),
    })
}

pub(super) fn volumes(id: &PathId, instance: &Instance) -> Value {
    let volume = |volume| {
        let mut volume = serde_json::to_value(volume).unwrap_or_default();
        volume["runSpecId"] = id.as_str().into();
        volume
    };
    instance.volumes.iter().map(volume).collect()
}

/// Renders the result of an agent-side check.
fn check_result(status: &CheckStatusInfo) -> Value {
    if let Some(http) = &status.http {
        return json!({"http": {"statusCode": http.status_code}});
    }
    if let Some(tcp) = &status.tcp {
        return json!({"tcp": {"succeeded": tcp.succeeded}});
    }
    json!({"command": {"exitCode": status.command.and_then(|it| it.exit_code)}})
}

/// Renders IP addresses.
pub(super) fn addresses(addresses: &[Address]) -> Vec<Value> {
    let protocol = |ip: &str| if ip.contains(':') { "IPv6" } else { "IPv4" };
    addresses.iter().map(|it| json!({"ipAddress": it.ip, "protocol": protocol(&it.ip)})).collect()
}
