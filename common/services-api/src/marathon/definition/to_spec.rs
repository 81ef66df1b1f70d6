//! Converts a definition to a spec. It refuses only what no spec can express; the spec has the other rules.

use std::collections::BTreeMap;
use std::fmt::Display;

use mesos_api::gpus::GpuAmount;

use super::checks::{self, CheckTarget};
use super::extensions::converted;
use super::parts::{self, PortDefinition, PortMapping};
use super::{App, container};
use crate::spec::{
    Attachment, Backoff, Capacity, Check, Command, Condition, DiskKind, DockerOptions, Download, EnvValue,
    Executor, ExternalVolume, HealthCheck, HostPort, HttpProbe, Image, ImageMode, Invalid, Ipc, Limit,
    Limits, Mode, Mount, MountSource, Network, NetworkMode, PathId, PersistentVolume, Port, PortRef, Probe,
    Process, Protocols, Published, PullPolicy, ReadinessCheck, Resources, RestartPolicy, ScaleDown, Schedule,
    Seccomp, ServiceSpec, TaskTemplate, Unreachable, UpdatePolicy,
};

type Result<T> = std::result::Result<T, Invalid>;

pub(super) const NEEDS_COMMAND: &str =
    "AppDefinition must either contain one of 'cmd' or 'args', and/or a 'container'.";

fn refuse_if(is_wrong: bool, path: impl Display, why: impl Display) -> Result<()> {
    if is_wrong { Err(Invalid::value(path.to_string(), why.to_string())) } else { Ok(()) }
}

fn one_of<T: Copy>(word: &str, choices: &[(&str, T)], path: impl Display) -> Result<T> {
    choices.iter().find(|(it, _)| *it == word).map(|(_, value)| *value).ok_or_else(|| {
        let words: Vec<_> = choices.iter().map(|(it, _)| *it).collect();
        Invalid::value(path.to_string(), format!("must be one of {}", words.join(", ")))
    })
}

/// Converts each element of the list at `path`.
fn each<A, B>(list: &[A], path: &str, convert: impl Fn(&A) -> Result<B>) -> Result<Vec<B>> {
    list.iter()
        .enumerate()
        .map(|(n, it)| convert(it).map_err(|why| why.within(&format!("{path}/{n}"))))
        .collect()
}

impl App {
    /// Returns the spec of a definition that the scheduler has sent. [`read`](super::read) is for other definitions.
    ///
    /// # Errors
    ///
    /// Names the first field that no spec can express.
    pub fn to_spec(&self) -> Result<ServiceSpec> {
        let docker = self.container.as_ref().and_then(|it| it.docker.as_ref());
        let account = docker.and_then(|it| it.pull_config.as_ref());
        let selections =
            [("YOUNGEST_FIRST", ScaleDown::YoungestFirst), ("OLDEST_FIRST", ScaleDown::OldestFirst)];
        let parts::UpgradeStrategy { minimum_health_capacity, maximum_over_capacity } = self.upgrade_strategy;
        let mut spec = ServiceSpec {
            template: self.template()?,
            mode: self.mode()?,
            instances: self.instances,
            pull: PullPolicy {
                always: docker.is_some_and(|it| it.force_pull_image),
                secret: account
                    .map(|it| self.secret(&it.secret, "/container/docker/pullConfig"))
                    .transpose()?,
            },
            update: UpdatePolicy {
                capacity: Some(Capacity {
                    min_available: minimum_health_capacity,
                    max_surge: maximum_over_capacity,
                }),
                rollout: self.extensions.update.clone().map(Into::into),
            },
            needs: self.needs()?,
            scale_down: one_of(&self.kill_selection, &selections, "/killSelection")?,
            ..ServiceSpec::default()
        };
        spec.unreachable = Some(self.unreachable()?).filter(|it| *it != spec.on_unreachable());
        if super::forbids_overlap(&spec) {
            spec.template.at_most_once = spec.template.at_most_once.unwrap_or(true).then_some(true);
        }
        Ok(spec)
    }

    fn template(&self) -> Result<TaskTemplate> {
        let (network, lifecycle) = (self.network()?, &self.extensions.lifecycle);
        let volumes = self.container.as_ref().map_or(&[][..], |it| &it.volumes);
        let download = |it: &parts::Fetch| Download {
            uri: it.uri.clone(),
            extract: it.extract,
            executable: it.executable,
            cache: it.cache,
            path: it.dest_path.clone(),
        };
        refuse_if(self.readiness_checks.len() > 1, "/readinessChecks", "must have at most one element")?;
        let (gpus, shares_gpu_in_stack) = match self.extensions.gpu_share {
            Some(share) if self.gpus == 1 => (GpuAmount::Share(share), self.extensions.shares_gpu_in_stack),
            _ => (GpuAmount::Whole(self.gpus), false),
        };
        Ok(TaskTemplate {
            image: self.image()?,
            process: self.process()?,
            resources: Resources {
                cpus: self.cpus,
                mem: self.mem,
                disk: self.disk,
                gpus,
                shares_gpu_in_stack,
            },
            limits: self.limits()?,
            role: self.role.clone(),
            accepted_roles: self.accepted_resource_roles.clone(),
            constraints: self.constraints.clone(),
            mounts: each(volumes, "/container/volumes", |it| self.mount(it))?,
            volumes: converted(&self.extensions.volumes),
            files: converted(&self.extensions.process.files),
            downloads: self.fetch.iter().map(download).collect(),
            health_checks: self.health_checks()?,
            readiness_check: each(&self.readiness_checks, "/readinessChecks", |it| readiness(it, &network))?
                .pop(),
            check: self.check.as_ref().map(check).transpose()?,
            restart: RestartPolicy {
                condition: lifecycle.restart,
                max_restarts: lifecycle.max_restarts,
                backoff: Backoff {
                    initial_seconds: self.backoff_seconds,
                    factor: self.backoff_factor,
                    max_seconds: self.max_launch_delay_seconds,
                },
            },
            at_most_once: lifecycle.at_most_once,
            labels: self.labels.clone(),
            network,
        })
    }

    fn mode(&self) -> Result<Mode> {
        let lifecycle = &self.extensions.lifecycle;
        Ok(match (lifecycle.schedule.clone(), lifecycle.global, lifecycle.once) {
            (None, false, false) => Mode::Replicated,
            (None, true, false) => Mode::Global,
            (None, false, true) => Mode::Once,
            (None, true, true) => Mode::GlobalOnce,
            (Some(it), false, false) => Mode::Scheduled(Schedule { cron: it.cron, time_zone: it.time_zone }),
            _ => {
                return Err(Invalid::value(
                    "/extensions/lifecycle/schedule",
                    "cannot be combined with `global` or `once`",
                ));
            }
        })
    }

    fn needs(&self) -> Result<BTreeMap<PathId, Condition>> {
        let mut needs = BTreeMap::new();
        for id in &self.dependencies {
            let id = PathId::try_from(id.clone())
                .map_err(|why| Invalid::value("/dependencies", why.to_string()))?;
            needs.insert(id, Condition::HealthyIfPresent);
        }
        for (id, condition) in &self.extensions.lifecycle.conditions {
            refuse_if(
                needs.insert(id.clone(), *condition).is_none(),
                "/extensions/lifecycle/conditions",
                "each key must be the absolute ID of one of the app's dependencies",
            )?;
        }
        Ok(needs)
    }

    fn unreachable(&self) -> Result<Unreachable> {
        match &self.unreachable_strategy {
            parts::Unreachable::Disabled(word) => {
                refuse_if(word != "disabled", "/unreachableStrategy", "must be `disabled` or an object")?;
                Ok(Unreachable::Wait)
            }
            &parts::Unreachable::Replace { inactive_after_seconds, expunge_after_seconds } => {
                Ok(Unreachable::Replace {
                    after_seconds: inactive_after_seconds,
                    forget_after_seconds: expunge_after_seconds,
                })
            }
        }
    }

    /// Returns the source of the secret that the field `secret` of the object at `path` names.
    fn secret(&self, name: &str, path: impl Display) -> Result<String> {
        let missing =
            || Invalid::value(format!("{path}/secret"), format!("`{name}` is not defined in `secrets`"));
        let source = &self.secrets.get(name).ok_or_else(missing)?.source;
        // The spec has a copy for each reference.
        refuse_if(
            source.len() > 1024,
            format_args!("/secrets/{name}/source"),
            "must have at most 1024 bytes",
        )?;
        Ok(source.clone())
    }

    fn image(&self) -> Result<Option<Image>> {
        let Some(container) = &self.container else { return Ok(None) };
        let in_docker = one_of(&container.kind, &[("MESOS", false), ("DOCKER", true)], "/container/type")?;
        let Some(docker) = &container.docker else { return Ok(None) };
        let parameters: Vec<_> =
            docker.parameters.iter().map(|it| (it.key.clone(), it.value.clone())).collect();
        let path = "/container/docker/parameters";
        refuse_if(!in_docker && !parameters.is_empty(), path, "is only for the container type DOCKER")?;
        let mode = match (in_docker, self.extensions.image.clone()) {
            (true, Some(_)) => {
                return Err(Invalid::value("/extensions/image", "is only for the container type MESOS"));
            }
            (true, None) => ImageMode::Docker(DockerOptions { privileged: docker.privileged, parameters }),
            (false, Some(it)) => ImageMode::Pinned { health_check: it.health_check.map(Into::into) },
            (false, None) => ImageMode::Unpinned,
        };
        Ok(Some(Image { name: docker.image.clone(), mode }))
    }

    fn process(&self) -> Result<Process> {
        refuse_if(self.cmd.is_some() && self.args.is_some(), "/", NEEDS_COMMAND)?;
        let arguments = self.args.clone().filter(|it| !it.is_empty());
        let mut env = self.env.clone();
        for (name, value) in &mut env {
            if let EnvValue::Secret { secret } = value {
                *secret = self.secret(secret, format_args!("/env/{name}"))?;
            }
        }
        let linux = self.container.as_ref().and_then(|it| it.linux_info.clone()).unwrap_or_default();
        let parts::ExecutorResources { cpus, mem, disk } = self.executor_resources.unwrap_or_default();
        let settings = self.extensions.process.clone();
        Ok(Process {
            command: self.cmd.clone().map(Command::Shell).or(arguments.map(Command::Argv)),
            entrypoint: settings.entrypoint,
            env,
            awaits_session: settings.awaits_session,
            expanded_env: settings.expanded_env,
            unset_env: settings.unset_env,
            file_access: settings.file_access,
            user: self.user.clone(),
            working_dir: settings.working_dir,
            stop_signal: settings.stop_signal,
            stop_grace_seconds: self.task_kill_grace_period_seconds,
            init: settings.init,
            tty: self.tty.unwrap_or(false),
            ulimits: settings.ulimits,
            security: settings.security,
            seccomp: linux.seccomp.map(seccomp).transpose()?.flatten(),
            ipc: linux.ipc_info.map(ipc).transpose()?,
            executor: (!matches!(&*self.executor, "" | "//cmd")).then(|| Executor {
                command: self.executor.clone(),
                resources: Resources { cpus, mem, disk, ..Resources::default() },
            }),
        })
    }

    fn limits(&self) -> Result<Limits> {
        let limits = self.resource_limits.clone().unwrap_or_default();
        let limit = |name: &str, limit| match limit {
            None => Ok(None),
            Some(parts::Limit::Amount(amount)) => Ok(Some(Limit::Amount(amount))),
            Some(parts::Limit::Word(word)) if word == "unlimited" => Ok(Some(Limit::Unlimited)),
            Some(_) => {
                Err(Invalid::value(format!("/resourceLimits/{name}"), "must be a number or `unlimited`"))
            }
        };
        Ok(Limits { cpus: limit("cpus", limits.cpus)?, mem: limit("mem", limits.mem)?, rates: limits.rates })
    }

    fn network(&self) -> Result<Network> {
        let choices = [
            ("host", NetworkMode::Host),
            ("container", NetworkMode::Named),
            ("container/bridge", NetworkMode::Bridge),
        ];
        let modes = each(&self.networks, "/networks", |it| one_of(&it.mode, &choices, "/mode"))?;
        let mode = modes.first().copied().unwrap_or_default();
        refuse_if(modes.iter().any(|it| *it != mode), "/networks", "must not mix modes")?;
        refuse_if(
            modes.len() > 1 && mode != NetworkMode::Named,
            "/networks",
            "multiple networks require the mode container",
        )?;
        let attachment = |it: &parts::Network| {
            let name = match mode {
                NetworkMode::Host => return None,
                NetworkMode::Bridge if it.name.is_none() && it.labels.is_empty() => return None,
                NetworkMode::Bridge => it.name.clone().unwrap_or(Attachment::bridge().name),
                NetworkMode::Named => it.name.clone().unwrap_or_default(),
            };
            Some(Attachment { name, labels: it.labels.clone() })
        };
        let addresses = self.extensions.network.clone();
        Ok(Network {
            mode,
            attachments: self.networks.iter().filter_map(attachment).collect(),
            ports: self.ports(mode)?,
            stack: addresses.stack,
            networks: addresses.networks,
            ingress: addresses.ingress,
            aliases: addresses.aliases,
            extra_hosts: addresses.extra_hosts,
            name_servers: addresses.name_servers,
            hostname: self.extensions.process.hostname.clone(),
        })
    }

    fn ports(&self, mode: NetworkMode) -> Result<Vec<Port>> {
        let mappings = self.container.as_ref().and_then(|it| it.port_mappings.as_deref()).unwrap_or_default();
        let definitions = self.port_definitions.as_deref().unwrap_or_default();
        let mut ports = match mode {
            NetworkMode::Host => {
                each(definitions, "/portDefinitions", |it| host_port(it, self.require_ports))?
            }
            _ => each(mappings, "/container/portMappings", |it| mapped_port(it, mode))?,
        };
        let addresses = &self.extensions.network;
        let are_defined =
            mode == NetworkMode::Host && !self.require_ports && addresses.fixed_ports.len() == ports.len();
        refuse_if(
            !addresses.fixed_ports.is_empty() && !are_defined,
            "/extensions/network/fixedPorts",
            "needs the host network without `requirePorts`, and a number for each of `portDefinitions`",
        )?;
        for (port, fixed) in ports.iter_mut().zip(&addresses.fixed_ports).filter(|(_, fixed)| **fixed > 0) {
            port.host = HostPort::Unmanaged(*fixed);
        }
        for it in &addresses.ports {
            let missing =
                || Invalid::value("/extensions/network/ports", "`portIndex` must be the index of a port");
            let target = ports.get_mut(it.port_index).ok_or_else(missing)?;
            target.published.push(Published {
                port: it.published,
                loopback_only: it.loopback_only,
                local_only: it.local_only,
            });
        }
        Ok(ports)
    }

    fn mount(&self, volume: &container::Volume) -> Result<Mount> {
        let source = match (&volume.host_path, &volume.persistent, &volume.external, &volume.secret) {
            (Some(path), None, None, None) => MountSource::Host(path.clone()),
            (None, Some(it), None, None) => MountSource::Persistent(persistent(it)?),
            (None, None, Some(it), None) => MountSource::External(external(it)?),
            (None, None, None, Some(name)) => MountSource::Secret(self.secret(name, "")?),
            _ => return Err(Invalid::value("", "needs one of hostPath, persistent, external and secret")),
        };
        let mode = volume.mode.as_deref().unwrap_or(if volume.secret.is_some() { "RW" } else { "" });
        let read_only = one_of(mode, &[("RO", true), ("RW", false)], "/mode")?;
        Ok(Mount { target: volume.container_path.clone(), source, read_only })
    }

    fn health_checks(&self) -> Result<Vec<HealthCheck>> {
        let mut checks = each(&self.health_checks, "/healthChecks", health_check)?;
        if let Some(arguments) = &self.extensions.process.health_command {
            let check =
                checks.iter_mut().find(|it| matches!(it.probe, Probe::Command(_))).ok_or_else(|| {
                    Invalid::value(
                        "/extensions/process/healthCommand",
                        "needs a health check with the protocol COMMAND",
                    )
                })?;
            check.probe = Probe::Command(Command::Argv(arguments.clone()));
        }
        Ok(checks)
    }
}

fn seccomp(it: container::Seccomp) -> Result<Option<Seccomp>> {
    let has_both = it.unconfined && it.profile_name.is_some();
    refuse_if(has_both, "/container/linuxInfo/seccomp", "cannot be unconfined and have a profileName")?;
    Ok(it.profile_name.map(Seccomp::Profile).or(it.unconfined.then_some(Seccomp::Unconfined)))
}

fn ipc(it: container::IpcInfo) -> Result<Ipc> {
    let shared =
        one_of(&it.mode, &[("PRIVATE", false), ("SHARE_PARENT", true)], "/container/linuxInfo/ipcInfo/mode")?;
    Ok(Ipc { shared, shm_size: it.shm_size })
}

fn protocol(word: &str) -> Result<Protocols> {
    let choices = [
        ("tcp", Protocols::Tcp),
        ("udp", Protocols::Udp),
        ("udp,tcp", Protocols::Both),
        ("tcp,udp", Protocols::Both),
    ];
    one_of(word, &choices, "/protocol")
}

fn host_port(it: &PortDefinition, is_required: bool) -> Result<Port> {
    Ok(Port {
        name: it.name.clone(),
        protocol: protocol(&it.protocol)?,
        host: if is_required { HostPort::Service } else { HostPort::Dynamic },
        service: it.port,
        labels: it.labels.clone(),
        ..Port::default()
    })
}

fn mapped_port(it: &PortMapping, mode: NetworkMode) -> Result<Port> {
    Ok(Port {
        name: it.name.clone(),
        protocol: protocol(&it.protocol)?,
        target: it.container_port,
        host: match it.host_port {
            None if mode == NetworkMode::Named => HostPort::None,
            None | Some(0) => HostPort::Dynamic,
            Some(port) => HostPort::Offered(port),
        },
        published: Vec::new(),
        service: it.service_port,
        networks: it.network_names.clone(),
        labels: it.labels.clone(),
    })
}

fn persistent(it: &container::Persistent) -> Result<PersistentVolume> {
    let kind = it.kind.as_deref().unwrap_or(if it.profile_name.is_some() { "mount" } else { "root" });
    let kinds = [("root", DiskKind::Root), ("path", DiskKind::Path), ("mount", DiskKind::Mount)];
    Ok(PersistentVolume {
        size: it.size,
        disk: one_of(kind, &kinds, "/persistent/type")?,
        max_size: it.max_size,
        profile: it.profile_name.clone(),
        constraints: it.constraints.clone(),
    })
}

fn external(it: &container::External) -> Result<ExternalVolume> {
    one_of(&it.provider, &[("dvdi", ())], "/external/provider")?;
    let options = it
        .options
        .iter()
        .filter_map(|(key, value)| Some((key.strip_prefix("dvdi/")?.to_owned(), value.clone())));
    let mut options: BTreeMap<_, _> = options.collect();
    let driver = options
        .remove("driver")
        .ok_or_else(|| Invalid::value("/external/options", "must have `dvdi/driver`"))?;
    Ok(ExternalVolume { driver, name: it.name.clone(), size: it.size, options })
}

fn port_ref(number: Option<u16>, index: Option<usize>) -> PortRef {
    number.map_or(PortRef::Index(index.unwrap_or(0)), PortRef::Number)
}

fn health_check(it: &checks::HealthCheck) -> Result<HealthCheck> {
    let protocols = ["HTTP", "HTTPS", "TCP", "MESOS_HTTP", "MESOS_HTTPS", "MESOS_TCP", "COMMAND"];
    let kind = one_of(&it.protocol, &protocols.map(|it| (it, it.trim_start_matches("MESOS_"))), "/protocol")?;
    let (port, path) = (port_ref(it.port, it.port_index), it.path.as_deref().unwrap_or("/").to_owned());
    Ok(HealthCheck {
        probe: match kind {
            "COMMAND" => {
                Probe::Command(Command::Shell(it.command.as_ref().map_or("", |it| &it.value).to_owned()))
            }
            "TCP" => Probe::Tcp(port),
            _ => Probe::Http(HttpProbe { port, path, tls: kind == "HTTPS" }),
        },
        from_scheduler: !it.is_on_agent(),
        ipv6: one_of(
            it.ip_protocol.as_deref().unwrap_or("IPv4"),
            &[("IPv4", false), ("IPv6", true)],
            "/ipProtocol",
        )?,
        ignore_1xx: it.ignore_http_1xx,
        delay_seconds: it.delay_seconds,
        interval_seconds: it.interval_seconds,
        timeout_seconds: it.timeout_seconds,
        grace_seconds: it.grace_period_seconds,
        max_failures: it.max_consecutive_failures,
    })
}

fn readiness(it: &checks::ReadinessCheck, network: &Network) -> Result<ReadinessCheck> {
    let index = network.ports.iter().position(|port| port.name.as_ref() == Some(&it.port_name));
    // The default name selects the first port, whatever that port is called.
    refuse_if(
        index.is_none() && it.port_name != checks::DEFAULT_PORT_NAME,
        "/portName",
        "is not the name of a port",
    )?;
    let tls = one_of(&it.protocol, &[("HTTP", false), ("HTTPS", true)], "/protocol")?;
    Ok(ReadinessCheck {
        name: it.name.clone(),
        http: HttpProbe { port: port_ref(None, index), path: it.path.clone(), tls },
        interval_seconds: it.interval_seconds,
        timeout_seconds: it.timeout_seconds,
        ready_codes: it.http_status_codes_for_ready.clone(),
        keep_response: it.preserve_last_response,
    })
}

fn check(it: &checks::Check) -> Result<Check> {
    for (name, value) in [
        ("gracePeriodSeconds", it.grace_period_seconds),
        ("maxConsecutiveFailures", it.max_consecutive_failures),
    ] {
        refuse_if(value.is_some(), format_args!("/check/{name}"), "is only supported in health checks")?;
    }
    let port = |target: &CheckTarget| port_ref(target.port, target.port_index);
    let probe = match (&it.http, &it.tcp, &it.exec) {
        (Some(target), None, None) => {
            let scheme = target.scheme.as_deref().unwrap_or("HTTP").to_ascii_uppercase();
            let tls = one_of(&scheme, &[("HTTP", false), ("HTTPS", true)], "/check/http/scheme")?;
            Probe::Http(HttpProbe {
                port: port(target),
                path: target.path.as_deref().unwrap_or("/").to_owned(),
                tls,
            })
        }
        (None, Some(target), None) => Probe::Tcp(port(target)),
        (None, None, Some(exec)) => Probe::Command(match exec.command.clone() {
            checks::Command::Shell(line) => Command::Shell(line),
            checks::Command::Argv(arguments) => Command::Argv(arguments),
        }),
        _ => return Err(Invalid::value("/check", "needs one of http, tcp and exec")),
    };
    let checks::Check { delay_seconds, interval_seconds, timeout_seconds, .. } = *it;
    Ok(Check { probe, delay_seconds, interval_seconds, timeout_seconds })
}
