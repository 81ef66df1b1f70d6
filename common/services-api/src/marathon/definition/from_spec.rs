//! Converts a spec to a definition.

use super::checks::{self, CheckTarget};
use super::container::{self, Container};
use super::extensions::{self, Extensions, converted};
use super::{App, as_written, parts};
use crate::spec::{
    Attachment, Check, Command, Condition, DiskKind, Download, HealthCheck, HostPort, ImageMode, Limit,
    Mount, MountSource, Network, NetworkMode, PathId, Port, PortRef, Probe, ReadinessCheck, Resources,
    ScaleDown, Seccomp, ServiceSpec, TaskTemplate, Unreachable, is_default,
};

impl App {
    /// Returns the definition of the service `id`, without a version.
    pub fn of(id: &PathId, spec: &ServiceSpec) -> App {
        let canonical = App::canonical(id.as_str(), spec);
        as_written::restore(&canonical, spec).unwrap_or(canonical)
    }

    /// Each secret is named after its source, and a field without an effect has its default.
    pub(super) fn canonical(id: &str, spec: &ServiceSpec) -> App {
        let TaskTemplate { process, resources, network, restart, .. } = &spec.template;
        let (template, capacity, inherited) = (&spec.template, spec.capacity(), super::inherited(spec));
        let (cmd, args) = match process.command.clone() {
            Some(Command::Shell(line)) => (Some(line), None),
            Some(Command::Argv(arguments)) => (None, Some(arguments)),
            None => (None, None),
        };
        App {
            id: id.to_owned(),
            cmd,
            args,
            cpus: resources.cpus,
            mem: resources.mem,
            disk: resources.disk,
            gpus: resources.gpus.n_devices(),
            resource_limits: limits(template),
            instances: spec.instances,
            env: process.env.clone(),
            secrets: spec
                .secrets()
                .map(|it| (it.to_owned(), parts::SecretSource { source: it.to_owned() }))
                .collect(),
            labels: template.labels.clone(),
            user: process.user.clone(),
            executor: process.executor.as_ref().map(|it| it.command.clone()).unwrap_or_default(),
            executor_resources: process.executor.as_ref().map(|it| executor_resources(it.resources)),
            constraints: template.constraints.clone(),
            accepted_resource_roles: template.accepted_roles.clone(),
            role: template.role.clone(),
            fetch: template.downloads.iter().map(fetch).collect(),
            networks: networks(network),
            port_definitions: network.is_host().then(|| network.ports.iter().map(port_definition).collect()),
            require_ports: network.ports.iter().any(|it| it.host == HostPort::Service),
            container: container(spec),
            health_checks: template.health_checks.iter().map(Into::into).collect(),
            check: template.check.as_ref().map(check),
            readiness_checks: template.readiness_check.iter().map(|it| readiness(it, network)).collect(),
            dependencies: spec
                .needs
                .keys()
                .filter(|it| !inherited.contains(*it))
                .map(ToString::to_string)
                .collect(),
            upgrade_strategy: capacity.into(),
            backoff_seconds: restart.backoff.initial_seconds,
            backoff_factor: restart.backoff.factor,
            max_launch_delay_seconds: restart.backoff.max_seconds,
            kill_selection: match spec.scale_down {
                ScaleDown::YoungestFirst => "YOUNGEST_FIRST".to_owned(),
                ScaleDown::OldestFirst => "OLDEST_FIRST".to_owned(),
            },
            task_kill_grace_period_seconds: process.stop_grace_seconds,
            unreachable_strategy: unreachable(spec.on_unreachable()),
            tty: process.tty.then_some(true),
            extensions: extensions(spec),
            version: String::new(),
            version_info: None,
        }
    }
}

fn executor_resources(Resources { cpus, mem, disk, .. }: Resources) -> parts::ExecutorResources {
    parts::ExecutorResources { cpus, mem, disk }
}

fn limits(TaskTemplate { limits, .. }: &TaskTemplate) -> Option<parts::ResourceLimits> {
    let limit = |it| match it {
        Limit::Amount(amount) => parts::Limit::Amount(amount),
        Limit::Unlimited => parts::Limit::Word("unlimited".to_owned()),
    };
    let (cpus, mem) = (limits.cpus.map(limit), limits.mem.map(limit));
    (!is_default(limits)).then(|| parts::ResourceLimits { cpus, mem, rates: limits.rates.clone() })
}

fn unreachable(policy: Unreachable) -> parts::Unreachable {
    match policy {
        Unreachable::Wait => parts::Unreachable::disabled(),
        Unreachable::Replace { after_seconds, forget_after_seconds } => parts::Unreachable::Replace {
            inactive_after_seconds: after_seconds,
            expunge_after_seconds: forget_after_seconds,
        },
    }
}

fn fetch(it: &Download) -> parts::Fetch {
    let Download { uri, extract, executable, cache, path } = it.clone();
    parts::Fetch { uri, extract, executable, cache, dest_path: path }
}

fn networks(network: &Network) -> Vec<parts::Network> {
    let mode = match network.mode {
        NetworkMode::Host => "host",
        NetworkMode::Bridge => "container/bridge",
        NetworkMode::Named => "container",
    };
    let unnamed = parts::Network { mode: mode.to_owned(), ..parts::Network::host() };
    let named = |it: &Attachment| parts::Network {
        name: Some(it.name.clone()),
        labels: it.labels.clone(),
        ..unnamed.clone()
    };
    if network.attachments.is_empty() {
        vec![unnamed]
    } else {
        network.attachments.iter().map(named).collect()
    }
}

fn port_definition(it: &Port) -> parts::PortDefinition {
    parts::PortDefinition {
        port: it.service,
        protocol: it.protocol.joined(),
        name: it.name.clone(),
        labels: it.labels.clone(),
    }
}

fn port_mapping(it: &Port) -> parts::PortMapping {
    parts::PortMapping {
        container_port: it.target,
        host_port: it.host_port(),
        service_port: it.service,
        protocol: it.protocol.joined(),
        name: it.name.clone(),
        labels: it.labels.clone(),
        network_names: it.networks.clone(),
    }
}

fn container(spec: &ServiceSpec) -> Option<Container> {
    let TaskTemplate { image, network, mounts, process, .. } = &spec.template;
    let docker = image.as_ref().map(|image| {
        let options = image.docker().cloned().unwrap_or_default();
        container::Docker {
            image: image.name.clone(),
            force_pull_image: spec.pull.always,
            privileged: options.privileged,
            parameters: options
                .parameters
                .into_iter()
                .map(|(key, value)| container::Parameter { key, value })
                .collect(),
            pull_config: spec.pull.secret.clone().map(|secret| container::PullConfig { secret }),
        }
    });
    let linux = container::LinuxInfo {
        seccomp: process.seccomp.clone().map(|it| match it {
            Seccomp::Unconfined => container::Seccomp { profile_name: None, unconfined: true },
            Seccomp::Profile(name) => container::Seccomp { profile_name: Some(name), unconfined: false },
        }),
        ipc_info: process.ipc.map(|it| container::IpcInfo {
            mode: if it.shared { "SHARE_PARENT" } else { "PRIVATE" }.to_owned(),
            shm_size: it.shm_size,
        }),
    };
    let container = Container {
        kind: if spec.runs_in_docker() { "DOCKER" } else { "MESOS" }.to_owned(),
        docker,
        port_mappings: (!network.is_host()).then(|| network.ports.iter().map(port_mapping).collect()),
        volumes: mounts.iter().map(volume).collect(),
        linux_info: Some(linux).filter(|it| !is_default(it)),
    };
    Some(container).filter(|it| *it != Container::plain())
}

fn volume(mount: &Mount) -> container::Volume {
    let mode = if mount.read_only { Some("RO") } else { mount.secret().is_none().then_some("RW") };
    let mut volume = container::Volume {
        container_path: mount.target.clone(),
        mode: mode.map(str::to_owned),
        ..Default::default()
    };
    match mount.source.clone() {
        MountSource::Host(path) => volume.host_path = Some(path),
        MountSource::Secret(name) => volume.secret = Some(name),
        MountSource::Persistent(it) => {
            let kind = match it.disk {
                DiskKind::Root => it.profile.is_some().then_some("root"),
                DiskKind::Path => Some("path"),
                DiskKind::Mount => Some("mount"),
            };
            volume.persistent = Some(container::Persistent {
                size: it.size,
                kind: kind.map(str::to_owned),
                max_size: it.max_size,
                profile_name: it.profile,
                constraints: it.constraints,
            });
        }
        MountSource::External(it) => {
            let options = it.options.into_iter().chain([("driver".to_owned(), it.driver)]);
            let options = options.map(|(key, value)| (format!("dvdi/{key}"), value)).collect();
            let provider = "dvdi".to_owned();
            volume.external =
                Some(container::External { provider, name: it.name, size: it.size, options, shared: false });
        }
    }
    volume
}

fn target(probe: &Probe) -> CheckTarget {
    let path = if let Probe::Http(it) = probe { Some(it.path.clone()) } else { None };
    match probe.port() {
        Some(PortRef::Index(n)) => CheckTarget { port_index: Some(n), path, ..CheckTarget::default() },
        Some(PortRef::Number(n)) => CheckTarget { port: Some(n), path, ..CheckTarget::default() },
        None => CheckTarget::default(),
    }
}

impl From<&HealthCheck> for checks::HealthCheck {
    fn from(it: &HealthCheck) -> checks::HealthCheck {
        let prefix = if it.from_scheduler { "" } else { "MESOS_" };
        let (protocol, command) = match &it.probe {
            Probe::Command(command) => {
                ("COMMAND".to_owned(), Some(checks::CheckCommand { value: command.to_string() }))
            }
            Probe::Tcp(_) => (format!("{prefix}TCP"), None),
            Probe::Http(http) => (format!("{prefix}{}", http.scheme().to_ascii_uppercase()), None),
        };
        let CheckTarget { port_index, port, path, .. } = target(&it.probe);
        checks::HealthCheck {
            protocol,
            path,
            port_index,
            port,
            command,
            grace_period_seconds: it.grace_seconds,
            interval_seconds: it.interval_seconds,
            timeout_seconds: it.timeout_seconds,
            delay_seconds: it.delay_seconds,
            max_consecutive_failures: it.max_failures,
            ignore_http_1xx: it.ignore_1xx,
            ip_protocol: it.ipv6.then(|| "IPv6".to_owned()),
        }
    }
}

fn readiness(it: &ReadinessCheck, network: &Network) -> checks::ReadinessCheck {
    let port = if let PortRef::Index(n) = it.http.port { network.ports.get(n) } else { None };
    checks::ReadinessCheck {
        name: it.name.clone(),
        protocol: it.http.scheme().to_ascii_uppercase(),
        path: it.http.path.clone(),
        port_name: port.and_then(|it| it.name.as_deref()).unwrap_or(checks::DEFAULT_PORT_NAME).to_owned(),
        interval_seconds: it.interval_seconds,
        timeout_seconds: it.timeout_seconds,
        http_status_codes_for_ready: it.ready_codes.clone(),
        preserve_last_response: it.keep_response,
    }
}

fn check(it: &Check) -> checks::Check {
    let Check { delay_seconds, interval_seconds, timeout_seconds, .. } = *it;
    let mut check = checks::Check { delay_seconds, interval_seconds, timeout_seconds, ..Default::default() };
    match it.probe.clone() {
        Probe::Http(_) => check.http = Some(target(&it.probe)),
        Probe::Tcp(_) => check.tcp = Some(target(&it.probe)),
        Probe::Command(Command::Shell(line)) => {
            check.exec = Some(checks::Exec { command: checks::Command::Shell(line) })
        }
        Probe::Command(Command::Argv(all)) => {
            check.exec = Some(checks::Exec { command: checks::Command::Argv(all) })
        }
    }
    check
}

fn extensions(spec: &ServiceSpec) -> Extensions {
    let TaskTemplate { image, process, network, restart, health_checks, .. } = &spec.template;
    let conditions = spec.needs.iter().filter(|(_, it)| **it != Condition::HealthyIfPresent);
    let schedule = spec.mode.schedule().cloned();
    Extensions {
        update: spec.update.rollout.map(Into::into),
        gpu_share: match spec.template.resources.gpus {
            mesos_api::gpus::GpuAmount::Share(share) => Some(share),
            mesos_api::gpus::GpuAmount::Whole(_) => None,
        },
        shares_gpu_in_stack: spec.template.resources.shares_gpu_in_stack,
        image: image.as_ref().and_then(|it| match it.mode {
            ImageMode::Pinned { health_check } => {
                Some(extensions::ImageSettings { health_check: health_check.map(Into::into) })
            }
            _ => None,
        }),
        lifecycle: extensions::Lifecycle {
            global: spec.mode.is_global(),
            restart: restart.condition,
            max_restarts: restart.max_restarts,
            once: spec.mode.is_once(),
            at_most_once: match super::forbids_overlap(spec) {
                true => (!spec.needs_lease()).then_some(false),
                false => spec.template.at_most_once,
            },
            conditions: conditions.map(|(id, it)| (id.clone(), *it)).collect(),
            schedule: schedule.map(|it| extensions::Schedule { cron: it.cron, time_zone: it.time_zone }),
        },
        network: addresses(network),
        process: extensions::Process {
            entrypoint: process.entrypoint.clone(),
            working_dir: process.working_dir.clone(),
            stop_signal: process.stop_signal.clone(),
            init: process.init,
            hostname: network.hostname.clone(),
            files: converted(&spec.template.files),
            health_command: health_checks.iter().find_map(|it| match &it.probe {
                Probe::Command(Command::Argv(arguments)) => Some(arguments.clone()),
                _ => None,
            }),
            ulimits: process.ulimits.clone(),
            security: process.security.clone(),
            awaits_session: process.awaits_session,
            expanded_env: process.expanded_env.clone(),
            unset_env: process.unset_env.clone(),
            file_access: process.file_access.clone(),
        },
        volumes: converted(&spec.template.volumes),
    }
}

fn addresses(network: &Network) -> extensions::Addresses {
    let published = network.ports.iter().enumerate().flat_map(|(port_index, target)| {
        let all = target.published.iter();
        all.map(move |it| extensions::PublishedPort {
            published: it.port,
            port_index,
            loopback_only: it.loopback_only,
            local_only: it.local_only,
        })
    });
    let fixed = network.ports.iter().filter_map(Port::host_port);
    extensions::Addresses {
        stack: network.stack,
        networks: network.networks.clone(),
        ingress: network.ingress,
        aliases: network.aliases.clone(),
        extra_hosts: network.extra_hosts.clone(),
        name_servers: network.name_servers.clone(),
        ports: published.collect(),
        fixed_ports: if network.unmanaged_ports().is_empty() { Vec::new() } else { fixed.collect() },
    }
}
