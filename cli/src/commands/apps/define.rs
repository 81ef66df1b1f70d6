//! The flags that describe an app.

use clap::{ArgAction, Args};
use serde_json::{Map, Value, json};

use crate::refusal::Refusal;

#[derive(Args, Debug, Clone)]
pub(super) struct DefinitionFlags {
    /// An image of Docker or OCI to run it in: nginx:1.
    #[arg(long = "image", value_name = "NAME")]
    image: Option<String>,
    /// Who runs the image: `mesos`, or `docker` for the Docker engine of agents. By default `mesos`.
    #[arg(long = "containerizer", value_parser = ["mesos", "docker"], requires = "image")]
    containerizer: Option<String>,
    /// A port that it listens on, perhaps with a name: 80, or http:80. Repeat it for each. An app without an image listens on the ports
    /// $PORT0, $PORT1 and so on of the machine, and load balancers know it by this one. An app with a network of its own listens
    /// on this one; $PORT0 is where others reach it.
    #[arg(long = "port", value_name = "[NAME:]PORT", action = ArgAction::Append, value_parser = port)]
    ports: Vec<Port>,
    /// Its network: host, bridge, or the name of one. By default bridge if it has an image and a port, and else host.
    #[arg(long = "network", value_name = "NETWORK")]
    network: Option<String>,
    /// How many instances run.
    #[arg(long = "instances", value_name = "N")]
    instances: Option<u32>,
    /// The cpus of each instance. By default 1.
    #[arg(long = "cpus", value_name = "N")]
    cpus: Option<f64>,
    /// The memory of each instance in MB. By default 128.
    #[arg(long = "mem", value_name = "MB")]
    mem: Option<f64>,
    /// The disk of each instance in MB.
    #[arg(long = "disk", value_name = "MB")]
    disk: Option<f64>,
    /// The gpus of each instance.
    #[arg(long = "gpus", value_name = "N")]
    gpus: Option<u32>,
    /// A variable of its environment. Repeat it for each.
    #[arg(long = "env", value_name = "NAME=VALUE", action = ArgAction::Append, value_parser = pair)]
    env: Vec<(String, String)>,
    /// A label. Repeat it for each.
    #[arg(long = "label", value_name = "NAME=VALUE", action = ArgAction::Append, value_parser = pair)]
    labels: Vec<(String, String)>,
    /// A path that answers while an instance is healthy: /health. An upgrade waits for it, and an instance that fails is replaced.
    #[arg(long = "check", value_name = "PATH")]
    check: Option<String>,
    /// What runs. One word is a command for the shell: 'exec ./web --port=$PORT0'. Several are a program with its arguments.
    #[arg(value_name = "COMMAND", last = true)]
    command: Vec<String>,
}

#[derive(Debug, Clone)]
struct Port {
    name: Option<String>,
    number: u16,
}

fn port(text: &str) -> Result<Port, String> {
    let (name, number) = text.split_once(':').map_or((None, text), |(name, number)| (Some(name), number));
    let number = number.parse().map_err(|_| format!("`{number}` is no port; expected 80 or http:80"))?;
    Ok(Port { name: name.map(str::to_owned), number })
}

fn pair(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

impl DefinitionFlags {
    /// Whether no flag is given.
    pub(super) fn is_empty(&self) -> bool {
        let mut app = Map::new();
        self.apply(&mut app).is_ok() && app.values().all(|field| field.as_object().is_some_and(Map::is_empty))
    }

    /// Changes what the flags name in the definition of an app. Everything else stays.
    pub(super) fn apply(&self, app: &mut Map<String, Value>) -> anyhow::Result<()> {
        match &self.command[..] {
            [] => {}
            [line] => {
                app.remove("args");
                app.insert("cmd".to_owned(), line.as_str().into());
            }
            words => {
                app.remove("cmd");
                app.insert("args".to_owned(), words.into());
            }
        }
        let amounts = [("cpus", self.cpus), ("mem", self.mem), ("disk", self.disk)];
        let counts = [("instances", self.instances), ("gpus", self.gpus)];
        let counts = counts.map(|(name, count)| (name, count.map(Value::from)));
        for (name, value) in
            amounts.map(|(name, amount)| (name, amount.map(Value::from))).into_iter().chain(counts)
        {
            if let Some(value) = value {
                app.insert(name.to_owned(), value);
            }
        }
        for (name, pairs) in [("env", &self.env), ("labels", &self.labels)] {
            let all = object(app, name)?;
            all.extend(pairs.iter().map(|(name, value)| (name.clone(), value.as_str().into())));
        }
        if let Some(image) = &self.image {
            let container = object(app, "container")?;
            let kind = self.containerizer.as_ref().map(|kind| kind.to_uppercase().into());
            let kind = kind.or_else(|| container.get("type").cloned()).unwrap_or_else(|| "MESOS".into());
            container.insert("type".to_owned(), kind);
            object(container, "docker")?.insert("image".to_owned(), image.as_str().into());
        }
        if !self.ports.is_empty() || self.network.is_some() {
            self.connect(app)?;
        }
        if let Some(path) = &self.check {
            let check = json!({
                "protocol": "MESOS_HTTP", "path": path, "portIndex": 0, "delaySeconds": 0, "intervalSeconds": 5, "timeoutSeconds": 5,
            });
            app.insert("healthChecks".to_owned(), json!([check]));
        }
        Ok(())
    }

    fn connect(&self, app: &mut Map<String, Value>) -> anyhow::Result<()> {
        let has_image = app.get("container").is_some_and(|container| container.get("docker").is_some());
        let network = match self.network.as_deref() {
            Some("host") => json!({"mode": "host"}),
            Some("bridge") => json!({"mode": "container/bridge"}),
            Some(name) => json!({"mode": "container", "name": name}),
            None => match app.get("networks").and_then(|networks| networks.get(0)) {
                Some(network) => network.clone(),
                None if has_image => json!({"mode": "container/bridge"}),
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
        // Each kind of network has its own list of ports.
        if is_host {
            if let Some(container) = app.get_mut("container").and_then(Value::as_object_mut) {
                container.remove("portMappings");
            }
            if !self.ports.is_empty() {
                app.insert("portDefinitions".to_owned(), of("port"));
            }
        } else {
            app.remove("portDefinitions");
            if !self.ports.is_empty() {
                let container = object(app, "container")?;
                container.entry("type").or_insert_with(|| "MESOS".into());
                container.insert("portMappings".to_owned(), of("containerPort"));
            }
        }
        Ok(())
    }
}

/// The object in this field, which is made if there is none.
fn object<'a>(of: &'a mut Map<String, Value>, name: &str) -> anyhow::Result<&'a mut Map<String, Value>> {
    let field = of.entry(name).or_insert_with(|| json!({}));
    field.as_object_mut().ok_or_else(|| Refusal::Usage(format!("`{name}` of the app is no object")).into())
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

    /// The definition after `mesos apps update` with these words.
    fn applied(mut app: Value, words: &[&str]) -> Value {
        let flags = Line::parse_from(std::iter::once("test").chain(words.iter().copied())).flags;
        flags.apply(app.as_object_mut().unwrap()).unwrap();
        app
    }

    #[test]
    fn an_image_with_a_port_is_in_a_bridge() {
        let app = applied(json!({"id": "web"}), &["--image=nginx", "--port=http:80", "--env=A=b=c"]);
        assert_eq!(
            app,
            json!({
                "id": "web", "env": {"A": "b=c"}, "labels": {}, "networks": [{"mode": "container/bridge"}],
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
    fn one_word_is_for_the_shell() {
        let app = applied(json!({"args": ["x"]}), &["--port=80", "--", "echo $PORT0"]);
        assert_eq!((&app["cmd"], app.get("args")), (&json!("echo $PORT0"), None));
        assert_eq!(app["portDefinitions"], json!([{"port": 80, "protocol": "tcp"}]));
    }
}
