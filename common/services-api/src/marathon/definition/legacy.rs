//! Converts deprecated fields from older Marathon versions.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

/// Rewrites deprecated fields as their current equivalents. If both are set, the current field wins. A
/// deprecated field without an equivalent is left in place, and later reported as unknown.
pub(super) fn update(definition: &mut Map<String, Value>) {
    match definition.remove("uris") {
        Some(Value::Array(uris)) => {
            let fetch = definition.entry("fetch").or_insert_with(|| json!([]));
            if let Value::Array(fetch) = fetch {
                // Marathon's responses listed the same URIs in both fields.
                let known: BTreeSet<_> = fetch.iter().map(|it| it["uri"].to_string()).collect();
                let others = uris.into_iter().filter(|uri| !known.contains(&uri.to_string()));
                fetch.extend(others.map(|uri| json!({"uri": uri})));
            }
        }
        other => definition.extend(other.map(|it| ("uris".to_owned(), it))),
    }
    // Some clients send both fields and leave one empty.
    for (one, empty, other) in [("args", json!([]), "cmd"), ("cmd", json!(""), "args")] {
        if definition.get(one) == Some(&empty) && definition.get(other).is_some_and(|it| !it.is_null()) {
            definition.remove(one);
        }
    }
    for constraint in definition.get_mut("constraints").and_then(Value::as_array_mut).into_iter().flatten() {
        if let Some(parts) = constraint.as_array_mut()
            && matches!(&parts[..], [_, operator, value] if value == "" && (operator == "UNIQUE" || operator == "GROUP_BY"))
        {
            parts.pop();
        }
    }
    networks(definition);
    if let Some(Value::Array(ports)) = definition.remove("ports") {
        let ports = ports.into_iter().map(|port| json!({"port": port, "protocol": "tcp"}));
        definition.entry("portDefinitions").or_insert_with(|| ports.collect());
    }
}

/// Converts `container.docker.network` and `ipAddress`.
fn networks(definition: &mut Map<String, Value>) {
    let mut network = container_network(definition).map(|mode| json!({"mode": mode}));
    if let Some(Value::Object(address)) = definition.get_mut("ipAddress") {
        let name = address.remove("networkName");
        let mode = if name.as_ref().is_some_and(|it| it == "mesos-bridge") {
            "container/bridge"
        } else {
            "container"
        };
        let network = network.get_or_insert_with(|| json!({"mode": mode}));
        if let Some(name) = name.filter(|_| network["mode"] == "container") {
            network["name"] = name;
        }
        if let Some(labels) = address.remove("labels").filter(|_| network["mode"] != "host") {
            network["labels"] = labels;
        }
        let discovery = address.remove("discovery").unwrap_or_default();
        if let Some(ports) = discovery["ports"].as_array().filter(|it| !it.is_empty())
            && let Value::Object(container) =
                definition.entry("container").or_insert_with(|| json!({"type": "MESOS"}))
        {
            let mapping = |mut port: Value| {
                if let Some(number) = port.as_object_mut().and_then(|it| it.remove("number")) {
                    port["containerPort"] = number;
                }
                port
            };
            container.entry("portMappings").or_insert_with(|| ports.iter().cloned().map(mapping).collect());
        }
    }
    if let Some(network) = network
        && definition.get("networks").is_none_or(super::is_blank)
    {
        definition.insert("networks".into(), json!([network]));
    }
}

/// Moves `portMappings` out of `container.docker`, and returns the network mode that was set there.
fn container_network(definition: &mut Map<String, Value>) -> Option<&'static str> {
    let container = definition.get_mut("container")?.as_object_mut()?;
    let docker = container.get_mut("docker")?.as_object_mut()?;
    let mode = match docker.get("network").and_then(Value::as_str) {
        Some("BRIDGE") => Some("container/bridge"),
        Some("USER") => Some("container"),
        Some("HOST") => Some("host"),
        _ => None,
    };
    if mode.is_some() {
        docker.remove("network");
    }
    let ports = docker.remove("portMappings");
    if let Some(ports) = ports.filter(|ports| !ports.is_null())
        && !container.contains_key("portMappings")
    {
        container.insert("portMappings".into(), ports);
    }
    mode
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_fields_become_new_ones() {
        let Value::Object(mut old) = json!({
            "uris": ["http://a/b.tgz"], "fetch": [], "ports": [80], "portDefinitions": [{"port": 10000}],
            "cmd": "nginx", "args": [], "constraints": [["hostname", "UNIQUE", ""]],
            "container": {"docker": {"image": "nginx", "network": "BRIDGE", "portMappings": [{"containerPort": 80}]}}
        }) else {
            panic!("an object")
        };
        update(&mut old);
        assert_eq!(
            Value::Object(old),
            json!({
                "fetch": [{"uri": "http://a/b.tgz"}], "networks": [{"mode": "container/bridge"}],
                "cmd": "nginx", "constraints": [["hostname", "UNIQUE"]], "portDefinitions": [{"port": 10000}],
                "container": {"docker": {"image": "nginx"}, "portMappings": [{"containerPort": 80}]}
            })
        );
    }
}
