//! Describes a worker as a Mesos task.

use std::path::Path;

use mesos_api::built_in::BATCH_WORKER_COMMAND;
use mesos_api::hooks::{JOB_COMMAND_LABEL, JOB_ID_LABEL};
use mesos_api::preemptible::Preemptible;
use mesos_api::process_options::{JobProfile, ProcessOptions, Security};
use mesos_api::resources::Resources;
use mesos_api::v1::resource::RevocableInfo;
use mesos_api::v1::value::Scalar;
use mesos_api::v1::{
    CommandInfo, ContainerInfo, Environment, ExecutorInfo, Image, Label, Labels, Offer, TaskInfo, Volume,
    container_info, image, volume,
};
use mesos_api::{image_name, secrets};
use mesos_batch_api::Program;
use mesos_batch_api::protocol::Launch;
use mesos_driver::OfferRemainder;

use crate::plan::shared_gpu_of;

/// An executor needs some resource to have a role. It gets no CPUs, so that the next job need not wait for it to exit.
const EXECUTOR_RESOURCES: &str = "mem:1";

/// Returns the task of the worker `launch.node_index`, with all resources of `share`. Its executor has the same ID.
pub(super) fn worker(launch: &Launch, share: &Offer, preemptible: Option<Preemptible>) -> TaskInfo {
    let (job, id) = (&launch.job, launch.nodes[launch.node_index].task_id.as_str());
    let mut remainder = OfferRemainder::new(share);
    let of_executor = Resources::parse(EXECUTOR_RESOURCES, "*").ok().and_then(|it| remainder.take(&it));
    let messages = |resources: &Resources| {
        if preemptible.is_none() {
            return resources.to_messages();
        }
        // No offer tells the master their role.
        let mut messages = resources.clone().allocated(job.spec.role.as_str()).to_messages();
        for message in &mut messages {
            message.revocable = Some(RevocableInfo::default());
        }
        messages
    };
    let label = |key: &str, value: String| Label { key: key.to_owned(), value: Some(value) };
    let mut labels =
        vec![label(JOB_ID_LABEL, job.id.to_string()), label(JOB_COMMAND_LABEL, job.command.clone())];
    let mut command = command(&launch.program, &job.owner.user);
    let profile = if job.spec.access.is_login { JobProfile::Login } else { JobProfile::Confined };
    let private_tmp =
        profile == JobProfile::Confined && job.owner.principal.is_some() && !works_in_tmp(launch);
    // What a job writes to its image would vanish with the container.
    let read_only = launch.program.image.is_some() && job.spec.runs_in_copy();
    let security = Security { read_only, ..Security::default() };
    ProcessOptions { job: Some(profile), private_tmp, security, ..ProcessOptions::default() }
        .store_in(&mut command);
    let mut container = container(&launch.program, job.image_digest.as_deref());
    if read_only
        && let Some(container) = &mut container
        && container.volumes.iter().all(|volume| Path::new(&volume.container_path) != Path::new("/tmp"))
    {
        container.volumes.insert(0, scratch_volume());
    }
    let executor = ExecutorInfo {
        labels: Some(Labels { labels: labels.clone() }),
        executor_id: id.into(),
        name: Some(job.spec.name.clone()),
        command: Some(command),
        container,
        resources: messages(&of_executor.unwrap_or_default()),
        ..ExecutorInfo::default()
    };
    labels.extend(job.spec.at_most_once.then(mesos_api::lease::label));
    labels.push(mesos_api::usage::Group::QUEUE_ROLE.label(&job.spec.role));
    labels.extend(preemptible.map(|preemptible| preemptible.label()));
    labels.extend(shared_gpu_of(job, &launch.nodes[launch.node_index]).map(|gpu| gpu.label()));
    let unlimited =
        job.spec.request.memory.is_none().then(|| ("mem".to_owned(), Scalar { value: f64::INFINITY }));
    TaskInfo {
        name: job.spec.name.clone(),
        task_id: id.into(),
        agent_id: share.agent_id.clone(),
        resources: messages(remainder.resources()),
        limits: unlimited.into_iter().collect(),
        executor: Some(executor),
        labels: Some(Labels { labels }),
        data: Some(launch.encode()),
        ..TaskInfo::default()
    }
}

/// Returns a `/tmp` that is in the sandbox. The suffix keeps the agent from serving its files.
fn scratch_volume() -> Volume {
    let directory = volume::source::SandboxPath {
        r#type: Some(volume::source::sandbox_path::Type::Self_ as i32),
        path: ".tmp.mesos-private".to_owned(),
    };
    let source = volume::Source {
        r#type: Some(volume::source::Type::SandboxPath as i32),
        sandbox_path: Some(directory),
        ..volume::Source::default()
    };
    Volume {
        mode: volume::Mode::Rw as i32,
        container_path: "/tmp".to_owned(),
        source: Some(source),
        ..Volume::default()
    }
}

/// A private `/tmp` would hide the working directory of such a job.
fn works_in_tmp(launch: &Launch) -> bool {
    launch.job.spec.node_directories(&launch.program).iter().any(|it| Path::new(it).starts_with("/tmp"))
}

/// The submitter's environment is not part of the command, because every viewer of the task can read the command.
pub(crate) fn command(program: &Program, user: &str) -> CommandInfo {
    CommandInfo {
        shell: Some(false),
        value: Some(BATCH_WORKER_COMMAND.to_owned()),
        user: Some(user.to_owned()),
        environment: Some(Environment { variables: program.secret_env.clone() }),
        ..CommandInfo::default()
    }
}

/// A tag is always resolved by the registry, so that a job's image does not depend on what its node has pulled before.
pub(crate) fn container(program: &Program, digest: Option<&str>) -> Option<ContainerInfo> {
    let image = program.image.as_ref().map(|name| {
        let name = digest.map_or_else(|| name.clone(), |it| image_name::pinned(name, it));
        let config = program.pull_secret.as_deref().map(secrets::reference);
        Image {
            r#type: image::Type::Docker as i32,
            cached: Some(name.contains('@')),
            docker: Some(image::Docker { name, config, ..image::Docker::default() }),
            ..Image::default()
        }
    });
    (image.is_some() || !program.volumes.is_empty()).then(|| ContainerInfo {
        r#type: container_info::Type::Mesos as i32,
        volumes: program.volumes.clone(),
        mesos: Some(container_info::MesosInfo { image }),
        ..ContainerInfo::default()
    })
}
