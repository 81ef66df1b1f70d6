//! How a pod is: its instances, their containers, and the last ones that have ended.

use std::collections::BTreeMap;

use api::v1::TaskState;
use serde_json::{Value, json};

use super::shapes;
use crate::services::core::{Instance, Managed, Moment, Numbered, Task, numbered};
use crate::services::definition::{PathId, Pod, PodContainer};

pub(super) fn of(managed: &Managed, pod: &Pod) -> Value {
    let instances: Vec<_> = managed.instances.values().filter(|it| !it.is_waiting()).collect();
    let n_stable = instances.iter().filter(|it| state(it) == "STABLE").count();
    let status = match managed.is_leaving {
        true => "TERMINAL",
        false if n_stable >= pod.scaling.instances => "STABLE",
        false => "DEGRADED",
    };
    let ended = managed.terminated.iter().map(|(_, at)| *at);
    let changed =
        instances.iter().map(|it| since(it)).chain(ended).max().unwrap_or_default().max(managed.latest());
    let mut shown = json!({
        "id": pod.id, "spec": pod, "status": status, "statusSince": changed, "lastUpdated": changed,
        "lastChanged": changed,
        "instances": instances.iter().map(|it| of_instance(managed, pod, it)).collect::<Vec<_>>(),
        "terminationHistory": managed.terminated.iter().map(|(it, at)| termination(it, *at)).collect::<Vec<_>>(),
    });
    if let Some(failure) = managed.last_failure.as_ref().filter(|_| status == "DEGRADED") {
        shown["message"] = format!("{} on {}: {}", failure.state, failure.host, failure.message).into();
    }
    shown
}

/// When something has changed last.
fn since(instance: &Instance) -> Moment {
    instance.tasks.iter().map(|task| task.since).max().unwrap_or(instance.staged_at)
}

fn state(instance: &Instance) -> &'static str {
    let is_staging =
        |task: &Task| matches!(task.state, None | Some(TaskState::TaskStaging | TaskState::TaskStarting));
    if instance.is_leaving() {
        "TERMINAL"
    } else if instance.tasks.iter().any(is_staging) {
        "STAGING"
    } else if instance.is_healthy() {
        "STABLE"
    } else {
        "DEGRADED"
    }
}

pub(super) fn of_instance(managed: &Managed, pod: &Pod, instance: &Instance) -> Value {
    // It may have an older definition than the pod.
    let pod = managed.of(instance).as_pod().unwrap_or(pod);
    let changed = since(instance);
    let containers = pod.containers.iter().zip(&instance.tasks);
    let mut networks: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for address in instance.tasks.iter().flat_map(|task| &task.addresses) {
        let addresses = networks.entry(address.network.as_deref()).or_default();
        if !addresses.contains(&address.ip) {
            addresses.push(address.ip.clone());
        }
    }
    let network = |(name, addresses): (Option<&str>, Vec<String>)| match name {
        Some(name) => json!({"name": name, "addresses": addresses}),
        None => json!({"addresses": addresses}),
    };
    let mut shown = json!({
        "id": instance.id, "status": state(instance), "statusSince": changed, "lastUpdated": changed,
        "lastChanged": changed, "agentHostname": instance.host, "agentId": instance.agent_id, "role": instance.role,
        "resources": resources(pod), "networks": networks.into_iter().map(network).collect::<Vec<_>>(),
        "containers": containers.map(|(it, task)| container(pod, it, instance, task)).collect::<Vec<_>>(),
        "specReference": format!("/v2/pods{}::versions/{}", pod.id, instance.version),
    });
    for (name, value) in [("agentRegion", &instance.region), ("agentZone", &instance.zone)] {
        if let Some(value) = value {
            shown[name] = value.as_str().into();
        }
    }
    if let (false, Ok(id)) = (instance.volumes.is_empty(), PathId::resolve(&pod.id, &PathId::root())) {
        shown["localVolumes"] = shapes::volumes(&id, instance);
    }
    shown
}

/// What an instance uses, with its executor.
fn resources(pod: &Pod) -> Value {
    let sum = |own: f64, of: fn(&PodContainer) -> f64| {
        let all = own + pod.containers.iter().map(of).sum::<f64>();
        // Amounts have three digits.
        (all * 1000.0).round() / 1000.0
    };
    let executor = pod.executor_resources;
    json!({
        "cpus": sum(executor.cpus, |it| it.resources.cpus), "mem": sum(executor.mem, |it| it.resources.mem),
        "disk": sum(executor.disk, |it| it.resources.disk),
        "gpus": pod.containers.iter().map(|it| it.resources.gpus).sum::<u32>(),
    })
}

fn container(pod: &Pod, container: &PodContainer, instance: &Instance, task: &Task) -> Value {
    let ports = numbered(container.ports(&pod.networks), &task.ports);
    let checked = container.health_check.as_ref();
    let checked = checked.and_then(|it| it.http.as_ref().or(it.tcp.as_ref())?.endpoint.as_deref());
    let endpoint = |port: &Numbered<'_>| {
        let mut shown = json!({"name": port.port.name});
        if let Some(host) = port.host {
            shown["allocatedHostPort"] = host.into();
        }
        if checked.is_some() && checked == port.port.name {
            shown["healthy"] = (task.is_alive() == Some(true)).into();
        }
        shown
    };
    let mut shown = json!({
        "name": container.name, "status": state_name(task), "statusSince": task.since, "lastUpdated": task.since,
        "lastChanged": task.since, "containerId": instance.task_id(task), "resources": container.resources,
        "endpoints": ports.iter().map(endpoint).collect::<Vec<_>>(),
    });
    if !task.message.is_empty() {
        shown["message"] = task.message.as_str().into();
    }
    if task.has_ended() {
        shown["termination"] = json!({"message": task.message});
    }
    if let Some(is_alive) = task.is_alive() {
        let health = task.health.values().next();
        let changed = health.and_then(|it| it.last_success.max(it.last_failure)).unwrap_or(task.since);
        shown["conditions"] = json!([{
            "name": "healthy", "value": is_alive.to_string(), "lastChanged": changed, "lastUpdated": changed,
        }]);
    }
    shown
}

fn state_name(task: &Task) -> &'static str {
    task.state.map_or("TASK_STAGING", |state| state.as_str_name())
}

fn termination(instance: &Instance, at: Moment) -> Value {
    let container = |task: &Task| {
        json!({
            "containerId": instance.task_id(task), "lastKnownState": state_name(task),
            "termination": {"message": task.message},
        })
    };
    let messages: Vec<_> = instance.tasks.iter().map(|it| &*it.message).filter(|it| !it.is_empty()).collect();
    json!({
        "instanceID": instance.id, "startedAt": instance.started_at().unwrap_or(instance.staged_at),
        "terminatedAt": at, "message": messages.join("; "),
        "containers": instance.tasks.iter().map(container).collect::<Vec<_>>(),
    })
}
