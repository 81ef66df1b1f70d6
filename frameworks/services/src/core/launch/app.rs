//! Builds the `TaskInfo` of an app instance.

use mesos_api::v1::{
    CommandInfo, ContainerInfo, ExecutorInfo, HealthCheck, Offer, Parameter, Parameters, TaskInfo, TtyInfo,
    Volume, container_info, executor_info, health_check, network_info, value, volume,
};

use super::super::Instance;
use super::super::ports::{AssignedPort, assigned_ports, check_port};
use super::environment::Variables;
use super::{
    InstanceResources, check, discovery, image, kill_policy, labels, linux, name, networks, secret_volume,
    uris,
};
use crate::definition::{App, Container, Docker, External, HealthCheck as Health, PathId};

pub(in crate::core) fn task(
    id: &PathId,
    app: &App,
    instance: &Instance,
    offer: &Offer,
    taken: InstanceResources,
) -> TaskInfo {
    let Some(task) = instance.task.as_ref() else { return TaskInfo::default() };
    let ports = assigned_ports(app.ports(), &task.ports);
    let mut variables = Variables::of(id, instance, task);
    for (name, amount) in
        [("CPUS", app.cpus), ("MEM", app.mem), ("DISK", app.disk), ("GPUS", app.gpus.into())]
    {
        variables.set(&format!("MARATHON_APP_RESOURCE_{name}"), amount);
    }
    if let Some(docker) = app.container.as_ref().and_then(|container| container.docker.as_ref()) {
        variables.set("MARATHON_APP_DOCKER_IMAGE", &docker.image);
    }
    variables.labels(&app.labels);
    let has_image = app.container.as_ref().is_some_and(|container| container.docker.is_some());
    // Many programs listen on `$HOST:$PORT`, which Docker does not set, and which are addresses outside the container.
    if app.extensions.network.stack && (has_image || app.networks.iter().any(|it| !it.is_host())) {
        variables.remove("HOST");
        if !has_image {
            let inside: Vec<_> =
                ports.iter().map(|it| AssignedPort { host: it.internal_port(), ..*it }).collect();
            variables.ports(&inside);
        }
    } else {
        variables.ports(&ports);
    }
    variables.add(&app.env, &app.secrets);
    let program = app.args.as_ref().and_then(|args| args.first()).filter(|_| !has_image);
    let command = CommandInfo {
        shell: Some(app.cmd.is_some()),
        value: app.cmd.as_ref().or(program).cloned(),
        arguments: app.args.clone().unwrap_or_default(),
        environment: variables.build(),
        user: app.user.clone(),
        uris: uris(&app.fetch),
    };
    let limits = app.resource_limits.iter().flat_map(|it| [("cpus", &it.cpus), ("mem", &it.mem)]);
    let limits = limits.filter_map(|(name, limit)| {
        Some((name.to_owned(), value::Scalar { value: limit.as_ref()?.amount() }))
    });
    let rates = app.resource_limits.iter().flat_map(|it| &it.rates);
    let info = TaskInfo {
        name: name(id),
        task_id: instance.task_id().into(),
        agent_id: offer.agent_id.clone(),
        resources: taken.task.into_iter().chain(taken.volumes).collect(),
        command: Some(command),
        container: with_service_names(app, container(app, &ports)),
        health_check: Health::for_agent(&app.health_checks).map(|it| health(&it, &ports)),
        check: app.check.as_ref().map(|it| check(it, &ports)),
        kill_policy: kill_policy(app.task_kill_grace_period_seconds.map(f64::from), has_image),
        labels: Some(labels(&app.labels)),
        discovery: Some(discovery(name(id), &app.networks, &ports)),
        limits: limits.chain(rates.map(|(rate, limit)| rate.to_limit(*limit))).collect(),
        ..TaskInfo::default()
    };
    if matches!(&*app.executor, "" | "//cmd") {
        return super::process::apply(&app.extensions, info);
    }
    // A custom executor runs the task, and reads its command from `data`.
    let executor = ExecutorInfo {
        r#type: Some(executor_info::Type::Custom as i32),
        executor_id: format!("marathon-{}", info.task_id).into(),
        framework_id: Some(offer.framework_id.clone()),
        command: info.command.clone().map(|it| CommandInfo {
            shell: Some(true),
            value: Some(app.executor.clone()),
            arguments: Vec::new(),
            ..it
        }),
        resources: taken.executor,
        container: info.container.clone(),
        ..ExecutorInfo::default()
    };
    let data = app.cmd.clone().or_else(|| Some(app.args.as_ref()?.join(" ")));
    TaskInfo { executor: Some(executor), command: None, container: None, data: data.map(Into::into), ..info }
}

fn container(app: &App, ports: &[AssignedPort<'_>]) -> Option<ContainerInfo> {
    let tty_info = app.tty.unwrap_or(false).then(TtyInfo::default);
    let network_infos = networks(&app.networks, ports);
    let mesos = container_info::Type::Mesos as i32;
    let Some(container) = &app.container else {
        return tty_info.is_some().then(|| ContainerInfo {
            r#type: mesos,
            tty_info,
            ..ContainerInfo::default()
        });
    };
    let info = ContainerInfo {
        r#type: mesos,
        volumes: volumes(app, container),
        tty_info,
        network_infos,
        linux_info: container.linux_info.as_ref().map(linux),
        ..ContainerInfo::default()
    };
    let Some(docker) = &container.docker else { return Some(info) };
    if container.kind == "MESOS" {
        let image = image(&docker.image, docker.force_pull_image, docker.pull_config.as_ref(), &app.secrets);
        return Some(ContainerInfo { mesos: Some(container_info::MesosInfo { image: Some(image) }), ..info });
    }
    let has_name = !app.networks.iter().any(|it| it.is_host() || it.is_bridge());
    Some(ContainerInfo {
        r#type: container_info::Type::Docker as i32,
        docker: Some(docker_info(app, container, docker, ports)),
        network_infos: if has_name { info.network_infos } else { Vec::new() },
        ..info
    })
}

/// Tells the agent to take the container's names and overlay IP from the service table, if the app has any.
fn with_service_names(app: &App, container: Option<ContainerInfo>) -> Option<ContainerInfo> {
    if !app.extensions.network.stack && app.extensions.network.extra_hosts.is_empty() {
        return container;
    }
    let mesos = container_info::Type::Mesos as i32;
    let mut container = container.unwrap_or(ContainerInfo { r#type: mesos, ..ContainerInfo::default() });
    if container.network_infos.is_empty() {
        // An entry without a name stands for the host's network.
        container.network_infos.push(Default::default());
    }
    let label = mesos_api::v1::Label { key: mesos_discovery::NAMES_LABEL.to_owned(), value: None };
    container.network_infos[0].labels.get_or_insert_default().labels.push(label);
    Some(container)
}

fn docker_info(
    app: &App,
    container: &Container,
    docker: &Docker,
    ports: &[AssignedPort<'_>],
) -> container_info::DockerInfo {
    use container_info::docker_info::{Network as Mode, PortMapping};
    let network = match app.networks.first() {
        Some(network) if network.is_bridge() => Mode::Bridge,
        Some(network) if !network.is_host() => Mode::User,
        _ => Mode::Host,
    };
    let mapping = |(host_port, container_port, protocol)| PortMapping {
        host_port,
        container_port,
        protocol: Some(protocol),
    };
    let parameter = |key: &String, value: &String| Parameter { key: key.clone(), value: value.clone() };
    let external = container.volumes.iter().find_map(|volume| volume.external.as_ref()?.driver());
    container_info::DockerInfo {
        image: docker.image.clone(),
        network: Some(network as i32),
        port_mappings: ports.iter().flat_map(|port| port.mappings().map(mapping)).collect(),
        privileged: Some(docker.privileged),
        parameters: docker.parameters.iter().map(|it| parameter(&it.key, &it.value)).collect(),
        force_pull_image: Some(docker.force_pull_image),
        volume_driver: external.map(str::to_owned),
    }
}

/// Returns the container's volumes, except persistent volumes, which are passed as resources.
fn volumes(app: &App, container: &Container) -> Vec<Volume> {
    let is_docker = container.kind == "DOCKER" && container.docker.is_some();
    let volume = |it: &crate::definition::Volume| {
        if let Some(secret) = &it.secret {
            return Some(secret_volume(&it.container_path, secret, &app.secrets));
        }
        let base = Volume {
            container_path: it.container_path.clone(),
            mode: if it.mode.as_deref() == Some("RO") { volume::Mode::Ro } else { volume::Mode::Rw } as i32,
            ..Volume::default()
        };
        match (&it.host_path, &it.external) {
            (Some(path), _) => Some(Volume { host_path: Some(path.clone()), ..base }),
            // Docker looks up a driver volume by name.
            (_, Some(external)) if is_docker => {
                Some(Volume { host_path: Some(external.name.clone()), ..base })
            }
            (_, Some(external)) => Some(Volume { source: Some(of_driver(external)), ..base }),
            (None, None) => None,
        }
    };
    container.volumes.iter().filter_map(volume).collect()
}

fn of_driver(external: &External) -> volume::Source {
    let size = external.size.map(|size| ("size".to_owned(), size.to_string()));
    let options = external.options.iter().filter_map(|(key, value)| {
        let key = key.strip_prefix("dvdi/").filter(|key| *key != "driver")?;
        Some((key.to_owned(), value.clone()))
    });
    let parameter = size.into_iter().chain(options).map(|(key, value)| Parameter { key, value }).collect();
    volume::Source {
        r#type: Some(volume::source::Type::DockerVolume as i32),
        docker_volume: Some(volume::source::DockerVolume {
            driver: external.driver().map(str::to_owned),
            name: external.name.clone(),
            driver_options: Some(Parameters { parameter }),
        }),
        ..volume::Source::default()
    }
}

fn health(check: &Health, ports: &[AssignedPort<'_>]) -> HealthCheck {
    let port = check_port(check, ports).unwrap_or(0).into();
    let protocol = check.ip_protocol.as_deref().map(|it| match it {
        "IPv6" => network_info::Protocol::IPv6 as i32,
        _ => network_info::Protocol::IPv4 as i32,
    });
    let base = HealthCheck {
        delay_seconds: Some(check.delay_seconds.into()),
        interval_seconds: Some(check.interval_seconds.into()),
        timeout_seconds: Some(check.timeout_seconds.into()),
        consecutive_failures: Some(check.max_consecutive_failures),
        grace_period_seconds: Some(check.grace_period_seconds.into()),
        ..HealthCheck::default()
    };
    match check.protocol.as_str() {
        "COMMAND" => HealthCheck {
            r#type: Some(health_check::Type::Command as i32),
            command: Some(CommandInfo {
                value: check.command.as_ref().map(|command| command.value.clone()),
                ..CommandInfo::default()
            }),
            ..base
        },
        "MESOS_TCP" => HealthCheck {
            r#type: Some(health_check::Type::Tcp as i32),
            tcp: Some(health_check::TcpCheckInfo { port, protocol }),
            ..base
        },
        _ => HealthCheck {
            r#type: Some(health_check::Type::Http as i32),
            http: Some(health_check::HttpCheckInfo {
                port,
                protocol,
                scheme: Some(if check.protocol == "MESOS_HTTPS" { "https" } else { "http" }.to_owned()),
                path: Some(check.path.clone().unwrap_or_else(|| "/".to_owned())),
                ..Default::default()
            }),
            ..base
        },
    }
}
