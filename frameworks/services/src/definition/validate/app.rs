//! What the definition of an app has to fulfil.

use std::collections::BTreeSet;

use super::{Found, Invalid};
use crate::services::definition::container::{Container, Volume};
use crate::services::definition::{
    App, CHECK_TIMEOUT_MAX, LONG_LIST_MAX, Network, PathId, RequestBudget, SHORT_LIST_MAX, check_count,
};

const CHECKS: [&str; 7] = ["HTTP", "HTTPS", "TCP", "MESOS_HTTP", "MESOS_HTTPS", "MESOS_TCP", "COMMAND"];

pub(in crate::services::definition) fn check(
    id: &PathId,
    app: &App,
    budget: &mut RequestBudget,
) -> Result<(), Invalid> {
    counts(app)?;
    let mut found = Found::default();
    found.id(id);
    let has_image = app.container.as_ref().is_some_and(|container| container.docker.is_some());
    let both = app.cmd.is_some() && app.args.is_some();
    found.refuse(
        both || (app.cmd.is_none() && app.args.as_ref().is_none_or(Vec::is_empty) && !has_image),
        "/",
        "AppDefinition must either contain one of 'cmd' or 'args', and/or a 'container'.",
    );
    found.amounts(app.cpus, app.mem, app.disk, "");
    found.limits(app.resource_limits.as_ref(), app.cpus, app.mem, "");
    found.instances(app.instances, "/instances");
    let has_volumes = app.persistent_volumes().next().is_some();
    found.strategy(app.upgrade_strategy, has_volumes, "/upgradeStrategy");
    found.unreachable(&app.unreachable_strategy, "/unreachableStrategy");
    found.refuse(app.backoff_factor < 1.0, "/backoffFactor", "must be at least 1");
    found.one_of(&app.kill_selection, &["YOUNGEST_FIRST", "OLDEST_FIRST"], "/killSelection");
    found.constraints(&app.constraints, "/constraints");
    found.fetch(&app.fetch, "/fetch");
    found.secrets(&app.secrets);
    found.env(&app.env, &app.secrets, "/env");
    networks(app, &mut found);
    if let Some(container) = &app.container {
        self::container(app, container, &mut found);
    }
    checks(app, &mut found);
    let is_path = app.executor.starts_with('/');
    found.refuse(
        !(app.executor.is_empty() || is_path),
        "/executor",
        "must be empty, `//cmd` or the path of a program",
    );
    if let Some(executor) = app.executor_resources {
        found.amounts(executor.cpus, executor.mem, executor.disk, "/executorResources");
    }
    found.result(budget)
}

/// Checked first: other checks, and the launch, compare each element of some lists with those of others.
fn counts(app: &App) -> Result<(), Invalid> {
    let container = app.container.as_ref();
    let mappings = container.and_then(|it| it.port_mappings.as_ref());
    let of_volumes = app.persistent_volumes().map(|(_, it)| it.constraints.len()).sum::<usize>();
    let counts = [
        (app.constraints.len() + of_volumes, SHORT_LIST_MAX, "/constraints"),
        (app.networks.len(), SHORT_LIST_MAX, "/networks"),
        (app.health_checks.len(), SHORT_LIST_MAX, "/healthChecks"),
        (app.readiness_checks.len(), SHORT_LIST_MAX, "/readinessChecks"),
        (container.map_or(0, |it| it.volumes.len()), SHORT_LIST_MAX, "/container/volumes"),
        (app.port_definitions.as_ref().map_or(0, Vec::len), LONG_LIST_MAX, "/portDefinitions"),
        // Each is announced once for each network.
        (mappings.map_or(0, Vec::len), LONG_LIST_MAX / app.networks.len().max(1), "/container/portMappings"),
        (app.labels.len(), LONG_LIST_MAX, "/labels"),
        (app.fetch.len(), LONG_LIST_MAX, "/fetch"),
    ];
    counts.into_iter().try_for_each(|(n, max, path)| check_count(n, max, path))
}

fn networks(app: &App, found: &mut Found) {
    found.networks(&app.networks);
    let is_host = app.networks.iter().all(Network::is_host);
    let is_docker = app.container.as_ref().is_some_and(|it| it.kind == "DOCKER" && it.docker.is_some());
    found.refuse(
        app.networks.len() > 1 && (is_docker || app.networks[0].mode != "container"),
        "/networks",
        "may be several only with the mode container and the container type MESOS",
    );
    let has_ports = app.port_definitions.as_ref().is_some_and(|ports| !ports.is_empty());
    found.refuse(
        !is_host && has_ports,
        "/portDefinitions",
        "must be empty for networks of containers; see container.portMappings",
    );
    let mappings = app.container.iter().flat_map(|it| &it.port_mappings).any(|ports| !ports.is_empty());
    found.refuse(
        is_host && mappings,
        "/container/portMappings",
        "must be empty on the network of the machine; see portDefinitions",
    );
    let path = if is_host { "/portDefinitions" } else { "/container/portMappings" };
    let ports = app.ports().into_iter().enumerate().map(|(n, port)| (format!("{path}/{n}"), port));
    found.ports(ports, &app.networks);
}

fn container(app: &App, container: &Container, found: &mut Found) {
    found.one_of(&container.kind, &["MESOS", "DOCKER"], "/container/type");
    let is_docker = container.kind == "DOCKER";
    if let Some(docker) = &container.docker {
        found.refuse(docker.image.is_empty(), "/container/docker/image", "must not be empty");
        found.refuse(is_docker && app.gpus > 0, "/gpus", "are only for the container type MESOS");
        for (name, is_set) in
            [("privileged", docker.privileged), ("parameters", !docker.parameters.is_empty())]
        {
            let path = format!("/container/docker/{name}");
            found.refuse(is_set && container.kind == "MESOS", path, "is only for the container type DOCKER");
        }
        if let Some(config) = &docker.pull_config {
            let path = "/container/docker/pullConfig";
            found.refuse(is_docker, path, "is only for the container type MESOS");
            found.secret(&config.secret, &app.secrets, format_args!("{path}/secret"));
        }
    }
    found.linux(container.linux_info.as_ref(), "/container");
    let mut paths = BTreeSet::new();
    for (n, it) in container.volumes.iter().enumerate() {
        let path = format!("/container/volumes/{n}");
        let is_again = !paths.insert(&it.container_path);
        found.refuse(is_again, format_args!("{path}/containerPath"), "is there twice");
        volume(app, it, &path, found);
    }
}

fn volume(app: &App, volume: &Volume, path: &str, found: &mut Found) {
    found.refuse(volume.container_path.is_empty(), format_args!("{path}/containerPath"), "must not be empty");
    let sources = [
        volume.host_path.is_some(),
        volume.persistent.is_some(),
        volume.external.is_some(),
        volume.secret.is_some(),
    ];
    let n_sources = sources.iter().filter(|it| **it).count();
    found.refuse(n_sources != 1, path, "needs one of hostPath, persistent, external and secret");
    match &volume.mode {
        Some(mode) => found.one_of(mode, &["RO", "RW"], format_args!("{path}/mode")),
        None => found.refuse(volume.secret.is_none(), format_args!("{path}/mode"), "must be RO or RW"),
    }
    if let Some(persistent) = &volume.persistent {
        found.persistent(persistent, &format!("{path}/persistent"));
        let is_read_only = volume.mode.as_deref() == Some("RO");
        found.refuse(is_read_only, format_args!("{path}/mode"), "must be RW for a persistent volume");
    }
    if let Some(secret) = &volume.secret {
        found.secret(secret, &app.secrets, format_args!("{path}/secret"));
    }
    if let Some(external) = &volume.external {
        let path = format!("{path}/external");
        found.one_of(&external.provider, &["dvdi"], format_args!("{path}/provider"));
        found.refuse(external.name.is_empty(), format_args!("{path}/name"), "must not be empty");
        found.refuse(external.driver().is_none(), format_args!("{path}/options"), "must have `dvdi/driver`");
    }
}

fn checks(app: &App, found: &mut Found) {
    let ports = app.ports();
    for (n, check) in app.health_checks.iter().enumerate() {
        let path = |field: &str| format!("/healthChecks/{n}/{field}");
        found.one_of(&check.protocol, &CHECKS, path("protocol"));
        let is_command = check.protocol == "COMMAND";
        found.refuse(is_command && check.command.is_none(), path("command"), "must not be empty");
        found.refuse(
            !is_command && check.port.is_none() && check.port_index.unwrap_or(0) >= ports.len(),
            path("portIndex"),
            format_args!(
                "Health check port indices must address an element of the ports array: there are {}",
                ports.len()
            ),
        );
        found.refuse(check.interval_seconds == 0, path("intervalSeconds"), "must be greater than 0");
        if !check.is_on_agent() {
            timeout(check.timeout_seconds, &path("timeoutSeconds"), found);
        }
        let protocol = check.ip_protocol.as_deref().unwrap_or("IPv4");
        found.one_of(protocol, &["IPv4", "IPv6"], path("ipProtocol"));
    }
    let on_agent = app.health_checks.iter().filter(|check| check.is_on_agent()).count();
    let is_mixed = on_agent > 0 && on_agent < app.health_checks.len();
    found.refuse(is_mixed, "/healthChecks", "must not mix checks of the agent with others");
    found.refuse(on_agent > 1, "/healthChecks", "AppDefinition can contain at most one Mesos health check");
    if let Some(check) = &app.check {
        let is_known = |it: &super::Target| it.port.is_some() || it.port_index.unwrap_or(0) < ports.len();
        found.check(check, is_known, "/check");
        found.plain_check(check, "/check");
    }
    found.refuse(app.readiness_checks.len() > 1, "/readinessChecks", "must have at most one element");
    for (n, check) in app.readiness_checks.iter().enumerate() {
        let path = |field: &str| format!("/readinessChecks/{n}/{field}");
        found.one_of(&check.protocol, &["HTTP", "HTTPS"], path("protocol"));
        let is_short = check.timeout_seconds < check.interval_seconds;
        found.refuse(!is_short, path("timeoutSeconds"), "must be less than intervalSeconds");
        timeout(check.timeout_seconds, &path("timeoutSeconds"), found);
        let has_port = ports.iter().any(|port| port.name == Some(&check.port_name));
        // The default is the first port, whatever its name.
        let is_known = has_port || (check.port_name == "http-api" && !ports.is_empty());
        found.refuse(!is_known, path("portName"), "is not the name of a port");
    }
}

fn timeout(seconds: u32, path: &str, found: &mut Found) {
    found.refuse(
        seconds > CHECK_TIMEOUT_MAX,
        path,
        format_args!("must not be greater than {CHECK_TIMEOUT_MAX}"),
    );
}
