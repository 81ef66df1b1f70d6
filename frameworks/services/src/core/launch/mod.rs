//! Builds the Mesos task of an instance.

mod app;
mod environment;
mod needs;
mod process;

pub(super) use app::task;
use mesos_api::process_options::{self, ProcessOptions};
use mesos_api::v1::{
    CheckInfo, CommandInfo, DiscoveryInfo, DurationInfo, Image, KillPolicy, Label, Labels, LinuxInfo,
    NetworkInfo, Port, Ports, Resource, SeccompInfo, Secret, Volume, check_info, command_info,
    discovery_info, image, linux_info, network_info, secret, volume,
};
use mesos_api::v1::{ContainerInfo, TaskInfo, container_info};
pub(crate) use needs::needs_of;

use super::ports::AssignedPort;
use crate::definition::App;
use crate::definition::{
    Check, CheckTarget, Command, Exec, Fetch, LinuxInfo as Linux, Network, PathId, PullConfig, Secrets,
};

/// The resources taken from an offer for one instance.
#[derive(Default)]
pub(super) struct InstanceResources {
    pub(super) task: Vec<Resource>,
    pub(super) executor: Vec<Resource>,
    pub(super) volumes: Vec<Resource>,
}

/// Builds the task that resolves the image `name` for a service, without its ID, agent and resources.
pub(super) fn pull_task(id: &PathId, app: &App, name: &str) -> TaskInfo {
    let options = ProcessOptions { resolves_image: true, ..ProcessOptions::default() };
    let mut variables = environment::Variables::default();
    variables.set(process_options::VARIABLE, serde_json::json!(options));
    let account = app.docker().and_then(|it| it.pull_config.as_ref());
    let mesos = container_info::MesosInfo { image: Some(image(name, true, account, &app.secrets)) };
    TaskInfo {
        name: format!("pull.{}", self::name(id)),
        // An agent that ignores the option must not start the image's program.
        command: Some(CommandInfo {
            value: Some("exit 0".to_owned()),
            environment: variables.build(),
            user: app.user.clone(),
            ..CommandInfo::default()
        }),
        container: Some(ContainerInfo {
            r#type: container_info::Type::Mesos as i32,
            mesos: Some(mesos),
            ..ContainerInfo::default()
        }),
        ..TaskInfo::default()
    }
}

/// Returns the task name: the reversed ID, so that `/50/cluster` resolves as `cluster-50.marathon.mesos`.
fn name(id: &PathId) -> String {
    id.parts().rev().collect::<Vec<_>>().join(".")
}

fn labels(labels: &super::super::definition::Labels) -> Labels {
    let label = |(key, value): (&String, &String)| Label { key: key.clone(), value: Some(value.clone()) };
    Labels { labels: labels.iter().map(label).collect() }
}

/// The default of `docker stop`, which images rely on to save their data.
const IMAGE_GRACE_SECONDS: f64 = 10.0;

fn kill_policy(seconds: Option<f64>, has_image: bool) -> Option<KillPolicy> {
    let seconds = seconds.or(has_image.then_some(IMAGE_GRACE_SECONDS));
    let period = |secs: f64| DurationInfo { nanoseconds: (secs * 1e9) as i64 };
    seconds.map(|secs| KillPolicy { grace_period: Some(period(secs)) })
}

fn uris(fetch: &[Fetch]) -> Vec<command_info::Uri> {
    let uri = |it: &Fetch| command_info::Uri {
        value: it.uri.clone(),
        executable: Some(it.executable),
        extract: Some(it.extract),
        cache: Some(it.cache),
        output_file: it.dest_path.clone(),
    };
    fetch.iter().map(uri).collect()
}

/// Builds a secret reference, which the agent resolves. The value never passes through the scheduler's
/// messages or store.
fn secret(name: &str, secrets: &Secrets) -> Secret {
    let source = secrets.get(name).map(|it| it.source.trim_start_matches('/').to_owned());
    let reference = secret::Reference { name: source.unwrap_or_default(), key: None };
    Secret { r#type: Some(secret::Type::Reference as i32), reference: Some(reference), value: None }
}

fn secret_volume(path: &str, name: &str, secrets: &Secrets) -> Volume {
    let source = volume::Source {
        r#type: Some(volume::source::Type::Secret as i32),
        secret: Some(secret(name, secrets)),
        ..volume::Source::default()
    };
    let (container_path, mode) = (path.to_owned(), volume::Mode::Ro as i32);
    Volume { container_path, mode, source: Some(source), ..Volume::default() }
}

fn image(name: &str, is_fresh: bool, account: Option<&PullConfig>, secrets: &Secrets) -> Image {
    Image {
        r#type: image::Type::Docker as i32,
        docker: Some(image::Docker {
            name: name.to_owned(),
            config: account.map(|it| secret(&it.secret, secrets)),
            ..image::Docker::default()
        }),
        cached: Some(!is_fresh),
        ..Image::default()
    }
}

fn linux(info: &Linux) -> LinuxInfo {
    let seccomp = info.seccomp.as_ref();
    let ipc = info.ipc_info.as_ref();
    LinuxInfo {
        seccomp: seccomp.map(|it| SeccompInfo {
            profile_name: it.profile_name.clone(),
            unconfined: Some(it.unconfined).filter(|it| *it),
        }),
        ipc_mode: ipc.map(|it| match &*it.mode {
            "SHARE_PARENT" => linux_info::IpcMode::ShareParent as i32,
            _ => linux_info::IpcMode::Private as i32,
        }),
        shm_size: ipc.and_then(|it| it.shm_size),
        ..LinuxInfo::default()
    }
}

/// Returns whether `port` is exposed on `network`.
fn is_on(port: &AssignedPort<'_>, network: &Network) -> bool {
    let names = port.port.networks;
    names.is_empty() || names.iter().any(|it| network.name.as_ref() == Some(it))
}

fn networks(networks: &[Network], ports: &[AssignedPort<'_>]) -> Vec<NetworkInfo> {
    let info = |network: &Network| {
        let on_it = ports.iter().filter(|port| is_on(port, network));
        let mapping = |(host_port, container_port, protocol)| network_info::PortMapping {
            host_port,
            container_port,
            protocol: Some(protocol),
        };
        NetworkInfo {
            name: network.name.clone().or_else(|| network.is_bridge().then(|| "mesos-bridge".to_owned())),
            labels: Some(labels(&network.labels)),
            port_mappings: on_it.flat_map(|port| port.mappings().map(mapping)).collect(),
            ..NetworkInfo::default()
        }
    };
    networks.iter().filter(|network| !network.is_host()).map(info).collect()
}

/// Builds the service discovery info, with one entry per port, protocol and network.
fn discovery(name: String, networks: &[Network], ports: &[AssignedPort<'_>]) -> DiscoveryInfo {
    let mut all = Vec::new();
    for port in ports {
        let reached: Vec<_> = match port.host {
            Some(host) => vec![(host, "host", None)],
            None => {
                let inside = port.internal_port();
                let on = networks.iter().filter(|network| is_on(port, network));
                on.filter_map(|network| Some((inside?, "container", network.name.as_ref()))).collect()
            }
        };
        for (number, scope, network) in reached {
            let mut with_scope = port.port.labels.clone();
            with_scope.insert("network-scope".to_owned(), scope.to_owned());
            if let Some(network) = network {
                with_scope.insert("network-name".to_owned(), network.clone());
            }
            all.extend(port.port.protocol.split(',').map(|protocol| Port {
                number: number.into(),
                name: port.port.name.map(str::to_owned),
                protocol: Some(protocol.to_owned()),
                labels: Some(labels(&with_scope)),
                ..Port::default()
            }));
        }
    }
    DiscoveryInfo {
        visibility: discovery_info::Visibility::Framework as i32,
        name: Some(name),
        ports: Some(Ports { ports: all }),
        ..DiscoveryInfo::default()
    }
}

/// Builds a shell command, or a program with its arguments.
fn command(exec: &Exec) -> CommandInfo {
    match &exec.command {
        Command::Shell(line) => {
            CommandInfo { shell: Some(true), value: Some(line.clone()), ..CommandInfo::default() }
        }
        Command::Argv(arguments) => CommandInfo {
            shell: Some(false),
            value: arguments.first().cloned(),
            arguments: arguments.clone(),
            ..CommandInfo::default()
        },
    }
}

/// Returns the port that a check probes.
fn target(target: &CheckTarget, ports: &[AssignedPort<'_>]) -> u32 {
    let by_index = || ports.get(target.port_index.unwrap_or(0))?.internal_port();
    target.port.or_else(by_index).unwrap_or(0).into()
}

fn path(target: &CheckTarget) -> Option<String> {
    Some(target.path.clone().unwrap_or_else(|| "/".to_owned()))
}

/// Builds a general check, whose result is only reported.
fn check(check: &Check, ports: &[AssignedPort<'_>]) -> CheckInfo {
    let kind = match (&check.http, &check.tcp) {
        (Some(_), _) => check_info::Type::Http,
        (_, Some(_)) => check_info::Type::Tcp,
        _ => check_info::Type::Command,
    };
    CheckInfo {
        r#type: Some(kind as i32),
        http: check.http.as_ref().map(|it| check_info::Http { port: target(it, ports), path: path(it) }),
        tcp: check.tcp.as_ref().map(|it| check_info::Tcp { port: target(it, ports) }),
        command: check.exec.as_ref().map(|it| check_info::Command { command: command(it) }),
        delay_seconds: Some(check.delay_seconds.into()),
        interval_seconds: Some(check.interval_seconds.into()),
        timeout_seconds: Some(check.timeout_seconds.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_has_ten_seconds_to_stop_by_default() {
        let grace = |seconds, has_image| Some(kill_policy(seconds, has_image)?.grace_period?.nanoseconds);
        assert_eq!(grace(None, true), Some(10_000_000_000));
        assert_eq!(grace(Some(0.0), true), Some(0));
        assert_eq!(grace(None, false), None);
    }
}
