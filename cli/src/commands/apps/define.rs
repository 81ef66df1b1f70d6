//! Flags that define an app.

use clap::{ArgAction, Args};
use mesos_services::definition::App;
use mesos_services::definition::extensions::image::{HealthTiming, ImageSettings};
use mesos_services::definition::extensions::lifecycle::Restart;
use serde_json::{Map, Value, json};

use super::publish::{PublishFlag, publish, set_published};
use crate::error::CommandError;
use crate::task_flags::{RateFlags, TaskFlags};

#[derive(Args, Debug, Clone)]
pub(crate) struct DefinitionFlags {
    /// Docker or OCI image to run, e.g. nginx:1.
    #[arg(long = "image", value_name = "NAME")]
    image: Option<String>,
    /// Containerizer for the image: `mesos` (default), or `docker` for the agent's Docker Engine.
    #[arg(long = "containerizer", value_parser = ["mesos", "docker"], requires = "image")]
    containerizer: Option<String>,
    /// Port to expose, optionally named: 80 or http:80. Repeatable. With host networking this is the service
    /// port for load balancers, and the app must listen on $PORT0, $PORT1 and so on. With container
    /// networking the app listens on this port, and $PORT0 is the host port mapped to it.
    #[arg(long = "port", value_name = "[NAME:]PORT", action = ArgAction::Append, value_parser = port)]
    ports: Vec<Port>,
    /// Publish a port on every agent: 8000, or 8000:80 if the container listens on 80. Connections reach a ready
    /// instance. With host networking the app must listen on $PORT0. Repeatable.
    #[arg(long = "publish", value_name = "PORT[:TARGET]", action = ArgAction::Append)]
    publish: Vec<PublishFlag>,
    /// Remove the app's published ports.
    #[arg(long = "unpublish", default_value_t = false, action = ArgAction::Set, conflicts_with = "publish")]
    unpublish: bool,
    /// Network: host, bridge, or a network name. Defaults to bridge if there is an image and a port,
    /// otherwise host.
    #[arg(long = "network", value_name = "NETWORK")]
    network: Option<String>,
    /// Number of instances.
    #[arg(long = "instances", value_name = "N")]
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
    /// HTTP health check path, e.g. /health. Upgrades wait for the check to pass, and unhealthy instances are
    /// replaced.
    #[arg(long = "check", value_name = "PATH")]
    check: Option<String>,
    /// Run only on this schedule: minute, hour, day, month and day of week, as in crontab(5); or @hourly, @daily, @weekly,
    /// @monthly or @yearly. A run is skipped while the previous run is active. `mesos jobs run` starts one now.
    #[arg(long = "cron", value_name = "CRON")]
    cron: Option<String>,
    /// Time zone for --cron, such as Europe/Berlin. Defaults to UTC, or to the app's current time zone.
    #[arg(long = "time_zone", value_name = "ZONE")]
    time_zone: Option<String>,
}

#[derive(Debug, Clone)]
struct Port {
    name: Option<String>,
    number: u16,
}

/// An invalid value of a flag that describes an app.
#[derive(Debug, thiserror::Error)]
enum FlagError {
    #[error("`{text}` is not a port; expected 80 or http:80")]
    InvalidPort { text: String, source: std::num::ParseIntError },
    #[error("expected NAME=VALUE")]
    MissingEquals,
}

fn port(text: &str) -> Result<Port, FlagError> {
    let (name, number) = text.split_once(':').map_or((None, text), |(name, number)| (Some(name), number));
    let number =
        number.parse().map_err(|source| FlagError::InvalidPort { text: number.to_owned(), source })?;
    Ok(Port { name: name.map(str::to_owned), number })
}

fn pair(text: &str) -> Result<(String, String), FlagError> {
    let (name, value) = text.split_once('=').ok_or(FlagError::MissingEquals)?;
    Ok((name.to_owned(), value.to_owned()))
}

fn has_image(app: &Map<String, Value>) -> bool {
    app.get("container").is_some_and(|container| container.get("docker").is_some())
}

impl DefinitionFlags {
    /// Whether no flag is given.
    pub(crate) fn is_empty(&self) -> bool {
        let mut app = Map::new();
        self.apply(&mut app).is_ok() && app.values().all(|field| field.as_object().is_some_and(Map::is_empty))
    }

    pub(crate) fn names_image(&self) -> bool {
        self.image.is_some()
    }

    pub(crate) fn has_command_or_image(&self) -> bool {
        !self.task.arguments.is_empty() || self.image.is_some()
    }

    /// Applies the given flags to an app definition, leaving other fields unchanged.
    pub(crate) fn apply(&self, app: &mut Map<String, Value>) -> anyhow::Result<()> {
        let is_first_image = !has_image(app);
        let has_image = self.image.is_some() || !is_first_image;
        self.task.apply(app, has_image)?;
        for (rate, limit) in self.rates.rates() {
            object(object(app, "resourceLimits")?, "rates")?.insert(rate.to_string(), limit.into());
        }
        app.extend(self.user.as_deref().map(|user| ("user".to_owned(), Value::from(user))));
        app.extend(self.instances.map(|n| ("instances".to_owned(), n.into())));
        object(app, "labels")?
            .extend(self.labels.iter().map(|(name, value)| (name.clone(), value.as_str().into())));
        if let Some(image) = &self.image {
            let container = object(app, "container")?;
            let kind = self.containerizer.as_ref().map(|kind| kind.to_uppercase().into());
            let kind = kind.or_else(|| container.get("type").cloned()).unwrap_or_else(|| "MESOS".into());
            container.insert("type".to_owned(), kind);
            object(container, "docker")?.insert("image".to_owned(), image.as_str().into());
            if container["type"] != "MESOS" {
                object(app, "extensions")?.remove("image");
            } else if is_first_image {
                let settings = ImageSettings { health_check: Some(HealthTiming::default()) };
                object(app, "extensions")?.insert("image".to_owned(), json!(settings));
            }
        }
        for volume in &self.task.volumes {
            volume.add_to_app(container(app)?)?;
        }
        if self.unpublish {
            set_published(app, Vec::new())?;
        }
        if !self.ports.is_empty() || !self.publish.is_empty() || self.network.is_some() {
            self.connect(app)?;
        }
        if let Some(path) = &self.check {
            let check = json!({
                "protocol": "MESOS_HTTP", "path": path, "portIndex": 0, "delaySeconds": 0, "intervalSeconds": 5, "timeoutSeconds": 5,
            });
            app.insert("healthChecks".to_owned(), json!([check]));
        }
        if !self.task.volumes.is_empty() {
            stop_writer_first(app)?;
        }
        if let Some(cron) = &self.cron {
            self.schedule(cron, object(object(app, "extensions")?, "lifecycle")?)?;
        }
        self.task.secrets.apply_to_app(app)
    }

    fn schedule(&self, cron: &str, lifecycle: &mut Map<String, Value>) -> anyhow::Result<()> {
        if lifecycle.get("schedule").is_none_or(Value::is_null) {
            lifecycle.insert("schedule".to_owned(), json!({}));
            lifecycle.insert("restart".to_owned(), json!(Restart::No));
        }
        let schedule = object(lifecycle, "schedule")?;
        schedule.insert("cron".to_owned(), cron.into());
        schedule.extend(self.time_zone.as_deref().map(|zone| ("timeZone".to_owned(), zone.into())));
        Ok(())
    }

    fn connect(&self, app: &mut Map<String, Value>) -> anyhow::Result<()> {
        let network = match self.network.as_deref() {
            Some("host") => json!({"mode": "host"}),
            Some("bridge") => json!({"mode": "container/bridge"}),
            Some(name) => json!({"mode": "container", "name": name}),
            None => match app.get("networks").and_then(|networks| networks.get(0)) {
                Some(network) => network.clone(),
                None if has_image(app) => json!({"mode": "container/bridge"}),
                None => json!({"mode": "host"}),
            },
        };
        let is_host = network["mode"] == "host";
        let of = |number: &str| -> Value {
            let port = |port: &Port| {
                let mut port_of = json!({number: port.number, "protocol": "tcp"});
                if let Some(name) = &port.name {
                    port_of["name"] = name.as_str().into();
                }
                port_of
            };
            self.ports.iter().map(port).collect()
        };
        app.insert("networks".to_owned(), json!([network]));
        // Host and container networking declare ports in different fields.
        if is_host {
            if let Some(container) = app.get_mut("container").and_then(Value::as_object_mut) {
                container.remove("portMappings");
            }
            if !self.ports.is_empty() {
                app.insert("portDefinitions".to_owned(), of("port"));
            }
        } else {
            app.remove("portDefinitions");
            let container = container(app)?;
            if !self.ports.is_empty() {
                container.insert("portMappings".to_owned(), of("containerPort"));
            }
        }
        if self.publish.is_empty() { Ok(()) } else { publish(&self.publish, app, is_host) }
    }
}

/// Keeps two versions of a single instance from writing to one host path at the same time.
fn stop_writer_first(app: &mut Map<String, Value>) -> anyhow::Result<()> {
    let spec: App = serde_json::from_value(Value::Object(app.clone()))?;
    if spec.sole_writers_host_path().is_some() && spec.persistent_volumes().next().is_none() {
        app.insert(
            "upgradeStrategy".to_owned(),
            json!({"minimumHealthCapacity": 0, "maximumOverCapacity": 0}),
        );
        // If the app is scaled out later, an upgrade must not stop all its instances at once.
        let parallelism = spec.extensions.update.map_or(0, |it| it.parallelism).max(1);
        object(object(app, "extensions")?, "update")?.insert("parallelism".to_owned(), parallelism.into());
    }
    Ok(())
}

/// Returns an app's `container` object, creating one for the Mesos containerizer if it is missing.
pub(crate) fn container(app: &mut Map<String, Value>) -> anyhow::Result<&mut Map<String, Value>> {
    let container = object(app, "container")?;
    container.entry("type").or_insert_with(|| "MESOS".into());
    Ok(container)
}

/// Returns the object in field `name`, creating it if it is missing.
pub(crate) fn object<'a>(
    of: &'a mut Map<String, Value>,
    name: &str,
) -> anyhow::Result<&'a mut Map<String, Value>> {
    let field = of.entry(name).or_insert_with(|| json!({}));
    field
        .as_object_mut()
        .ok_or_else(|| CommandError::Usage(format!("`{name}` in the definition is not an object")).into())
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        flags: DefinitionFlags,
    }

    /// Returns the definition after `mesos apps update` with these arguments.
    fn applied(mut app: Value, words: &[&str]) -> Value {
        let flags = Line::parse_from(std::iter::once("test").chain(words.iter().copied())).flags;
        flags.apply(app.as_object_mut().unwrap()).unwrap();
        app
    }

    #[test]
    fn the_only_writer_of_a_host_path_stops_first() {
        let app = applied(json!({}), &["--volume=/srv:/data"]);
        assert_eq!(app["upgradeStrategy"]["maximumOverCapacity"], 0);
        assert_eq!(app["extensions"]["update"]["parallelism"], 1);
        assert!(applied(json!({}), &["--volume=/srv:/data:ro"])["upgradeStrategy"].is_null());
        assert!(applied(json!({"instances": 2}), &["--volume=/srv:/data"])["upgradeStrategy"].is_null());
    }

    #[test]
    fn image_with_port_uses_bridge_network() {
        let app = applied(json!({"id": "web"}), &["--image=nginx", "--port=http:80", "--env=A=b=c"]);
        assert_eq!(
            app,
            json!({
                "id": "web", "env": {"A": "b=c"}, "labels": {}, "networks": [{"mode": "container/bridge"}],
                "extensions": {"image": {"healthCheck": HealthTiming::default()}},
                "container": {"type": "MESOS", "docker": {"image": "nginx"},
                    "portMappings": [{"containerPort": 80, "protocol": "tcp", "name": "http"}]},
            })
        );
        let changed = applied(app, &["--image=nginx:2", "--", "nginx", "-t"]);
        assert_eq!(changed["container"]["docker"]["image"], "nginx:2");
        assert_eq!(changed["container"]["portMappings"][0]["containerPort"], 80);
        assert_eq!(changed["args"], json!(["nginx", "-t"]));
    }

    #[test]
    fn a_published_port_declares_its_target_once() {
        let app = applied(json!({}), &["--image=dns", "--publish=8000:80", "--publish=127.0.0.1:53/udp"]);
        let app = applied(app, &["--publish=5353:53/udp"]);
        let mappings =
            json!([{"containerPort": 80, "protocol": "tcp"}, {"containerPort": 53, "protocol": "udp"}]);
        assert_eq!(app["container"]["portMappings"], mappings);
        let published = json!([{"published": 5353, "portIndex": 1, "loopbackOnly": false}]);
        assert_eq!(app["extensions"]["network"]["ports"], published);
    }

    #[test]
    fn single_argument_is_a_shell_command() {
        let app = applied(json!({"args": ["x"]}), &["--port=80", "--", "echo $PORT0"]);
        assert_eq!((&app["cmd"], app.get("args")), (&json!("echo $PORT0"), None));
        assert_eq!(app["portDefinitions"], json!([{"port": 80, "protocol": "tcp"}]));
    }
}
