//! Combines the environments of the container, the submitter and the job.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use mesos_api::built_in::GPUS_VARIABLE;
use mesos_batch_api::environment::{
    Variables, attempt_variables, describes_job, job_variables, node_variables, submit_variables,
};
use mesos_batch_api::protocol::{Attempt, Launch, QueueAccess};
use mesos_batch_api::{NodeShare, Origin};
use nix::unistd::{AccessFlags, access, getegid, geteuid};

use crate::error::WorkerError;

type Environment = BTreeMap<String, String>;

/// The agent serves no file with this extension.
pub(crate) const TOKEN_FILE: &str = ".token.mesos-private";
const CA_FILE: &str = "authority.crt";

/// The higher minor numbers of NVIDIA's driver are control devices.
const GPUS_MAX: u32 = 254;

/// The variables that configure the executor driver. A Mesos program in the job would read some of them as its own flags.
const DRIVER_VARIABLES: [&str; 14] = [
    GPUS_VARIABLE,
    mesos_api::built_in::DIGEST_VARIABLE,
    mesos_api::built_in::IMAGE_WARNING_VARIABLE,
    mesos_api::built_in::OOM_EVENTS_VARIABLE,
    "LIBPROCESS_IP",
    "LIBPROCESS_PORT",
    "MESOS_CHECKPOINT",
    "MESOS_EXECUTOR_AUTHENTICATION_TOKEN",
    "MESOS_EXECUTOR_PORT",
    "MESOS_EXECUTOR_SHUTDOWN_GRACE_PERIOD",
    "MESOS_HTTP_COMMAND_EXECUTOR",
    "MESOS_RECOVERY_TIMEOUT",
    "MESOS_SLAVE_PID",
    "MESOS_SUBSCRIPTION_BACKOFF_MAX",
];

/// Returns the variables that the queue, the agent and the image have set for the job.
pub(crate) fn of_container() -> Environment {
    let all =
        std::env::vars_os().filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
    all.filter(|(name, _)| {
        !DRIVER_VARIABLES.contains(&name.as_str()) && !crate::pmix_settings::is_pmix_setting(name)
    })
    .collect()
}

/// Returns the variables with which commands reach the queue. Writes the CA certificate to the sandbox.
pub(crate) fn of_access(access: &QueueAccess, sandbox: &Path) -> Result<Variables, WorkerError> {
    let path = |name| sandbox.join(name).display().to_string();
    let mut all =
        vec![(QueueAccess::MASTERS, access.masters.clone()), (QueueAccess::TOKEN_FILE, path(TOKEN_FILE))];
    if let Some(pem) = &access.ca {
        write_private(&sandbox.join(CA_FILE), pem)?;
        all.push((QueueAccess::CA_FILE, path(CA_FILE)));
    }
    Ok(all.into_iter().map(|(name, value)| (name.to_owned(), value)).collect())
}

/// Overwrites a file with a text that is no shorter. Without truncation, that works on a full disk too.
pub(crate) fn write_private(path: &Path, text: &str) -> Result<(), WorkerError> {
    let file = File::options().write(true).create(true).truncate(false).mode(0o600).open(path);
    file.and_then(|mut it| it.write_all(text.as_bytes())).map_err(WorkerError::file("write", path))
}

/// Returns the variables that a rank gets from its node, whatever `srun` exports.
pub(crate) fn of_ranks(container: &Environment) -> Variables {
    container.clone().into_iter().filter(|(name, _)| name.starts_with("MESOS_")).chain(of_user()).collect()
}

fn of_user() -> Variables {
    vec![
        ("SLURM_JOB_UID".to_owned(), geteuid().to_string()),
        ("SLURM_JOB_GID".to_owned(), getegid().to_string()),
    ]
}

/// Returns the CUDA device IDs of the job on this node.
///
/// CUDA numbers the accessible devices from 0. If only the job's share is accessible, the agent isolates GPUs. An
/// agent that cannot isolate them names them.
pub(crate) fn gpus(node: &NodeShare) -> Vec<String> {
    if let Ok(ids) = std::env::var(GPUS_VARIABLE) {
        return ids.split_terminator(',').map(str::to_owned).collect();
    }
    // access(2) obeys the devices cgroup. open(2) would also initialize the GPU, which is slow and can fail.
    let accessible =
        (0..GPUS_MAX).filter(|minor| access(&*format!("/dev/nvidia{minor}"), AccessFlags::R_OK).is_ok());
    if node.gpu_ids.iter().all(|id| *id < node.gpus) || accessible.count() == node.gpu_ids.len() {
        return (0..node.gpus).map(|index| index.to_string()).collect();
    }
    node.gpu_ids.iter().map(u32::to_string).collect()
}

/// Returns the variables that all attempts have in common.
///
/// The submitter's variables override the container's, except for `MESOS_*` and secrets. With an image, the container's win,
/// because variables such as `PATH` describe its files.
pub(crate) fn of_main_process(launch: &Launch, node: &NodeShare, container: Environment) -> Environment {
    let Launch { job, program, .. } = launch;
    let mut all = program.env.clone();
    crate::scratch::forget_inherited(&mut all, job.spec.origin);
    all.remove(STEP_VARIABLE);
    all.retain(|name, _| !describes_job(name) && program.secret_env.iter().all(|it| it.name != *name));
    for (name, value) in container {
        if program.image.is_some() || name.starts_with("MESOS_") || !all.contains_key(&name) {
            all.insert(name, value);
        }
    }
    if program.env.contains_key("SLURM_JOB_GPUS") || job.spec.origin == Origin::Submit {
        // These are the devices of the submitter's machine, of the image's author, or of the job that has submitted this job.
        all.remove("CUDA_VISIBLE_DEVICES");
    }
    if let Ok(ids) = std::env::var(GPUS_VARIABLE) {
        // Nothing else keeps a job without GPUs off them.
        all.insert("CUDA_VISIBLE_DEVICES".to_owned(), ids);
    }
    all.extend(job_variables(job, &launch.cluster_name, &launch.nodes));
    all.extend(submit_variables(&program.submit_directory, &program.submit_host));
    all.extend(node_variables(job, node, &gpus(node)).into_iter().chain(of_user()));
    all.extend(
        ["PROCID", "LOCALID", "NODEID", "GTIDS"].map(|name| (format!("SLURM_{name}"), "0".to_owned())),
    );
    all.entry("HOSTNAME".to_owned()).and_modify(|name| name.clone_from(&node.host));
    all.insert("PWD".to_owned(), program.directory.clone());
    all
}

/// Returns the variables of one attempt, which override all others.
pub(crate) fn of_attempt(launch: &Launch, attempt: &Attempt) -> Environment {
    let mut all = Environment::from_iter(attempt_variables(attempt));
    if launch.job.spec.origin == Origin::Submit {
        all.extend(launch.program.sweep.variables(attempt.index));
    }
    all
}

/// Its value is unique to a step, unlike `SLURM_STEP_ID`, which a job can inherit from its submitter.
pub(crate) const STEP_VARIABLE: &str = "MESOS_BATCH_STEP";

#[cfg(test)]
mod tests {
    use super::*;

    fn environment(names: &[&str], value: &str) -> Environment {
        names.iter().map(|name| ((*name).to_owned(), value.to_owned())).collect()
    }

    #[test]
    fn a_job_inherits_nothing_that_describes_its_parent_job() {
        let stale = ["SLURM_NTASKS", "SLURM_ARRAY_TASK_ID", "SLURM_JOB_GPUS", "CUDA_VISIBLE_DEVICES"];
        let mut launch = Launch::default();
        launch.program.env = environment(&stale, "1");
        let all = of_main_process(&launch, &NodeShare::default(), Environment::new());
        assert!(stale.iter().all(|name| !all.contains_key(*name)), "{all:?}");
    }

    #[test]
    fn the_path_is_the_submitters_except_in_an_image() {
        let names = ["PATH", "MESOS_SANDBOX"];
        for (image, path) in [(None, "submitter"), (Some("python".to_owned()), "container")] {
            let mut launch = Launch::default();
            (launch.program.env, launch.program.image) = (environment(&names, "submitter"), image);
            let all = of_main_process(&launch, &NodeShare::default(), environment(&names, "container"));
            assert_eq!(names.map(|name| all[name].as_str()), [path, "container"]);
        }
    }
}
