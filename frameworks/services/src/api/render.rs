//! Apps and their tasks as JSON. Some clients fail on fields that they do not know, so optional ones are left out.

use serde_json::{Value, json};

use crate::services::core::{Instance, Managed, Moment, Services, addresses_of};
use crate::services::definition::{App, PathId};

/// Which parts are added: `tasks`, `deployments`, `lastTaskFailure`, `readiness`, `taskStats`.
#[derive(Default)]
pub(super) struct Embedded(Vec<String>);

impl Embedded {
    /// Reads `embed` parameters, such as `apps.tasks`. Counts and deployments are always there.
    pub(super) fn read(query: &str) -> Embedded {
        let values = query.split('&').filter_map(|pair| pair.strip_prefix("embed="));
        let parts = Embedded(values.map(|it| it.rsplit('.').next().unwrap_or(it).to_owned()).collect());
        if parts.has("failures") { parts.with(&["lastTaskFailure", "tasks"]) } else { parts }
    }

    pub(super) fn with(mut self, parts: &[&str]) -> Embedded {
        self.0.extend(parts.iter().map(|part| (*part).to_owned()));
        self
    }

    fn has(&self, part: &str) -> bool {
        self.0.iter().any(|it| it == part)
    }
}

/// An app with what runs of it.
pub(super) fn app(
    services: &Services,
    id: &PathId,
    managed: &Managed,
    app: &App,
    embedded: &Embedded,
    now: Moment,
) -> Value {
    let mut shown = serde_json::to_value(app).unwrap_or_default();
    let instances = || managed.instances.values().filter(|it| !it.is_waiting());
    let counts = Counts::of(instances());
    shown["tasksStaged"] = counts.staged.into();
    shown["tasksRunning"] = counts.running.into();
    shown["tasksHealthy"] = counts.healthy.into();
    shown["tasksUnhealthy"] = counts.unhealthy.into();
    let deployments = services.deployments.iter().filter(|it| it.affects(id));
    shown["deployments"] = deployments.map(|it| json!({"id": it.id})).collect();
    if embedded.has("tasks") {
        shown["tasks"] = managed.instances.values().map(|it| task(id, app, it)).collect();
    }
    if let Some(failure) = managed.last_failure.as_ref().filter(|_| embedded.has("lastTaskFailure")) {
        shown["lastTaskFailure"] = serde_json::to_value(failure).unwrap_or_default();
    }
    if embedded.has("readiness") {
        shown["readinessCheckResults"] = readiness(managed);
    }
    if embedded.has("taskStats") {
        shown["taskStats"] = statistics(app, managed, now);
    }
    shown
}

/// The last answers to readiness checks.
pub(super) fn readiness(managed: &Managed) -> Value {
    managed.instances.values().filter_map(|it| it.readiness.clone()).collect()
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
            let task = instance.tasks.first().filter(|task| task.is_running());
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

/// How many tasks there are and how long they live, also for parts of them.
fn statistics(app: &App, managed: &Managed, now: Moment) -> Value {
    let info = app.version_info.clone().unwrap_or_default();
    let time = |text: &str| Moment::parse(text).unwrap_or_default();
    let (scaled, changed) = (time(&info.last_scaling_at), time(&info.last_config_change_at));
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

/// An instance.
pub(super) fn task(id: &PathId, app: &App, instance: &Instance) -> Value {
    let Some(task) = instance.tasks.first() else { return Value::Null };
    let service_ports: Vec<_> = app.ports().iter().map(|port| port.service).collect();
    let state = task.state.map_or("TASK_STAGING", |state| state.as_str_name());
    let mut shown = json!({
        "id": instance.task_id(task), "appId": id, "host": instance.host, "ports": task.ports,
        "servicePorts": service_ports, "slaveId": instance.agent_id, "state": state, "role": instance.role,
        "ipAddresses": addresses_of(&task.addresses),
    });
    if instance.is_waiting() {
        // Only its volumes are there.
        shown["ports"] = json!([]);
    } else {
        (shown["stagedAt"], shown["version"]) = (json!(instance.staged_at), json!(instance.version));
        if let Some(started_at) = task.started_at {
            shown["startedAt"] = json!(started_at);
        }
    }
    for (name, value) in [("region", &instance.region), ("zone", &instance.zone)] {
        if let Some(value) = value {
            shown[name] = value.as_str().into();
        }
    }
    if !task.health.is_empty() {
        let result = |health| {
            let mut result = serde_json::to_value(health).unwrap_or_default();
            result["instanceId"] = instance.id.as_str().into();
            result
        };
        shown["healthCheckResults"] = task.health.values().map(result).collect();
    }
    if let Some(result) = &task.check {
        shown["checkResult"] = result.clone();
    }
    if !instance.volumes.is_empty() {
        shown["localVolumes"] = volumes(id, instance);
    }
    shown
}

pub(super) fn volumes(id: &PathId, instance: &Instance) -> Value {
    let volume = |volume| {
        let mut volume = serde_json::to_value(volume).unwrap_or_default();
        volume["runSpecId"] = id.as_str().into();
        volume
    };
    instance.volumes.iter().map(volume).collect()
}
