//! Builds the task group of a pod: one task per container, run by the default executor.

use mesos_api::v1::offer::{Operation, operation};
use mesos_api::v1::{
    ContainerInfo, DurationInfo, ExecutorInfo, Offer, Resource, TaskGroupInfo, TaskInfo, TtyInfo, Volume,
    container_info, executor_info, value, volume,
};

use super::super::ports::{AssignedPort, assigned_ports};
use super::super::{Instance, Task};
use super::environment::{Variables, variable_name};
use super::{
    InstanceResources, check, command, discovery, image, kill_policy, labels, linux, name, networks,
    pod_health_check, secret_volume, uris,
};
use crate::definition::{PathId, Pod, PodContainer, PodVolume};

/// The executor's time to shut down beyond its tasks' kill policies. This is an agent's default for all of the shutdown.
const SHUTDOWN_SLACK_NANOS: i64 = 5_000_000_000;

pub(in crate::core) fn group(
    id: &PathId,
    pod: &Pod,
    instance: &Instance,
    offer: &Offer,
    taken: InstanceResources,
) -> Operation {
    let parts = || pod.containers.iter().zip(&instance.tasks);
    let ports: Vec<_> =
        parts().flat_map(|(it, task)| assigned_ports(it.ports(&pod.networks), &task.ports)).collect();
    // All containers share the network and the volumes of the executor.
    let container = ContainerInfo {
        r#type: container_info::Type::Mesos as i32,
        network_infos: networks(&pod.networks, &ports),
        linux_info: pod.linux_info.as_ref().map(linux),
        ..ContainerInfo::default()
    };
    let mut executor = ExecutorInfo {
        r#type: Some(executor_info::Type::Default as i32),
        executor_id: format!("{}.{}", instance.id, instance.launches).into(),
        framework_id: Some(offer.framework_id.clone()),
        name: Some(name(id)),
        resources: taken.executor.into_iter().chain(taken.volumes).collect(),
        container: Some(container),
        labels: Some(labels(&pod.labels)),
        ..ExecutorInfo::default()
    };
    let tasks = parts().zip(taken.tasks);
    let tasks = tasks.map(|((container, task), resources)| {
        self::task(id, pod, container, instance, task, offer, resources, &ports)
    });
    let tasks: Vec<_> = tasks.collect();
    let longest = tasks.iter().filter_map(|it| Some(it.kill_policy?.grace_period?.nanoseconds)).max();
    executor.shutdown_grace_period =
        longest.map(|it| DurationInfo { nanoseconds: it.saturating_add(SHUTDOWN_SLACK_NANOS) });
    let group = operation::LaunchGroup { executor, task_group: TaskGroupInfo { tasks } };
    Operation {
        r#type: Some(operation::Type::LaunchGroup as i32),
        launch_group: Some(group),
        ..Operation::default()
    }
}

#[expect(clippy::too_many_arguments, reason = "they are all different")]
fn task(
    id: &PathId,
    pod: &Pod,
    container: &PodContainer,
    instance: &Instance,
    task: &Task,
    offer: &Offer,
    resources: Vec<Resource>,
    of_pod: &[AssignedPort<'_>],
) -> TaskInfo {
    let ports = assigned_ports(container.ports(&pod.networks), &task.ports);
    let mut variables = Variables::of(id, instance, task);
    variables.set("MARATHON_CONTAINER_ID", &container.name);
    let of = container.resources;
    for (name, amount) in [("CPUS", of.cpus), ("MEM", of.mem), ("DISK", of.disk), ("GPUS", of.gpus.into())] {
        variables.set(&format!("MARATHON_CONTAINER_RESOURCE_{name}"), amount);
    }
    variables.labels(&pod.labels);
    // Containers use these variables to find each other's ports.
    for port in of_pod {
        if let (Some(name), Some(number)) = (port.port.name, port.internal_port()) {
            variables.set(&format!("ENDPOINT_{}", variable_name(name)), number);
        }
    }
    variables.add(&pod.environment, &pod.secrets);
    variables.add(&container.environment, &pod.secrets);
    let base = container.exec.as_ref().map(|exec| command(exec, container.image.is_some()));
    let mut command =
        base.unwrap_or_else(|| mesos_api::v1::CommandInfo { shell: Some(false), ..Default::default() });
    command.environment = variables.build();
    command.user = container.user.clone().or_else(|| pod.user.clone());
    command.uris = uris(&container.artifacts);
    let own_name = format!("{}.{}", container.name, name(id));
    let limits = container.limits();
    TaskInfo {
        name: own_name.clone(),
        task_id: instance.task_id(task).into(),
        agent_id: offer.agent_id.clone(),
        resources,
        command: Some(command),
        container: Some(self::container(pod, container)),
        health_check: container.health_check.as_ref().map(|it| pod_health_check(it, &ports)),
        check: container.check.as_ref().map(|it| check(it, &ports)),
        kill_policy: kill_policy(
            container.lifecycle.as_ref().and_then(|it| it.kill_grace_period_seconds),
            container.image.is_some(),
        ),
        labels: Some(labels(&container.labels)),
        discovery: Some(discovery(own_name, &pod.networks, &ports)),
        limits: limits.map(|(name, it)| (name.to_owned(), value::Scalar { value: it.amount() })).collect(),
        ..TaskInfo::default()
    }
}

fn container(pod: &Pod, container: &PodContainer) -> ContainerInfo {
    let image = container
        .image
        .as_ref()
        .map(|it| image(&it.id, it.force_pull.unwrap_or(false), it.pull_config.as_ref(), &pod.secrets));
    // Resource limits require a separate cgroup for each container.
    let mut linux_info = container.linux_info.as_ref().map(linux);
    if pod.containers.iter().any(|it| it.resource_limits.is_some()) {
        linux_info.get_or_insert_default().share_cgroups = Some(false);
    }
    ContainerInfo {
        r#type: container_info::Type::Mesos as i32,
        mesos: image.map(|image| container_info::MesosInfo { image: Some(image) }),
        volumes: volumes(pod, container),
        tty_info: container.tty.unwrap_or(false).then(TtyInfo::default),
        linux_info,
        ..ContainerInfo::default()
    }
}

fn volumes(pod: &Pod, container: &PodContainer) -> Vec<Volume> {
    let mounts = container.volume_mounts.iter();
    let mounts =
        mounts.filter_map(|mount| Some((mount, pod.volumes.iter().find(|it| it.name == mount.name)?)));
    let volume = |(mount, volume): (&crate::definition::VolumeMount, &PodVolume)| {
        if let Some(secret) = &volume.secret {
            return secret_volume(&mount.mount_path, secret, &pod.secrets);
        }
        let mode = if mount.read_only == Some(true) { volume::Mode::Ro } else { volume::Mode::Rw };
        let base =
            Volume { container_path: mount.mount_path.clone(), mode: mode as i32, ..Volume::default() };
        if let Some(path) = &volume.host {
            return Volume { host_path: Some(path.clone()), ..base };
        }
        // A directory in the executor's sandbox, which may be a persistent volume.
        let path = volume::source::SandboxPath {
            r#type: Some(volume::source::sandbox_path::Type::Parent as i32),
            path: volume.name.clone(),
        };
        let source = volume::Source {
            r#type: Some(volume::source::Type::SandboxPath as i32),
            sandbox_path: Some(path),
            ..volume::Source::default()
        };
        Volume { source: Some(source), ..base }
    };
    mounts.map(volume).collect()
}
