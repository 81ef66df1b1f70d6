//! Renders a pod's status: its instances, their containers, and its termination history.

use std::collections::BTreeMap;

use mesos_api::v1::TaskState;
use serde_json::{Value, json};

use super::render;
use crate::core::{AssignedPort, Instance, ManagedService, Task, Timestamp, assigned_ports};
use crate::definition::{PathId, Pod, PodContainer};
use crate::responses::{PodInstance, PodState, PodStatus, fields};

pub(super) fn of(managed: &ManagedService, pod: &Pod, is_held: bool) -> Value {
    let instances: Vec<_> = managed.instances.values().filter(|it| !it.is_waiting()).collect();
    let n_stable = instances.iter().filter(|it| state(it) == PodState::Stable).count();
    let status = match managed.is_being_deleted {
        true => PodState::Terminal,
        false if n_stable >= pod.scaling.instances => PodState::Stable,
        false => PodState::Degraded,
    };
    let ended = managed.terminated.iter().map(|(_, at)| *at);
    let changed =
        instances.iter().map(|it| since(it)).chain(ended).max().unwrap_or_default().max(managed.changed_at());
    let failure = managed.last_failure.as_ref().filter(|_| status == PodState::Degraded);
    json!(PodStatus {
        spec: pod.clone(),
        status,
        is_held,
        message: failure.map(|failure| format!("{} on {}: {}", failure.state, failure.host, failure.message)),
        instances: instances.iter().map(|it| pod_instance(managed, pod, it)).collect(),
        other: fields(json!({
            "id": pod.id, "statusSince": changed, "lastUpdated": changed, "lastChanged": changed,
            "terminationHistory": managed.terminated.iter().map(|(it, at)| termination(it, *at)).collect::<Vec<_>>(),
        })),
    })
}

/// Returns the time of the instance's last state change.
fn since(instance: &Instance) -> Timestamp {
    instance.tasks.iter().map(|task| task.since).max().unwrap_or(instance.staged_at)
}

fn state(instance: &Instance) -> PodState {
    let is_staging =
        |task: &Task| matches!(task.state, None | Some(TaskState::TaskStaging | TaskState::TaskStarting));
    if instance.is_being_killed() {
        PodState::Terminal
    } else if instance.tasks.iter().any(is_staging) {
        PodState::Staging
    } else if instance.is_healthy() {
        PodState::Stable
    } else {
        PodState::Degraded
    }
}

pub(super) fn of_instance(managed: &ManagedService, pod: &Pod, instance: &Instance) -> Value {
    json!(pod_instance(managed, pod, instance))
}

fn pod_instance(managed: &ManagedService, pod: &Pod, instance: &Instance) -> PodInstance {
    // The instance may run an older version of the pod.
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
        "id": instance.id, "statusSince": changed, "lastUpdated": changed,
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
        shown["localVolumes"] = render::volumes(&id, instance);
    }
    PodInstance { status: state(instance), other: fields(shown) }
}

/// Returns the resources of one instance, including its executor.
fn resources(pod: &Pod) -> Value {
    let sum = |own: f64, of: fn(&PodContainer) -> f64| {
        let all = own + pod.containers.iter().map(of).sum::<f64>();
        // Scalar resources have three decimal places.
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
    let ports = assigned_ports(container.ports(&pod.networks), &task.ports);
    let checked = container.health_check.as_ref();
    let checked = checked.and_then(|it| it.http.as_ref().or(it.tcp.as_ref())?.endpoint.as_deref());
    let endpoint = |port: &AssignedPort<'_>| {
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
    if task.has_terminated() {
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

fn termination(instance: &Instance, at: Timestamp) -> Value {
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
