//! Builds the `ContainerInfo` of an instance.

use mesos_api::v1::container_info::docker_info;
use mesos_api::v1::{
    ContainerInfo, Image, Label, LinuxInfo, NetworkInfo, Parameter, Parameters, SeccompInfo, TtyInfo, Volume,
    container_info, image, linux_info, network_info, volume,
};

use super::{AssignedPort, labels, secret};
use crate::spec::{
    Attachment, DockerOptions, ExternalVolume, Mount, MountSource, Network, NetworkMode, Process, Seccomp,
    ServiceSpec, TaskTemplate,
};

/// Returns `None` for a plain command.
pub(super) fn of(spec: &ServiceSpec, ports: &[AssignedPort<'_>]) -> Option<ContainerInfo> {
    let TaskTemplate { process, network, mounts, .. } = &spec.template;
    let plain = ContainerInfo { r#type: container_info::Type::Mesos as i32, ..ContainerInfo::default() };
    let mut info = ContainerInfo {
        volumes: mounts.iter().filter_map(|it| volume(it, spec.runs_in_docker())).collect(),
        tty_info: process.tty.then(TtyInfo::default),
        network_infos: networks(network, ports),
        linux_info: linux(process),
        ..plain.clone()
    };
    match spec.template.image.as_ref().map(|it| (&it.name, it.docker())) {
        Some((name, Some(options))) => {
            info.r#type = container_info::Type::Docker as i32;
            info.docker = Some(docker(spec, name, options, ports));
            info.network_infos.retain(|_| network.mode == NetworkMode::Named);
        }
        Some((name, None)) => {
            let image = Some(image(name, spec.pull.always, spec.pull.secret.as_deref()));
            info.mesos = Some(container_info::MesosInfo { image });
        }
        None => {}
    }
    // The label tells the agent to take the container's names and overlay IP from the service table.
    if spec.has_virtual_ip() || !network.extra_hosts.is_empty() {
        // An entry without a name stands for the host's network.
        info.network_infos.extend(network.is_host().then(NetworkInfo::default));
        let label = Label { key: mesos_discovery::NAMES_LABEL.to_owned(), value: None };
        info.network_infos.first_mut()?.labels.get_or_insert_default().labels.push(label);
    }
    Some(info).filter(|it| *it != plain || !mounts.is_empty())
}

pub(super) fn image(name: &str, is_fresh: bool, account: Option<&str>) -> Image {
    Image {
        r#type: image::Type::Docker as i32,
        docker: Some(image::Docker {
            name: name.to_owned(),
            config: account.map(secret),
            ..image::Docker::default()
        }),
        cached: Some(!is_fresh),
        ..Image::default()
    }
}

fn docker(
    spec: &ServiceSpec,
    image: &str,
    options: &DockerOptions,
    ports: &[AssignedPort<'_>],
) -> container_info::DockerInfo {
    let (network, ports) = match spec.template.network.mode {
        NetworkMode::Host => (docker_info::Network::Host, &[][..]),
        NetworkMode::Bridge => (docker_info::Network::Bridge, ports),
        NetworkMode::Named => (docker_info::Network::User, ports),
    };
    let mapping = |(host_port, container_port, protocol)| docker_info::PortMapping {
        host_port,
        container_port,
        protocol: Some(protocol),
    };
    let driver = |it: &Mount| {
        if let MountSource::External(volume) = &it.source { Some(volume.driver.clone()) } else { None }
    };
    container_info::DockerInfo {
        image: image.to_owned(),
        network: Some(network as i32),
        port_mappings: ports.iter().flat_map(|port| port.mappings().map(mapping)).collect(),
        privileged: Some(options.privileged),
        parameters: options.parameters.iter().cloned().map(|(key, value)| Parameter { key, value }).collect(),
        force_pull_image: Some(spec.pull.always),
        volume_driver: spec.template.mounts.iter().find_map(driver),
    }
}

/// Returns `None` for a persistent volume, which is passed as a resource.
fn volume(mount: &Mount, in_docker: bool) -> Option<Volume> {
    let mode = if mount.read_only || mount.secret().is_some() { volume::Mode::Ro } else { volume::Mode::Rw };
    let mut volume = Volume { container_path: mount.target.clone(), mode: mode as i32, ..Volume::default() };
    match &mount.source {
        MountSource::Host(path) => volume.host_path = Some(path.clone()),
        MountSource::Secret(name) => {
            let r#type = Some(volume::source::Type::Secret as i32);
            volume.source =
                Some(volume::Source { r#type, secret: Some(secret(name)), ..volume::Source::default() });
        }
        // Docker looks up a driver's volume by name.
        MountSource::External(it) if in_docker => volume.host_path = Some(it.name.clone()),
        MountSource::External(it) => volume.source = Some(of_driver(it)),
        MountSource::Persistent(_) => return None,
    }
    Some(volume)
}

fn of_driver(external: &ExternalVolume) -> volume::Source {
    let size = external.size.map(|size| ("size".to_owned(), size.to_string()));
    let parameter = size
        .into_iter()
        .chain(external.options.clone())
        .map(|(key, value)| Parameter { key, value })
        .collect();
    volume::Source {
        r#type: Some(volume::source::Type::DockerVolume as i32),
        docker_volume: Some(volume::source::DockerVolume {
            driver: Some(external.driver.clone()),
            name: external.name.clone(),
            driver_options: Some(Parameters { parameter }),
        }),
        ..volume::Source::default()
    }
}

fn linux(Process { seccomp, ipc, .. }: &Process) -> Option<LinuxInfo> {
    (seccomp.is_some() || ipc.is_some()).then(|| LinuxInfo {
        seccomp: seccomp.clone().map(|it| match it {
            Seccomp::Unconfined => SeccompInfo { profile_name: None, unconfined: Some(true) },
            Seccomp::Profile(name) => SeccompInfo { profile_name: Some(name), unconfined: None },
        }),
        ipc_mode: ipc.map(|it| if it.shared { linux_info::IpcMode::ShareParent } else { linux_info::IpcMode::Private } as i32),
        shm_size: ipc.and_then(|it| it.shm_size),
        ..LinuxInfo::default()
    })
}

/// Returns whether `port` is exposed on `network`.
pub(super) fn is_on(port: &AssignedPort<'_>, network: &Attachment) -> bool {
    port.port.networks.is_empty() || port.port.networks.contains(&network.name)
}

fn networks(network: &Network, ports: &[AssignedPort<'_>]) -> Vec<NetworkInfo> {
    let mapping = |(host_port, container_port, protocol)| network_info::PortMapping {
        host_port,
        container_port,
        protocol: Some(protocol),
    };
    let info = |it: &Attachment| NetworkInfo {
        name: Some(it.name.clone()),
        labels: Some(labels(&it.labels)),
        port_mappings: ports
            .iter()
            .filter(|port| is_on(port, it))
            .flat_map(|port| port.mappings().map(mapping))
            .collect(),
        ..NetworkInfo::default()
    };
    network.joined().iter().map(info).collect()
}
