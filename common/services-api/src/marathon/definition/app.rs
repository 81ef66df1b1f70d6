//! App definitions: what to run, how many instances, and where.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::checks::{Check, HealthCheck, ReadinessCheck};
use super::container::Container;
use super::extensions::Extensions;
use super::fields::lost_fields;
use super::normalize::normalize_scalars;
use super::parts::{
    Env, ExecutorResources, Fetch, Network, PortDefinition, ResourceLimits, Secrets, Unreachable,
    UpgradeStrategy, lists, number,
};
use super::to_spec::NEEDS_COMMAND;
use super::{RequestBudget, as_written, legacy, normalize, path_in_definition, refuse_ignored};
use crate::spec::{
    Capacity, Constraint, Invalid, LONG_LIST_MAX, Labels, PathId, ServiceSpec, check_count, check_length,
    is_default, length_of,
};

/// An app definition in Marathon's JSON format. Unset fields are omitted.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct App {
    /// The app's path, such as `/shop/web`.
    pub id: String,
    /// A shell command. Mutually exclusive with `args`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cmd: Option<String>,
    /// A program and its arguments. Mutually exclusive with `cmd`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub args: Option<Vec<String>>,
    /// Resources per instance. Memory and disk are in MB.
    #[serde(serialize_with = "number")]
    pub cpus: f64,
    /// Memory per instance, in MB.
    #[serde(serialize_with = "number")]
    pub mem: f64,
    /// Sandbox disk space per instance, in MB.
    #[serde(serialize_with = "number")]
    pub disk: f64,
    /// GPUs per instance.
    pub gpus: u32,
    /// How far an instance may burst above `cpus` and `mem`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) resource_limits: Option<ResourceLimits>,
    /// The desired number of instances. 0 suspends the app.
    pub instances: usize,
    /// Environment variables of each task.
    pub env: Env,
    /// The secrets that `env`, volumes and `pullConfig` refer to by name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) secrets: Secrets,
    /// Metadata for load balancers and other tools. Copied to the tasks.
    pub labels: Labels,
    /// The Unix user that the tasks run as.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The path of a custom executor. Empty or `//cmd` selects the command executor.
    pub executor: String,
    /// Resources for the executor, in addition to the task's resources.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) executor_resources: Option<ExecutorResources>,
    /// Placement constraints.
    #[serde(with = "lists")]
    pub constraints: Vec<Constraint>,
    /// The reservation roles whose resources the app may use; `*` means unreserved.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) accepted_resource_roles: Option<Vec<String>>,
    /// The role that the app's resources are allocated to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
    /// URIs to download into the sandbox.
    pub(crate) fetch: Vec<Fetch>,
    /// The networks that the instances join.
    pub(crate) networks: Vec<Network>,
    /// The app's ports when it uses the host network.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) port_definitions: Option<Vec<PortDefinition>>,
    /// Whether the host ports must equal the declared ports instead of being assigned dynamically.
    pub(crate) require_ports: bool,
    /// The container image, volumes and port mappings.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) container: Option<Container>,
    /// Checks that get an instance killed and replaced when they keep failing.
    #[serde(deserialize_with = "super::checks::with_port_indices")]
    pub health_checks: Vec<HealthCheck>,
    /// A Mesos check whose result is reported but never kills the task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) check: Option<Check>,
    /// Checks that a new instance must pass before a deployment continues.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) readiness_checks: Vec<ReadinessCheck>,
    /// Apps and groups that must be running before this app starts.
    pub dependencies: Vec<String>,
    /// How many instances a rolling upgrade keeps healthy, and how many extra it may start.
    pub(crate) upgrade_strategy: UpgradeStrategy,
    /// The initial launch backoff after a failure. It grows by `backoff_factor` with each further failure.
    pub(crate) backoff_seconds: u64,
    /// The factor by which the launch delay grows after each failure.
    #[serde(serialize_with = "number")]
    pub(crate) backoff_factor: f64,
    /// The upper limit of the launch delay.
    pub(crate) max_launch_delay_seconds: u64,
    /// Which instances are killed first on scale-down: `YOUNGEST_FIRST` or `OLDEST_FIRST`.
    pub(crate) kill_selection: String,
    /// The time between SIGTERM and SIGKILL.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) task_kill_grace_period_seconds: Option<u32>,
    /// When an unreachable instance is replaced, and when it is expunged.
    pub(crate) unreachable_strategy: Unreachable,
    /// Whether to allocate a TTY.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tty: Option<bool>,
    /// Settings that Marathon lacks.
    #[serde(skip_serializing_if = "is_default")]
    pub extensions: Extensions,
    /// The time of the last change.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub version: String,
    /// When the app was last scaled and last reconfigured. Set by the scheduler.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version_info: Option<VersionInfo>,
}

/// When an app last changed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct VersionInfo {
    /// The time of the last change of any kind, including scaling and restarts.
    pub last_scaling_at: String,
    /// The time of the last change other than scaling or a restart.
    pub last_config_change_at: String,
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
            extensions: Extensions::default(),
            version: String::new(),
            version_info: None,
        }
    }
}

/// Response-only fields. They are ignored in requests, because clients round-trip responses.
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

/// Converts an app definition in the format of any Marathon version. A relative ID is resolved against the root.
///
/// # Errors
///
/// Names the fields that are invalid, unknown or without an effect, by their paths in the definition.
pub fn read(definition: Map<String, Value>) -> Result<(PathId, ServiceSpec), Invalid> {
    let mut budget = RequestBudget::default();
    let read = read_within(definition, &PathId::root(), &mut budget)?;
    refuse_ignored(budget.ignored).map(|()| read)
}

/// Like [`read`], for one of several definitions that share a request's `budget`. A relative ID is resolved against `group`.
/// Fields without an effect are noted in `budget` instead of being rejected.
pub fn read_within(
    definition: Map<String, Value>,
    group: &PathId,
    budget: &mut RequestBudget,
) -> Result<(PathId, ServiceSpec), Invalid> {
    let mut app = parse(definition, budget)?;
    let id = PathId::resolve(&app.id, group).map_err(|why| Invalid::value("/id", why.to_string()))?;
    id.check_size()?;
    app.id = id.to_string();
    check_count(app.dependencies.len(), LONG_LIST_MAX, "/dependencies")?;
    for need in &mut app.dependencies {
        let resolved = PathId::resolve(need, &id.parent())
            .map_err(|why| Invalid::value("/dependencies", why.to_string()))?;
        *need = resolved.to_string();
    }
    let lacks_mappings =
        app.container.as_ref().is_some_and(|it| it.docker.is_some() && it.port_mappings.is_none());
    if lacks_mappings
        && !app.networks.iter().all(Network::is_host)
        && !app.extensions.network.ports.is_empty()
    {
        return Err(Invalid::value(
            "/container/portMappings",
            "must have the targets of the app's published ports",
        ));
    }
    normalize::app(&mut app, budget);
    let mut spec = app.to_spec()?;
    as_written::record(&app, &mut spec);
    spec.validate_within(&id, &mut budget.specs).map_err(|mut invalid| {
        for problem in &mut invalid.details {
            if problem.path == "/template" {
                problem.errors = vec![NEEDS_COMMAND.to_owned()];
            }
            problem.path = path_in_definition(&problem.path, spec.template.network.is_host());
        }
        invalid
    })?;
    Ok((id, spec))
}

/// Fills in Marathon's defaults, some of which depend on the volumes.
fn parse(mut definition: Map<String, Value>, budget: &mut RequestBudget) -> Result<App, Invalid> {
    for name in READ_ONLY {
        definition.remove(name);
    }
    normalize_scalars(&mut definition);
    let files = definition.get("extensions").and_then(|it| it.pointer("/process/files"));
    check_length(&definition, files.map_or(0, length_of))?;
    normalize::enums(&mut definition);
    legacy::update(&mut definition);
    let named = definition.get("extensions").and_then(|it| it["volumes"].as_object());
    let writes_named = named.is_some_and(|mounts| mounts.values().any(|it| it["readOnly"] != true));
    let has_volumes = writes_named || has_volume(&definition, "persistent");
    if has_volumes || has_volume(&definition, "external") {
        let defaults = json!(UpgradeStrategy::from(Capacity::WITH_VOLUMES));
        let strategy = definition.entry("upgradeStrategy").or_insert_with(|| defaults.clone());
        if let (Value::Object(strategy), Value::Object(defaults)) = (strategy, defaults) {
            defaults.into_iter().for_each(|(name, value)| _ = strategy.entry(name).or_insert(value));
        }
    }
    if has_volumes {
        definition.entry("unreachableStrategy").or_insert_with(|| json!(Unreachable::disabled()));
    }
    from_json(definition, budget)
}

/// Converts a deserialization error at `path` as Marathon reports it: a missing field gets its own path, and a value of
/// the right type but out of range gets status 422 instead of 400.
///
/// This is the only function that inspects the text of an error. `serde_json::Error` has no other way to tell these
/// cases apart. The prefixes come from `serde::de::Error::{missing_field, invalid_value}`, and a test pins them.
pub(super) fn invalid_field(path: &str, error: &serde_json::Error) -> Invalid {
    let error = error.to_string();
    if let Some((name, _)) = error.strip_prefix("missing field `").and_then(|it| it.split_once('`')) {
        return Invalid::json(format!("{}/{name}", path.trim_end_matches('/')), error);
    }
    if error.starts_with("invalid value") { Invalid::value(path, error) } else { Invalid::json(path, error) }
}

/// Deserializes a definition. The error holds the path of the invalid or unknown field.
fn from_json<T: DeserializeOwned + Serialize>(
    definition: Map<String, Value>,
    budget: &mut RequestBudget,
) -> Result<T, Invalid> {
    let given = Value::Object(definition);
    let read: T = serde_path_to_error::deserialize(&given).map_err(|error| {
        let path = error.path().to_string();
        let path = if path == "." { String::new() } else { path.replace(['.', '['], "/").replace(']', "") };
        invalid_field(&format!("/{path}"), error.inner())
    })?;
    budget.ignore_unknown(lost_fields(&given, &read))?;
    Ok(read)
}

fn has_volume(definition: &Map<String, Value>, kind: &str) -> bool {
    let volumes = definition.get("container").and_then(|it| it.get("volumes")).and_then(Value::as_array);
    volumes.into_iter().flatten().any(|volume| volume.get(kind).is_some())
}

/// Applies a partial update to a definition. `null` resets a field to its default.
pub fn merged(app: &App, changes: Map<String, Value>) -> Map<String, Value> {
    let Ok(Value::Object(mut definition)) = serde_json::to_value(app) else { return changes };
    let mut changes = changes;
    normalize::enums(&mut changes);
    legacy::update(&mut changes);
    // Setting `cmd` clears `args`, and vice versa.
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

#[cfg(test)]
mod tests {
    use super::*;

    fn object(value: Value) -> Map<String, Value> {
        let Value::Object(object) = value else { panic!("an object") };
        object
    }

    fn read(value: Value) -> Result<App, Invalid> {
        super::read(object(value)).map(|(id, spec)| App::of(&id, &spec))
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
