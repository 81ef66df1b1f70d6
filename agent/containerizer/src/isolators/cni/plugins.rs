//! Runs the plugins of a network.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use api::v1::{ContainerId, NetworkInfo};
use nix::fcntl::{Flock, FlockArg};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::checkpoint::Write;

/// How long one plugin may take.
const PATIENCE: Duration = Duration::from_secs(60);
/// The file beside the namespace that a plugin has as its standard input. It is locked as long as the plugin runs, also if
/// the agent dies meanwhile.
const REQUEST: &str = "request";

/// A network as an operator configured it: a chain of plugins.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Network {
    pub(super) name: String,
    version: Value,
    plugins: Vec<Value>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verb {
    Add,
    Delete,
}

impl Network {
    /// A network of one plugin.
    pub(super) fn one(plugin: Value) -> Network {
        let name = plugin["name"].as_str().unwrap_or_default().to_owned();
        Network { name, version: plugin["cniVersion"].clone(), plugins: vec![plugin] }
    }

    /// Reads a file: a list of plugins, or one.
    fn parse(text: &[u8]) -> Option<Network> {
        let file: Value = serde_json::from_slice(text).ok()?;
        let name = file["name"].as_str().filter(|name| !name.is_empty())?.to_owned();
        let Some(plugins) = file["plugins"].as_array() else {
            return file["type"].is_string().then(|| Network::one(file.clone()));
        };
        let is_valid = !plugins.is_empty() && plugins.iter().all(|plugin| plugin["type"].is_string());
        is_valid.then(|| Network { name, version: file["cniVersion"].clone(), plugins: plugins.clone() })
    }

    /// Adds what the container says: ports for plugins that can map them, and all of it for plugins that know Mesos.
    pub(super) fn for_container(mut self, info: &NetworkInfo) -> Network {
        let ports: Vec<Value> = info
            .port_mappings
            .iter()
            .map(|it| {
                let protocol = it.protocol.as_deref().unwrap_or("tcp").to_lowercase();
                json!({ "hostPort": it.host_port, "containerPort": it.container_port, "protocol": protocol })
            })
            .collect();
        for plugin in &mut self.plugins {
            plugin["args"]["org.apache.mesos"]["network_info"] = api::json::to_value(info);
            if plugin["capabilities"]["portMappings"] == true && !ports.is_empty() {
                plugin["runtimeConfig"]["portMappings"] = json!(ports);
            }
        }
        self
    }
}

/// The networks in a directory, by name. Files that are no networks are skipped.
pub(super) fn read(directory: &Path) -> io::Result<BTreeMap<String, Network>> {
    let mut paths: Vec<_> = fs::read_dir(directory)?.flatten().map(|entry| entry.path()).collect();
    paths.sort();
    let mut networks = BTreeMap::new();
    for path in paths.iter().filter(|path| path.is_file()) {
        match fs::read(path).ok().and_then(|text| Network::parse(&text)) {
            Some(network) => drop(networks.entry(network.name.clone()).or_insert(network)),
            None => tracing::warn!(file = %path.display(), "ignoring a file that is no network of CNI"),
        }
    }
    Ok(networks)
}

pub(super) struct Plugins {
    pub(super) directories: Vec<PathBuf>,
}

impl Plugins {
    pub(super) fn find(&self, kind: &str) -> Option<PathBuf> {
        let is_name = !kind.is_empty() && !kind.contains('/');
        self.directories.iter().map(|directory| directory.join(kind)).find(|path| is_name && path.is_file())
    }

    /// Runs all plugins of a network, each with the result of the one before it. To delete, they run in reverse, with the result
    /// of the whole.
    pub(super) fn run(
        &self,
        verb: Verb,
        network: &Network,
        container: &ContainerId,
        ns: &Path,
        interface: &str,
        mut result: Value,
    ) -> Result<Value, String> {
        let mut plugins: Vec<&Value> = network.plugins.iter().collect();
        if verb == Verb::Delete {
            plugins.reverse();
        }
        for plugin in plugins {
            let mut config = plugin.clone();
            config["name"] = network.name.clone().into();
            if !network.version.is_null() {
                config["cniVersion"] = network.version.clone();
            }
            if !result.is_null() {
                config["prevResult"] = result.clone();
            }
            let kind = plugin["type"].as_str().unwrap_or_default();
            let said = self.call(verb, kind, &config, container, ns, interface);
            let said = said.map_err(|why| format!("network `{}`: plugin `{kind}`: {why}", network.name))?;
            if verb == Verb::Add {
                result = said;
            }
        }
        Ok(result)
    }

    fn call(
        &self,
        verb: Verb,
        kind: &str,
        config: &Value,
        container: &ContainerId,
        ns: &Path,
        interface: &str,
    ) -> Result<Value, String> {
        let path = self.find(kind).ok_or("it is not in --network_cni_plugins_dir")?;
        let places: Vec<_> = self.directories.iter().map(|it| it.display().to_string()).collect();
        let failed = |error: io::Error| error.to_string();
        let request = request(ns, config).map_err(failed)?;
        let mut child = Command::new(path)
            .env_clear()
            .env("CNI_COMMAND", if verb == Verb::Add { "ADD" } else { "DEL" })
            .env("CNI_CONTAINERID", container.to_string())
            .env("CNI_NETNS", ns)
            .env("CNI_IFNAME", interface)
            .env("CNI_PATH", places.join(":"))
            .env("PATH", "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin")
            .stdin(request.try_clone().map_err(failed)?)
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .map_err(failed)?;
        let Some(status) = patiently(|| child.try_wait().transpose()) else {
            let _ = child.kill();
            let _ = child.wait();
            return Err(format!("it did not end within {} s", PATIENCE.as_secs()));
        };
        let status = status.map_err(failed)?;
        let mut output = String::new();
        child.stdout.take().map(|mut it| it.read_to_string(&mut output)).transpose().map_err(failed)?;
        let said: Value = serde_json::from_str(&output).unwrap_or_default();
        if status.success() {
            return Ok(said);
        }
        let why = [said["msg"].as_str(), said["details"].as_str()].into_iter().flatten().collect::<Vec<_>>();
        Err(if why.is_empty() { status.to_string() } else { why.join(": ") })
    }
}

fn request(ns: &Path, config: &Value) -> io::Result<Flock<File>> {
    // A new file, because a plugin that hangs may have the last one.
    let path = ns.with_file_name(REQUEST);
    let _ = fs::remove_file(&path);
    Write::text(path.clone(), config.to_string()).perform().map_err(io::Error::other)?;
    Flock::lock(File::open(path)?, FlockArg::LockExclusiveNonblock).map_err(|(_, errno)| errno.into())
}

/// Waits for the end of a plugin that an earlier agent has started for this container. It could take an address after that was
/// given back.
pub(super) fn wait_for_earlier(container: &ContainerId, ns: &Path) {
    let is_running = || {
        let file = File::open(ns.with_file_name(REQUEST));
        file.is_ok_and(|file| Flock::lock(file, FlockArg::LockExclusiveNonblock).is_err())
    };
    if is_running() {
        tracing::warn!(%container, "waiting for a network plugin that an earlier agent has started");
        if patiently(|| (!is_running()).then_some(())).is_none() {
            tracing::warn!(%container, "the plugin hangs; an address that it takes later is not given back");
        }
    }
}

/// The first answer of `look`; `None` if it has none in the time that a plugin may take.
#[expect(clippy::disallowed_methods, reason = "isolators do not run on an actor's thread")]
fn patiently<T>(mut look: impl FnMut() -> Option<T>) -> Option<T> {
    let (mut waited, mut pause) = (Duration::ZERO, Duration::from_millis(1));
    while waited <= PATIENCE {
        if let Some(answer) = look() {
            return Some(answer);
        }
        std::thread::sleep(pause);
        waited += pause;
        pause = (pause * 2).min(Duration::from_millis(50));
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn networks_are_single_plugins_or_chains() {
        let directory = tempfile::tempdir().unwrap();
        for (name, text) in [
            ("1.conf", r#"{"name":"a","type":"bridge"}"#),
            (
                "2.conflist",
                r#"{"name":"b","cniVersion":"1.0.0","plugins":[{"type":"bridge"},{"type":"portmap","capabilities":{"portMappings":true}}]}"#,
            ),
            ("3.conf", r#"{"name":"a","type":"other"}"#),
            ("4.txt", "x"),
            ("5.conf", r#"{"name":"c","plugins":[]}"#),
        ] {
            fs::write(directory.path().join(name), text).unwrap();
        }
        let networks = read(directory.path()).unwrap();
        assert_eq!(networks.keys().collect::<Vec<_>>(), ["a", "b"]);
        assert_eq!(networks["a"].plugins[0]["type"], "bridge");
        let info = r#"{"name":"b","port_mappings":[{"host_port":80,"container_port":8080}]}"#;
        let info: NetworkInfo = api::json::from_slice(info.as_bytes()).unwrap();
        let ours = networks["b"].clone().for_container(&info);
        let ports = json!([{ "hostPort": 80, "containerPort": 8080, "protocol": "tcp" }]);
        assert_eq!(ours.plugins[1]["runtimeConfig"]["portMappings"], ports);
        assert!(ours.plugins[0].get("runtimeConfig").is_none());
        assert_eq!(ours.plugins[0]["args"]["org.apache.mesos"]["network_info"]["name"], "b");
    }
}
