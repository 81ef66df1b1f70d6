//! Brings the variants of a definition that Marathon accepts into one form. See its `AppNormalization.scala`.

use serde_json::{Map, Value};

use super::container::Container;
use super::parts::{Network, PortDefinition, PortMapping};
use super::{App, RequestBudget};

/// The paths of the enums of apps, which Marathon reads in any case. `*` is every element of a list.
const UPPERCASE: [&str; 9] = [
    "killSelection",
    "constraints/*/1",
    "container/type",
    "container/docker/network",
    "container/volumes/*/mode",
    "container/linuxInfo/ipcInfo/mode",
    "healthChecks/*/protocol",
    "readinessChecks/*/protocol",
    "container/volumes/*/persistent/constraints/*/1",
];
const LOWERCASE: [&str; 6] = [
    "networks/*/mode",
    "portDefinitions/*/protocol",
    "container/portMappings/*/protocol",
    "container/docker/portMappings/*/protocol",
    "ipAddress/discovery/ports/*/protocol",
    "container/volumes/*/persistent/type",
];

/// Removes `null` fields, which some clients send for unset values, and turns numbers such as `1.0` into integers.
pub(super) fn normalize_scalars(object: &mut Map<String, Value>) {
    fn visit(value: &mut Value) {
        match value {
            Value::Object(object) => normalize_scalars(object),
            Value::Array(list) => list.iter_mut().for_each(visit),
            _ => {
                if let Some(whole) = value.as_f64().filter(|it| it.fract() == 0.0 && it.abs() < 1e15) {
                    *value = (whole as i64).into();
                }
            }
        }
    }
    object.retain(|_, value| !value.is_null());
    object.values_mut().for_each(visit);
}

/// Converts the values of enums to their canonical case.
pub(super) fn enums(definition: &mut Map<String, Value>) {
    let mut whole = Value::Object(std::mem::take(definition));
    UPPERCASE.iter().for_each(|path| convert(&mut whole, path, str::to_ascii_uppercase));
    LOWERCASE.iter().for_each(|path| convert(&mut whole, path, str::to_ascii_lowercase));
    convert(&mut whole, "healthChecks/*/ipProtocol", |it| it.to_ascii_lowercase().replace("ip", "IP"));
    if let Value::Object(converted) = whole {
        *definition = converted;
    }
}

fn convert(value: &mut Value, path: &str, to: fn(&str) -> String) {
    let (name, rest) = path.split_once('/').unwrap_or((path, ""));
    let inner = match value {
        Value::String(text) if path.is_empty() => {
            *text = to(text);
            None
        }
        Value::Array(list) if name == "*" => return list.iter_mut().for_each(|it| convert(it, rest, to)),
        Value::Array(list) => name.parse().ok().and_then(|n: usize| list.get_mut(n)),
        Value::Object(object) => object.get_mut(name),
        _ => None,
    };
    if let Some(inner) = inner {
        convert(inner, rest, to);
    }
}

/// Fills in the defaults that depend on other fields, and drops the fields that have no effect.
pub(super) fn app(app: &mut App, budget: &mut RequestBudget) {
    if app.networks.is_empty() {
        app.networks = vec![Network::host()];
    }
    ports(app, budget);
    health_checks(app);
    if let Some(Container { kind, docker: Some(docker), .. }) = &mut app.container
        && kind == "MESOS"
        && docker.privileged
    {
        docker.privileged = false;
        budget.ignore("/container/docker/privileged", "is only for the container type DOCKER");
    }
}

fn ports(app: &mut App, budget: &mut RequestBudget) {
    if app.networks.iter().all(Network::is_host) {
        app.port_definitions.get_or_insert_with(|| vec![PortDefinition::default()]);
        if app.container.as_mut().and_then(|it| it.port_mappings.take_if(|it| !it.is_empty())).is_some() {
            budget
                .ignore("/container/portMappings", "has no effect on the host network; see portDefinitions");
        }
        return;
    }
    let container = app.container.get_or_insert_with(Container::plain);
    let mappings = container.port_mappings.get_or_insert_with(|| vec![PortMapping::default()]);
    let definitions = app.port_definitions.take_if(|it| !it.is_empty()).unwrap_or_default();
    if definitions.len() > mappings.len() {
        mappings.resize(definitions.len(), PortMapping { name: None, ..PortMapping::default() });
    }
    // Marathon used to mirror the mappings' service ports there.
    if definitions.iter().zip(mappings).any(|(it, mapping)| ![0, mapping.service_port].contains(&it.port)) {
        budget.ignore("/portDefinitions", "has no effect on a container network; see container.portMappings");
    }
}

/// A Mesos task has one health check, so Marathon runs only one of several agent-side checks. Here, the commands
/// share the task's check, and the scheduler takes over the probes of host ports.
fn health_checks(app: &mut App) {
    if app.health_checks.iter().any(|it| it.protocol == "COMMAND") {
        let ports = app.to_spec().map(|it| it.template.network.ports).unwrap_or_default();
        for check in &mut app.health_checks {
            if check.port.is_none() && check.port_index.and_then(|n| ports.get(n)?.host_port()).is_some() {
                check.protocol = check.protocol.trim_start_matches("MESOS_").to_owned();
            }
        }
    }
    // Status updates report on the first check.
    app.health_checks.sort_by_key(|it| !it.is_on_agent());
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use crate::marathon::{apps_in, ignored_fields};

    #[test]
    fn variants_that_marathon_accepts_get_its_form() {
        let docker = |network: &str| json!({"docker": {"image": "a", "network": network, "portMappings": [{"containerPort": 80}]}});
        let command = json!({"protocol": "command", "command": {"value": "true"}});
        let address = json!({"networkName": "n", "discovery": {"ports": [{"number": 80, "name": "web"}]}});
        for (mut given, path, expected) in [
            (json!({"instances": 2.0}), "/instances", json!(2)),
            (json!({"killSelection": "Oldest_First"}), "/killSelection", json!("OLDEST_FIRST")),
            (json!({"constraints": [["a", "like", "b"]]}), "/constraints/0", json!(["a", "LIKE", "b"])),
            (json!({"container": docker("HOST")}), "/container/portMappings", Value::Null),
            (
                json!({"container": docker("bridge"), "networks": []}),
                "/networks/0/mode",
                json!("container/bridge"),
            ),
            (
                json!({"container": docker("BRIDGE"), "ipAddress": {}}),
                "/networks/0/mode",
                json!("container/bridge"),
            ),
            (
                json!({"container": docker("BRIDGE"), "ports": [0, 0]}),
                "/container/portMappings/1/containerPort",
                json!(0),
            ),
            (json!({"ipAddress": address}), "/container/portMappings/0/containerPort", json!(80)),
            (json!({"healthChecks": [{}, command, command]}), "/healthChecks/2/portIndex", json!(0)),
            (
                json!({"healthChecks": [{"protocol": "MESOS_TCP"}, command]}),
                "/healthChecks/1/protocol",
                json!("TCP"),
            ),
        ] {
            (given["id"], given["cmd"]) = (json!("a"), json!("x"));
            let app = apps_in(given.clone()).unwrap().remove("/a").unwrap();
            assert_eq!(app.pointer(path).unwrap_or(&Value::Null), &expected, "{given}");
            assert_eq!(apps_in(app.clone()).unwrap()["/a"], app, "clients send back what they got");
        }
    }

    #[test]
    fn a_field_is_honoured_or_named_or_refused() {
        let app = json!({"id": "a", "cmd": "x", "owner": "me", "container": {"portMappings": [{}]}});
        let ignored = ignored_fields(json!({"apps": [app]}));
        assert_eq!(
            ignored.iter().map(|it| it.path.as_str()).collect::<Vec<_>>(),
            ["/owner", "/container/portMappings"]
        );
        for (name, value) in [
            ("cpu", json!(1)),
            ("extensions", json!({"owner": "me"})),
            ("container", json!({"appc": {"image": "a"}})),
        ] {
            assert!(apps_in(json!({"id": "a", "cmd": "x", name: value})).is_err(), "{name}");
        }
    }
}
