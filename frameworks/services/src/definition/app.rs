//! An app: what runs, how often, and where.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::checks::{Check, HealthCheck, ReadinessCheck};
use super::container::{Container, Persistent};
use super::limits::{LONG_LIST_MAX, RequestBudget, check_count, checked_length, refuse_lost_fields};
use super::parts::{
    Constraint, Env, ExecutorResources, Fetch, Labels, Network, Port, PortDefinition, PortMapping,
    ResourceLimits, Secrets, Unreachable, UpgradeStrategy, lists, number,
};
use super::{Invalid, PathId, legacy, validate};

/// The definition of an app, as Marathon's clients write and read it. Unset fields are left out.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct App {
    /// Its path.
    pub(crate) id: String,
    /// A shell command ...
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) cmd: Option<String>,
    /// ... or arguments.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) args: Option<Vec<String>>,
    /// What each instance gets; memory and disk in MB.
    #[serde(serialize_with = "number")]
    pub(crate) cpus: f64,
    #[serde(serialize_with = "number")]
    pub(crate) mem: f64,
    #[serde(serialize_with = "number")]
    pub(crate) disk: f64,
    pub(crate) gpus: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) resource_limits: Option<ResourceLimits>,
    /// How many instances run; 0 suspends it.
    pub(crate) instances: usize,
    pub(crate) env: Env,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) secrets: Secrets,
    /// For load balancers and people. Tasks have them, too.
    pub(crate) labels: Labels,
    /// Who runs it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) user: Option<String>,
    /// Empty or `//cmd`, or the path of a custom executor.
    pub(crate) executor: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) executor_resources: Option<ExecutorResources>,
    /// On which agents instances run.
    #[serde(with = "lists")]
    pub(crate) constraints: Vec<Constraint>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) accepted_resource_roles: Option<Vec<String>>,
    /// Whose resources it uses.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) role: Option<String>,
    /// What is downloaded.
    pub(crate) fetch: Vec<Fetch>,
    /// The networks of its instances.
    pub(crate) networks: Vec<Network>,
    /// Its ports on the network of the machine.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) port_definitions: Option<Vec<PortDefinition>>,
    /// Whether the ports of the machine are those in the definitions.
    pub(crate) require_ports: bool,
    /// What it runs in.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) container: Option<Container>,
    pub(crate) health_checks: Vec<HealthCheck>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) check: Option<Check>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) readiness_checks: Vec<ReadinessCheck>,
    /// Apps and groups that have to run before it.
    pub(crate) dependencies: Vec<String>,
    pub(crate) upgrade_strategy: UpgradeStrategy,
    /// After a failure the next launch waits so long, and longer with each further one.
    pub(crate) backoff_seconds: u64,
    #[serde(serialize_with = "number")]
    pub(crate) backoff_factor: f64,
    pub(crate) max_launch_delay_seconds: u64,
    /// Which instances end first when there are fewer: `YOUNGEST_FIRST` or `OLDEST_FIRST`.
    pub(crate) kill_selection: String,
    /// From SIGTERM to SIGKILL.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) task_kill_grace_period_seconds: Option<u32>,
    pub(crate) unreachable_strategy: Unreachable,
    /// Whether it has a terminal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) tty: Option<bool>,
    /// The time of the last change.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) version: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) version_info: Option<VersionInfo>,
}

/// When an app has changed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct VersionInfo {
    /// The last change of `instances`, restart, or other change.
    pub(crate) last_scaling_at: String,
    /// The last other change.
    pub(crate) last_config_change_at: String,
}

impl Default for App {
    fn default() -> App {
        App {
            id: String::new(),
            cmd: None,
            args: None,
            cpus: 1.0,
            mem: 128.0,
            disk: 0.0,
            gpus: 0,
            resource_limits: None,
            instances: 1,
            env: Env::new(),
            secrets: Secrets::new(),
            labels: Labels::new(),
            user: None,
            executor: String::new(),
            executor_resources: None,
            constraints: Vec::new(),
            accepted_resource_roles: None,
            role: None,
            fetch: Vec::new(),
            networks: Vec::new(),
            port_definitions: None,
            require_ports: false,
            container: None,
            health_checks: Vec::new(),
            check: None,
            readiness_checks: Vec::new(),
            dependencies: Vec::new(),
            upgrade_strategy: UpgradeStrategy::default(),
            backoff_seconds: 1,
            backoff_factor: 1.15,
            max_launch_delay_seconds: 300,
            kill_selection: "YOUNGEST_FIRST".to_owned(),
            task_kill_grace_period_seconds: None,
            unreachable_strategy: Unreachable::default(),
            tty: None,
            version: String::new(),
            version_info: None,
        }
    }
}

/// Fields that answers have and definitions do not. Clients send back what they got.
const READ_ONLY: [&str; 13] = [
    "version",
    "versionInfo",
    "tasksStaged",
    "tasksRunning",
    "tasksHealthy",
    "tasksUnhealthy",
    "deployments",
    "tasks",
    "lastTaskFailure",
    "readinessCheckResults",
    "taskStats",
    "tasksStats",
    "residency",
];

/// Reads a definition of a user, in the form of any version of Marathon. An id without `/` is below `group`.
pub(crate) fn read(definition: Map<String, Value>, group: &PathId) -> Result<(PathId, App), Invalid> {
    read_within(definition, group, &mut RequestBudget::default())
}

/// [`read`], for one of several definitions in a request.
pub(crate) fn read_within(
    mut definition: Map<String, Value>,
    group: &PathId,
    budget: &mut RequestBudget,
) -> Result<(PathId, App), Invalid> {
    for name in READ_ONLY {
        definition.remove(name);
    }
    remove_nulls(&mut definition);
    checked_length(&definition)?;
    legacy::update(&mut definition);
    let has_volumes = has_persistent_volumes(&definition);
    let has_unreachable = definition.contains_key("unreachableStrategy");
    if has_volumes {
        let defaults = serde_json::to_value(UpgradeStrategy::WITH_VOLUMES).unwrap_or_default();
        let strategy = definition.entry("upgradeStrategy").or_insert_with(|| defaults.clone());
        if let (Value::Object(strategy), Value::Object(defaults)) = (strategy, defaults) {
            defaults.into_iter().for_each(|(name, value)| _ = strategy.entry(name).or_insert(value));
        }
    }
    let mut app: App = from_json(definition)?;
    if has_volumes && !has_unreachable {
        app.unreachable_strategy = Unreachable::disabled();
    }
    let id = PathId::resolve(&app.id, group).map_err(|why| Invalid::value("/id", why))?;
    id.check_size()?;
    app.id = id.to_string();
    check_count(app.dependencies.len(), LONG_LIST_MAX, "/dependencies")?;
    app.dependencies = app
        .dependencies
        .iter()
        .map(|it| PathId::resolve(it, &id.parent()).map(|it| it.to_string()))
        .collect::<Result<_, _>>()
        .map_err(|why| Invalid::value("/dependencies", why))?;
    if app.networks.is_empty() {
        app.networks = vec![Network::host()];
    }
    if app.networks.iter().all(Network::is_host) {
        app.port_definitions.get_or_insert_with(|| vec![PortDefinition::default()]);
    } else {
        let container = app.container.get_or_insert_with(Container::plain);
        container.port_mappings.get_or_insert_with(|| vec![PortMapping::default()]);
    }
    validate::app(&id, &app, budget)?;
    budget.charge(&app)?;
    Ok((id, app))
}

/// The error has the path of the field that is wrong or unknown.
pub(super) fn from_json<T: DeserializeOwned + Serialize>(
    definition: Map<String, Value>,
) -> Result<T, Invalid> {
    let given = Value::Object(definition);
    let read: T = serde_path_to_error::deserialize(&given).map_err(|error| {
        let path = error.path().to_string();
        let path = if path == "." { String::new() } else { path.replace(['.', '['], "/").replace(']', "") };
        Invalid::json(format!("/{path}"), error.inner().to_string())
    })?;
    refuse_lost_fields(&given, &read)?;
    Ok(read)
}

/// Some clients write `null` for what is not set.
pub(super) fn remove_nulls(object: &mut Map<String, Value>) {
    fn visit(value: &mut Value) {
        match value {
            Value::Object(object) => remove_nulls(object),
            Value::Array(list) => list.iter_mut().for_each(visit),
            _ => {}
        }
    }
    object.retain(|_, value| !value.is_null());
    object.values_mut().for_each(visit);
}

fn has_persistent_volumes(definition: &Map<String, Value>) -> bool {
    let volumes = definition.get("container").and_then(|it| it.get("volumes")).and_then(Value::as_array);
    volumes.into_iter().flatten().any(|volume| volume.get("persistent").is_some())
}

/// A definition with some fields changed. `null` sets a field to its default.
pub(crate) fn merged(app: &App, changes: Map<String, Value>) -> Map<String, Value> {
    let Ok(Value::Object(mut definition)) = serde_json::to_value(app) else { return changes };
    let mut changes = changes;
    legacy::update(&mut changes);
    // One replaces the other.
    for (one, other) in [("cmd", "args"), ("args", "cmd")] {
        if changes.get(one).is_some_and(|value| !value.is_null()) && !changes.contains_key(other) {
            definition.remove(other);
        }
    }
    if changes.contains_key("networks") && !changes.contains_key("portDefinitions") {
        definition.remove("portDefinitions");
    }
    definition.extend(changes);
    definition
}

impl App {
    pub(crate) fn persistent_volumes(&self) -> impl Iterator<Item = (&str, &Persistent)> {
        let volumes = self.container.iter().flat_map(|it| &it.volumes);
        volumes.filter_map(|it| Some((it.container_path.as_str(), it.persistent.as_ref()?)))
    }

    pub(crate) fn ports(&self) -> Vec<Port<'_>> {
        if self.networks.iter().all(Network::is_host) {
            let ports = self.port_definitions.iter().flatten();
            let host = |port: u16| Some(if self.require_ports { port } else { 0 });
            return ports
                .map(|it| Port {
                    name: it.name.as_deref(),
                    protocol: &it.protocol,
                    labels: &it.labels,
                    host: host(it.port),
                    container: None,
                    service: it.port,
                    networks: &[],
                })
                .collect();
        }
        let is_bridge = self.networks.iter().any(Network::is_bridge);
        let mappings = self.container.iter().flat_map(|it| it.port_mappings.iter().flatten());
        mappings
            .map(|it| Port {
                name: it.name.as_deref(),
                protocol: &it.protocol,
                labels: &it.labels,
                host: it.host_port.or(is_bridge.then_some(0)),
                container: Some(it.container_port),
                service: it.service_port,
                networks: &it.network_names,
            })
            .collect()
    }

    /// Its service ports, to set those that are 0.
    pub(crate) fn service_ports_mut(&mut self) -> Vec<&mut u16> {
        if self.networks.iter().all(Network::is_host) {
            return self.port_definitions.iter_mut().flatten().map(|it| &mut it.port).collect();
        }
        let mappings = self.container.iter_mut().flat_map(|it| it.port_mappings.iter_mut().flatten());
        mappings.map(|it| &mut it.service_port).collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn object(value: Value) -> Map<String, Value> {
        let Value::Object(object) = value else { panic!("an object") };
        object
    }

    fn read(value: Value) -> Result<App, Invalid> {
        super::read(object(value), &PathId::root()).map(|(_, app)| app)
    }

    #[test]
    fn a_definition_gets_marathons_defaults() {
        let app = read(json!({"id": "web", "cmd": "sleep 1"})).unwrap();
        let written = serde_json::to_value(&app).unwrap();
        assert_eq!(
            written,
            json!({
                "id": "/web", "cmd": "sleep 1", "cpus": 1, "mem": 128, "disk": 0, "gpus": 0, "instances": 1, "env": {},
                "labels": {}, "executor": "", "constraints": [], "fetch": [], "networks": [{"mode": "host"}],
                "portDefinitions": [{"port": 0, "protocol": "tcp", "name": "default"}], "requirePorts": false,
                "healthChecks": [], "dependencies": [], "upgradeStrategy": {"minimumHealthCapacity": 1, "maximumOverCapacity": 1},
                "backoffSeconds": 1, "backoffFactor": 1.15, "maxLaunchDelaySeconds": 300, "killSelection": "YOUNGEST_FIRST",
                "unreachableStrategy": {"inactiveAfterSeconds": 0, "expungeAfterSeconds": 0}
            })
        );
        assert_eq!(read(written).unwrap(), app, "clients send back what they got");
    }

    #[test]
    fn a_wrong_type_is_named_with_its_path() {
        let error = read(json!({"id": "web", "cmd": "x", "healthChecks": [{"intervalSeconds": "often"}]}))
            .unwrap_err();
        assert_eq!((error.status, error.details[0].path.as_str()), (400, "/healthChecks/0/intervalSeconds"));
    }

    #[test]
    fn a_change_keeps_the_other_fields() {
        let app = read(json!({"id": "web", "cmd": "x", "mem": 64, "env": {"A": "1"}})).unwrap();
        let changed = read(Value::Object(merged(&app, object(json!({"args": ["a"], "mem": null}))))).unwrap();
        assert_eq!((changed.cmd, changed.mem, changed.env.len()), (None, 128.0, 1));
    }
}
