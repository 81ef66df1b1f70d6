//! Why an agent does not start.

use std::io;
use std::path::PathBuf;

use mesos_api::resources::ResourceError;
use mesos_checkpoint::{CheckpointError, Damage};
use mesos_containerizer::isolators::IsolationError;
use mesos_containerizer::plan::IsolatorError;
use mesos_containerizer::runtime::supervision;
use mesos_detector::InvalidMasters;

/// An error starting the agent.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// `--master` is invalid.
    #[error("--master")]
    Master(#[from] InvalidMasters),
    /// A flag has an invalid value.
    #[error("--{flag}: {reason}")]
    Flag {
        /// The name of the flag.
        flag: &'static str,
        /// Why the value is invalid.
        reason: String,
    },
    /// `--resources` is invalid.
    #[error("--resources")]
    Resources(#[from] mesos_api::resources::ParseError),
    /// `--attributes` is invalid.
    #[error("--attributes")]
    Attributes(#[from] mesos_api::attributes::AttributeError),
    /// A hook has returned text that cannot be parsed.
    #[error("the hook `{hook}` has returned an invalid value")]
    Hook {
        /// The name of the hook's method.
        hook: &'static str,
        /// Why the value is invalid.
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// `--isolation` is invalid.
    #[error(transparent)]
    Isolation(#[from] IsolationError),
    /// An isolator cannot work on this machine.
    #[error(transparent)]
    Isolator(#[from] IsolatorError),
    /// A checkpoint of the previous agent is corrupt or unreadable.
    #[error(
        "cannot recover the previous agent's tasks. To go on without the file, start once with --strict=false. Without \
         its task log, the agent kills all its tasks"
    )]
    Damaged(#[source] CheckpointError),
    /// The task log is intact, but has another format version.
    #[error(
        "another release has written `{path}`. Start that release. To change releases, drain this machine and reboot it"
    )]
    OtherRelease {
        /// The task log.
        path: PathBuf,
        /// Both versions.
        source: Damage,
    },
    /// The reservations and persistent volumes cannot be recovered.
    #[error(transparent)]
    Reservations(#[from] ReservationsError),
    /// The previous agent's ID does not belong to this node's certificate, and its tasks may still be running.
    #[error(
        "the previous agent in {work_dir} ran without these --keys, and its tasks may still be running. Start the \
        agent as before, or kill those tasks: mesos agent --master={master} --work_dir={work_dir} --recover=cleanup"
    )]
    OtherNode {
        /// The value of `--master`.
        master: String,
        /// The value of `--work_dir`.
        work_dir: String,
    },
    /// The configuration differs from the previous agent's, whose tasks may still be running.
    #[error(
        "{what} changed since the last start, and the previous agent's tasks may still be running; its settings are in \
        {work_dir}/meta/slaves/latest. Start the agent as before; or with \
        --reconfiguration_policy=additive, if you only added to it; or kill those tasks: \
        mesos agent --master={master} --work_dir={work_dir} --recover=cleanup"
    )]
    Reconfigured {
        /// The setting that changed.
        what: &'static str,
        /// `--master`
        master: String,
        /// `--work_dir`
        work_dir: String,
    },
    /// The work directory cannot be used.
    #[error("--work_dir: cannot use `{path}`")]
    WorkDir {
        /// The directory.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// Another agent uses the work directory.
    #[error("--work_dir: another agent uses `{0}`. Stop that agent, or choose another directory")]
    WorkDirInUse(PathBuf),
    /// Tasks of an Apache Mesos agent are running in the work directory, and starting would kill them.
    #[error(
        "--work_dir: tasks of an Apache Mesos agent are running in `{0}`, and this agent cannot take them over. Start that \
        agent again and drain it, then start this agent in the same directory"
    )]
    ApacheTasksRunning(PathBuf),
    /// The containers of the previous agent cannot be listed.
    #[error("cannot take over from the supervisor in `{directory}`")]
    Supervisor {
        /// The supervisor's directory.
        directory: PathBuf,
        /// Why not.
        source: mesos_supervisor::Error,
    },
    /// A container that no checkpoint names is still there after SIGKILL, and may still write to its volumes.
    #[error(transparent)]
    Unkillable(#[from] supervision::Unkillable),
    /// The node could not spawn the agent actor.
    #[error(transparent)]
    Spawn(#[from] libprocess::SpawnError),
}

impl From<CheckpointError> for StartError {
    fn from(error: CheckpointError) -> Self {
        match error {
            CheckpointError::Damaged { path, source: source @ Damage::Version(_) } => {
                StartError::OtherRelease { path, source }
            }
            error => StartError::Damaged(error),
        }
    }
}

/// Why the agent cannot tell which of its resources are reserved.
#[derive(Debug, thiserror::Error)]
pub enum ReservationsError {
    /// A checkpoint is unreadable, corrupt or truncated.
    #[error(
        "cannot recover the reservations and persistent volumes. Restore the file from a backup, or move it away if the other \
        file in its directory is intact"
    )]
    Damaged(#[from] CheckpointError),
    /// A checkpoint has a resource that is not valid.
    #[error("cannot recover the reservations and persistent volumes: `{path}` has an invalid resource")]
    Invalid {
        /// The checkpoint.
        path: PathBuf,
        /// What is wrong with the resource.
        source: ResourceError,
    },
    /// An Apache Mesos agent has left this target file, whose volumes it may have created or deleted only in part.
    #[error(
        "an Apache Mesos agent stopped while it was changing reservations or persistent volumes. Start that agent again until it \
        has completed the change and removed `{0}`, or remove the file to discard the change"
    )]
    Unfinished(PathBuf),
    /// A disk has a volume with data that the checkpoints do not explain.
    #[error(
        "`{volume}` may be a persistent volume with data, but --work_dir has no record of it, so its disk would be offered as \
        free. Use the --work_dir of the agent that created the volume. To start without its reservation, and keep its files, \
        create the file `{consent}`"
    )]
    UnknownVolume {
        /// The first such volume.
        volume: PathBuf,
        /// The file by which an operator accepts such volumes.
        consent: PathBuf,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_task_log_of_another_release_is_not_called_damaged() {
        let error = CheckpointError::Damaged { path: "tasks.log".into(), source: Damage::Version(7) };
        let message = mesos_api::error::with_causes(&StartError::from(error));
        assert!(message.contains("version 7") && !message.contains("damaged"), "{message}");
        assert!(!message.contains("--strict"), "that would kill the tasks: {message}");
    }
}
