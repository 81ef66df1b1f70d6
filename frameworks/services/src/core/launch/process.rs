//! Adds what needs the agent to start the process itself: the entrypoint, options, limits, files and named volumes.

use std::collections::{BTreeMap, BTreeSet};

use mesos_api::process_options::ProcessOptions;
use mesos_api::shipping;
use mesos_api::v1::command_info::Uri;
use mesos_api::v1::r_limit_info::RLimit;
use mesos_api::v1::{ContainerInfo, RLimitInfo, Secret, TaskInfo, Volume, container_info, secret, volume};
use prost::Message as _;

use crate::spec::{
    MountArchive, ShippedMount, TaskTemplate, Ulimit, VolumeMount, sandbox_path, unpacked_path,
};

/// `filled_volumes` has the names of the volumes that shipped files have filled before.
pub(super) fn apply(
    template: &TaskTemplate,
    filled_volumes: &BTreeSet<String>,
    mut task: TaskInfo,
) -> TaskInfo {
    let TaskTemplate { process, volumes, network, .. } = template;
    let has_filled = |target: &String| {
        template.files.contains_key(target)
            && volumes.get(target).is_some_and(|mount| filled_volumes.contains(&mount.name))
    };
    let files = BTreeMap::from_iter(template.files.iter().filter(|(target, _)| !has_filled(target)));
    let seeded = volumes.iter().filter(|(target, mount)| !mount.no_copy && !has_filled(target));
    let command = task.command.get_or_insert_default();
    command
        .uris
        .extend(files.iter().filter_map(|(target, files)| Some(download(target, files.archive.as_ref()?))));
    let trees = files.iter().filter(|(_, files)| files.archive.is_none());
    if let Some(entrypoint) = &process.entrypoint {
        command.arguments.splice(..0, entrypoint.iter().cloned());
        (command.shell, command.value) = (Some(false), command.arguments.first().cloned());
    }
    let options = ProcessOptions {
        working_dir: process.working_dir.clone(),
        stop_signal: process.stop_signal_number(),
        init: process.init,
        file_trees: trees.map(|(target, _)| (*target).clone()).collect(),
        seeded_volumes: seeded.map(|(target, _)| target.clone()).collect(),
        awaits_session: process.awaits_session,
        unset_variables: process.unset_env.clone(),
        file_access: process.file_access.clone(),
        private_tmp: template.has_private_tmp(),
        has_named_volumes: !volumes.is_empty(),
        security: process.security.clone().into(),
        ..ProcessOptions::default()
    };
    if options != ProcessOptions::default() {
        options.store_in(command);
    }
    let mounts: Vec<_> = files.into_iter().map(shipped).chain(volumes.iter().map(named)).collect();
    let rlimits: Vec<_> = process.ulimits.iter().map(rlimit).collect();
    if !mounts.is_empty() || !rlimits.is_empty() || network.hostname.is_some() {
        let plain = ContainerInfo { r#type: container_info::Type::Mesos as i32, ..ContainerInfo::default() };
        let container = task.container.get_or_insert(plain);
        container.volumes.extend(mounts);
        container.hostname.clone_from(&network.hostname);
        container.rlimit_info = (!rlimits.is_empty()).then_some(RLimitInfo { rlimits });
    }
    task
}

fn mount(target: &str, read_only: bool) -> Volume {
    let mode = if read_only { volume::Mode::Ro } else { volume::Mode::Rw };
    Volume { container_path: target.to_owned(), mode: mode as i32, ..Volume::default() }
}

/// The fetcher unpacks the archive into the sandbox, as the task's user.
fn download(target: &str, archive: &MountArchive) -> Uri {
    Uri {
        value: shipping::uri(shipping::RELAY_SERVER, &archive.sha256),
        output_file: Some(format!("{}.tar", unpacked_path(target))),
        cache: Some(true),
        ..Uri::default()
    }
}

fn shipped((target, files): (&String, &ShippedMount)) -> Volume {
    if files.archive.is_some() {
        return Volume { host_path: Some(unpacked_path(target)), ..mount(target, true) };
    }
    // The files are a secret's value, which the master neither keeps nor shows.
    let value = files.decode().ok().map(|tree| secret::Value { data: tree.encode_to_vec() });
    let source = volume::Source {
        r#type: Some(volume::source::Type::Secret as i32),
        secret: Some(Secret { r#type: Some(secret::Type::Value as i32), reference: None, value }),
        ..volume::Source::default()
    };
    Volume { source: Some(source), ..mount(target, files.read_only) }
}

fn named((target, volume): (&String, &VolumeMount)) -> Volume {
    let path =
        volume.subpath.iter().fold(sandbox_path(&volume.name), |path, below| format!("{path}/{below}"));
    Volume { host_path: Some(path), ..mount(target, volume.read_only) }
}

fn rlimit((name, limit): (&String, &Ulimit)) -> RLimit {
    let [soft, hard] = limit.values().map(Some);
    RLimit { r#type: Ulimit::kind(name).map(|it| it as i32), soft, hard }
}
