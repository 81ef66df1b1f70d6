//! Translates the path of a spec's field, so that an error names the field that the client has written.

/// The start of a path in a spec, and its replacement. The first match applies. `*` is an index, and `PORTS` is the list that has
/// the app's ports.
const PATHS: &[(&str, &str)] = &[
    ("/needs", "/dependencies"),
    ("/mode/scheduled", "/extensions/lifecycle/schedule"),
    ("/mode", "/extensions/lifecycle"),
    ("/pull/secret", "/container/docker/pullConfig"),
    ("/update/capacity/min_available", "/upgradeStrategy/minimumHealthCapacity"),
    ("/update/capacity/max_surge", "/upgradeStrategy/maximumOverCapacity"),
    ("/update/rollout", "/extensions/update"),
    ("/template/at_most_once", "/extensions/lifecycle/atMostOnce"),
    ("/unreachable/replace/after_seconds", "/unreachableStrategy/inactiveAfterSeconds"),
    ("/template/image/name", "/container/docker/image"),
    ("/template/image/mode", "/extensions/image"),
    ("/template/process/command", "/args"),
    ("/template/process/env", "/env"),
    ("/template/process/executor/resources", "/executorResources"),
    ("/template/process/executor", "/executor"),
    ("/template/process", "/extensions/process"),
    ("/template/resources", ""),
    ("/template/limits", "/resourceLimits"),
    ("/template/accepted_roles", "/acceptedResourceRoles"),
    ("/template/downloads", "/fetch"),
    ("/template/network/attachments", "/networks"),
    ("/template/network/ports/*/published", "/extensions/network/ports"),
    ("/template/network/ports/*/networks", "PORTS/*/networkNames"),
    ("/template/network/ports/*/host", "/extensions/network/fixedPorts"),
    ("/template/network/ports", "PORTS"),
    ("/template/network/hostname", "/extensions/process/hostname"),
    ("/template/network", "/extensions/network"),
    ("/template/mounts/*/target", "/container/volumes/*/containerPath"),
    ("/template/mounts/*/read_only", "/container/volumes/*/mode"),
    ("/template/mounts/*/source/external/driver", "/container/volumes/*/external/options"),
    ("/template/mounts/*/source", "/container/volumes/*"),
    ("/template/mounts", "/container/volumes"),
    ("/template/volumes", "/extensions/volumes"),
    ("/template/files", "/extensions/process/files"),
    ("/template/health_checks/*/probe/command", "/healthChecks/*/command"),
    ("/template/health_checks/*/probe", "/healthChecks/*/portIndex"),
    ("/template/readiness_check/http/port", "/readinessChecks/0/portName"),
    ("/template/readiness_check", "/readinessChecks/0"),
    ("/template/check/probe", "/check"),
    ("/template/restart/backoff/factor", "/backoffFactor"),
    ("/template/restart", "/extensions/lifecycle"),
    ("/template", ""),
];

/// Returns any other path unchanged. `is_host` tells whether the app uses the host network.
pub fn path_in_definition(path: &str, is_host: bool) -> String {
    let parts: Vec<_> = path.split('/').collect();
    let matches = |start: &str| {
        start.split('/').enumerate().all(|(n, it)| parts.get(n).is_some_and(|part| it == "*" || it == *part))
    };
    let Some((start, replacement)) = PATHS.iter().find(|(start, _)| matches(start)) else {
        return path.to_owned();
    };
    let index = start.split('/').position(|it| it == "*").map_or("", |n| parts[n]);
    let ports = if is_host { "/portDefinitions" } else { "/container/portMappings" };
    let mut path = replacement.replace('*', index).replace("PORTS", ports);
    for part in &parts[start.split('/').count()..] {
        // The keys of these maps are not field names.
        let is_key = path.ends_with("/env") || path.ends_with("/rates");
        path = format!("{path}/{}", if is_key { (*part).to_owned() } else { camel_case(part) });
    }
    if path.is_empty() { "/".to_owned() } else { path }
}

fn camel_case(name: &str) -> String {
    let mut words = name.split('_');
    let mut text = words.next().unwrap_or_default().to_owned();
    for word in words {
        text.extend(word.chars().take(1).map(|it| it.to_ascii_uppercase()).chain(word.chars().skip(1)));
    }
    text
}
