//! Validation rules for pod definitions.

use std::collections::BTreeSet;

use super::{Invalid, Validator};
use crate::definition::pod::PodVolume;
use crate::definition::{
    Command, LONG_LIST_MAX, PathId, Pod, PodContainer, RequestBudget, SHORT_LIST_MAX, check_count,
};

/// The maximum combined length of a pod ID and a container name, both of which are part of a task ID.
const IDS_MAX: usize = 190;

pub(in crate::definition) fn check(
    id: &PathId,
    pod: &Pod,
    budget: &mut RequestBudget,
) -> Result<(), Invalid> {
    counts(pod)?;
    let mut validator = Validator::default();
    validator.id(id);
    validator.reject_if(
        pod.extensions.lifecycle != Default::default(),
        "/extensions/lifecycle",
        "is only for apps",
    );
    validator.update_policy(pod.extensions.update, pod.persistent_volumes().next().is_some());
    let longest = pod.containers.iter().map(|it| it.name.len()).max().unwrap_or(0);
    validator.reject_if(
        id.as_str().len() + longest > IDS_MAX,
        "/id",
        "is too long together with the names of containers",
    );
    validator.no_process(&pod.extensions);
    validator.secrets(&pod.secrets);
    validator.env(&pod.environment, &pod.secrets, "/environment");
    validator.networks(&pod.networks);
    validator.pod_addresses(pod);
    validator.one_of(&pod.scaling.kind, &["fixed"], "/scaling/kind");
    validator.instances(pod.scaling.instances, "/scaling/instances");
    let scheduling = &pod.scheduling;
    let has_volumes = pod.persistent_volumes().next().is_some();
    validator.strategy(scheduling.upgrade, has_volumes, "/scheduling/upgrade");
    validator.unreachable(&scheduling.unreachable_strategy, "/scheduling/unreachableStrategy");
    validator.one_of(
        &scheduling.kill_selection,
        &["YOUNGEST_FIRST", "OLDEST_FIRST"],
        "/scheduling/killSelection",
    );
    validator.constraints(&scheduling.placement.constraints, "/scheduling/placement/constraints");
    let backoff = scheduling.backoff;
    let path = "/scheduling/backoff";
    validator.reject_if(
        backoff.backoff_factor < 1.0,
        format_args!("{path}/backoffFactor"),
        "must be at least 1",
    );
    for (name, value) in [("backoff", backoff.backoff), ("maxLaunchDelay", backoff.max_launch_delay)] {
        validator.reject_if(value < 0.0, format_args!("{path}/{name}"), "must not be less than 0");
    }
    let executor = pod.executor_resources;
    for (name, value, least) in
        [("cpus", executor.cpus, 0.1), ("mem", executor.mem, 32.0), ("disk", executor.disk, 10.0)]
    {
        let path = format!("/executorResources/{name}");
        validator.reject_if(!(least..1e12).contains(&value), path, format_args!("must be at least {least}"));
    }
    volumes(pod, &mut validator);
    validator.reject_if(pod.containers.is_empty(), "/containers", "must not be empty");
    let mut names = BTreeSet::new();
    for (n, container) in pod.containers.iter().enumerate() {
        let path = format!("/containers/{n}");
        validator.reject_if(!names.insert(&container.name), format_args!("{path}/name"), "must be unique");
        self::container(pod, container, &path, &mut validator);
    }
    let ports = pod.containers.iter().enumerate().flat_map(|(c, container)| {
        let ports = container.ports(&pod.networks).into_iter().enumerate();
        ports.map(move |(n, port)| (format!("/containers/{c}/endpoints/{n}"), port))
    });
    validator.ports(ports, &pod.networks);
    validator.linux(pod.linux_info.as_ref(), "");
    validator.result(budget)
}

/// Checks list lengths. This runs first, because later checks and the launch compare some lists pairwise.
fn counts(pod: &Pod) -> Result<(), Invalid> {
    let of_volumes = pod.persistent_volumes().map(|(_, it)| it.constraints.len()).sum::<usize>();
    let n_constraints = pod.scheduling.placement.constraints.len() + of_volumes;
    let n_endpoints = pod.containers.iter().map(|it| it.endpoints.len()).sum();
    let most_labels = pod.containers.iter().map(|it| it.labels.len()).max().unwrap_or(0);
    let counts = [
        (pod.containers.len(), SHORT_LIST_MAX, "/containers"),
        (pod.networks.len(), SHORT_LIST_MAX, "/networks"),
        (pod.volumes.len(), SHORT_LIST_MAX, "/volumes"),
        (n_constraints, SHORT_LIST_MAX, "/scheduling/placement/constraints"),
        // Each endpoint is advertised once per network.
        (n_endpoints, LONG_LIST_MAX / pod.networks.len().max(1), "/containers/endpoints"),
        (pod.labels.len(), LONG_LIST_MAX, "/labels"),
        (most_labels, LONG_LIST_MAX, "/containers/labels"),
    ];
    counts.into_iter().try_for_each(|(n, max, path)| check_count(n, max, path))
}

fn volumes(pod: &Pod, validator: &mut Validator) {
    let mut names = BTreeSet::new();
    for (n, volume) in pod.volumes.iter().enumerate() {
        let path = format!("/volumes/{n}");
        let PodVolume { name, host, persistent, secret } = volume;
        validator.reject_if(!is_name(name), format_args!("{path}/name"), NAME);
        validator.reject_if(!names.insert(name), format_args!("{path}/name"), "must be unique");
        let n_sources =
            [host.is_some(), persistent.is_some(), secret.is_some()].iter().filter(|it| **it).count();
        validator.reject_if(n_sources > 1, &path, "has at most one of host, persistent and secret");
        if let Some(persistent) = persistent {
            validator.persistent(persistent, &format!("{path}/persistent"));
        }
        if let Some(secret) = secret {
            validator.secret(secret, &pod.secrets, format_args!("{path}/secret"));
        }
    }
}

fn container(pod: &Pod, container: &PodContainer, path: &str, validator: &mut Validator) {
    validator.reject_if(!is_name(&container.name), format_args!("{path}/name"), NAME);
    let resources = container.resources;
    validator.amounts(resources.cpus, resources.mem, resources.disk, &format!("{path}/resources"));
    validator.limits(container.resource_limits.as_ref(), resources.cpus, resources.mem, path);
    validator.env(&container.environment, &pod.secrets, &format!("{path}/environment"));
    validator.fetch(&container.artifacts, &format!("{path}/artifacts"));
    match &container.exec {
        Some(exec) => {
            validator.command(&exec.command, &format!("{path}/exec/command"));
            let is_shell = matches!(exec.command, Command::Shell(_));
            validator.reject_if(
                is_shell && exec.override_entrypoint == Some(false),
                format_args!("{path}/exec/overrideEntrypoint"),
                "must not be false for a shell command",
            );
        }
        None => validator.reject_if(
            container.image.is_none(),
            format_args!("{path}/exec"),
            "is required if there is no image",
        ),
    }
    if let Some(image) = &container.image {
        validator.one_of(&image.kind, &["DOCKER"], format_args!("{path}/image/kind"));
        validator.reject_if(image.id.is_empty(), format_args!("{path}/image/id"), "must not be empty");
        validator.reject_if(
            !image.labels.is_empty(),
            format_args!("{path}/image/labels"),
            "have no effect on Docker images",
        );
        if let Some(config) = &image.pull_config {
            validator.secret(&config.secret, &pod.secrets, format_args!("{path}/image/pullConfig/secret"));
        }
    }
    validator.linux(container.linux_info.as_ref(), path);
    if let Some(check) = &container.check {
        validator.plain_check(check, &format!("{path}/check"));
    }
    for (name, check) in [("healthCheck", &container.health_check), ("check", &container.check)] {
        let Some(check) = check else { continue };
        let endpoints = &container.endpoints;
        let is_known = |it: &super::CheckTarget| match &it.endpoint {
            Some(name) => endpoints.iter().any(|endpoint| endpoint.name == *name),
            None => it.port.is_some(),
        };
        validator.check(check, is_known, &format!("{path}/{name}"));
    }
    for (n, mount) in container.volume_mounts.iter().enumerate() {
        let path = format!("{path}/volumeMounts/{n}");
        let is_known = pod.volumes.iter().any(|volume| volume.name == mount.name);
        validator.reject_if(!is_known, format_args!("{path}/name"), "is not the name of a volume");
        validator.reject_if(
            mount.mount_path.is_empty(),
            format_args!("{path}/mountPath"),
            "must not be empty",
        );
    }
    let grace = container.lifecycle.as_ref().and_then(|it| it.kill_grace_period_seconds);
    let is_wrong = grace.is_some_and(|it| !(0.0..1e9).contains(&it));
    validator.reject_if(
        is_wrong,
        format_args!("{path}/lifecycle/killGracePeriodSeconds"),
        "must not be less than 0",
    );
}

const NAME: &str = "must have letters a to z, digits and `-`, at most 63";

/// Returns whether `text` is a valid container or volume name. Names are used in task IDs and paths.
fn is_name(text: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    (1..=63).contains(&text.len())
        && text.chars().all(is_allowed)
        && !text.starts_with('-')
        && !text.ends_with('-')
}
