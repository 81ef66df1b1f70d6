//! Validation rules for app definitions.

use std::collections::BTreeSet;

use super::{Invalid, Validator};
use crate::definition::container::{Container, Volume};
use crate::definition::{
    App, CHECK_TIMEOUT_MAX, LONG_LIST_MAX, Network, PathId, RequestBudget, SHORT_LIST_MAX, check_count,
};

const CHECKS: [&str; 7] = ["HTTP", "HTTPS", "TCP", "MESOS_HTTP", "MESOS_HTTPS", "MESOS_TCP", "COMMAND"];

pub(in crate::definition) fn check(
    id: &PathId,
    app: &App,
    budget: &mut RequestBudget,
) -> Result<(), Invalid> {
    counts(app)?;
    let mut validator = Validator::default();
    validator.id(id);
    validator.lifecycle(app);
    validator.update_policy(app.extensions.update, app.stops_first());
    let has_image = app.container.as_ref().is_some_and(|container| container.docker.is_some());
    let both = app.cmd.is_some() && app.args.is_some();
    validator.reject_if(
        both || (app.cmd.is_none()
            && app.args.as_ref().is_none_or(Vec::is_empty)
            && !has_image
            && app.extensions.process.entrypoint.is_none()),
        "/",
        "AppDefinition must either contain one of 'cmd' or 'args', and/or a 'container'.",
    );
    validator.amounts(app.cpus, app.mem, app.disk, "");
    validator.limits(app.resource_limits.as_ref(), app.cpus, app.mem, "");
    validator.instances(app.instances, "/instances");
    if app.labels.get("MARATHON_SINGLE_INSTANCE_APP").is_some_and(|it| it == "true") {
        validator.reject_if(
            app.instances > 1,
            "/instances",
            "Single instance app may only have one instance",
        );
    }
    let has_volumes = app.has_persistent_volumes();
    validator.strategy(app.upgrade_strategy, has_volumes, "/upgradeStrategy");
    validator.unreachable(&app.unreachable_strategy, "/unreachableStrategy");
    validator.reject_if(app.backoff_factor < 1.0, "/backoffFactor", "must be at least 1");
    validator.one_of(&app.kill_selection, &["YOUNGEST_FIRST", "OLDEST_FIRST"], "/killSelection");
    validator.constraints(&app.constraints, "/constraints");
    validator.fetch(&app.fetch, "/fetch");
    validator.secrets(&app.secrets);
    validator.env(&app.env, &app.secrets, "/env");
    validator.process(id, app);
    networks(app, &mut validator);
    validator.app_addresses(id, app);
    if let Some(container) = &app.container {
        self::container(app, container, &mut validator);
    }
    checks(app, &mut validator);
    let is_path = app.executor.contains('/');
    validator.reject_if(
        !(app.executor.is_empty() || is_path),
        "/executor",
        "must be empty, `//cmd` or the path of a program",
    );
    if let Some(executor) = app.executor_resources {
        validator.amounts(executor.cpus, executor.mem, executor.disk, "/executorResources");
    }
    validator.result(budget)
}

/// Checks list lengths. This runs first, because later checks and the launch compare some lists pairwise.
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
        // Each port is advertised once per network.
        (mappings.map_or(0, Vec::len), LONG_LIST_MAX / app.networks.len().max(1), "/container/portMappings"),
        (app.labels.len(), LONG_LIST_MAX, "/labels"),
        (app.fetch.len(), LONG_LIST_MAX, "/fetch"),
    ];
    counts.into_iter().try_for_each(|(n, max, path)| check_count(n, max, path))
}

fn networks(app: &App, validator: &mut Validator) {
    validator.networks(&app.networks);
    let is_host = app.networks.iter().all(Network::is_host);
    let is_docker = app.container.as_ref().is_some_and(|it| it.kind == "DOCKER" && it.docker.is_some());
    validator.reject_if(
        app.networks.len() > 1 && (is_docker || app.networks[0].mode != "container"),
        "/networks",
        "multiple networks require the mode container and the container type MESOS",
    );
    let path = if is_host { "/portDefinitions" } else { "/container/portMappings" };
    let ports = app.ports().into_iter().enumerate().map(|(n, port)| (format!("{path}/{n}"), port));
    validator.ports(ports, &app.networks);
}

fn container(app: &App, container: &Container, validator: &mut Validator) {
    validator.one_of(&container.kind, &["MESOS", "DOCKER"], "/container/type");
    let is_docker = container.kind == "DOCKER";
    if let Some(docker) = &container.docker {
        validator.reject_if(docker.image.is_empty(), "/container/docker/image", "must not be empty");
        validator.reject_if(is_docker && app.gpus > 0, "/gpus", "are only for the container type MESOS");
        validator.reject_if(
            container.kind == "MESOS" && !docker.parameters.is_empty(),
            "/container/docker/parameters",
            "is only for the container type DOCKER",
        );
        if let Some(config) = &docker.pull_config {
            let path = "/container/docker/pullConfig";
            validator.reject_if(is_docker, path, "is only for the container type MESOS");
            validator.secret(&config.secret, &app.secrets, format_args!("{path}/secret"));
        }
    }
    validator.linux(container.linux_info.as_ref(), "/container");
    let mut paths = BTreeSet::new();
    for (n, it) in container.volumes.iter().enumerate() {
        let path = format!("/container/volumes/{n}");
        let is_duplicate = !paths.insert(&it.container_path);
        validator.reject_if(is_duplicate, format_args!("{path}/containerPath"), "is listed twice");
        volume(app, it, &path, validator);
    }
}

fn volume(app: &App, volume: &Volume, path: &str, validator: &mut Validator) {
    validator.reject_if(
        volume.container_path.is_empty(),
        format_args!("{path}/containerPath"),
        "must not be empty",
    );
    let sources = [
        volume.host_path.is_some(),
        volume.persistent.is_some(),
        volume.external.is_some(),
        volume.secret.is_some(),
    ];
    let n_sources = sources.iter().filter(|it| **it).count();
    validator.reject_if(n_sources != 1, path, "needs one of hostPath, persistent, external and secret");
    match &volume.mode {
        Some(mode) => validator.one_of(mode, &["RO", "RW"], format_args!("{path}/mode")),
        None => validator.reject_if(volume.secret.is_none(), format_args!("{path}/mode"), "must be RO or RW"),
    }
    if let Some(persistent) = &volume.persistent {
        validator.persistent(persistent, &format!("{path}/persistent"));
        let is_read_only = volume.mode.as_deref() == Some("RO");
        validator.reject_if(is_read_only, format_args!("{path}/mode"), "must be RW for a persistent volume");
    }
    if let Some(secret) = &volume.secret {
        validator.secret(secret, &app.secrets, format_args!("{path}/secret"));
    }
    if let Some(external) = &volume.external {
        let path = format!("{path}/external");
        validator.one_of(&external.provider, &["dvdi"], format_args!("{path}/provider"));
        validator.reject_if(external.name.is_empty(), format_args!("{path}/name"), "must not be empty");
        validator.reject_if(
            external.driver().is_none(),
            format_args!("{path}/options"),
            "must have `dvdi/driver`",
        );
    }
}

fn checks(app: &App, validator: &mut Validator) {
    let ports = app.ports();
    for (n, check) in app.health_checks.iter().enumerate() {
        let path = |field: &str| format!("/healthChecks/{n}/{field}");
        validator.one_of(&check.protocol, &CHECKS, path("protocol"));
        let is_command = check.protocol == "COMMAND";
        validator.reject_if(is_command && check.command.is_none(), path("command"), "must not be empty");
        validator.reject_if(
            !is_command && check.port.is_none() && check.port_index.unwrap_or(0) >= ports.len(),
            path("portIndex"),
            format_args!(
                "Health check port indices must address an element of the ports array: there are {}",
                ports.len()
            ),
        );
        validator.reject_if(check.interval_seconds == 0, path("intervalSeconds"), "must be greater than 0");
        if !check.is_on_agent() {
            timeout(check.timeout_seconds, &path("timeoutSeconds"), validator);
        }
        let protocol = check.ip_protocol.as_deref().unwrap_or("IPv4");
        validator.one_of(protocol, &["IPv4", "IPv6"], path("ipProtocol"));
    }
    let on_agent = app.health_checks.iter().filter(|check| check.is_on_agent()).count();
    let commands = app.health_checks.iter().filter(|check| check.protocol == "COMMAND").count();
    validator.reject_if(
        on_agent > commands.max(1),
        "/healthChecks",
        "AppDefinition can contain at most one Mesos health check",
    );
    if let Some(check) = &app.check {
        let is_known =
            |it: &super::CheckTarget| it.port.is_some() || it.port_index.unwrap_or(0) < ports.len();
        validator.check(check, is_known, "/check");
        validator.plain_check(check, "/check");
    }
    validator.reject_if(app.readiness_checks.len() > 1, "/readinessChecks", "must have at most one element");
    for (n, check) in app.readiness_checks.iter().enumerate() {
        let path = |field: &str| format!("/readinessChecks/{n}/{field}");
        validator.one_of(&check.protocol, &["HTTP", "HTTPS"], path("protocol"));
        let is_short = check.timeout_seconds < check.interval_seconds;
        validator.reject_if(!is_short, path("timeoutSeconds"), "must be less than intervalSeconds");
        timeout(check.timeout_seconds, &path("timeoutSeconds"), validator);
        let has_port = ports.iter().any(|port| port.name == Some(&check.port_name));
        // The default name selects the first port, whatever that port is called.
        let is_known = has_port || (check.port_name == "http-api" && !ports.is_empty());
        validator.reject_if(!is_known, path("portName"), "is not the name of a port");
    }
}

fn timeout(seconds: u32, path: &str, validator: &mut Validator) {
    validator.reject_if(
        seconds > CHECK_TIMEOUT_MAX,
        path,
        format_args!("must not be greater than {CHECK_TIMEOUT_MAX}"),
    );
}
