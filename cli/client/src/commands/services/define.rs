//! Flags that define a service.

use std::num::NonZeroU16;

use anyhow::bail;
use clap::{ArgAction, Args};
use mesos_services_api::spec::{
    self, Attachment, DockerOptions, HealthCheck, HostPort, HttpProbe, Image, ImageMode, Mode, Network,
    NetworkMode, PortRef, Probe, Restart, Schedule, ServiceSpec,
};

use super::publish::{PublishFlag, publish};
use crate::error::CommandError;
use crate::task_flags::{RateFlags, TaskFlags};

#[derive(Args, Debug, Clone, Default, PartialEq)]
pub(crate) struct SpecFlags {
    /// Docker or OCI image to run, e.g. nginx:1.
    #[arg(long = "image", value_name = "NAME")]
    image: Option<String>,
    /// Containerizer for the image: `mesos` (default), or `docker` for the agent's Docker Engine.
    #[arg(long = "containerizer", value_parser = ["mesos", "docker"], requires = "image")]
    containerizer: Option<String>,
    /// Port to expose, optionally named: 80 or http:80. Repeatable. With host networking this is the service
    /// port for load balancers, and the service must listen on $PORT0, $PORT1 and so on. With container
    /// networking the service listens on this port, and a host port is mapped to it.
    #[arg(long = "port", value_name = "[NAME:]PORT", action = ArgAction::Append, value_parser = port)]
    ports: Vec<Port>,
    /// Publish a port on every agent: 8000, or 8000:80 if the container listens on 80. Connections reach a ready
    /// instance. Without a target, a command without an image, or on the host network, must listen on $PORT0. Repeatable.
    /// With --update, the flags replace all published ports, and a port without a target keeps its target.
    #[arg(short = 'p', long = "publish", value_name = "PORT[:TARGET]", action = ArgAction::Append)]
    publish: Vec<PublishFlag>,
    /// Remove the service's published ports.
    #[arg(long = "unpublish", conflicts_with = "publish")]
    unpublish: bool,
    /// Network: host, bridge, or a network name. Defaults to bridge for an image, and with --publish
    /// if the cluster has a bridge. Otherwise it is host, where every port that the program opens is open to the network.
    #[arg(long = "network", value_name = "NETWORK")]
    network: Option<String>,
    /// Number of instances.
    #[arg(long = "replicas", value_name = "N")]
    instances: Option<u32>,
    #[command(flatten)]
    task: TaskFlags,
    #[command(flatten)]
    rates: RateFlags,
    /// Unix user to run as. Defaults to the team's user, or outside teams to the image's user.
    #[arg(long = "user")]
    user: Option<String>,
    /// Set a label. Repeatable.
    #[arg(long = "label", value_name = "NAME=VALUE", action = ArgAction::Append, value_parser = pair)]
    labels: Vec<(String, String)>,
    /// HTTP health check: /health, or 80/health if the container listens on several ports. A command without such ports is
    /// checked on $PORT0. Upgrades wait for the check to pass, and unhealthy instances are replaced.
    #[arg(long = "check", value_name = "[PORT]/PATH", value_parser = check)]
    check: Option<HttpProbe>,
    /// Run only on this schedule: minute, hour, day, month and day of week, as in crontab(5); or @hourly, @daily, @weekly,
    /// @monthly or @yearly. A run is skipped while the previous run is active. `mesos run NAME` starts one now.
    #[arg(long = "cron", value_name = "CRON")]
    cron: Option<String>,
    /// Never let an instance overlap with its replacement: stop it first, and also when its machine loses the masters for a minute.
    #[arg(long = "at-most-once", action = ArgAction::Set)]
    at_most_once: Option<bool>,
    /// Time zone for --cron, such as Europe/Berlin. Defaults to UTC, or to the service's current time zone.
    #[arg(long = "time-zone", value_name = "ZONE")]
    time_zone: Option<String>,
}

#[derive(Debug, Clone, PartialEq)]
struct Port {
    name: Option<String>,
    number: u16,
}

/// An invalid value of a flag that describes a service.
#[derive(Debug, thiserror::Error)]
enum FlagError {
    #[error("`{text}` is not a port; expected 80 or http:80")]
    InvalidPort { text: String, source: std::num::ParseIntError },
    #[error("expected [PORT]/PATH, such as /health or 80/health")]
    InvalidCheck,
    #[error("expected NAME=VALUE")]
    MissingEquals,
}

fn port(text: &str) -> Result<Port, FlagError> {
    let (name, number) = text.split_once(':').map_or((None, text), |(name, number)| (Some(name), number));
    let number =
        number.parse().map_err(|source| FlagError::InvalidPort { text: number.to_owned(), source })?;
    Ok(Port { name: name.map(str::to_owned), number })
}

fn check(text: &str) -> Result<HttpProbe, FlagError> {
    let (port, path) = text.split_at(text.find('/').ok_or(FlagError::InvalidCheck)?);
    let port = match port {
        "" => PortRef::Index(0),
        _ => PortRef::Number(port.parse().map(NonZeroU16::get).or(Err(FlagError::InvalidCheck))?),
    };
    Ok(HttpProbe { port, path: path.to_owned(), tls: false })
}

fn pair(text: &str) -> Result<(String, String), FlagError> {
    let (name, value) = text.split_once('=').ok_or(FlagError::MissingEquals)?;
    Ok((name.to_owned(), value.to_owned()))
}

impl SpecFlags {
    /// Whether no flag is given.
    pub(crate) fn is_empty(&self) -> bool {
        *self == SpecFlags::default()
    }

    pub(crate) fn command(&self) -> &[String] {
        &self.task.arguments
    }

    pub(crate) fn names_image(&self) -> bool {
        self.image.is_some()
    }

    pub(crate) fn has_command_or_image(&self) -> bool {
        !self.task.arguments.is_empty() || self.image.is_some()
    }

    /// Returns the spec of a new service. `has_bridge` asks whether the cluster has a bridge.
    pub(crate) fn create(
        &self,
        has_bridge: impl FnOnce() -> anyhow::Result<bool>,
    ) -> anyhow::Result<ServiceSpec> {
        let mut spec = ServiceSpec::default();
        let network = &mut spec.template.network;
        let has_ports = !(self.ports.is_empty() && self.publish.is_empty());
        if self.image.is_some() && self.network.is_none() {
            // Images such as Redis's ask for no password, because Docker keeps their ports private.
            let is_in_docker = self.containerizer.as_deref() == Some("docker");
            if !has_ports && !is_in_docker && !has_bridge()? {
                let why = "the agents have no bridge, so every port of the image would be open to the network; \
                           pass --network=host to accept that, or see `mesos status` for what the agents lack";
                bail!(CommandError::Usage(why.to_owned()));
            }
            network.mode = NetworkMode::Bridge;
        } else if self.network.is_none() && !self.publish.is_empty() && has_bridge()? {
            network.mode = NetworkMode::Bridge;
        }
        if self.publish.is_empty() {
            // So that the program can listen on $PORT0.
            network.ports.push(spec::Port { name: Some("default".to_owned()), ..spec::Port::default() });
        }
        self.apply(&mut spec)?;
        Ok(spec)
    }

    /// Applies the given flags to a spec, leaving other fields unchanged.
    pub(crate) fn apply(&self, spec: &mut ServiceSpec) -> Result<(), CommandError> {
        spec.instances = self.instances.map_or(spec.instances, |n| n as usize);
        self.schedule(spec)?;
        let template = &mut spec.template;
        template.image = self.image(template.image.take());
        self.task.apply(template)?;
        template.limits.rates.extend(self.rates.rates());
        template.process.user = self.user.clone().or(template.process.user.take());
        template.at_most_once = self.at_most_once.or(template.at_most_once);
        template.labels.extend(self.labels.iter().cloned());
        self.connect(template.image.is_some(), &mut template.network)?;
        let Some(probe) = &self.check else { return Ok(()) };
        let ports = &template.network.ports;
        if probe.port == PortRef::Index(0) && ports.len() > 1 && ports.iter().any(|it| it.target > 0) {
            return Err(CommandError::Usage(format!(
                "the service has several ports; pass --check=PORT{}, with the port that it listens on",
                probe.path
            )));
        }
        template.health_checks =
            vec![HealthCheck { probe: Probe::Http(probe.clone()), ..HealthCheck::default() }];
        Ok(())
    }

    fn image(&self, old: Option<Image>) -> Option<Image> {
        let Some(name) = self.image.clone() else { return old };
        let mode = old.map(|it| it.mode).unwrap_or_default();
        let mode = match (self.containerizer.as_deref(), matches!(mode, ImageMode::Docker(_))) {
            (Some("docker"), false) => ImageMode::Docker(DockerOptions::default()),
            (Some("mesos"), true) => ImageMode::default(),
            _ => mode,
        };
        Some(Image { name, mode })
    }

    fn schedule(&self, spec: &mut ServiceSpec) -> Result<(), CommandError> {
        let old = spec.mode.schedule().cloned();
        if self.cron.is_none() && self.time_zone.is_none() {
            return Ok(());
        } else if spec.mode.is_global() {
            return Err(CommandError::Usage("a global service cannot have a schedule".to_owned()));
        } else if old.is_none() {
            spec.template.restart.condition = Restart::No;
        }
        let (cron, time_zone) = old.map(|it| (it.cron, it.time_zone)).unzip();
        let cron = self
            .cron
            .clone()
            .or(cron)
            .ok_or_else(|| CommandError::Usage("--time-zone needs --cron".to_owned()))?;
        spec.mode =
            Mode::Scheduled(Schedule { cron, time_zone: self.time_zone.clone().or(time_zone.flatten()) });
        Ok(())
    }

    fn connect(&self, has_image: bool, network: &mut Network) -> Result<(), CommandError> {
        let before = network.mode;
        if let Some(name) = &self.network {
            (network.mode, network.attachments) = match name.as_str() {
                "host" => (NetworkMode::Host, Vec::new()),
                "bridge" => (NetworkMode::Bridge, Vec::new()),
                _ => {
                    (NetworkMode::Named, vec![Attachment { name: name.clone(), labels: Default::default() }])
                }
            };
        }
        let host = if network.mode == NetworkMode::Named { HostPort::None } else { HostPort::Dynamic };
        let is_host = network.mode == NetworkMode::Host;
        let keeps_published = self.publish.is_empty() && !self.unpublish;
        for port in network.ports.iter_mut().filter(|_| network.mode != before) {
            if is_host && keeps_published && port.target > 0 && !port.published.is_empty() {
                return Err(CommandError::Usage(format!(
                    "on the host network, a service must listen on $PORT0 and not on {}; pass --publish if it does, or --unpublish",
                    port.target
                )));
            }
            (port.host, port.target) = (host, if is_host { 0 } else { port.target });
        }
        let are_listed = !self.ports.is_empty() || network.ports.is_empty();
        if !self.ports.is_empty() {
            let port = |Port { name, number }| {
                let (service, target) = if is_host { (number, 0) } else { (0, number) };
                spec::Port { name, service, target, host, ..spec::Port::default() }
            };
            let old = std::mem::replace(&mut network.ports, self.ports.iter().cloned().map(port).collect());
            let number = |it: &spec::Port| if is_host { it.service } else { it.target };
            for old in old.into_iter().filter(|it| !it.published.is_empty()) {
                let is_same = |it: &spec::Port| {
                    number(it) > 0 && (number(it), it.protocol) == (number(&old), old.protocol)
                };
                if let Some(same) = network.ports.iter_mut().find(|it| is_same(it)) {
                    same.published.extend(old.published);
                } else if keeps_published {
                    return Err(CommandError::Usage(
                        "--port would drop a published port; pass --publish or --unpublish too".to_owned(),
                    ));
                }
            }
        }
        if keeps_published { Ok(()) } else { publish(&self.publish, has_image, are_listed, network) }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use serde_json::{Value, json};

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        flags: SpecFlags,
    }

    fn flags(words: &[&str]) -> SpecFlags {
        Line::parse_from(std::iter::once("test").chain(words.iter().copied())).flags
    }

    /// Returns the template after `mesos run` and `mesos run --update` with these arguments.
    fn template(run: &[&str], update: &[&str]) -> Value {
        let mut spec = flags(run).create(|| Ok(true)).unwrap();
        flags(update).apply(&mut spec).unwrap();
        json!(spec.template)
    }

    #[test]
    fn image_with_port_uses_bridge_network() {
        assert!(flags(&[]).is_empty());
        assert_eq!(
            template(
                &["--image=nginx", "--port=http:80", "--env=A=b=c"],
                &["--image=nginx:2", "--", "nginx", "-t"]
            ),
            json!({
                "image": {"name": "nginx:2"}, "process": {"command": ["nginx", "-t"], "env": {"A": "b=c"}},
                "resources": {"cpus": 1.0, "mem": 128.0},
                "network": {"mode": "bridge", "ports": [{"name": "http", "target": 80, "service": 0}]},
            })
        );
    }

    #[test]
    fn an_image_is_on_the_host_network_only_on_request() {
        let mode = |words: &[&str], has_bridge| {
            Some(flags(words).create(|| Ok(has_bridge)).ok()?.template.network.mode)
        };
        assert_eq!(mode(&["--image=redis"], true), Some(NetworkMode::Bridge));
        assert_eq!(mode(&["--image=redis"], false), None);
        assert_eq!(mode(&["--image=redis", "--network=host"], false), Some(NetworkMode::Host));
    }

    #[test]
    fn a_published_port_declares_its_target_once() {
        let run = ["--image=dns", "--publish=8000:80", "--publish=127.0.0.1:53/udp"];
        assert_eq!(
            template(&run, &["--publish=5353:53/udp"])["network"]["ports"],
            json!([{"target": 80, "service": 0}, {"target": 53, "protocol": "udp", "service": 0, "published": [{"port": 5353}]}])
        );
    }

    #[test]
    fn a_published_command_is_on_the_bridge_and_keeps_listening_on_its_variable() {
        let network = |update: &[&str]| template(&["-p8000", "--", "x"], update)["network"].clone();
        assert_eq!(network(&["--unpublish"]), json!({"mode": "bridge", "ports": [{"service": 0}]}));
        assert_eq!(
            network(&["--network=host"]),
            json!({"ports": [{"service": 0, "published": [{"port": 8000}]}]})
        );
    }

    #[test]
    fn a_new_target_replaces_the_old_one() {
        assert_eq!(
            template(&["--image=web", "-p8000:80"], &["-p8000:90"])["network"]["ports"],
            json!([{"target": 90, "service": 0, "published": [{"port": 8000}]}])
        );
    }

    #[test]
    fn no_update_leads_a_published_port_to_a_target_by_its_position() {
        let routes = |update: &[&str]| {
            let mut spec = flags(&["--image=web", "-p9090:82", "-p8080:81"]).create(|| Ok(true)).unwrap();
            flags(update).apply(&mut spec).ok()?;
            let ports = spec.template.network.ports.iter();
            Some(Vec::from_iter(
                ports.flat_map(|port| port.published.iter().map(|it| (it.port, port.target))),
            ))
        };
        assert_eq!(routes(&["-p8080"]), Some(vec![(8080, 81)]));
        assert_eq!(routes(&["-p8080", "-p9090"]), Some(vec![(9090, 82), (8080, 81)]));
        assert_eq!(routes(&["--port=81", "--port=82"]), Some(vec![(8080, 81), (9090, 82)]));
        assert_eq!(routes(&["-p1:83", "-p2:83", "-p8080"]), Some(vec![(8080, 81), (1, 83), (2, 83)]));
        assert_eq!(routes(&["--port=81", "--port=82", "-p9090"]), Some(vec![(9090, 82)]));
        assert_eq!(routes(&["-p8080:91", "-p9090:92"]), Some(vec![(9090, 92), (8080, 91)]));
        assert_eq!(routes(&["--port=83", "-p7000"]), Some(vec![(7000, 83)]));
        assert_eq!([routes(&["-p7000"]), routes(&["--port=82", "--port=83"])], [None, None]);
    }

    #[test]
    fn the_only_port_of_a_service_needs_no_target() {
        assert_eq!(
            template(&["--image=web", "-p8000:80"], &["-p9000"])["network"]["ports"],
            json!([{"target": 80, "service": 0, "published": [{"port": 9000}]}])
        );
    }

    #[test]
    fn a_check_names_one_of_several_ports() {
        let run = ["--image=web", "-p8000:80", "--port=81"];
        assert!(flags(&[&run[..], &["--check=/up"]].concat()).create(|| Ok(true)).is_err());
        let probe = &template(&run, &["--check=80/up"])["health_checks"][0]["probe"];
        assert_eq!(probe, &json!({"http": {"port": {"number": 80}, "path": "/up"}}));
    }

    #[test]
    fn single_argument_is_a_shell_command() {
        let template = template(&["--", "x", "y"], &["--port=80", "--", "echo $PORT0"]);
        assert_eq!(template["process"]["command"], "echo $PORT0");
        assert_eq!(template["network"]["ports"], json!([{"service": 80}]));
    }

    #[test]
    fn a_new_secret_replaces_the_old_secret() {
        let template = template(
            &["--secret-env=KEY=eng/old", "--secret-mount=key=eng/old"],
            &["--secret-env=KEY=eng/new", "--secret-mount=key=eng/new"],
        );
        assert_eq!(template["process"]["env"], json!({"KEY": {"secret": "eng/new"}}));
        assert_eq!(template["mounts"], json!([{"target": "key", "source": {"secret": "eng/new"}}]));
    }
}
