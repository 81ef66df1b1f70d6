//! Fields of older versions of Marathon, which are accepted and rewritten.

use serde_json::{Map, Value, json};

/// Rewrites a definition to today's fields. What it says in both ways stays as the new field has it.
pub(super) fn update(definition: &mut Map<String, Value>) {
    if let Some(Value::Array(uris)) = definition.remove("uris")
        && definition.get("fetch").is_none_or(|fetch| *fetch == json!([]))
    {
        definition.insert("fetch".into(), uris.into_iter().map(|uri| json!({"uri": uri})).collect());
    }
    // Clients write both, and leave one empty.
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
    let network = container_network(definition);
    if network.is_some_and(|mode| mode != "host") {
        // Marathon wrote the service ports of the mappings there.
        definition.remove("portDefinitions");
    }
    if let Some(Value::Object(address)) = definition.remove("ipAddress")
        && !definition.contains_key("networks")
    {
        let mut network = json!({"mode": "container"});
        for (old, new) in [("networkName", "name"), ("labels", "labels")] {
            if let Some(value) = address.get(old) {
                network[new] = value.clone();
            }
        }
        definition.insert("networks".into(), json!([network]));
    }
    if let Some(mode) = network
        && !definition.contains_key("networks")
    {
        definition.insert("networks".into(), json!([{"mode": mode}]));
    }
    if let Some(Value::Array(ports)) = definition.remove("ports")
        && !definition.contains_key("portDefinitions")
    {
        let is_host = definition.get("networks").is_none_or(|it| it[0]["mode"] == "host");
        if is_host {
            let ports = ports.into_iter().map(|port| json!({"port": port, "protocol": "tcp"})).collect();
            definition.insert("portDefinitions".into(), ports);
        }
    }
}

/// Moves the ports out of `container.docker`, and returns the mode that it named there.
fn container_network(definition: &mut Map<String, Value>) -> Option<&'static str> {
    let container = definition.get_mut("container")?.as_object_mut()?;
    let docker = container.get_mut("docker")?.as_object_mut()?;
    let (network, ports) = (docker.remove("network"), docker.remove("portMappings"));
    if let Some(ports) = ports.filter(|ports| !ports.is_null())
        && !container.contains_key("portMappings")
    {
        container.insert("portMappings".into(), ports);
    }
    match network?.as_str()? {
        "BRIDGE" => Some("container/bridge"),
        "USER" => Some("container"),
        _ => Some("host"),
    }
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
                "cmd": "nginx", "constraints": [["hostname", "UNIQUE"]],
                "container": {"docker": {"image": "nginx"}, "portMappings": [{"containerPort": 80}]}
            })
        );
    }
}
